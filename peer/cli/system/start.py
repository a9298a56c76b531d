"""The `chinwag start`, `stop` and `reload` commands, which control the daemon process."""

from __future__ import annotations

import json
import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import LAUNCH_ID_VARIABLE, Control
from ...software_updates.installation import (
    DEVICE_FAULT_EXIT,
    LAUNCHED_VARIABLE,
    RESTART_EXIT,
    get_base_python,
)
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..errors import convert_expected_error
from ..root_command import Command, discard_unwritable_output, report_error

if TYPE_CHECKING:
    from ...home.config import Config, Home
    from ...schemas.responses import Status

START_TIMEOUT_S: Final = 30.0
"""Timeout for the daemon to start. It takes half a second on an idle computer, but longer on a
small device that is booting.
"""

STOP_TIMEOUT_S: Final = 15.0
"""Timeout for the daemon to exit. It normally takes under two seconds, but longer while a large
model is being written.
"""

DEVICE_FAULT_WAIT_S: Final = 20.0
"""Delay between starts while the device has a fault, under a launcher that has no delay of its
own.
"""


@click.command(cls=Command, short_help="Start the daemon, which finds peers and trains.")
@click.option("--background", is_flag=True, help="Run in the background.")
@click.option(
    "--until-stdin-closes",
    is_flag=True,
    hidden=True,
    help="Exit when the parent process closes standard input.",
)
@click.option(
    "--own-log",
    is_flag=True,
    hidden=True,
    help="Limit the size of daemon.log, to which the output is redirected.",
)
def start(background: bool, until_stdin_closes: bool, own_log: bool) -> None:
    """Start the daemon, which discovers peers, trains models with them and serves the other
    commands.

    In the foreground, it logs one line per event (a JSON object with --json) until you press
    Ctrl-C.
    """
    from ...home.config import Home, load_config
    from ...software_updates.device_faults import is_device_fault

    out = get_output()
    home = Home(out.home)
    config = load_config(home)
    running = Control.find(home.path)
    if running is not None:
        raise ControlError(
            f"The daemon is already running (process {running.pid}).", "chinwag status", Exit.FAILED
        )
    if background:
        _run_in_background(out, home, config)
        return
    try:
        _run_in_foreground(out, home, config, until_stdin_closes, own_log)
    except Exception as error:
        failure = convert_expected_error(error) or ControlError(repr(error), None, Exit.FAILED)
        is_launched = LAUNCHED_VARIABLE in os.environ
        if is_launched and failure.exit == Exit.FAILED and is_device_fault(error, home.path):
            raise click.exceptions.Exit(_report_device_fault(out, failure)) from None
        raise
    finally:
        discard_unwritable_output()


@click.command(cls=Command)
def stop() -> None:
    """Stop the daemon and wait for it to exit. Its state is saved for the next start."""
    out = get_output()
    control = Control.of(out.home)
    stop_daemon(control)
    out.print_result({"stopped": True, "pid": control.pid}, "Stopped.")


@click.command(cls=Command)
def reload() -> None:
    """Reload config.toml.

    If the new settings cannot be applied, the daemon keeps the previous ones. Changes to data and
    task settings are detected automatically. Rows that were appended to a large table and wait for
    more are read now.
    """
    out = get_output()
    answer = routes.RELOAD.call(Control.of(out.home))
    message = "Nothing under [peer] in config.toml has changed."
    if answer.changed:
        message = "The daemon applied the new settings."
    out.print_result(unwrap_response(answer), message)


def stop_daemon(control: Control) -> None:
    """Stop the daemon and wait for its process to exit. Raise ControlError on timeout."""
    routes.STOP.call(control)
    deadline = time.monotonic() + STOP_TIMEOUT_S
    while not has_exited(control.pid):
        if time.monotonic() > deadline:
            raise ControlError(
                f"The daemon (process {control.pid}) has not ended within {STOP_TIMEOUT_S:.0f} s.",
                "chinwag status",
                Exit.TIMEOUT,
            )
        time.sleep(0.02)


