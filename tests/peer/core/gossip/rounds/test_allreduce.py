"""Tests that all-reduce schedules reach the exact mean in few exchanges for any number of peers."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core.events import RowsChanged
from peer.core.gossip import allreduce_scheduler
from peer.core.gossip.rounds.allreduce import (
    MAX_LOOKAHEAD,
    STALL_TIMEOUT_S,
    AllReduceSchedule,
    build_schedule,
    compute_stall_timeout,
    derive_schedule_id,
)
from protocol.exchange import BUSY_RETRY_MS, SHARE_SCALE, Epoch
from protocol.membership.identity import PeerId
from protocol.messages import Refuse
from scenarios.sim.simulator import START, PeerPlan, Simulation, World, make_member_identity
from scenarios.soak import generate_rows

IDS = [PeerId(bytes([k]) * 32) for k in range(40)]
EPOCH = Epoch(3, IDS[0])


def run_schedule(count, random):
    """Run a schedule in a random valid order and return the largest deviation from the mean."""
    x, left = random.standard_normal(count), [list(each) for each in build_schedule(count)]
    mean = x.mean()
    while ready := [k for k in range(count) if left[k] and left[left[k][0][0]][0][0] == k]:
        a = int(random.choice(ready))
        b, share = left[a].pop(0)
        assert left[b].pop(0) == (a, share)
        moved = share * (x[b] - x[a])
        x[a], x[b] = x[a] + moved, x[b] - moved
    assert not any(left), "somebody waits for ever"
    return np.abs(x - mean).max()


@pytest.mark.parametrize("count", [*range(2, 34), 50, 100, 300])
def test_schedule_reaches_mean_in_any_order(count):
    assert run_schedule(count, np.random.default_rng(count)) < 1e-13
    assert max(map(len, build_schedule(count))) <= 2 * np.log2(count) + 1


@pytest.mark.parametrize("count", [5, 8, 12, 15, 16, 25, 32])
def test_member_can_recover_at_most_two_other_inputs(count):
    """Check the bound in docs/concepts/threat-model.md for a member that knows the whole
    schedule.
    """
    x, left = np.eye(count), [list(each) for each in build_schedule(count)]
    seen = [[own] for own in np.eye(count)]
    while ready := [k for k in range(count) if left[k] and left[left[k][0][0]][0][0] == k]:
        a = ready[0]
        b, share = left[a].pop(0)
        left[b].pop(0)
        seen[a].append(x[b].copy())
        seen[b].append(x[a].copy())
        moved = share * (x[b] - x[a])
        x[a], x[b] = x[a] + moved, x[b] - moved
    known = [np.diag(np.linalg.pinv(np.array(rows)) @ np.array(rows)) > 1 - 1e-9 for rows in seen]
    assert max(found.sum() - 1 for found in known) in (1, 2)


def test_mixing_fractions_are_exact_on_the_wire():
    shares = {
        share for count in range(2, 301) for each in build_schedule(count) for _, share in each
    }
    assert all(
        int(share * SHARE_SCALE) / SHARE_SCALE == share and 0.5 <= share < 1.0 for share in shares
    )


def test_same_members_and_epoch_give_same_schedule():
    mine, yours = (AllReduceSchedule(me, EPOCH, IDS[:5], 0, 0.0, 0.0) for me in (IDS[0], IDS[1]))
    assert mine.name == yours.name
    everybody = {
        me: AllReduceSchedule(me, EPOCH, IDS[:5], 0, 0.0, 0.0).turn.partner for me in IDS[:5]
    }
    # The fifth peer waits for one of them.
    assert sum(everybody[partner] == me for me, partner in everybody.items()) == 4
    others = [(Epoch(4, IDS[0]), IDS[:5], 0), (EPOCH, IDS[:6], 0), (EPOCH, IDS[:5], 1)]
    assert len({mine.name, *(derive_schedule_id(*other) for other in others)}) == 4


def test_schedule_advances_only_with_expected_partner_and_times_out():
    plan = AllReduceSchedule(IDS[0], EPOCH, IDS[:4], 0, 9.0, 10.0)
    first, other = plan.turn.partner, next(peer for peer in IDS[1:4] if peer != plan.turn.partner)
    plan.record_exchange(other, 10.2)
    assert plan.turn.partner == first
    plan.record_exchange(first, 10.5)
    second = plan.turn.partner
    assert second not in (IDS[0], first)
    assert not plan.is_stuck(10.4 + STALL_TIMEOUT_S)
    assert plan.is_stuck(10.5 + STALL_TIMEOUT_S)
    plan.record_exchange(second, 11.0)
    assert plan.turn is None
    assert not plan.is_stuck(99.0)


def test_first_partner_varies_across_epochs():
    first = {
        AllReduceSchedule(IDS[0], Epoch(number, IDS[0]), IDS[:8], 0, 0.0, 0.0).turn.partner
        for number in range(60)
    }
    assert first == set(IDS[1:8])


def test_later_repetition_is_found_by_id():
    plan = AllReduceSchedule(IDS[0], EPOCH, IDS[:4], 0, 0.0, 0.0)
    assert [
        plan.find_repetition(derive_schedule_id(EPOCH, IDS[:4], number))
        for number in (0, 1, MAX_LOOKAHEAD, MAX_LOOKAHEAD + 1)
    ] == [
        None,
        1,
        MAX_LOOKAHEAD,
        None,
    ]
    assert plan.find_repetition(None) is None


def network(count, **changes):
    peers = tuple(PeerPlan(f"peer-{k}", generate_rows(k, 30, "lda")) for k in range(count))
    return World(
        peers=peers,
        test=generate_rows(99, 60, "lda"),
        classes=("a", "b", "c"),
        seconds=20.0,
        lost_after_s=15.0,
        **changes,
    )


def measure_convergence(world, seed=1):
    """Return the time until all peers converge and the mean number of exchanges per peer."""
    run = Simulation(world, seed)
    for host in run.hosts:
        run.start(host)
    while run.queue.now < world.seconds:
        run.queue.run(run.queue.now + 0.05)
        held = [host.disk.results.get((run.task_id, "statistics")) for host in run.hosts]
        if all(
            r is not None and r.facts["is_settled"] and round(r.facts["peers"]) == len(held)
            for r in held
        ):
            return run.queue.now, sum(run.exchanges) / len(held)
    raise AssertionError("never")


@pytest.mark.slow
def test_schedule_needs_fewer_exchanges_than_gossip(monkeypatch):
    planned = measure_convergence(network(12))
    monkeypatch.setattr(allreduce_scheduler, "MIN_SCHEDULE_MEMBERS", 10**9)
    by_chance = measure_convergence(network(12))
    assert planned[0] < by_chance[0]
    assert planned[1] < by_chance[1] / 2


def delay_first_peer(monkeypatch, until_s):
    """Make one peer refuse every proposal and make none until the virtual time `until_s`, as an
    overloaded one does.
    """
    scheduler = allreduce_scheduler.AllReduceScheduler
    slow_peer = make_member_identity(0).peer
    filter_partners = scheduler.filter_partners
    refuse_if_out_of_turn = scheduler.refuse_if_out_of_turn

    def is_delayed(self, now):
        return self._me == slow_peer and now < START + until_s

    def choose(self, participation, part, free, now):
        return (
            () if is_delayed(self, now) else filter_partners(self, participation, part, free, now)
        )

    def refuse(self, participation, message, partner, now):
        if is_delayed(self, now):
            return Refuse(xid=message.xid, reason="busy", retry_ms=BUSY_RETRY_MS)
        return refuse_if_out_of_turn(self, participation, message, partner, now)

    monkeypatch.setattr(scheduler, "filter_partners", choose)
    monkeypatch.setattr(scheduler, "refuse_if_out_of_turn", refuse)


def test_stall_timeout_grows_with_the_members_up_to_a_limit():
    assert [compute_stall_timeout(count) for count in (3, 8, 32, 64, 500)] == [
        1.0,
        1.0,
        4.0,
        8.0,
        8.0,
    ]


@pytest.mark.slow
def test_large_schedule_waits_for_a_slow_peer(monkeypatch):
    delay_first_peer(monkeypatch, until_s=1.8)
    _, exchanges = measure_convergence(network(16))
    assert exchanges < 15


@pytest.mark.slow
def test_abandoned_schedule_is_repeated_by_all_peers_together(monkeypatch):
    delay_first_peer(monkeypatch, until_s=4.0)
    # Random gossip alone needs over half a minute at this period.
    seconds, _ = measure_convergence(network(8, period_s=1.0))
    assert seconds < 18.0


@pytest.mark.slow
def test_evicted_connections_do_not_prevent_a_schedule(monkeypatch):
    """Twelve peers with few connections behave as 48 do with the usual limits."""
    monkeypatch.setattr("peer.core.node.TARGET_LINKS", 6)
    monkeypatch.setattr("peer.core.overlay.connection_table.KEPT_INBOUND_LINKS", 4)
    _, exchanges = measure_convergence(network(12))
    assert exchanges < 20


def test_schedule_fields_are_omitted_without_capability():
    """A peer whose record arrives before its HELLO is scheduled until its capabilities are
    known.
    """
    run = Simulation(network(3), 1)
    for host in run.hosts:
        run.start(host)
    run.queue.run(5.0)
    node = run.hosts[0].node
    participation, planning_, now = (
        node._tasks[run.task_id],
        node._exchanges.gossip.partners.scheduler,
        run.hosts[0].now(),
    )
    participation.statistics.disturbed += 1
    links = {link.peer: link for link in node._links.get_established()}
    said = {
        peer: planning_.get_proposal_fields(participation, participation.statistics, link, now)
        for peer, link in links.items()
    }
    [partner] = [peer for peer, planned in said.items() if planned is not None]
    links[partner].hello = replace(links[partner].hello, capabilities=("later-cards",))
    assert (
        planning_.get_proposal_fields(participation, participation.statistics, links[partner], now)
        is None
    )


@pytest.mark.slow
def test_changed_rows_trigger_another_schedule():
    run = Simulation(replace(network(8), seconds=60.0), 1)
    for host in run.hosts:
        run.start(host)
    run.queue.run(15.0)
    before = run.exchanges[:]
    run.hosts[3].trainer.keep(0.5)
    run.hosts[3].feed(RowsChanged(run.task_id))
    run.queue.run(17.0)
    held = {
        float(host.disk.results[run.task_id, "statistics"].arrays["rows"]) for host in run.hosts
    }
    assert np.ptp(list(held)) < 1e-9
    assert np.mean(np.subtract(run.exchanges, before)) < 20
