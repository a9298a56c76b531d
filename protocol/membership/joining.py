"""Invite links and both sides of the join handshake (SPEC 6.3).

A link contains the inviter's addresses, the hash of its key and a token. The joiner connects over
TLS without a client certificate, checks the server's key against the link, waits for HELLO and
sends JOIN. The inviter returns the certificates in JOINED, and both sides close the connection. The
joiner is then a regular member.

A link is a bearer credential and must stay secret until it expires. An impostor cannot obtain the
token, because it is sent only after TLS has authenticated the inviter's key. The `proof` signature
also binds the request to that key, so it cannot be replayed to another inviter.

This module performs no I/O. The socket code is in `peer/links/join_client.py`.

Joining uses the peer port, so one listener and one firewall rule suffice. Client certificates are
optional only while an invite is open.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from dataclasses import replace
from typing import Final

from cryptography.exceptions import InvalidSignature

from ..connection import Closed, Connection, ConnectionState, HelloReceived, MessageReceived
from ..light_dataclasses import dataclass
from ..messages import PEER, CertificateChain, CloseCode, Join, Joined
from ..wire import (
    Bool,
    Bytes,
    Many,
    Nested,
    Structure,
    Text,
    UInt,
    WireError,
    decode,
    optional,
    wire,
)
from .identity import (
    MAX_FORMER_NETWORKS,
    BadCertificate,
    BadKey,
    Identity,
    MemberCertificate,
    PeerId,
    format_short_id,
    issue_authority,
    issue_leaf,
    key_from_seed,
    peer_id,
    public_key,
    raw_public_key,
    seed_of,
)
from .membership_rules import MemberRegister, NotFormerMember
from .peer_records import ADDRESS, MAX_ADDRESSES, parse_address
from .recovery import link_identities, list_chains, list_memberships

MAX_INVITE_ADDRESSES: Final = MAX_ADDRESSES

TOKEN_BYTES: Final = 16
"""Length of an invite token. 128 random bits cannot be guessed, and the link still fits a QR code
in a terminal.
"""

SCHEME: Final = "chinwag:"

CHECK_BYTES: Final = 4
"""Length of the link's truncated SHA-256 checksum. It misses one typo in 4 billion, which the
inviter then rejects.
"""

MAX_LINK_CHARACTERS: Final = 2048
"""Maximum length of an invite link. The longest generated link has 2,000 characters."""


class BadLink(ValueError):
    """An invite link is malformed or incomplete. The message tells the user how to fix it."""


GUEST_WAIT_S: Final = 86_400
"""Seconds for which a joiner and its inviter wait for the confirmation of its words (SPEC 6.3.11).
The inviter accepts connections without a certificate for so long.
"""


class JoinRefused(ValueError):
    """The inviter rejected a join request. The reason stays local, and the joiner receives only
    INVITE_REFUSED.
    """


@dataclass(frozen=True, slots=True)
class InviterBroker(Structure):
    """The login details of an MQTT broker that runs on the inviting device. `certificate` is the
    SHA-256 hash of its TLS certificate.
    """

    port: int = wire(UInt(1, 65535))
    user: str = wire(Text(64))
    password: str = wire(Text(64))
    certificate: bytes = wire(Bytes(32, 32))


@dataclass(frozen=True, slots=True)
class Invite(Structure):
    """The contents of an invite link. `inviter` is a peer id, and `expires` is a Unix time in
    seconds.

    `former_networks` lists the ids that a recovered network had before, which its older tasks still
    name. If `is_recovery` is true, the link admits only members of those networks, with the keys
    that they have.
    """

    addresses: tuple[str, ...] = wire(Many(ADDRESS, MAX_INVITE_ADDRESSES, low=1))
    inviter: bytes = wire(PEER)
    token: bytes = wire(Bytes(TOKEN_BYTES, TOKEN_BYTES))
    expires: int = wire(UInt(0, 2**40))
    broker: InviterBroker | None = optional(Nested(InviterBroker))
    former_networks: tuple[bytes, ...] | None = optional(Many(PEER, MAX_FORMER_NETWORKS, low=1))
    is_recovery: bool | None = optional(Bool())

    def validate(self) -> None:
        for address in self.addresses:
            parse_address(address)


def invite_link(invite: Invite) -> str:
    """Encode an invite as "chinwag:" followed by case-insensitive base32, suitable for typing or
    for a QR code.
    """
    payload = invite.encode()
    return SCHEME + base64.b32encode(payload + _checksum(payload)).decode().rstrip("=").lower()


def read_link(text: str) -> Invite:
    """Parse an invite link, ignoring case, whitespace and surrounding punctuation. Raises BadLink.

    This does not check that the invite is still open. `Joiner` checks the expiry time, and the
    inviter checks the token.
    """
    link = re.sub(r"\s+", "", text).strip("\"'`<>.,").lower()
    if not link.startswith(SCHEME):
        raise BadLink(
            f"an invite link begins with {SCHEME!r}; copy the whole link from the device that invites"
        )
    if len(link) > MAX_LINK_CHARACTERS:
        raise BadLink("this is too long for an invite link; copy just the link")
    # Base32 has no 0, 1 or 8, so treat them as misread O, L and B.
    code = link.removeprefix(SCHEME).translate(str.maketrans("018", "olb")).upper()
    try:
        content = base64.b32decode(code + "=" * (-len(code) % 8))
    except binascii.Error, ValueError:
        raise BadLink("the link has invalid or missing characters; copy it once more") from None
    payload, check = content[:-CHECK_BYTES], content[-CHECK_BYTES:]
    if check != _checksum(payload) or base64.b32encode(content).decode().rstrip("=") != code:
        raise BadLink("the link is incomplete or has a typing error; copy it once more")
    try:
        return decode(Invite, payload)
    except WireError:
        raise BadLink(
            "the link is from another version of Chinwag; install the same version on both devices"
        ) from None


def _checksum(payload: bytes) -> bytes:
    return hashlib.sha256(b"chinwag link" + payload).digest()[:CHECK_BYTES]


def _build_proof_message(token: bytes, inviter: bytes) -> bytes:
    """Return the bytes that a joiner signs to prove possession of its key, bound to this token and
    inviter.
    """
    return b"chinwag/1 join\0" + token + inviter


class Joiner:
    """The client side of the join handshake on one connection.

    `listener` is the DER certificate that the server presented in TLS. `key_seed` and
    `authority_seed` are 32 random bytes each; the latter matters only if the invite grants the
    right to invite. Call `receive` until `identity` or `error` is set.
    """

    def __init__(
        self,
        invite: Invite,
        listener: bytes,
        name: str,
        key_seed: bytes,
        authority_seed: bytes,
        now: float,
    ) -> None:
        self.identity: Identity | None = None
        self.error: str | None = None
        self.code: int | None = None
        """The close code that caused `error`, if any."""
        self.is_clock_wrong = False
        """True if joining failed because the local clock is outside a certificate's validity
        period.
        """
        self.is_inviter = False
        """True if the remote device is the inviter named in the link."""
        self.is_inviter_busy = False
        """True if the inviter has closed the connection at one of its limits."""
        self.has_lost_connection = False
        """True if the connection ended without an answer."""
        self._invite = invite
        self._key, self._authority_key = key_from_seed(key_seed), key_from_seed(authority_seed)
        self.peer = peer_id(self._key)
        self.inviter = invite.inviter
        self._join = Join(
            token=invite.token,
            name=name,
            key=raw_public_key(self._key),
            proof=self._key.sign(_build_proof_message(invite.token, invite.inviter)),
            inviter_key=raw_public_key(self._authority_key),
        )
        self._connection = Connection(False, None, is_member=False)
        self._connection.start(now)
        self._verify_inviter(listener, now)

    def receive(self, data: bytes, now: float) -> bytes:
        """Process bytes from the inviter and return the bytes to send."""
        if self.error or self.identity:
            return b""
        events, answer = self._connection.receive(data, now)
        for event in events:
            match event:
                # A JOINED in the same read as HELLO has answered no request.
                case HelloReceived() if self._connection.state is not ConnectionState.JOINED:
                    answer += self._connection.send(self._join)
                case MessageReceived(Joined() as joined):
                    self._handle_joined(joined, now)
                    return answer + self._connection.close(CloseCode.NORMAL)
                case Closed(code, by_us, reason):
                    self.is_inviter_busy = code == CloseCode.LIMIT and not by_us
                    self._fail(_describe_close(code, reason), code)
                    return answer
                case _:
                    self._fail("the inviter sent an unexpected message")
                    return answer + self._connection.close(CloseCode.BAD_STATE)
        return answer

    def time_out(self) -> bytes:
        """Give up on a silent inviter, and return the bytes to send (SPEC 3.5.1)."""
        return self._connection.close(CloseCode.TIMEOUT)

    def connection_lost(self) -> None:
        """Mark an unfinished attempt to join the network as failed because the inviter
        disconnected.
        """
        if self.identity is None and self.error is None:
            self.has_lost_connection = True
            self._fail(
                "the inviter hung up; most likely the invite was used already or has expired, so ask for a new one"
            )

    def _verify_inviter(self, listener: bytes, now: float) -> None:
        """Check the server's identity, the local clock and the invite's expiry before the token is
        sent.
        """
        try:
            certificate = MemberCertificate.from_der(listener)
        except BadCertificate:
            return self._fail("the service at this address is not Chinwag")
        self.is_inviter = certificate.peer == self._invite.inviter
        if not self.is_inviter:
            self._fail(
                f"another device answers there: {format_short_id(certificate.peer)}, not {format_short_id(self._invite.inviter)}"
            )
        elif now < certificate.not_before:
            self.is_clock_wrong = True
            self._fail(
                "this device's clock is behind the inviter's; nothing was sent, so the invite is still good"
            )
        elif now > self._invite.expires:
            self._fail(
                "the invite has expired by this device's clock; correct the clock or ask for a new invite"
            )

    def _handle_joined(self, joined: Joined, now: float) -> None:
        authority_key = None if joined.authority is None else self._authority_key
        try:
            identity = Identity(
                self._key, joined.root, joined.inviter, joined.leaf, authority_key, joined.authority
            )
            self.is_clock_wrong = (
                not identity.certificate.not_before <= now <= identity.certificate.not_after
            )
            identity.verify(now)
            if identity.certificate.invited_by != self._invite.inviter:
                raise BadCertificate("the certificate was not signed by the inviter")
        except BadCertificate as error:
            return self._fail(f"the inviter's answer cannot be used: {error}")
        self._accept(replace(identity, former_networks=self._invite.former_networks or ()), joined)

    def _accept(self, identity: Identity, joined: Joined) -> None:
        self.identity = identity

    def _fail(self, reason: str, code: int | None = None) -> None:
        self.error, self.code = reason, code


class RecoveryJoiner(Joiner):
    """The client side of the join handshake for a member that follows a recovery link (SPEC 21.2).

    It keeps the key of `member`, and accepts the new root only from a device that `register` knows
    as a member in good standing.
    """

    def __init__(
        self,
        invite: Invite,
        listener: bytes,
        name: str,
        member: Identity,
        register: MemberRegister,
        now: float,
    ) -> None:
        seed = seed_of(member.key)
        super().__init__(invite, listener, name, seed, seed, now)
        self._member = member
        self._register = register
        self._listener = listener
        self._join = replace(
            self._join, inviter_key=None, former=list_chains(list_memberships(member))
        )

    def _accept(self, identity: Identity, joined: Joined) -> None:
        founder = PeerId(self._invite.inviter)
        if not self._register.may_lead(founder):
            return self._fail("the device that made this link was revoked")
        # A device that returns from a recovery of its own may share no other network with the
        # founder than the founder's present one.
        chains = [CertificateChain(joined.inviter, self._listener)]
        chains += joined.former or ()
        try:
            self._register.verify_member(founder, chains)
        except NotFormerMember as error:
            return self._fail(f"the device that made this link {error}")
        self.identity = link_identities(self._member, identity)

    def _fail(self, reason: str, code: int | None = None) -> None:
        if code == CloseCode.INVITE_REFUSED:
            reason = "the link has expired or was withdrawn, or this device was revoked or is from another network"
            reason += "; `chinwag inbox` on the new founder shows whether it waits for a decision"
        super()._fail(reason, code)


def _describe_close(code: int, reason: str) -> str:
    match code:
        case CloseCode.INVITE_REFUSED:
            return "the invite was used already, has expired or was withdrawn; ask for a new one"
        case CloseCode.UNCONFIRMED:
            return "the inviter's owner has yet to confirm this device"
        case CloseCode.VERSION:
            return "the inviter has another version of Chinwag; install the same version on both devices"
        case CloseCode.TIMEOUT:
            return "the inviter did not answer in time"
        case CloseCode.LIMIT:
            return "the inviter has no room for another connection; try again in a minute"
        case CloseCode.SHUTDOWN:
            return "the inviter is stopping"
        case _:
            return (
                f"the inviter hung up: {reason}" if reason else f"the inviter hung up (code {code})"
            )


def admit(identity: Identity, join: Join, may_invite: bool, now: float) -> Joined:
    """Verify a request to join the network, and return the reply that carries the new member's
    certificate.

    With `may_invite`, the reply also includes an intermediate CA certificate if one was requested.
    The caller must already have validated the invite token. Raises JoinRefused.
    """
    if identity.authority is None or identity.authority_key is None:
        raise JoinRefused("this peer may not invite")
    try:
        key = public_key(join.key)
        key.verify(join.proof, _build_proof_message(join.token, identity.peer))
        authority_key = (
            None if join.inviter_key is None or not may_invite else public_key(join.inviter_key)
        )
    except BadKey, InvalidSignature:
        raise JoinRefused("the request has no valid proof of key possession") from None
    authority = None
    if authority_key is not None:
        if identity.root_key is None:
            raise JoinRefused("only the network's founder can grant the right to invite")
        authority = issue_authority(
            identity.root_key, identity.root, authority_key, peer_id(key), now
        )
    leaf = issue_leaf(identity.authority_key, identity.authority, key, now)
    return Joined(root=identity.root, inviter=identity.authority, leaf=leaf, authority=authority)
