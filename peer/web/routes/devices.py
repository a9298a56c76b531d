"""REST endpoints for network membership: listing, joining, confirming, renaming, promoting and
revoking devices.
"""

from __future__ import annotations

import asyncio
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from msgspec import Meta, field
from msgspec.structs import replace
from starlette.requests import Request

from protocol.membership.identity import PeerId, format_short_id
from protocol.membership.membership_messages import MEMBERSHIP
from protocol.membership.peer_records import MAX_ADDRESSES
from protocol.membership.revocations import MayNotRevoke

from ...core.events import ConfirmMember, ExtensionCommand, NamePeer, RevokePeer
from ...doctor.unreachable_peers import explain_unreachable
from ...links.verification_words import NO_NETWORK, derive_verification_words
from ...operations.commands import resolve_peer, submit_command
from ...operations.descriptions.connection_reports import (
    ConnectionReporter,
    MissingLinkReport,
    PeerConnection,
)
from ...operations.descriptions.revocation_effects import describe_effects, list_trained_tasks
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ...text.formatting import format_list
from ..routing import ApiRoute, json_route
from . import invites

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

CHANGE_TIMEOUT_S: Final = 20.0
"""Seconds to wait for a member to reconnect with a new certificate. It normally takes one or
two.
"""

POLL_S: Final = 0.1

MAX_NAME: Final = 64
"""Maximum length of a device name in characters, as in a peer record."""


# Request schemas


class JoinRequest(RequestModel, frozen=True):
    """A request to join a network with an invite link. `leave_network` permits leaving the current
    network. `at` lists further addresses of the inviter as "host:port", such as a forwarded port.
    """

    link: str
    name: str | None = None
    leave_network: bool = False
    at: Annotated[tuple[str, ...], Meta(max_length=MAX_ADDRESSES)] = ()


class Comparison(RequestModel, frozen=True):
    """The owner's answer when authenticating a new device. `yes` is true if both devices display
    the same verification words.
    """

    yes: bool


class NewName(RequestModel, frozen=True):
    """A request to give another device a nickname that is visible only on this device. Null removes
    the nickname.
    """

    name: str | None


class RevokeRequest(RequestModel, frozen=True):
    """A request to revoke a peer, identified by full id, short id or unique name."""

    peer: str


# Response schemas


class Peer(ResponseModel, frozen=True):
    """The identity, connection state and software version of another device in the network.

    `name` is its local nickname, if any, and `own_name` is the name that it announces. `tasks`
    names the tasks that both devices know. If it is unreachable, `why` gives the cause, `next`
    gives advice and `command` suggests a command. `is_waiting` is true for a new device that this
    device's owner has yet to confirm. `certified_by` is the id of the inviter that signed its
    certificate, if known. `addresses` are in the order in which they are dialled, and
    `address_sources` tells how each is known.
    """

    id: str
    short: str
    name: str
    own_name: str | None
    addresses: list[str]
    address_sources: dict[str, list[str]]
    connection: PeerConnection
    state: Literal["live", "quiet", "lost", "revoked"]
    last_heard: float | None
    exchanges: int
    tasks: list[str]
    version: str | None
    platform: str | None
    python: str | None
    is_waiting: bool
    certified_by: str | None
    why: str | None
    next: str | None
    command: str | None
    shares: list[str] = field(default_factory=list)
    """The tasks and studies for which it may receive this device's data now."""

    key_order = (
        "id short name own_name addresses address_sources state last_heard exchanges tasks "
        "version platform python is_waiting why next command certified_by"
    )


class Peers(ResponseModel, frozen=True):
    """All other known devices in the network, and the pairs of running devices that cannot
    connect.
    """

    peers: list[Peer]
    missing_links: list[MissingLinkReport]


class Joined(ResponseModel, frozen=True):
    """The result of joining: the network id, this device's peer id and the verification words that
    the inviter also shows.

    With `is_waiting`, the device becomes a member only once the inviter's owner has confirmed the
    words, and `network` is null. `joining` in the status follows that wait.
    """

    network: str | None
    peer: str
    words: list[str]
    is_waiting: bool = False


