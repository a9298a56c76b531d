"""Standing consent: the limits within which one device's tasks and studies are accepted without
asking the owner.

This module lists the card fields, models and kinds of disclosure that standing consent covers. A
request with any other one asks the owner, so whatever is added in the future is safe by default.
Waivers and other approvals are never covered.

This module performs no I/O. `peer/home/standing_grants.py` stores the grants, and
`peer/operations/standing/acceptor.py` applies them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import fields
from typing import Any, Final, Literal, NamedTuple

import msgspec

from protocol.cards.tasks import DEFAULT_MIN_ROWS, Task
from protocol.studies.study_definition import StudyCard

from .disclosures import DisclosureRecord, Kind
from .study_disclosures import derive_study_record
from .task_disclosures import derive_task_record

UpdatePolicy = Literal["batched", "per-site", "immediate"]
Variant = Literal["shared", "personalized", "local", "best", "auto"]

MIN_CELL: Final = 5
"""The smallest cell that a covered study may show. It is the default of a new study."""

ABSENT: Final = "NA"
"""The mapping of a column that this device does not have."""

COVERED_MODELS: Final = frozenset({
    "lda", "qda", "gaussian-nb", "multinomial-nb", "bernoulli-nb", "ridge", "ridge-classifier",
    "rff-ridge", "rff-ridge-classifier", "logistic", "svm", "linear-sgd", "poisson",
    "mlp-classifier", "mlp-regressor", "pca", "truncated-svd", "standard-scaling", "imputation",
    "k-means", "boosted-classifier", "boosted-regressor", "forecast",
})  # fmt: skip
"""The models whose disclosures `task_disclosures.py` is known to describe in full."""

_ALWAYS_COVERED: Final = frozenset({Kind.GROUP_TOTALS, Kind.CATEGORY_NAMES, Kind.ROW_STATUS})

_COVERED_BY_BATCHED: Final = frozenset({Kind.SUMS, Kind.GRADIENTS, Kind.SCORES})
# Scores under a site's name and totals over subsets of the devices say no more than a site's own
# totals.
_COVERED_BY_PER_SITE: Final = _COVERED_BY_BATCHED | {
    Kind.SITE_TOTALS,
    Kind.SITE_SCORES,
    Kind.SUBSET_TOTALS,
}
_COVERED_BY_POLICY: Final = {
    "batched": _COVERED_BY_BATCHED,
    "per-site": _COVERED_BY_PER_SITE,
    "immediate": _COVERED_BY_PER_SITE | {Kind.ROW_CHANGES},
}

_COVERED_BY_TREES: Final = frozenset({Kind.HISTOGRAMS, Kind.CENTRES})

_COVERED_BY_OPEN_TASKS: Final = frozenset({Kind.OWN_SUMS, Kind.STORED_SUMS, Kind.WEIGHTS})

_KNOWN_TASK_FIELDS: Final = frozenset(
    {
        # The record of disclosures or the rules below examine these.
        "author",
        "columns",
        "target",
        "extra_targets",
        "model",
        "privacy",
        "updates",
        "epsilon",
        "thresholds",
        "clusters",
        "optional_columns",
        "cluster",
        "cluster_names",
        "is_evaluated",
        "is_validated",
        "is_extensible",
        "definitions",
        "stores_statistics",
        # These disclose nothing beyond the totals.
        "name",
        "about",
        "alpha",
        "protocol",
        "encoding",
        "network",
        "created",
        "ends",
        "settings",
        "needs",
        "expected",
        "amends",
        "min_version",
        "prunes_clusters",
        "has_adaptive_clipping",
        "local_columns",
        "wait_for_absent",
        "forecast",
    }
)

_KNOWN_STUDY_FIELDS: Final = frozenset({
    "analyst", "columns", "person", "epsilon", "updates", "min_cell", "has_exact_times",
    "network", "nonce", "name", "about", "questions", "colluders", "max_sites", "plan",
    "checks_units",
})  # fmt: skip


class Subscription(NamedTuple):
    """The broker's URL and the topic filters from which an MQTT feed writes a dataset."""

    broker: str
    topics: tuple[str, ...]


