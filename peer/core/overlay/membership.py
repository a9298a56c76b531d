"""Network membership: invites, admission, certificate renewal, revocation and this peer's signed record.

Revocations are gossiped first and override any record. Any neighbour that may invite can renew a certificate, well before it expires.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.identity import Identity, MemberCertificate, PeerId, is_renewable, issue_leaf, renewal_due, verify_authority, verify_chain
from protocol.joining import JoinRefused, admit
from protocol.messages import Join, Joined, Renewed
from protocol.peer_records import MAX_TASKS, PeerRecord, open_record, select_advertised_addresses, sign_record
from protocol.recovery import FormerNetworks, NotFormerMember, list_chains, list_memberships
from protocol.revocations import Revocations, revoke
from protocol.signed_envelopes import card_id
from protocol.wire import WireError

from ..events import Action, Address, AllowJoins, Notify, Persist, Seconds
from ..persisted_records import (
    FORMER_LEAVES,
    FORMER_REVOCATIONS,
    ForgetGuest,
    KeepAuthority,
    KeepCertificate,
    KeepGuest,
    KeepInvite,
    KeepLeaf,
    KeepRevocation,
    KeepSequence,
    Saved,
    StoreValue,
)
from .clone_detection import CloneDetector, CloneVerdict
from .invites import CONFIRMATION_PREFIX, RECOVERY_PREFIX, InviteTable, get_token_prefix, hash_token

RECORD_LIFE_S: Final = 7 * 86_400
"""Validity of a peer record in seconds. A laptop may be switched off for a week."""

RECORD_REFRESH_S: Final = 6 * 3600
"""Seconds after which an unchanged record is signed again."""

MAX_REVOCATIONS: Final = 4096
"""Maximum number of revocations stored (4 KiB each at most, 16 MiB in total). A network that exceeds this needs a new root."""

CERTIFICATE_CACHE_SIZE: Final = 1024
"""Size of the parsed certificate cache. Every revocation is checked against every neighbour, and parsing takes 0.1 ms."""

ISSUER_PRIORITY: Final = 1 / 4
"""Fraction of a certificate's lifetime above which only its issuer is asked to renew it: the first week of the renewal period.

