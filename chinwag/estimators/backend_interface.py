"""The interface between estimators and the backends that train them: the local daemon or a
simulation.

It keeps estimators independent of networking, and backends independent of scikit-learn.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NotRequired, Protocol, TypedDict, runtime_checkable

from peer.learning.encoded_dataset import Rows
from peer.learning.training.model_adapters import Adapter
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

ProgressCallback = Callable[[str], None]
"""A callback that receives one-line progress messages."""


class NetworkUnavailable(Exception):
    """Raised when federated training yields no model, for example because the daemon is down."""


class NoJointModel(NetworkUnavailable):
    """Raised when the daemon has taken the rows, but has no model that includes other devices."""


class NetworkWarning(UserWarning):
    """A warning that federated training did not finish as requested, for example because peers did
    not respond in time.
    """


@dataclass(frozen=True, slots=True)
class StoppingCriteria:
    """The limits on waiting for training to converge: an optional number of gossip exchanges, and a
    timeout in seconds.
    """

    exchanges: int | None
    timeout_s: float


class HistoryPoint(TypedDict):
    """A sample of this peer's progress. Only a simulation knows the `mean` and the `worst` score of
    all peers, and the simulation of a user-supplied model has no clock.
    """

    seconds: NotRequired[float]
    exchanges: int
    score: float | None
    mean: NotRequired[float]
    worst: NotRequired[float]


@dataclass(frozen=True, slots=True, eq=False)
class TrainingResult:
    """The statistics and weights produced by federated training, with traffic counters.

    `warning` is an optional message for the user.
    """

    statistics: Arrays
    weights: Arrays | None
    exchanges: int = 0
    peers: float = 1.0
    bytes_sent: int = 0
    bytes_received: int = 0
    history: tuple[HistoryPoint, ...] = ()
    warning: str | None = None


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class TaskResult(TrainingResult):
    """The result of training through the local daemon, with the final task definition.

    `task` differs from the requested definition if other devices added categories during the fit.
    """

    task: Task


@dataclass(frozen=True, slots=True, eq=False)
class TrainedAdapter:
    """A trained user-supplied model (`adapter`) with the score history and traffic counters of its
    training (`learned`).
    """

    adapter: Adapter
    learned: TrainingResult


@runtime_checkable
class LearningNetwork(Protocol):
    """A backend that trains a model on the caller's data together with other peers."""

    def card(self) -> Task | None:
        """Return the definition (model, features and target) of the task that this backend trains,
        or None if the caller may define it.

        Raises NetworkUnavailable if the backend cannot be reached, and ValueError if the task does
        not exist.
        """

    def learn(
        self,
        task: Task,
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        *,
        is_partial: bool,
    ) -> TrainingResult:
        """Train on `rows` together with other peers until the stopping criteria are met or the user
        presses Ctrl-C, and return the result.

        With `is_partial`, the rows are appended to those contributed earlier. Raises
        NetworkUnavailable if no model results, and ValueError if the rows cannot be used.
        """

    def train_custom(
        self,
        make: Callable[[], Adapter],
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        score: Callable[[Adapter], float],
    ) -> TrainedAdapter:
        """Train a user-supplied model. Raises ValueError if the backend supports only built-in
        models.
        """
