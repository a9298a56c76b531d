"""Cases for a device at the end of a large study's circuit, or in the middle of one (SPEC 13.7)."""

from __future__ import annotations

from dataclasses import replace

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.membership.identity import Identity, found_network
from protocol.messages import Message
from protocol.signed_envelopes import card_id
from protocol.studies.circuits import (
    Cell,
    Cells,
    CircuitCipher,
    build_accept_purpose,
    build_open_purpose,
)
from protocol.studies.credentials import Credential, issue_credential, verify_credential
from protocol.studies.messages import LARGE_STUDIES, STUDIES, StudyOffer, StudyReport, StudyState
from protocol.wire import WireError, decode

from ..case import case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .dissemination import RECORDS
from .studies import make_offer

NEEDS = (STUDIES, LARGE_STUDIES)
SILENCE_S = 0.3


def make_large_offer(t: Trial, analyst: Identity, max_sites: int | None) -> StudyOffer:
    return make_offer(analyst, "large", nonce=t.kit.xid(), max_sites=max_sites)


def make_key(t: Trial) -> X25519PrivateKey:
    return X25519PrivateKey.from_private_bytes(2 * t.kit.xid())


class CellStream:
    """The cells of one circuit on one connection, however the target groups them into messages."""

    def __init__(self, wire: Wire, circuit: bytes) -> None:
        self.wire = wire
        self.circuit = circuit
        self._received: list[Cell] = []

    def send(self, kind: str, data: bytes = b"", destination: bytes | None = None) -> None:
        self.wire.send_messages(Cells((Cell(self.circuit, kind, data, destination),)))

    def expect(self, kind: str) -> Cell:
        while not self._received:
            self._received = [
                cell for cell in self.wire.expect(Cells).cells if cell.circuit == self.circuit
            ]
        cell = self._received.pop(0)
        if cell.kind != kind:
            raise Failed(f"the target sent a cell of the kind {cell.kind} instead of {kind}")
        return cell


def open_circuit(t: Trial, wire: Wire, analyst: Identity) -> tuple[CellStream, CircuitCipher]:
    """Open a circuit to the target, and check that its reply is signed for this circuit."""
    stream = CellStream(wire, t.kit.xid())
    key = make_key(t)
    stream.send(
        "open",
        issue_credential(
            analyst, key, build_open_purpose(stream.circuit, t.kit.target.peer)
        ).encode(),
    )
    purpose = build_accept_purpose(analyst.peer, key.public_key().public_bytes_raw())
    try:
        verified = verify_credential(
            decode(Credential, stream.expect("accept").data), purpose, analyst.root, t.wall()
        )
    except WireError as error:
        raise Failed(f"the target's credential is invalid: {error}") from None
    return stream, CircuitCipher(key, verified.key)


def expect_message(stream: CellStream, cipher: CircuitCipher) -> Message:
    try:
        return cipher.decrypt(stream.expect("data").data)
    except WireError as error:
        raise Failed(f"the target's cell is invalid: {error}") from None


@case("13.7.1", "a large study is reported on a circuit, and only there", profile=RECORDS)
def large_study_needs_a_circuit(t: Trial) -> None:
    me = t.borrow_member()
    wire = t.handshake(me, needs=NEEDS)
    stream, cipher = open_circuit(t, t.handshake(needs=NEEDS), me)
    wire.deliver(make_large_offer(t, me, 64))
    offer = make_large_offer(t, me, 64)
    stream.send("data", cipher.encrypt(make_large_offer(t, me, None)))
    stream.send("data", cipher.encrypt(offer))
    report = expect_message(stream, cipher)
    if not isinstance(report, StudyReport) or report.study != card_id(offer.card):
        raise Failed(
            "the first message on the circuit is not the report on the large study that was offered there"
        )
    wire.expect_silence(SILENCE_S, [StudyReport])
    stream.send("data", cipher.encrypt(StudyState(report.study, True, False, ())))
    expect_message(stream, cipher)


@case("13.7.2", "a circuit is refused unless a member signed its key for it", profile=RECORDS)
def invalid_credentials(t: Trial) -> None:
    me = t.borrow_member()
    wire = t.handshake(me, needs=NEEDS)
    outsider = found_network(2 * t.kit.xid(), 2 * t.kit.xid(), 2 * t.kit.xid(), t.kit.now)
    for signer, holder, site in [
        (me, me, me.peer),
        (outsider, outsider, t.kit.target.peer),
        (outsider, me, t.kit.target.peer),
    ]:
        stream = CellStream(wire, t.kit.xid())
        credential = issue_credential(signer, make_key(t), build_open_purpose(stream.circuit, site))
        stream.send("open", replace(credential, inviter=holder.inviter, leaf=holder.leaf).encode())
        stream.expect("close")


@case("13.7.3", "a repeated cell closes its circuit, but not the connection", profile=RECORDS)
def repeated_cell(t: Trial) -> None:
    me = t.borrow_member()
    stream, cipher = open_circuit(t, t.handshake(me, needs=NEEDS), me)
    data = cipher.encrypt(StudyState(bytes(32), False, False, ()))
    stream.send("data", data)
    stream.send("data", data)
    stream.expect("close")
    stream.wire.expect_alive()


@case(
    "13.7.4",
    "a relay passes cells on unchanged, and reports the end of a connection",
    profile=RECORDS,
)
def cells_are_relayed(t: Trial) -> None:
    site = t.borrow_member()
    circuit = t.kit.xid()
    at_site = CellStream(t.handshake(site, needs=NEEDS), circuit)
    at_site.wire.expect_alive()
    at_analyst = CellStream(t.handshake(needs=NEEDS), circuit)
    for sender, receiver, kind in [
        (at_analyst, at_site, "open"),
        (at_site, at_analyst, "accept"),
        (at_analyst, at_site, "data"),
    ]:
        data = t.kit.xid()
        sender.send(kind, data, site.peer if kind == "open" else None)
        if receiver.expect(kind) != Cell(circuit, kind, data):
            raise Failed(
                f"the relayed {kind} cell differs from the one that was sent, or still has a destination"
            )
    at_site.wire.link.close()
    at_analyst.expect("close")
