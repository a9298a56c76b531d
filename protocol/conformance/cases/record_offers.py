"""Conformance tests for offering and requesting peer records (SPEC 6.5.10, 6.5.11)."""

from __future__ import annotations

from protocol.frames import encode_frame
from protocol.messages import Records
from protocol.record_offers import (
    RECORD_OFFERS,
    RecordOffer,
    RecordRequest,
    compute_tag,
    split_tags,
)

from ..case import Level, case
from ..peer_test_harness import Trial
from .dissemination import RECORDS


@case("6.5.10", "a malformed RecordOffer or RecordRequest is skipped", profile=RECORDS)
def malformed_tags(t: Trial) -> None:
    wire = t.handshake(needs=(RECORD_OFFERS,))
    for kind in (RecordOffer, RecordRequest):
        for payload in (b"", b"\x80", b"\x81\xa4tags\xc4\x05abcde"):
            wire.send(encode_frame(kind.TYPE, payload))
    wire.expect_alive()


@case("6.5.10", "only an unknown record is requested", profile=RECORDS, level=Level.SHOULD)
def unknown_record(t: Trial) -> None:
    wire = t.handshake(needs=(RECORD_OFFERS,))
    known = t.kit.record(t.kit.new_member())
    unknown = t.kit.record(t.kit.new_member())
    wire.send_messages(Records(cards=(known,)))
    wire.send_messages(RecordOffer(compute_tag(known) + compute_tag(unknown)))
    wire.expect(RecordRequest, tags=compute_tag(unknown))


@case(
    "6.5.10",
    "a record that does not arrive is requested from another neighbour",
    profile=RECORDS,
    level=Level.SHOULD,
)
def unanswered_request(t: Trial) -> None:
    tag = compute_tag(t.kit.record(t.kit.new_member()))
    silent = t.handshake(needs=(RECORD_OFFERS,))
    other = t.handshake(needs=(RECORD_OFFERS,))
    silent.send_messages(RecordOffer(tag))
    silent.expect(RecordRequest, tags=tag)
    other.send_messages(RecordOffer(tag))
    other.expect(RecordRequest, timeout_s=10.0, tags=tag)


@case("6.5.11", "an offered record is sent on request", profile=RECORDS)
def offered_record(t: Trial) -> None:
    # A peer returns a neighbour's own record on the next connection (SPEC 6.5.9).
    member = t.kit.new_member()
    card = t.kit.record(member)
    t.handshake(member).deliver(Records(cards=(card,)))
    wire = t.handshake(member, needs=(RECORD_OFFERS,))

    def has_record(message: object) -> bool:
        return isinstance(message, Records) and card in message.cards

    def has_tag(message: object) -> bool:
        return isinstance(message, RecordOffer) and compute_tag(card) in split_tags(message.tags)

    message = wire.expect_matching(lambda m: has_record(m) or has_tag(m), "the record or its offer")
    if isinstance(message, RecordOffer):
        wire.send_messages(RecordRequest(compute_tag(card)))
        wire.expect_matching(has_record, "the requested record")