Revoking an inviter revokes every certificate that it signed, so a member should depend on another inviter only when it has to.
"""

INVITER: Final = "inviter"
"""HELLO capability of a peer that may sign certificates."""


class Membership:
    """Tracks this peer's identity and invites, and the certificates and revocations of other members."""

    def __init__(self, identity: Identity, name: str, saved: Saved) -> None:
        self.identity = identity
        self._name = name
        self._sequence = saved.sequence
        self.invites = InviteTable(saved)
        self.certificates = dict(saved.certificates)
        self.guests: dict[PeerId, KeepGuest] = dict(saved.guests)
        """Members admitted by this peer whose verification words the owner has not confirmed. No data is sent to them."""
        self.revocations = Revocations(identity.root)
        for card in saved.revocations:
            self.revocations.add(card)
        self.former = _load_former_networks(identity, saved)
        self.is_self_revoked = self._check_self_revoked()
        self.clones = CloneDetector(saved.sequence)
        self.addresses: tuple[Address, ...] = ()
        self.record: bytes = b""
        self._signed: tuple[tuple[Address, ...], Sequence[bytes]] | None = None
        self._signed_at: Seconds = Seconds(0.0)
        self._is_renewing_since: Seconds = Seconds(0.0)

    # Own record

    def sign_record(self, tasks: Sequence[bytes], now: Seconds) -> list[Action]:
        """Sign a new advertisement of this peer's name, addresses and tasks if they have changed or the last one is old.

        Return the database write that must precede sending it, or [] if nothing was signed.
        """
        if self._signed == (self.addresses, tasks) and now - self._signed_at < RECORD_REFRESH_S:
            return []
        self._sequence = max(self._sequence + 1, int(now))
        self._signed, self._signed_at = (self.addresses, tasks), now
        record = PeerRecord(
            sequence=self._sequence,
            name=self._name,
            addresses=select_advertised_addresses(self.addresses),
            tasks=tuple(sorted(tasks)[:MAX_TASKS]),
            expires=int(now) + RECORD_LIFE_S,
        )
        self.record = sign_record(record, self.identity.key)
        self.clones.note_signed(self._sequence)
        return [Persist((KeepSequence(self._sequence),))]

    def check_own_record(self, card: bytes, now: Seconds) -> CloneVerdict:
        """Check whether a received peer advertisement signed with this device's key indicates a cloned device or a restored backup.

        Raises WireError if the advertisement (`card`) is invalid.
        """
        if not self.record or card == self.record:
            return CloneVerdict.NOTHING
        theirs = open_record(card)[1]
        verdict = self.clones.classify(theirs, open_record(self.record)[1], now)
        if verdict in (CloneVerdict.COPY, CloneVerdict.KNOWN):
            if not self.clones.may_answer(now):
                return CloneVerdict.NOTHING
            self._sequence, self._signed = theirs.sequence, None
        return verdict

    def is_silent(self, now: Seconds) -> bool:
        """Return True if this peer must stop communicating, because its membership is revoked or another device is using its key."""
        return self.is_self_revoked or self.clones.is_silent(now)

    # Revocations

    def is_revoked(self, certificate: MemberCertificate) -> bool:
        return certificate.peer in self.former.revoked_peers or self.revocations.is_revoked(certificate)

    def is_barred(self, peer: PeerId) -> bool:
        """Return True if the peer's key, or its last known certificate, is revoked."""
        if not len(self.revocations) and not self.former.revoked_peers:
            return False
        if peer in self.revocations.revoked_peers or peer in self.former.revoked_peers:
            return True
        certificate = self.get_certificate(peer)
        if certificate is None:
            return self.former.has_revoked_leaf(peer)
        return self.is_revoked(certificate)

    def is_known_revoked(self, peer: PeerId) -> bool:
        """Return True if the peer is barred, or if an inviter has revoked it and this device has seen no other certificate of it."""
        return self.is_barred(peer) or (peer not in self.certificates and peer in self.revocations.subjects)

    def get_certificate(self, peer: PeerId) -> MemberCertificate | None:
        """Return the last certificate that a peer presented, or None if it has presented none under the present root."""
        leaf = self.certificates.get(peer)
        if leaf is None or self.former.has_leaf(peer, leaf):
            return None
        return _parse_certificate(leaf)

    def revoked_peers(self) -> list[PeerId]:
        """Return the sorted ids of all peers known to be revoked."""
        barred = {peer for peer in self.certificates if self.is_barred(peer)}
        return sorted(self.revocations.revoked_peers | self.former.revoked_peers | barred)

    def _check_self_revoked(self) -> bool:
        return self.revocations.is_revoked(self.identity.certificate)

    def add_revocation(self, card: bytes) -> list[Action]:
        """Store a revocation and return the resulting actions, or [] if it is known. Raises WireError if it is invalid or unauthorized."""
        if len(self.revocations) >= MAX_REVOCATIONS or not self.revocations.add(card):
            return []
        self.is_self_revoked = self._check_self_revoked()
        revoked = [peer for peer in self.guests if self.is_barred(peer)]
        for peer in revoked:
            del self.guests[peer]
        return [Persist((KeepRevocation(card), *map(ForgetGuest, revoked))), Notify("peer.revoked", {"card": card_id(card).hex()})]

    def revoke(self, peer: PeerId, now: Seconds) -> tuple[bytes, list[Action]]:
        """Revoke a peer and return the signed revocation with its actions. Raises MayNotRevoke if this device lacks the authority."""
        card = revoke(self.identity, self.certificates.get(peer, peer), int(now))
        return card, self.add_revocation(card)

    def store_certificate(self, certificate: MemberCertificate) -> list[Action]:
        """Store the certificate that a peer presented, if it has changed."""
        if self.certificates.get(certificate.peer) == certificate.der:
            return []
        self.certificates[certificate.peer] = certificate.der
        return [Persist((KeepCertificate(certificate.peer, certificate.der),))]

    # Invites

    def open_invite(
        self, token: bytes, expires: Seconds, *, may_invite: bool, is_compared: bool = False, devices: int | None = 1
    ) -> list[Action]:
        """Store the hash of an invite token, and accept join requests until it expires.

        The token admits `devices` new devices. If that is None, it is a recovery link for the members of a former network.
        """
        prefix = get_token_prefix(is_compared=is_compared, is_recovery=devices is None)
        records = self.invites.add(KeepInvite(hash_token(token, prefix), expires, may_invite), devices)
        return [Persist(tuple(records)), self.make_join_window()]

    def make_join_window(self) -> AllowJoins:
        """Return the action that lets devices without a certificate connect until the last open invite expires."""
        return self.invites.make_join_window()

    def expire_invites(self, now: Seconds) -> list[Action]:
        records = self.invites.close_expired(now)
        return [Persist(tuple(records)), self.make_join_window()] if records else []

    def withdraw_invites(self, digests: Sequence[bytes], now: Seconds) -> list[Action]:
        """Close invites before they expire. The devices that have joined with them remain members."""
        records = []
        for digest in digests:
            if self.invites.find(digest, now) is not None:
                records += self.invites.close(digest)
        return [Persist(tuple(records)), self.make_join_window()] if records else []

    def admit(self, join: Join, now: Seconds) -> tuple[Joined, list[Action]]:
        """Admit a device with a valid invite token, or raise JoinRefused. The use of the token is durable before the reply is sent."""
        if join.former is not None:
            return self._readmit(join, now)
        guest_invite = self.invites.find(hash_token(join.token, CONFIRMATION_PREFIX), now)
        invite = guest_invite or self.invites.find(hash_token(join.token), now)
        if invite is None:
            raise JoinRefused("this invite is not open: it has been used, has expired or was withdrawn")
        joined = admit(self.identity, join, invite.may_invite, int(now))
        certificate = MemberCertificate.from_der(joined.leaf)
        self.certificates[certificate.peer] = certificate.der
        records = [*self.invites.use(invite.digest), KeepCertificate(certificate.peer, certificate.der)]
        if guest_invite is not None:
            self.guests[certificate.peer] = KeepGuest(certificate.peer, join.name, now)
            records.append(self.guests[certificate.peer])
        facts = {"peer": certificate.peer.hex(), "name": join.name, "is_guest": guest_invite is not None}
        return joined, [Persist(tuple(records)), self.make_join_window(), Notify("member.joined", facts)]

    def _readmit(self, join: Join, now: Seconds) -> tuple[Joined, list[Action]]:
        """Admit a member of a former network with the key that it had there, or raise JoinRefused."""
        if self.invites.find(hash_token(join.token, RECOVERY_PREFIX), now) is None:
            raise JoinRefused("this recovery link is not open: it has expired or was withdrawn")
        joined = admit(self.identity, join, False, int(now))  # This verifies that the device holds the key.
        peer = MemberCertificate.from_der(joined.leaf).peer
        if peer == self.identity.peer or peer in self.revocations.subjects:
            raise JoinRefused(f"{join.name} was revoked, or has this device's key")
        try:
            network, former = self.former.verify_member(peer, join.former or ())
        except NotFormerMember as error:
            raise JoinRefused(f"{join.name} {error}") from None
        self.certificates[peer] = joined.leaf
        records = (KeepCertificate(peer, joined.leaf), *self._replace_former_leaves(network, former))
        answer = replace(joined, former=list_chains(self.identity.former_memberships))
        return answer, [Persist(records), Notify("member.recovered", {"peer": peer.hex(), "name": join.name})]

    def _replace_former_leaves(self, network: bytes, certificate: MemberCertificate) -> list[StoreValue]:
        """Keep only the former certificate that a member has presented. A revocation of its issuer may still arrive from another member."""
        outdated = [key for key in self.former.leaves if key[1] == certificate.peer]
        for key in outdated:
            del self.former.leaves[key]
        self.former.leaves[network, certificate.peer] = certificate.der
        deletions = [StoreValue(FORMER_LEAVES, b"".join(key).hex(), None) for key in outdated]
        return [*deletions, StoreValue(FORMER_LEAVES, (network + certificate.peer).hex(), certificate.der)]

    def confirm_member(self, peer: PeerId) -> list[Action]:
        """Grant full membership to a newly joined device after the owner has confirmed that both devices show the same verification
        words.
        """
        guest = self.guests.pop(peer)
        return [Persist((ForgetGuest(peer),)), Notify("guest.welcome", {"peer": peer.hex(), "name": guest.name})]

    # Renewal

    def wants_renewal(self, inviter: PeerId | None, now: Seconds) -> bool:
        """Return True if it is time to ask `inviter` to renew this peer's certificate. Requests are at least a minute apart."""
        certificate = self.identity.certificate
        if not renewal_due(certificate, int(now)) or now - self._is_renewing_since < 60:
            return False
        lifetime_s = certificate.not_after - certificate.not_before
        return inviter == certificate.invited_by or certificate.not_after - now < ISSUER_PRIORITY * lifetime_s

    def note_renewal_request(self, now: Seconds) -> None:
        self._is_renewing_since = now

    def renew_self(self, now: Seconds) -> list[Action]:
        """Renew this peer's own membership certificate if it is nearing expiry and the peer has the authority to sign certificates."""
        identity = self.identity
        if not (identity.may_invite and renewal_due(identity.certificate, int(now))):
            return []
        assert identity.authority_key is not None
        assert identity.authority is not None
        leaf = issue_leaf(identity.authority_key, identity.authority, identity.key.public_key(), int(now))
        return self._install_leaf(leaf, identity.authority)

    def has_expired(self, now: Seconds) -> bool:
        """Return True if this peer's certificate has expired, in which case it can only ask an inviter for renewal."""
        return self.identity.certificate.not_after <= now

    def would_renew(self, certificate: MemberCertificate, now: Seconds) -> bool:
        """Return True if a member with an expired certificate may connect, solely to renew it."""
        return self.identity.may_invite and is_renewable(certificate, now) and not self.is_revoked(certificate)

    def renew_other(self, certificate: MemberCertificate, now: Seconds) -> Renewed | None:
        """Issue a new certificate to a connected member, or return None if this peer may not."""
        identity = self.identity
        if identity.authority_key is None or identity.authority is None or self.is_revoked(certificate):
            return None
        leaf = issue_leaf(identity.authority_key, identity.authority, certificate.public_key, int(now))
        return Renewed(inviter=identity.authority, leaf=leaf)

    def accept_renewal(self, message: Renewed, now: Seconds) -> list[Action]:
        """Install a renewed certificate if it is for this peer's key, chains to the root and expires later."""
        try:
            verify_chain(self.identity.root, message.inviter, message.leaf, int(now))
            certificate = MemberCertificate.from_der(message.leaf)
        except WireError:
            return []
        is_better = certificate.peer == self.identity.peer and certificate.not_after > self.identity.certificate.not_after
        return self._install_leaf(message.leaf, message.inviter) if is_better else []

    def _install_leaf(self, leaf: bytes, inviter: bytes) -> list[Action]:
        self.identity = replace(self.identity, leaf=leaf, inviter=inviter)
        self.is_self_revoked = self._check_self_revoked()
        until = self.identity.certificate.not_after
        return [Persist((KeepLeaf(leaf, inviter),)), Notify("identity.renewed", {"until": until})]

    # The right to invite

    def accept_authority(self, key: Ed25519PrivateKey, authority: bytes, now: Seconds) -> list[Action]:
        """Install the right to invite if the root has certified `key` for this peer. Raises WireError otherwise."""
        if self.identity.may_invite:
            return []
        verify_authority(self.identity.root, authority, now)
        self.identity = replace(self.identity, authority_key=key, authority=authority)
        return [Persist((KeepAuthority(key, authority),)), Notify("identity.promoted", {})]

    # Recovery

    def add_former_revocation(self, card: bytes, now: Seconds) -> list[Action]:
        """Store a revocation that a member brings from a former network, and return [] if it is known, invalid or too late.

        Whoever finds the lost founder can still sign with the former root. Its revocations therefore count only while a recovery link
        is open.
        """
        if not self.invites.is_recovery_open(now) or len(self.revocations) >= MAX_REVOCATIONS:
            return []
        if not self.former.add_revocations([card]):
            return []
        return [Persist((StoreValue(FORMER_REVOCATIONS, card_id(card).hex(), card),))]

    def find_unrepeated_revocations(self) -> list[PeerId]:
        """Return the peers that a former network revoked and the present root has not, including readmitted ones whose inviter was."""
        readmitted = [peer for _, peer in self.former.leaves if self.get_certificate(peer) is not None]
        revoked = self.former.revoked_peers | set(filter(self.former.has_revoked_leaf, readmitted))
        return sorted(revoked - self.revocations.revoked_peers - {self.identity.peer})

    def collect_history(self) -> FormerNetworks:
        """Return the revocations of the present and former networks, to check a device that has begun a recovery."""
        cards = [*self.former.list_revocations(), *self.revocations.cards()]
        return FormerNetworks(list_memberships(self.identity), cards, {})

    def status(self, now: Seconds) -> dict[str, Any]:
        copy = self.clones.status(now)
        return {"may_invite": self.identity.may_invite, "certificate_until": self.identity.certificate.not_after, "copy": copy}


def _load_former_networks(identity: Identity, saved: Saved) -> FormerNetworks:
    leaves = {}
    for key, leaf in saved.values.get(FORMER_LEAVES, {}).items():
        ids = bytes.fromhex(key)
        leaves[ids[:32], PeerId(ids[32:])] = leaf
    return FormerNetworks(identity.former_memberships, saved.values.get(FORMER_REVOCATIONS, {}).values(), leaves)


@lru_cache(CERTIFICATE_CACHE_SIZE)
def _parse_certificate(leaf: bytes) -> MemberCertificate:
    return MemberCertificate.from_der(leaf)
