"""The capabilities of the members, which are remembered so that a task's author and `status` can
name the members that lack a feature even while they are offline.
"""

from __future__ import annotations

from typing import Final

from protocol.capabilities import (
    SECURE_AGGREGATION,
    UNSUPPORTED_PROTOCOL,
    drop_incomplete_families,
    list_missing_families,
)
from protocol.membership.identity import PeerId

from ..events import Action, Persist, Seconds
from ..persisted_records import Saved, StoreValue
from .connection_table import Links
from .member_fields import MemberFields
from .membership import INVITER
from .partial_view import View

MEMBER_CAPABILITIES: Final = "member-capabilities"
FIRST_MEETINGS: Final = "member-first-met"


class MemberVersions:
    """Remembers each member's capabilities, and when this device first met it."""

    def __init__(self, links: Links, view: View, saved: Saved) -> None:
        self._links = links
        self._view = view
        self._capabilities: dict[str, bytes] = dict(saved.values.get(MEMBER_CAPABILITIES, {}))
        """The capabilities that each member last advertised, one per line."""
        self._first_met = {
            peer: int(at) for peer, at in saved.values.get(FIRST_MEETINGS, {}).items()
        }
        """The Unix time at which this device first learned each member's capabilities."""
        self._changes = links.changes

    def update(self, now: Seconds) -> list[Action]:
        """Note the capabilities of newly connected members, and persist any change."""
        if self._changes == self._links.changes:
            return []
        self._changes = self._links.changes
        newest = {
            link.peer.hex(): link.hello.capabilities
            for link in self._links
            if link.peer is not None and link.hello is not None
        }
        records = []
        for peer, words in newest.items():
            if peer not in self._first_met:
                self._first_met[peer] = int(now)
                records.append(StoreValue(FIRST_MEETINGS, peer, b"%d" % now))
            encoded = "\n".join(words).encode()
            if self._capabilities.get(peer) != encoded:
                self._capabilities[peer] = encoded
                records.append(StoreValue(MEMBER_CAPABILITIES, peer, encoded))
        return [Persist(tuple(records))] if records else []

    def get_first_meeting(self, peer: PeerId) -> int:
        """Return the Unix time at which this device first met a member, or 0 if it never has."""
        return self._first_met.get(peer.hex(), 0)

    def describe(self) -> list[MemberFields]:
        """Describe the other members as JSON values."""
        return [
            self._describe_member(peer)
            for peer in sorted(self._view.neighbours, key=self._view.name)
        ]

    def _describe_member(self, peer: PeerId) -> MemberFields:
        links = self._links.get_established(peer)
        advertised = self._capabilities.get(peer.hex(), b"").decode().splitlines()
        is_refused = not links and self._view.neighbours[peer].last_error == UNSUPPORTED_PROTOCOL
        missing = []
        if advertised or is_refused:  # A member that this device has never met may lack nothing.
            missing = list_missing_families(advertised)
        return {
            "id": peer.hex(),
            "name": self._view.name(peer),
            "is_online": any(not self._links.is_guest(link) for link in links),
            "is_capable": SECURE_AGGREGATION not in missing,
            "is_current": SECURE_AGGREGATION not in missing,
            "capabilities": list(drop_incomplete_families(advertised)),
            "lacks": [family.name for family in missing],
            "may_invite": any(link.supports(INVITER) for link in links),
        }
