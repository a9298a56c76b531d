"""The part of an open task's status that says whose rows the model holds, and as of when."""

from __future__ import annotations

from protocol.membership.identity import PeerId
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ...text.formatting import format_duration, join_names
from ..overlay.partial_view import View
from .participation import Participation
from .status_fields import CoveredDevice, TaskStatus


def describe_stored_coverage(
    participation: Participation, me: PeerId, view: View, now: float
) -> TaskStatus:
    """Return the status field `coverage` if the model's contributors are known, or else {}."""
    contributors = _list_contributors(participation, me)
    if not contributors:
        return {}
    devices: list[CoveredDevice] = []
    for peer, signed in contributors.items():
        devices.append(
            {
                "name": view.name(peer),
                "as_of": signed,
                "is_online": peer == me or view.is_linked(peer),
            }
        )
    devices.sort(key=lambda device: device["name"])
    partners = view.partners(participation.task_id, with_lost=True)
    missing = sorted(
        view.name(partner.peer) for partner in partners if partner.peer not in contributors
    )

    clauses = []
    offline = [device for device in devices if not device["is_online"]]
    if offline:
        names = join_names([device["name"] for device in offline])
        clause = f"the model holds the rows of {names} (not connected)"
        times = [device["as_of"] for device in offline if device["as_of"] is not None]
        if len(times) == len(offline):
            clause += f" as of up to {format_duration(now - min(times))} ago"
        clauses.append(clause)
    if missing:
        clauses.append(f"the model lacks the rows of {join_names(missing)}")
    if participation.gossip_weights is not None and participation.gossip_weights.is_retraining:
        clauses = ["the model may hold a departed device's rows until it has been trained afresh"]
    return {
        "coverage": {
            "devices": devices,
            "missing": missing,
            "is_unfinished": False,
            "summary": "; ".join(clauses) or None,
        }
    }


def _list_contributors(participation: Participation, me: PeerId) -> dict[PeerId, int | None]:
    """Return the devices in the model, each with the time of its stored statistics if it has
    any.
    """
    stored: dict[PeerId, int | None] = {}
    result = participation.statistics.result
    if result is not None:
        for peer_hex, (_, signed) in result.facts.get("devices", {}).items():
            stored[PeerId(bytes.fromhex(peer_hex))] = signed
    weights = participation.gossip_weights
    if weights is None:
        return stored
    # Stored statistics only set the scaling of a trained model. A device is in it once it has
    # exchanged weights.
    contributors = weights.served_contributors
    if not participation.is_in_training_run or len(contributors) > MAX_LISTED_CONTRIBUTORS:
        return {}
    return {peer: stored.get(peer) for peer in (me, *contributors)}
