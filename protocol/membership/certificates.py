"""The X.509 certificate chain of a network: root, authority and leaf (SPEC 6.2).

The root identifies the network and signs authority certificates, which grant the right to invite.
An authority signs leaf certificates, which grant membership. Standard TLS can therefore verify
membership without a custom handshake. The profile is strict: only Ed25519 keys, a fixed set of
extensions, and names that contain peer ids. All other certificates are rejected.

An authority's subject names its holder, so every leaf identifies its inviter. Revoking a peer also
revokes its right to invite (`revocations.py`).

Issuance is deterministic: the time is an argument and serial numbers are hashes.
"""

from __future__ import annotations

import hashlib
from dataclasses import field
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ..light_dataclasses import dataclass
from ..wire import WireError
from .keys import KeyId, PeerId, key_id, peer_id, public_key, raw_public_key

DAY_S: Final = 86_400

LEAF_DAYS: Final = 90
"""Validity of a membership in days. Any inviter renews it during the last third, so a peer can be
offline for a month.
"""

LAPSED_DAYS: Final = 365
"""Days after expiry during which a membership can still be renewed.

This covers seasonal shutdowns, in which all memberships of a site expire. A peer that is offline
for longer needs a new invite.
"""

ROOT_DAYS: Final = 20 * 365
"""Validity of root and authority certificates in days. It is long because a root cannot be
renewed.
"""

CLOCK_SKEW_S: Final = 600
"""Seconds by which certificates are backdated, because a neighbour's clock may be behind."""

MAX_CERTIFICATE_BYTES: Final = 1536
"""Size limit for certificates, which arrive in untrusted messages and revocations. A typical one
has 500 bytes.
"""

NETWORK: Final = "network"
INVITER: Final = "inviter"


class BadCertificate(WireError):
    """A certificate or chain is not valid proof of membership."""


@dataclass(frozen=True, slots=True)
class MemberCertificate:
    """A parsed X.509 membership certificate: the member's peer id, the peer and key that issued it,
    and its validity period.

    Parsing does not verify the signature. TLS or `verify_chain` does that.
    """

    peer: PeerId
    issuer: KeyId
    invited_by: PeerId
    not_before: int
    not_after: int
    der: bytes = field(repr=False)

    @classmethod
    def from_der(cls, der: bytes) -> MemberCertificate:
        """Parse a member's DER certificate.

        Raises BadCertificate if its key type, names or extensions are not those that the protocol
        requires.
        """
        return _as_member(_parse(der))

    @property
    def public_key(self) -> Ed25519PublicKey:
        """The certified public key, which stays the same on renewal."""
        key = x509.load_der_x509_certificate(self.der).public_key()
        assert isinstance(key, Ed25519PublicKey)
        return key


@dataclass(frozen=True, slots=True)
class Authority:
    """A parsed intermediate CA certificate, which entitles the peer `holder` to admit new members.
    `key` identifies the CA's key.
    """

    key: KeyId
    holder: PeerId
    not_after: int
    der: bytes = field(repr=False)

    @classmethod
    def from_der(cls, der: bytes) -> Authority:
        """Parse an inviter's DER intermediate CA certificate.

        Raises BadCertificate if its key type, names or extensions are not those that the protocol
        requires.
        """
        return _as_authority(_parse(der))


def renewal_due(certificate: MemberCertificate, now: float) -> bool:
    """Return True if less than a third of the certificate's validity period remains."""
    return certificate.not_after - now < (certificate.not_after - certificate.not_before) / 3


def is_renewable(certificate: MemberCertificate, now: float) -> bool:
    """Return True if the certificate is valid or expired at most `LAPSED_DAYS` days ago."""
    return certificate.not_before <= now <= certificate.not_after + LAPSED_DAYS * DAY_S


# Issuance


def make_root(root_key: Ed25519PrivateKey, now: float, since: float | None = None) -> bytes:
    """Create the self-signed root certificate of a new network, in DER form.

    With `since`, the validity period covers both what it would be at that time and what it would be
    at `now`.
    """
    name = _build_name(peer_id(root_key), NETWORK)
    if since is None:
        since = now
    start = int(min(now, since))
    end = int(max(now, since)) + ROOT_DAYS * DAY_S
    return _issue(name, root_key.public_key(), name, root_key, start, end, path_length=1)


def issue_authority(
    root_key: Ed25519PrivateKey,
    root_der: bytes,
    public: Ed25519PublicKey,
    holder: PeerId,
    now: float,
) -> bytes:
    """Issue a DER intermediate CA certificate that allows the peer `holder` to admit new members.
    `public` is the key to certify.
    """
    root = _parse(root_der)
    # An authority is never renewed, so a clock that is ahead must not postpone it. Only the
    # founder's begins with the root.
    start = min(int(now), root.begin + CLOCK_SKEW_S + 1)
    return _issue(
        _build_name(holder, INVITER),
        public,
        root.certificate.subject,
        root_key,
        start,
        root.end,
        path_length=0,
    )


