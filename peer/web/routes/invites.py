"""REST endpoints that create, list and withdraw invites, and that recover a network whose founder
is lost.
"""

from __future__ import annotations

import asyncio
import secrets
from typing import TYPE_CHECKING, Final

import msgspec
from starlette.requests import Request

from protocol.membership.joining import MAX_INVITE_ADDRESSES, TOKEN_BYTES, Invite, invite_link
from protocol.membership.membership_messages import MEMBERSHIP

from ...core.events import ExtensionCommand, OpenInvite, Seconds
from ...core.overlay.invites import RECOVERY_PREFIX, get_invite_id, get_token_prefix, hash_token
from ...home.mqtt_settings import broker_for_invite, load_brokers
from ...home.setup_invite import SetupRecord, load_setup_record
from ...operations.commands import submit_command
from ...schemas.requests import DEFAULT_INVITE_S, MAX_INVITE_S, MIN_INVITE_S, RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ..routing import ApiRoute, json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

MAX_INVITED_DEVICES: Final = 500
"""Maximum number of devices per invite, which is about as many members as one device keeps track
of.
"""

DEFAULT_RECOVERY_S: Final = 7 * 86_400
"""Default lifetime of a recovery link in seconds, which leaves time to reach every device."""


class NewInvite(RequestModel, frozen=True):
    """A request to create an invite link that lets up to `devices` devices join the network within
    `ttl_s` seconds.

    With `confirm`, nothing is shared with a new device until the owner confirms that both screens
    show the same verification words.
    """

    ttl_s: int = DEFAULT_INVITE_S
    may_invite: bool = False
    confirm: bool = False
    devices: int = 1


class NewRecovery(RequestModel, frozen=True):
    """A request to create a recovery link that is valid for `ttl_s` seconds. `replace_root` permits
    making this device the founder.
    """

    ttl_s: int = DEFAULT_RECOVERY_S
    replace_root: bool = False


class RecoveryRequest(RequestModel, frozen=True):
    """The owner's agreement to follow a recovery link, and so to accept the device that made it as
    the network's founder.
    """

    link: str


class Invited(ResponseModel, frozen=True):
    """An invite or recovery link and its expiry time. `qr` is the link's QR code, with each row of
    modules as a hexadecimal number.
    """

    id: str
    link: str
    expires: int
    addresses: list[str]
    qr: list[str]


class SetupInvite(ResponseModel, frozen=True):
    """The invite of a setup, which is null once it is used up, withdrawn or expired. `changed` is
    false if the request was a repetition.
    """

    invite: Invited | None
    changed: bool


class OpenLink(ResponseModel, frozen=True):
    """An invite that can still admit `devices` devices. For a recovery link, `devices` is null."""

    id: str
    expires: int
    devices: int | None
    may_invite: bool


class OpenLinks(ResponseModel, frozen=True):
    """Invites and recovery links of this device. The links themselves are not stored."""

    invites: list[OpenLink]


class Recovered(ResponseModel, frozen=True):
    """The id of the recovered network, this device's unchanged peer id, and the peer id of the new
    founder.
    """

    network: str
    peer: str
    founder: str


def routes(daemon: Daemon) -> list[ApiRoute]:
    endpoints = InviteEndpoints(daemon)
    return [
        json_route("POST", "/invites", endpoints.invite, command="chinwag invite"),
        json_route("POST", "/invites/setup", endpoints.invite_once, command="chinwag setup"),
        json_route("GET", "/invites", endpoints.list_open, command="chinwag invite --list"),
        json_route(
            "POST",
            "/invites/{id}/withdraw",
            endpoints.withdraw,
            command="chinwag invite --withdraw",
        ),
        json_route("POST", "/recovery", endpoints.begin_recovery, command="chinwag recover"),
        json_route(
            "POST", "/recovery/join", endpoints.follow_recovery, command="chinwag recover LINK"
        ),
    ]


