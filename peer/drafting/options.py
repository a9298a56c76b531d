"""The options that the author of a new task chooses, in one record for the CLI, the page, the
estimators and scenario files.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

import msgspec

from protocol.cards.multi_model_tasks import AUTO_CLUSTERS
from protocol.cards.task_record import MAX_CLUSTERS
from protocol.cards.tasks import DEFAULT_MIN_ROWS, Task

from .task_request import NewTarget, NewTask

UpdatePolicy = Literal["immediate", "per-site", "batched"]

REAL_SETTINGS: Final = ("gamma", "learning_rate", "column_fraction")
"""The hyperparameters that are real numbers. The wire format encodes each in one way, so it rejects
an integer.
"""


class DraftError(ValueError):
    """Raised if a task cannot be built from the given options. The message is a complete sentence
    for the author.
    """


@dataclass(frozen=True, slots=True)
class Clusters:
    """The division of a task's devices into clusters, each of which trains its own model.

    Either `count` clusters are found automatically, or owners declare one of `names`. With
    `is_pruned`, `count` is a maximum.
    """

    count: int | None = None
    is_pruned: bool = False
    names: tuple[str, ...] | None = None


NO_CLUSTERS: Final = Clusters()


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskOptions:
    """The choices of a task's author. None means that the author made no choice, so that a default
    or an implied value applies.
    """

    # The model.
    model: str | None = None
    alpha: float | None = None
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Hyperparameters by the field names of `protocol.cards.tasks.Settings`."""
    is_robust: bool = False
    is_evaluated: bool = False
    is_validated: bool = False
    encoding: str | None = None

    # The columns.
    has_gaps: bool | None = None
    propose: bool | None = None
    """Whether participants may add their own classes and categories."""
    ranges: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    classes: tuple[str, ...] = ()
    categories: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """With `classes`, the values that the author declares to be public knowledge."""

    # Privacy.
    privacy: str | None = None
    updates: str | None = None
    epsilon: float | None = None
    colluders: int | None = None

    # Participation.
    about: str | None = None
    min_rows: int | None = None
    max_rows: int | None = None
    min_peers: int | None = None
    expected: tuple[str, ...] | None = None
    """The ids of the devices that the first model waits for."""
    waits_for_offline: bool = True
    """Whether `expected` includes offline devices by default."""
    wait_for_absent: int | None = None
    """The seconds for which an update waits for contributors that are offline."""
    min_version: str | None = None
    ends: int | None = None

    # Submodels.
    clusters: Clusters = NO_CLUSTERS
    extra_targets: tuple[NewTarget, ...] = ()
    optional_columns: bool = False

    # The author's own use of the task. These do not enter the card, but not every task supports
    # them.
    has_sample_weights: bool = False
    is_split_by_time: bool = False
    is_reshaped: bool = False
    is_personalized: bool = False
    balances_predictions: bool = False

    @classmethod
    def from_task(cls, task: Task) -> TaskOptions:
        """Return the options of an existing task that its revisions keep and that rules refer
        to.
        """
        return cls(
            model=task.model,
            is_robust=task.protocol == "robust",
            is_evaluated=bool(task.is_evaluated),
            privacy=task.privacy,
            epsilon=task.epsilon,
            clusters=Clusters(task.clusters, bool(task.prunes_clusters), task.cluster_names),
            extra_targets=tuple(NewTarget(target.name) for target in task.extra_targets or ()),
            optional_columns=bool(task.optional_columns),
        )

    def with_schema(self, schema: NewTask) -> TaskOptions:
        """Return a copy of the options that includes the model of a task request, and the choices
        that the request already holds.
        """
        thresholds = schema.thresholds
        has_min_rows = thresholds.min_rows != DEFAULT_MIN_ROWS
        settings = {}
        if schema.settings is not None:
            settings = {
                name: value
                for name, value in msgspec.structs.asdict(schema.settings).items()
                if value is not None
            }
        return replace(
            self,
            model=schema.model,
            settings={**settings, **self.settings},
            is_robust=self.is_robust or schema.protocol == "robust",
            is_evaluated=self.is_evaluated or schema.is_evaluated,
            colluders=self.colluders or thresholds.colluders,
            min_rows=self.min_rows or (thresholds.min_rows if has_min_rows else None),
            max_rows=self.max_rows or thresholds.max_rows,
        )


def normalize_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Convert hyperparameters as a user writes them to the fields of
    `protocol.cards.tasks.Settings`.

    `bins="auto"` becomes `auto_bins`, and `bins="tails"` also sets `refine_tails`. An integer is
    accepted wherever a real number is.
    """
    fields = dict(settings)
    if fields.get("bins") == "tails":
        fields["refine_tails"] = True
    if fields.get("bins") in ("auto", "tails"):
        del fields["bins"]
        fields["auto_bins"] = True
    for name in REAL_SETTINGS:
        if type(fields.get(name)) is int:
            fields[name] = float(fields[name])
    return fields


def parse_clusters(text: str | None) -> Clusters:
    """Parse a number of clusters, "auto" or a comma-separated list of names. Raises DraftError for
    other text.
    """
    if text is None:
        return NO_CLUSTERS
    if text == "auto":
        return Clusters(AUTO_CLUSTERS, is_pruned=True)
    if text in map(str, range(2, MAX_CLUSTERS + 1)):
        return Clusters(int(text))
    names = tuple(name.strip() for name in text.split(","))
    if not all(names) or not 2 <= len(names) <= MAX_CLUSTERS:
        raise DraftError(
            f"Give a number of clusters from 2 to {MAX_CLUSTERS}, as many names separated by commas, or auto."
        )
    return Clusters(names=names)
