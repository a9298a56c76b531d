"""Tests that the testbed's invariant checks pass for a healthy network and detect corrupted stores
and logs.

The stores come from simulated peers, which persist the same records as daemons, and the logs are
derived from their traces.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from peer.core.persisted_records import HoldState, KeepResult, Prepare, Saved
from peer.learning.local_statistics import compute_statistics
from scenarios.reporting.results import HOLDS, NOT_OBSERVED
from scenarios.sim.simulator import PeerPlan, Simulation, World
from scenarios.soak import generate_rows
from scenarios.testbed import invariants
from scenarios.testbed.invariants import NetworkSnapshot

WORLD = World(
    peers=tuple(PeerPlan(f"p{k}", generate_rows(k, 30, "lda")) for k in range(3)),
    test=generate_rows(9, 60, "lda"),
    classes=("a", "b", "c"),
    seconds=60.0,
    sample_every_s=5.0,
)

ALL = {0: [1, 2], 1: [0, 2], 2: [0, 1]}


@pytest.fixture(scope="module")
def run() -> Simulation:
    simulation = Simulation(WORLD, 1)
    simulation.run()
    return simulation


@pytest.fixture
def snapshot(run: Simulation) -> NetworkSnapshot:
    peers = tuple(host.peer for host in run.hosts)
    return NetworkSnapshot(
        run.task_id,
        peers,
        tuple(p.name for p in WORLD.peers),
        tuple(host.disk.saved() for host in run.hosts),
        (True,) * 3,
    )


@pytest.fixture
def logs(run: Simulation) -> list[list[dict[str, Any]]]:
    return [
        [
            {"at": e["at"], "event": e["kind"], **e["facts"]}
            for e in run.trace.events
            if e["peer"] == k
        ]
        for k in range(3)
    ]


@pytest.fixture
def own(run: Simulation) -> Mapping[int, Any]:
    return {
        k: compute_statistics(run.task, plan.rows)
        for k, plan in enumerate(WORLD.peers)
        if plan.rows is not None
    }


def replace_store(snapshot: NetworkSnapshot, k: int, **fields: Any) -> NetworkSnapshot:
    """Return a copy of the snapshot with the given fields replaced in store `k`."""
    stores = [
        replace(store, **fields) if number == k else store
        for number, store in enumerate(snapshot.stores)
    ]
    return replace(snapshot, stores=tuple(stores))


def shift_row_count(snapshot: NetworkSnapshot, k: int, by: float) -> NetworkSnapshot:
    """Return a copy of the snapshot in which the row count of device `k` is shifted by `by`."""
    state = snapshot.stores[k].states[snapshot.task, "statistics"]
    changed = replace(state, arrays={**state.arrays, "rows": state.arrays["rows"] + by})
    return replace_store(
        snapshot, k, states={**snapshot.stores[k].states, (snapshot.task, "statistics"): changed}
    )


def test_healthy_network_satisfies_all_invariants(
    snapshot: NetworkSnapshot, logs: list[Any], own: Mapping[int, Any]
) -> None:
    assert invariants.check_conserved(snapshot) == HOLDS
    assert invariants.check_once(snapshot, logs, ()) == HOLDS
    assert invariants.check_finite(snapshot) == HOLDS
    assert invariants.check_bounded(snapshot, [60.0] * 3) == HOLDS
    assert invariants.check_settled(snapshot, snapshot, ALL, ALL) == HOLDS
    assert invariants.check_pooled(snapshot, own, [[0, 1, 2]]) == HOLDS
    far = invariants.compute_spread(snapshot)
    assert far is not None
    assert far < 1e-9


def test_spread_is_largest_relative_distance_from_mean(snapshot: NetworkSnapshot) -> None:
    key = (snapshot.task, "statistics")
    result = snapshot.stores[1].results[key]
    doubled = replace(result, arrays={name: 2.0 * array for name, array in result.arrays.items()})
    # Of the models m, 2m and m, the mean is 4/3 m, and 2m is 2/3 m from it.
    assert invariants.compute_spread(
        replace_store(snapshot, 1, results={**snapshot.stores[1].results, key: doubled})
    ) == pytest.approx(0.5)


def test_missing_evidence_is_not_observed(snapshot: NetworkSnapshot) -> None:
    empty = replace(snapshot, stores=(Saved(),) * 3)
    verdicts = [
        invariants.check_conserved(empty),
        invariants.check_once(empty, [[]] * 3, ()),
        invariants.check_finite(empty),
        invariants.check_pooled(empty, {}, [[0, 1, 2]]),
    ]
    verdicts += [
        invariants.check_bounded(snapshot, [None] * 3),
        invariants.TOTAL_UNOBSERVED,
        invariants.WEIGHTS_UNOBSERVED,
    ]
    assert all(verdict.startswith(NOT_OBSERVED) for verdict in verdicts)
    assert invariants.compute_spread(empty) is None


def test_conservation_error_is_detected(snapshot: NetworkSnapshot) -> None:
    assert "rows that is off" in invariants.check_conserved(shift_row_count(snapshot, 1, 1e-6))


def test_in_doubt_update_counts_if_partner_applied_it(snapshot: NetworkSnapshot) -> None:
    epoch = snapshot.stores[0].states[snapshot.task, "statistics"].epoch
    delta = {
        name: np.zeros_like(array)
        for name, array in snapshot.stores[0].states[snapshot.task, "statistics"].arrays.items()
    }
    half = Prepare(
        b"x" * 16,
        snapshot.task,
        "statistics",
        snapshot.peers[1],
        epoch,
        {**delta, "rows": np.array(2.0)},
    )
    in_doubt = replace_store(shift_row_count(snapshot, 0, -2.0), 0, prepared={half.xid: half})
    assert "off" in invariants.check_conserved(in_doubt)
    remembers = replace_store(
        in_doubt,
        1,
        applied={
            **in_doubt.stores[1].applied,
            (snapshot.peers[0], snapshot.task, "statistics"): half.xid,
        },
    )
    assert invariants.check_conserved(remembers) == HOLDS


def test_departure_makes_conservation_unobservable(snapshot: NetworkSnapshot) -> None:
    left = replace(snapshot.stores[1].tasks[snapshot.task], decision="left")
    assert invariants.check_conserved(
        replace_store(snapshot, 1, tasks={snapshot.task: left})
    ).startswith(NOT_OBSERVED)


def test_duplicate_exchange_is_detected(snapshot: NetworkSnapshot, logs: list[Any]) -> None:
    line = next(line for line in logs[2] if line["event"] == "exchange.committed")
    logs[2].append(line)
    assert invariants.check_once(snapshot, logs, ()) == "p2 applied one exchange twice"


@pytest.mark.parametrize(
    ("is_initiator", "says"), [(True, "but its partner"), (False, "treated as aborted")]
)
def test_one_sided_exchange_is_detected_unless_partner_crashed(
    snapshot: NetworkSnapshot, logs: list[Any], is_initiator: bool, says: str
) -> None:
    began = max(
        line["at"]
        for lines in logs
        for line in lines
        if line["event"] in invariants.EPOCH_EXIT_EVENTS
    )
    late = {
        line["xid"]: line
        for line in logs[0]
        if line["event"] == "exchange.committed" and line["at"] > began + 2.0
    }
    line = next(line for line in late.values() if line["began_here"] is is_initiator)
    partner = [host.hex() for host in snapshot.peers].index(line["peer"])
    logs[partner] = [found for found in logs[partner] if found.get("xid") != line["xid"]]
    assert says in invariants.check_once(replace_store(snapshot, partner, applied={}), logs, ())
    assert (
        invariants.check_once(replace_store(snapshot, partner, applied={}), logs, (partner,))
        == HOLDS
    )


def test_exchange_unknown_to_initiator_is_detected(
    snapshot: NetworkSnapshot, logs: list[Any]
) -> None:
    key = (snapshot.peers[0], snapshot.task, "statistics")
    logs[0] = [line for line in logs[0] if line["event"] not in invariants.EPOCH_EXIT_EVENTS]
    remembers = replace_store(snapshot, 1, applied={**snapshot.stores[1].applied, key: b"y" * 16})
    assert "has no record" in invariants.check_once(remembers, logs, ())


def test_weights_change_epoch_when_statistics_converge() -> None:
    def published(at: float, *, is_settled: bool) -> dict[str, Any]:
        return {"at": at, "event": "result.published", "is_settled": is_settled}

    began = {"at": 10.0, "event": "epoch.began"}
    unsettled = [began, published(12.0, is_settled=False)]
    assert not invariants._has_left(unsettled, "weights", 11.5)
    assert not invariants._has_left(unsettled, "statistics", 11.5)
    settled = [*unsettled, published(14.0, is_settled=True), published(20.0, is_settled=True)]
    assert invariants._has_left(settled, "weights", 13.0)
    assert not invariants._has_left(settled, "weights", 18.0), "the same epoch, published again"
    assert not invariants._has_left(settled, "statistics", 13.0)


def test_non_finite_value_is_detected(snapshot: NetworkSnapshot) -> None:
    key = (snapshot.task, "statistics")
    for field in ("states", "results"):
        held: Mapping[Any, HoldState | KeepResult] = getattr(snapshot.stores[0], field)
        broken = replace(held[key], arrays={**held[key].arrays, "rows": np.array(np.inf)})
        assert "non-finite" in invariants.check_finite(
            replace_store(snapshot, 0, **{field: {**held, key: broken}})
        )


def test_excess_memory_is_detected(snapshot: NetworkSnapshot) -> None:
    assert "MiB" in invariants.check_bounded(snapshot, [60.0, invariants.MAX_DAEMON_MIB + 1, 60.0])


def test_disconnected_network_is_detected(snapshot: NetworkSnapshot) -> None:
    apart = {0: [1], 1: [0], 2: []}
    assert "2 disconnected networks" in invariants.check_settled(snapshot, snapshot, apart, ALL)
    assert invariants.check_settled(snapshot, snapshot, apart, apart) == HOLDS


def test_only_persistent_in_doubt_exchange_is_reported(snapshot: NetworkSnapshot) -> None:
    epoch = snapshot.stores[0].states[snapshot.task, "statistics"].epoch
    half = Prepare(b"x" * 16, snapshot.task, "statistics", snapshot.peers[1], epoch, {})
    doubting = replace_store(snapshot, 0, prepared={half.xid: half})
    assert "in doubt" in invariants.check_settled(doubting, doubting, ALL, ALL)
    assert invariants.check_settled(doubting, snapshot, ALL, ALL) == HOLDS
    assert (
        invariants.check_settled(
            replace(doubting, is_up=(True, False, True)),
            doubting,
            {0: [2], 2: [0]},
            {0: [2], 2: [0]},
        )
        == HOLDS
    )


def test_wrong_or_missing_result_is_detected(
    snapshot: NetworkSnapshot, own: Mapping[int, Any]
) -> None:
    assert "off by" in invariants.check_pooled(snapshot, own, [[0, 1], [2]])
    assert "no result" in invariants.check_pooled(
        replace_store(snapshot, 2, results={}), own, [[0, 1, 2]]
    )
