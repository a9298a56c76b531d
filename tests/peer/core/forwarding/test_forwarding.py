"""Whole peers in the simulator, on networks in which some pairs cannot connect."""

from __future__ import annotations

from dataclasses import replace

import pytest

from peer.consent.grants import DAY_MIN, DeviceConditions, Grant
from peer.core import events as ev
from peer.core.node import utc_minute
from protocol.forwarding.messages import Neighbours, StreamData
from protocol.frames import encode_frame
from protocol.messages import MAX_CONTROL_BYTES
from scenarios.sim.inputs_and_results import Fault, NetworkConditions, PeerPlan, World
from scenarios.sim.network import make_relay_address
from scenarios.sim.simulator import Simulation
from scenarios.soak import generate_rows
from tests.scenarios.sim.connected_graphs import Graph, make_chain, make_complete, make_star

SETTLED_S = 8.0
SQUARE = Graph(4, ((0, 1), (1, 2), (2, 3), (3, 0)), ())


def start(graph, *, model="ridge", with_rows=(), not_forwarding=(), bytes_per_s=None):
    """Start peers on a LAN whose firewalls drop the dials between pairs without an edge."""
    blocked = tuple(pair for a, b in graph.list_missing() for pair in ((a, b), (b, a)))
    peers = tuple(
        PeerPlan(f"peer-{k}", generate_rows(k, 40, model) if k in with_rows else None)
        for k in range(graph.size)
    )
    world = World(
        peers,
        generate_rows(99, 60, model),
        model=model,
        classes=() if model == "ridge" else ("a", "b", "c"),
        period_s=0.5 if model == "logistic" else None,
        weather=NetworkConditions(bytes_per_s=bytes_per_s, blocked_dials=blocked),
    )
    run = Simulation(world, 1)
    for host in run.hosts:
        host.config = replace(host.config, forwards=host.number not in not_forwarding)
        run.queue.at(0.0, run.start, (host,))
    return run


def get_route(run, source, target):
    """Return the numbers of the forwarders between two hosts, or None without a connection."""
    numbers = {host.peer: host.number for host in run.hosts}
    route = run.hosts[source].node.forwarding.reachability.routes.get(run.hosts[target].peer)
    return None if route is None else [numbers[peer] for peer in route]