class Guest(ResponseModel, frozen=True):
    """A device that joins once the owner has checked that it displays the same `words`. It has
    waited from `since`.
    """

    id: str
    short: str
    name: str
    since: float
    words: list[str]


class Pending(ResponseModel, frozen=True):
    """The newly joined devices that still need the owner's confirmation."""

    pending: list[Guest]


class PeerNamed(ResponseModel, frozen=True):
    """The full id of the device that the request referred to."""

    peer: str


class RevocationPreview(ResponseModel, frozen=True):
    """The consequences of revoking a device. `dependents` names the members that are revoked with
    it, and `effects` holds sentences.

    If this device may not revoke it, `refusal` says who may.
    """

    peer: str
    name: str
    dependents: list[str]
    effects: list[str]
    refusal: str | None


# Endpoints


def routes(daemon: Daemon) -> list[ApiRoute]:
    endpoints = DeviceEndpoints(daemon)
    return [
        json_route("GET", "/peers", endpoints.peers, command="chinwag peers"),
        json_route("POST", "/peers/{id}/name", endpoints.set_label, command="chinwag name"),
        json_route("POST", "/peers/{id}/promote", endpoints.promote, command="chinwag promote"),
        json_route("POST", "/peers/{id}/renew", endpoints.renew, command="chinwag renew"),
        json_route(
            "GET", "/peers/{id}/revocation", endpoints.preview_revocation, command="chinwag revoke"
        ),
        json_route("POST", "/peers/{id}/keep", endpoints.keep, command="chinwag revoke --dismiss"),
        *invites.routes(daemon),
        json_route("POST", "/join", endpoints.join, command="chinwag join"),
        json_route("POST", "/join/cancel", endpoints.cancel_join, command="chinwag join --cancel"),
        json_route("GET", "/pending", endpoints.pending, command="chinwag admit"),
        json_route("POST", "/pending/{id}", endpoints.confirm, command="chinwag admit"),
        json_route("POST", "/revocations", endpoints.revoke, command="chinwag revoke"),
    ]


