"""The part of an open task's status that says whose stored statistics the model holds, and as of when."""

from __future__ import annotations

from typing import Any

from protocol.identity import PeerId

from ...status.wording import format_duration
from ..overlay.partial_view import View
from .consent_text import join_names
from .participation import Participation


def describe_stored_coverage(participation: Participation, me: PeerId, view: View, now: float) -> dict[str, Any]:
    """Return the status field `coverage` if the model was fitted from stored statistics, or else {}."""
    result = participation.statistics.result
    if result is None or "devices" not in result.facts:
        return {}
    devices = []
    for peer_hex, (_, signed) in result.facts["devices"].items():
        peer = PeerId(bytes.fromhex(peer_hex))
        devices.append({"name": view.name(peer), "as_of": signed, "is_online": peer == me or view.is_linked(peer)})
    devices.sort(key=lambda device: device["name"])
    partners = view.partners(participation.task_id, with_lost=True)
    missing = sorted(view.name(partner.peer) for partner in partners if partner.peer.hex() not in result.facts["devices"])

    clauses = []
    offline = [device for device in devices if not device["is_online"]]
    if offline:
        names = join_names([device["name"] for device in offline])
        age_s = now - min(device["as_of"] for device in offline)
        clauses.append(f"the model holds the rows of {names} (not connected) as of up to {format_duration(age_s)} ago")
    if missing:
        clauses.append(f"the model lacks the rows of {join_names(missing)}")
    return {"coverage": {"devices": devices, "missing": missing, "is_unfinished": False, "summary": "; ".join(clauses) or None}}
