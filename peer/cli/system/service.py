"""The `chinwag service` commands, which install the daemon as a service that starts at boot and
restarts after a crash.
"""

from __future__ import annotations

import shlex
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from ...client import routes
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ...text.user_messages import NO_PEER
from ..root_command import Group
from .start import START_TIMEOUT_S, stop_daemon

if TYPE_CHECKING:
    from ...schemas.responses import Status
    from ...service.service_definition import ServicePlan

UNUSABLE_FOLDER_ERRORS: Final = (OSError, RuntimeError)
"""The errors for an account whose home folder is unreadable or, from `Path.home`, unknown."""

system_option = click.option(
    "--system",
    "is_system",
    is_flag=True,
    help="Use a system-wide service, which requires an administrator and runs with tighter restrictions.",
)


@click.group(cls=Group, short_help="Run the daemon as a system service.")
def service() -> None:
    """Manage a service that starts the daemon at boot and restarts it after a crash."""


@service.command()
@system_option
def install(is_system: bool) -> None:
    """Install and start the service. It replaces a daemon that is already running."""
    out = get_output()
    installation = install_service(out, is_system=is_system)
    out.print_result(installation.result, *installation.lines)
    out.next(installation.next, installation.hint)


class Installation(NamedTuple):
    """The outcome of installing the service, as JSON values and as text, with the command to
    suggest next.
    """

    result: dict[str, Any]
    lines: list[str]
    next: str
    hint: str


def install_service(
    out: CommandOutput, *, is_system: bool, keeps_current: bool = False
) -> Installation:
    """Write the service's definition, and start it if the service manager is running. With
    `keeps_current`, an enabled service with that definition is not restarted. Raises ControlError.
    """
    from ...home.config import Home, load_identity
    from ...service import install as installer
    from ...service.access_check import check_access

    out.load_config()
    load_identity(Home(out.home))
    plan = _build_plan(out, is_system)
    installer.read_service_file(plan)
    other = _build_plan(out, not is_system)
    if other.file != plan.file and installer.has_service_file(other):
        sentence = f"{other.system} starts this peer already, as {other.file} says."
        raise ControlError(sentence, _format_command("uninstall", not is_system), Exit.REFUSED)
    _check_permissions(out, plan, is_system)
    is_current = plan.file.exists() and plan.file.read_bytes() == plan.text.encode(plan.encoding)
    installer.write(plan)
    result: dict[str, Any] = {
        "system": plan.system,
        "file": str(plan.file),
        "is_on": plan.is_manager_running,
    }
    if not plan.is_manager_running:
        line = " && ".join(
            shlex.join(argv) for argv in (*plan.enable_commands, plan.linger_command) if argv
        )
        problem = (
            f"{plan.file} is written, but {plan.system} does not run here, so nothing is started."
        )
        return Installation(result | {"next": line}, [problem], line, f"where {plan.system} runs")
    if keeps_current and is_current and installer.is_service_enabled(plan):
        return Installation(result, ["It starts with the computer."], "chinwag service show", "")
    with out.busy("starting …"):
        if installer.is_service_enabled(plan):
            installer.disable_service(plan)
        if (running := Control.find(out.home)) is not None:
            stop_daemon(running)
        installer.enable_service(plan)
        status = _wait_for_start(out, plan)
    where = ", ".join(status.addresses) or "no address"
    warnings: list[str] = []
    if sys.platform in ("darwin", "win32"):
        with out.busy("checking that the service reaches its peers and data …"):
            warnings = check_access(Control.of(out.home))
        result["warnings"] = warnings
    result |= {"pid": status.pid, "name": status.name, "addresses": status.addresses}
    lines = [
        f"{out.strong(status.name)} runs at {where}, and starts with the computer from now on."
    ]
    lines += [f"{out.bad('warning')}: {warning}" for warning in warnings]
    return Installation(
        result, lines, "chinwag service show", "chinwag service uninstall undoes it"
    )


