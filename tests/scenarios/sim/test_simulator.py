"""Tests for the simulator's links, disks, clocks, faults and Byzantine peers."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from peer.core import events as ev
from protocol.exchange import PIECE_S
from protocol.frames import FrameReader
from protocol.messages import Records
from scenarios.sim.inputs_and_results import ATTACK_KINDS
from scenarios.sim.invariants import GOSSIP_INVARIANTS
from scenarios.sim.simulator import Fault, Latency, NetworkConditions, PeerPlan, Simulation, World
from scenarios.soak import generate_rows

pytestmark = pytest.mark.slow_file

THREE = World(
    peers=tuple(PeerPlan(f"p{k}", generate_rows(k, 30, "lda")) for k in range(3)),
    test=generate_rows(9, 60, "lda"),
    classes=("a", "b", "c"),
    lost_after_s=15.0,
    seconds=30.0,
)


def kinds(run: Simulation, peer: int) -> list[str]:
    return [e["kind"] for e in run.trace.events if e["peer"] == peer]


@pytest.mark.slow
def test_peers_converge_and_all_invariants_hold() -> None:
    outcome = Simulation(replace(THREE, seconds=300.0), 1).run()
    assert outcome.verdicts == dict.fromkeys(
        set(GOSSIP_INVARIANTS) - {"narrowed", "recentred"}, "holds"
    )
    assert outcome.spread[-1][1] < 1e-9
    assert all(
        p["exchanges"] > 0 and p["bytes_sent"] > 0 and p["score"] is not None for p in outcome.peers
    )


def test_short_run_omits_convergence_verdicts() -> None:
    assert set(Simulation(THREE, 1).run().verdicts) == set(GOSSIP_INVARIANTS) - {
        "settled",
        "pooled",
        "narrowed",
        "recentred",
    }


def test_single_peer_uses_its_current_data() -> None:
    run = Simulation(
        replace(
            THREE, peers=THREE.peers[:1], faults=(Fault(10.0, "rows_change", (0,), None, 0.5),)
        ),
        1,
    )
    run.run()
    assert float(run.hosts[0].disk.results[run.task_id, "statistics"].arrays["rows"]) == 15.0


def test_run_stops_at_exchange_limit() -> None:
    outcome = Simulation(replace(THREE, exchanges=5), 1).run()
    assert outcome.seconds < 30.0
    assert min(p["exchanges"] for p in outcome.peers) == 5


def test_partition_blocks_exchanges_until_healed() -> None:
    run = Simulation(replace(THREE, faults=(Fault(5.0, "partition", (0,), 15.0),)), 1)
    run.run()
    between = [
        e
        for e in run.trace.events
        if 5.1 < e["at"] < 15.0 and e["kind"] == "exchange.committed" and e["peer"] == 0
    ]
    after = [
        e
        for e in run.trace.events
        if e["at"] > 15.0 and e["kind"] == "exchange.committed" and e["peer"] == 0
    ]
    assert not between
    assert after


def test_one_way_fault_blocks_one_direction() -> None:
    run = Simulation(
        replace(THREE, peers=THREE.peers[:2], faults=(Fault(5.0, "one_way", (0,)),)), 1
    )
    arrived: list[tuple[float, int]] = []
    for host in run.hosts:
        feed = host.feed
        host.feed = lambda event, feed=feed, k=host.number: (  # type: ignore[method-assign]
            arrived.append((run.queue.now, k)) if isinstance(event, ev.Received) else None,
            feed(event),
        )[1]
    run.run()
    assert not [at for at, k in arrived if k == 1 and at > 5.1]
    assert [at for at, k in arrived if k == 0 and at > 5.1]


@pytest.mark.slow
def test_crash_may_lose_pending_write() -> None:
    world = replace(THREE, sync_ms=50.0, faults=(Fault(2.0, "crash", (1,), 10.0, 1.0),))
    lost = set()
    for seed in range(4):
        run = Simulation(world, seed)
        run.run()
        lost |= {
            e["facts"]["is_written"] for e in run.trace.events if e["kind"] == "fault.power_failed"
        }
        assert kinds(run, 1).count("host.started") == 2
    assert lost == {True, False}


def test_full_disk_stops_daemon_without_violations() -> None:
    run = Simulation(replace(THREE, faults=(Fault(2.0, "full_disk", (2,), 20.0),)), 1)
    outcome = run.run()
    assert "fault.disk_full" in kinds(run, 2)
    assert kinds(run, 2).count("host.started") == 2
    assert set(outcome.verdicts.values()) == {"holds"}


def test_clock_is_monotonic_after_backward_jump() -> None:
    run = Simulation(
        replace(
            THREE,
            faults=(
                Fault(5.0, "clock_jump", (0,), value=-20.0),
                Fault(5.0, "clock_drift", (1,), value=0.5),
            ),
        ),
        1,
    )
    seen: list[float] = []
    happened = run._record_event
    run._record_event = lambda *a: (seen.append(run.hosts[0].now()), happened(*a))[1]  # type: ignore[method-assign]
    run.run()
    assert seen == sorted(seen)
    assert run.hosts[0].now() < run.hosts[2].now() < run.hosts[1].now()


def test_slow_link_delays_exchanges() -> None:
    fast = Simulation(replace(THREE, exchanges=5), 1).run().seconds
    slow = (
        Simulation(
            replace(
                THREE, exchanges=5, weather=NetworkConditions(Latency(400.0), bytes_per_s=5_000.0)
            ),
            1,
        )
        .run()
        .seconds
    )
    assert slow > 2 * fast


def test_exchanges_follow_topology() -> None:
    run = Simulation(replace(THREE, weather=NetworkConditions(topology=((0, 1), (1, 2)))), 1)
    run.run()
    assert {
        e["facts"]["name"]
        for e in run.trace.events
        if e["peer"] == 0 and e["kind"] == "exchange.committed"
    } == {"p1"}


@pytest.mark.parametrize("liar", ATTACK_KINDS)
@pytest.mark.slow
def test_exchanges_stay_atomic_under_attack(liar: str) -> None:
    peers = (*THREE.peers[:2], replace(THREE.peers[2], liar=liar))
    outcome = Simulation(replace(THREE, peers=peers, seconds=120.0), 1).run()
    assert set(outcome.verdicts.values()) == {"holds"}
    # A silent peer repeatedly blocks both other peers until the transfer times out.
    if liar != "silence":
        assert all(p["exchanges"] > 0 for p in outcome.peers[:2])


@pytest.mark.parametrize("count", [3, 20, 40])
@pytest.mark.slow
def test_lan_discovery_completes_within_seconds(count: int) -> None:
    """Each peer starts with a few addresses and learns the rest from peer records."""
    world = replace(
        THREE,
        peers=tuple(PeerPlan(f"p{k}", generate_rows(k, 20, "lda")) for k in range(count)),
        seconds=3.0,
        introductions=4,
        view=512,
    )
    run = Simulation(world, 1)
    run.run()
    assert [len(host.node._view.neighbours) for host in run.hosts if host.node is not None] == [
        count - 1
    ] * count


@pytest.mark.slow
def test_record_gossip_terminates() -> None:
    """Once membership is stable, peers stop forwarding records."""
    world = replace(
        THREE,
        peers=tuple(PeerPlan(f"p{k}", generate_rows(k, 20, "lda")) for k in range(20)),
        seconds=30.0,
        introductions=4,
        view=8,
    )
    run = Simulation(world, 1)
    sent_at: list[float] = []
    for host in run.hosts:
        send = host._send
        host._send = lambda action, send=send: (  # type: ignore[method-assign]
            sent_at.append(run.queue.now)
            if any(f.type == Records.TYPE for f in FrameReader().receive(action.data))
            else None,
            send(action),
        )[1]
    run.run()
    assert max(sent_at) < 10.0


@pytest.mark.slow
def test_honest_peers_converge_despite_silent_peer() -> None:
    peers = tuple(
        PeerPlan(f"p{k}", generate_rows(k, 30, "lda"), liar="silence" if k == 0 else None)
        for k in range(4)
    )
    run = Simulation(replace(THREE, peers=peers, seconds=60.0), 1)
    run.run()
    assert [
        run.hosts[k].disk.results[run.task_id, "statistics"].facts["is_settled"]
        for k in range(1, 4)
    ] == [True] * 3


@pytest.mark.slow
def test_silent_peer_causes_bounded_delay() -> None:
    peers = tuple(
        PeerPlan(f"p{k}", generate_rows(k, 30, "lda"), liar="silence" if k == 0 else None)
        for k in range(6)
    )
    outcome = Simulation(replace(THREE, peers=peers, period_s=1.0, seconds=120.0), 1).run()
    pauses = []
    for peer in range(1, 6):
        times = [
            e["at"]
            for e in outcome.trace
            if e["kind"] == "exchange.committed" and e["peer"] == peer and e["at"] < 40.0
        ]
        pauses += [later - before for before, later in pairwise(times)]
    assert len(pauses) > 100
    assert max(pauses) < 2 * PIECE_S
