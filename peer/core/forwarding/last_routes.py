"""The forwarders through which each member was last connected. They are stored, so that a lost
forwarder can still be named after a restart.
"""

from __future__ import annotations

from typing import Final

from protocol.forwarding.addresses import parse_forwarders
from protocol.membership.identity import PeerId

from ..events import Action, Persist
from ..overlay.connection_table import Links
from ..overlay.partial_view import View
from ..persisted_records import Saved, StoreValue

NAMESPACE: Final = "last-routes"


class LastRoutes:
    """Keeps `Neighbour.last_route` up to date. A route is stored as its `via://` host."""

    def __init__(self, view: View, saved: Saved) -> None:
        self._view = view
        self._stored = dict(saved.values.get(NAMESPACE, {}))
        self._link_changes: int | None = None

    def update(self, links: Links) -> list[Action]:
        """Note the routes of the established connections, and return the writes."""
        if self._link_changes is None:
            self._restore()
        elif self._link_changes == links.changes:
            return []
        self._link_changes = links.changes
        # A connection that needs no forwarder comes last, and so takes precedence.
        established = sorted(links.get_established(), key=lambda link: not link.is_forwarded)
        writes = []
        for peer, link in {link.peer: link for link in established}.items():
            assert peer is not None
            neighbour = self._view.neighbours.get(peer)
            if neighbour is None or neighbour.last_route == link.forwarders:
                continue
            neighbour.last_route = link.forwarders
            host = link.host.encode() if link.is_forwarded else None
            writes.append(StoreValue(NAMESPACE, peer.hex(), host))
        return [Persist(tuple(writes))] if writes else []

    def _restore(self) -> None:
        for key, host in self._stored.items():
            neighbour = self._view.neighbours.get(PeerId(bytes.fromhex(key)))
            if neighbour is not None:
                neighbour.last_route = parse_forwarders(host.decode())
