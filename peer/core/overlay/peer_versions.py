"""Tracking of members that run an older release, so that a new task suits them even while they are offline."""

from __future__ import annotations

from typing import Any, Final

from protocol.secagg.session import SUMS
from protocol.task_notices import NOTICES

from ..events import Action, Persist
from ..persisted_records import Saved, StoreValue
from .connection_table import Links
from .membership import INVITER
from .partial_view import View

OLDER_MEMBERS: Final = "older-members"
MEMBER_CAPABILITIES: Final = "member-capabilities"


class MemberVersions:
    """Remembers which members of the network run an older software version, even while they are offline."""

    def __init__(self, links: Links, view: View, saved: Saved) -> None:
        self._links, self._view = links, view
        self._older: dict[str, bytes | None] = dict(saved.values.get(OLDER_MEMBERS, {}))
        """The most private mode, b"open" or b"sums", that each older member supports."""
        self._capabilities: dict[str, bytes] = dict(saved.values.get(MEMBER_CAPABILITIES, {}))
        """The capabilities that each member last advertised, one per line."""
        self._changes = links.changes

    def update(self) -> list[Action]:
        """Note the capabilities of newly connected members, and persist any change."""
        if self._changes == self._links.changes:
            return []
        self._changes = self._links.changes
        newest = {link.peer.hex(): link.hello.capabilities for link in self._links if link.peer is not None and link.hello is not None}
        modes = {peer: None if NOTICES in words else b"sums" if SUMS in words else b"open" for peer, words in newest.items()}
        changed = {peer: mode for peer, mode in modes.items() if self._older.get(peer) != mode}
        self._older |= changed
        records = [StoreValue(OLDER_MEMBERS, peer, mode) for peer, mode in changed.items()]
        for peer, words in newest.items():
            encoded = "\n".join(words).encode()
            if self._capabilities.get(peer) != encoded:
                self._capabilities[peer] = encoded
                records.append(StoreValue(MEMBER_CAPABILITIES, peer, encoded))
        return [Persist(tuple(records))] if records else []

    def describe(self) -> list[dict[str, Any]]:
        """Describe the other members as JSON values. `is_capable` means that a member supports secure aggregation."""
        return [
            {
                "id": peer.hex(),
                "name": self._view.name(peer),
                "is_online": any(not self._links.is_guest(link) for link in self._links.get_established(peer)),
                "is_capable": self._older.get(peer.hex()) != b"open",
                "is_current": self._older.get(peer.hex()) is None,
                "capabilities": self._capabilities.get(peer.hex(), b"").decode().splitlines(),
                "may_invite": any(link.hello and INVITER in link.hello.capabilities for link in self._links.get_established(peer)),
            }
            for peer in sorted(self._view.neighbours, key=self._view.name)
        ]
