"""Network membership: invites, admission, certificate renewal, revocation and this peer's signed
record.

`protocol/membership/membership_rules.py` decides who is a member. This module applies its decisions
and returns the writes that make them durable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from hashlib import sha256
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.membership.identity import (
    Identity,
    MemberCertificate,
    PeerId,
    is_renewable,
    issue_leaf,
    renewal_due,
    verify_authority,
)
from protocol.membership.joining import GUEST_WAIT_S, JoinRefused, admit
from protocol.membership.keys import hash_raw_key
from protocol.membership.membership_rules import (
    Claim,
    MemberRegister,
    NotFormerMember,
    choose_chain,
    may_adopt_renewal,
    must_sign_own_leaf,
)
from protocol.membership.peer_records import (
    PeerRecord,
    open_record,
    select_advertised_addresses,
    sign_record,
)
from protocol.membership.recovery import list_chains
from protocol.membership.revocations import MayNotRevoke, revoke
from protocol.messages import CertificateChain, Join, Joined, Renewed
from protocol.signed_envelopes import card_id
from protocol.wire import decode

from ..events import Action, Address, Persist, Seconds
from ..notifications import (
    CommandRejected,
    GuestWelcomed,
    IdentityPromoted,
    IdentityRenewed,
    IdentityRestored,
    InvitesClosed,
    MemberJoined,
    MemberRecovered,
    PeerRevoked,
)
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
    StoredRecord,
    StoreValue,
)
from .clone_detection import CloneDetector, CloneVerdict
from .invites import (
    CONFIRMATION_PREFIX,
    GUEST_PREFIX,
    RECOVERY_PREFIX,
    InviteTable,
    get_token_prefix,
    hash_token,
)
from .member_fields import IdentityFields

RECORD_LIFE_S: Final = 7 * 86_400
"""Validity of a peer record in seconds. A laptop may be switched off for a week."""

RECORD_REFRESH_S: Final = 6 * 3600
"""Seconds after which an unchanged record is signed again."""

MAX_REVOCATIONS: Final = 4096
"""Maximum number of revocations stored (4 KiB each at most, 16 MiB in total). A network that
exceeds this needs a new root.
"""

TOO_MANY_REVOCATIONS: Final = (
    "this network cannot hold another revocation; found a new one, and invite the other devices"
)

INVITE_RECORD_GAP_S: Final = 30.0
"""Minimum seconds between records that are signed only because an invite was used. Neighbours
accept one every ten seconds.
"""

MAX_OWN_CHAINS: Final = 8
"""Number of its own certificates that a member keeps, in case the latest were dated by a wrong
clock. They span more than a year.
"""

OWN_CHAINS: Final = "own-chains"
"""Namespace of those certificates, keyed by their position."""

REPORTS: Final = "reported-revocations"
"""Namespace of the revocations that members have brought from former networks. Each value is the
member's id followed by the card.
"""

DISMISSALS: Final = "dismissed-revocations"
"""Namespace of the owner's decisions to keep a member despite a revocation."""

SETTLED: Final = "settled-revocations"
"""Namespace of the ids of the former networks' revocations that this device no longer applies."""

RESTORE: Final = "restore"
RESTORE_KEY: Final = "started"
"""Namespace and key of `Membership.consent_valid_from`."""

SELF_REVOKED: Final = "this device's membership was revoked"

ISSUER_PRIORITY: Final = 1 / 4
"""Fraction of a certificate's lifetime above which only its issuer is asked to renew it: the first
week of the renewal period.

Revoking an inviter revokes every certificate that it signed, so a member should depend on another
inviter only when it has to.
"""

INVITER: Final = "inviter"
"""HELLO capability of a peer that may sign certificates."""


