"""The `chinwag invite` command, which creates, lists and withdraws invite links."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, format_time, get_output
from ...text.formatting import plural
from ..duration_option import DurationOption
from ..root_command import Command, is_given
from .inviters import offer_second_inviter
from .setup_command import format_setup_command

if TYPE_CHECKING:
    from ...web.routes.invites import Invited

CREATION_OPTIONS = ("ttl", "devices", "may_invite", "confirm", "has_code")


@click.command(cls=Command)
@click.option(
    "--ttl",
    type=DurationOption(),
    default="10m",
    show_default=True,
    help="Time until the invite expires, up to 30d.",
)
@click.option(
    "--devices",
    type=click.IntRange(1),
    default=1,
    show_default=True,
    help="Number of devices that can join with the link.",
)
@click.option(
    "--may-invite",
    is_flag=True,
    help="The new device may invite others in turn, and renews their memberships.",
)
@click.option(
    "--confirm",
    is_flag=True,
    help="Admit the new device only once you have compared three verification words.",
)
@click.option(
    "--qr/--no-qr", "has_code", default=None, help="Draw the QR code (default: on a terminal)."
)
@click.option("--list", "is_listing", is_flag=True, help="List this device's open invites instead.")
@click.option(
    "--withdraw",
    "withdrawn",
    metavar="ID",
    help="Withdraw an open invite, or all of them with 'all'.",
)
@click.option(
    "--yes", "-y", "is_sure", is_flag=True, help="Do not ask whether to appoint a second inviter."
)
def invite(
    ttl: int,
    devices: int,
    may_invite: bool,
    confirm: bool,
    has_code: bool | None,
    is_listing: bool,
    withdrawn: str | None,
    is_sure: bool,
) -> None:
    """Create an invite link for one or more devices.

    \b
    Examples:
      chinwag invite                          one device, for ten minutes
      chinwag invite --devices 19 --ttl 7d    the same link for 19 devices
      chinwag invite --withdraw all
    """
    from ...home.config import Home
    from ...home.own_devices import owns_all_devices

    out = get_output()
    has_options = any(is_given(name) for name in CREATION_OPTIONS)
    if has_options + is_listing + (withdrawn is not None) > 1:
        raise click.UsageError("--list and --withdraw take no other options.")
    control = Control.of(out.home)
    if is_listing:
        _list_invites(out, control)
        return
    if withdrawn is not None:
        _withdraw_invites(out, control, withdrawn)
        return

    if out.is_terminal and not may_invite and not is_sure:
        may_invite = offer_second_inviter(out, control, with_new_device=devices == 1)
    request: dict[str, Any] = {"ttl_s": ttl, "may_invite": may_invite}
    if confirm:
        request["confirm"] = True
    if devices > 1:
        request["devices"] = devices
    response = routes.NEW_INVITE.call(control, body=request)
    command = f"chinwag {'join' if devices == 1 else 'setup'} {response.link}"
    shown = command
    if owns_all_devices(Home(out.home)):
        shown = format_setup_command(out, response.link, ["--mine"], is_portable=True)
    if has_code or (has_code is None and out.is_terminal):
        # Invites are case-insensitive, and upper case makes the code a fifth smaller.
        code = render_qr_code(out, response.link.upper())
    else:
        code = []
    lines = [
        "On the other device run:" if devices == 1 else "On each other device run:",
        "",
        f"  {shown}",
        "",
    ]
    out.print_result(unwrap_response(response) | {"command": command}, *lines, *code)
    out.print_info(*describe_invite(response, devices))
    if confirm:
        out.next("chinwag admit", "once it has used the link, to compare the words on both screens")


def describe_invite(response: Invited, devices: int) -> list[str]:
    """State how often, how long and where a new invite can be used."""
    where = f"via {' or '.join(response.addresses)}"
    if all(address.startswith("127.") for address in response.addresses):
        where = (
            "on this computer only, because no network interface is in use (see: chinwag doctor)"
        )
    uses = "once" if devices == 1 else f"by {devices} devices"
    lines = [
        f"Usable {uses}, until {format_time(response.expires)}, {where}.",
        "Anyone with the link can join: keep it secret.",
    ]
    if devices > 1:
        lines.append(f"To withdraw it: chinwag invite --withdraw {response.id}")
    return lines


def _list_invites(out: CommandOutput, control: Control) -> None:
    response = routes.INVITES.call(control)
    if not response.invites:
        out.print_result(unwrap_response(response), "This device has no open invite.")
        return
    rows = [["id", "admits", "until"]]
    for entry in response.invites:
        if entry.devices is None:
            admits = "former members (recovery)"
        else:
            admits = plural(entry.devices, "more device")
        if entry.may_invite:
            admits += ", which may invite"
        rows.append([entry.id, admits, format_time(entry.expires)])
    out.print_result(unwrap_response(response), *out.table(rows))
    out.next("chinwag invite --withdraw ID", "to withdraw one")


def _withdraw_invites(out: CommandOutput, control: Control, reference: str) -> None:
    response = routes.WITHDRAW_INVITE.call(control, reference)
    if not response.invites:
        out.print_result(unwrap_response(response), "This device has no open invite.")
        return
    out.print_result(
        unwrap_response(response),
        f"Withdrew {plural(len(response.invites), 'invite')}. The devices that have joined remain members.",
    )


def render_qr_code(out: CommandOutput, link: str) -> list[str]:
    """Render `link` as a QR code made of block characters, and return its lines.

    With colour, the code is black on white in every theme. Without colour, it is inverted, because
    most terminals have a dark background.
    """
    import segno

    rows = [
        [bool(m) for m in row]
        for row in segno.make(link, error="l", micro=False).matrix_iter(border=2)
    ]
    rows += [[False] * len(rows[0])] * (len(rows) % 2)
    glyphs = {(True, True): "█", (True, False): "▀", (False, True): "▄", (False, False): " "}
    lines = []
    for upper, lower in zip(rows[::2], rows[1::2], strict=True):
        if out.has_colour:
            line = click.style(
                "".join(glyphs[a, b] for a, b in zip(upper, lower, strict=True)),
                fg="black",
                bg="bright_white",
            )
        else:
            line = "".join(glyphs[not a, not b] for a, b in zip(upper, lower, strict=True))
        lines.append("  " + line)
    return [*lines, ""]
