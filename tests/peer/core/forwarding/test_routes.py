"""A member behind a forwarder renews its certificate, and leaves a slow route."""

import pytest

from peer.core import events as ev
from peer.core.forwarding.route_speeds import MIN_CHANGE_GAP_S, SLOW_BYTES_PER_S, RouteSpeeds
from peer.core.overlay.neighbour import MAX_BACKOFF_S
from scenarios.upkeep.secagg_test_network import Consortium

ME, PEER, FIRST, SECOND = (bytes([number]) * 32 for number in range(4))
GRAPH = {ME: [FIRST, SECOND], FIRST: [ME, PEER], SECOND: [ME, PEER]}


def build_chain(size):
    """Return a network in which each device can dial only the previous and the next one."""
    world = Consortium(size)
    pairs = {(a, b) for a in range(size) for b in range(size)}
    world.network.blocked_dials |= {(a, b) for a, b in pairs if abs(a - b) > 1}
    return world


def expire_last_device(size):
    """Return a chain whose last device has returned five days after its certificate expired."""
    world = build_chain(size)
    world.devices[-1].power_off(is_silent=False)
    world.skip_days(70)
    world.run(90)
    world.skip_days(25)
    world.run(15)
    assert world.devices[-1].certificate.not_after < world.devices[0].now()
    return world


@pytest.mark.parametrize("size", [3, 4])
def test_expired_certificate_is_renewed_through_forwarders(size):
    world = expire_last_device(size)
    founder, *_, far = world.devices
    world.wake(far)
    world.run(40)
    assert far.certificate.not_after > far.now()
    assert len(founder.node.forwarding.reachability.routes[far.peer]) == size - 2


@pytest.mark.parametrize("size", [3, 4])
@pytest.mark.parametrize("delay_s", [5, 600])
def test_chain_that_has_expired_is_renewed_when_the_inviter_returns_last(size, delay_s):
    world = build_chain(size)
    founder, *members = world.devices
    for device in world.devices:
        device.power_off(is_silent=False)
    world.skip_days(95)
    for device in members:
        world.wake(device)
    world.run(delay_s)
    assert all(device.certificate.not_after < device.now() for device in members)
    world.wake(founder)
    world.run(size * MAX_BACKOFF_S)
    assert all(device.certificate.not_after > device.now() for device in members)
    assert len(founder.node.forwarding.reachability.routes[members[-1].peer]) == size - 2


@pytest.mark.parametrize("obstacle", ["revoked", "not forwarding", "no inviter"])
def test_expired_member_is_refused_if_it_cannot_be_renewed(obstacle):
    world = expire_last_device(3)
    founder, hub, far = world.devices
    if obstacle == "revoked":
        founder.feed(ev.RevokePeer(far.peer))
    elif obstacle == "no inviter":
        founder.power_off(is_silent=False)
    else:
        hub.node.forwarding.is_enabled = False
    world.run(2)
    world.wake(far)
    for _ in range(20):
        world.run(1)
        assert not hub.node.is_linked(far.peer)
    assert far.certificate.not_after < far.now()


def follow_choices(speeds_by_route):
    """Return the routes that a device uses in turn while it keeps sending."""
    speeds = RouteSpeeds(ME)
    routes = [(FIRST,)]
    for step in range(10):
        now = step * MIN_CHANGE_GAP_S
        speeds.record(PEER, routes[-1], speeds_by_route[routes[-1]], now)
        if (route := speeds.choose(GRAPH, PEER, routes[-1], now)) is not None:
            routes.append(route)
    return [forwarder for (forwarder,) in routes]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (1e5, 1e7, [FIRST, SECOND]),
        (1e5, 0.9e5, [FIRST, SECOND]),
        (1e5, 1e4, [FIRST, SECOND, FIRST]),
        (SLOW_BYTES_PER_S, 1e8, [FIRST]),
    ],
)
def test_slow_route_is_replaced_without_flapping(first, second, expected):
    assert follow_choices({(FIRST,): first, (SECOND,): second}) == expected
