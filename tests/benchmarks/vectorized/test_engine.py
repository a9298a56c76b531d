"""Tests for the exactness and convergence rate of vectorized gossip averaging."""

from __future__ import annotations

import math

import numpy as np
import pytest

from benchmarks.vectorized.engine import average, flatten_statistics, moments, unflatten_statistics
from benchmarks.vectorized.schedule import Conditions, FullView, Graph, View, meetings
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.stats.sufficient_statistics import estimate_peer_count, pooled_rows
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Target, Task

rng = np.random.default_rng(7)
EVERYTHING = Rows(
    X=rng.normal(size=(1200, 4)) + np.repeat(np.eye(3, 4) * 2, 400, 0),
    y=np.repeat(np.arange(3), 400),
)


def make_task(model: str = "lda") -> Task:
    columns = tuple(Column(name=f"c{i}", is_gappy=False) for i in range(4))
    return draft_task(
        columns,
        Target(name="kind", classes=("a", "b", "c") if model != "ridge" else ()),
        model,
        0.001,
        name="flowers",
    )


def partition_by_class(count: int) -> list[Rows]:
    """Partition the data so that each peer holds mostly one class."""
    by_class = np.array_split(
        np.argsort(EVERYTHING.y + 0.3 * np.random.default_rng(1).normal(size=1200), kind="stable"),
        count,
    )
    return [Rows(X=EVERYTHING.X[k], y=EVERYTHING.y[k]) for k in by_class]


def rms(error: np.ndarray) -> np.ndarray:
    return np.sqrt((error**2).mean(1))


@pytest.mark.parametrize("model", ["lda", "ridge", "gaussian-nb", "logistic"])
def test_flattening_round_trips(model: str) -> None:
    task = make_task(model)
    statistics = compute_statistics(task, EVERYTHING)
    again = unflatten_statistics(task, flatten_statistics(task, statistics))
    assert list(again) == list(statistics)
    assert all(np.array_equal(again[name], statistics[name]) for name in statistics)


def test_sliced_averaging_matches_sequential_exchanges() -> None:
    task, rounds = (
        make_task(),
        list(meetings(30, View(30, 5), 12, 4, Conditions(lost=0.2, away=0.2, epochs=(3, 6)))),
    )
    own = moments(task, partition_by_class(30))
    state = own.copy()
    for layers in rounds:
        for layer in layers:
            for i in layer.restart:
                state[i] = own[i]
            for i, j in zip(layer.a, layer.b, strict=True):
                half = 0.5 * (state[j] - state[i])
                state[i], state[j] = state[i] + half, state[j] - half
    course = average(task, own, rounds, np.arange(30))
    assert course.states[-1].tobytes() == state.tobytes()


def test_all_peers_reach_pooled_model() -> None:
    task = make_task()
    own = moments(task, partition_by_class(60))
    course = average(task, own, list(meetings(60, FullView(60), 40, 1)), np.array([0, 17, 59]))
    pooled = fit(
        task,
        unflatten_statistics(task, flatten_statistics(task, compute_statistics(task, EVERYTHING))),
    ).predict(EVERYTHING.X)
    assert course.error[-1].max() < 1e-9
    for state in course.states[-1]:
        found = unflatten_statistics(task, state)
        assert np.array_equal(fit(task, found).predict(EVERYTHING.X), pooled)
        assert estimate_peer_count(found) == pytest.approx(60, rel=1e-6)
        assert pooled_rows(found) == pytest.approx(1200, rel=1e-6)


def test_non_mean_merge_rule_is_rejected() -> None:
    card = draft_task((Column("a", False),), NO_TARGET, "min-max-scaling")
    with pytest.raises(ValueError, match="does not average its minima"):
        moments(card, [Rows(np.ones((3, 1)), np.zeros(3))])


def test_mean_is_conserved_under_loss() -> None:
    task = make_task()
    own = moments(task, partition_by_class(50))
    rounds = list(meetings(50, FullView(50), 30, 1, Conditions(lost=0.5, away=0.5)))
    course = average(task, own, rounds, np.arange(50))
    assert course.states[-1].mean(0) == pytest.approx(own.mean(0), rel=1e-13)


def test_new_epoch_restarts_averaging() -> None:
    task = make_task()
    own = moments(task, partition_by_class(50))
    course = average(
        task, own, list(meetings(50, FullView(50), 60, 1, Conditions(epochs=(20,)))), np.arange(50)
    )
    assert rms(course.error)[20] < 1e-4
    assert rms(course.error)[22] > 1e-2
    assert rms(course.error)[-1] < 1e-7
    assert course.states[-1].mean(0) == pytest.approx(own.mean(0), rel=1e-12)


def test_convergence_rate_matches_theory() -> None:
    """With uniform partners, variance shrinks by a factor of 1 / (2 sqrt(e)) per round (Jelasity,
    Montresor, Babaoglu 2005).
    """
    expected = math.sqrt(1 / (2 * math.sqrt(math.e)))
    for count in (100, 1000, 10_000):
        own = np.random.Generator(np.random.PCG64(1)).normal(
            1.0,
            1.0,
            (
                count,
                len(flatten_statistics(make_task(), compute_statistics(make_task(), EVERYTHING))),
            ),
        )
        error = rms(
            average(
                make_task(), own, list(meetings(count, FullView(count), 24, 1)), np.arange(1)
            ).error
        )
        assert (error[24] / error[4]) ** (1 / 20) == pytest.approx(expected, rel=0.06)


def test_ring_converges_slowly() -> None:
    task = make_task()
    own = moments(task, partition_by_class(60))
    ring = Graph(60, [(k, (k + 1) % 60) for k in range(60)])
    everyone = average(task, own, list(meetings(60, FullView(60), 20, 1)), np.arange(1))
    assert (
        rms(average(task, own, list(meetings(60, ring, 20, 1)), np.arange(1)).error)[-1]
        > 1000 * rms(everyone.error)[-1]
    )