class StandingTerms(msgspec.Struct, frozen=True, kw_only=True):
    """The most that the requests of one device may disclose about one dataset.

    `device` and `dataset` are ids, and `columns` holds local column names. Nothing is accepted or
    shared from the Unix time `until` on, and null means no end date.
    `updates` is the least protective update policy allowed; null allows only requests with noise.
    `trees` allows boosted trees and k-means without noise. `exact_answers` allows studies without
    noise and tasks with definitions, and `exact_times` exact event times in such studies. `epsilon`
    is the largest privacy cost of one request; null allows no request with noise.
    `topics` holds the topic filters of an MQTT feed at `broker`. While the dataset records nothing
    else, its later columns are covered too.
    `open_tasks` allows tasks without secure aggregation, such as all tasks between two devices.
    `later_columns` covers every column that the dataset gains, and so also patterns of names.
    `use` is the model that this device serves for a newly accepted task. Null means the usual
    default if `serves_auto`, and in a grant stored without that field the shared model.
    """

    device: str
    device_name: str
    dataset: str
    dataset_name: str
    columns: list[str]
    until: float | None
    updates: UpdatePolicy | None = "batched"
    trees: bool = False
    exact_answers: bool = False
    exact_times: bool = False
    epsilon: float | None = None
    topics: list[str] = []
    broker: str | None = None
    open_tasks: bool = False
    later_columns: bool = False
    use: Variant | None = None
    serves_auto: bool = False

    def has_ended(self, now: float) -> bool:
        """Return True if the end date has passed at the Unix time `now`."""
        return self.until is not None and not now < self.until

    def covers_subscription(self, subscription: Subscription | None) -> bool:
        """Return True if the owner has agreed to every topic that a dataset now records."""
        if subscription is None or subscription.broker != self.broker:
            return False
        return set(subscription.topics) <= set(self.topics)


class _CardRules(ABC):
    """The rules of standing consent that differ between tasks and studies."""

    known_fields: frozenset[str]
    author: bytes
    updates: str | None

    @abstractmethod
    def derive_record(self) -> DisclosureRecord:
        """Return everything that the card discloses."""

    @abstractmethod
    def find_uncovered_method(self, terms: StandingTerms) -> str | None:
        """Return the reason why the terms do not cover the card's method, or None."""

    @abstractmethod
    def find_low_threshold(self) -> str | None:
        """Return the way in which a card without noise lowers the default minimum of rows, or
        None.
        """


class _TaskRules(_CardRules):
    known_fields = _KNOWN_TASK_FIELDS

    def __init__(self, task: Task) -> None:
        self._task = task
        self.author = task.author
        self.updates = task.updates

    def derive_record(self) -> DisclosureRecord:
        return derive_task_record(self._task)

    def find_uncovered_method(self, terms: StandingTerms) -> str | None:
        is_allowed_open_task = terms.open_tasks and not self._task.has_private_sums
        if not self._task.uses_ledger and not is_allowed_open_task:
            return "it does not use secure aggregation with an update policy"
        if self._task.model not in COVERED_MODELS:
            return f"it trains the model {self._task.model}"
        return None

    def find_low_threshold(self) -> str | None:
        if not self._task.has_private_sums:
            return None  # An open task shows each change anyway.
        # The update policies mix an edit with this many rows, so a lower minimum would weaken them.
        if self._task.thresholds.min_rows < DEFAULT_MIN_ROWS:
            return f"it sums fewer than {DEFAULT_MIN_ROWS} rows of a device"
        return None


class _StudyRules(_CardRules):
    known_fields = _KNOWN_STUDY_FIELDS

    def __init__(self, study: StudyCard) -> None:
        self._study = study
        self.author = study.analyst
        self.updates = study.update_policy

    def derive_record(self) -> DisclosureRecord:
        return derive_study_record(self._study)

    def find_uncovered_method(self, terms: StandingTerms) -> str | None:
        return None  # Every study uses secure aggregation.

    def find_low_threshold(self) -> str | None:
        if self._study.min_cell < MIN_CELL:
            return f"it shows cells with fewer than {MIN_CELL} rows"
        return None


_RULES: Final[Mapping[type, Callable[[Any], _CardRules]]] = {
    Task: _TaskRules,
    StudyCard: _StudyRules,
}
"""The kinds of card that standing consent can cover."""


