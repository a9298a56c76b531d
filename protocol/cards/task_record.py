"""The fields of a task card and the properties that follow from them.

`tasks.Task` adds the validation. The rules of each feature take a `TaskRecord`, so that they need
not import the class that applies them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from ..messages import DIGEST
from ..model_registry import KINDS
from ..release_rule.policies import POLICIES
from ..secagg.attendance import MAX_WAIT_FOR_ABSENT_S
from ..training_protocol_registry import ROUNDS
from ..wire import Bool, Bytes, Choice, Float, Many, Nested, Structure, Text, UInt, optional, wire
from .forecasts import Forecast
from .task_definitions import TaskDefinitions
from .task_fields import Column, Settings, Target, Thresholds
from .task_requirements import ABILITIES, MAX_NEEDS

PRIVACY: Final = ("open", "sums")
"""Privacy modes: "open" reveals a device's state to its partners, and "sums" uses secure
aggregation.
"""


PER_SITE: Final = "per-site"
"""The update policy that hides single edits but not a site's totals, and the HELLO capability of
peers that apply it.
"""


UPDATE_POLICIES: Final = ("immediate", PER_SITE, "batched")
"""When changes enter the model, from the weakest policy of the release rule to the strongest."""


START_TIMEOUT_S: Final = 24 * 3600
"""Seconds for which the first aggregate waits for the expected devices, so that every owner has a
working day to answer.
"""


WAKE_TIMEOUT_S: Final = 300
"""Seconds for which it waits for an expected device that is offline, if joining later costs that
device nothing. A reboot takes less.
"""


MAX_EXPECTED: Final = 64
"""Maximum number of expected devices, equal to the number of connections that a peer can have."""


MAX_COLUMNS: Final = 1024
"""Maximum columns per task. The second moments of d columns have d² values, or 8 MiB at this
limit.
"""


DEFAULT_COLLUDERS: Final = 1
"""Default number of devices that can collude without learning another device's input."""


DEFAULT_STRATEGY: Final = "mean"


MAX_CLUSTERS: Final = 8


MAX_TARGETS: Final = 16


MAX_LOCAL_COLUMNS: Final = 16
"""Maximum number of local columns. A device holds eight bytes per row for each."""


class ModelChoice(Choice):
    """The name of a built-in model, or of one that an installed package provides."""

    def check(self, value: Any, where: str) -> str:
        if type(value) is str and value in KINDS:
            return value
        return super().check(value, where)


