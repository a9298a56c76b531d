"""Tracking of members that run an older release, so that a new task suits them even while they are
offline.
"""

from __future__ import annotations

from typing import Final

from protocol.cards.task_notices import NOTICES
from protocol.membership.identity import PeerId
from protocol.secagg.session import SUMS

from ..events import Action, Persist, Seconds
from ..persisted_records import Saved, StoreValue
from .connection_table import Link, Links
from .member_fields import MemberFields
from .membership import INVITER
from .partial_view import View

OLDER_MEMBERS: Final = "older-members"
MEMBER_CAPABILITIES: Final = "member-capabilities"
FIRST_MEETINGS: Final = "member-first-met"


class MemberVersions:
    """Remembers which members of the network run an older software version, even while they are
    offline.
    """

    def __init__(self, links: Links, view: View, saved: Saved) -> None:
        self._links = links
        self._view = view
        self._older: dict[str, bytes | None] = dict(saved.values.get(OLDER_MEMBERS, {}))
        """The most private mode, b"open" or b"sums", that each older member supports."""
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
            mode = _find_older_mode(words)
            if self._older.get(peer) != mode:
                self._older[peer] = mode
                records.append(StoreValue(OLDER_MEMBERS, peer, mode))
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

    def list_met_since(self, since: int) -> list[Link]:
        """Return the links to the confirmed members that this device first met at the Unix time
        `since` or later.
        """
        links = [link for link in self._links.get_established() if not self._links.is_guest(link)]
        return [
            link
            for link in links
            if link.peer is not None and self._first_met.get(link.peer.hex(), 0) >= since
        ]

    def describe(self) -> list[MemberFields]:
        """Describe the other members as JSON values. `is_capable` means that a member supports
        secure aggregation.
        """
        return [
            {
                "id": peer.hex(),
                "name": self._view.name(peer),
                "is_online": any(
                    not self._links.is_guest(link) for link in self._links.get_established(peer)
                ),
                "is_capable": self._older.get(peer.hex()) != b"open",
                "is_current": self._older.get(peer.hex()) is None,
                "capabilities": self._capabilities.get(peer.hex(), b"").decode().splitlines(),
                "may_invite": any(
                    link.supports(INVITER) for link in self._links.get_established(peer)
                ),
            }
            for peer in sorted(self._view.neighbours, key=self._view.name)
        ]


def _find_older_mode(capabilities: tuple[str, ...]) -> bytes | None:
    """Return the most private mode of a member that predates release 0.3.0, or None for any other
    member.
    """
    if NOTICES in capabilities:
        return None
    return b"sums" if SUMS in capabilities else b"open"