def send_filler(run, source, target, size_bytes):
    """Send frames of an unknown optional type, which the receiver skips."""
    [link] = run.hosts[source].node._links.get_established(run.hosts[target].peer)
    frame = encode_frame(0xFF, bytes(MAX_CONTROL_BYTES))
    run.network.send(link.id, source, frame * (size_bytes // len(frame)))


def list_events(run, kind):
    return [event for event in run.trace.events if event["kind"] == kind]


def test_chain_is_connected_end_to_end():
    run = start(make_chain(5))
    run.queue.run(SETTLED_S)
    assert get_route(run, 0, 4) == [1, 2, 3]
    assert get_route(run, 4, 0) == [3, 2, 1]
    assert get_route(run, 0, 1) == []


def test_complete_graph_carries_no_message_of_forwarding():
    run = start(make_complete(4), with_rows=range(4))
    frame_types = set()
    for host in run.hosts:
        host.outgoing = lambda data: frame_types.add(data[0]) or [data]
    run.queue.run(60.0)
    assert frame_types
    assert not frame_types & {Neighbours.TYPE, StreamData.TYPE}
    assert not any(host.node.forwarding.reachability.reports for host in run.hosts)


def test_direct_link_replaces_forwarded_one():
    run = start(make_star(3))
    run.queue.run(SETTLED_S)
    assert get_route(run, 1, 2) == [0]
    run.network.blocked_dials.clear()
    run.queue.run(SETTLED_S + 20.0)
    assert get_route(run, 1, 2) == []
    assert run.hosts[0].node.forwarding.status.n_streams == 0
    assert not list_events(run, "peer.disconnected")


def test_broker_link_replaces_forwarded_one():
    run = start(make_star(3))
    run.queue.run(SETTLED_S)
    _, leaf, other = run.hosts
    run.network.blocked_dials.clear()
    run.network.split_networks(frozenset({other.number}))
    for target in run.hosts[:2]:
        other.feed(ev.Candidate(make_relay_address(target)))
        run.queue.run(run.queue.now + 60.0)
        assert get_route(run, 1, 2) == ([] if target is leaf else [0])
    [link] = leaf.node._links.get_established(other.peer)
    assert link.is_relayed


def test_second_route_replaces_stopped_forwarder():
    run = start(SQUARE)
    run.queue.run(SETTLED_S)
    [forwarder] = get_route(run, 0, 2)
    run.faults.plan([Fault(SETTLED_S, "stop", (forwarder,))])
    run.queue.run(SETTLED_S + 4.0)
    assert get_route(run, 0, 2) == [4 - forwarder]


@pytest.mark.parametrize("faulty", [1, 3])
def test_forwarder_that_loses_data_is_avoided(faulty):
    run = start(SQUARE)
    run.queue.run(0.0)
    run.hosts[faulty].node.forwarding.switch.receive = lambda *arguments: []
    run.queue.run(20.0)
    assert get_route(run, 0, 2) == [4 - faulty]


def test_owner_can_turn_forwarding_off():
    run = start(make_star(3), not_forwarding=[0])
    run.queue.run(SETTLED_S)
    hub, leaf, other = run.hosts
    assert get_route(run, 1, 2) is None
    assert hub.node.forwarding.status.forwarded_bytes == 0
    reachability = leaf.node.forwarding.reachability
    assert reachability.find_witnesses(other.peer) == [hub.peer]
    assert not reachability.reports[hub.peer].is_forwarding


def test_metered_network_stops_forwarding_only_if_the_owner_excludes_it():
    run = start(make_star(3), with_rows=[0])
    run.queue.run(1.0)
    hub = run.hosts[0]
    hub.feed(ev.ConditionsChanged(DeviceConditions(is_metered=True)))
    run.queue.run(SETTLED_S)
    assert get_route(run, 1, 2) == [0]

    hub.feed(ev.SetGrant(run.task_id, Grant(not_metered=True)))
    run.queue.run(2 * SETTLED_S)
    assert hub.node.forwarding.state == "metered"
    assert get_route(run, 1, 2) is None

    hub.feed(ev.ConditionsChanged(DeviceConditions(is_metered=False)))
    run.queue.run(3 * SETTLED_S)
    assert get_route(run, 1, 2) == [0]


def test_revoked_forwarder_is_replaced_and_revoked_end_is_cut_off():
    run = start(SQUARE)
    run.queue.run(SETTLED_S)
    [forwarder] = get_route(run, 0, 2)
    founder = run.hosts[0]
    founder.feed(ev.RevokePeer(run.hosts[forwarder].peer))
    run.queue.run(2 * SETTLED_S)
    assert get_route(run, 0, 2) == [4 - forwarder]

    founder.feed(ev.RevokePeer(run.hosts[2].peer))
    run.queue.run(3 * SETTLED_S)
    assert run.hosts[2].node.membership.is_self_revoked
    assert len(run.hosts[4 - forwarder].node.forwarding.switch) == 0


@pytest.mark.slow
def test_gossip_stays_on_the_physical_links():
    run = start(make_star(3), model="logistic", with_rows=range(3))
    run.queue.run(15.0)
    assert get_route(run, 1, 2) == [0]
    events = list_events(run, "exchange.committed")
    weights = [event for event in events if event["facts"]["part"] == "weights"]
    at_leaves = [event for event in weights if event["peer"] != 0 and event["at"] > SETTLED_S]
    assert {event["facts"]["name"] for event in at_leaves} == {"peer-0"}


def test_gossip_settles_without_meeting_the_forwarded_members():
    run = start(make_star(3), with_rows=range(3))
    run.queue.run(SETTLED_S)
    n_exchanges = sum(run.exchanges)
    run.queue.run(2 * SETTLED_S)
    assert sum(run.exchanges) - n_exchanges < 30


@pytest.mark.slow
def test_gossip_crosses_a_hub_that_takes_no_part():
    run = start(make_star(4), with_rows=[1, 2, 3])
    run.queue.run(30.0)
    results = [host.disk.results[run.task_id, "statistics"] for host in run.hosts[1:]]
    assert [round(result.facts["peers"]) for result in results] == [3, 3, 3]


@pytest.mark.slow
def test_gossip_crosses_a_hub_that_is_outside_its_sharing_hours():
    run = start(make_star(3), model="logistic", with_rows=range(3))
    run.queue.run(SETTLED_S)
    hub = run.hosts[0]
    opening = (utc_minute(hub.now()) + 600) % DAY_MIN
    hub.feed(ev.SetGrant(run.task_id, Grant(hours=(opening, (opening + 60) % DAY_MIN))))
    weights = run.hosts[1].node._tasks[run.task_id].gossip_weights
    n_exchanges = weights.state.n_exchanges
    run.queue.run(SETTLED_S + 20.0)
    assert weights.state.n_exchanges > n_exchanges + 20


def test_offence_inside_a_stream_is_not_held_against_the_forwarder():
    run = start(make_star(3))
    run.queue.run(SETTLED_S)
    hub, offender, victim = run.hosts
    [link] = offender.node._links.get_established(victim.peer)
    run.network.send(link.id, offender.number, b"\x03\x00\x00\x01\x80" * 1000)
    run.queue.run(SETTLED_S + 1.0)
    assert victim.node.reputation.is_banned(offender.peer, "", victim.now())
    assert not victim.node.reputation.is_banned(hub.peer, "", victim.now())
    assert get_route(run, 2, 0) == []


def test_stalled_receiver_stops_the_sender():
    run = start(make_star(3))
    run.queue.run(SETTLED_S)
    run.faults.plan([Fault(SETTLED_S, "clog", (2,), SETTLED_S + 5.0)])
    send_filler(run, 1, 2, 8_000_000)
    run.queue.run(SETTLED_S + 4.0)
    hub = run.hosts[0].node.forwarding
    assert hub.status.forwarded_bytes < 100_000
    run.queue.run(SETTLED_S + 7.0)
    assert hub.status.forwarded_bytes > 7_900_000


def test_transfers_on_a_slow_link_break_no_connection_and_leave_room_for_others():
    rate = 62_500.0
    run = start(make_star(5), bytes_per_s=rate)
    run.queue.run(SETTLED_S)
    for source in (1, 2, 3):
        send_filler(run, source, 4, 2_000_000)
    [link] = [link for link in run.network.links.values() if set(link.ends) == {0, 4}]
    longest_wait_s = 0.0
    while run.queue.now < SETTLED_S + 110.0:
        run.queue.run(run.queue.now + 0.5)
        longest_wait_s = max(longest_wait_s, max(link.sent_until) - run.queue.now)
    assert run.network.bytes_received[4] > 5_800_000
    assert longest_wait_s < 4.0
    assert not list_events(run, "peer.disconnected")
