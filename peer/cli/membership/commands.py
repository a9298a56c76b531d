"""Commands that manage network membership and device names: `join`, `admit`, `name` and
`revoke`.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import closing
from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Command, yes_option
from .departures import offer_takeover

if TYPE_CHECKING:
    from ...core.events import Address
    from ...web.routes.devices import Joined

# A script can pass --yes to every membership command, whether or not that one would ask.
unneeded_yes_option = click.option(
    "--yes",
    "-y",
    is_flag=True,
    expose_value=False,
    help="Accepted for scripts; no confirmation is needed.",
)

at_option = click.option(
    "--at",
    metavar="HOST:PORT",
    multiple=True,
    help="Also look for the inviter at this address, such as a forwarded port, and save it.",
)


@click.command(cls=Command)
@click.argument("link", nargs=-1)
@at_option
@click.option("--name", help="Name shown to other devices (default: the host name).")
@click.option("--leave-network", is_flag=True, help="Leave the current network.")
@click.option("--cancel", is_flag=True, help="Withdraw a request that waits for its confirmation.")
@unneeded_yes_option
def join(
    link: tuple[str, ...], at: tuple[str, ...], name: str | None, leave_network: bool, cancel: bool
) -> None:
    """Join a network using an invite link.

    The inviter is sought at the link's addresses, on the local network and at any broker. Joining
    does not accept any task. It works with or without a running daemon, and does not require
    `init`. If the inviter must confirm three words, the daemon completes the join after that.
    """
    from ...home.pending_join import save_pending_join
    from ...links.join_client import parse_inviter_addresses, parse_link

    out = get_output()
    if cancel == bool(link):
        raise click.UsageError("Give either LINK or --cancel.")
    if cancel:
        save_pending_join(out.home, None)
        out.print_result({"is_waiting": False}, "This device waits to join no network.")
        return
    text = "".join(link)  # A terminal or mail client may have wrapped the link.
    addresses = parse_inviter_addresses(at, parse_link(text, "join"))
    control = Control.find(out.home)
    if control is not None:
        request: dict[str, object] = {"link": text, "leave_network": leave_network} | (
            {"name": name} if name else {}
        )
        if at:
            request["at"] = list(at)
        with out.busy("joining …"):
            answer = routes.JOIN.call(control, body=request)
        if answer.is_waiting:
            out.print_result(unwrap_response(answer), format_wait(answer.words))
            out.next("chinwag status", "once the inviter's owner has run: chinwag admit")
            return
        tasks = routes.TASKS.call(control).tasks
        out.print_result(
            unwrap_response(answer) | {"tasks": [unwrap_response(task) for task in tasks]},
            format_membership(answer.peer),
            *format_verification_words(answer.words),
        )
        if not tasks:
            out.print_info(
                "The network's tasks will appear after the first connection to a neighbour."
            )
        offered = next(
            (task.name for task in tasks if task.decision == OwnerDecision.OFFERED), None
        )
        if offered:
            out.next(f"chinwag task accept {shlex.quote(offered)}")
        elif tasks:
            out.next("chinwag status")
        else:
            out.next("chinwag task list")
        return
    answer = _join_without_daemon(out, text, addresses, name, leave_network)
    if answer.is_waiting:
        out.print_result(unwrap_response(answer), format_wait(answer.words))
        out.next(
            "chinwag start", "so that it joins once the inviter's owner has run: chinwag admit"
        )
        return
    out.print_result(
        unwrap_response(answer),
        format_membership(answer.peer),
        *format_verification_words(answer.words),
    )
    out.next("chinwag start", "then, in another terminal: chinwag task list")


def _join_without_daemon(
    out: CommandOutput, link: str, at: tuple[Address, ...], name: str | None, leave_network: bool
) -> Joined:
    """Join a network directly and save the new identity, creating the home folder if needed.

    The store discards the previous network's state when it is next opened.
    """
    import asyncio

    from protocol.membership.joining import read_link
    from protocol.membership.peer_records import format_address

    from ...daemon.join_requests import prepare_request, request_membership
    from ...discovery.inviter_locator import InviterLocator
    from ...home.config import Home, NoPeerHere, load_identity, save_identity
    from ...home.pending_join import PendingJoin, save_pending_join
    from ...home.static_addresses import save_static_addresses
    from ...home.store import Store, read_saved
    from ...links.verification_words import derive_verification_words
    from .init import ensure_peer, update_config

    home = Home(out.home)
    try:
        before = load_identity(home)
    except NoPeerHere:
        before = None
    if before is not None and not leave_network:
        saved = read_saved(home.path)
        if before.root_key is None or saved.records or saved.certificates:
            sentence = "This device is in a network with others; it can be in one network only."
            raise ControlError(
                sentence, out.settings.extend_command("--leave-network"), Exit.REFUSED
            )
    config = update_config(home, None, None, name)
    locator = InviterLocator(config.peer.interfaces, "mdns" in config.peer.discovery, at)
    invite = read_link(link)
    addresses = list(map(format_address, at))
    request = prepare_request(home.path, link, addresses, leave_network=leave_network)
    # The store's lock ensures that no daemon is using the identity that is about to be replaced.
    with closing(Store(home.path)), out.busy("joining …"):
        identity = asyncio.run(request_membership(home.path, request, config.peer.name, locator))
        if invite.broker is not None:
            from ...relay.broker_probe import save_inviter_broker

            asyncio.run(save_inviter_broker(home.path, invite))
    if isinstance(identity, PendingJoin):
        ensure_peer(home)  # The daemon needs an identity with which to wait.
        save_pending_join(home.path, identity)
        save_static_addresses(home, invite.addresses)
        wait = {"network": None, "peer": identity.peer, "words": identity.words, "is_waiting": True}
        waiting: Joined = view_response(wait)
        return waiting
    save_identity(home, identity)
    save_pending_join(home.path, None)
    save_static_addresses(home, [*addresses, *invite.addresses])
    words = derive_verification_words(
        identity.network, identity.certificate.invited_by, identity.peer
    )
    fields = {"network": identity.network.hex(), "peer": identity.peer.hex(), "words": words}
    answer: Joined = view_response(fields)
    return answer


def format_wait(words: Sequence[str]) -> str:
    """Say that this device is no member yet, and show the words that make it one."""
    return (
        f"This device joins once the inviter's owner has confirmed these words:  {'  '.join(words)}"
    )


def format_membership(peer: str) -> str:
    """Confirm a join, and state the device's id, which is new in every network."""
    from protocol.membership.identity import PeerId, format_short_id

    return f"This device is a member now ({format_short_id(PeerId(bytes.fromhex(peer)))})."


