"""The `chinwag setup` command, which initializes and starts a device and joins a network in one
step.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.sources import is_empty_feed
from ...client.standing_grants import GrantLimits
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..consent.standing_consent import use_option
from ..datasets.options import select_sheet, sheet_option
from ..duration_option import DurationOption
from ..root_command import Command, yes_option
from ..system.service import install_service, starts_at_boot
from ..system.start import ensure_daemon
from .commands import at_option, format_membership, format_verification_words, format_wait
from .departures import warn_of_departures
from .init import (
    ask_for_update_policy,
    data_option,
    initialize,
    name_option,
    needs_update_policy,
    target_option,
    updates_option,
)
from .inviter_consent import (
    allow_inviter,
    allow_option,
    check_consent_options,
    exact_answers_option,
    format_grant,
    trees_option,
)
from .invites import describe_invite
from .setup_command import format_setup_command
from .setup_questions import (
    ask_for_device_count,
    confirm_own_devices,
    rename_device,
    suggest_distinct_name,
    wants_start_at_boot,
)

if TYPE_CHECKING:
    from protocol.membership.joining import Invite

    from ...web.routes.devices import Joined
    from ...web.routes.invites import Invited


DEFAULT_TTL_S: Final = 86_400
"""Default lifetime of the invite in seconds, which leaves a day to visit the devices."""

UNREACHABLE_PATIENCE_S: Final = 30.0
"""Seconds for which an inviter may be out of reach, because a fleet often starts all at once."""

FIRST_READING_TIMEOUT_S: Final = 600.0
"""Seconds to wait for a new feed's first reading. This is twice the default reporting period of a
Tasmota sensor.
"""

SETTING_FILES: Final = ("config.toml", "control.json", "datasets.json", "own-devices")
"""The files that show whether a setup has changed the device, or has started its daemon."""


@click.command(cls=Command, short_help="Initialize, start and join in one step.")
@click.argument("link", nargs=-1)
@at_option
@data_option
@target_option
@sheet_option
@click.option(
    "--map",
    "entries",
    metavar="THEIRS=OURS",
    multiple=True,
    help="Save a mapping entry for --data, as in `chinwag data map`.",
)
@name_option
@click.option(
    "--mine",
    "is_mine",
    is_flag=True,
    help="All these devices are mine: they may learn everything about each other, accept the inviter's tasks and add devices.",
)
@updates_option
@allow_option
@trees_option
@exact_answers_option
@click.option(
    "--exact-times",
    is_flag=True,
    help="With --exact-answers, also accept studies that show exact event times.",
)
@use_option
@click.option(
    "--service",
    "is_service",
    is_flag=True,
    help="Also start the daemon at every boot, like `chinwag service install`.",
)
@click.option(
    "--devices",
    type=click.IntRange(1),
    help="Without LINK: invite this many devices, and print their command.",
)
@click.option(
    "--ttl",
    type=DurationOption(),
    help="With --devices: time until the invite expires (default: 1d).",
)
@yes_option
def setup(
    link: tuple[str, ...],
    at: tuple[str, ...],
    source: str | None,
    target: str | None,
    sheet: str | None,
    entries: tuple[str, ...],
    name: str | None,
    is_mine: bool,
    updates: str | None,
    allow: bool,
    trees: bool,
    exact_answers: bool,
    exact_times: bool,
    use: str | None,
    is_service: bool,
    devices: int | None,
    ttl: int | None,
    is_sure: bool,
) -> None:
    """Initialize this device, start its daemon and join the network of an invite LINK.

    Without LINK, the device founds a network, and the consent options only enter the command that
    --devices prints for the others. If --data names a new feed, the command waits for its first
    reading. It can be repeated: steps that are done already are skipped, and --devices prints the
    same link while that is open.

    \b
    Example:
      first$   chinwag setup --data log.csv --mine --devices 19
      others$  chinwag setup chinwag:… --data log.csv --mine
    """
    from ...home.config import Home
    from ...home.datasets import DatasetRegistry
    from ...home.own_devices import UPDATES, record_own_devices
    from ...links.join_client import parse_inviter_addresses, parse_link
    from ...tabular.profiling.column_profile import MAP_COMMAND

    out = get_output()
    if link and devices is not None:
        raise click.UsageError("--devices applies only to the first device, which has no LINK.")
    if at and not link:
        raise click.UsageError("--at needs LINK.")
    if ttl is not None and devices is None:
        raise click.UsageError("--ttl needs --devices.")
    if allow and not link and devices is None:
        raise click.UsageError("--allow needs LINK, or --devices.")
    if entries and source is None:
        raise click.UsageError("--map needs --data.")
    if not all("=" in entry for entry in entries):
        raise click.UsageError("--map takes THEIRS=OURS or COLUMN:CELL=VALUE.")
    if is_mine and updates not in (None, UPDATES):
        raise click.UsageError(f"--mine contradicts --updates {updates}.")
    limits = GrantLimits(trees=trees, exact_answers=exact_answers, exact_times=exact_times, use=use)
    will_ask = allow and bool(link) and not is_sure
    check_consent_options(out, limits, allow=allow or is_mine, will_ask=will_ask)
    text = "".join(link)  # A terminal or mail client may have wrapped the link.
    invite = parse_link(text, "join") if link else None
    if invite is not None:
        parse_inviter_addresses(at, invite)
    is_prompted = out.is_terminal and not is_sure
    if is_mine:
        _check_environment()
    elif updates is None and not allow and is_prompted and needs_update_policy(out):
        updates = ask_for_update_policy(out)
        is_mine = updates == UPDATES
    if use is not None and not ((allow or is_mine) and (link or devices or is_prompted)):
        raise click.UsageError("--use needs --mine or --allow, with LINK or --devices.")
    if (allow or is_mine) and link and source is None:
        _require_default_dataset(out, "--allow" if allow else "--mine")
    if is_mine:
        confirm_own_devices(out, is_sure=is_sure)
        updates = UPDATES
    if is_mine and is_prompted and not link and devices is None:
        devices = ask_for_device_count()

    before = _read_settings(out)
    if source is not None and is_empty_feed(out.home, DatasetRegistry(out.home).resolve(source)):
        initialize(out, None, None, name, updates)
        ensure_daemon(out, Home(out.home))
        _wait_for_first_reading(out, source)
    source = select_sheet(out, source, sheet)
    result, lines, remedy, data_lines = initialize(out, source, target, name, updates)
    for column in result["report"]["columns"] if result["report"] else ():
        del column["histogram"]
    is_changed = False
    if is_mine or (is_prompted and source is None):
        lines = data_lines
    elif invite is not None:
        del lines[0]  # It names an id that joining replaces.
    if invite is not None:
        # A joining device creates no task, so it answers a doubt here.
        lines = [line.replace(MAP_COMMAND, "repeat this command with --map") for line in lines]
    out.print_info(*lines)
    control = ensure_daemon(out, Home(out.home))
    routes.RELOAD.call(control)  # A daemon that was running already must adopt a new name.
    if entries:
        _save_mapping(out, control, entries)
    lines = []
    if invite is not None:
        result |= _join_once(out, control, text, invite, at)
        if result["has_joined"]:
            lines.append(format_membership(result["peer"]))
        else:
            lines.append("This device is a member of that network already.")
        lines += format_verification_words(result.get("words"))
    if is_mine:
        record_own_devices(Home(out.home))
    if (allow or is_mine) and invite is not None and invite.inviter.hex() != result["peer"]:
        grant = allow_inviter(
            out,
            control,
            invite.inviter.hex(),
            limits,
            is_sure=is_sure,
            is_mine=is_mine,
            is_agreed=not allow,
        )
        result["grant"] = unwrap_response(grant)
        is_changed = bool(grant.changed)
        lines.append(format_grant(grant))
    if result.get("has_joined") and name is None:
        lines += _distinguish_name(out, control, result, is_prompted=is_prompted)
    if not is_service and is_prompted:
        is_service = wants_start_at_boot(out)
    if not is_service and not starts_at_boot(out):
        lines.append("To start at boot: chinwag service install")
    if is_service:
        installation = install_service(out, is_system=False, keeps_current=True)
        result["service"] = installation.result
        if installation.result["is_on"]:
            lines += installation.lines
        else:
            lines.append(
                f"{out.bad('warning')}: The daemon runs now, but will not start at boot, because no service manager runs here."
            )
            remedy = remedy or installation.next
        control = ensure_daemon(out, Home(out.home))
    if devices is not None:
        request = {"ttl_s": DEFAULT_TTL_S if ttl is None else ttl, "devices": devices}
        if is_mine and routes.STATUS.call(control).membership.is_founder:
            request["may_invite"] = True
        response = routes.SETUP_INVITE.call(control, body=request)
        is_changed |= response.changed
        flags = {
            "--mine": is_mine,
            "--allow": allow,
            "--trees": trees,
            "--exact-answers": exact_answers,
            "--exact-times": exact_times,
        }
        flags |= {
            f"--use={use}": use is not None,
            "--service": is_service,
            "--yes": is_sure and (allow or is_mine),
        }
        chosen = [flag for flag, is_set in flags.items() if is_set]
        lines += _present_invite(out, result, response.invite, devices, chosen)
    result["changed"] = (
        is_changed or bool(result.get("has_joined")) or _read_settings(out) != before
    )
    out.print_result(result, *lines)
    if remedy or devices is None:
        out.next(remedy or "chinwag status")


def _read_settings(out: CommandOutput) -> tuple[list[bytes], bool]:
    """Return the content of the device's settings, and whether it starts at boot."""
    paths = [out.home / name for name in SETTING_FILES]
    is_peer = paths[0].exists()
    return [path.read_bytes() for path in paths if path.exists()], is_peer and starts_at_boot(out)


