"""The `chinwag doctor` command, which diagnoses discovery and connection problems and suggests
fixes.
"""

from __future__ import annotations

import sys
import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..membership.membership_diagnostics import (
    DOCTOR_COMMAND,
    MembershipProblem,
    find_membership_problems,
)
from ..root_command import Command

if TYPE_CHECKING:
    from ...doctor.check_result import Check

FAILED_CHECKS: Final = {"error": "membership", "expiring": "membership", "remote-page": "page"}
"""The check that each kind of problem fails. Other kinds, such as a single inviter, only warn."""


@click.command(cls=Command)
@click.pass_context
def doctor(context: click.Context) -> None:
    """Diagnose network and system problems.

    This checks the interfaces, multicast, port, firewall, clock, disk and the connections to the
    other members without changing anything. The exit code is 5 if a check fails. A check that could
    not be made is marked with a question mark, and does not change the exit code.
    """
    import asyncio

    from ...doctor.checks import run_checks

    out = get_output()
    settings, failures = _collect_settings(out)
    with out.busy("checking …"):
        checks = [*failures, *asyncio.run(run_checks(out.home, **settings))]
    is_ok = all(check.is_ok for check in checks)
    out.print_result(
        {"is_ok": is_ok, "checks": [asdict(check) for check in checks]},
        *_format_checks(out, checks),
    )
    context.exit(Exit.OK if is_ok else Exit.UNREACHABLE)


def _collect_settings(out: CommandOutput) -> tuple[dict[str, Any], list[Check]]:
    """Load the settings that `chinwag doctor` needs, such as the port, interfaces and certificate
    validity.

    Return them as keyword arguments for `run_checks`, with a check for each configuration, identity
    or membership problem.
    """
    import msgspec

    from ...daemon.membership_warnings import warn_of_expiry
    from ...doctor.check_result import WARNING, Check
    from ...doctor.members import MemberTable
    from ...home.config import (
        DEFAULT_PORT,
        ConfigError,
        Home,
        NoPeerHere,
        load_config,
        load_identity,
    )

    home = Home(out.home)
    arguments: dict[str, Any] = {"port": DEFAULT_PORT}
    failures = []
    problems = []
    try:
        peer = load_config(home).peer
        arguments |= {
            "port": peer.port,
            "interfaces": peer.interfaces,
            "uses_mdns": "mdns" in peer.discovery,
        }
    except NoPeerHere:
        pass  # The home folder check reports this.
    except ConfigError as error:
        failures.append(Check("config", False, error.sentence, error.next or f"edit {home.config}"))
    try:
        identity = load_identity(home)
        arguments |= {
            "validity": (identity.certificate.not_before, identity.certificate.not_after),
            "tag": identity.tag,
        }
        expiring = warn_of_expiry(identity.certificate.not_after, time.time())
        if expiring is not None and not identity.may_invite:
            problems = [
                MembershipProblem(expiring.message, expiring.next, expiring.hint, expiring.kind)
            ]
    except NoPeerHere:
        pass
    except ConfigError as error:
        failures.append(Check("identity", False, error.sentence, error.next))
    try:
        control = Control.of(home.path)
        status = routes.STATUS.call(control, timeout_s=3.0)
        arguments |= {"daemon": status.pid, "port": status.port}
        # The regular checks report the problems whose suggested fix is to run this command.
        problems = [
            t for t in find_membership_problems(status, time.time()) if t.next != DOCTOR_COMMAND
        ]
        peers = routes.PEERS.call(control, timeout_s=3.0)
        arguments["members"] = msgspec.convert(unwrap_response(peers), MemberTable)
    except ControlError as error:
        # Without the daemon, only the certificate's expiry is known. One that hangs keeps its port.
        if error.exit == Exit.TIMEOUT:
            arguments["daemon"] = control.pid
            remedy = (
                f"wait if it is busy; otherwise, end process {control.pid} and run chinwag start"
            )
            failures.append(Check("daemon", False, error.sentence, remedy))
    for problem in problems:
        remedy = f"{problem.next} ({problem.hint})" if problem.hint else problem.next
        name = FAILED_CHECKS.get(problem.kind, WARNING)
        failures.append(Check(name, name == WARNING, problem.message, remedy))
    return arguments, failures


def _format_checks(out: CommandOutput, checks: list[Check]) -> list[str]:
    """Format one line per check, with the suggested fix below each failure."""
    from ...doctor.check_result import WARNING

    encoding = sys.stdout.encoding or "ascii"
    try:
        "✓✗".encode(encoding)
        good, bad = "✓", "✗"
    except UnicodeEncodeError:
        good, bad = "ok", "!!"
    lines = []
    for check in checks:
        is_warning = check.name == WARNING
        if is_warning:
            mark = out.bad("!")
        elif not check.is_ok:
            mark = out.bad(bad)
        elif not check.is_verified:
            mark = out.strong("?")
        else:
            mark = out.good(good)
        lines.append(f"{mark} {check.name}: {check.says}")
        has_passed = check.is_ok and check.is_verified and not is_warning
        if check.next and not has_passed:
            lines.append(f"    next: {out.settings.add_home_option(check.next)}")
    failed = sum(not check.is_ok for check in checks)
    unverified = [check.name for check in checks if not check.is_verified]
    if failed:
        lines.append(f"{failed} of {len(checks)} checks failed.")
    elif unverified:
        lines.append(f"No check failed, but these could not be completed: {', '.join(unverified)}.")
    elif any(check.name == WARNING for check in checks):
        lines.append("No check failed, but see the warning above.")
    else:
        lines.append("All checks passed.")
    return lines