class DeviceEndpoints:
    """The membership endpoints of one daemon."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def peers(self, request: Request) -> Peers:
        """List the other devices in the network."""
        waiting = {guest.peer.hex() for guest in self._daemon.guests()}
        membership = self._daemon.node.membership
        connections = ConnectionReporter(self._daemon.node.forwarding)
        missing_links = connections.list_missing_links()
        me = self._daemon.identity.peer.hex()
        own_missing_links = {
            link.devices[1]: link for link in missing_links if link.devices[0] == me
        }
        shares = defaultdict(list)
        for record in self._daemon.node.describe_sharing(self._daemon.clock.now()):
            for device in record.devices:
                if device.obstacle is None:
                    shares[device.id].append(record.name)
        peers = []
        for peer in self._daemon.peers():
            peer_id = PeerId(bytes.fromhex(peer["id"]))
            certificate = membership.get_certificate(peer_id)
            description = describe_peer(
                peer,
                connections.describe(peer_id),
                certified_by=None if certificate is None else certificate.invited_by.hex(),
                is_waiting=peer["id"] in waiting,
                awaits_recovery=certificate is None and peer_id in membership.certificates,
            )
            if (link := own_missing_links.get(description.id)) is not None:
                # The last dial's error would suggest that the device is switched off.
                description = replace(
                    description, why=link.why, next=f"To repair it, {link.next}", command=None
                )
            peers.append(replace(description, shares=shares[description.id]))
        return Peers(peers=peers, missing_links=missing_links)

    async def set_label(self, request: Request, params: NewName) -> PeerNamed:
        """Set or clear the local label of a device."""
        peer = resolve_peer(self._daemon, request.path_params["id"])
        name = (
            unicodedata.normalize("NFC", params.name).strip() if params.name is not None else None
        )
        if name is not None and not (0 < len(name) <= MAX_NAME and name.isprintable()):
            raise ControlError(
                f"A name must have 1 to {MAX_NAME} characters on one line.", None, Exit.USAGE
            )
        await submit_command(self._daemon, NamePeer(peer, name))
        return PeerNamed(peer=peer.hex())

    async def promote(self, request: Request) -> PeerNamed:
        """Give a connected member the right to invite devices and renew memberships. Only the
        network's founder can do this.
        """
        peer = resolve_peer(self._daemon, request.path_params["id"])

        def may_invite() -> bool:
            return any(
                member["id"] == peer.hex() and member["may_invite"]
                for member in self._daemon.status()["members"]
            )

        await submit_command(self._daemon, ExtensionCommand(MEMBERSHIP, "promote", {"peer": peer}))
        await _wait_for_member(may_invite)
        return PeerNamed(peer=peer.hex())

    async def renew(self, request: Request) -> PeerNamed:
        """Renew a connected member's certificate from this device, so that it no longer depends on
        the inviter that signed it.
        """
        peer = resolve_peer(self._daemon, request.path_params["id"])

        def is_certified_here() -> bool:
            certificate = self._daemon.node.membership.get_certificate(peer)
            return certificate is not None and certificate.invited_by == self._daemon.identity.peer

        await submit_command(self._daemon, ExtensionCommand(MEMBERSHIP, "renew", {"peer": peer}))
        await _wait_for_member(is_certified_here)
        return PeerNamed(peer=peer.hex())

    async def join(self, request: Request, params: JoinRequest) -> Joined:
        """Join a network using an invite link."""
        network = self._daemon.network
        waiting = await network.join(params.link, params.name, params.leave_network, params.at)
        if waiting is not None:
            return Joined(None, waiting.peer, list(waiting.words), is_waiting=True)
        identity = self._daemon.identity
        words = await asyncio.to_thread(
            derive_verification_words,
            identity.network,
            identity.certificate.invited_by,
            identity.peer,
        )
        return Joined(network=identity.network.hex(), peer=identity.peer.hex(), words=list(words))

    async def cancel_join(self, request: Request) -> PeerNamed:
        """Withdraw a request to join that waits for its confirmation, or dismiss its refusal."""
        self._daemon.network.cancel_join()
        return PeerNamed(peer=self._daemon.identity.peer.hex())

    async def pending(self, request: Request) -> Pending:
        """List the new devices whose verification words the owner has not yet compared."""
        identity = self._daemon.identity
        guests = []
        for guest in self._daemon.guests():
            is_member = guest.peer in self._daemon.node.membership.certificates
            network = identity.network if is_member else NO_NETWORK
            words = await asyncio.to_thread(
                derive_verification_words, network, identity.peer, guest.peer
            )
            short = format_short_id(guest.peer)
            guests.append(Guest(guest.peer.hex(), short, guest.name, guest.since, list(words)))
        return Pending(pending=guests)

    async def confirm(self, request: Request, params: Comparison) -> PeerNamed:
        """Confirm a new device if its verification words match, or turn it away if they do not."""
        reference = request.path_params["id"]
        matches = [
            g.peer
            for g in self._daemon.guests()
            if reference.lower() == g.peer.hex()
            or reference.upper() == format_short_id(g.peer)
            or reference == g.name
        ]
        if len(matches) != 1:
            if matches:
                message = (
                    f"{len(matches)} devices called {reference[:64]!r} are waiting; specify an id."
                )
            else:
                message = f"No device {reference[:64]!r} is waiting."
            raise NotFound(message, "chinwag admit")
        await submit_command(self._daemon, ConfirmMember(matches[0], params.yes))
        return PeerNamed(peer=matches[0].hex())

    async def revoke(self, request: Request, params: RevokeRequest) -> PeerNamed:
        """Revoke a device's membership of the network."""
        peer = self._resolve_subject(params.peer)
        await submit_command(self._daemon, RevokePeer(peer))
        return PeerNamed(peer=peer.hex())

    async def keep(self, request: Request) -> PeerNamed:
        """Keep a device as a member, and dismiss the revocations of it that wait for the founder's
        decision.
        """
        peer = self._resolve_subject(request.path_params["id"])
        await submit_command(self._daemon, ExtensionCommand(MEMBERSHIP, "keep", {"peer": peer}))
        return PeerNamed(peer=peer.hex())

    async def preview_revocation(self, request: Request) -> RevocationPreview:
        """Say what revoking a device would do to other members, to the models and to new tasks.
        Nothing is revoked.
        """
        peer = self._resolve_subject(request.path_params["id"])
        node = self._daemon.node
        get_name = node.get_name
        name = get_name(peer)
        try:
            leaving = node.membership.sign_revocations(
                peer, self._daemon.clock.now(), get_name
            ).keys()
        except MayNotRevoke as error:
            refusal = f"This device cannot revoke it: {error}."
            return RevocationPreview(peer.hex(), name, dependents=[], effects=[], refusal=refusal)
        dependents = sorted(map(get_name, leaving - {peer}))
        effects = describe_effects(
            list_trained_tasks(node), leaving, format_list([name, *dependents])
        )
        cut_off = sorted(map(get_name, node.forwarding.list_cut_off(leaving)))
        if cut_off:
            warning = (
                f"This cuts off {format_list(cut_off)}, which this device can reach only through {name}. "
                "To avoid that, first provide another way, such as a second member on that network or a broker."
            )
            effects.insert(0, warning)
        effects.append(
            "Saved models, custom and vertical models, and past answers of studies are not changed."
        )
        if not self._daemon.identity.may_make_inviters and not node.is_linked(peer):
            effects.append(
                f"If {name} was promoted or renewed elsewhere since this device saw it, the founder's owner has to confirm this."
            )
        return RevocationPreview(peer.hex(), name, dependents, effects, refusal=None)

    def _resolve_subject(self, reference: str) -> PeerId:
        """Resolve the subject of a revocation, which may be revoked already or known only from a
        revocation that waits.
        """
        try:
            return resolve_peer(self._daemon, reference)
        except NotFound:
            waiting = self._daemon.status().get("membership", {}).get("pending_revocations", [])
            known = [*self._daemon.peers(), *waiting]
            matches = {
                entry["id"]
                for entry in known
                if reference in (entry["id"], entry["short"], entry["name"])
            }
            if len(matches) != 1:
                raise
            return PeerId(bytes.fromhex(matches.pop()))


