"""Fuzz targets for the parsers, and the registry of all targets.

A target takes bytes and catches only the errors that the code under test declares. Any other
exception, excessive memory use or a close code that differs from the specification is a failure.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache
from typing import Any

import msgpack

from protocol.backward_compat import BODIES, is_offence
from protocol.cards.task_notices import Notices, TaskNotice
from protocol.cards.task_requirements import DERIVED_COLUMNS
from protocol.cards.tasks import Column, Task, open_task
from protocol.forward_compat import decode_known
from protocol.frames import FrameError, FrameReader, encode_frame
from protocol.membership.certificates import Authority, BadCertificate, verify_chain
from protocol.membership.identity import MemberCertificate, found_network, issue_leaf, key_from_seed
from protocol.membership.joining import (
    BadLink,
    Invite,
    Joiner,
    JoinRefused,
    admit,
    invite_link,
    read_link,
)
from protocol.membership.peer_records import PeerRecord, open_record, parse_address
from protocol.membership.revocations import RevocationBody, Revocations
from protocol.messages import ENCODINGS, MESSAGES, OPTIONAL, Join, Message, decode_message
from protocol.signed_envelopes import Signed, card_id, open_card, sign_card
from protocol.tensors import (
    MAX_PAYLOAD_BYTES,
    BadTensor,
    ChunkAssembler,
    Manifest,
    TensorSpec,
    decode,
    encode,
)
from protocol.wire import OutOfBounds, Structure, WireError, build
from protocol.wire import decode as decode_structure

from .connections import fuzz_connection
from .custom_models import fuzz_asynchronous_gossip, fuzz_custom_models
from .device_counts import fuzz_device_counts, fuzz_record_offers
from .exchanges import fuzz_exchange
from .forwarding import fuzz_forwarding
from .group_runs import fuzz_group_runs
from .input_provider import InputProvider
from .ledger import fuzz_release_rule
from .membership import fuzz_guests, fuzz_membership
from .node import fuzz_node, kit
from .releases import fuzz_releases
from .secagg import fuzz_secagg
from .stored_statistics import fuzz_stored_statistics
from .studies import (
    fuzz_circuits,
    fuzz_expressions,
    fuzz_questions,
    fuzz_studies,
    fuzz_units,
    fuzz_unreadable_files,
)
from .sums import fuzz_sums
from .training_runs import fuzz_training_runs
from .vertical import fuzz_vertical

NOW = 1_800_000_000.0
FOUNDER = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
OTHER = key_from_seed(b"o" * 32)
assert FOUNDER.authority is not None
assert FOUNDER.authority_key is not None
LEAF = issue_leaf(FOUNDER.authority_key, FOUNDER.authority, OTHER.public_key(), NOW)
INVITE = Invite(
    addresses=("10.0.0.1:8786",), inviter=FOUNDER.peer, token=b"t" * 16, expires=int(NOW) + 600
)

STRUCTURES: tuple[type[Structure], ...] = (
    *MESSAGES.values(),
    Signed,
    Task,
    PeerRecord,
    RevocationBody,
    Invite,
    *OPTIONAL.values(),
    Notices,
    TaskNotice,
)

MAX_FRAME_BYTES = 4 + 16 + 256 * 1024


def fuzz_frames(data: bytes) -> None:
    """Check that framing is independent of how the stream is split, and that buffering is bounded
    by the maximum frame size.
    """
    provider = InputProvider(data)
    cuts, stream = [1 + b for b in provider.take(4)], provider.take_rest()
    unsplit, split = _read_frames(stream, [len(stream)]), _read_frames(stream, cuts)
    assert unsplit == split
    decoded, _ = unsplit
    assert stream.startswith(b"".join(encode_frame(type, payload) for type, payload in decoded))


def _read_frames(stream: bytes, cuts: list[int]) -> tuple[list[tuple[int, bytes]], str | None]:
    reader, decoded, offset, index = FrameReader(), [], 0, 0
    try:
        while offset < len(stream):
            size = cuts[index % len(cuts)]
            for one in reader.receive(stream[offset : offset + size]):
                # Append one at a time to keep the frames that precede an error.
                decoded.append((one.type, one.payload))
            assert reader.pending_bytes <= MAX_FRAME_BYTES
            offset, index = offset + size, index + 1
    except FrameError as error:
        return decoded, type(error).__name__
    return decoded, None


def fuzz_wire(data: bytes) -> None:
    """Check that decoding accepts only the canonical encoding and raises WireError for anything
    else.
    """
    kind, payload = STRUCTURES[data[0] % len(STRUCTURES)] if data else STRUCTURES[0], data[1:]
    try:
        decoded = (
            decode_message(kind.TYPE, payload)
            if issubclass(kind, Message)
            else decode_structure(kind, payload)
        )
    except WireError:
        return
    assert decoded.encode() == payload
    assert decode_structure(kind, payload) == decoded


def fuzz_round_trip(data: bytes) -> None:
    """Check that every valid structure survives an encode/decode round trip."""
    provider = InputProvider(data)
    decoded = provider.draw_structure(provider.choose(STRUCTURES))
    if decoded is not None:
        assert decode_structure(type(decoded), decoded.encode()) == decoded


def fuzz_tensors(data: bytes) -> None:
    """Check that a tensor payload either matches its manifest's size and shapes or raises
    BadTensor.
    """
    provider = InputProvider(data)
    encoding = provider.choose(ENCODINGS)
    specs = []
    for number in range(1 + provider.draw_int(2)):
        shape = tuple(
            provider.choose((1, 2, 3, 0, 2**31, 2**62)) for _ in range(provider.draw_int(9))
        )
        specs.append(
            TensorSpec(
                provider.choose(("a", "b", "../c", "")) + "x" * number,
                shape,
                provider.choose(("mean", "min", "max", "union", "other")),
            )
        )
    try:
        manifest = Manifest(tuple(specs))
    except BadTensor:
        return
    size = manifest.size(encoding)
    assert 0 < size <= MAX_PAYLOAD_BYTES
    claimed = provider.choose(
        (size, 0, size - 1, size + 1, MAX_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES + 1, 2**40)
    )
    payload = provider.take_rest()
    if claimed == size < 65_536:
        payload = (payload + bytes(size))[:size]
    try:
        arrays = decode(manifest, payload, encoding)
        encode(manifest, arrays, encoding, 1)
    except BadTensor:
        pass
    else:
        assert len(payload) == size
        assert {spec.name: spec.shape for spec in manifest.tensors} == {
            name: a.shape for name, a in arrays.items()
        }
    try:
        assembly, half = ChunkAssembler(b"x" * 16, claimed), len(payload) // 2
        is_complete = assembly.add(payload[:half]) or assembly.add(payload[half:])
    except BadTensor:
        return
    assert is_complete == (len(payload) == claimed or half == claimed)


def fuzz_envelopes(data: bytes) -> None:
    """Check that opening an untrusted signed envelope either succeeds or raises WireError."""
    provider = InputProvider(data)
    kind, form = provider.choose(("task", "record", "revocation")), provider.draw_int(2)
    if form == 0:
        card = provider.take_rest()
    else:
        key = provider.choose((OTHER, FOUNDER.key, FOUNDER.root_key))
        body = provider.draw_structure(
            {"task": Task, "record": PeerRecord, "revocation": RevocationBody}[kind]
        )
        body_bytes = body.encode() if body is not None and form == 1 else provider.take_rest()
        if not 1 <= len(body_bytes) <= 4096:
            return
        assert key is not None
        card = sign_card(kind, body_bytes, key)
    for parse in (
        lambda: open_card(kind, card),
        lambda: card_id(card),
        lambda: open_record(card),
        lambda: _check_revocation(card),
    ):
        try:
            parse()
        except WireError:
            pass


def fuzz_forward_compat(data: bytes) -> None:
    """Check forward-compatible decoding of signed envelopes with unknown fields.

    If the strict decoder accepts a body, the extensible decoder must agree, and the body counts as
    legacy-encoded unless it has `needs`.
    """
    provider = InputProvider(data)
    kind = provider.choose(tuple(BODIES))
    fields: dict[str, Any] = msgpack.unpackb(provider.choose(_build_valid_bodies()[kind]))
    for _ in range(provider.draw_int(3)):
        listed = (item for value in fields.values() if isinstance(value, list) for item in value)
        mapping = provider.choose(
            (fields, *(value for value in (*fields.values(), *listed) if isinstance(value, dict)))
        )
        name = provider.choose((*mapping, "colour", "needs", "", "x" * 33))
        mapping[name] = _draw_any_value(provider)
    body_bytes = msgpack.packb(fields) + provider.take_rest()
    card = sign_card(kind, body_bytes, FOUNDER.key)
    assert is_offence(kind, card) in (True, False)
    try:
        decoded = decode_known(BODIES[kind], body_bytes)
        extended = None if decoded.unknown else build(BODIES[kind], decoded.fields)
    except WireError:
        decoded = extended = None
    try:
        strict = decode_structure(BODIES[kind], body_bytes)
    except WireError:
        assert decoded is None or extended is None or not decoded.is_fully_known
    else:
        assert extended == strict
    for parse in (lambda: open_task(card), lambda: open_record(card)):
        try:
            parse()
        except WireError:
            pass


@cache
def _build_valid_bodies() -> dict[str, tuple[bytes, ...]]:
    """Return valid encoded bodies for each type of signed envelope."""
    _, record = open_record(kit().record(kit().founder, takes_part=True))
    derived = (
        Column("a", False, source="b", texts=("c", ""), is_other=True),
        Column("d", True, source="e", part="monday"),
    )
    tasks = (
        kit().task.encode(),
        replace(kit().task, columns=derived, needs=(DERIVED_COLUMNS,)).encode(),
    )
    return {
        "record": (record.encode(),),
        "task": tasks,
        "revocation": (RevocationBody(kit().founder.peer, 1).encode(),),
    }


def _draw_any_value(provider: InputProvider, depth: int = 0) -> Any:
    """Draw an arbitrary msgpack value, including types that the wire format forbids."""
    match provider.draw_int(9 if depth < 9 else 6):
        case 0:
            return provider.choose((None, msgpack.ExtType(1, b"x"), -1, float("nan")))
        case 1:
            return provider.choose((0, 1, 2**64 - 1, True, 0.5))
        case 2 | 3:
            return provider.choose(
                ("relay://x", "forest", "lda", "10.0.0.1:1", "", "e\u0301", "\n", "x" * 33)
            )
        case 4 | 5 | 6:
            return provider.take(provider.draw_int(33))
        case 7:
            return {provider.choose(("a", "b", "", "x" * 33)): _draw_any_value(provider, depth + 1)}
    return [_draw_any_value(provider, depth + 1) for _ in range(provider.draw_int(3))]


def _check_revocation(card: bytes) -> None:
    known = Revocations(FOUNDER.root)
    before = known.digest()
    if known.add(card):
        assert known.digest() != before
        assert not known.add(card)


def fuzz_addresses(data: bytes) -> None:
    """Check that parsing an address returns a valid host and port or raises OutOfBounds."""
    try:
        host, port = parse_address(data.decode("utf-8", "replace"))
    except OutOfBounds:
        return
    assert host
    assert 0 < port < 65_536


def fuzz_certificates(data: bytes) -> None:
    """Check that corrupted certificates and arbitrary DER raise nothing but BadCertificate."""
    provider = InputProvider(data)
    form = provider.draw_int(3)
    der = bytearray((LEAF, FOUNDER.authority, FOUNDER.root, b"")[form] or b"")
    if form == 3:
        der = bytearray(provider.take_rest())
    while provider and der:
        der[provider.draw_int(len(der) - 1)] = provider.draw_int(255)
    for parse in (
        lambda: MemberCertificate.from_der(bytes(der)),
        lambda: Authority.from_der(bytes(der)),
        lambda: verify_chain(FOUNDER.root, FOUNDER.authority or b"", bytes(der), NOW),
        lambda: verify_chain(FOUNDER.root, bytes(der), LEAF, NOW),
        lambda: verify_chain(bytes(der), FOUNDER.authority or b"", LEAF, NOW),
    ):
        try:
            parse()
        except BadCertificate:
            pass


def fuzz_invite_links(data: bytes) -> None:
    """Fuzz invite link parsing and both sides of the join handshake."""
    provider = InputProvider(data)
    text = invite_link(INVITE)
    match provider.draw_int(2):
        case 0:
            text = provider.take_rest().decode("utf-8", "replace")
        case 1:
            place = provider.draw_int(len(text) - 1)
            text = text[:place] + provider.take_rest().decode("latin-1") + text[place + 1 :]
    try:
        invite = read_link(text)
        assert read_link(invite_link(invite)) == invite
    except BadLink:
        pass
    joiner = Joiner(INVITE, FOUNDER.leaf, "n", b"k" * 32, b"i" * 32, NOW)
    while provider and joiner.error is None:
        message = provider.draw_message(tuple(MESSAGES.values()))
        joiner.receive(
            message.encode()
            if message is not None and provider.draw_int(1)
            else provider.take(provider.draw_int(64)),
            NOW,
        )
    assert joiner.identity is None
    request = InputProvider(data, (LEAF,)).draw_structure(Join)
    if isinstance(request, Join):
        try:
            admit(FOUNDER, request, bool(data[:1] > b"\x80"), NOW)
        except JoinRefused:
            return
        raise AssertionError("a joiner was admitted without proving possession of its key")


TARGETS: dict[str, Callable[[bytes], None]] = {
    "frames": fuzz_frames,
    "wire": fuzz_wire,
    "round_trip": fuzz_round_trip,
    "tensors": fuzz_tensors,
    "connection": fuzz_connection,
    "exchange": fuzz_exchange,
    "secagg": fuzz_secagg,
    "ledger": fuzz_release_rule,
    "sums": fuzz_sums,
    "node": fuzz_node,
    "custom": fuzz_custom_models,
    "gossip": fuzz_asynchronous_gossip,
    "cards": fuzz_envelopes,
    "compatibility": fuzz_forward_compat,
    "certificates": fuzz_certificates,
    "links": fuzz_invite_links,
    "addresses": fuzz_addresses,
    "studies": fuzz_studies,
    "unreadable": fuzz_unreadable_files,
    "circuits": fuzz_circuits,
    "questions": fuzz_questions,
    "units": fuzz_units,
    "expressions": fuzz_expressions,
    "vertical": fuzz_vertical,
    "releases": fuzz_releases,
    "statistics": fuzz_stored_statistics,
    "training": fuzz_training_runs,
    "counts": fuzz_device_counts,
    "offers": fuzz_record_offers,
    "forwarding": fuzz_forwarding,
    "groups": fuzz_group_runs,
    "membership": fuzz_membership,
    "guests": fuzz_guests,
}
"""Fuzz targets by name. Each corpus file is named after its target."""