def _run_in_foreground(
    out: CommandOutput, home: Home, config: Config, until_stdin_closes: bool, own_log: bool
) -> None:
    from ...daemon.startup import permanent_imports, single_blas_thread

    with permanent_imports(), single_blas_thread():
        import asyncio
        import logging

        from ...daemon.logs import configure_logging
        from ...peer_process import create_daemon
        from ...worker.free_memory import share_heap_between_threads

    share_heap_between_threads()
    if out.settings.verbosity:
        level = logging.DEBUG
    elif out.settings.is_quiet:
        level = logging.WARNING
    else:
        level = logging.INFO
    configure_logging(is_json=out.is_json, level=level, file=home.log if own_log else None)
    out.print_info(*_format_banner(out, home, config))
    sys.stdout.flush()

    async def serve() -> None:
        # The daemon must be constructed inside its event loop.
        await create_daemon(home, config, stop_with_stdin=until_stdin_closes).run()

    asyncio.run(serve())


def _report_device_fault(out: CommandOutput, failure: ControlError) -> int:
    """Print a fault of the device, and return an exit code that the launcher counts as no crash.

    Installed launchers are never updated. The first revision knows only `RESTART_EXIT`, after which
    it starts the daemon at once, so the daemon itself waits.
    """
    import asyncio

    from ...daemon.stop_signals import wait_for_stop

    if os.environ[LAUNCHED_VARIABLE] != "1":
        report_error(failure, out.settings)
        return DEVICE_FAULT_EXIT
    sentence = f"{failure.sentence} The daemon tries again every {DEVICE_FAULT_WAIT_S:g} s."
    report_error(ControlError(sentence, failure.next, RESTART_EXIT), out.settings)
    is_stopped = asyncio.run(wait_for_stop(DEVICE_FAULT_WAIT_S))
    return Exit.OK if is_stopped else RESTART_EXIT


def _format_banner(out: CommandOutput, home: Home, config: Config) -> list[str]:
    """Format the startup banner with the peer's identity, discovery interfaces and tasks."""
    from protocol.cards.tasks import open_task
    from protocol.membership.identity import format_short_id

    from ...discovery.interfaces import choose_interfaces, read_interfaces
    from ...home.config import load_identity
    from ...home.store import read_saved

    identity = load_identity(home)
    if "mdns" in config.peer.discovery:
        used = [
            c for c in choose_interfaces(read_interfaces(), config.peer.interfaces) if c.is_used
        ]
    else:
        used = []
    where = (
        ", ".join(f"{c.interface.name} {c.networks[0].ip}" for c in used)
        or "no interface (see: chinwag doctor)"
    )
    tasks = [
        f"{open_task(stored.card)[1].name} ({stored.decision})"
        for stored in read_saved(home.path).tasks.values()
    ]
    if "mdns" in config.peer.discovery:
        discovery = f"looks for peers on: {where}"
    else:
        discovery = f"mDNS is off; dials {', '.join(config.peer.static) or 'nobody'}"
    return [
        f"{out.strong(config.peer.name)}  {format_short_id(identity.peer)}   home {home.path}",
        f"  {discovery}",
        f"  tasks: {', '.join(tasks) or 'none yet'}",
        *(f"  {line}" for line in _describe_interface_problems(config)),
        out.faint(
            f"  Ctrl-C stops it; in another terminal: {out.settings.add_home_option('chinwag status')}"
        ),
    ]


def _describe_interface_problems(config: Config) -> list[str]:
    """Describe each interface problem that makes this device unreachable, with its fix."""
    from ...discovery.interfaces import choose_interfaces, read_interfaces
    from ...doctor.network import check_interfaces

    failed = [
        check
        for check in check_interfaces(
            choose_interfaces(read_interfaces(), config.peer.interfaces), []
        )
        if not check.is_ok
    ]
    return [f"{check.says} To fix it, {check.next}." for check in failed]


def _run_in_background(out: CommandOutput, home: Home, config: Config) -> None:
    status = launch(out, home)
    result = {
        "pid": status.pid,
        "log": str(home.log),
        "name": status.name,
        "addresses": status.addresses,
    }
    where = ", ".join(status.addresses) or "no address"
    out.print_result(
        result,
        f"{out.strong(status.name)} runs in the background at {where} (process {status.pid}).",
    )
    warnings = [f"warning: {warning.message}" for warning in status.device_warnings or ()]
    out.print_info(*_describe_interface_problems(config), *warnings, f"Its log: {home.log}")
    out.next("chinwag status", f"{out.settings.add_home_option('chinwag stop')} stops it")