class Membership:
    """Tracks this peer's identity and invites, and the certificates and revocations of other
    members.
    """

    def __init__(self, identity: Identity, name: str, saved: Saved) -> None:
        self.identity = identity
        self._name = name
        self._sequence = saved.sequence
        self.invites = InviteTable(saved)
        self.invites_closed_at: Seconds | None = None
        """The time at which a detected restore closed invites, unless the owner has opened one
        since.
        """
        self.restored_at: Seconds | None = None
        """The time at which this process noticed that its home folder came from a backup."""
        self.consent_valid_from = float(saved.values.get(RESTORE, {}).get(RESTORE_KEY, 0))
        """The start of the last process that noticed a restore. The owner may since have withdrawn
        any earlier consent, so it holds only if this device's later record confirms it.
        """
        self._started_at = 0.0
        self.register = _load_register(identity, saved)
        self.certificates = self.register.certificates
        self.revocations = self.register.revocations
        self.changes = 0
        """Counter for cache invalidation, incremented whenever the register changes."""
        self.guests: dict[PeerId, KeepGuest] = dict(saved.guests)
        """The devices whose verification words the owner has not confirmed. Only those that
        release 0.16.0 or an earlier one has admitted have a certificate. No data is sent to them.
        """
        self.is_self_revoked = self._check_self_revoked()
        self.clones = CloneDetector(saved.sequence)
        self.addresses: tuple[Address, ...] = ()
        self.record: bytes = b""
        self._signed: tuple[tuple[Address, ...], Sequence[bytes]] | None = None
        self._signed_at: Seconds = Seconds(0.0)
        self._refresh_after_s: float = RECORD_REFRESH_S
        self._is_renewing_since: Seconds = Seconds(0.0)
        self._asked: set[PeerId] = set()
        """The inviters that this device has asked to renew its present certificate."""
        self._own_chains = _load_own_chains(identity, saved)

    # Own record

    @property
    def announced(self) -> tuple[bytes, ...]:
        """The ids of the tasks in this peer's latest record."""
        return open_record(self.record)[1].tasks if self.record else ()

    def sign_record(self, tasks: Sequence[bytes], now: Seconds) -> list[Action]:
        """Sign a new advertisement of this peer's name, addresses and tasks if they have changed or
        the last one is old. `tasks` must be sorted.

        Return the database write that must precede sending it, or [] if nothing was signed.
        """
        if (
            self._signed == (self.addresses, tasks)
            and now - self._signed_at < self._refresh_after_s
        ):
            return []
        self._refresh_after_s = RECORD_REFRESH_S
        self._started_at = self._started_at or now
        self._sequence = max(self._sequence + 1, int(now))
        self._signed, self._signed_at = (self.addresses, tasks), now
        record = PeerRecord(
            sequence=self._sequence,
            name=self._name,
            addresses=select_advertised_addresses(self.addresses),
            tasks=tuple(tasks),
            expires=int(now) + RECORD_LIFE_S,
        )
        self.record = sign_record(record, self.identity.key)
        self.clones.note_signed(record)
        return [Persist((KeepSequence(self._sequence),))]

    def request_record(self) -> None:
        """Sign a new record at once. A restore is detected by a record that the backup lacks, so
        the neighbours need one from after each withdrawal.
        """
        self._refresh_after_s = 0.0

    def note_restore(self, now: Seconds) -> list[Action]:
        """Record that the home folder has come from a backup."""
        self.restored_at = now
        self.consent_valid_from = self._started_at
        value = repr(float(self._started_at)).encode()
        return [Persist((StoreValue(RESTORE, RESTORE_KEY, value),)), IdentityRestored()]

    def check_own_record(self, card: bytes, now: Seconds) -> CloneVerdict:
        """Check whether a received peer advertisement signed with this device's key indicates a
        cloned device or a restored backup.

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
        elif verdict is CloneVerdict.PAST and theirs.sequence == self._sequence:
            self._signed = None  # The neighbours might prefer the earlier record with this number.
        return verdict

    def is_silent(self, now: Seconds) -> bool:
        """Return True if this peer must stop communicating, because its membership is revoked or
        another device is using its key.
        """
        return self.is_self_revoked or self.clones.is_silent(now)

    # Revocations

    def is_revoked(self, certificate: MemberCertificate) -> bool:
        return self.revocations.is_revoked(certificate) or self.is_withheld(certificate.peer)

    def is_withheld(self, peer: PeerId) -> bool:
        """Return True if this device refuses a peer until the founder has settled a revocation from
        before the recovery.
        """
        # The founder decides for itself, and a follower has to reach it to learn its decisions.
        if self.identity.may_make_inviters:
            return False
        if peer in (self.identity.peer, self.identity.certificate.invited_by):
            return False
        return self.register.is_withheld(peer)

    def list_withheld(self) -> list[PeerId]:
        return [peer for peer in self.register.list_withheld() if self.is_withheld(peer)]

    def settle(self, card_ids: Iterable[bytes]) -> list[Action]:
        """Stop applying the given revocations of former networks. Return [] if none was applied."""
        settled = self.register.settle(card_ids)
        if not settled:
            return []
        self.changes += 1
        return [Persist(tuple(StoreValue(SETTLED, each.hex(), each) for each in settled))]

    def is_barred(self, peer: PeerId) -> bool:
        """Return True if the peer's key, or its last known certificate, is revoked."""
        if peer == self.identity.peer:
            return self.is_self_revoked
        return self.register.is_barred(peer)

    def is_known_revoked(self, peer: PeerId) -> bool:
        """Return True if the peer is barred, or if an inviter has revoked it and this device has
        seen no other certificate of it.
        """
        if peer == self.identity.peer:
            return self.is_self_revoked
        return self.register.is_known_revoked(peer)

    def get_certificate(self, peer: PeerId) -> MemberCertificate | None:
        """Return the last certificate that a peer presented, or None if it has presented none under
        the present root.
        """
        return self.register.get_certificate(peer)

    def _check_self_revoked(self) -> bool:
        # Under release 0.5, a founder could be given another inviter's certificate. It replaces
        # that with its own.
        return not self.identity.may_make_inviters and self.revocations.is_revoked(
            self.identity.certificate
        )

    def add_revocation(self, card: bytes) -> list[Action]:
        """Store a revocation and return the resulting actions, or [] if it is known. Raises
        WireError if it is invalid or unauthorized.
        """
        if len(self.revocations) >= MAX_REVOCATIONS or not self.revocations.add(card):
            return []
        self.changes += 1
        self.is_self_revoked = self._check_self_revoked()
        revoked = [peer for peer in self.guests if self.is_barred(peer)]
        for peer in revoked:
            del self.guests[peer]
        return [
            Persist((KeepRevocation(card), *map(ForgetGuest, revoked))),
            PeerRevoked(card_id(card).hex()),
        ]

    def sign_revocations(
        self, peer: PeerId, now: Seconds, get_name: Callable[[PeerId], str]
    ) -> dict[PeerId, bytes]:
        """Sign the revocations that remove a peer, and return them by subject without applying
        them. Raises MayNotRevoke.

        The founder also names the members that depend on the peer, so that no renewal by an
        uninformed inviter brings them back.
        """
        if self.is_self_revoked:
            raise MayNotRevoke(SELF_REVOKED)
        if len(self.revocations) >= MAX_REVOCATIONS:
            raise MayNotRevoke(TOO_MANY_REVOCATIONS)
        subjects = [peer]
        if self.identity.may_make_inviters:
            subjects += self.register.list_dependents(peer)[: self.count_spare_revocations()]
        return {
            subject: revoke(self.identity, self.certificates.get(subject, subject), now, get_name)
            for subject in subjects
        }

    def count_spare_revocations(self) -> int:
        """Return the number of revocations that the founder may still sign unasked. An inviter must
        not make it fill the whole set.
        """
        return max(MAX_REVOCATIONS // 2 - len(self.revocations), 0)

    def add_report(self, card: bytes, reporter: PeerId) -> list[Action]:
        """Store a revocation that a member brings from a former network, if this device is the
        founder after a recovery.
        """
        is_new_founder = self.identity.may_make_inviters and bool(self.identity.former_memberships)
        if not is_new_founder or not self.register.add_report(card, reporter):
            return []
        self.changes += 1
        return [Persist((StoreValue(REPORTS, sha256(card).hexdigest(), reporter + card),))]

    def list_pending(self) -> dict[PeerId, list[Claim]]:
        """Return the revocations that wait for this device's owner, by the peer that they would
        remove.
        """
        if not self.identity.may_make_inviters:
            return {}
        return self.register.list_pending()

    def dismiss_pending(self, peer: PeerId) -> list[Action]:
        """Keep a member despite the revocations that wait for the owner. Return [] if there are
        none.
        """
        keys = [claim.make_key(peer) for claim in self.list_pending().get(peer, ())]
        if not keys:
            return []
        self.register.dismissed.update(keys)
        self.changes += 1
        return [Persist(tuple(StoreValue(DISMISSALS, key, peer) for key in keys))]

    def store_certificate(self, certificate: MemberCertificate) -> list[Action]:
        """Store the certificate that a peer presented, if it has changed."""
        if self.certificates.get(certificate.peer) == certificate.der:
            return []
        self.certificates[certificate.peer] = certificate.der
        self.changes += 1
        return [Persist((KeepCertificate(certificate.peer, certificate.der),))]

    # Invites

    def open_invite(
        self,
        token: bytes,
        expires: Seconds,
        *,
        may_invite: bool,
        is_compared: bool = False,
        devices: int | None = 1,
    ) -> list[Action]:
        """Store the hash of an invite token, and accept join requests until it expires.

        The token admits `devices` new devices. If that is None, it is a recovery link for the
        members of a former network.
        """
        if self.is_self_revoked:
            return [CommandRejected(SELF_REVOKED)]
        self.invites_closed_at = None
        prefix = get_token_prefix(is_compared=is_compared, is_recovery=devices is None)
        records = self.invites.add(
            KeepInvite(hash_token(token, prefix), expires, may_invite), devices
        )
        return [Persist(tuple(records)), self.invites.make_join_window()]

    def expire_invites(self, now: Seconds) -> list[Action]:
        records = self.invites.close_expired(now)
        if not records:
            return []
        records += self._forget_uninvited_guests(now)
        return [Persist(tuple(records)), self.invites.make_join_window()]

    def withdraw_invites(self, digests: Sequence[bytes], now: Seconds) -> list[Action]:
        """Close invites before they expire. The devices that have joined with them remain
        members.
        """
        records = []
        for digest in digests:
            if self.invites.find(digest, now) is not None:
                records += self.invites.close(digest)
        if not records:
            return []
        self.request_record()
        records += self._forget_uninvited_guests(now)
        return [Persist(tuple(records)), self.invites.make_join_window()]

    def close_restored_invites(self, now: Seconds) -> list[Action]:
        """Close the invites that came from a backup, because they may have been withdrawn or used
        up since it was made.
        """
        actions = self.withdraw_invites(self.invites.list_inherited(), now)
        if actions:
            self.invites_closed_at = now
            actions.append(InvitesClosed())
        return actions

    def admit(self, join: Join, now: Seconds) -> tuple[Joined | None, list[Action]]:
        """Admit a device with a valid invite token, or raise JoinRefused. The use of the token is
        durable before the reply is sent.

        Every member trusts a certificate, so the reply is None until the owner has confirmed a
        guest (SPEC 6.3.11).
        """
        if self.is_self_revoked:
            raise JoinRefused(SELF_REVOKED)
        if join.former is not None:
            return self._readmit(join, now)
        personal = self.invites.find(hash_token(hash_raw_key(join.key), GUEST_PREFIX), now)
        guest_invite = self.invites.find(hash_token(join.token, CONFIRMATION_PREFIX), now)
        invite = personal or guest_invite or self.invites.find(hash_token(join.token), now)
        if invite is None:
            raise JoinRefused(
                "this invite is not open: it has been used, has expired or was withdrawn"
            )
        joined = admit(self.identity, join, invite.may_invite, int(now))
        certificate = MemberCertificate.from_der(joined.leaf)
        # A new device has a new key. Another certificate for a revoked key would undo an inviter's
        # revocation.
        if self.is_known_revoked(certificate.peer):
            raise JoinRefused(f"{join.name} was revoked")
        if invite is personal and certificate.peer in self.guests:
            return None, []
        self._refresh_after_s = min(self._refresh_after_s, INVITE_RECORD_GAP_S)
        if invite is guest_invite:
            return None, self._add_guest(KeepGuest(certificate.peer, join.name, now), invite)
        self.certificates[certificate.peer] = certificate.der
        self.changes += 1
        records = [
            *self.invites.use(invite.digest),
            KeepCertificate(certificate.peer, certificate.der),
        ]
        notice = MemberJoined(certificate.peer.hex(), join.name, is_guest=False)
        return joined, [
            Persist(tuple(records)),
            self.invites.make_join_window(),
            notice,
        ]

    def _add_guest(self, guest: KeepGuest, invite: KeepInvite) -> list[Action]:
        """Exchange one use of an invite for a personal one, which works after the confirmation."""
        self.guests[guest.peer] = guest
        digest = hash_token(guest.peer, GUEST_PREFIX)
        personal = KeepInvite(digest, Seconds(guest.since + GUEST_WAIT_S), invite.may_invite)
        records = (*self.invites.use(invite.digest), *self.invites.add(personal, 1), guest)
        notice = MemberJoined(guest.peer.hex(), guest.name, is_guest=True)
        return [Persist(records), self.invites.make_join_window(), notice]

    def turn_away(self, peer: PeerId, now: Seconds) -> list[Action]:
        """Refuse a guest that has no certificate."""
        return self.withdraw_invites([hash_token(peer, GUEST_PREFIX)], now)

    def _forget_uninvited_guests(self, now: Seconds) -> list[ForgetGuest]:
        """Forget the guests without a certificate whose personal invite is closed."""
        gone = [
            peer
            for peer in self.guests.keys() - self.certificates.keys()
            if self.invites.find(hash_token(peer, GUEST_PREFIX), now) is None
        ]
        for peer in gone:
            del self.guests[peer]
        return [ForgetGuest(peer) for peer in sorted(gone)]

    def _readmit(self, join: Join, now: Seconds) -> tuple[Joined, list[Action]]:
        """Admit a member of a former network with the key that it had there, or raise
        JoinRefused.
        """
        if self.invites.find(hash_token(join.token, RECOVERY_PREFIX), now) is None:
            raise JoinRefused("this recovery link is not open: it has expired or was withdrawn")
        # This verifies that the device holds the key.
        joined = admit(self.identity, join, False, int(now))
        peer = MemberCertificate.from_der(joined.leaf).peer
        if peer == self.identity.peer:
            raise JoinRefused(f"{join.name} has this device's key")
        try:
            proven = self.register.verify_member(peer, join.former or ())
        except NotFormerMember as error:
            raise JoinRefused(f"{join.name} {error}") from None
        # The proof is noted first, because it may show that a waiting revocation of an inviter
        # covers this device.
        self.register.note_proof(peer, proven)
        self.changes += 1
        if peer in self.list_pending():
            raise JoinRefused(
                f"a revocation of {join.name} waits for your decision; run chinwag inbox"
            )
        self.certificates[peer] = joined.leaf
        leaves = [
            StoreValue(FORMER_LEAVES, (network + peer).hex(), certificate.der)
            for network, certificate in proven.items()
        ]
        records: tuple[StoredRecord, ...] = (KeepCertificate(peer, joined.leaf), *leaves)
        answer = replace(joined, former=list_chains(self.identity.former_memberships))
        return answer, [
            Persist(records),
            MemberRecovered(peer.hex(), join.name),
        ]

    def confirm_member(self, peer: PeerId) -> list[Action]:
        """Grant full membership to a newly joined device after the owner has confirmed that both
        devices show the same verification words.
        """
        guest = self.guests.pop(peer)
        return [
            Persist((ForgetGuest(peer),)),
            GuestWelcomed(peer.hex(), guest.name),
        ]

    # Renewal

    def wants_renewal(self, inviter: PeerId | None, now: Seconds) -> bool:
        """Return True if it is time to ask `inviter` to renew this peer's certificate. Requests are
        at least a minute apart.
        """
        certificate = self.identity.certificate
        if (
            self.identity.may_invite
            or not renewal_due(certificate, int(now))
            or now - self._is_renewing_since < 60
        ):
            return False
        lifetime_s = certificate.not_after - certificate.not_before
        return (
            inviter == certificate.invited_by
            or certificate.not_after - now < ISSUER_PRIORITY * lifetime_s
        )

    def note_renewal_request(self, inviter: PeerId, now: Seconds) -> None:
        self._is_renewing_since = now
        self._asked.add(inviter)

    def renew_self(self, now: Seconds) -> list[Action]:
        """Replace this peer's certificate if that is due and needs no other device.

        An inviter signs a new one. Any other member chooses among those that it has, which matters
        only after a clock error.
        """
        identity = self.identity
        if identity.authority_key is None or identity.authority is None:
            # A revoked member stays out. One that a slow clock has set back to an outdated
            # certificate returns to its latest.
            if self.is_self_revoked and self.is_revoked(
                MemberCertificate.from_der(self._own_chains[-1].leaf)
            ):
                return []
            chain = choose_chain(self._own_chains, self.revocations, now)
            if chain is None or chain.leaf == identity.leaf:
                return []
            return self._install_leaf(chain.leaf, chain.inviter)
        if self.is_self_revoked or not must_sign_own_leaf(identity, now):
            return []
        leaf = issue_leaf(
            identity.authority_key, identity.authority, identity.key.public_key(), int(now)
        )
        return self._install_leaf(leaf, identity.authority)

    def has_expired(self, now: Seconds) -> bool:
        """Return True if this peer's certificate has expired, in which case it can only ask an
        inviter for renewal.
        """
        return self.identity.certificate.not_after <= now

    def would_renew(self, certificate: MemberCertificate, now: Seconds) -> bool:
        """Return True if a member with an expired certificate may connect, solely to renew it."""
        return (
            self.identity.may_invite
            and is_renewable(certificate, now)
            and not self.is_revoked(certificate)
        )

    def renew_other(self, certificate: MemberCertificate, now: Seconds) -> Renewed | None:
        """Issue a new certificate to a connected member, or return None if this peer may not."""
        identity = self.identity
        if (
            identity.authority_key is None
            or identity.authority is None
            or self.is_revoked(certificate)
        ):
            return None
        leaf = issue_leaf(
            identity.authority_key, identity.authority, certificate.public_key, int(now)
        )
        return Renewed(inviter=identity.authority, leaf=leaf)

    def accept_renewal(self, message: Renewed, now: Seconds) -> list[Action]:
        """Install a renewed certificate if the membership rules allow it, and ignore it
        otherwise.
        """
        chain = CertificateChain(message.inviter, message.leaf)
        if not may_adopt_renewal(self.identity, chain, self._asked, int(now)):
            return []
        if self.is_revoked(MemberCertificate.from_der(chain.leaf)):
            return []
        self._asked.clear()
        self._own_chains = [*self._own_chains, chain][-MAX_OWN_CHAINS:]
        records = [
            StoreValue(OWN_CHAINS, str(position), own.encode())
            for position, own in enumerate(self._own_chains)
        ]
        records += [
            StoreValue(OWN_CHAINS, str(position), None)
            for position in range(len(records), MAX_OWN_CHAINS)
        ]
        return [Persist(tuple(records)), *self._install_leaf(chain.leaf, chain.inviter)]

    def _install_leaf(self, leaf: bytes, inviter: bytes) -> list[Action]:
        self.identity = replace(self.identity, leaf=leaf, inviter=inviter)
        self.is_self_revoked = self._check_self_revoked()
        until = self.identity.certificate.not_after
        return [Persist((KeepLeaf(leaf, inviter),)), IdentityRenewed(until)]

    # The right to invite

    def accept_authority(
        self, key: Ed25519PrivateKey, authority: bytes, now: Seconds
    ) -> list[Action]:
        """Install the right to invite if the root has certified `key` for this peer. Raises
        WireError otherwise.
        """
        if self.identity.may_invite:
            return []
        verify_authority(self.identity.root, authority, now)
        self.identity = replace(self.identity, authority_key=key, authority=authority)
        return [
            Persist((KeepAuthority(key, authority),)),
            IdentityPromoted(),
            *self.renew_self(now),
        ]

    def status(self, now: Seconds) -> IdentityFields:
        copy = self.clones.status(now)
        return {
            "may_invite": self.identity.may_invite,
            "certificate_until": self.identity.certificate.not_after,
            "copy": copy,
        }


def _load_register(identity: Identity, saved: Saved) -> MemberRegister:
    leaves = {}
    for key, leaf in saved.values.get(FORMER_LEAVES, {}).items():
        ids = bytes.fromhex(key)
        leaves[ids[:32], PeerId(ids[32:])] = leaf
    register = MemberRegister(
        identity,
        saved.certificates,
        leaves,
        saved.values.get(FORMER_REVOCATIONS, {}).values(),
        saved.values.get(SETTLED, {}).values(),
    )
    for card in saved.revocations:
        register.revocations.add(card)
    for report in saved.values.get(REPORTS, {}).values():
        register.add_report(report[32:], PeerId(report[:32]))
    register.dismissed.update(saved.values.get(DISMISSALS, {}))
    return register


def _load_own_chains(identity: Identity, saved: Saved) -> list[CertificateChain]:
    """Return this device's latest certificates, oldest first."""
    present = CertificateChain(identity.inviter, identity.leaf)
    chains = [
        decode(CertificateChain, value)
        for _, value in sorted(saved.values.get(OWN_CHAINS, {}).items())
    ]
    if present not in chains:
        return [present]  # The stored ones belong to an earlier network or key.
    return chains
