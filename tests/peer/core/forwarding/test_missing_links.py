"""A pair of members that cannot connect is named as the cause, on every device."""

from dataclasses import replace

import msgspec
import pytest

from peer.core import events as ev
from peer.core.forwarding.missing_links import LinkDiagnosis
from peer.doctor.members import MemberTable, check_members
from peer.operations.descriptions.connection_reports import ConnectionReporter
from protocol.forwarding.messages import FORWARDING
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow_file


def restart(world, device, **settings):
    device.power_off(is_silent=False)
    device.config = replace(device.config, **settings)
    world.run(0.5)
    world.wake(device)


def start_star(size=3, *, forwards):
    """Return a network in which b and c can connect only to the other devices."""
    world = Consortium(size)
    world.network.blocked_dials |= {(1, 2), (2, 1)}
    restart(world, world.devices[0], forwards=forwards)
    restart(world, world.devices[2])
    world.run(15)
    return world


def run_doctor(device):
    reporter = ConnectionReporter(device.node.forwarding)
    peers = [
        peer | {"connection": reporter.describe(bytes.fromhex(peer["id"]))}
        for peer in device.node.peers(device.now())
    ]
    response = msgspec.to_builtins({"peers": peers, "missing_links": reporter.list_missing_links()})
    return check_members(msgspec.convert(response, MemberTable))


def list_missing(device):
    forwarding = device.node.forwarding
    context = forwarding.context
    is_forwarding = forwarding.state == "on"
    diagnosis = LinkDiagnosis(context.me, context.view, context.links, is_forwarding=is_forwarding)
    return diagnosis.list_missing()


def test_missing_link_outranks_other_causes_until_its_action_is_taken():
    world = start_star(forwards=False)
    task = world.create_task(world.devices)
    world.run(20)
    for device in world.devices:
        status = device.get_status(task)
        wait = status["wait"]
        assert (wait["cause"], wait["devices"]) == ("no-link", ["b", "c"])
        assert (wait["action"]["kind"], wait["action"]["devices"]) == ("forward", ["a"])
        assert status["blocked"]["cause"] == "unreachable"
        assert [check.name for check in run_doctor(device) if not check.is_ok] == ["link"]

    restart(world, world.devices[0], forwards=True)
    world.run(40)
    for device in world.devices:
        assert device.get_status(task)["peers"] == 3
        assert not list_missing(device)


def test_doctor_names_the_forwarder():
    world = start_star(forwards=True)
    [check] = run_doctor(world.devices[1])
    assert (check.is_ok, check.is_verified) == (True, True)
    assert check.says == "Connected to 2 of 2 members: a directly; c through a."


def test_second_forwarder_makes_up_for_one_that_declines():
    world = start_star(4, forwards=False)
    assert not any(map(list_missing, world.devices))


@pytest.mark.parametrize("forwards", [True, False])
def test_device_that_is_switched_off_is_no_missing_link(forwards):
    world = start_star(forwards=forwards)
    world.devices[2].power_off(is_silent=True)
    world.run(70)
    for device in world.online:
        [check] = run_doctor(device)
        assert (check.is_ok, check.is_verified) == (True, False)


def test_release_without_forwarding_is_named():
    world = start_star(forwards=True)
    hub, current, released = world.devices
    restart(world, released)
    connections = released.node._connections
    capabilities = set(connections.extension_capabilities) - {FORWARDING}
    connections.extension_capabilities = tuple(capabilities)
    released.node.forwarding.advance = lambda now: []
    released.node.forwarding.next_deadline = lambda: None
    world.run(15)
    for device in (hub, current):
        [link] = list_missing(device)
        assert set(link.ends) == {current.peer, released.peer}
        assert (link.witnesses, link.outdated) == ((hub.peer,), (released.peer,))


def test_link_to_a_device_outside_the_task_explains_nothing():
    world = start_star(forwards=False)
    task = world.create_task(world.devices[:2])
    world.run(20)
    assert world.devices[1].get_status(task)["wait"]["cause"] == "quorum"


def list_lost(device):
    reports = ConnectionReporter(device.node.forwarding).list_missing_links()
    return [(bytes.fromhex(link.forwarder), bytes.fromhex(link.devices[1])) for link in reports]


def test_sleeping_forwarder_is_named_even_after_a_restart():
    world = start_star(forwards=True)
    hub, near, far = world.devices
    task = world.create_task(world.devices)
    world.run(10)
    hub.power_off(is_silent=False)
    restart(world, near)
    world.edit(near, add=10)
    world.run(30)
    assert list_lost(near) == [(hub.peer, far.peer)]
    wait = near.get_status(task)["wait"]
    assert (wait["cause"], wait["action"]["devices"]) == ("no-forwarder", ["a"])
    assert all(check.is_ok for check in run_doctor(near))

    world.network.blocked_dials.clear()
    world.run(70)
    far.power_off(is_silent=False)
    world.run(5)
    assert list_lost(near) == []


@pytest.mark.parametrize("size", [3, 4])
def test_revocation_cuts_off_only_members_without_another_route(size):
    world = Consortium(size)
    founder, far, *hubs = world.devices
    world.network.blocked_dials |= {(0, 1), (1, 0)}
    restart(world, far)
    world.run(15)
    [hub] = founder.node.forwarding.reachability.routes[far.peer]
    cut_off = [far.peer] if len(hubs) == 1 else []
    assert founder.node.forwarding.list_cut_off({hub}) == cut_off
    founder.feed(ev.RevokePeer(hub))
    world.run(15)
    assert list_lost(founder) == [(hub, peer) for peer in cut_off]
