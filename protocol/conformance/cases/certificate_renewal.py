"""Cases for certificate renewal: issuing a leaf for the connection's key and rejecting unsuitable
leaves (SPEC 6.7).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from cryptography import x509

from protocol.backward_compat import LATER_CARDS
from protocol.membership.identity import (
    BadCertificate,
    Identity,
    MemberCertificate,
    issue_authority,
    verify_chain,
)
from protocol.messages import Close, CloseCode, Hello, Message, Renew, Renewed, Resolve

from ..case import Level, add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial, Wire
from ..transports import get_peer_certificate
from ..verdicts import Failed, Unclean, Unimplemented, WrongCode
from .dissemination import RECORDS
from .tls import require_tcp

DAY_S = 86_400

TRIES: Final = 3
"""Number of attempts, because the target's periodic expiry check may close the connection before
RENEW is sent.
"""


@case(
    "6.7.2",
    "RENEW is answered with RENEWED: a new leaf for the key of the connection",
    profile=RECORDS,
    level=Level.SHOULD,
)
def renewal_key(t: Trial) -> None:
    me = t.kit.new_member()
    leaf = _request_renewal(t, me)
    if leaf.peer != me.peer:
        raise Failed("the new leaf is for another key than the connection's")


@case("6.7.2", "a renewed leaf expires later than the old one", profile=RECORDS, level=Level.SHOULD)
def later_expiry(t: Trial) -> None:
    me = t.kit.issue_member(t.kit.founder, at=t.kit.now - 89 * DAY_S)
    if _request_renewal(t, me).not_after <= me.certificate.not_after:
        raise Failed("the new leaf ends no later than the old")


@case("6.2.6", "the serial numbers of renewed leaves differ", profile=RECORDS)
def unique_serial_numbers(t: Trial) -> None:
    me = t.kit.new_member()
    certificates = {
        _request_renewal(t, who).der
        for who in (
            me,
            t.kit.new_member(),
            t.kit.issue_member(t.kit.founder, at=t.kit.now - 80 * DAY_S),
        )
    }
    if len({x509.load_der_x509_certificate(der).serial_number for der in certificates}) != len(
        certificates
    ):
        raise Failed("two certificates of one issuer have the same serial number")


@case("6.7.4", "a member whose leaf expired ten days ago may only renew", profile=RECORDS)
def expired_member(t: Trial) -> None:
    me = t.kit.issue_member(t.kit.founder, at=t.kit.now - 100 * DAY_S)
    for left in reversed(range(TRIES)):
        try:
            wire = t.await_hello(me)
        except Unclean, WrongCode:
            return  # Renewing an expired certificate is optional.
        try:
            _check_renewal_only(t, wire)
            return
        except WrongCode:
            if not left:
                raise


def _check_renewal_only(t: Trial, wire: Wire) -> None:
    wire.send_messages(t.kit.hello(), Resolve(xid=bytes(16), task=bytes(32)))
    wire.expect_silence(0.5)
    wire.send_messages(Renew())
    match wire.next():
        case Renewed():
            wire.expect_close(CloseCode.NORMAL)
        case Close(code):
            raise WrongCode(f"instead of Renewed, {wire.describe_close(code)}")
        case message:
            raise Failed(f"the target sent {type(message).__name__} instead of Renewed")


def _request_renewal(t: Trial, me: Identity) -> MemberCertificate:
    """Ask the tested peer to renew the membership certificate of the simulated peer `me`, and
    return the verified new certificate.
    """
    wire = t.dial(me)
    if "inviter" not in wire.expect(Hello).capabilities:
        raise Unimplemented("the target does not advertise `inviter`")
    wire.send_messages(t.kit.hello(), Renew())
    answer: Renewed = wire.expect_any(Renewed, "RENEWED")
    try:
        return verify_chain(t.kit.founder.root, answer.inviter, answer.leaf, t.wall())
    except BadCertificate as error:
        raise Failed(f"the chain in RENEWED is invalid: {error}") from None


def _add_rejected_case(
    what: str, message: Callable[[Trial], Message], clause: str = "6.7.3"
) -> None:
    """Register a conformance test that sends the tested peer an invalid renewed certificate and
    checks that it keeps its current one.
    """

    def run(t: Trial) -> None:
        before = _get_certificate(t)
        wire = t.handshake(capabilities=(LATER_CARDS, "inviter"))
        wire.expect_alive()
        wire.deliver(message(t))
        if _get_certificate(t) != before:
            raise Failed("the target adopted an invalid certificate")

    add_case(clause, f"RENEWED with {what}", run, profile=RECORDS)


def _get_certificate(t: Trial) -> bytes:
    stream = require_tcp(t).open(t.kit.new_member())
    certificate = get_peer_certificate(stream)
    stream.close()
    assert certificate is not None
    return certificate


def _make_renewed(me: Identity) -> Renewed:
    return Renewed(inviter=me.inviter, leaf=me.leaf)


_add_rejected_case(
    "a leaf for another key",
    lambda t: _make_renewed(t.kit.issue_member(t.kit.founder, at=t.wall() + 60)),
)
_add_rejected_case(
    "a leaf of another network", lambda t: _make_renewed(Kit(t.wall() + 60, b"another").target)
)
_add_rejected_case(
    "a leaf that expires sooner",
    lambda t: _make_renewed(t.kit.issue_member(t.kit.founder, "target", at=t.kit.now - 30 * DAY_S)),
)
_add_rejected_case(
    "an expired leaf",
    lambda t: _make_renewed(
        t.kit.issue_member(t.kit.founder, "target", at=t.kit.now - 200 * DAY_S)
    ),
)
_add_rejected_case(
    "a leaf that is not yet valid",
    lambda t: _make_renewed(t.kit.issue_member(t.kit.founder, "target", at=t.wall() + 30 * DAY_S)),
)
_add_rejected_case(
    "a leaf not signed by the presented authority",
    lambda t: Renewed(
        inviter=t.kit.inviter("other").authority or b"",
        leaf=t.kit.issue_member(t.kit.founder, "target", at=t.wall() + 60).leaf,
    ),
)
_add_rejected_case(
    "bytes that are not a certificate", lambda t: Renewed(inviter=b"inviter", leaf=b"leaf")
)


def _renew_by_other_inviter(t: Trial) -> Renewed:
    founder = t.kit.founder
    inviter = t.kit.inviter(t.kit.fresh_name())
    assert founder.root_key is not None
    assert inviter.authority_key is not None
    # The kit's authorities begin with its root, which would mark this one as the founder's.
    authority = issue_authority(
        founder.root_key,
        founder.root,
        inviter.authority_key.public_key(),
        inviter.peer,
        t.kit.now + 1,
    )
    return _make_renewed(
        t.kit.issue_member(replace(inviter, authority=authority), "target", at=t.wall() + 60)
    )


_add_rejected_case("a leaf from an inviter that was not asked", _renew_by_other_inviter, "6.9.2")


@case("6.7.1", "a target that can issue certificates does not send RENEW", profile=RECORDS)
def inviter_renews_itself(t: Trial) -> None:
    t.handshake(capabilities=(LATER_CARDS, "inviter")).expect_silence(1.0, [Renew])