def _present_invite(
    out: CommandOutput,
    result: dict[str, Any],
    invite: Invited | None,
    devices: int,
    flags: list[str],
) -> list[str]:
    """Add an invite and the other devices' command to the `result`, and return their lines."""
    if invite is None:
        remedy = out.settings.add_home_option("chinwag invite")
        result |= {"invite": None, "command": None, "next": remedy}
        return [f"The invite of this setup is used up, withdrawn or expired. For another: {remedy}"]
    command = format_setup_command(out, invite.link, flags)
    shown = format_setup_command(out, invite.link, flags, is_portable=True)
    result |= {"invite": unwrap_response(invite), "command": command}
    lines = ["On each other device, with its own data, run:", "", f"  {shown}", ""]
    return lines + describe_invite(invite, devices)


def _distinguish_name(
    out: CommandOutput, control: Control, result: dict[str, Any], *, is_prompted: bool
) -> list[str]:
    """Rename a new member whose host name is taken, and return the lines that say so."""
    suggestion = suggest_distinct_name(control)
    if suggestion is None:
        return []
    warn_of_departures(out, control)
    result["name"] = rename_device(out, control, suggestion, asks=is_prompted)
    return [f"This device is called {out.strong(result['name'])}."]


def _check_environment() -> None:
    """Refuse --mine if the environment sets an update policy that would override it."""
    from ...home.default_updates import ENVIRONMENT_VARIABLE
    from ...home.own_devices import UPDATES

    policy = os.environ.get(ENVIRONMENT_VARIABLE)
    if policy and policy != UPDATES:
        raise click.UsageError(f"--mine contradicts {ENVIRONMENT_VARIABLE}={policy}.")