@dataclass(frozen=True, slots=True)
class TaskRecord(Structure):
    """The content of a task card. Create a `Task`, which also checks the fields against each other.

    Attributes
    ----------
    alpha : float
        The per-row penalty. Ridge minimizes mean squared error + alpha |w|², and logistic
        regression mean log loss + alpha/2 |w|².
    privacy : str
        "open" if gossip partners receive a peer's statistics or weights unmasked, or "sums" for
        secure aggregation.
    created, ends : int
        Unix times in seconds. Without `ends`, the task runs until its members leave.
    is_evaluated : bool, optional
        Whether peers also average their scores on held-out rows.
    is_validated : bool, optional
        Whether each site also scores a model that was trained without it, and shares the scores
        (SPEC 17.3).
    needs : tuple of str, optional
        The capabilities required to participate.
    updates : str, optional
        When changed data enters secure aggregation: "batched" hides each device's totals,
        "per-site" single edits, "immediate" neither.
    expected : tuple of bytes, optional
        The ids of the devices that the first aggregation waits for.
    is_extensible : bool, optional
        Whether participants may add categories and classes.
    cluster : str, optional
        The name of a subset of devices that trains its own model. If `cluster_names` is set, it
        must contain this name.
    wait_for_absent : int, optional
        The seconds for which an update waits for absent contributors. Such a card also carries
        totals and resumes runs (SPEC 20).
    definitions : TaskDefinitions, optional
        The columns that each device computes, and the condition that its rows must meet
        (SPEC 7.1.14).
    amends : bytes, optional
        The id of the original task, if this definition was derived from it by adding categories or
        classes or by selecting a cluster.
    forecast : Forecast, optional
        The step and the horizon of a task that forecasts readings (SPEC 22).
    package : str, optional
        The Python distribution that provides the model, unless it is built in. It follows from
        `model` when a `Task` is constructed.
    has_adaptive_clipping : bool, optional
        Whether the clipping norms of a task with an `epsilon` follow the noisy estimates
        (SPEC 16.1.4). Otherwise they are fixed.
    local_columns : tuple of str, optional
        The text columns that have too many values for a card. A device may read them for a model
        of its own, and sends nothing about them. `local_columns.py` says which apply.
    """

    name: str = wire(Text(64))
    about: str = wire(Text(512, low=0))
    columns: tuple[Column, ...] = wire(Many(Nested(Column), MAX_COLUMNS, low=1))
    target: Target = wire(Nested(Target))
    model: str = wire(ModelChoice(tuple(KINDS)))
    alpha: float = wire(Float(low=0.0))
    protocol: str = wire(Choice(tuple(ROUNDS)))
    encoding: str = wire(Choice(("int8", "f32")))
    privacy: str = wire(Choice(PRIVACY))
    thresholds: Thresholds = wire(Nested(Thresholds))
    network: bytes = wire(DIGEST)
    author: bytes = wire(Bytes(32, 32))
    created: int = wire(UInt(0, 2**40))
    ends: int | None = optional(UInt(0, 2**40))
    settings: Settings | None = optional(Nested(Settings))
    is_evaluated: bool | None = optional(Bool())
    needs: tuple[str, ...] | None = optional(Many(Choice(ABILITIES), MAX_NEEDS, low=1))
    updates: str | None = optional(Choice(UPDATE_POLICIES))
    expected: tuple[bytes, ...] | None = optional(Many(Bytes(32, 32), MAX_EXPECTED, low=1))
    is_extensible: bool | None = optional(Bool())
    amends: bytes | None = optional(DIGEST)
    epsilon: float | None = optional(Float(low=0.1, high=100.0))
    min_version: str | None = optional(Text(32))
    clusters: int | None = optional(UInt(2, MAX_CLUSTERS))
    prunes_clusters: bool | None = optional(Bool())
    cluster_names: tuple[str, ...] | None = optional(Many(Text(64), MAX_CLUSTERS, low=2))
    extra_targets: tuple[Target, ...] | None = optional(
        Many(Nested(Target), MAX_TARGETS - 1, low=1)
    )
    optional_columns: bool | None = optional(Bool())
    cluster: str | None = optional(Text(64))
    stores_statistics: bool | None = optional(Bool())
    wait_for_absent: int | None = optional(UInt(0, MAX_WAIT_FOR_ABSENT_S))
    is_validated: bool | None = optional(Bool())
    forecast: Forecast | None = optional(Nested(Forecast))
    definitions: TaskDefinitions | None = optional(Nested(TaskDefinitions))
    package: str | None = optional(Text(64))
    has_adaptive_clipping: bool | None = optional(Bool())
    local_columns: tuple[str, ...] | None = optional(Many(Text(128), MAX_LOCAL_COLUMNS, low=1))

    @property
    def may_have_groups(self) -> bool:
        """True if the task can scale to many devices by running secure aggregation in separate
        groups and combining their results.
        """
        if self.epsilon is not None or self.has_submodels or self.is_validated:
            return False
        is_nonlinear = (
            self.model.startswith("rff-") or self.setting("strategy", DEFAULT_STRATEGY) != "mean"
        )
        lacks_ranges = any(
            c.low is None and (c.source is None or c.part == "years") for c in self.columns
        )
        if (
            self.uses_ledger
            and is_nonlinear
            and (lacks_ranges or (self.does == "estimates" and self.target.low is None))
        ):
            # Random features and histograms cannot be converted from one group's scale to
            # another's.
            return False
        return self.has_private_sums and KINDS[self.model].is_one_sum and not self.is_evaluated

    @property
    def has_group_runs(self) -> bool:
        """True if more devices than fit one cohort train the model together, by adding their
        groups' totals at every step (SPEC 5.11).
        """
        return (
            self.wait_for_absent is not None and not self.may_have_groups and not self.is_validated
        )

    @property
    def carries_totals(self) -> bool:
        """True if the model is fitted from one secure sum, in which the statistics of absent
        devices stay.
        """
        if self.wait_for_absent is None or self.epsilon is not None or self.is_validated:
            return False
        return KINDS[self.model].is_one_sum and not self.is_evaluated and not self.has_submodels

    @property
    def refuses_gaps(self) -> bool:
        """True if the author has ruled out missing values, so that a file with one is refused.

        A field of its own would be lost when an earlier release derives an amended card.
        """
        return self.optional_columns is False

    @property
    def has_submodels(self) -> bool:
        """True if the task trains several models: one per cluster of similar devices, per
        prediction target or per set of available columns.
        """
        return bool(self.clusters or self.extra_targets or self.optional_columns)

    @property
    def is_stepwise(self) -> bool:
        """True if fitting is iterative, as in k-means: each round averages statistics computed from
        the previous round's result.
        """
        if self.has_submodels:
            return not self.has_private_sums and (
                self.clusters is not None or KINDS[self.model].is_trained
            )
        return KINDS[self.model].is_stepwise

    @property
    def is_auto_tuned(self) -> bool:
        """True if the model is a neural network whose settings follow the pooled rows."""
        return bool(self.setting("auto_tune", False))

    @property
    def has_private_sums(self) -> bool:
        """True if the task uses secure aggregation."""
        return self.privacy == "sums"

    @property
    def uses_ledger(self) -> bool:
        """True if the release rule checks each of the task's secure aggregates against the
        dataset's ledger.
        """
        return self.updates is not None

    @property
    def lacks_update_policy(self) -> bool:
        """True for a secure task that names no update policy. With a built-in model, it has ended
        (SPEC 10.5.2).
        """
        return self.has_private_sums and self.updates is None

    @property
    def hides_device_totals(self) -> bool:
        """True if the task names an update policy under which no member can derive one device's
        totals.
        """
        return self.updates is not None and POLICIES[self.updates].hides_device_totals

    @property
    def quorum(self) -> int:
        """The minimum number of devices in a secure aggregation: the tolerated number of colluding
        devices plus two honest ones.
        """
        return self.colluders + 2

    @property
    def start_deadline(self) -> int:
        """The Unix time after which the task's first secure aggregation may start without all the
        devices listed in `expected`.
        """
        return self.created + START_TIMEOUT_S

    @property
    def wake_deadline(self) -> int:
        """The Unix time after which the first secure aggregation may start without the expected
        devices that are offline.

        A late device needs an approval or new rows under `batched`, and cannot join a
        differentially private model at all.
        """
        if self.updates in (PER_SITE, "immediate") and self.epsilon is None:
            return self.created + WAKE_TIMEOUT_S
        return self.start_deadline

    @property
    def colluders(self) -> int:
        """The number of devices that can collude without learning another device's input."""
        return self.thresholds.colluders or DEFAULT_COLLUDERS

    @property
    def does(self) -> str:
        """The type of model: "classifies", "estimates", "transforms", "clusters" or "forecasts"."""
        return KINDS[self.model].does

    @property
    def is_classification(self) -> bool:
        return self.does == "classifies"

    @property
    def has_target(self) -> bool:
        return KINDS[self.model].has_target

    @property
    def metric(self) -> str | None:
        """The model's scoring metric: "accuracy", "r2", "explained" or None."""
        return KINDS[self.model].metric

    @property
    def parts(self) -> tuple[str, ...]:
        """The names of the quantities that peers aggregate for this task, such as "statistics" and
        "weights", in order of computation.
        """
        trained: tuple[str, ...] = (
            ("weights", "drift") if KINDS[self.model].is_trained and not self.has_submodels else ()
        )
        stepped: tuple[str, ...] = ("centres",) if self.is_stepwise else ()
        if self.has_private_sums:
            # One session covers all steps, and the weights need no drift correction.
            trained, stepped = trained[:1], ()
        return ("statistics", *stepped, *trained, *(("evaluation",) if self.is_evaluated else ()))

    def setting(self, name: str, default: Any) -> Any:
        """Return one of the task's hyperparameters by name, or `default` if it is not set."""
        value = getattr(self.settings, name) if self.settings is not None else None
        return default if value is None else value


def list_derived_names(task: TaskRecord) -> list[str]:
    """Return the names of the columns that a task computes instead of reading them."""
    if task.definitions is None:
        return []
    return [variable.name for variable in task.definitions.variables]


def list_source_columns(task: TaskRecord) -> tuple[list[str], list[str]]:
    """Return the names of the table columns that a task can read: those for its features and
    definitions, and its targets.
    """
    derived = list_derived_names(task)
    targets = [
        target.name
        for target in (task.target, *(task.extra_targets or ()))
        if target.name and target.name not in derived
    ]
    names = [column.origin for column in task.columns]
    if task.definitions is not None:
        names += [column.name for column in task.definitions.columns]
    return [
        name for name in dict.fromkeys(names) if name not in derived and name not in targets
    ], targets
