"""Tests for the vectorized engine's exchange schedules and peer sampling."""

from __future__ import annotations

import numpy as np
import pytest

from benchmarks.vectorized.schedule import (
    Conditions,
    FullView,
    Graph,
    PeerSampler,
    View,
    meetings,
    split_into_layers,
)


def numbers(*values: int) -> np.ndarray:
    return np.array(values, np.int64)


def random(seed: int = 3) -> np.random.Generator:
    return np.random.Generator(np.random.PCG64(seed))


def test_layers_match_sequential_exchanges() -> None:
    a, b = random().integers(0, 40, (2, 500))
    a, b = a[a != b], b[a != b]
    one_by_one = random(4).normal(size=40)
    at_once = one_by_one.copy()
    for i, j in zip(a, b, strict=True):
        half = 0.5 * (one_by_one[j] - one_by_one[i])
        one_by_one[i], one_by_one[j] = one_by_one[i] + half, one_by_one[j] - half
    for layer in split_into_layers(a, b, 40):
        half = 0.5 * (at_once[layer.b] - at_once[layer.a])
        at_once[layer.a], at_once[layer.b] = at_once[layer.a] + half, at_once[layer.b] - half
    assert at_once.tobytes() == one_by_one.tobytes()


def test_no_peer_occurs_twice_in_a_layer() -> None:
    for layers in meetings(50, FullView(50), 10, seed=1):
        for layer in layers:
            both = [*layer.a, *layer.b]
            assert len(set(both)) == len(both)


@pytest.mark.slow
def test_peers_initiate_once_per_round_with_uniform_partners() -> None:
    began, met = np.zeros(20), np.zeros((20, 20))
    for layers in meetings(20, FullView(20), 2000, seed=1):
        for layer in layers:
            began[layer.a] += 1
            met[layer.a, layer.b] += 1
    assert began == pytest.approx(np.full(20, 2000), abs=25)
    assert met.diagonal().sum() == 0
    assert met[~np.eye(20, dtype=bool)] == pytest.approx(2000 / 19, rel=0.5)


def test_schedule_is_determined_by_seed() -> None:
    def drawn(seed: int) -> list[bytes]:
        conditions = Conditions(lost=0.1, away=0.2, epochs=(2,))
        return [
            array.tobytes()
            for layers in meetings(30, View(30, 5), 4, seed, conditions)
            for k in layers
            for array in (k.restart, k.a, k.b)
        ]

    assert drawn(1) == drawn(1)
    assert drawn(1) != drawn(2)


@pytest.mark.parametrize(
    "partners", [FullView(30), View(30, 4), Graph(30, [(k, (k + 1) % 30) for k in range(30)])]
)
def test_partners_are_valid_other_peers(partners: PeerSampler) -> None:
    for layers in meetings(30, partners, 20, seed=5):
        for layer in layers:
            assert (layer.a != layer.b).all()
            assert ((layer.b >= 0) & (layer.b < 30)).all()


def test_view_is_fixed() -> None:
    view, everybody = View(1000, 6, seed=9), np.arange(1000)
    known: list[set[int]] = [set() for _ in everybody]
    for k in range(60):
        for i, j in enumerate(view.draw(everybody, random(k))):
            known[i].add(int(j))
    assert {len(k) for k in known} <= {5, 6}


def test_graph_is_undirected_and_isolated_peer_has_no_partner() -> None:
    graph = Graph(4, [(0, 1), (1, 2)])
    drawn = {
        (int(i), int(j))
        for k in range(30)
        for i, j in enumerate(graph.draw(np.arange(4), random(k)))
    }
    assert drawn == {(0, 1), (1, 0), (1, 2), (2, 1), (3, 3)}
    assert list(Graph(3, []).draw(np.arange(3), random())) == [0, 1, 2]


def test_lost_exchanges_are_omitted() -> None:
    meant = sum(len(k.a) for layers in meetings(100, FullView(100), 50, seed=2) for k in layers)
    came = sum(
        len(k.a)
        for layers in meetings(100, FullView(100), 50, seed=2, conditions=Conditions(lost=0.3))
        for k in layers
    )
    assert came / meant == pytest.approx(0.7, abs=0.02)


def test_offline_peers_do_not_exchange() -> None:
    rounds = meetings(
        400, FullView(400), 200, seed=2, conditions=Conditions(away=0.5, away_rounds=5.0)
    )
    came = sum(len(k.a) for layers in rounds for k in layers)
    assert came / (400 * 200) == pytest.approx(0.25, abs=0.02)


def test_new_epoch_restarts_each_peer_once() -> None:
    restarts = np.zeros(200)
    for number, layers in enumerate(
        meetings(200, FullView(200), 20, seed=2, conditions=Conditions(epochs=(5,)))
    ):
        for layer in layers:
            restarts[layer.restart] += 1
        assert restarts.sum() == 0 or number >= 5
    assert (restarts == 1).all()


def test_a_refused_initiator_restarts_and_does_not_exchange() -> None:
    first = next(iter(meetings(2, FullView(2), 1, seed=0, conditions=Conditions(epochs=(0,)))))
    assert first[0].restart.tolist() == [0]
    late = [k for k in first[1:] if len(k.restart)]
    assert [k.restart.tolist() for k in late] == [[1]]
    assert (len(late[0].a) == 0) == (1 in [int(i) for i in _find_first_initiators(2)])


def _find_first_initiators(count: int) -> np.ndarray:
    """Return the initiators in the first layer of the schedule for seed 0, without epoch
    restarts.
    """
    return next(iter(meetings(count, FullView(count), 1, seed=0)))[0].a