def _require_default_dataset(out: CommandOutput, option: str) -> None:
    """Refuse standing consent without data before joining, because the others' tasks would wait for
    a member that cannot accept them.
    """
    from ...home.config import NoPeerHere

    try:
        source = out.load_config().rows.source
    except NoPeerHere:
        source = None
    if source is None:
        raise click.UsageError(
            f"{option} needs --data, the file or dataset that the consent covers."
        )


def _save_mapping(out: CommandOutput, control: Control, entries: tuple[str, ...]) -> None:
    """Save mapping entries with the default dataset. This precedes standing consent, which would
    accept tasks without them.
    """

    mapping = dict(entry.rsplit("=", 1) for entry in entries)
    source = out.load_config().rows.source
    result = routes.ADD_DATASET.call(control, body={"source": source, "map": mapping})
    out.print_info(f"Saved the mapping {', '.join(entries)}.", *result.notes)


def _wait_for_first_reading(out: CommandOutput, name: str) -> None:
    """Wait until the running daemon has recorded a row of the feed `name`, whose columns are
    unknown until then.
    """
    from ...home.datasets import DatasetRegistry

    table = DatasetRegistry(out.home).resolve(name)
    deadline = time.monotonic() + FIRST_READING_TIMEOUT_S
    with out.busy(f"waiting for the first reading of {name} …"):
        while is_empty_feed(out.home, table):
            if time.monotonic() > deadline:
                problem = (
                    f"The feed of {name} has recorded no reading yet, so the setup is incomplete."
                )
                raise ControlError(
                    problem,
                    "chinwag status   shows the feed's state; then repeat this command",
                    Exit.TIMEOUT,
                )
            time.sleep(0.2)


