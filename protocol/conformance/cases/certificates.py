"""Cases that check that certificates deviating from the required profile are rejected (SPEC
6.2).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from protocol.membership.identity import Identity, peer_id
from protocol.messages import Close

from ..case import add_case
from ..peer_test_harness import Trial
from ..verdicts import Failed, Unclean
from .tls import connect_tls, make_chain_context

DAY_S = 86_400


@dataclass(slots=True)
class LeafTemplate:
    """The mutable fields of a leaf certificate, which a case can alter before signing."""

    name: list[tuple[Any, str]]
    key: Any
    begin: float
    end: float
    serial: int
    extensions: list[tuple[x509.ExtensionType, bool]]

    def sign(self, inviter: Identity) -> bytes:
        assert inviter.authority is not None
        assert inviter.authority_key is not None
        name = x509.Name([x509.NameAttribute(kind, value) for kind, value in self.name])
        issuer = x509.load_der_x509_certificate(inviter.authority).subject
        builder = x509.CertificateBuilder(
            issuer,
            name,
            self.key,
            self.serial,
            datetime.fromtimestamp(int(self.begin), UTC),
            datetime.fromtimestamp(int(self.end), UTC),
        )
        for extension, is_critical in self.extensions:
            builder = builder.add_extension(extension, is_critical)
        return builder.sign(inviter.authority_key, None).public_bytes(Encoding.DER)


def make_leaf_template(t: Trial, me: Identity) -> LeafTemplate:
    inviter = t.kit.founder
    assert inviter.authority_key is not None
    usage = x509.KeyUsage(True, False, False, False, False, False, False, False, False)
    return LeafTemplate(
        name=[(NameOID.COMMON_NAME, me.peer.hex())],
        key=me.key.public_key(),
        begin=t.kit.now - 600,
        end=t.kit.now + 90 * DAY_S,
        serial=t.kit.n_peers + 10**20,
        extensions=[
            (x509.BasicConstraints(False, None), True),
            (usage, True),
            (x509.SubjectKeyIdentifier(me.peer[:20]), False),
            (x509.AuthorityKeyIdentifier(peer_id(inviter.authority_key)[:20], None, None), False),
            (
                x509.ExtendedKeyUsage(
                    [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
                ),
                False,
            ),
        ],
    )


def _add_rejected_case(clause: str, what: str, change: Callable[[LeafTemplate], None]) -> None:
    def run(t: Trial) -> None:
        me = t.kit.new_member()
        template = make_leaf_template(t, me)
        change(template)
        tls = make_chain_context(me, [template.sign(t.kit.founder), me.inviter])
        try:
            message = connect_tls(t, tls).next()
        except Unclean:
            return
        if message is not None and not isinstance(message, Close):
            raise Failed(f"the target sent {type(message).__name__}")

    add_case(clause, f"a leaf {what}", run)


def check_valid_leaf(t: Trial) -> None:
    """Check that the unmodified certificate is accepted, as a control for the rejection cases."""
    me = t.kit.new_member()
    tls = make_chain_context(me, [make_leaf_template(t, me).sign(t.kit.founder), me.inviter])
    connection = connect_tls(t, tls)
    if connection.next() is None:
        raise Failed("the target rejected a valid certificate")


add_case("6.2.1", "a valid leaf is accepted", check_valid_leaf)


def _set(name: str, value: Any) -> Callable[[LeafTemplate], None]:
    return lambda template: setattr(template, name, value)


def _replace_extension(place: int, value: Any, is_critical: bool) -> Callable[[LeafTemplate], None]:
    return lambda template: template.extensions.__setitem__(place, (value, is_critical))


def _append_extension(extension: x509.ExtensionType) -> Callable[[LeafTemplate], None]:
    return lambda template: template.extensions.append((extension, False))


def _set_lifetime(days: float) -> Callable[[LeafTemplate], None]:
    return lambda template: setattr(template, "end", template.begin + days * DAY_S)


OTHER_USAGE = x509.KeyUsage(True, False, True, False, False, False, False, False, False)
NOTE = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.6.1.4.1.55555.1"), b"\x05\x00")

_add_rejected_case("6.2.2", "with an additional non-critical extension", _append_extension(NOTE))
_add_rejected_case(
    "6.2.2",
    "with a host name",
    _append_extension(x509.SubjectAlternativeName([x509.DNSName("attic.local")])),
)
_add_rejected_case("6.2.2", "without extendedKeyUsage", lambda made: made.extensions.__delitem__(4))
_add_rejected_case(
    "6.2.2", "with extensions in another order", lambda made: made.extensions.reverse()
)
_add_rejected_case(
    "6.2.2", "with additional keyUsage bits", _replace_extension(1, OTHER_USAGE, True)
)
_add_rejected_case(
    "6.2.2",
    "with an additional name attribute",
    lambda made: made.name.insert(0, (NameOID.ORGANIZATION_NAME, "attic")),
)
_add_rejected_case(
    "6.2.2",
    "with the id in capitals",
    lambda made: made.name.__setitem__(0, (NameOID.COMMON_NAME, made.name[0][1].upper())),
)
_add_rejected_case(
    "6.2.2",
    "with an authority's name",
    lambda made: made.name.insert(0, (NameOID.ORGANIZATIONAL_UNIT_NAME, "inviter")),
)
_add_rejected_case(
    "6.2.1",
    "with basicConstraints that are not critical",
    _replace_extension(0, x509.BasicConstraints(False, None), False),
)
_add_rejected_case(
    "6.2.1",
    "with extendedKeyUsage that is critical",
    lambda made: _replace_extension(4, made.extensions[4][0], True)(made),
)
_add_rejected_case(
    "6.2.3", "whose CN is another peer's id", _set("name", [(NameOID.COMMON_NAME, "ab" * 32)])
)
_add_rejected_case(
    "6.2.3", "whose CN is not a peer id", _set("name", [(NameOID.COMMON_NAME, "attic")])
)
_add_rejected_case("6.2.4", "of 91 days", _set_lifetime(91))
_add_rejected_case("6.2.4", "of ten years", _set_lifetime(3650))
_add_rejected_case(
    "6.2.4",
    "with a wrong subject key identifier",
    _replace_extension(2, x509.SubjectKeyIdentifier(bytes(20)), False),
)
_add_rejected_case(
    "6.2.4",
    "with a wrong authority key identifier",
    _replace_extension(3, x509.AuthorityKeyIdentifier(bytes(20), None, None), False),
)