def _build_rules(card: Task | StudyCard) -> _CardRules:
    return _RULES[type(card)](card)


def find_excess(
    terms: StandingTerms,
    card: Task | StudyCard,
    mapping: Mapping[str, str],
    now: float,
    subscription: Subscription | None = None,
) -> str | None:
    """Return the reason why a standing grant does not cover a task or study, or None if it does.

    `mapping` maps the card's column names to the local ones, where they differ. `subscription` is
    that of the dataset's feed, if any.
    """
    if _build_rules(card).author.hex() != terms.device:
        return "it comes from another device"
    if terms.has_ended(now):
        return "the standing consent has ended"
    unlisted = [name for name in list_local_columns(card, mapping) if name not in terms.columns]
    covers_any_column = terms.later_columns or terms.covers_subscription(subscription)
    if unlisted and not covers_any_column:
        return f"it also reads {', '.join(unlisted)}"
    return find_excess_disclosure(terms, card)


def find_excess_disclosure(terms: StandingTerms, card: Task | StudyCard) -> str | None:
    """Return the way in which a task or study discloses more about its columns than the terms
    allow, or None.
    """
    rules = _build_rules(card)
    uncovered = rules.find_uncovered_method(terms)
    if uncovered is not None:
        return uncovered
    for field in fields(card):
        if field.name not in rules.known_fields and getattr(card, field.name) is not None:
            return f"it uses the option {field.name}"

    record = rules.derive_record()
    excess = _find_excess_of_level(terms, record) or _find_uncovered_kind(terms, record)
    if excess is not None or record.epsilon is not None:
        return excess
    return rules.find_low_threshold()


def list_covered_kinds(terms: StandingTerms) -> frozenset[Kind]:
    """Return the kinds of disclosure that the terms allow."""
    kinds = _ALWAYS_COVERED
    if terms.epsilon is not None:
        kinds |= {Kind.NOISY_SUMS}
    if terms.updates is not None:
        kinds |= _COVERED_BY_POLICY[terms.updates]
    if terms.trees:
        kinds |= _COVERED_BY_TREES
    if terms.open_tasks:
        kinds |= _COVERED_BY_OPEN_TASKS
    if terms.exact_answers:
        kinds |= {Kind.ANSWERS, Kind.DEFINITIONS}
    if terms.exact_times:
        kinds |= {Kind.EVENT_TIMES}
    return kinds


def list_local_columns(card: Task | StudyCard, mapping: Mapping[str, str]) -> list[str]:
    """Return the local names of all columns that a task or study reads."""
    record = _build_rules(card).derive_record()
    local_names = [
        mapping.get(name) or name
        for name in (*record.columns, *record.targets)
        if mapping.get(name) != ABSENT
    ]
    return list(dict.fromkeys(local_names))


def derive_limits(terms: StandingTerms, card: Task | StudyCard) -> StandingTerms:
    """Return `terms` with the narrowest limits on disclosure that correspond to a task or study."""
    rules = _build_rules(card)
    record = rules.derive_record()
    is_exact = record.epsilon is None
    return msgspec.structs.replace(
        terms,
        updates=rules.updates if is_exact else None,
        trees=bool(record.kinds & _COVERED_BY_TREES),
        exact_answers=is_exact and bool(record.kinds & {Kind.ANSWERS, Kind.DEFINITIONS}),
        exact_times=Kind.EVENT_TIMES in record.kinds,
        epsilon=record.epsilon,
    )


def _find_excess_of_level(terms: StandingTerms, record: DisclosureRecord) -> str | None:
    if record.epsilon is None:
        return "it adds no noise" if terms.updates is None else None
    if terms.epsilon is None:
        return "it spends the privacy budget"
    if not record.epsilon <= terms.epsilon:
        return f"its epsilon is {record.epsilon:g}"
    return None


def _find_uncovered_kind(terms: StandingTerms, record: DisclosureRecord) -> str | None:
    covered = list_covered_kinds(terms)
    for disclosure in record.disclosures:
        if disclosure.kind not in covered:
            return f"it discloses {disclosure.kind.value}"
    return None
