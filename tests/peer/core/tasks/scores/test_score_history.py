"""Tests of score history persistence and downsampling."""

from __future__ import annotations

import math
from itertools import pairwise

from peer.core.events import TaskId
from peer.core.tasks.scores.score_history import (
    MAX_JOINED,
    MAX_POINTS,
    Points,
    ScoreHistory,
    append_point,
)
from protocol.membership.identity import PeerId

TASK = TaskId(b"t" * 32)
LAPTOP, NAS = PeerId(b"l" * 32), PeerId(b"n" * 32)


def test_history_survives_restart() -> None:
    history = ScoreHistory(TASK, None, [])
    assert len(history.record_peer(LAPTOP, "laptop", 5.0)) == 1
    history.record_scores(0.8, 0.8, 10.0)
    history.record_peer(NAS, "nas", 12.0)
    assert history.record_peer(LAPTOP, "renamed", 13.0) == []
    again = ScoreHistory(TASK, history.record_scores(0.82, 0.9, 20.0), [(1.0, 0.1)])
    assert (again.alone, again.now) == ([(10.0, 0.8), (20.0, 0.82)], [(10.0, 0.8), (20.0, 0.9)])
    assert again.joined == [[5.0, "laptop"], [12.0, "nas"]]


def test_history_is_initialized_from_legacy_scores() -> None:
    """The first release stored scores but no history."""
    history = ScoreHistory(TASK, None, [(1.0, 0.5), (2.0, 0.75), (3.0, math.nan)])
    assert (history.now, history.alone, history.joined) == ([(1.0, 0.5), (2.0, 0.75)], [], [])


def test_downsampling_keeps_endpoints_and_bounds_size() -> None:
    points: Points = []
    for second in range(100_000):
        append_point(points, float(second), second / 1e5)
        assert len(points) <= 2 * MAX_POINTS
    assert (points[0], points[-1]) == ((0.0, 0.0), (99_999.0, 0.99999))
    gaps = [b[0] - a[0] for a, b in pairwise(points)]
    assert max(gaps) <= 3 * 100_000 / MAX_POINTS


def test_join_events_are_bounded() -> None:
    history = ScoreHistory(TASK, None, [])
    for k in range(MAX_JOINED + 1):
        history.record_peer(PeerId(bytes([k]) * 32), str(k), float(k))
    assert len(history.joined) == MAX_JOINED
    history.forget()
    assert history.joined == []
