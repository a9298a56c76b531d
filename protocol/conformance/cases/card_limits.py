"""Cases for task cards on both sides of each model's limits, and with the smallest valid values
(SPEC 7.1). A peer that refuses a valid card disconnects the member that forwards it.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

from protocol.model_registry import KINDS

from ..case import add_case, case
from ..peer_test_harness import Trial
from ..reference_statistics import ARRAYS
from .card_fields import TaskFields
from .dissemination import (
    RECORDS,
    check_card_rejected,
    connect_observer,
    expect_forwarded,
    wrap_card,
)
from .tasks import CLASSES, NOTHING, NUMBER, RANGED, TEXTS, A, B, make_unchecked_card

LIMITS: Final[Mapping[str, tuple[TaskFields, TaskFields]]] = {
    "the alpha of qda": ({"model": "qda", "target": CLASSES, "alpha": 1.0}, {"alpha": 1.001}),
    "the components of pca": (
        {"model": "pca", "target": NOTHING, "settings": {"size": 2}},
        {"settings": {"size": 3}},
    ),
    "the components of truncated-svd": (
        {"model": "truncated-svd", "target": NOTHING, "settings": {"size": 2}},
        {"columns": [A]},
    ),
    "the random features of rff-ridge": (
        {"model": "rff-ridge", "settings": {"size": 2048, "gamma": 0.5, "seed": 2**63}},
        {"settings": {"size": 2049}},
    ),
    "the nullable columns of k-means": (
        {"model": "k-means", "target": NOTHING, "settings": {"size": 1, "seed": 0}},
        {"columns": [A, {**B, "is_gappy": True}]},
    ),
    "the size of categories": (
        {"model": "categories", "target": NOTHING, "columns": [TEXTS], "settings": {"size": 2**14}},
        {"settings": {"size": 2**14 + 1}},
    ),
    "the bins of imputation": (
        {
            "model": "imputation",
            "target": NOTHING,
            "columns": [RANGED, {**RANGED, "name": "b"}],
            "settings": {"size": 2**16, "strategy": "median"},
        },
        {"columns": [{**RANGED, "name": name} for name in "abc"]},
    ),
    "the hidden layers of a network": (
        {"model": "mlp-regressor", "settings": {"hidden": [1, 4096], "solver": "adam"}},
        {"settings": {"hidden": [1, 1, 1]}},
    ),
}
"""For each limit, a card that is just within it, and the change that breaks it."""

SMALLEST: Final[TaskFields] = {
    "name": "n",
    "columns": [{**A, "unit": "u", "low": 0.0, "high": 1e-300}],
    "target": {"name": "y", "classes": ["0", "1"]},
    "model": "lda",
    "alpha": 0.0,
}

SMALLEST_SECURE: Final[TaskFields] = {
    **SMALLEST,
    "privacy": "sums",
    "thresholds": {"min_rows": 1, "min_peers": 3, "max_rows": 1, "colluders": 1},
}


def check_valid_cards(t: Trial, cards: Mapping[str, TaskFields]) -> None:
    observer = connect_observer(t)
    wire = t.handshake()
    for what, fields in cards.items():
        card = make_unchecked_card(t, fields)
        wire.deliver(wrap_card("task", card))
        expect_forwarded(observer, card, f"the valid card {what}")


def check_limit(valid: TaskFields, change: TaskFields, t: Trial) -> None:
    check_valid_cards(t, {"at the limit": valid})
    check_card_rejected(t, "task", make_unchecked_card(t, valid | change))


for _what, _cards in LIMITS.items():
    _name = f"tasks on both sides of the limit on {_what}"
    add_case("7.1.6", _name, partial(check_limit, *_cards), profile=RECORDS)


@case("7.1.1", "tasks with the shortest texts and the smallest numbers", profile=RECORDS)
def smallest_values(t: Trial) -> None:
    check_valid_cards(t, {"of an open task": SMALLEST, "of a secure task": SMALLEST_SECURE})


@case("7.1.5", "a task of each model with its kind of target", profile=RECORDS)
def every_model(t: Trial) -> None:
    targets = {"classifies": CLASSES, "estimates": NUMBER}
    cards: dict[str, TaskFields] = {
        f"of {model}": {"model": model, "target": targets.get(KINDS[model].does, NOTHING)}
        for model in ARRAYS
    }
    check_valid_cards(t, cards)