def _join_patiently(control: Control, request: dict[str, Any]) -> Joined:
    """Join a network, and wait a while for an inviter that cannot be reached yet."""
    deadline = time.monotonic() + UNREACHABLE_PATIENCE_S
    while True:
        try:
            return routes.JOIN.call(control, body=request)
        except ControlError as error:
            if error.exit != Exit.UNREACHABLE or time.monotonic() > deadline:
                raise
        time.sleep(1.0)


def _await_confirmation(out: CommandOutput, control: Control) -> str:
    """Wait until the daemon has joined, and return the network's id. Raises ControlError."""
    with out.busy("waiting for the inviter's owner to run: chinwag admit"):
        while True:
            status = routes.STATUS.call(control)
            if not status.joining:
                return status.network
            if status.joining.refusal:
                raise ControlError(status.joining.refusal, "ask for a new invite", Exit.REFUSED)
            time.sleep(0.5)


def _join_once(
    out: CommandOutput, control: Control, link: str, invite: Invite, at: tuple[str, ...]
) -> dict[str, Any]:
    """Join the inviter's network unless this device is in it already, so that repeating the command
    does not use up the invite.
    """
    from protocol.membership.identity import format_short_id
    from protocol.membership.peer_records import format_address

    from ...home.config import Home, load_identity
    from ...home.static_addresses import save_static_addresses
    from ...links.join_client import parse_inviter_addresses

    home = Home(out.home)
    identity = load_identity(home)
    members = {peer.id for peer in routes.PEERS.call(control).peers}
    members |= {identity.peer.hex(), identity.certificate.invited_by.hex()}
    if invite.inviter.hex() in members and not routes.STATUS.call(control).is_revoked:
        if at:
            save_static_addresses(home, map(format_address, parse_inviter_addresses(at, invite)))
            routes.RELOAD.call(control)
        return {"has_joined": False}
    request = {"link": link, "at": at} if at else {"link": link}
    with out.busy("joining …"):
        answer = _join_patiently(control, request)
    result = unwrap_response(answer)
    if answer.is_waiting:
        out.note(format_wait(answer.words))
        result |= {"network": _await_confirmation(out, control), "words": [], "is_waiting": False}
    save_static_addresses(home, invite.addresses)
    return result | {
        "has_joined": True,
        "short": format_short_id(bytes.fromhex(answer.peer)),
    }
