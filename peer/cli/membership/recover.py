"""The `chinwag recover` command, which gives a network a new founder and keeps every device's
state.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.standing_grants import GrantLimits
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, format_time, get_output
from ...text.errors import ControlError, Exit
from ..consent.standing_consent import print_draft, use_option
from ..duration_option import DurationOption
from ..inbox import inbox
from ..root_command import Command, yes_option
from ..system.start import ensure_daemon
from ..tasks.display import require_consent
from .commands import revoke
from .inviter_consent import (
    allow_inviter,
    allow_option,
    check_consent_options,
    exact_answers_option,
    format_grant,
    trees_option,
    wait_for_name,
)

if TYPE_CHECKING:
    from ...schemas.responses.standing_grants import StandingGrantSummary

KEPT: Final = "its id, datasets, consent, ledgers, privacy budgets and models"


@click.command(cls=Command, short_help="Recover a network whose founder is lost.")
@click.argument("link", nargs=-1)
@click.option(
    "--ttl", type=DurationOption(), help="Time until the recovery link expires (default: 7d)."
)
@click.option(
    "--move-consent",
    "grantee",
    metavar="DEVICE",
    help="Move the standing consent that DEVICE has to the new founder.",
)
@allow_option
@click.option(
    "--revoke", "lost", metavar="DEVICE", help="Without LINK: also revoke the lost founder."
)
@trees_option
@exact_answers_option
@use_option
@yes_option
def recover(
    link: tuple[str, ...],
    ttl: int | None,
    grantee: str | None,
    allow: bool,
    lost: str | None,
    trees: bool,
    exact_answers: bool,
    use: str | None,
    is_sure: bool,
) -> None:
    """Recover a network whose founder is lost, before or after its memberships expire.

    Run it without LINK on one device, which becomes the founder and prints a link. Then run it with
    that link on every other device. Each device keeps its id, datasets, consent, ledgers, privacy
    budgets and models. Revoked devices stay revoked. The daemon is started if it is not running. At
    a terminal, the command offers to move the former founder's standing consent to the new one.
    --yes alone does not move it.

    \b
    Example:
      dream$      chinwag recover
      torgersen$  chinwag recover chinwag:…
    """
    from ...home.config import Home, load_identity
    from ...links.join_client import parse_link

    out = get_output()
    home = Home(out.home)
    text = "".join(link)  # A terminal or mail client may have wrapped the link.
    if link and ttl is not None:
        raise click.UsageError("--ttl applies only to the device that creates the link.")
    if link and lost is not None:
        raise click.UsageError("--revoke applies only to the device that creates the link.")
    if allow and not link:
        raise click.UsageError("--allow applies only to the devices that follow a LINK.")
    if grantee is not None and (allow or not link):
        raise click.UsageError("--move-consent needs a LINK, and replaces --allow.")
    if grantee is not None and not out.is_terminal:
        require_consent(out, is_sure, "")  # Without --yes, this raises before anything has changed.
    if use is not None and not allow:
        raise click.UsageError("--use needs --allow.")
    limits = GrantLimits(trees=trees, exact_answers=exact_answers, use=use)
    check_consent_options(out, limits, allow=allow, will_ask=not is_sure)
    if link:
        parse_link(text, "recover")
    load_identity(home)  # This raises the usual error if the folder holds no peer.
    control = ensure_daemon(out, home)
    if link:
        _follow_link(out, control, text, grantee, limits, allow=allow, is_sure=is_sure)
    else:
        _create_link(out, control, ttl, lost, is_sure)


def _create_link(
    out: CommandOutput, control: Control, ttl: int | None, lost: str | None, is_sure: bool
) -> None:
    if lost is not None:
        lost = routes.REVOCATION_PREVIEW.call(control, lost).peer  # A wrong name changes nothing.
    status = routes.STATUS.call(control)
    request: dict[str, Any] = {} if ttl is None else {"ttl_s": ttl}
    if not status.membership.is_founder and not status.is_revoked:
        out.print_info(
            f"This device becomes the network's founder, and keeps {KEPT}.",
            "Do this on one device only. It cannot connect to another member until that one has followed its link.",
        )
        connected = [member.name for member in status.members if member.may_invite]
        if connected:
            out.print_info(
                f"{out.bad('warning')}: {connected[0]} is connected and still renews memberships."
            )
        require_consent(out, is_sure, "Make this device the founder?")
        request["replace_root"] = True
    with out.busy("recovering …"):
        response = routes.START_RECOVERY.call(control, body=request)
    command = f"chinwag recover {response.link}"
    out.print_result(
        unwrap_response(response) | {"command": command},
        "This device is the network's founder. On each of the other devices run:",
        "",
        f"  {command}",
        "",
    )
    out.print_info(
        f"The link admits only members that this device does not know to be revoked, until {format_time(response.expires)}. "
        "Running this command again prints a new one."
    )
    if lost is not None:
        click.get_current_context().invoke(revoke, peer=lost, dismiss=False, is_sure=is_sure)
        return
    out.next(
        "chinwag revoke DEVICE",
        "to remove the lost device; any member can then run: chinwag task take-over TASK",
    )


def _follow_link(
    out: CommandOutput,
    control: Control,
    link: str,
    grantee: str | None,
    limits: GrantLimits,
    *,
    allow: bool,
    is_sure: bool,
) -> None:
    from protocol.membership.identity import format_short_id

    from ...daemon.membership_warnings import warn_of_withheld

    grants = []
    if grantee is not None:
        grants = _require_grants(control, grantee)
    with out.busy("recovering …"):
        answer = routes.JOIN_RECOVERY.call(control, body={"link": link})
    result = unwrap_response(answer)
    names = {peer.id: peer.name for peer in routes.PEERS.call(control).peers}
    names[answer.peer] = "this device"
    founder = names.get(answer.founder) or format_short_id(bytes.fromhex(answer.founder))
    message = f"The network's founder is {founder} now. This device has kept {KEPT}."
    is_follower = answer.founder != answer.peer
    membership = routes.STATUS.call(control).membership
    if withheld := membership.withheld:
        result["withheld"] = withheld
        out.note(warn_of_withheld(withheld).message)
    if grantee is None:
        former_founders = membership.former_founders or ()
        grants = [
            grant for grant in _list_active_grants(control) if grant.terms.device in former_founders
        ]
    grants = [grant for grant in grants if is_follower and grant.terms.device != answer.founder]
    next_step = ("chinwag status", "")
    if allow and is_follower:
        out.print_info(message)
        granted = allow_inviter(out, control, answer.founder, limits, is_sure=is_sure)
        result["grant"] = unwrap_response(granted)
        message = format_grant(granted)
    elif grants and (grantee is not None or (out.is_terminal and not is_sure)):
        out.print_info(message)
        moved = _move_grants(out, control, grants, answer.founder, is_sure)
        result["moved_grants"] = [unwrap_response(grant) for grant in moved]
        datasets = ", ".join(grant.terms.dataset_name for grant in moved)
        if datasets:
            message = f"{founder} has standing consent for {datasets}."
        else:
            message = "No standing consent was moved."
    elif grants:
        holder = grants[0].terms.device_name
        command = shlex.join(["chinwag", "recover", link, "--move-consent", holder])
        next_step = (command, f"{holder} has standing consent here; this moves it to {founder}")
    out.print_result(result, message)
    tasks = routes.STATUS.call(control).tasks if out.is_terminal and not is_sure else []
    if any(task.state == "offered" for task in tasks):
        # The device that replaces the lost founder has yet to join the network's tasks.
        click.get_current_context().invoke(inbox, lists_only=False)
    out.next(*next_step)


def _list_active_grants(control: Control) -> list[StandingGrantSummary]:
    return [
        grant for grant in routes.STANDING_GRANTS.call(control).grants if grant.state == "active"
    ]


def _require_grants(control: Control, reference: str) -> list[StandingGrantSummary]:
    """Return the active standing grants of a device, given its name, id or short id. Raises
    ControlError unless one device matches.
    """
    from protocol.membership.identity import format_short_id

    grants = []
    for grant in _list_active_grants(control):
        device = grant.terms.device
        if reference in (
            device,
            format_short_id(bytes.fromhex(device)),
            grant.terms.device_name,
        ):
            grants.append(grant)
    if not grants:
        raise ControlError(
            f"No device {reference!r} has standing consent here, so nothing was changed.",
            "chinwag grants",
            Exit.USAGE,
        )
    if len({grant.terms.device for grant in grants}) > 1:
        raise ControlError(
            f"Several devices are called {reference!r}; name one by its id.",
            "chinwag peers",
            Exit.USAGE,
        )
    return grants


def _move_grants(
    out: CommandOutput,
    control: Control,
    grants: list[StandingGrantSummary],
    founder: str,
    is_sure: bool,
) -> list[StandingGrantSummary]:
    """Show the terms of each standing grant, move those that the owner confirms to the device
    `founder`, and return the new grants.

    A grant that `founder` has for the same dataset may be narrower, so it stays, and the other one
    only ends.
    """
    with out.busy("connecting …"):
        wait_for_name(control, founder)
    active = [grant.terms for grant in _list_active_grants(control)]
    kept = {terms.dataset: terms for terms in active if terms.device == founder}
    moved = []
    for grant in grants:
        if grant.terms.dataset in kept:
            _end_grant(out, control, grant, kept[grant.terms.dataset].device_name, is_sure)
            continue
        draft = routes.MOVE_STANDING_GRANT.call(
            control, grant.id, body={"device": founder, "dry_run": True}
        )
        terms = draft.terms
        out.print_info("")
        print_draft(out, draft, details="chinwag grants --details")
        question = (
            f"Move this standing consent from {grant.terms.device_name} to {terms.device_name}?"
        )
        if is_sure or click.confirm(question, default=False):
            moved.append(
                routes.MOVE_STANDING_GRANT.call(control, grant.id, body={"device": founder})
            )
    return moved


def _end_grant(
    out: CommandOutput, control: Control, grant: StandingGrantSummary, founder: str, is_sure: bool
) -> None:
    """End a former founder's standing grant, because the new founder has one of its own."""
    terms = grant.terms
    command = shlex.join(["chinwag", "allow", founder, "--data", terms.dataset_name])
    out.note(
        f"{founder} keeps the standing consent that it has for {terms.dataset_name}. "
        f"To change it, run: {command}"
    )
    if is_sure or click.confirm(f"End that of {terms.device_name}?", default=True):
        routes.REVOKE_STANDING_GRANT.call(control, grant.id, body={})
        out.note(f"The standing consent of {terms.device_name} for {terms.dataset_name} has ended.")
