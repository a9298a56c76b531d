"""Warnings that a network is about to stop working, or depends on a single device. `status`,
`doctor` and the page show them.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from ..text.formatting import format_list

DAY_S: Final = 86_400

WARNING_DAYS: Final = 30
"""Days before a certificate expires from which the owner is warned. Renewal begins then, so any
reachable inviter ends the warning.
"""

FULL_MESH_PEERS: Final = 24
"""Number of other members up to which a device meets all of them. In a larger network, only the
founder knows every inviter.
"""


CLOSED_INVITES_WARNING_S: Final = 7 * DAY_S
"""Seconds for which the owner is told that a restore has closed invites, which is the usual
lifetime of a fleet's link.
"""

RECOVER_COMMAND: Final = "chinwag recover"


class MembershipWarning(NamedTuple):
    """A warning about membership, with the command that resolves it and a hint."""

    kind: str
    message: str
    next: str
    hint: str


def find_membership_warnings(status: Mapping[str, Any], now: float) -> list[MembershipWarning]:
    """Return the warnings for a GET /status response. An expired or revoked membership is an error,
    and is reported elsewhere.
    """
    if status["is_revoked"] or status["certificate_until"] <= now:
        return []
    membership = status["membership"]
    warnings = []
    can_renew = status["may_invite"] or any(member["may_invite"] for member in status["members"])
    expiring = None if can_renew else warn_of_expiry(status["certificate_until"], now)
    if expiring is not None:
        warnings.append(expiring)
    elif _has_single_inviter(status):
        warnings.append(_warn_of_single_inviter(membership["inviters"], membership["is_founder"]))
    if membership["is_founder"] and membership["awaiting_recovery"]:
        message = (
            f"Not yet in the recovered network: {format_list(membership['awaiting_recovery'])}."
        )
        hint = "prints the command for them; remove a lost device with chinwag revoke"
        warnings.append(MembershipWarning("recovery-incomplete", message, RECOVER_COMMAND, hint))
    pending = [entry["name"] for entry in membership["pending_revocations"]]
    if pending:
        message = (
            f"Revoked by another device, but not removed until you decide: {format_list(pending)}."
        )
        hint = "removes it; add --dismiss to keep it"
        warnings.append(
            MembershipWarning("revocation-pending", message, "chinwag revoke DEVICE", hint)
        )
    if membership["withheld"]:
        warnings.append(warn_of_withheld(membership["withheld"]))
    warnings += _warn_of_lacking_members(status["members"])
    restored_at = membership["restored_at"]
    if restored_at is not None and now - restored_at < DAY_S:
        message = (
            "This device was restored from a backup, and catches up by itself. It has left any task for which it had "
            "stopped sharing. Tasks that you accepted and limits that you set since the backup were lost. Check the withheld columns "
            "with `chinwag data withhold`, and the prediction tokens with `chinwag model token --list`."
        )
        warnings.append(
            MembershipWarning("restored", message, "chinwag grants", "shows what it shares now")
        )
    closed_at = membership["invites_closed_at"]
    if closed_at is not None and now - closed_at < CLOSED_INVITES_WARNING_S:
        message = "This device was restored from a backup or copied, so its open invites and recovery links were closed."
        warnings.append(
            MembershipWarning(
                "invites-closed", message, "chinwag invite", "if devices still have to join"
            )
        )
    return warnings


def warn_of_withheld(names: Sequence[str]) -> MembershipWarning:
    """Return the warning that revocations from before a recovery still apply on this device."""
    message = f"Revoked before the recovery, and refused here until the new founder has decided: {format_list(names)}."
    return MembershipWarning("revocation-withheld", message, "chinwag inbox", "on the founder")


def _warn_of_lacking_members(members: Sequence[Mapping[str, Any]]) -> list[MembershipWarning]:
    """Return one warning for each set of features that some members lack."""
    names: dict[str, list[str]] = {}
    for member in members:
        if member["lacks"]:
            names.setdefault(format_list(member["lacks"]), []).append(member["name"])
    hint = "shows their releases; update Chinwag there, or revoke a device that holds others up"
    warnings = []
    for features, lacking in names.items():
        message = f"Left out of {features} until its software is updated: {format_list(lacking)}."
        warnings.append(MembershipWarning("features-lacking", message, "chinwag peers", hint))
    return warnings


def warn_of_expiry(until: float, now: float) -> MembershipWarning | None:
    """Return a warning if a certificate that is valid until the Unix time `until` is overdue for
    renewal.
    """
    if not 0 < until - now < WARNING_DAYS * DAY_S:
        return None
    days = math.ceil((until - now) / DAY_S)
    message = (
        f"This device's membership expires within {days} {'day' if days == 1 else 'days'}, and no device that can invite has renewed it. "
        "After that it cannot connect to the others."
    )
    return MembershipWarning(
        "expiring",
        message,
        RECOVER_COMMAND,
        "if every device that can invite is lost; otherwise start one of them",
    )


def _has_single_inviter(status: Mapping[str, Any]) -> bool:
    membership = status["membership"]
    knows_all_inviters = membership["is_founder"] or status["known_peers"] <= FULL_MESH_PEERS
    return status["known_peers"] > 0 and knows_all_inviters and len(membership["inviters"]) < 2


def _warn_of_single_inviter(inviters: Sequence[str], is_founder: bool) -> MembershipWarning:
    if not inviters:
        message = "No device that can invite has been seen for a month, so memberships are not being renewed."
        return MembershipWarning(
            "single-inviter",
            message,
            RECOVER_COMMAND,
            "if all of them are lost; otherwise start one of them",
        )
    inviter = "this device" if is_founder else inviters[0]
    message = f"Only {inviter} can invite devices and renew memberships. Without it, the network stops within 90 days."
    if is_founder:
        hint = "lets a second device do so"
    else:
        hint = "on the network's founder; if that is lost, chinwag recover"
    return MembershipWarning("single-inviter", message, "chinwag promote DEVICE", hint)
