"""The `chinwag update` commands, with which the owner pins a release key and installs signed
releases.
"""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...local_api.api_client import Control
from ...software_updates.installation import (
    Installation,
    Trust,
    UpdateError,
    build_launcher_command,
    is_externally_managed,
)
from ...terminal.output import CommandOutput, format_time, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Group, yes_option

if TYPE_CHECKING:
    from ...schemas.responses import Status


CONSENT: Final = "The holder of this key can publish code that runs under your account and can read this device's data."

SWITCH_TIMEOUT_S: Final = 1000.0
"""Time to wait for a switch: five minutes each for a running aggregation and for the two halves of
probation, plus a restart.
"""


def parse_fingerprint(text: str) -> str:
    """Normalize a key fingerprint, which may contain spaces or colons. Raises a usage error if it
    is incomplete.
    """
    if not re.fullmatch("[0-9a-f]{64}", digits := re.sub(r"[\s:]", "", text).lower()):
        raise click.UsageError(
            "A fingerprint has 64 hexadecimal digits, as printed by chinwag release keygen."
        )
    return digits


@click.group(cls=Group, short_help="Install signed releases.")
def update() -> None:
    """Install signed releases from a file or from neighbours. Updates are off until you pin a
    release key.
    """


@update.command()
@click.argument("fingerprint")
@click.option(
    "--auto",
    is_flag=True,
    help="Install releases without asking, at a random time within a day of their arrival.",
)
@click.option(
    "--all-platforms",
    is_flag=True,
    help="Also keep the wheels of other platforms and extras, to pass them on.",
)
@click.option(
    "--metered", is_flag=True, help="Also transfer wheels over metered networks and relays."
)
@yes_option
def trust(fingerprint: str, auto: bool, all_platforms: bool, metered: bool, is_sure: bool) -> None:
    """Pin a publisher's release key. Get its FINGERPRINT from the publisher, through a channel that
    you trust.
    """
    from ...home.config import Home, load_identity
    from ...service.install import build_service_plan, has_service_file

    out, root = get_output(), parse_fingerprint(fingerprint)
    identity = load_identity(Home(out.home))
    if root in (identity.peer.hex(), identity.network.hex()):
        raise ControlError(
            "This is a key of the network. Releases need a separate key.",
            "chinwag release keygen FILE",
            Exit.REFUSED,
        )
    if auto:
        policy = "Releases are installed without asking."
    else:
        policy = "Each installation needs your confirmation."
    _confirm(out, f"{CONSENT} {policy}", "Pin this key?", is_sure)
    installation = Installation(out.home)
    installation.delete("request")
    installation.write("trust", Trust(root, auto, all_platforms, metered))
    _print_status(out)
    if is_externally_managed() or ((running := _fetch_status(out)) and _is_launched(running)):
        return
    services = [
        is_system
        for is_system in (False, True)
        if has_service_file(build_service_plan(out.home, is_system=is_system))
    ]
    if services:
        out.next(
            "chinwag service install" + " --system" * services[0],
            "once, so that the service can switch versions",
        )
    elif running is not None:
        out.next("chinwag stop", "and start the daemon again, so that it can switch versions")


@update.command("import")
@click.argument("bundle", type=click.Path(exists=True, dir_okay=False, path_type=Path))
def import_command(bundle: Path) -> None:
    """Verify a release bundle and offer it to the neighbours that pinned the same key."""
    from ...software_updates.bundles import import_bundle
    from ...software_updates.cache import ReleaseCache

    out = get_output()
    import_bundle(ReleaseCache(Installation(out.home)), bundle)
    _print_status(out)


