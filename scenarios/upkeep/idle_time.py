"""Skipping of the time in which a simulated network only keeps its connections alive.

Twenty idle devices handle about twenty events per second: keepalives, housekeeping and dials to
those that are switched off. Over days, that costs far more than the aggregations do. The clock
therefore jumps whenever the devices have stopped signing statements and none of them has a deadline
for an aggregation. Every other timer fires late, at the end of the jump.
"""

from __future__ import annotations

import math
from typing import Final

from protocol.connection import ConnectionState
from protocol.frames import message_frame
from protocol.messages import Pong

from ..sim.host import SimulatedHost
from .secagg_test_network import Consortium

QUIET_S: Final = 1.0
"""Seconds without a new statement after which no message or trainer job is taken to be under
way.
"""


def run_skipping_idle(world: Consortium, seconds: float) -> None:
    """Advance a simulation like `Consortium.run`, but skip its idle time. The caller must not have
    scheduled any callbacks.
    """
    until = world.queue.now + seconds
    while world.queue.now < until:
        before = _count_activity(world)
        world.run(min(QUIET_S, until - world.queue.now))
        if _count_activity(world) == before:
            delays = [_find_delay(device) for device in world.online]
            _jump(world, min([until - world.queue.now, *delays]))


def _count_activity(world: Consortium) -> int:
    """Return a number that grows with every statement that a device signs, as it does for each step
    towards an aggregate.
    """
    return sum(
        device.node.ledger.statements._sequence
        for device in world.devices
        if device.node is not None
    )


def _find_delay(device: SimulatedHost) -> float:
    """Return the seconds for which a device's pending aggregations need no attention."""
    assert device.node is not None
    ledger = device.node.ledger
    delay = math.inf
    for state in ledger.scopes.values():
        if state.permit is not None or state.running is not None:
            return 0.0
        if state.decision.cause is not None:
            delay = max(ledger._due - device.now(), 0.0)
    return delay


def _jump(world: Consortium, seconds: float) -> None:
    """Advance the clock, and tell each open connection that its peer has just answered a
    keepalive.
    """
    world.queue.jump(world.queue.now + seconds)
    pong = message_frame(Pong())
    for device in world.online:
        assert device.node is not None
        for link in device.node._links:
            if link.peer is not None and link.connection.state is ConnectionState.OPEN:
                link.connection.receive(pong, device.now())
                device.node._view.record_activity(link.peer, device.now())