@service.command()
@system_option
def uninstall(is_system: bool) -> None:
    """Stop and remove the service. The peer's data is kept."""
    from ...service import install as installer

    out = get_output()
    plan = _build_plan(out, is_system)
    was_installed = installer.read_service_file(plan) is not None
    if was_installed:
        _check_permissions(out, plan, is_system)
        if installer.is_service_enabled(plan):
            installer.disable_service(plan)
            # Deleting a Windows scheduled task does not end its process.
            if (running := Control.find(out.home)) is not None:
                stop_daemon(running)
        plan.file.unlink()
    result = {"system": plan.system, "file": str(plan.file), "removed": was_installed}
    if was_installed:
        out.print_result(result, f"{plan.system} no longer starts this peer. Deleted {plan.file}.")
        out.next("chinwag start", "runs it until you stop it")
    else:
        out.print_result(result, f"Nothing to uninstall: {plan.file} does not exist.")
        if installer.has_service_file(_build_plan(out, not is_system)):
            out.next(_format_command("uninstall", not is_system))


@service.command()
@system_option
def show(is_system: bool) -> None:
    """Show the service definition and status.

    If the service is not installed, show the definition that would be written.
    """
    from ...service import install as installer

    out = get_output()
    plan = _build_plan(out, is_system)
    text, running = installer.read_service_file(plan), Control.find(out.home)
    is_on = text is not None and installer.is_service_enabled(plan)
    result = {
        "system": plan.system,
        "file": str(plan.file),
        "is_installed": text is not None,
        "is_current": text == plan.text,
        "is_on": is_on,
        "pid": running.pid if running else None,
        "text": plan.text if text is None else text,
    }
    state = f"It is running (process {running.pid})." if running else "It is not running."
    if text is None:
        out.print_result(
            result,
            f"Nothing starts this peer with the computer. {state} This would be {plan.file}:",
            "",
            plan.text,
        )
        is_other = installer.has_service_file(_build_plan(out, not is_system))
        if is_other:
            out.next(_format_command("show", not is_system))
        else:
            out.next(_format_command("install", is_system))
        return
    starts = f"{plan.system} {'starts' if is_on else 'does not start'} this peer with the computer. {state} {plan.file} says:"
    out.print_result(result, starts, "", text)
    if text != plan.text or not is_on:
        out.next(_format_command("install", is_system), "rewrites and enables the service")
    else:
        out.next(plan.status_command)


def starts_at_boot(out: CommandOutput) -> bool:
    """Return True if a service of the user or of the system starts this peer."""
    from ...service import install as installer

    for is_system in (False, True):
        with suppress(*UNUSABLE_FOLDER_ERRORS):
            plan = _build_plan(out, is_system)
            if installer.has_service_file(plan):
                return True
    return False


def can_start_at_boot(out: CommandOutput) -> bool:
    """Return True if this peer has no service yet, and its user can install one that runs."""
    from ...service import install as installer

    try:
        plan = _build_plan(out, is_system=False)
        is_possible = plan.is_manager_running and installer.may_write(plan)
    except UNUSABLE_FOLDER_ERRORS:
        return False
    return is_possible and not starts_at_boot(out)


def _format_command(verb: str, is_system: bool) -> str:
    return f"chinwag service {verb}{' --system' if is_system else ''}"


def _build_plan(out: CommandOutput, is_system: bool) -> ServicePlan:
    from ...service import install as installer

    if not out.home.is_dir():
        raise ControlError(NO_PEER.format(home=out.home), "chinwag init", Exit.USAGE)
    return installer.build_service_plan(out.home, is_system=is_system)


def _check_permissions(out: CommandOutput, plan: ServicePlan, is_system: bool) -> None:
    """Raise ControlError if the service file is not writable.

    The error includes a complete sudo command, because the administrator has a different PATH and
    home folder.
    """
    from ...service import install as installer

    if not installer.may_write(plan):
        verb = click.get_current_context().info_name or ""
        argv = (
            "sudo",
            sys.executable,
            "-m",
            "chinwag",
            "--home",
            str(out.home),
            "service",
            verb,
            *["--system"] * is_system,
        )
        raise ControlError(
            f"Only an administrator may change {plan.file}.", shlex.join(argv), Exit.REFUSED
        )


def _wait_for_start(out: CommandOutput, plan: ServicePlan) -> Status:
    """Wait for the newly started service to respond and return its status. Raise ControlError on
    timeout.
    """
    deadline = time.monotonic() + START_TIMEOUT_S
    while (running := Control.find(out.home)) is None:
        if time.monotonic() > deadline:
            raise ControlError(
                f"{plan.system} started the service, but the daemon did not respond within {START_TIMEOUT_S:.0f} s.",
                plan.remedy,
                Exit.TIMEOUT,
            )
        time.sleep(0.1)
    return routes.STATUS.call(running)
