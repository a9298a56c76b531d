"""The `chinwag promote` and `renew` commands, and the prompt that offers a network its second
inviter.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Command
from .commands import unneeded_yes_option

if TYPE_CHECKING:
    from ...schemas.responses import Member, Status


@click.command(cls=Command, short_help="Let another member invite devices.")
@click.argument("device", required=False)
@click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask. This needs DEVICE.")
def promote(device: str | None, is_sure: bool) -> None:
    """Let an existing member invite devices and renew memberships, so that the network does not
    depend on one device.

    Run this on the network's founder while DEVICE is connected. The right can be taken back only by
    revoking the device, which from then on only the founder can do.
    """
    out = get_output()
    control = Control.of(out.home)
    if device is not None:
        _promote_member(out, control, device, device)
        return
    if is_sure or not out.is_terminal:
        raise ControlError("Name the device that may invite.", "chinwag promote DEVICE", Exit.USAGE)
    candidates = _list_candidates(routes.STATUS.call(control))
    if not candidates:
        raise ControlError(
            "No connected member lacks the right to invite.", "chinwag peers", Exit.REFUSED
        )
    choice = _choose_inviter(out, [member.name for member in candidates])
    if choice is not None:
        _promote_member(out, control, candidates[choice].id, candidates[choice].name)


@click.command(cls=Command, short_help="Renew a member's certificate now.")
@click.argument("devices", metavar="DEVICE...", nargs=-1, required=True)
@unneeded_yes_option
def renew(devices: tuple[str, ...]) -> None:
    """Renew the certificates of connected members from this device.

    Renewal is automatic. Use this on the founder before you revoke an inviter, because that also
    revokes every certificate that it signed. Another inviter can renew only the certificates that
    it signed itself.
    """
    out = get_output()
    control = Control.of(out.home)
    for device in devices:
        with out.busy("renewing …"):
            answer = routes.RENEW_PEER.call(control, device)
        out.print_result(unwrap_response(answer), f"{device} has a certificate from this device.")


def offer_second_inviter(out: CommandOutput, control: Control, *, with_new_device: bool) -> bool:
    """Ask the owner of a network's only inviter to name a second one, and promote it if it is a
    member already.

    Return True if the owner chose the device that is about to be invited.
    """
    status = routes.STATUS.call(control)
    membership = status.membership
    if not membership.is_founder or len(membership.inviters) > 1:
        return False
    candidates = _list_candidates(status)
    names = [member.name for member in candidates]
    if with_new_device:
        names.append("the new device")
    if not names:
        return False
    out.print_info(
        "Only this device can invite devices and renew memberships. Without it, the network stops within 90 days."
    )
    choice = _choose_inviter(out, names)
    if choice is not None and choice < len(candidates):
        _promote_member(out, control, candidates[choice].id, names[choice])
    return choice == len(candidates)


def _list_candidates(status: Status) -> list[Member]:
    return [member for member in status.members if member.is_online and not member.may_invite]


def _choose_inviter(out: CommandOutput, names: list[str]) -> int | None:
    """Return the index of the chosen name, or None if the owner chose nobody."""
    out.print_info(
        out.strong("Which other device may invite? It can then add any device to the network.")
    )
    for number, name in enumerate(["none for now", *names]):
        out.print_info(f"  {number}  {name}")
    # The default grants nothing, so that pressing Enter gives no right away.
    answer: int = click.prompt("Choose", type=click.IntRange(0, len(names)), default=0, err=True)
    return None if answer == 0 else answer - 1


def _promote_member(out: CommandOutput, control: Control, reference: str, name: str) -> None:

    with out.busy("promoting …"):
        answer = routes.PROMOTE_PEER.call(control, reference)
    out.print_result(
        unwrap_response(answer), f"{name} can invite devices and renew memberships now."
    )