async def _wait_for_member(has_changed: Callable[[], bool]) -> None:
    """Wait until a member has reconnected with the expected change. Raises ControlError on
    timeout.
    """
    for _ in range(round(CHANGE_TIMEOUT_S / POLL_S)):
        if has_changed():
            return
        await asyncio.sleep(POLL_S)
    message = f"The device has not confirmed the change within {CHANGE_TIMEOUT_S:.0f} s."
    raise ControlError(message, "restart Chinwag on it, then try again", Exit.TIMEOUT)


def describe_peer(
    peer: Mapping[str, Any],
    connection: PeerConnection,
    *,
    certified_by: str | None,
    is_waiting: bool,
    awaits_recovery: bool,
) -> Peer:
    """Describe another device, with troubleshooting advice if it is unreachable."""
    advice = explain_unreachable(peer, awaits_recovery=awaits_recovery)
    why, next, command = advice if advice is not None else (None, None, None)
    return Peer(
        id=peer["id"],
        short=peer["short"],
        name=peer["name"],
        own_name=peer["own_name"],
        addresses=peer["addresses"],
        address_sources=peer["address_sources"],
        connection=connection,
        state=peer["state"],
        last_heard=peer["last_heard"],
        exchanges=peer["exchanges"],
        tasks=peer["tasks"],
        version=(peer["agent"] or "").partition("/")[2] or peer["version"],
        platform=peer["platform"],
        python=peer["python"],
        is_waiting=is_waiting,
        certified_by=certified_by,
        why=why,
        next=next,
        command=command,
    )
