"""The protocol extension that changes who can invite, and that carries revocations across a recovery (SPEC 21)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.identity import PeerId, issue_authority, key_from_seed, public_key, raw_public_key
from protocol.membership_messages import MEMBERSHIP, FormerRevocation, InviterGrant, InviterKey, InviterOffer
from protocol.messages import Message

from ..events import Action, ExtensionCommand, LinkId, Notify, Seconds
from ..owner_commands import OwnerCommands
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .connection_table import Link
from .membership import INVITER


class MembershipCommands(Extension):
    """Promotes members to inviters, renews certificates on request, withdraws invites and repeats former revocations."""

    name = MEMBERSHIP
    messages = (InviterOffer, InviterKey, InviterGrant, FormerRevocation)

    def __init__(self, context: NodeContext, saved: Saved, commands: OwnerCommands) -> None:
        super().__init__(context, saved)
        self._commands = commands
        self._membership = context.membership
        self._offered: set[LinkId] = set()
        """The links on which this device has offered the right to invite."""
        self._authority_key: Ed25519PrivateKey | None = None
        """The key that this device has proposed in answer to an offer. It is stored only together with its certificate."""
        self._announced_role = self._get_role()
        self._has_repeated_revocations = False

    # Commands

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Run a command: `promote` or `renew` the member `peer`, or `withdraw` the invites with the given `digests`."""
        if command.verb == "withdraw":
            return self._membership.withdraw_invites(command.arguments["digests"], now)
        peer = PeerId(command.arguments["peer"])
        name = self.context.view.name(peer)
        links = self.context.links.get_established(peer)
        if peer in self._membership.guests:
            return _refuse(f"{name} is still waiting for you to compare the verification words")
        if not links:
            return _refuse(f"the device {name} is not connected; try again when it is")
        if command.verb == "renew":
            return self._renew(links[-1], now)
        return self._offer(peer)

    def _renew(self, link: Link, now: Seconds) -> list[Action]:
        assert link.certificate is not None
        renewed = self._membership.renew_other(link.certificate, now)
        if renewed is None:
            return _refuse("only a device that can invite can renew a membership")
        return [self.send(link, renewed)]

    def _offer(self, peer: PeerId) -> list[Action]:
        if not self._membership.identity.may_make_inviters:
            return _refuse("only the network's founder can grant the right to invite")
        link = self.link_to(peer)
        if link is None:
            return _refuse(f"the version of Chinwag on {self.context.view.name(peer)} is too old for that; update it first")
        self._offered.add(link.id)
        return [self.send(link, InviterOffer())]

    # Messages

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        # The new founder issued this device's first certificate after the recovery, and may have missed a revocation before it.
        if link.peer != self._membership.identity.certificate.invited_by:
            return []
        return [self.send(link, FormerRevocation(card)) for card in self._membership.former.list_revocations()]

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._offered.discard(link.id)
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        match message:
            case InviterOffer() if not self._membership.identity.may_invite:
                return self._propose_key(link)
            case InviterKey(key) if link.id in self._offered:
                return self._grant(link, key, now)
            case InviterGrant(authority) if self._authority_key is not None:
                return self._membership.accept_authority(self._authority_key, authority, now)
            case FormerRevocation(card):
                stored = self._membership.add_former_revocation(card, now)
                return [*stored, *self._repeat_revocations(now)] if stored else []
        return []

    def _propose_key(self, link: Link) -> list[Action]:
        if self._authority_key is None:
            self._authority_key = key_from_seed(self.context.random.randbytes(32))
        return [self.send(link, InviterKey(raw_public_key(self._authority_key)))]

    def _grant(self, link: Link, key: bytes, now: Seconds) -> list[Action]:
        identity = self._membership.identity
        assert identity.root_key is not None
        assert link.peer is not None
        self._offered.discard(link.id)
        authority = issue_authority(identity.root_key, identity.root, public_key(key), link.peer, now)
        return [self.send(link, InviterGrant(authority))]

    # Upkeep

    def advance(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        if not self._has_repeated_revocations:
            self._has_repeated_revocations = True
            actions += self._repeat_revocations(now)
        role = self._get_role()
        if role != self._announced_role:
            # Members learn a device's issuer and its right to invite only from a handshake.
            self._announced_role = role
            actions += self._commands.reconnect(now)
        return actions

    def _get_role(self) -> tuple[bytes, bool]:
        """Return the issuer of this device's certificate, and whether the device can invite."""
        identity = self._membership.identity
        return identity.inviter, identity.may_invite

    def _repeat_revocations(self, now: Seconds) -> list[Action]:
        """Revoke under the new root the peers that a former network revoked, so that devices that join later refuse them too."""
        if not self._membership.identity.may_make_inviters:
            return []
        peers = self._membership.find_unrepeated_revocations()
        return [action for peer in peers for action in self._commands.revoke(peer, now)]

    # Status

    def describe(self, members: Sequence[Mapping[str, Any]], now: Seconds) -> dict[str, Any]:
        """Return the names of the devices that can invite and of those that have yet to follow a recovery, as JSON values.

        `members` holds the other members with the capabilities that they last advertised.
        """
        identity = self._membership.identity
        inviters = [self.context.me] if identity.may_invite else []
        awaiting_recovery = []
        for member in members:
            peer = PeerId(bytes.fromhex(member["id"]))
            certificate = self._membership.get_certificate(peer)
            if certificate is None and peer in self._membership.certificates:
                awaiting_recovery.append(member["name"])
            # An inviter renews its own certificate, so one whose last certificate has expired has been away for at least a month.
            elif certificate is not None and certificate.not_after > now and INVITER in member["capabilities"]:
                inviters.append(peer)
        issuer = identity.certificate.invited_by
        if issuer not in inviters and self._membership.get_certificate(issuer) is None:
            inviters.append(issuer)  # This device has just joined, and has not connected to its inviter yet.
        names = sorted(self.context.view.name(peer) for peer in inviters)
        return {"is_founder": identity.may_make_inviters, "inviters": names, "awaiting_recovery": awaiting_recovery}


def _refuse(reason: str) -> list[Action]:
    return [Notify("command.refused", {"reason": reason})]
