"""The replacement of a slow route by a faster one (SPEC 23.2.4).

Only a transfer reveals the speed of a route. A device whose data queues up on a slow one therefore
tries each other route once, and then keeps the fastest that it has measured. Such a trial can
interrupt one transfer, but measuring every route regularly would cost traffic on the links that can
least afford it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from protocol.forwarding.messages import MAX_PATH_LENGTH
from protocol.membership.identity import PeerId

from .route_search import find_route

SLOW_BYTES_PER_S: Final = 1024 * 1024
"""Speed from which a route is kept. Above it, a small device's processor is often the limit."""

MIN_SPEEDUP: Final = 2.0
"""Factor by which a measured route must be faster, so that noise causes no change."""

MIN_CHANGE_GAP_S: Final = 15.0
"""Seconds between two changes. A change can interrupt a transfer, and connections that open within
10 s count as simultaneous, so the newer one might not survive.
"""

MEMORY_S: Final = 3600.0
"""Seconds without a measurement after which a member's speeds are forgotten, because links recover.
They are kept while data flows, so that no long transfer is interrupted again and again.
"""

Route = tuple[PeerId, ...]


@dataclass(slots=True)
class _Measurements:
    """The speeds of the routes to one member, in bytes per second."""

    measured_at: float = 0.0
    speeds: dict[Route, float] = field(default_factory=dict)
    changed_at: float = -math.inf


class RouteSpeeds:
    """Remembers the speeds of this device's routes, and proposes better ones."""

    def __init__(self, me: PeerId) -> None:
        self._me = me
        self._members: dict[PeerId, _Measurements] = {}

    def record(self, peer: PeerId, route: Route, bytes_per_s: float, now: float) -> None:
        """Store the speed of the route on which a member is connected."""
        for member, known in list(self._members.items()):
            if now >= known.measured_at + MEMORY_S:
                del self._members[member]
        known = self._members.setdefault(peer, _Measurements())
        known.measured_at = now
        known.speeds[route] = bytes_per_s

    def choose(
        self, graph: Mapping[PeerId, Collection[PeerId]], peer: PeerId, current: Route, now: float
    ) -> Route | None:
        """Return a route to dial instead of `current`, whose speed was recorded, or None."""
        known = self._members[peer]
        speeds = known.speeds
        if speeds[current] >= SLOW_BYTES_PER_S or now < known.changed_at + MIN_CHANGE_GAP_S:
            return None
        tried = Counter({member: MAX_PATH_LENGTH for route in speeds for member in route})
        route = find_route(graph, self._me, peer, tried)
        if route is None or route in speeds:
            route = max(speeds, key=speeds.__getitem__)
            if speeds[route] <= MIN_SPEEDUP * speeds[current]:
                return None
        # The attempt counts as failed in advance. Data on the new route replaces this entry.
        speeds[route] = 0.0
        known.changed_at = now
        return route