def ensure_daemon(out: CommandOutput, home: Home) -> Control:
    """Return a client of the peer's daemon, which is started in the background if it is not
    running.
    """
    control = Control.find(home.path)
    if control is not None:
        return control
    launch(out, home)
    out.print_info("Started the daemon.")
    return Control.of(home.path)


def launch(out: CommandOutput, home: Home) -> Status:
    """Start the daemon in the background and return its status. Raise ControlError if it exits or
    does not respond.
    """
    import secrets
    import subprocess

    from ...client import subprocesses
    from ...home.atomic_files import inherit_owner

    log = home.log
    argv = subprocesses.command_line(
        "chinwag",
        "--home",
        str(home.path),
        "start",
        "--json",
        "--own-log",
        *["-v"] * out.settings.verbosity,
    )
    launch_id = secrets.token_hex(8)
    environment = subprocesses.environment(**{LAUNCH_ID_VARIABLE: launch_id})
    if sys.executable != get_base_python():
        # An update must not put itself on PYTHONPATH. The launcher would pass that on to the base
        # installation, which would then import the update even after a rollback.
        environment = os.environ | {LAUNCH_ID_VARIABLE: launch_id}
    with log.open("ab") as file:
        inherit_owner(log, home.path)
        log_offset = file.tell()
        process = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            env=environment,
            **subprocesses.detach_options(),
        )
    with out.busy("starting …"):
        return _wait_for_start(process, launch_id, home, log, log_offset)


def _wait_for_start(process: Any, launch_id: str, home: Home, log: Path, log_offset: int) -> Status:
    """Wait for a newly spawned daemon to respond, and return its status. Raise ControlError if it
    exits or times out.

    `launch_id` is a random token that distinguishes this daemon from any other that uses the same
    home folder.
    """
    deadline = time.monotonic() + START_TIMEOUT_S
    while True:
        code = process.poll()
        failure = _read_startup_error(log, log_offset, code)
        if failure.exit == RESTART_EXIT:  # The daemon waits for a fault of the device to clear.
            raise ControlError(failure.sentence, failure.next, Exit.FAILED)
        if code is not None:
            raise failure
        try:
            control = Control.of(home.path)
            if control.mark == launch_id:
                return routes.STATUS.call(control, timeout_s=5.0)
        except ControlError:
            pass
        if time.monotonic() > deadline:
            raise ControlError(
                f"The daemon did not respond within {START_TIMEOUT_S:.0f} s. See {log}.",
                "chinwag doctor",
                Exit.TIMEOUT,
            )
        time.sleep(0.05)


def _read_startup_error(log: Path, log_offset: int, code: int | None) -> ControlError:
    """Build an error from the last line that a failed daemon logged after `log_offset`."""
    with log.open("rb") as file:
        # it may have been emptied since
        file.seek(log_offset if log_offset <= log.stat().st_size else 0)
        lines = file.read().decode("utf-8", "replace").strip().splitlines() or ["its log is empty."]
    try:
        entry = json.loads(lines[-1])
        return ControlError(entry["error"], entry.get("next"), entry["exit"])
    except ValueError, KeyError, TypeError:
        return ControlError(
            f"The daemon exited during startup (exit code {code}): {lines[-1][:300]}",
            f"see {log}",
            Exit.FAILED,
        )


def has_exited(pid: int) -> bool:
    """Return True if the process has exited. A zombie counts as exited, because it holds no
    resources.
    """
    if sys.platform == "win32":
        import ctypes

        # SYNCHRONIZE; os.kill(pid, 0) would end it here
        handle = ctypes.windll.kernel32.OpenProcess(0x00100000, False, pid)
        if not handle:
            return True
        try:
            return bool(ctypes.windll.kernel32.WaitForSingleObject(handle, 0) == 0)
        finally:
            ctypes.windll.kernel32.CloseHandle(handle)
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    except PermissionError:
        return False
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError, IndexError:
        return False