def format_verification_words(words: Sequence[str] | None) -> list[str]:
    """Format the words that the joining user compares with the inviter's screen to detect a
    man-in-the-middle attack.

    Return no lines if there are none.
    """
    if words:
        return [f"If the inviter asks for three words to verify this device:  {'  '.join(words)}"]
    return []


@click.command(cls=Command)
@click.argument("device", required=False)
@click.option(
    "--same/--other",
    "is_same",
    default=None,
    help="Confirm that both screens show the same words, or report that they differ.",
)
@click.option(
    "--yes", "-y", "is_sure", is_flag=True, help="Do not ask. This needs --same or --other."
)
def admit(device: str | None, is_same: bool | None, is_sure: bool) -> None:
    """Confirm a new device's verification words.

    A device invited with `--confirm` is no member until you confirm, within a day, that both show
    the same words. DEVICE is optional if only one device is waiting.
    """
    if is_sure and is_same is None:
        raise click.UsageError("--yes cannot compare the words for you. Add --same or --other.")
    out = get_output()
    control = Control.of(out.home)
    waiting = routes.PENDING_PEERS.call(control).pending
    lines = [
        f"{member.name}  {member.short}   {out.strong('  '.join(member.words))}"
        for member in waiting
    ]
    if (
        not waiting
        or (is_same is None and not out.is_terminal)
        or (device is None and len(waiting) > 1)
    ):
        out.print_result(
            {"pending": [unwrap_response(member) for member in waiting]},
            *(lines or ["No device is awaiting confirmation."]),
        )
        if waiting:
            out.next(
                f"chinwag admit {shlex.quote(waiting[0].name)} --same",
                "if its screen shows these words; --other if not",
            )
        return
    matches = [
        member for member in waiting if device in (None, member.name, member.id, member.short)
    ]
    if len(matches) != 1:
        raise ControlError(
            f"{len(matches) or 'No'} devices called {device!r} are awaiting confirmation.",
            "chinwag admit",
            Exit.USAGE,
        )
    [member] = matches
    if is_same is None:
        is_same = click.confirm(f"{member.name} shows  {'  '.join(member.words)} ", default=None)
    answer = routes.ADMIT_PEER.call(control, member.id, body={"yes": is_same})
    if is_same:
        message = f"{member.name} was admitted."
    else:
        message = f"{member.name} was turned away. Send the next invite another way."
    out.print_result(unwrap_response(answer) | {"is_same": is_same}, message)


