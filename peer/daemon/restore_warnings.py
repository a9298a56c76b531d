"""The consent that waits for its owner, because it comes from a restored backup."""

from __future__ import annotations

import shlex
from pathlib import Path

from protocol.membership.identity import Identity

from ..core.node import Node
from ..core.studies.coordinator import Studies
from ..home.standing_grants import list_readable_grants
from ..status.references import format_reference
from .device_warnings import DeviceWarning

REASON = "because this device was restored from a backup"


def list_restore_warnings(
    home: Path, node: Node, identity: Identity, now: float
) -> list[DeviceWarning]:
    """Return a warning for each study and standing consent that the owner must repeat or end."""
    valid_from = node.membership.consent_valid_from
    if not valid_from:
        return []
    warnings = []
    for member in node.extensions.get(Studies).members.values():
        if member.is_unconfirmed:
            name = member.log.card.name
            reference = format_reference(name, member.log.id)
            message = f"The study {name} gets no answer without your approval, {REASON}."
            hint = f"or, if you had left it: chinwag study leave {reference}"
            command = f"chinwag study accept {reference}"
            warnings.append(DeviceWarning("restored-consent", message, command, hint))
    for grant in list_readable_grants(home):
        if grant.get_state(identity.key, now, valid_from) == "resting":
            terms = grant.statement.terms
            device = shlex.quote(terms.device_name)
            message = f"The standing consent for {terms.device_name} accepts nothing, {REASON}."
            command = f"chinwag allow {device} --data {shlex.quote(terms.dataset_name)}"
            hint = f"with your limits; or, if you had revoked it: chinwag disallow {device}"
            warnings.append(DeviceWarning("restored-consent", message, command, hint))
    return warnings
