"""Common interface of parts, the named components of a task's state.

A part holds one shared quantity, such as averaged statistics or trained weights, and has its own
epoch and exchange schedule. Methods that change its state return the records to persist. A part
never serializes data: it returns a `Snapshot`, which `egress.py` encodes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import field
from random import Random
from typing import Any, ClassVar, NamedTuple

from protocol.cards.tasks import Task
from protocol.exchange import Epoch, Refusal
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays, Manifest

from ...learning.local_statistics import layout
from ...learning.score_fields import Evaluation
from ...learning.stats.sufficient_statistics import has_several_peers
from ..events import TaskId, Train
from ..gossip.rounds import USUAL_PERIOD_S, Rounds, create_rounds
from ..gossip.state.device_sketch import DeviceSketch
from ..jobs import Job, JobResult
from ..persisted_records import HoldState, KeepResult, KeepShown


@dataclass(frozen=True, slots=True)
class TaskContext:
    """The task definition and saved state needed to construct the objects that hold a task's
    statistics and weights.
    """

    me: PeerId
    task_id: TaskId
    task: Task
    states: Mapping[str, HoldState] = field(default_factory=dict)
    results: Mapping[str, KeepResult] = field(default_factory=dict)
    parts: dict[str, Part] = field(default_factory=dict)
    shown: tuple[KeepShown, ...] = ()


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A copy of local statistics or weights to be serialized for a neighbour. `seed` seeds the
    stochastic rounding of the values.
    """

    epoch: Epoch
    arrays: Arrays
    encoding: str
    weight: int = 1
    seed: int | None = None
    terms: Arrays | None = None
    """Local values that are stored with the update and never sent (`Offer.terms`)."""


class Scaling(NamedTuple):
    """The mean statistics of `peers` devices, with which a trained model standardizes features."""

    epoch: Epoch
    arrays: Arrays
    peers: float

    @classmethod
    def of(cls, statistics: KeepResult) -> Scaling:
        return cls(statistics.epoch, statistics.arrays, statistics.facts["peers"])

    @property
    def is_shared(self) -> bool:
        """True if the statistics include more than one device."""
        return has_several_peers(self.peers)


class ModelInUse(NamedTuple):
    """The arrays of a task's current model, grouped by component ("statistics", "weights").

    `epoch` identifies the averaging period that produced them, and is None if no other peer
    contributed.
    """

    arrays: Mapping[str, Arrays]
    epoch: Epoch | None
    records: tuple[Any, ...] = ()


