"""The checks of `chinwag doctor` on the daemon's connections to the other members."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from ..text.formatting import join_names, plural
from .check_result import WARNING, Check

MAX_LISTED: Final = 5
"""Maximum number of forwarded connections, and of missing links, that are described one by one."""


class _Connection(msgspec.Struct, frozen=True):
    kind: str | None = None
    via: tuple[str, ...] = ()
    neighbours: tuple[str, ...] | None = None


class Member(msgspec.Struct, frozen=True):
    """The fields of an entry of `GET /peers` that the checks need."""

    id: str
    name: str | None
    state: str
    addresses: tuple[str, ...] = ()
    connection: _Connection = _Connection()

    @property
    def label(self) -> str:
        return self.name or self.id[:8]


class _MissingLink(msgspec.Struct, frozen=True):
    devices: tuple[str, ...]
    why: str
    next: str
    forwarder: str | None = None


class MemberTable(msgspec.Struct, frozen=True):
    """The response of `GET /peers`."""

    peers: tuple[Member, ...] = ()
    missing_links: tuple[_MissingLink, ...] = ()

    @property
    def connected(self) -> list[Member]:
        return [member for member in self.peers if member.state == "live"]

    def describe_route(self, member: Member) -> str:
        """Say how a connected member is reached, as in "through nas"."""
        if member.connection.kind == "broker":
            return "through a broker"
        if not member.connection.via:
            return "directly"
        names = {peer.id: peer.label for peer in self.peers}
        forwarders = [names.get(peer, peer[:8]) for peer in member.connection.via]
        return "through " + ", then ".join(forwarders)

    def describe_links_of_others(self) -> list[str]:
        """Say which other members lack a direct link to each other, as far as they report it."""
        names = {member.id: member.label for member in self.connected}
        broken = [link for link in self.missing_links if names.keys() >= set(link.devices)]
        lines = [f"{link.why} To repair it, {link.next}" for link in broken[:MAX_LISTED]]
        reports = []
        for member in self.connected:
            neighbours = member.connection.neighbours
            if neighbours is None:
                continue
            others = [names[peer] for peer in names if peer != member.id and peer not in neighbours]
            if others:
                reports.append(f"{member.label} has no direct link to {join_names(others)}.")
        return lines or reports[:MAX_LISTED]


def check_members(table: MemberTable) -> list[Check]:
    """Report how each member is reached, and fail for each pair of running members that cannot
    connect. A member that nobody reaches may just be switched off, so it is only unverified.
    """
    members = [member for member in table.peers if member.state != "revoked"]
    if not members:
        return []
    connected = table.connected
    says = f"Connected to {len(connected)} of {plural(len(members), 'member')}"
    says += f": {'; '.join(_list_routes(table, connected))}." if connected else "."
    absent = [member.label for member in members if member.state != "live"]
    if absent:
        says += f" Not connected: {join_names(absent)}."
    summary = Check("members", True, says, "chinwag peers", is_verified=not absent)
    checks = [summary]
    for link in table.missing_links[:MAX_LISTED]:
        if link.forwarder is None:
            checks.append(Check("link", False, link.why, link.next))
        else:
            checks.append(Check(WARNING, True, link.why, link.next))
    return checks


def _list_routes(table: MemberTable, connected: Sequence[Member]) -> list[str]:
    names_by_route: dict[str, list[str]] = {}
    for member in sorted(connected, key=lambda member: len(member.connection.via)):
        names_by_route.setdefault(table.describe_route(member), []).append(member.label)
    routes = [f"{join_names(names)} {route}" for route, names in names_by_route.items()]
    if len(routes) > MAX_LISTED:
        return [*routes[:MAX_LISTED], "the others on further routes"]
    return routes
