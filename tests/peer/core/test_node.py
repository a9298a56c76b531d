"""Tests of multiple nodes speaking the real protocol over the simulator's virtual network.

The real trainer jobs run in-process. Every transaction is checked against
`scenarios/sim/invariants.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression

from peer.core import events as ev
from peer.core.events import LinkId, Seconds, TaskId
from peer.core.jobs import JobFailed, LoadRows
from peer.core.node import HOUSEKEEPING_S
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from protocol.backward_compat import LATER_CARDS
from protocol.cards.tasks import Column, Target
from protocol.connection import Closed, Connection, HelloReceived, MessageReceived
from protocol.exchange import Subject
from protocol.forwarding.messages import StreamOpen
from protocol.frames import message_frame
from protocol.membership.identity import Identity, MemberCertificate, issue_leaf
from protocol.messages import Fetch, Hello, Join, Renew, Renewed, TaskCard
from protocol.signed_envelopes import card_id, sign_card
from scenarios.sim.host import START, SimulatedHost
from scenarios.sim.network import Barrier
from scenarios.sim.simulator import NetworkConditions, PeerPlan, Simulation, World

rng = np.random.default_rng(7)
everything = Rows(
    X=rng.normal(size=(240, 4)) + np.repeat(np.eye(3, 4) * 3, 80, 0), y=np.repeat(np.arange(3), 80)
)


def get_partition(k: int, of: int) -> Rows:
    """Return partition `k` of `of` label-skewed partitions of the dataset."""
    mine = np.flatnonzero((np.arange(240) * 7 + everything.y * of // 3) % of == k)
    return Rows(X=everything.X[mine], y=everything.y[mine])


class Group:
    """Simulated hosts that have all accepted one task. A host is given the running hosts' addresses
    only at startup.
    """

    def __init__(
        self,
        count: int,
        seed: int = 0,
        *,
        boot: int | None = None,
        ends: int | None = None,
        **world: Any,
    ) -> None:
        peers = tuple(PeerPlan(f"host-{k}", get_partition(k, count)) for k in range(count))
        usual: dict[str, Any] = {
            "classes": ("a", "b", "c"),
            "min_rows": 20,
            "lost_after_s": 20.0,
            "period_s": 1.0,
            "sample_every_s": 0.0,
        }
        self.simulation = Simulation(World(peers, everything, **{**usual, **world}), seed)
        self.hosts, self.network = self.simulation.hosts, self.simulation.network
        founder = self.hosts[0].identity
        self.card = (
            self.simulation.card
            if ends is None
            else sign_card("task", replace(self.simulation.task, ends=ends).encode(), founder.key)
        )
        self.task = self.simulation.invariants._task_id = TaskId(card_id(self.card))
        self.sent: list[tuple[int, int, bytes]] = []
        self._parted: Barrier | None = None
        self._send, self.network.send = self.network.send, self._note  # type: ignore[method-assign]
        for host in self.hosts[: boot if boot is not None else count]:
            self.start(host)

    def _note(self, link: Any, source: int, data: bytes) -> None:
        if link in self.network.links:
            ends = self.network.links[link].ends
            self.sent.append((source, ends[1] if source == ends[0] else ends[0], data))
        self._send(link, source, data)

    def start(self, host: SimulatedHost) -> None:
        host.boot()
        host.accept(self.card, self.task)
        for other in self.hosts:
            if other is not host and other.is_up:
                host.feed(ev.Candidate(other.address))

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> None:
        queue = self.simulation.queue
        queue.run(queue.now + seconds, until)
        assert not self.simulation.invariants.violations()

    def partition(self, *numbers: int) -> None:
        """Partition these hosts from the rest, delaying their traffic. With no arguments, heal the
        partition.
        """
        if self._parted is not None:
            self.network.lift_barrier(self._parted)
        self._parted = Barrier(frozenset(numbers), is_both=True) if numbers else None
        if self._parted is not None:
            self.network.raise_barrier(self._parted)

    def tell(self, host: SimulatedHost, event: ev.Event) -> list[dict[str, Any]]:
        """Feed an event to a host and return the notifications that it causes immediately."""
        before = len(self.notices(host))
        host.feed(event)
        return self.notices(host)[before:]

    def notices(self, host: SimulatedHost) -> list[dict[str, Any]]:
        """Return all notifications emitted by a host."""
        return [event for event in self.simulation.trace.events if event["peer"] == host.number]

    def change_rows(self, host: SimulatedHost, rows: Rows) -> None:
        host.trainer.rows = rows
        self.simulation.invariants.record_change([host.number])
        host.feed(ev.RowsChanged(self.task))

    def moments(self, host: SimulatedHost) -> dict[str, Any]:
        return dict(host.disk.results[self.task, "statistics"].arrays)

    def pooled(self, hosts: list[SimulatedHost]) -> dict[str, Any]:
        own = [
            compute_statistics(self.simulation.task, h.trainer.rows)
            for h in hosts
            if h.trainer.rows is not None
        ]
        return {name: sum(o[name] for o in own) / len(own) for name in own[0] if name != "starter"}

    def error(self, host: SimulatedHost, hosts: list[SimulatedHost]) -> float:
        """Return the largest relative error of a host's published statistics against those pooled
        over `hosts`.
        """
        found, truth = self.moments(host), self.pooled(hosts)
        return max(
            float(np.linalg.norm(found[n] - truth[n]) / (np.linalg.norm(truth[n]) + 1e-300))
            for n in truth
        )

    def agree(self, hosts: list[SimulatedHost], within: float = 1e-9) -> bool:
        keys = [h for h in hosts if (self.task, "statistics") in h.disk.results]
        return len(keys) == len(hosts) and all(self.error(h, hosts) <= within for h in hosts)

    def mass(self) -> np.ndarray:
        """Sum the row counts in all hosts' states, including in-doubt updates that the partner has
        applied.
        """
        total = sum(h.disk.states[self.task, "statistics"].arrays["rows"] for h in self.hosts)
        for host in self.hosts:
            for update in host.disk.prepared.values():
                partner = next(h for h in self.hosts if h.peer == update.partner)
                if partner.disk.applied.get((host.peer, self.task, update.part)) == update.xid:
                    total = total + update.delta["rows"]
        return total


def set_identity(host: SimulatedHost, identity: Identity) -> None:
    """Give a host another identity before it starts."""
    host.identity, host.certificate = identity, MemberCertificate.from_der(identity.leaf)


@pytest.mark.slow
def test_peers_converge_to_pooled_statistics() -> None:
    group = Group(5)
    group.run(60.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)
    peers = group.hosts[0].disk.results[group.task, "statistics"].facts["peers"]
    group.run(30.0)
    peers = group.hosts[0].disk.results[group.task, "statistics"].facts["peers"]
    assert peers == pytest.approx(5.0, rel=1e-9)


@pytest.mark.slow
def test_converged_network_sends_little_traffic() -> None:
    group = Group(4)
    group.run(300.0)
    before = len(group.sent)
    group.run(60.0)
    assert len(group.sent) - before < 60 * 4


@pytest.mark.slow
@pytest.mark.parametrize("number", range(4))
def test_late_peer_joins_running_epoch(number: int) -> None:
    group = Group(4, boot=0)
    late = group.hosts[number]
    early = [host for host in group.hosts if host is not late]
    for host in early:
        group.start(host)
    group.run(60.0)
    assert group.agree(early)
    before = {host.disk.states[group.task, "statistics"].epoch for host in early}
    group.start(late)
    group.run(90.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)
    assert {host.disk.states[group.task, "statistics"].epoch for host in group.hosts} == before


def test_rejoining_peer_is_counted_once() -> None:
    group = Group(3)
    group.run(60.0)
    assert group.agree(group.hosts)
    group.partition(1)
    group.hosts[1].feed(ev.LeaveTask(group.task, erase=True))
    group.run(1.0)
    group.hosts[1].feed(ev.AcceptTask(group.task))
    group.partition()
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


@pytest.mark.slow
def test_departed_peer_is_unlearned_exactly() -> None:
    group = Group(4)
    group.run(60.0)
    assert group.agree(group.hosts)
    leaver, rest = group.hosts[1], [group.hosts[0], *group.hosts[2:]]
    leaver.feed(ev.LeaveTask(group.task, erase=True))
    group.run(120.0, until=lambda: group.agree(rest))
    assert group.agree(rest)
    assert not leaver.disk.states
    assert not leaver.disk.results


@pytest.mark.slow
def test_lost_peer_is_unlearned_exactly() -> None:
    group = Group(4)
    group.run(60.0)
    group.hosts[2].power_off(is_silent=False)
    rest = [group.hosts[0], group.hosts[1], group.hosts[3]]
    group.run(240.0, until=lambda: group.agree(rest))
    assert group.agree(rest)


@pytest.mark.slow
def test_several_losses_cause_few_epochs() -> None:
    """Each epoch exposes local statistics to a first partner, so peers lost before it began must
    not trigger another.
    """
    group = Group(8, lost_after_s=30.0)
    group.run(60.0)
    gone, rest = group.hosts[1:5], [group.hosts[0], *group.hosts[5:]]
    before = rest[0].disk.states[group.task, "statistics"].epoch.number
    for host in gone:
        host.power_off(is_silent=True)
        group.run(5.0)
    group.run(200.0)
    assert group.agree(rest)
    assert rest[0].disk.states[group.task, "statistics"].epoch.number - before <= 2


@pytest.mark.slow
def test_brief_restart_starts_no_epoch() -> None:
    group = Group(4)
    group.run(60.0)
    before = {host.disk.states[group.task, "statistics"].epoch for host in group.hosts}
    group.hosts[2].power_off(is_silent=False)
    group.run(1.0)
    group.start(group.hosts[2])
    group.run(60.0)
    assert len(before) == 1
    assert {host.disk.states[group.task, "statistics"].epoch for host in group.hosts} == before


def test_isolated_peer_keeps_federated_model() -> None:
    group = Group(3)
    group.run(60.0)
    group.hosts[1].power_off(is_silent=False)
    group.hosts[2].power_off(is_silent=False)
    group.run(300.0)
    assert group.error(group.hosts[0], group.hosts) <= 1e-9
    assert group.hosts[0].node is not None
    assert group.hosts[0].node.status(group.hosts[0].now())["alone_since"] is not None


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.slow
def test_the_mean_is_conserved_under_cut_links_and_crashes(seed: int) -> None:
    group = Group(4, seed, lost_after_s=1e9, weather=NetworkConditions(loss=0.15))
    group.run(5.0)
    random = Random(seed)
    for _ in range(12):
        group.run(3.0)
        group.network.break_links(range(4), 0.4)
        host = random.choice(group.hosts)
        host.power_off(is_silent=False)
        group.run(0.2)
        group.start(host)
    group.run(240.0)
    assert not any(h.disk.prepared for h in group.hosts)
    total = sum(len(h.trainer.rows) for h in group.hosts if h.trainer.rows is not None)
    assert group.mass() == pytest.approx(total, rel=1e-12)
    assert group.agree(group.hosts)


@pytest.mark.slow
def test_a_partition_heals() -> None:
    group = Group(5)
    group.run(30.0)
    group.partition(0, 1)
    group.run(120.0)
    group.partition()
    group.run(240.0, until=lambda: group.agree(group.hosts))
    group.run(60.0)
    assert group.agree(group.hosts)


@pytest.mark.slow
def test_changes_propagate_soon_after_partition_heals() -> None:
    group = Group(4, lost_after_s=1e9)
    group.run(240.0)
    group.partition(0, 1)
    group.change_rows(group.hosts[0], get_partition(0, 2))
    group.run(300.0)
    assert not group.agree(group.hosts)
    group.partition()
    group.run(90.0, until=lambda: all(len(group.network.neighbours(k)) == 3 for k in range(4)))
    group.run(20.0)
    assert group.agree(group.hosts, within=1e-4), (
        "a network that agrees is quiet for a minute, and both halves did"
    )


def test_peer_with_too_few_rows_only_listens() -> None:
    group = Group(3, boot=0)
    group.hosts[2].trainer.rows = Rows(X=everything.X[:5], y=everything.y[:5])
    for host in group.hosts:
        group.start(host)
    group.run(90.0)
    assert group.agree(group.hosts[:2])
    assert group.error(group.hosts[2], group.hosts[:2]) <= 1e-9
    node = group.hosts[2].node
    assert node is not None
    task = node.status(group.hosts[0].now())["tasks"][0]
    assert task["state"] == "listening"
    assert "20" in task["why"]
    assert (group.task, "statistics") not in group.hosts[2].disk.states


def test_below_the_minimum_of_peers_nothing_is_exchanged() -> None:
    group = Group(3, min_peers=3, boot=2)
    group.run(30.0)
    assert all(
        h.node is not None and h.node.status(h.now())["tasks"][0]["exchanges"] == 0
        for h in group.hosts[:2]
    )
    group.start(group.hosts[2])
    group.run(90.0)
    assert group.agree(group.hosts)


def test_only_peers_that_were_heard_from_count_towards_the_minimum() -> None:
    group = Group(3, min_peers=3)
    group.run(30.0)
    assert group.agree(group.hosts)
    for host in group.hosts:
        host.power_off(is_silent=False)
    group.run(1.0)
    for host in group.hosts[:2]:
        group.start(host)
    before = len(group.notices(group.hosts[0]))
    group.hosts[0].feed(ev.RowsChanged(group.task))
    group.run(30.0)
    assert not any(
        n["kind"] == "exchange.committed" for n in group.notices(group.hosts[0])[before:]
    )


def test_after_the_end_date_a_task_stops_and_its_model_stays() -> None:
    group = Group(2, ends=int(START) + 100)
    group.run(60.0)
    assert group.agree(group.hosts)
    group.run(60.0)
    node = group.hosts[0].node
    assert node is not None
    assert node.status(group.hosts[0].now())["tasks"][0]["state"] == "ended"


def test_a_task_reaches_members_by_gossip_and_waits_for_consent() -> None:
    group = Group(3, boot=0)
    for host in group.hosts:
        host.boot()
        host.feed(ev.Candidate(group.hosts[0].address))
    group.hosts[0].feed(ev.AddTask(group.card))
    group.run(5.0)
    for host in group.hosts:
        assert host.disk.tasks[group.task].decision == "offered"
        assert not host.disk.states


def test_revoked_peer_is_disconnected_before_next_exchange() -> None:
    group = Group(3)
    group.run(40.0)
    victim = group.hosts[2]
    group.hosts[0].feed(ev.RevokePeer(victim.identity.peer))
    group.run(1.0)
    mark = len(group.sent)
    group.run(90.0)
    between = [s for s in group.sent[mark:] if victim.number in s[:2]]
    assert all(len(data) < 64 for _, _, data in between), "a revoked peer got more than a CLOSE"
    assert group.agree(group.hosts[:2])


@pytest.mark.parametrize("is_dialled", [False, True])
def test_revocation_ends_a_connection_that_awaits_its_greeting(is_dialled) -> None:
    group = Group(2)
    group.run(10.0)
    founder, victim = group.hosts
    link = LinkId(1_000_000)
    dialled = victim.address if is_dialled else None
    now = founder.now()
    founder.node.handle(
        ev.Connected(link, victim.identity.certificate, dialled, victim.address), now
    )
    actions = founder.node.handle(ev.RevokePeer(victim.identity.peer), now)
    assert ev.Disconnect(link) in actions


@pytest.mark.parametrize("is_one_read", [False, True])
def test_client_that_opens_a_stream_and_joins_is_turned_away(is_one_read) -> None:
    group = Group(2)
    group.run(5.0)
    founder = group.hosts[0]
    link = LinkId(1_000_000)
    now = founder.now()
    founder.node.handle(ev.OpenInvite(b"t" * 16, now + 600, False), now)
    founder.node.handle(ev.Connected(link, None, None, ("10.9.9.9", 1)), now)
    opening = message_frame(StreamOpen(b"s" * 16, (b"a" * 32, b"b" * 32, b"c" * 32)))
    join = message_frame(Join(token=bytes(16), name="x", key=bytes(32), proof=bytes(64)))
    for data in [opening + join] if is_one_read else [opening, join]:
        actions = founder.node.handle(ev.Received(link, data), now)
    assert ev.Disconnect(link) in actions


def test_revoked_peers_record_is_deleted() -> None:
    group = Group(3)
    group.run(20.0)
    one, other, victim = group.hosts
    record = one.disk.records[victim.peer]
    one.feed(ev.RevokePeer(victim.peer))
    group.run(10.0)
    for host in (one, other):
        assert list(host.disk.records) == [h.peer for h in (one, other) if h is not host]
    other.power_off(is_silent=False)
    other.disk.records[victim.peer] = record  # Older versions left the record on disk.
    group.start(other)
    group.run(10.0)
    assert victim.peer not in other.disk.records


@pytest.mark.slow
def test_small_view_includes_connected_peers_then_shrinks() -> None:
    group = Group(9, view=4, lost_after_s=10.0)
    group.run(20.0)
    host = group.hosts[0]
    assert host.node is not None
    assert len(host.node.peers(host.now())) == 8
    for other in group.hosts[1:]:
        other.power_off(is_silent=False)
    group.run(60.0)
    assert len(host.node.peers(host.now())) == len(host.disk.records) == 4


def test_unauthorized_revocation_is_refused() -> None:
    group = Group(3)
    group.run(5.0)
    reported = group.tell(group.hosts[1], ev.RevokePeer(group.hosts[2].peer))
    assert "command.refused" in [n["kind"] for n in reported]


def test_certificate_is_renewed_before_expiry() -> None:
    group = Group(2, boot=0)
    founder = group.hosts[0].identity
    assert founder.authority_key is not None
    assert founder.authority is not None
    usual = group.hosts[1].identity
    short_lived = issue_leaf(
        founder.authority_key, founder.authority, usual.key.public_key(), START - 60 * 86_400, 90
    )
    set_identity(group.hosts[1], replace(usual, leaf=short_lived))
    for host in group.hosts:
        group.start(host)
    group.run(90.0)
    assert group.hosts[1].disk.leaf is not None
    assert group.hosts[1].identity.certificate.not_after > usual.certificate.not_after - 86_400 * 2


def backdate_certificates(days: int, group: Group) -> None:
    """Backdate all certificates by `days`, as if they had expired while the devices were off."""
    founder = group.hosts[0].identity
    assert founder.authority_key is not None
    assert founder.authority is not None
    for host in group.hosts:
        leaf = issue_leaf(
            founder.authority_key,
            founder.authority,
            host.identity.key.public_key(),
            START - days * 86_400,
        )
        set_identity(host, replace(host.identity, leaf=leaf, inviter=founder.authority))


def test_network_recovers_after_all_certificates_expire() -> None:
    group = Group(4, boot=0)
    backdate_certificates(100, group)
    for host in group.hosts:
        group.start(host)
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)
    assert all(host.identity.certificate.not_after > START + 80 * 86_400 for host in group.hosts)


def test_expired_member_can_only_request_renewal() -> None:
    group = Group(2, boot=1)
    group.run(5.0)
    founder, late = group.hosts
    backdate_certificates(100, group)
    assert founder.node is not None
    hello = Hello(
        versions=(1,),
        agent="late",
        capabilities=(LATER_CARDS,),
        revocations=bytes(32),
        tasks=bytes(32),
    )
    there, link, now = Connection(False, hello), LinkId(10**6), founder.now()
    there.start(now)

    def answers(event: ev.Event) -> tuple[list[type], bytes]:
        assert founder.node is not None
        output = b"".join(
            action.data
            for action in founder.node.handle(event, now)
            if isinstance(action, ev.Send) and action.link == link
        )
        events, answer = there.receive(output, now)
        return [
            type(e.message) if isinstance(e, MessageReceived) else type(e) for e in events
        ], answer

    found, greeting = answers(ev.Connected(link, late.certificate, None, late.address))
    assert found == [HelloReceived]
    assert answers(ev.Received(link, greeting))[0] == []
    fetch = Fetch(xid=bytes(16), task=group.task, part="statistics")
    assert (
        answers(ev.Received(link, there.send(TaskCard(card=group.card)) + there.send(fetch)))[0]
        == []
    )
    now = Seconds(now + HOUSEKEEPING_S)
    assert answers(ev.Tick())[0] == []
    assert answers(ev.Received(link, there.send(Renew())))[0] == [Renewed, Closed]


def test_peer_revoked_while_offline_is_not_renewed() -> None:
    group = Group(3, boot=0)
    backdate_certificates(100, group)
    founder, late, revoked = group.hosts
    for host in (founder, revoked):
        group.start(host)
    group.run(30.0)
    assert group.agree([founder, revoked])
    founder.feed(ev.RevokePeer(late.peer))
    group.run(5.0)
    group.start(late)
    group.run(60.0)
    assert late.identity.certificate.not_after < START
    assert not any(
        late.peer == update.partner
        for host in (founder, revoked)
        for update in host.disk.prepared.values()
    )
    assert late.node is not None
    assert late.node.status(late.now())["tasks"][0]["exchanges"] == 0


def test_an_expired_members_link_is_closed() -> None:
    group = Group(2, boot=0)
    founder = group.hosts[0].identity
    assert founder.authority_key is not None
    assert founder.authority is not None
    leaf = issue_leaf(
        founder.authority_key,
        founder.authority,
        group.hosts[1].identity.key.public_key(),
        START - 90 * 86_400 + 60,
        90,
    )
    set_identity(group.hosts[1], replace(group.hosts[1].identity, leaf=leaf))
    set_identity(
        group.hosts[0], replace(founder, authority=None, authority_key=None, root_key=None)
    )
    for host in group.hosts:
        group.start(host)
    group.run(30.0)
    assert group.hosts[0].node is not None
    assert group.hosts[0].node.status(group.hosts[0].now())["live_peers"] == 1
    group.run(60.0)
    assert group.hosts[0].node.peers(group.hosts[0].now())[0]["exchanges"] > 0
    mark = len(group.sent)
    group.run(20.0)
    assert all(len(data) < 64 for source, _, data in group.sent[mark:] if source == 0)


@pytest.fixture(scope="module")
def trained_group():
    """Return four devices that have trained by gossip. Tests must not change them."""
    group = Group(4, model="logistic", alpha=0.01)
    group.run(90.0)
    return group


@pytest.mark.slow
def test_excessive_averaging_weight_is_rejected(trained_group) -> None:
    group = trained_group
    node = group.hosts[0].node
    assert node is not None
    for part, fair, unfair in (("statistics", 1, 2), ("weights", 80, 481)):
        arrays = group.hosts[1].disk.results[group.task, part].arrays
        assert node._exchanges.disclosure.objection(Subject(group.task, part), arrays, fair) is None
        assert (
            node._exchanges.disclosure.objection(Subject(group.task, part), arrays, unfair)
            == "weight"
        )


def test_partners_retry_delay_is_respected() -> None:
    group = Group(2)
    group.run(30.0)
    first, second = group.hosts
    assert first.node is not None

    def begun() -> int:
        return sum(
            n["kind"] == "exchange.committed" and n["facts"]["began_here"]
            for n in group.notices(first)
        )

    first.node._exchanges.gossip.partners._asked_to_wait[
        second.identity.peer, Subject(group.task, "statistics")
    ] = first.now() + 10.0
    before = begun()
    group.change_rows(first, Rows(X=everything.X[::3], y=everything.y[::3]))
    group.run(9.0)
    assert begun() == before
    group.run(9.0)
    assert begun() > before


def test_rows_that_changed_are_in_the_next_result() -> None:
    group = Group(3)
    group.run(60.0)
    group.change_rows(group.hosts[0], Rows(X=everything.X[::2], y=everything.y[::2]))
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


@pytest.mark.slow
def test_the_same_seed_sends_the_same_bytes() -> None:
    def trace() -> list[tuple[int, int, bytes]]:
        group = Group(4, 3)
        group.run(20.0)
        return group.sent

    assert trace() == trace()


def test_garbage_from_a_neighbour_ends_that_link_only() -> None:
    group = Group(3)
    group.run(10.0)
    link = next(
        link.id
        for link in group.network.links.values()
        if set(link.ends) == {0, 1} and all(link.is_open)
    )
    reported = group.tell(group.hosts[0], ev.Received(link, Random(1).randbytes(5000)))
    assert [(n["kind"], n["facts"]["name"]) for n in reported] == [
        ("frame.refused", "host-1"),
        ("peer.disconnected", "host-1"),
    ]
    group.run(60.0)
    assert group.agree(group.hosts)


@pytest.mark.slow
def test_gossip_sgd_matches_pooled_baseline(trained_group) -> None:
    group = trained_group
    pooled = (
        LogisticRegression(alpha=0.01 * len(everything.y))
        .fit(everything.X, everything.y)
        .score(everything.X, everything.y)
    )
    for host in group.hosts:
        last = host.disk.scores[group.task][-1]
        assert last.now >= pooled - 0.02
        assert ("exchange.committed", "weights") in {
            (n["kind"], n["facts"].get("part")) for n in group.notices(host)
        }


@pytest.mark.slow
def test_weights_share_one_scaling_per_epoch() -> None:
    group = Group(4, boot=2, model="logistic")
    group.run(60.0)
    rows = group.hosts[2].trainer.rows
    assert rows is not None
    group.hosts[2].trainer.rows = replace(rows, X=rows.X + 100.0)
    for newcomer in group.hosts[2:]:
        group.start(newcomer)
        group.run(60.0)
    held = [host.disk.states[group.task, "weights"] for host in group.hosts]
    assert len({state.epoch for state in held}) == 1
    for state in held[1:]:
        np.testing.assert_allclose(
            state.arrays["preparation/sums"], held[0].arrays["preparation/sums"], rtol=1e-6
        )


def test_single_device_trains_a_model() -> None:
    group = Group(1, model="logistic", min_peers=1)
    group.run(20.0)
    host = group.hosts[0]
    assert host.node is not None
    assert host.node.status(host.now())["tasks"][0]["now"] is not None
    assert (group.task, "weights") in host.disk.results


@pytest.mark.slow
def test_erasing_task_clears_memory() -> None:
    group = Group(2, model="logistic", alpha=0.01)
    group.run(40.0)
    node = group.hosts[0].node
    assert node is not None
    held = node._tasks[group.task].parts["weights"]
    assert held is not None
    assert any(array.any() for array in held.state.replica.weights.values())
    group.hosts[0].feed(ev.LeaveTask(group.task, erase=True))
    assert not any(
        array.any()
        for part in (
            held.state.replica.weights,
            held.state.replica.control,
            held.state.replica.average,
        )
        for array in part.values()
    )
    assert held.state.scaling is None
    group.run(5.0)
    assert not group.hosts[0].disk.states


@pytest.mark.slow
def test_a_late_newcomer_starts_from_its_neighbours_weights() -> None:
    group = Group(4, model="logistic", alpha=0.01, boot=3)
    group.run(60.0)
    group.start(group.hosts[3])
    group.run(5.0)
    assert any(
        n["kind"] == "result.fetched" and n["facts"]["part"] == "weights"
        for n in group.notices(group.hosts[3])
    )
    group.run(120.0)
    assert group.agree(group.hosts, 1e-6)
    epochs = {h.disk.results[group.task, "weights"].epoch for h in group.hosts}
    assert len(epochs) == 1


def test_oversized_task_card_closes_only_that_link() -> None:
    group = Group(3)
    group.run(10.0)
    host, author = group.hosts[0], group.hosts[1].identity
    columns = tuple(Column(name=f"c{i}", is_gappy=False) for i in range(600))
    target = Target(name="kind", classes=tuple(map(str, range(100))))
    task = replace(
        group.simulation.task, model="qda", columns=columns, target=target, author=author.peer
    )
    card = sign_card("task", task.encode(), author.key)
    link = next(k for k, link in group.network.links.items() if set(link.ends) == {0, 1})
    reported = group.tell(host, ev.Received(link, message_frame(TaskCard(card=card))))
    assert "more than 64 MiB" in next(
        n["facts"]["reason"] for n in reported if n["kind"] == "card.refused"
    )
    assert list(host.disk.tasks) == [group.task]
    group.run(60.0)
    assert group.agree(group.hosts)


def test_exchange_sizes_are_reported_and_history_survives_restart() -> None:
    group = Group(2)
    group.run(10.0)
    host = group.hosts[0]
    exchanged = [
        [n["facts"] for n in group.notices(h) if n["kind"] == "exchange.committed"]
        for h in group.hosts
    ]
    sent = {f["xid"]: f["bytes"] for f in exchanged[0]}
    # Both sides send statistics of equal size.
    assert {f["xid"]: f["bytes"] for f in exchanged[1]} == sent
    # The payload includes the products of four columns.
    assert min(sent.values()) == max(sent.values()) > 8 * 4 * 4

    def reported() -> dict[str, Any]:
        assert host.node is not None
        return dict(host.node.status(host.now())["tasks"][0])

    before = reported()
    [[came, name]] = before["joined"]
    assert name == "host-1"
    assert START < came < START + 10.0
    assert [v for _, v in before["history_alone"]] == [before["alone"]] * len(
        before["history_alone"]
    )
    assert before["history_now"][-1][1] == before["now"]
    host.power_off(is_silent=True)
    host.boot()
    after = reported()
    assert (after["joined"], after["history_now"]) == (before["joined"], before["history_now"])


def test_failed_reload_leaves_no_overdue_scoring_timer() -> None:
    group = Group(1)
    host = group.hosts[0]
    participation = host.node._tasks[group.task]
    group.run(5.0, lambda: participation.scoring.now is not None)
    participation.scoring.is_due = True
    host.feed(ev.Trained(group.task, LoadRows(), JobFailed("The file is missing.")))
    later = Seconds(participation.scoring.not_before + 1.0)
    host.node.handle(ev.Tick(), later)
    assert host.node.next_deadline() > later
