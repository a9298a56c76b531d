"""The `chinwag setup` command, which initializes and starts a device and joins a network in one step."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, Final

import click

from .datasets.options import select_sheet, sheet_option
from .duration_option import DurationOption
from .init import data_option, initialize, name_option, target_option, updates_option
from .inviter_consent import allow_inviter, allow_option, check_consent_options, format_grant, trees_option
from .invites import describe_invite
from .membership import format_membership, format_verification_words, save_static_addresses
from .output import CommandOutput, get_output
from .root_command import Command
from .service import install
from .start import ensure_daemon

if TYPE_CHECKING:
    from protocol.joining import Invite

    from ..api_client import Control

DEFAULT_TTL_S: Final = 86_400
"""Default lifetime of the invite in seconds, which leaves a day to visit the devices."""


@click.command(cls=Command, short_help="Initialize, start and join in one step.")
@click.argument("link", nargs=-1)
@data_option
@target_option
@sheet_option
@name_option
@updates_option
@allow_option
@trees_option
@click.option("--service", "is_service", is_flag=True, help="Also start the daemon at every boot, like `chinwag service install`.")
@click.option("--devices", type=click.IntRange(1), help="Without LINK: invite this many devices, and print their command.")
@click.option("--ttl", type=DurationOption(), help="With --devices: time until the invite expires (default: 1d).")
@click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation.")
@click.pass_context
def setup(
    context: click.Context,
    link: tuple[str, ...],
    source: str | None,
    target: str | None,
    sheet: str | None,
    name: str | None,
    updates: str | None,
    allow: bool,
    trees: bool,
    is_service: bool,
    devices: int | None,
    ttl: int | None,
    is_sure: bool,
) -> None:
    """Initialize this device, start its daemon and join the network of an invite LINK.

    Without LINK, the device founds a network, and --allow and --trees only enter the command that --devices prints for the others. The
    command can be repeated: steps that are done already are skipped.

    \b
    Example:
      first$   chinwag setup --data log.csv --updates immediate --allow --devices 19
      others$  chinwag setup chinwag:… --data log.csv --updates immediate --allow
    """
    from ..home.config import Home
    from ..links.join_client import parse_link

    out = get_output()
    if link and devices is not None:
        raise click.UsageError("--devices applies only to the first device, which has no LINK.")
    if ttl is not None and devices is None:
        raise click.UsageError("--ttl needs --devices.")
    if allow and not link and devices is None:
        raise click.UsageError("--allow needs LINK, or --devices.")
    check_consent_options(out, allow=allow, trees=trees, will_ask=bool(link) and not is_sure)
    text = "".join(link)  # A terminal or mail client may have wrapped the link.
    invite = parse_link(text, "join") if link else None

    source = select_sheet(out, source, sheet)
    result, lines, remedy = initialize(out, source, target, name, updates)
    out.print_info(*(lines if invite is None else lines[1:]))  # The first line names an id that joining replaces.
    control = ensure_daemon(out, Home(out.home))
    control.post("/reload")  # A daemon that was running already must adopt a new name.
    lines = []
    if invite is not None:
        result |= _join_once(out, control, text, invite)
        lines.append(format_membership(result) if result["has_joined"] else "This device is a member of that network already.")
        lines += format_verification_words(result.get("words"))
    if allow and invite is not None and invite.inviter.hex() != result["peer"]:
        result["grant"] = allow_inviter(out, control, invite.inviter.hex(), trees=trees, is_sure=is_sure)
        lines.append(format_grant(result["grant"]))
    if is_service:
        context.invoke(install, is_system=False)
        control = ensure_daemon(out, Home(out.home))
    if devices is not None:
        response = control.post("/invites", {"ttl_s": DEFAULT_TTL_S if ttl is None else ttl, "devices": devices})
        flags = {"--allow": allow, "--trees": trees, "--service": is_service, "--yes": is_sure and allow}
        command = _format_command(out, response["link"], [flag for flag, is_set in flags.items() if is_set])
        result |= {"invite": response, "command": command}
        lines += ["On each of the other devices run:", "", f"  {command}", "", *describe_invite(response, devices)]
    out.print_result(result, *lines)
    out.next(remedy or "chinwag status")


def _join_once(out: CommandOutput, control: Control, link: str, invite: Invite) -> dict[str, Any]:
    """Join the inviter's network unless this device is in it already, so that repeating the command does not use up the invite."""
    from protocol.identity import format_short_id

    from ..api_client import JOIN_TIMEOUT_S
    from ..home.config import Home, load_identity

    home = Home(out.home)
    identity = load_identity(home)
    members = {peer["id"] for peer in control.get("/peers")["peers"]}
    members |= {identity.peer.hex(), identity.certificate.invited_by.hex()}
    if invite.inviter.hex() in members and not control.get("/status")["is_revoked"]:
        return {"has_joined": False}
    with out.busy("joining …"):
        answer = control.post("/join", {"link": link}, timeout_s=JOIN_TIMEOUT_S)
    save_static_addresses(home, invite.addresses)
    return answer | {"has_joined": True, "short": format_short_id(bytes.fromhex(answer["peer"]))}


def _format_command(out: CommandOutput, link: str, flags: list[str]) -> str:
    """Return the command that sets up another device like this one."""
    from ..home.config import Home, load_config

    config = load_config(Home(out.home))
    words = ["chinwag", "setup", link]
    options = {"--data": config.rows.source, "--target": config.rows.target, "--updates": config.peer.default_updates}
    for option, value in options.items():
        if value is not None:
            words += [option, value]
    return shlex.join([*words, *flags])