def issue_leaf(
    authority_key: Ed25519PrivateKey,
    authority_der: bytes,
    public: Ed25519PublicKey,
    now: float,
    days: int = LEAF_DAYS,
) -> bytes:
    """Issue a DER membership certificate for the key `public`, valid for `days` (at most 90) or
    until the issuer's certificate expires.
    """
    assert 0 < days <= LEAF_DAYS
    authority = _parse(authority_der)
    until = min(int(now) + days * DAY_S, authority.end)
    return _issue(
        _build_name(peer_id(public)),
        public,
        authority.certificate.subject,
        authority_key,
        int(now),
        until,
        path_length=None,
    )


def _build_name(peer: bytes, role: str | None = None) -> x509.Name:
    unit = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role)] if role else []
    return x509.Name([*unit, x509.NameAttribute(NameOID.COMMON_NAME, peer.hex())])


def _extensions(
    subject: KeyId, issuer: KeyId, path_length: int | None
) -> list[tuple[x509.ExtensionType, bool]]:
    """Return the X.509 (extension, is_critical) pairs that a Chinwag certificate must have.
    `path_length` is None for a leaf.
    """
    is_authority = path_length is not None
    usage = x509.KeyUsage(
        not is_authority, False, False, False, False, is_authority, is_authority, False, False
    )
    extended_usage = x509.ExtendedKeyUsage(
        [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    )
    return [
        (x509.BasicConstraints(is_authority, path_length), True),
        (usage, True),
        (x509.SubjectKeyIdentifier(subject), False),
        (x509.AuthorityKeyIdentifier(issuer, None, None), False),
        *([] if is_authority else [(extended_usage, False)]),
    ]


def _issue(
    name: x509.Name,
    public: Ed25519PublicKey,
    issuer_name: x509.Name,
    issuer_key: Ed25519PrivateKey,
    now: int,
    until: int,
    path_length: int | None,
) -> bytes:
    """Build and sign a certificate. `path_length` is the CA path length constraint, or None for a
    leaf.
    """
    begin = now - CLOCK_SKEW_S
    subject = key_id(peer_id(public))
    issuer = key_id(peer_id(issuer_key))
    # Serial numbers must be unique per issuer. Hashing the distinguishing fields achieves that
    # without a random source.
    unique_fields = (
        subject + issuer + begin.to_bytes(8, "big") + until.to_bytes(8, "big") + name.public_bytes()
    )
    builder = x509.CertificateBuilder(
        issuer_name,
        name,
        public,
        int.from_bytes(hashlib.sha256(b"chinwag serial" + unique_fields).digest()[:16], "big"),
        datetime.fromtimestamp(begin, UTC),
        datetime.fromtimestamp(until, UTC),
    )
    for extension, is_critical in _extensions(subject, issuer, path_length):
        builder = builder.add_extension(extension, is_critical)
    return builder.sign(issuer_key, None).public_bytes(Encoding.DER)


# Parsing


@dataclass(frozen=True, slots=True)
class _ParsedCertificate:
    """A parsed X.509 certificate with the key type, names and extensions that the protocol
    requires.

    `key` and `issuer_key` identify the subject's and the signer's keys. `name` and `issuer` are
    (peer id, role) pairs.
    """

    certificate: x509.Certificate
    der: bytes
    key: PeerId
    issuer_key: KeyId
    path_length: int | None
    name: tuple[PeerId, str | None]
    issuer: tuple[PeerId, str | None]
    begin: int
    end: int


_PARSER_ERRORS: Final = (
    x509.InvalidVersion,
    x509.ExtensionNotFound,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
"""Parser exceptions other than ValueError (and KeyError in cryptography 45). Their only common base
is Exception.
"""


SIGNATURE_HEADER: Final = bytes.fromhex("034100")
"""DER header of a 64-byte BIT STRING with no unused bits.

The parser also accepts other headers, which would give one certificate several encodings.
"""


def _parse(der: bytes) -> _ParsedCertificate:
    """Parse a DER certificate and check its size, key type, names and extensions. Raises
    BadCertificate.

    All fields are read immediately, because the X.509 library parses lazily and could otherwise
    fail later.
    """
    if len(der) > MAX_CERTIFICATE_BYTES:
        raise BadCertificate(f"the certificate is too large ({len(der)} bytes)")
    try:
        certificate = x509.load_der_x509_certificate(der)
        key, extensions = certificate.public_key(), certificate.extensions
        if not isinstance(key, Ed25519PublicKey):
            raise BadCertificate("the certificate's key is not an Ed25519 key")
        peer = peer_id(public_key(raw_public_key(key)))
        constraints = extensions.get_extension_for_class(x509.BasicConstraints).value
        path_length = constraints.path_length if constraints.ca else None
        issuer_key = KeyId(
            extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
            or b""
        )
        name, issuer = _parse_name(certificate.subject), _parse_name(certificate.issuer)
        begin = _seconds(certificate.not_valid_before_utc)
        end = _seconds(certificate.not_valid_after_utc)
        matches_profile = [(e.value, e.critical) for e in extensions] == _extensions(
            key_id(peer), issuer_key, path_length
        )
    except BadCertificate:
        raise
    except (ValueError, TypeError, KeyError, UnsupportedAlgorithm, *_PARSER_ERRORS):
        raise BadCertificate("not a valid Chinwag certificate") from None
    if not matches_profile or not der[:-64].endswith(SIGNATURE_HEADER):
        raise BadCertificate("the certificate's fields do not match the Chinwag profile")
    return _ParsedCertificate(
        certificate, der, peer, issuer_key, path_length, name, issuer, begin, end
    )


def _parse_name(name: x509.Name) -> tuple[PeerId, str | None]:
    """Extract the peer id and role from an X.509 name. Raises ValueError if the name contains
    anything else.
    """
    values = [str(attribute.value) for attribute in name]
    peer = PeerId(bytes.fromhex(values[-1] if values else ""))
    role = values[0] if len(values) > 1 else None
    if len(peer) != 32 or name != _build_name(peer, role):
        raise ValueError("not a peer id")
    return peer, role


def _as_member(parsed: _ParsedCertificate) -> MemberCertificate:
    if parsed.path_length is not None or parsed.name != (parsed.key, None):
        raise BadCertificate("not a member's certificate")
    if parsed.end - parsed.begin > LEAF_DAYS * DAY_S + CLOCK_SKEW_S:
        raise BadCertificate(f"the membership is valid for more than {LEAF_DAYS} days")
    invited_by, role = parsed.issuer
    if role != INVITER:
        raise BadCertificate("the membership was not issued by an inviter")
    return MemberCertificate(
        parsed.key, parsed.issuer_key, invited_by, parsed.begin, parsed.end, parsed.der
    )


def _as_authority(parsed: _ParsedCertificate) -> Authority:
    holder, role = parsed.name
    if parsed.path_length != 0 or role != INVITER:
        raise BadCertificate("not an inviter's certificate")
    return Authority(key_id(parsed.key), holder, parsed.end, parsed.der)


def _seconds(time: datetime) -> int:
    return int(time.timestamp())


# Verification


def verify_root(root_der: bytes, now: float | None) -> PeerId:
    """Verify a root certificate and return the network id, which is the hash of its key.

    The validity period is not checked if `now` is None. Raises BadCertificate.
    """
    root = _parse(root_der)
    if root.path_length != 1 or root.name != (root.key, NETWORK):
        raise BadCertificate("not a network's root certificate")
    _require_issued(root, root)
    _require_valid_at(root, now, "the network")
    return root.key


def verify_authority(root_der: bytes, authority_der: bytes, now: float | None) -> Authority:
    """Verify an inviter's intermediate CA certificate against the network's root certificate, and
    return it parsed.

    Validity periods are not checked if `now` is None. Raises BadCertificate.
    """
    verify_root(root_der, now)
    parsed = _parse(authority_der)
    authority = _as_authority(parsed)
    _require_issued(parsed, _parse(root_der))
    _require_valid_at(parsed, now, "the right to invite")
    return authority


def verify_chain(
    root_der: bytes, inviter_der: bytes, leaf_der: bytes, now: float | None
) -> MemberCertificate:
    """Verify a certificate chain (root, intermediate CA and member), and return the member's parsed
    certificate.

    TLS performs the same check for connections; this function is for certificates inside messages.
    Validity periods are not checked if `now` is None. Raises BadCertificate.
    """
    verify_authority(root_der, inviter_der, now)
    parsed = _parse(leaf_der)
    member = _as_member(parsed)
    _require_issued(parsed, _parse(inviter_der))
    _require_valid_at(parsed, now, "the membership")
    return member


@lru_cache(16)
def is_founder_authority(root_der: bytes, authority_der: bytes) -> bool:
    """Return True if a verified authority is the founder's, which is the one that was made together
    with the root (SPEC 6.9).
    """
    return _parse(authority_der).begin == _parse(root_der).begin


def _require_issued(parsed: _ParsedCertificate, issuer: _ParsedCertificate) -> None:
    if parsed.issuer_key != key_id(issuer.key):
        raise BadCertificate("the certificate was not signed by the expected issuer")
    try:
        parsed.certificate.verify_directly_issued_by(issuer.certificate)
    except ValueError, TypeError, InvalidSignature:
        raise BadCertificate("the certificate was not signed by the expected issuer") from None


def _require_valid_at(parsed: _ParsedCertificate, now: float | None, label: str) -> None:
    if now is not None and now < parsed.begin:
        raise BadCertificate(
            f"{label} begins only at {_format_date(parsed.begin)}, later than this device's clock; is the clock right?"
        )
    if now is not None and now > parsed.end:
        raise BadCertificate(f"{label} ended at {_format_date(parsed.end)} by this device's clock")


def _format_date(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"