@update.command()
@click.option(
    "--drop-extras",
    is_flag=True,
    help="Install the release even if it lacks extras or model packages that are installed now.",
)
@yes_option
def apply(drop_extras: bool, is_sure: bool) -> None:
    """Install the newest release beside the running version, and switch to it if it passes
    probation.
    """
    from ...software_updates.environments import check_installable, stage_release
    from ...software_updates.status import describe_updates
    from ...software_updates.subprocesses import run_checked

    out = get_output()
    installation = Installation(out.home)
    if describe_updates(installation)["state"] == "current":
        return _print_status(out)
    version = check_installable(installation, drops_extras=drop_extras)
    if (running := _fetch_status(out)) is not None and not _is_launched(running):
        problem = "The daemon was started before the key was pinned, so it cannot switch versions."
        raise ControlError(
            problem, "stop or restart the daemon, then run the command again", Exit.REFUSED
        )
    _confirm(
        out,
        f"Chinwag {version} will replace the active version. Data, consent decisions and models are kept.",
        "Install it?",
        is_sure,
    )
    with out.busy(f"installing Chinwag {version} …"):
        stage_release(installation, version)
    with out.busy("testing it on a copy of this peer …"):
        if running is None:
            run_checked("The launcher", build_launcher_command(out.home), SWITCH_TIMEOUT_S)
        else:
            _wait_for_switch(out, installation)
    if installation.read("request"):
        postponed = describe_updates(installation)
        raise ControlError(postponed["message"], postponed["next"], Exit.FAILED)
    if (selection := installation.load_selection()).current != version:
        reason = selection.failures.get(version, "the switch was cancelled")
        raise ControlError(
            f"Chinwag {version} was rolled back: {reason}. No data was lost.",
            "report this to the publisher",
            Exit.FAILED,
        )
    out.print_result({"state": "current", "version": version}, f"Chinwag {version} is active.")


@update.command()
def status() -> None:
    """Show the active version, the pinned key and the newest release."""
    _print_status(get_output())


@update.command()
def off() -> None:
    """Unpin the release key. The active version stays in use."""
    out = get_output()
    for name in ("trust", "request"):
        Installation(out.home).delete(name)
    _print_status(out)


@update.command("reset-clock")
def reset_clock() -> None:
    """Forget the latest clock reading, after a clock that ran ahead made releases look expired."""
    out = get_output()
    Installation(out.home).delete("clock")
    _print_status(out)


def _print_status(out: CommandOutput) -> None:
    from ...software_updates.status import describe_updates

    status = describe_updates(Installation(out.home))
    lines = ["Chinwag {version} on {platform}, Python {python}".format(**status)]
    if status["root"]:
        lines += [
            f"  release key   {status['root']}",
            f"  installation  {'automatic' if status['is_automatic'] else 'on request'}",
        ]
    if status["install_at"]:
        lines[-1] += f", from {format_time(status['install_at'])}"
    if status["release"]:
        lines.append(
            f"  newest        {status['release']}, valid until {format_time(status['expires'])}"
        )
    out.print_result(status, *lines, status["message"])
    out.next(status["next"])


def _confirm(out: CommandOutput, consequence: str, question: str, is_sure: bool) -> None:
    if not is_sure and not out.is_terminal:
        raise ControlError(
            f"{consequence} Confirm with --yes.", out.settings.extend_command("--yes"), Exit.USAGE
        )
    if is_sure:
        out.note(consequence)
    else:
        click.confirm(f"{consequence}\n{question}", abort=True, err=True)


def _fetch_status(out: CommandOutput) -> Status | None:
    """Return the daemon's status, or None if the daemon does not respond."""
    try:
        return routes.STATUS.call(Control.of(out.home))
    except ControlError:
        return None


def _is_launched(status: Status) -> bool:
    """Return True if the daemon can restart itself into another version."""
    return bool(status.updates and status.updates.is_launched)


def _wait_for_switch(out: CommandOutput, installation: Installation) -> None:
    deadline = time.monotonic() + SWITCH_TIMEOUT_S
    while _is_switch_pending(installation) or _fetch_status(out) is None:
        if time.monotonic() > deadline or not _is_launcher_running(installation):
            raise ControlError(
                "The daemon has not come back. The switch continues at its next start.",
                "chinwag start",
                Exit.TIMEOUT,
            )
        time.sleep(0.5)


def _is_switch_pending(installation: Installation) -> bool:
    request = installation.read("request")
    return bool(request) and "postponed_at" not in request


def _is_launcher_running(installation: Installation) -> bool:
    try:
        with installation.lock("launcher", wait_s=0):
            return False
    except UpdateError:
        return True
