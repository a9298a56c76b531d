"""Standing consent: the limits within which one device's tasks and studies are accepted without asking the owner.

A request is covered only if every one of its properties is known to lie within the limits. A card field that this module does not know
therefore makes the request ask, so fields added in the future are safe by default. Waivers and other approvals are never covered.

This module performs no I/O. `peer/home/standing_grants.py` stores the grants, and `peer/web/standing_acceptance.py` applies them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import Final, Literal

import msgspec

from protocol.model_registry import KINDS
from protocol.studies.study_definition import StudyCard
from protocol.tasks import DEFAULT_MIN_ROWS, Task, is_at_least_as_strict

UpdatePolicy = Literal["batched", "per-site", "immediate"]

MIN_CELL: Final = 5
"""The smallest cell that a covered study may show. It is the default of a new study."""

ABSENT: Final = "NA"
"""The mapping of a column that this device does not have."""

_KNOWN_TASK_FIELDS: Final = frozenset({
    # The rules below examine these.
    "author", "columns", "target", "extra_targets", "model", "privacy", "updates", "epsilon", "thresholds", "clusters", "optional_columns",
    "cluster", "cluster_names",
    # These disclose nothing beyond the totals, or are stated in the consent text of every standing grant.
    "name", "about", "alpha", "protocol", "encoding", "network", "created", "ends", "settings", "is_evaluated", "needs", "expected",
    "is_extensible", "amends", "min_version", "prunes_clusters", "wait_for_absent", "is_validated",
})  # fmt: skip

_KNOWN_STUDY_FIELDS: Final = frozenset({
    "analyst", "columns", "person", "epsilon", "updates", "min_cell", "has_exact_times",
    "network", "nonce", "name", "about", "questions", "colluders", "max_sites",
})  # fmt: skip


class StandingTerms(msgspec.Struct, frozen=True, kw_only=True):
    """The most that the requests of one device may disclose about one dataset.

    `device` and `dataset` are ids, and `columns` holds local column names. Nothing is accepted or shared from the Unix time `until` on.
    `updates` is the least protective update policy allowed; null allows only requests with noise. `trees` and `exact_answers` allow
    boosted trees and studies without noise. `epsilon` is the largest privacy cost of one request; null allows no request with noise.
    """

    device: str
    device_name: str
    dataset: str
    dataset_name: str
    columns: list[str]
    until: float
    updates: UpdatePolicy | None = "batched"
    trees: bool = False
    exact_answers: bool = False
    epsilon: float | None = None


def find_excess(terms: StandingTerms, card: Task | StudyCard, mapping: Mapping[str, str], now: float) -> str | None:
    """Return the reason why a standing grant does not cover a task or study, or None if it does.

    `mapping` maps the card's column names to the local ones, where they differ.
    """
    author = card.author if isinstance(card, Task) else card.analyst
    if author.hex() != terms.device:
        return "it comes from another device"
    if not now < terms.until:
        return "the standing consent has ended"
    unlisted = [name for name in list_local_columns(card, mapping) if name not in terms.columns]
    if unlisted:
        return f"it also reads {', '.join(unlisted)}"
    return find_excess_disclosure(terms, card)


def find_excess_disclosure(terms: StandingTerms, card: Task | StudyCard) -> str | None:
    """Return the way in which a task or study discloses more about its columns than the terms allow, or None."""
    known = _KNOWN_TASK_FIELDS if isinstance(card, Task) else _KNOWN_STUDY_FIELDS
    if isinstance(card, Task) and not card.uses_ledger:
        return "it does not use secure aggregation with an update policy"
    if isinstance(card, Task) and (card.cluster or card.cluster_names):
        return "it needs your choice of a cluster"
    for field in fields(card):
        if field.name not in known and getattr(card, field.name) is not None:
            return f"it uses the option {field.name}"
    if card.epsilon is not None:
        return _find_excess_epsilon(terms, card.epsilon)
    if terms.updates is None:
        return "it adds no noise"
    policy = card.updates if isinstance(card, Task) else card.update_policy
    if not is_at_least_as_strict(policy, terms.updates):
        return f"its updates are {policy}"
    if isinstance(card, Task):
        return _find_excess_of_task(terms, card)
    return _find_excess_of_study(terms, card)


def list_local_columns(card: Task | StudyCard, mapping: Mapping[str, str]) -> list[str]:
    """Return the local names of all columns that a task or study reads."""
    names: Iterable[str | None]
    if isinstance(card, Task):
        targets = (card.target, *(card.extra_targets or ()))
        names = [*(column.origin for column in card.columns), *(target.name for target in targets)]
    else:
        names = [*(column.name for column in card.columns), card.person]
    local_names = [mapping.get(name) or name for name in names if name and mapping.get(name) != ABSENT]
    return list(dict.fromkeys(local_names))


def _find_excess_epsilon(terms: StandingTerms, epsilon: float) -> str | None:
    if terms.epsilon is None:
        return "it spends the privacy budget"
    if not epsilon <= terms.epsilon:
        return f"its epsilon is {epsilon:g}"
    return None


def _find_excess_of_task(terms: StandingTerms, task: Task) -> str | None:
    if KINDS[task.model].is_boosted and not terms.trees:
        return "it trains boosted trees"
    # The update policies hide an edit among this many rows, so a lower minimum would weaken them.
    if task.thresholds.min_rows < DEFAULT_MIN_ROWS:
        return f"it sums fewer than {DEFAULT_MIN_ROWS} rows of a device"
    # Scores under a site's name are among its own totals, and the card's update policy has been checked above.
    # Totals over subsets of the devices say more than batched updates promise, but no more than a site's own totals.
    if task.has_submodels and terms.updates == "batched":
        return "it sums over subsets of the devices"
    return None


def _find_excess_of_study(terms: StandingTerms, study: StudyCard) -> str | None:
    if not terms.exact_answers:
        return "it gives exact answers"
    if study.min_cell < MIN_CELL:
        return f"it shows cells with fewer than {MIN_CELL} rows"
    if study.has_exact_times:
        return "it reveals exact event times"
    return None


def derive_limits(terms: StandingTerms, card: Task | StudyCard) -> StandingTerms:
    """Return `terms` with the narrowest limits on disclosure that correspond to a task or study."""
    if card.epsilon is not None:
        return msgspec.structs.replace(terms, updates=None, trees=False, exact_answers=False, epsilon=card.epsilon)
    if isinstance(card, Task):
        is_boosted = KINDS[card.model].is_boosted
        return msgspec.structs.replace(terms, updates=card.updates, trees=is_boosted, exact_answers=False, epsilon=None)
    return msgspec.structs.replace(terms, updates=card.update_policy, trees=False, exact_answers=True, epsilon=None)
