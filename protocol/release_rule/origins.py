"""The identity of the snapshots that a carried total holds for absent devices (SPEC 20.2).

An absent device cannot check a plan, so the others check for it. They cannot see its rows, and identify a snapshot by its *origin*: the
number of the version in which the device contributed it.
"""

from __future__ import annotations

from collections.abc import Mapping

from ..identity import PeerId
from ..secagg.attendance import StandingSnapshot
from .statements import Offer, Version
from .waivers import WaiverGraph

Offers = Mapping[PeerId, Offer]
OffersByScope = Mapping[bytes, Offers]


def find_origins(version: Version, offers: OffersByScope) -> dict[PeerId, int] | None:
    """Return the origin of each member's snapshot in a version, or None if no known offer lists them."""
    for offer in offers.get(version.scope, {}).values():
        if offer.attendance is None:
            continue
        for listed in offer.attendance.versions:
            if listed.version == version.id and len(listed.origins) == len(version.members):
                return dict(zip(version.members, listed.origins, strict=True))
    return None


def holds_snapshot(version: Version, snapshot: StandingSnapshot, offers: OffersByScope, graph: WaiverGraph) -> bool:
    """Return True if a version holds exactly this snapshot. Repeating it with any other would expose their difference."""
    if not snapshot.origin or version.number < snapshot.origin:
        return False
    origins = find_origins(version, offers)
    if origins is not None:
        return origins[snapshot.peer] == snapshot.origin
    # A device enters one version per number, but an interrupted version that it never entered can have the same number.
    account = graph.accounts.get(graph.resolve(snapshot.peer + version.scope))
    return version.number == snapshot.origin and account is not None and version in account.versions
