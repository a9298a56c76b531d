"""The protocol extension that changes who can invite, and that carries revocations across a
recovery (SPEC 21).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.membership.certificates import is_founder_authority
from protocol.membership.identity import (
    Authority,
    MemberCertificate,
    PeerId,
    format_short_id,
    issue_authority,
    key_from_seed,
    public_key,
    raw_public_key,
)
from protocol.membership.membership_messages import (
    MAX_SETTLED,
    MEMBERSHIP,
    SETTLED_REVOCATIONS,
    FormerRevocation,
    InviterGrant,
    InviterKey,
    InviterOffer,
    SettledRevocations,
)
from protocol.membership.membership_rules import Claim
from protocol.messages import Message
from protocol.signed_envelopes import card_id

from ...status.membership_records import MembershipStatus, PendingRevocation
from ..events import Action, ExtensionCommand, LinkId, Seconds
from ..notifications import CommandRejected, RevocationDismissed, RevocationPending
from ..owner_commands import OwnerCommands
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .connection_table import Link
from .member_fields import MemberFields
from .membership import INVITER

MAX_REPORTS_PER_LINK: Final = 256
"""Number of former revocations sent on one connection. A neighbour disconnects a member that sends
400 messages at once.
"""


class MembershipCommands(Extension):
    """Promotes members to inviters, renews certificates on request, withdraws invites and does the
    founder's part in revocations.
    """

    name = MEMBERSHIP
    messages = (InviterOffer, InviterKey, InviterGrant, FormerRevocation, SettledRevocations)

    def __init__(self, context: NodeContext, saved: Saved, commands: OwnerCommands) -> None:
        super().__init__(context, saved)
        self._commands = commands
        self._membership = context.membership
        self._offered: set[LinkId] = set()
        """The links on which this device has offered the right to invite."""
        self._authority_key: Ed25519PrivateKey | None = None
        """The key that this device has proposed in answer to an offer. It is stored only together
        with its certificate.
        """
        self._announced_role = self._get_role()
        self._reviewed_changes: int | None = None
        self._pending: dict[PeerId, list[Claim]] = {}
        """The revocations that wait for the owner, as of the last review."""
        self._unanswered: dict[LinkId, set[bytes]] = {}
        """The revocations that each neighbour has reported, and that are not yet settled."""

    # Commands

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Run a command: `promote`, `renew` or `keep` the member `peer`, `withdraw` the invites
        with the given `digests`, or `sign-record`.
        """
        if command.verb == "sign-record":
            self._membership.request_record()
            return []
        if command.verb == "withdraw":
            return self._membership.withdraw_invites(command.arguments["digests"], now)
        peer = PeerId(command.arguments["peer"])
        name = self.context.view.name(peer)
        if command.verb == "keep":
            return self._keep(peer, name)
        links = self.context.links.get_established(peer)
        if peer in self._membership.guests:
            return _refuse(f"{name} is still waiting for you to compare the verification words")
        if not links:
            return _refuse(f"the device {name} is not connected; try again when it is")
        if command.verb == "renew":
            return self._renew(links[-1], now)
        return self._offer(peer)

    def _keep(self, peer: PeerId, name: str) -> list[Action]:
        actions = self._membership.dismiss_pending(peer)
        if self._membership.is_withheld(peer):
            # A founder without `settled-revocations` never tells of its decision.
            actions += self._membership.settle(self._membership.register.list_cards_against(peer))
        if not actions:
            return _refuse(f"no revocation of {name} waits for your decision")
        return [*actions, RevocationDismissed(peer.hex(), name)]

    def _renew(self, link: Link, now: Seconds) -> list[Action]:
        assert link.certificate is not None
        renewed = self._membership.renew_other(link.certificate, now)
        if renewed is None:
            return _refuse("only a device that can invite can renew a membership")
        if (
            not self._membership.identity.may_make_inviters
            and link.certificate.invited_by != self.context.me
        ):
            name = self.context.view.name(link.certificate.peer)
            return _refuse(
                f"this device did not sign the certificate of {name}, so only the network's founder can renew it unasked"
            )
        return [self.send(link, renewed)]

    def _offer(self, peer: PeerId) -> list[Action]:
        if not self._membership.identity.may_make_inviters:
            return _refuse("only the network's founder can grant the right to invite")
        link = self.link_to(peer)
        if link is None:
            return _refuse(
                f"the version of Chinwag on {self.context.view.name(peer)} is too old for that; update it first"
            )
        self._offered.add(link.id)
        return [self.send(link, InviterOffer())]

    # Messages

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        # The founder may have missed a revocation before the recovery. A member cannot always tell
        # it from the other inviters.
        if not link.supports(INVITER):
            return []
        cards = list(self._membership.register.former_claims)
        if len(cards) > MAX_REPORTS_PER_LINK:
            cards = self.context.random.sample(cards, MAX_REPORTS_PER_LINK)
        return [self.send(link, FormerRevocation(card)) for card in cards]

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._offered.discard(link.id)
        self._unanswered.pop(link.id, None)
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
                return self._receive_report(link, card)
            case SettledRevocations(cards) if link.peer == self._find_founder():
                return self._membership.settle(cards)
        return []

    def _receive_report(self, link: Link, card: bytes) -> list[Action]:
        assert link.peer is not None
        assert link.hello is not None
        actions = self._membership.add_report(card, link.peer)
        if (
            self._membership.identity.may_make_inviters
            and card in self._membership.register.former_claims
            and link.supports(SETTLED_REVOCATIONS)
        ):
            self._unanswered.setdefault(link.id, set()).add(card)
            self._reviewed_changes = None
        return actions

    def _find_founder(self) -> PeerId | None:
        """Return the founder's id if it has signed this device's certificate, as it does in a
        recovery.
        """
        identity = self._membership.identity
        if not is_founder_authority(identity.root, identity.inviter):
            return None
        return identity.certificate.invited_by

    def _propose_key(self, link: Link) -> list[Action]:
        if self._authority_key is None:
            self._authority_key = key_from_seed(self.context.random.randbytes(32))
        return [self.send(link, InviterKey(raw_public_key(self._authority_key)))]

    def _grant(self, link: Link, key: bytes, now: Seconds) -> list[Action]:
        identity = self._membership.identity
        assert identity.root_key is not None
        assert link.peer is not None
        self._offered.discard(link.id)
        authority = issue_authority(
            identity.root_key, identity.root, public_key(key), link.peer, now
        )
        return [self.send(link, InviterGrant(authority))]

    # Upkeep

    def advance(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        if (
            self._membership.identity.may_make_inviters
            and self._reviewed_changes != self._membership.changes
        ):
            actions += self._review_revocations(now)
            self._reviewed_changes = self._membership.changes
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

    def _review_revocations(self, now: Seconds) -> list[Action]:
        """Repeat with the root key the revocations that are in force, and tell the owner of those
        that newly wait for a decision.
        """
        actions: list[Action] = []
        for peer in self._membership.register.list_unrepeated():
            if self._membership.count_spare_revocations():
                actions += self._commands.revoke(peer, now)
        pending = self._membership.list_pending()
        for peer in sorted(pending.keys() - self._pending.keys()):
            actions.append(RevocationPending(peer.hex(), self.context.view.name(peer)))
        self._pending = pending
        return actions + self._answer_reports()

    def _answer_reports(self) -> list[Action]:
        """Tell the neighbours which of their revocations are settled. The revocations that replace
        them have been sent before.
        """
        undecided = {claim.card for claims in self._pending.values() for claim in claims}
        actions: list[Action] = []
        for link_id, cards in self._unanswered.items():
            settled = sorted(cards - undecided)[:MAX_SETTLED]
            if settled and link_id in self.context.links:
                cards.difference_update(settled)
                message = SettledRevocations(tuple(map(card_id, settled)))
                actions.append(self.send(self.links[link_id], message))
        return actions

    # Status

    def describe(self, members: Sequence[MemberFields], now: Seconds) -> MembershipStatus:
        """Return the network's inviters, the progress of a recovery and the revocations that wait
        for the owner. The daemon adds the `warnings`.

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
            # An inviter renews its own certificate, so one whose last certificate has expired has
            # been away for at least a month.
            elif (
                certificate is not None
                and certificate.not_after > now
                and INVITER in member["capabilities"]
            ):
                inviters.append(peer)
        issuer = identity.certificate.invited_by
        if issuer not in inviters and self._membership.get_certificate(issuer) is None:
            # This device has just joined, and has not connected to its inviter yet.
            inviters.append(issuer)
        names = self.context.view.list_names(inviters)
        founder = self._find_founder()
        return MembershipStatus(
            is_founder=identity.may_make_inviters,
            founder=founder.hex() if founder else None,
            former_founders=sorted(peer.hex() for peer in self._find_former_founders()),
            inviters=names,
            awaiting_recovery=awaiting_recovery,
            pending_revocations=[
                self._describe_pending(peer, claims[0]) for peer, claims in self._pending.items()
            ],
            withheld=[self.context.view.name(peer) for peer in self._membership.list_withheld()],
            invites_closed_at=self._membership.invites_closed_at,
            restored_at=self._membership.restored_at,
            warnings=[],
        )

    def _find_former_founders(self) -> set[PeerId]:
        """Return the founders of the former networks. Where this device's certificate came from
        another inviter, return all inviters.
        """
        founders = set()
        for former in self._membership.identity.former_memberships:
            if is_founder_authority(former.root, former.inviter):
                founders.add(Authority.from_der(former.inviter).holder)
                continue
            for (network, _), leaf in self._membership.register.former_leaves.items():
                if network == former.network:
                    founders.add(MemberCertificate.from_der(leaf).invited_by)
        return founders

    def _describe_pending(self, peer: PeerId, claim: Claim) -> PendingRevocation:
        get_name = self.context.view.name
        name = get_name(peer)
        signer = get_name(claim.inviter) if claim.inviter else None
        reporter = get_name(claim.reporter) if claim.reporter else None
        inviter = None if claim.subject == peer else get_name(claim.subject)
        return PendingRevocation(
            id=peer.hex(),
            short=format_short_id(peer),
            name=name,
            signer=signer,
            reporter=reporter,
            revoked_inviter=inviter,
            message=_explain_pending(name, signer, reporter, inviter),
        )


def _explain_pending(
    name: str, signer: str | None, reporter: str | None, revoked_inviter: str | None
) -> str:
    """Tell the founder's owner who revoked a device, and why that is not in force."""
    signer = signer or "A former founder"
    fact = f"{signer} revoked {name}"
    if revoked_inviter is not None:
        fact = f"{signer} revoked {revoked_inviter}, which had invited {name}"
    if reporter is not None:
        return f"{fact}, as {reporter} reported after the recovery. Whoever holds a lost device could have done that."
    return f"{fact}, but that does not cover the last certificate of {name} that this device saw."


def _refuse(reason: str) -> list[Action]:
    return [CommandRejected(reason)]