@click.command(cls=Command)
@click.argument("device")
@click.argument("name", required=False)
@unneeded_yes_option
def name(device: str, name: str | None) -> None:
    """Set a local nickname for a device.

    The nickname is visible only on this device. Omit NAME to restore the device's own name.
    """

    out = get_output()
    answer = routes.NAME_PEER.call(Control.of(out.home), device, body={"name": name})
    out.print_result(
        unwrap_response(answer) | {"name": name},
        f"{device} is called {name} here." if name else f"{device} has its own name again.",
    )


@click.command(cls=Command)
@click.argument("peer")
@click.option(
    "--dismiss",
    is_flag=True,
    help="Keep PEER instead, and dismiss the revocation of it that waits in the founder's inbox.",
)
@yes_option
def revoke(peer: str, dismiss: bool, is_sure: bool) -> None:
    """Permanently remove a device from the network.

    PEER is an id, a short id or a name. The command first says what will happen to the device's
    rows and to new tasks. The revocation takes effect locally at once and is sent to all members
    ahead of other messages. Only the founder can revoke an inviter, which also revokes the members
    whose certificates that inviter signed.
    """

    out = get_output()
    control = Control.of(out.home)
    preview = routes.REVOCATION_PREVIEW.call(control, peer)
    name = preview.name
    if dismiss:
        out.print_result(
            unwrap_response(routes.KEEP_PEER.call(control, peer)) | {"revoked": False},
            f"{name} stays a member.",
        )
        return
    if preview.refusal is not None:
        raise ControlError(preview.refusal, None, Exit.REFUSED)
    dependents = preview.dependents
    if dependents:
        out.note(
            f"{name} signed the certificates of {', '.join(dependents)}, which are revoked with it."
        )
    if dependents and not is_sure:
        out.note(f"To keep them, first run: {shlex.join(['chinwag', 'renew', *dependents])}")
    out.print_info(*preview.effects)
    if not is_sure:
        if not out.is_terminal:
            raise ControlError(
                "A revocation cannot be undone.",
                f"chinwag revoke {shlex.quote(peer)} --yes",
                Exit.USAGE,
            )
        click.confirm(f"Revoke {name}'s membership? This cannot be undone", abort=True)
    answer = routes.REVOKE_PEER.call(control, body={"peer": peer})
    result = unwrap_response(answer) | {
        "revoked": True,
        "dependents": dependents,
        "effects": preview.effects,
    }
    out.print_result(result, f"{name} is no longer a member.")
    if out.is_terminal and not is_sure:
        offer_takeover(control)
    if _has_open_invite(control):
        out.next(
            "chinwag invite --list",
            "an invite is still open, and anyone with its link can join under a new id",
        )


def _has_open_invite(control: Control) -> bool:
    """Return True if an invite still admits new devices."""
    invites = routes.INVITES.call(control).invites
    return any(entry.devices is not None for entry in invites)