class Part(ABC):
    """Base class for a named component of task state, such as statistics or weights. Most hooks do
    nothing by default.
    """

    name: ClassVar[str]
    """Part name used in PROPOSE and FETCH messages."""

    precedence: ClassVar[int] = 0
    """Exchange priority. When several parts are due, the lowest value goes first."""

    has_own_epochs: ClassVar = False
    """True if the part starts and joins epochs itself. Other parts follow the epochs of the
    statistics.
    """

    is_fetched: ClassVar = False
    """True if new peers fetch this part's result."""

    makes_model: ClassVar = False
    """True if the model is built from this part's result. A task uses the last such part."""

    keeps_moving: ClassVar = False
    """True if the state changes for as long as training runs. Faster exchanges then cost traffic
    without ending sooner.
    """

    job: ClassVar[type[Job[JobResult]] | None] = None
    """The type of the trainer job that this part requests."""

    has_new_model = False
    """True if the model has changed since the last check for scoring."""

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        self._context = context
        self._me = context.me
        self._task_id = context.task_id
        self._task = context.task
        self.manifest: Manifest = layout(context.task, self.name)
        self.schema = self.manifest.digest(context.task_id, self.name)
        self.rounds = self._create_rounds(period_s, random)
        self._result = context.results.get(self.name)
        self.devices = DeviceSketch.from_peer(context.me)
        """The devices whose data has reached this state, if `sketch_epoch` is not None."""

    def _create_rounds(self, period_s: float | None, random: Random) -> Rounds:
        """Create the scheduler of this component's averaging rounds, with its own independent
        random generator.
        """
        if self.keeps_moving and period_s is None:
            period_s = USUAL_PERIOD_S
        return create_rounds(self._task, period_s, Random(random.getrandbits(64)))

    # Participation

    @property
    @abstractmethod
    def epoch(self) -> Epoch | None:
        """The current averaging period (epoch) of this component of task state, or None if it
        cannot be averaged with a neighbour.
        """

    @property
    def sketch_epoch(self) -> Epoch | None:
        """The period for which `devices` holds, or None if this part does not count devices."""
        return None

    @property
    def wants_exchange(self) -> bool:
        """True if this component of task state has values to average with a neighbour in the next
        round.
        """
        return False

    @property
    def is_unmixed(self) -> bool:
        """True if these statistics or weights derive from local data alone, because they have not
        been averaged with another peer's yet.
        """
        return False

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        """Take in the statistics `own` and the row count of a newly loaded local dataset, and
        return the records to persist.
        """
        return []

    def withdraw(self) -> None:
        """Stop contributing, because the task was left or the dataset is too small."""
        return None

    def erase(self) -> None:
        """Delete the computed statistics or model weights from memory when the device's owner
        erases the task.
        """
        self._result = None

    def synchronize(self, now: float) -> list[Any]:
        """React to changes elsewhere in the task's state, for example by rescaling weights to new
        statistics.

        Return the records to persist.
        """
        return []

    # Exchanges

    @abstractmethod
    def snapshot(self) -> Snapshot | Refusal:
        """Return the arrays to send to a neighbour for pairwise averaging, or a refusal if none can
        be sent now.
        """

    def check_weight(self, weight: int) -> str | None:
        """Return a rejection reason if a neighbour's averaging weight is invalid. By default every
        peer must have weight 1.
        """
        return None if weight == 1 else "weight"

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Any]:
        """Add `delta`, the change from one pairwise averaging step, to the local values, and return
        the records to persist.
        """
        raise AssertionError(f"{self.name} are never exchanged")

    def resolve_epoch(self, theirs: Epoch) -> Epoch:
        """Return the averaging period (epoch) to switch to after meeting a neighbour that is in
        period `theirs`.
        """
        return theirs

    def get_prerequisite(self, epoch: Epoch) -> str | None:
        """Return the name of the result to download from a neighbour before joining the averaging
        period `epoch`, or None.
        """
        return "statistics"

    # Trainer jobs

    def next_job(self, *, has_partners: bool) -> Train | None:
        """Return the next job that the training process should run for this component of task
        state, or None.
        """
        return None

    def on_job_done(self, arrays: Arrays | None, now: float) -> list[Any]:
        """Handle the output of a job requested by `next_job`, and return the records to persist.

        `arrays` is None if the job failed or is no longer needed.
        """
        return []

    def take_ready(self) -> tuple[Epoch, Arrays] | None:
        """Remove and return a newly computed local input with the averaging period (epoch) that it
        belongs to, or None if none is ready.
        """
        return None

    def restart(self, epoch: Epoch, own: Arrays, now: float) -> list[Any]:
        """Restart averaging from the local input `own` in the averaging period `epoch`, and return
        the records to persist.
        """
        raise AssertionError(f"{self.name} are never ready for another epoch")

    def on_scored(self, epoch: Epoch, sums: Arrays) -> None:
        """Handle the statistics from evaluating a model on local held-out data. `epoch` identifies
        the model's averaging period.
        """
        return None

    # Results

    @property
    def result(self) -> KeepResult | None:
        """The stored outcome of this part, from which the model is built."""
        return self._result

    @property
    def has_work(self) -> bool:
        """True if further gossip would change the result."""
        return False

    @property
    def scale(self) -> Scaling | None:
        """The federated statistics with which this component standardizes features, or None if it
        uses none.
        """
        return None

    @property
    def published(self) -> KeepResult | None:
        """The federated statistics or weights that neighbours may download, or None. Purely local
        results are never offered.
        """
        return None

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        """Handle federated statistics or weights downloaded from a neighbour, and return the
        records to persist.
        """
        return []

    def get_current_model(self) -> ModelInUse | None:
        """Return the current model, or None if there is none."""
        return None

    def get_model_arrays(self) -> Mapping[str, Arrays] | None:
        """Return the current model's arrays for local prediction, or None if there is no model.
        This has no side effects.
        """
        model = self.get_current_model()
        return model.arrays if model is not None else None

    def summary(self) -> Evaluation | None:
        """Summarize this component of task state as JSON values for status output, or return None
        if it has nothing to report.
        """
        return None


def flatten_parts(model: Mapping[str, Arrays]) -> Arrays:
    """Flatten a model's nested arrays into one dictionary with keys such as "statistics/<array
    name>".
    """
    return {
        f"{part}/{name}": array for part, arrays in model.items() for name, array in arrays.items()
    }
