"""TLS 1.3 contexts for mutual authentication under a network's root certificate.

OpenSSL verifies the chain. Host names are not checked, because peers have no stable ones. Instead,
`transport.py` compares the certificate's peer id with the expected peer.
"""

from __future__ import annotations

import os
import secrets
import ssl
import tempfile
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
)

from protocol.membership.identity import BadCertificate, Identity, MemberCertificate, is_renewable

ALPN: Final = "chinwag/1"

NO_CHECK_TIME: Final = 0x20_0000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which `ssl` has no name."""


def create_server_context(identity: Identity) -> ssl.SSLContext:
    """Create the TLS server context, which initially requires clients to present a certificate
    issued under the network's root.
    """
    context = _create_member_context(ssl.PROTOCOL_TLS_SERVER, identity)
    # Disable session resumption, so that every connection proves its membership and closing an
    # invite takes effect immediately.
    context.num_tickets = 0
    return context


def allow_unauthenticated(context: ssl.SSLContext, is_allowed: bool) -> None:
    """Make client certificates optional or required for future handshakes. A presented certificate
    is always verified.
    """
    context.verify_mode = ssl.CERT_OPTIONAL if is_allowed else ssl.CERT_REQUIRED


def create_client_context(identity: Identity) -> ssl.SSLContext:
    """Create the client context for dialing other members."""
    return _create_member_context(ssl.PROTOCOL_TLS_CLIENT, identity)


def create_join_context() -> ssl.SSLContext:
    """Create a client context without verification, for joining. The caller must check the server's
    key against the invite.
    """
    context = _create_base_context(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_NONE
    return context


def get_peer_certificate(tls: ssl.SSLObject, now: float) -> MemberCertificate | None:
    """Return the remote peer's membership certificate, or None if it presented none.

    Raises BadCertificate if the ALPN protocol is wrong, or if the certificate is malformed, not yet
    valid or too old to renew.
    """
    if tls.selected_alpn_protocol() != ALPN:
        raise BadCertificate("the other side speaks another protocol")
    der = tls.getpeercert(True)
    certificate = None if der is None else MemberCertificate.from_der(der)
    if certificate is not None and not is_renewable(certificate, now):
        raise BadCertificate("its membership ended long ago, or has not begun")
    if certificate is not None and not _are_issuers_in_force(tls, now):
        raise BadCertificate("the certificate of its inviter has ended, or has not begun")
    return certificate


def _are_issuers_in_force(tls: ssl.SSLObject, now: float) -> bool:
    """Check the dates of the authority and the root, which `NO_CHECK_TIME` skips too."""
    _, *issuers = tls.get_verified_chain()
    for issuer in issuers:
        try:
            certificate = x509.load_der_x509_certificate(issuer)
        except (ValueError, x509.InvalidVersion) as error:  # OpenSSL is the more lenient parser.
            raise BadCertificate("the certificate of its inviter is malformed") from error
        begin = certificate.not_valid_before_utc.timestamp()
        if not begin <= now <= certificate.not_valid_after_utc.timestamp():
            return False
    return True


def _create_base_context(side: int) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.set_alpn_protocols([ALPN])
    return context


def _create_member_context(side: int, identity: Identity) -> ssl.SSLContext:
    context = _create_base_context(side)
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if identity.may_invite or side == ssl.PROTOCOL_TLS_SERVER:
        # A member whose certificate expired while it was offline must be able to reach an inviter,
        # directly or through this device. The core checks the dates, and allows it only to renew.
        context.verify_flags |= NO_CHECK_TIME
    context.load_verify_locations(cadata=identity.root)
    _load_identity(context, identity)
    return context


def _load_identity(context: ssl.SSLContext, identity: Identity) -> None:
    """Load the private key and certificate chain into a context.

    `ssl` can load them only from a file. The temporary file is private, is deleted on return, and
    holds the key encrypted with a single-use password, so a file left by a crash is useless.
    """
    password = secrets.token_hex(16)
    key = identity.key.private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password.encode())
    )
    chain = [
        x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM)
        for der in (identity.leaf, identity.inviter)
    ]
    descriptor, path = tempfile.mkstemp(prefix="chinwag-", suffix=".pem")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(b"".join((key, *chain)))
        context.load_cert_chain(path, password=password)
    finally:
        os.unlink(path)
