"""Detection of the problems that stop a running peer from participating, shared by `status`
and `doctor`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from ...local_api.api_client import RESTART_COMMAND, RESTART_HINT
from ...local_api.outdated_daemon import describe_outdated_daemon
from ...terminal.output import format_time
from ...text.formatting import plural

if TYPE_CHECKING:
    from ...schemas.responses import Status


DOCTOR_COMMAND: Final = "chinwag doctor"

REJOIN_COMMAND: Final = "chinwag join LINK --leave-network"


class MembershipProblem(NamedTuple):
    """A problem with this device's network membership, such as an expired certificate, and the
    command suggested to fix it.

    `kind` is "error" if the device cannot take part now, or else the kind of a warning in the
    daemon's status.
    """

    message: str
    next: str
    hint: str = ""
    kind: str = "error"


def find_membership_problems(status: Status, now: float) -> list[MembershipProblem]:
    """Return the problems in a GET /status response: a revoked membership, a cloned identity, an
    expired certificate, a warning, a failing background loop or an outdated daemon.
    """
    if status.is_revoked:
        message = "This device's membership was revoked; it can no longer take part in tasks."
        return [
            MembershipProblem(message, REJOIN_COMMAND, "with a new invite, if that was a mistake")
        ]
    problems = []
    if copy := status.copy:
        where = " ".join(copy.addresses) or "an unknown address"
        silent = "This one" if copy.is_silent else "That one"
        message = (
            f"Another device is using this device's identity: {copy.name} at {where}, noticed {format_time(copy.at, now)}. "
            f"Was its disk copied? {silent} is suspended until this is resolved."
        )
        problems.append(
            MembershipProblem(
                message,
                REJOIN_COMMAND,
                "on one of the two, with a new invite: it keeps its rows and tasks",
            )
        )
    until = status.certificate_until
    if until is not None and until <= now:
        message = (
            f"This device's membership ended at {format_time(until, now)}, if its clock is right. "
            "It is renewed on the next connection to a device that can issue invites. If all of those are lost, run: chinwag recover"
        )
        problems.append(MembershipProblem(message, DOCTOR_COMMAND, "compares the clock"))
    if status.joining:
        words = "  ".join(status.joining.words)
        waiting = f"This device joins once the inviter's owner has confirmed these words:  {words}"
        message = status.joining.refusal or waiting
        hint = "dismisses this" if status.joining.refusal else "withdraws the request"
        problems.append(MembershipProblem(message, "chinwag join --cancel", hint, "joining"))
    warnings = status.membership.warnings if status.membership else None
    for warning in warnings or ():
        problems.append(
            MembershipProblem(warning.message, warning.next, warning.hint, warning.kind)
        )
    for loop in status.failing_loops or ():
        message = (
            f"The daemon's background loop '{loop.name}' has failed "
            f"{plural(loop.n_failures, 'time')} ({loop.error}). It is restarted automatically."
        )
        remedy = "read the error in the daemon's log"
        hint = "daemon.log in the home folder, or systemd's journal"
        problems.append(MembershipProblem(message, remedy, hint, "failing-loop"))
    for fault in status.device_warnings or ():
        problems.append(MembershipProblem(fault.message, fault.next, fault.hint, fault.kind))
    outdated = describe_outdated_daemon(status.version)
    if outdated is not None and all(problem.kind != "upgraded" for problem in problems):
        problems.append(MembershipProblem(outdated, RESTART_COMMAND, RESTART_HINT, "upgraded"))
    return problems
