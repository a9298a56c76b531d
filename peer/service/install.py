"""Installation and control of the daemon as a service under systemd, launchd or the Windows Task
Scheduler.
"""

from __future__ import annotations

import getpass
import os
import shlex
import subprocess
import sys
from pathlib import Path

from ..home.atomic_files import write_atomic
from ..software_updates.installation import Installation
from ..text.errors import ControlError, Exit
from . import launchd, systemd, windows
from .service_definition import Argv, ServicePlan, ServiceTarget


def build_service_plan(home: Path, *, is_system: bool) -> ServicePlan:
    """Return the service file and management commands that run the peer in `home` under this
    platform's service manager.

    `is_system` selects a system-wide service instead of a per-user one. On Windows, the service is
    always system-wide.
    """
    updates = Installation(home).path
    owner = _find_owner(home)
    # A service gets none of the shell's variables, so it uses the default folder. The path stays
    # relative if the account has no home directory.
    cache = Path(os.path.expanduser(f"~{owner}/.cache/huggingface"))
    peer = ServiceTarget(
        home,
        owner,
        updates=updates if updates.is_dir() else None,
        model_cache=cache if cache.is_absolute() else None,
    )
    if sys.platform == "win32":
        return windows.build_system_plan(peer)
    if sys.platform == "darwin":
        if is_system:
            return launchd.build_system_plan(peer)
        return launchd.build_user_plan(peer, os.getuid())
    return systemd.build_system_plan(peer) if is_system else systemd.build_user_plan(peer)


def read_service_file(plan: ServicePlan) -> str | None:
    """Return the text of the installed service file, or None if there is none. Raise ControlError
    if it belongs to another peer.
    """
    text = _read_text(plan)
    if text is not None and plan.home not in text:
        remedy = "chinwag --home THAT_FOLDER service uninstall, then retry"
        raise ControlError(
            f"{plan.file} starts another peer with a different home folder.", remedy, Exit.REFUSED
        )
    return text


def has_service_file(plan: ServicePlan) -> bool:
    """Return whether a service file exists for this peer."""
    return plan.home in (_read_text(plan) or "")


def may_write(plan: ServicePlan) -> bool:
    """Return whether the current user may create and delete the service file."""
    return os.access(next(folder for folder in plan.file.parents if folder.is_dir()), os.W_OK)


def write(plan: ServicePlan) -> None:
    """Write the service file atomically, creating its folder if needed."""
    plan.file.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(plan.file, plan.text.encode(plan.encoding), 0o644)


def is_service_enabled(plan: ServicePlan) -> bool:
    """Return whether the service manager starts this peer automatically."""
    return plan.is_manager_running and _run(plan.query_command).returncode == 0


def enable_service(plan: ServicePlan) -> None:
    """Start the service now and enable it at boot. Raise ControlError with the service manager's
    message on failure.
    """
    for argv in plan.enable_commands:
        _run_checked(argv, plan.remedy)
    if plan.linger_command and (result := _run(plan.linger_command)).returncode:
        message = (
            f"The service is running, but will stop when you log out: {_format_failure(result)}"
        )
        raise ControlError(message, f"sudo {shlex.join(plan.linger_command)}", Exit.FAILED)


def disable_service(plan: ServicePlan) -> None:
    """Stop and disable the service. Raise ControlError with the service manager's message on
    failure.
    """
    for argv in plan.disable_commands:
        _run_checked(argv, plan.remedy)


def _read_text(plan: ServicePlan) -> str | None:
    try:
        return plan.file.read_bytes().decode(plan.encoding, "replace")
    except FileNotFoundError:
        return None


def _run_checked(argv: Argv, remedy: str) -> None:
    result = _run(argv)
    if result.returncode:
        raise ControlError(f"{shlex.join(argv)}: {_format_failure(result)}", remedy, Exit.FAILED)


def _run(argv: Argv) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    except FileNotFoundError:
        return subprocess.CompletedProcess(argv, 127, "", f"command not found: {argv[0]}")


def _format_failure(result: subprocess.CompletedProcess[str]) -> str:
    """Format a failed command's output as one line that ends with a period."""
    output = " ".join((result.stderr or result.stdout).split()) or f"exit code {result.returncode}"
    return f"{output.rstrip('.')}."


def _find_owner(home: Path) -> str:
    """Return the account that owns the home folder, even under sudo. On Windows, return the current
    user.
    """
    if sys.platform == "win32":
        return f"{os.environ.get('USERDOMAIN', '.')}\\{getpass.getuser()}"
    try:
        return home.owner()
    except KeyError:  # Accounts in containers often have a uid but no name.
        return str(home.stat().st_uid)
