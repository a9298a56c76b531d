"""Cases for TLS versions, ALPN and certificate chains (SPEC 3.1, 6.2). They require a socket
transport.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import Any

from protocol.membership.identity import Identity, MemberCertificate, issue_leaf
from protocol.messages import Hello

from ..case import case
from ..fixtures import Kit
from ..peer_test_harness import Trial, Wire
from ..transports import TcpConnector, get_peer_certificate, load_chain, make_tls_context
from ..verdicts import Failed, Unclean, Unimplemented


def require_tcp(t: Trial) -> TcpConnector:
    if not isinstance(t.connector, TcpConnector):
        raise Unimplemented("there is no TLS socket on this transport")
    return t.connector


def connect_tls(t: Trial, tls: ssl.SSLContext) -> Wire:
    return t.attach(require_tcp(t).open_tls(tls))


def expect_tls_rejection(t: Trial, tls: ssl.SSLContext) -> None:
    """Check that the tested peer sends no message to this client. In TLS 1.3, a client learns of
    rejection only after its handshake.
    """
    try:
        message = connect_tls(t, tls).next()
    except Unclean:
        return
    if message is not None:
        raise Failed(f"the target sent {type(message).__name__}")


def make_chain_context(identity: Identity, chain: Sequence[bytes]) -> ssl.SSLContext:
    tls = make_tls_context(None)
    load_chain(tls, identity, chain)
    return tls


@case("3.1.1", "a dialer that has TLS 1.2 and nothing newer")
def old_tls(t: Trial) -> None:
    tls = make_tls_context(t.kit.new_member())
    tls.minimum_version = tls.maximum_version = ssl.TLSVersion.TLSv1_2
    expect_tls_rejection(t, tls)


@case("3.1.1", "no session ticket is given")
def no_ticket(t: Trial) -> None:
    connection = connect_tls(t, make_tls_context(t.kit.new_member()))
    connection.expect(Hello)
    connection.deliver(t.kit.hello())
    link: Any = connection.link
    if link.socket.session is not None and link.socket.session.has_ticket:
        raise Failed("the target has given a session ticket")


@case("3.1.2", "a dialer without ALPN")
def no_alpn(t: Trial) -> None:
    expect_tls_rejection(t, make_tls_context(t.kit.new_member(), alpn=()))


@case("3.1.2", "a dialer that names another application protocol")
def other_alpn(t: Trial) -> None:
    expect_tls_rejection(t, make_tls_context(t.kit.new_member(), alpn=("h2", "chinwag/2")))


@case("3.1.3", "the target presents its leaf and the issuing authority")
def full_chain(t: Trial) -> None:
    tls = make_tls_context(t.kit.new_member())
    tls.load_verify_locations(cadata=t.kit.founder.root)
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    tls.verify_mode = ssl.CERT_REQUIRED
    connection = connect_tls(t, tls)
    certificate = get_peer_certificate(connection.link)
    if certificate is None or MemberCertificate.from_der(certificate).peer != t.kit.target.peer:
        raise Failed("the target presented a certificate for another key than its own")


@case("3.1.4", "a member of another network")
def other_network(t: Trial) -> None:
    expect_tls_rejection(t, make_tls_context(Kit(t.kit.now, b"another").new_member()))


@case("3.1.4", "a leaf without the authority that signed it")
def leaf_alone(t: Trial) -> None:
    me = t.kit.new_member()
    expect_tls_rejection(t, make_chain_context(me, [me.leaf]))


@case("3.1.4", "an expired leaf")
def expired_leaf(t: Trial) -> None:
    me = t.kit.issue_member(t.kit.founder, at=t.kit.now - 800 * 86_400)
    expect_tls_rejection(t, make_tls_context(me))


@case("3.1.4", "a leaf that is not yet valid")
def future_leaf(t: Trial) -> None:
    me = t.kit.issue_member(t.kit.founder, at=t.kit.now + 30 * 86_400)
    expect_tls_rejection(t, make_tls_context(me))


@case("3.1.4", "a leaf that another leaf has signed")
def signed_by_a_leaf(t: Trial) -> None:
    me, other = t.kit.new_member(), t.kit.new_member()
    forged = issue_leaf(other.key, other.leaf, me.key.public_key(), t.kit.now)
    expect_tls_rejection(t, make_chain_context(me, [forged, other.leaf, other.inviter]))


@case("3.1.5", "an unauthenticated client while no invite is open")
def no_open_invite(t: Trial) -> None:
    with t.invite_lock:
        expect_tls_rejection(t, make_tls_context(None))