class InviteEndpoints:
    """The endpoints for the links with which devices join or rejoin a network."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def invite(self, request: Request, params: NewInvite) -> Invited:
        """Create an invite link that admits one or more devices to the network."""
        self._check_invite(params)
        return await self._open_link(
            params.ttl_s, params.devices, may_invite=params.may_invite, confirm=params.confirm
        )

    async def invite_once(self, request: Request, params: NewInvite) -> SetupInvite:
        """Create an invite link, or return that of the last request if this one is the same. A
        request with other values withdraws the last link.
        """
        self._check_invite(params)
        identity = self._daemon.identity
        home = self._daemon.home.path
        key = f"{identity.peer.hex()} {msgspec.json.encode(params).decode()}"
        prefix = get_token_prefix(is_compared=params.confirm, is_recovery=False)
        record = load_setup_record(home)
        if record is not None:
            token = record.derive_token(identity)
            digest = hash_token(token, prefix)
            is_open = digest in describe_open_links(self._daemon)
            if record.request == key:
                invite = await self._describe_link(token, record.expires, prefix)
                return SetupInvite(invite if is_open else None, changed=False)
            if is_open:
                await self._close_links([digest])
        expires = int(self._daemon.clock.now()) + params.ttl_s
        record = SetupRecord(key, secrets.token_bytes(TOKEN_BYTES), expires)
        token = record.derive_token(identity)
        event = OpenInvite(
            token, Seconds(expires), params.may_invite, params.confirm, params.devices
        )
        await submit_command(self._daemon, event)
        # A crash before this line leaves only an invite whose link nobody has seen.
        record.save(home)
        return SetupInvite(await self._describe_link(token, expires, prefix), changed=True)

    def _check_invite(self, params: NewInvite) -> None:
        identity = self._daemon.identity
        if not identity.may_invite:
            remedy = "ask the device that invited this one; if every device that can invite is lost: chinwag recover"
            raise ControlError(
                "This device may not invite others into the network.", remedy, Exit.REFUSED
            )
        if params.may_invite and not identity.may_make_inviters:
            message = "Only the device that founded the network may pass on the right to invite."
            raise ControlError(message, "chinwag invite without --may-invite", Exit.REFUSED)
        if not 1 <= params.devices <= MAX_INVITED_DEVICES:
            raise ControlError(
                f"An invite admits 1 to {MAX_INVITED_DEVICES} devices.", None, Exit.USAGE
            )
        self._check_link(params.ttl_s)

    async def list_open(self, request: Request) -> OpenLinks:
        """List the invites and recovery links of this device that can still be used."""
        return OpenLinks(invites=list(describe_open_links(self._daemon).values()))

    async def withdraw(self, request: Request) -> OpenLinks:
        """Withdraw the invite with this id, or `all` invites, and return them. Devices that have
        joined remain members.
        """
        reference = request.path_params["id"].lower()
        matches = {
            digest: invite
            for digest, invite in describe_open_links(self._daemon).items()
            if reference in ("all", invite.id)
        }
        if not matches and reference != "all":
            raise NotFound(
                f"This device has no open invite {reference[:64]!r}.", "chinwag invite --list"
            )
        await self._close_links(list(matches))
        return OpenLinks(invites=list(matches.values()))

    async def _close_links(self, digests: list[bytes]) -> None:
        command = ExtensionCommand(MEMBERSHIP, "withdraw", {"digests": digests})
        await submit_command(self._daemon, command)

    async def begin_recovery(self, request: Request, params: NewRecovery) -> Invited:
        """Make this device the founder of its network, unless an earlier recovery did, and create a
        link for the other members.
        """
        identity = self._daemon.identity
        self._check_link(params.ttl_s)
        if identity.may_make_inviters and not identity.former_memberships:
            raise ControlError(
                "This device is the network's founder, so there is nothing to recover.",
                "chinwag status",
                Exit.REFUSED,
            )
        if not identity.may_make_inviters:
            if not params.replace_root:
                raise ControlError(
                    "This device is not the network's founder yet.",
                    "chinwag recover --yes",
                    Exit.USAGE,
                )
            await self._daemon.network.refound_network()
        return await self._open_link(params.ttl_s, None)

    async def follow_recovery(self, request: Request, params: RecoveryRequest) -> Recovered:
        """Move to the root of a recovery link, keeping this device's id, tasks, consent, ledgers,
        budgets and models.
        """
        founder = await self._daemon.network.follow_recovery(params.link)
        identity = self._daemon.identity
        return Recovered(
            network=identity.network.hex(), peer=identity.peer.hex(), founder=founder.hex()
        )

    def _check_link(self, ttl_s: int) -> None:
        if not MIN_INVITE_S <= ttl_s <= MAX_INVITE_S:
            raise ControlError(
                f"An invite must be valid for {MIN_INVITE_S} s to {MAX_INVITE_S // 86400} days.",
                None,
                Exit.USAGE,
            )
        if not self._daemon.addresses():
            raise ControlError(
                "No network interface of this device can be reached by others.",
                "chinwag doctor",
                Exit.UNREACHABLE,
            )

    async def _open_link(
        self, ttl_s: int, devices: int | None, *, may_invite: bool = False, confirm: bool = False
    ) -> Invited:
        """Open an invite for a number of devices, or a recovery link if `devices` is None."""
        token = secrets.token_bytes(TOKEN_BYTES)
        expires = int(self._daemon.clock.now()) + ttl_s
        await submit_command(
            self._daemon, OpenInvite(token, Seconds(expires), may_invite, confirm, devices)
        )
        prefix = get_token_prefix(is_compared=confirm, is_recovery=devices is None)
        return await self._describe_link(token, expires, prefix)

    async def _describe_link(self, token: bytes, expires: int, prefix: bytes) -> Invited:
        """Return the link for a token, whose kind the `prefix` of its digest tells."""
        identity = self._daemon.identity
        invite = Invite(
            addresses=tuple(self._daemon.addresses()[:MAX_INVITE_ADDRESSES]),
            inviter=identity.peer,
            token=token,
            expires=expires,
            broker=broker_for_invite(load_brokers(self._daemon.home.path)),
            former_networks=identity.former_networks or None,
            is_recovery=(prefix == RECOVERY_PREFIX) or None,
        )
        link = invite_link(invite)
        digest = hash_token(token, prefix)
        # Invites are case-insensitive, and upper case makes the code a fifth smaller.
        qr = await asyncio.to_thread(encode_qr, link.upper())
        return Invited(get_invite_id(digest), link, expires, list(invite.addresses), qr)


def describe_open_links(daemon: Daemon) -> dict[bytes, OpenLink]:
    """Return the invites and recovery links that can still be used, by their digests."""
    table = daemon.node.membership.invites
    return {
        invite.digest: OpenLink(
            id=get_invite_id(invite.digest),
            expires=int(invite.expires),
            devices=table.count_uses(invite.digest),
            may_invite=invite.may_invite,
        )
        for invite in table.list_open(daemon.clock.now())
    }


def encode_qr(link: str) -> list[str]:
    """Encode a link as QR code rows in hexadecimal."""
    import segno

    rows = segno.make(link, error="l", micro=False).matrix
    return [format(int("".join("1" if module else "0" for module in row), 2), "x") for row in rows]
