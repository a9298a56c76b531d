"""Long-term history of a task's local baseline and federated scores, and of when peers joined.

It is stored among the task's results under the name `story`. Neighbours cannot download a result of
that name, and older versions ignore it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId

from ...events import TaskId
from ...persisted_records import KeepResult

HISTORY_PART: Final = "story"

MAX_POINTS: Final = 120
"""Target number of evenly spaced points per curve, which is more than a chart displays."""

MAX_JOINED: Final = 64
"""Maximum number of join events recorded per task. The earliest are kept."""

Points = list[tuple[float, float]]
"""A curve of (time, score) pairs."""


class CellArrival(NamedTuple):
    """The place of a table's most extreme cell, and the last scores before it was there."""

    place: str
    alone: float | None
    now: float | None


class BestScore(NamedTuple):
    """The best score of a settled joint model, and the number of test rows behind it."""

    score: float
    rows: int


class ScoreFall(NamedTuple):
    """A score that was clearly below the `best` one, and the time at which it was found."""

    best: float
    score: float
    at: float


class ScoreHistory:
    """A task's local-only and federated model scores over time, downsampled for charts, with the
    times at which peers joined.
    """

    def __init__(self, task_id: TaskId, saved: KeepResult | None, scores: Points) -> None:
        """Restore the saved history, or initialize the federated curve from `scores` if there is
        none.
        """
        self._task_id = task_id
        self.alone: Points = _load_points(saved, "alone")
        self.now: Points = _load_points(saved, "now")
        self._joined: dict[str, tuple[float, str]] = (
            {p: (at, name) for at, p, name in saved.facts["joined"]} if saved is not None else {}
        )
        arrival = None if saved is None else saved.facts.get("arrival")
        self.arrival = None if arrival is None else CellArrival(*arrival)
        """None until the first scores are recorded."""
        best = None if saved is None else saved.facts.get("best")
        self.best = None if best is None else BestScore(*best)
        fall = None if saved is None else saved.facts.get("fall")
        self.fall = None if fall is None else ScoreFall(*fall)
        """The cause of the alarm, until the score has recovered."""
        if saved is None:
            for at, score in scores:
                append_point(self.now, at, score)

    @property
    def joined(self) -> list[list[float | str]]:
        """Join time of each peer, with its display name at that time."""
        return [[at, name] for at, name in self._joined.values()]

    def record_peer(self, peer: PeerId, name: str, now: float) -> list[KeepResult]:
        """Note the time at which this device first averaged with a peer, for display on the score
        chart. Return the records to persist.
        """
        if peer.hex() in self._joined or len(self._joined) >= MAX_JOINED:
            return []
        self._joined[peer.hex()] = now, name
        return [self._to_record()]

    def record_extreme_cell(self, place: str) -> None:
        """Note the place of the most extreme cell, or "" for none, before recording its scores."""
        if self.arrival is None or not self.alone or not self.now:
            self.arrival = CellArrival(place, None, None)
        elif self.arrival.place != place:
            self.arrival = CellArrival(place, self.alone[-1][1], self.now[-1][1])

    def record_scores(self, alone: float | None, federated: float, now: float) -> KeepResult:
        """Append the local baseline and federated scores, and return the record to persist."""
        append_point(self.now, now, federated)
        if alone is not None:
            append_point(self.alone, now, alone)
        return self._to_record()

    def _to_record(self) -> KeepResult:
        arrays = {
            "alone": np.array(self.alone).reshape(-1, 2),
            "now": np.array(self.now).reshape(-1, 2),
        }
        facts = {
            "joined": [[at, peer, name] for peer, (at, name) in self._joined.items()],
            "arrival": None if self.arrival is None else list(self.arrival),
            "best": None if self.best is None else list(self.best),
            "fall": None if self.fall is None else list(self.fall),
        }
        return KeepResult(self._task_id, HISTORY_PART, Epoch(0, PeerId(b"")), arrays, facts)

    def forget(self) -> None:
        self.alone.clear()
        self.now.clear()
        self._joined.clear()
        self.arrival = None
        self.best = None
        self.fall = None


def append_point(points: Points, at: float, score: float) -> None:
    """Append a point to a curve, replacing the previous one if they are too close to distinguish in
    a chart.
    """
    if not np.isfinite(score):
        return
    if len(points) > 1 and at - points[-2][0] < (at - points[0][0]) / MAX_POINTS:
        points.pop()
    points.append((at, score))
    if len(points) > 2 * MAX_POINTS:
        del points[1:-1:2]


def _load_points(saved: KeepResult | None, name: str) -> Points:
    return (
        [(float(at), float(score)) for at, score in saved.arrays[name]] if saved is not None else []
    )
