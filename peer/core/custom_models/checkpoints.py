"""Checkpoints, training history and early stopping for user-defined models.

A checkpoint need not be written before every round. Keys and updates live only in memory, so a
restart cannot reuse either, and a neighbour has the lost rounds and the best model. Only a crash of
all devices loses rounds, and `SaveSchedule` limits how many.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from protocol.custom_models.messages import MAX_HISTORY, Progress, RoundSummary
from protocol.light_dataclasses import dataclass

if TYPE_CHECKING:
    from protocol.custom_models.app_steps import Buffer
    from protocol.custom_models.task_definition import RoundSettings

    from ...learning.custom_models.weight_updates import Weights

MIN_SAVE_INTERVAL_S: Final = 5.0
SAVE_BYTES_PER_S: Final = 5e6
"""Limits on the rate of checkpoint writes. Faster rounds are cheaper to fetch or repeat than to
flush.
"""

SAVE_INTERVAL_SHARE: Final = 0.25
MAX_SAVE_INTERVAL_S: Final = 3600.0
"""The interval between checkpoints as a share of the time trained so far, and its upper limit. They
give 54 checkpoints on the first day and 24 on each later one, which an SD card can endure.
"""


class SaveSchedule:
    """The time `due` from which a changed checkpoint is written. The first write is due at once."""

    def __init__(self) -> None:
        self.due = 0.0
        self._started_at = math.inf

    def record_save(self, size_bytes: int, now: float) -> None:
        self._started_at = min(self._started_at, now)
        interval_s = min(SAVE_INTERVAL_SHARE * (now - self._started_at), MAX_SAVE_INTERVAL_S)
        self.due = now + max(interval_s, MIN_SAVE_INTERVAL_S, size_bytes / SAVE_BYTES_PER_S)


@dataclass(slots=True, eq=False)
class Checkpoint:
    """A snapshot of a model's weights and training history after a completed round.

    The first row of `state` holds the weights. Any further rows hold the state of the server-side
    optimizer, such as momentum. While the values are only on disk, `state` has the rows of the file
    and no columns.
    """

    progress: Progress
    state: Weights
    readers: int = 0
    """The number of transfers that are reading `state`. The next round updates it in place only if
    there are none.
    """


@dataclass(frozen=True, slots=True, eq=False)
class StoreCheckpoint:
    """A storage request that replaces a task's "latest", "best", "anchor" or "replaced" checkpoint.

    The store must not keep a reference to the weights, because training modifies them in place.
    `private_rows` belong to this device alone, such as its control variate. They are stored as
    further rows of the state, which the round protocol removes after loading.
    """

    task: bytes
    slot: str
    checkpoint: Checkpoint
    private_rows: Sequence[Weights] = ()


@dataclass(frozen=True, slots=True, eq=False)
class StoreStep:
    """A storage request that adds a step of a replicated app. `pieces` is the result of
    `pack_step`. Step 1 replaces all earlier steps.
    """

    task: bytes
    number: int
    pieces: Sequence[Buffer]


def make_best_checkpoint(best: RoundSummary, digest: bytes, weights: Weights) -> Checkpoint:
    """Return the checkpoint of the weights from which the round `best` started."""
    return Checkpoint(Progress(best.round - 1, digest, (), best), weights[None])


def is_best_of(model: Checkpoint | None, progress: Progress) -> bool:
    """Return True if `model` holds the weights from which the best round of a history started."""
    if model is None or progress.best is None or model.progress.round != progress.best.round - 1:
        return False
    # A round that is trained again has another summary. Files up to release 0.10 name the best
    # round before their own.
    named = model.progress.best
    return named is None or named.round < progress.best.round or named == progress.best


def collect_arrays(
    latest: Checkpoint | None, best: Checkpoint | None, anchor: Checkpoint | None
) -> dict[str, Weights]:
    """Return the result of the job `ReadCheckpoint`, given a task's files."""
    arrays = {} if latest is None else {"state": latest.state}
    if latest is not None and best is not None and is_best_of(best, latest.progress):
        arrays["best"] = best.state[0]
    if latest is not None and anchor is not None and anchor.progress.round == latest.progress.round:
        arrays["anchor"] = anchor.state[0]
    return arrays


def record_round(
    progress: Progress,
    summary: RoundSummary,
    settings: RoundSettings,
    *,
    is_comparable: bool = True,
) -> Progress:
    """Return the training history `progress` extended by one round, with its best round and early
    stopping status updated.

    Set `is_comparable` to false if some devices did not start from the shared weights. Early
    stopping then ignores the round's metrics.
    """
    history, best = (*progress.history, summary), progress.best
    if len(history) > MAX_HISTORY:
        densest = min(
            range(1, MAX_HISTORY), key=lambda k: history[k + 1].round - history[k - 1].round
        )
        history = history[:densest] + history[densest + 1 :]
    stopped = "rounds" if summary.round >= settings.rounds else None
    if (
        is_comparable
        and settings.monitor is not None
        and (value := summary.metrics.get(settings.monitor)) is not None
    ):
        sign = 1.0 if settings.mode == "max" else -1.0
        if best is None or sign * value > sign * best.metrics.get(settings.monitor, value):
            best = summary
        if settings.target is not None and sign * value >= sign * settings.target:
            stopped = "target"
        elif settings.patience is not None and summary.round - best.round >= settings.patience:
            stopped = "plateau"
    return replace(progress, round=summary.round, history=history, best=best, stopped=stopped)
