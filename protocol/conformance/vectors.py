"""Language-independent test vectors for checking an implementation offline.

The files are JSON, with bytes in lowercase hex, and `index.json` documents their fields. They are
generated from fixed seeds, so each version of the reference implementation reproduces them byte for
byte. Those of gossip training are stored in `stored_vectors/`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib.resources import files
from operator import methodcaller
from typing import Any, Final

import msgspec
import numpy as np

from protocol.audit_checkpoints import HEAD, LogHead, sign_checkpoint
from protocol.backward_compat import BODIES
from protocol.cards.task_requirements import DERIVED_COLUMNS
from protocol.cards.tasks import TASK
from protocol.connection import ChunkReceived, Closed, Connection, HelloReceived, MessageReceived
from protocol.exchange import (
    Effect,
    Epoch,
    Exchanges,
    Offer,
    Prepared,
    ScheduleParameters,
    SendMessage,
    SendPayload,
    Subject,
    UpdateCommitted,
)
from protocol.frames import encode_frame, message_frame
from protocol.membership.identity import Identity, format_short_id, raw_public_key, seed_of
from protocol.membership.joining import Invite, invite_link
from protocol.membership.peer_records import sign_record
from protocol.membership.revocations import REVOCATION, RevocationBody, Revocations
from protocol.messages import CHUNK_TYPE, Done, Join, Joined, Message, Ping, Witness, decode_message
from protocol.signed_envelopes import Signed, card_id, open_card, sign_card
from protocol.tensors import (
    Arrays,
    BadTensor,
    Manifest,
    TensorSpec,
    chunks,
    decode,
    digest,
    encode,
)
from protocol.wire import Structure, WireError
from protocol.wire import decode as decode_structure

from .cases import weak_keys
from .cases.card_fields import TaskFields
from .cases.onehot_and_date_features import ICU, MONDAY, OTHER
from .cases.sample_messages import iter_malformed, pack, sample_messages, to_fields
from .fixtures import ROWS, STATISTICS, Kit
from .secagg_vectors import iter_aggregation_vectors, iter_point_vectors
from .statistics_vectors import iter_session_vectors, iter_statistics_vectors
from .vector_records import (
    ArraySpec,
    CardVector,
    ChunkEvent,
    ClosedEvent,
    ConnectionEvent,
    ConnectionStep,
    ConnectionVector,
    ExchangeStep,
    ExchangeVector,
    GreetedEvent,
    Int8Vector,
    MemberIdentity,
    MessageEvent,
    PayloadVector,
    RefusedPayload,
    RefusedStructure,
    RevocationVector,
    StructureVector,
)

MADE_AT: Final = 1_800_000_000

SEED: Final = b"vectors"

ABOUT: Final[Mapping[str, str]] = {
    "structures.json": "Every message: `structure`, `fields`, `bytes` its one encoding, `frame` as it travels. SPEC 2, 4.",
    "refused.json": "Payloads that are not the one encoding of `structure`: `bytes`, `wrong` in words, `fault` (SPEC 2.3), `clause`.",
    "connections.json": "What goes into one side of a connection, piece by piece, and what comes of it. `side` is listener, dialer, door "
    "(a listener to a stranger) or joiner; `says` is its HELLO; each of `steps` has `receives`, then `events` and `sends`. SPEC 3.",
    "payloads.json": "States as bytes: `arrays`, `task`, `part`, `schema`; `values` in order, `encoding`, `payload`, `digest`, and the "
    "numbers that a receiver computes with, `decoded`. In int8 each byte is one of the two nearest steps: see int8.json. SPEC 5.3.",
    "refused-payloads.json": "Payloads that a receiver must refuse: `arrays`, `encoding`, `payload`, `wrong`. SPEC 5.3.5.",
    "int8.json": "What may become of each number in int8: `values`, a `scale` and its `scale_bytes`, and for each number the steps `down` "
    "and `up`, and `p_up`, the probability of the second. SPEC 5.3.7.",
    "cards.json": "Cards: `kind`, `card`, `id`, `signer` (a peer id), `body`; or `wrong`, and then it must be refused, or `ignored`, and "
    "then it is wrong too, but no fault of who brings it (SPEC 2.5.6). Those with `later` are not of the first form, for what is named "
    "there: they are kept and forwarded. SPEC 2, 6.4 to 6.6, 6.8, 7.1.",
    "revocations.json": "Sets of revocations: `root`, `cards` in any order, `kept` (ids), `digest`. SPEC 6.6.",
    "identity.json": "Keys, ids and certificates of one network, a record, and an invite with its link. SPEC 6.1 to 6.5.",
    "exchanges.json": "One exchange, as both sides have it: `held` are their states before it, in f64; `steps` are what each says, and "
    "what it makes durable before it says the next thing. SPEC 5.",
    "sums.json": "Private sums of three `members` with X25519 keys of these seeds: what each says, holds, adds (`numbers`, without the "
    "seal) and shows; the first 32 bytes of the `mask` of each of the `pairs`; the `total`, and the mean that it is. Numbers are 8 bytes "
    "each, little-endian. SPEC 5.9.",
    "points.json": "Digests of the `arrays` that a step of such a sum begins with. SPEC 5.9.6.",
    "statistics.json": "From rows to statistics, for each `model`: a task's `card`, a table as `csv`, the `schema`, and the `statistics` "
    "in manifest order, to 12 digits. SPEC 7.1.9 to 7.1.11, 7.3.",
    "sessions.json": "The first session of a default secure task. Each of the `members` has a table, its signed `statements`, the `seed` "
    "of its X25519 key, its `entry` and its standardized `statistics` to 12 digits. They agree on the `version`, `permit` and cohort "
    "digest `roster`. Both `steps` give each member's `inputs` and `masked` inputs and their `total`, as 8-byte little-endian words. "
    "The total of step 0 gives exactly these `moments`. Step 1 encodes the `statistics` as listed, with `fractional_bits`, or in limbs "
    "if that is null. `result` is what the members serve. SPEC 10.1, 10.2, 11.2, 11.3, 20.1.",
    "training.json": "Gossip training of `logistic`: a task's `card`, a peer's table as `csv`, and the `statistics` that give the scale. "
    "The `action` of each of the `steps` is train (a local update in which each batch is all rows), exchange (`given` is δ) or rescale "
    "(`given` are the new statistics). `weights`, `control` and `average` are the state after it, to 10 digits. SPEC 7.5.",
    "custom-payloads.json": "Gossip payloads of custom models: the `size` and `role` of the `tensors`, the card's `bits` and `exact_parts`, "
    "the `part` and its `payload`. The initial weights repeat the float32 values of `initial`. `ends` are the first and the last decoded "
    "weight, and `digest` is the SHA-256 of all of them as little-endian float32. SPEC 14.10.2.",
    "custom-exchanges.json": "One side of an exchange of a custom model whose third value has a role: the headers `own` and `other`, its "
    "`weights` and `control`, the decoded payloads `sent` and `received`, and `new_weights` and `new_control`. SPEC 14.10.5, 14.10.9.",
    "custom-updates.json": "A round of the same model, among this many `contributors`: the peer's `previous_weight` and `weight`, its "
    "`weights`, `control` and `update`, and `new_weights` and `new_control`. SPEC 14.10.6.",
}


def generate_vectors() -> dict[str, bytes]:
    """Generate all vector files and return their contents keyed by file name."""
    kit = Kit(MADE_AT, SEED)
    content = {
        "index.json": {"protocol": 1, "made_at": MADE_AT, "files": dict(ABOUT)},
        "structures.json": list(_structure_vectors(kit)),
        "refused.json": list(_malformed_vectors(kit)),
        "connections.json": list(_connection_vectors(kit)),
        "payloads.json": list(_payload_vectors(kit)),
        "refused-payloads.json": list(_refused_payloads()),
        "int8.json": list(_int8()),
        "cards.json": list(_card_vectors(kit)),
        "revocations.json": list(_revocations(kit)),
        "identity.json": _identity(kit),
        "exchanges.json": list(_exchange_vectors(kit)),
        "sums.json": list(iter_aggregation_vectors(kit)),
        "points.json": list(iter_point_vectors()),
        "statistics.json": list(iter_statistics_vectors(kit)),
        "sessions.json": list(iter_session_vectors(kit)),
    }
    generated = {name: encode_file(value) for name, value in content.items()}
    stored = files("protocol.conformance").joinpath("stored_vectors").iterdir()
    return generated | {file.name: file.read_bytes() for file in stored}


def encode_file(content: object) -> bytes:
    plain = msgspec.to_builtins(content, builtin_types=(bytes,), enc_hook=methodcaller("tolist"))
    text = json.dumps(plain, indent=1, ensure_ascii=False, default=bytes.hex)
    return text.encode() + b"\n"


# Structures.


def _structure_vectors(kit: Kit) -> Iterator[StructureVector]:
    witness = Witness(card=sign_checkpoint(_CHECKPOINT, kit.target.key))
    for message in (*sample_messages(kit).values(), witness):
        yield StructureVector(
            structure=type(message).__name__,
            fields=to_fields(message),
            encoded=message.encode(),
            frame=message_frame(message),
        )
    others: list[Structure] = [
        kit.task,
        RevocationBody(kit.target.peer, MADE_AT),
        _invite(kit),
        _CHECKPOINT,
    ]
    for other in others:
        yield StructureVector(
            structure=type(other).__name__, fields=to_fields(other), encoded=other.encode()
        )


def _malformed_vectors(kit: Kit) -> Iterator[RefusedStructure]:
    for kind, message in sample_messages(kit).items():
        for clause, wrong, payload in iter_malformed(message):
            try:
                decode_message(kind.TYPE, payload)
            except WireError as fault:
                yield RefusedStructure(
                    structure=kind.__name__,
                    encoded=payload,
                    wrong=wrong,
                    fault=type(fault).__name__,
                    clause=clause,
                )
            else:
                raise AssertionError(f"{kind.__name__}: {wrong} was taken")


# Connections.


def _connection_vectors(kit: Kit) -> Iterator[ConnectionVector]:
    hello = message_frame(kit.hello())
    ping = message_frame(Ping())
    done = message_frame(Done(xid=b"x" * 16))
    join = message_frame(sample_messages(kit)[Join])
    joined = message_frame(sample_messages(kit)[Joined])
    other = message_frame(kit.hello(versions=(9,)))
    stream = hello + ping + done
    runs: tuple[tuple[str, str, list[bytes]], ...] = (
        ("listener", "HELLO, PING and DONE in one piece", [stream]),
        ("listener", "the same, byte by byte", [bytes([b]) for b in stream]),
        ("listener", "HELLO twice", [hello, hello]),
        ("listener", "PING before HELLO", [ping]),
        ("listener", "no version in common", [other]),
        (
            "listener",
            "a header that is too long, without its payload",
            [hello, bytes.fromhex("14010001")],
        ),
        ("listener", "an unknown type below 0x80", [hello, bytes.fromhex("17000000")]),
        (
            "listener",
            "an unknown type from 0x80 up, then PING",
            [hello, bytes.fromhex("9c000003000000") + ping],
        ),
        (
            "listener",
            "a DONE without its xid, and PING after it",
            [hello, bytes.fromhex("1400000180") + ping],
        ),
        (
            "listener",
            "a chunk, and one that has no state",
            [hello, encode_frame(CHUNK_TYPE, b"x" * 17), encode_frame(CHUNK_TYPE, b"x" * 16)],
        ),
        ("listener", "16,385 bytes before HELLO", [encode_frame(0x80, bytes(16_381))]),
        (
            "listener",
            "16,384 bytes before HELLO, and HELLO",
            [encode_frame(0x80, bytes(16_380 - len(hello))) + hello],
        ),
        (
            "listener",
            "CLOSE, and PING after it",
            [hello, bytes.fromhex("0200000781a4636f646500") + ping],
        ),
        ("dialer", "HELLO", [hello]),
        ("dialer", "HELLO twice", [hello, hello]),
        ("dialer", "PING before HELLO: not even CLOSE is said", [ping]),
        ("dialer", "no version in common", [other]),
        ("door", "JOIN", [join]),
        ("door", "HELLO from a stranger", [hello]),
        ("door", "JOIN twice", [join, join]),
        ("joiner", "HELLO", [hello]),
        ("joiner", "HELLO and JOINED", [hello, joined]),
        ("joiner", "JOINED before HELLO", [joined]),
    )
    for side, name, pieces in runs:
        yield _record_connection(kit, side, name, pieces)


def _record_connection(kit: Kit, side: str, name: str, pieces: list[bytes]) -> ConnectionVector:
    hello = kit.hello(agent="reference") if side != "joiner" else None
    connection = Connection(
        side in ("listener", "door"), hello, is_member=side in ("listener", "dialer")
    )
    steps = [ConnectionStep(receives=b"", events=[], sends=connection.start(0.0))]
    for piece in pieces:
        events, sends = connection.receive(piece, 1.0)
        steps.append(
            ConnectionStep(receives=piece, events=[_event(e) for e in events], sends=sends)
        )
    message = message_frame(hello) if hello is not None else b""
    return ConnectionVector(
        side=side, name=name, says=message, steps=steps, state=connection.state.name
    )


def _event(event: Any) -> ConnectionEvent:
    match event:
        case HelloReceived(hello):
            return GreetedEvent(hello.versions)
        case MessageReceived(message):
            return MessageEvent(type(message).__name__, to_fields(message))
        case ChunkReceived(xid, data):
            return ChunkEvent(xid, data)
        case Closed(code, by_us, _):
            return ClosedEvent(int(code), by_us)
    raise AssertionError(event)


# Payloads.

MANIFESTS: Final[Mapping[str, tuple[str, Manifest]]] = {
    "a number": ("statistics", Manifest((TensorSpec("v", ()),))),
    "the kit's statistics": ("statistics", STATISTICS),
    "a matrix and a vector": (
        "weights",
        Manifest((TensorSpec("coef", (2, 3)), TensorSpec("intercept", (3,)))),
    ),
    "arrays of every rule": (
        "statistics",
        Manifest(
            (
                TensorSpec("v", (2,)),
                TensorSpec("low", (2,), "min"),
                TensorSpec("high", (2,), "max"),
                TensorSpec("s", (3, 2), "union"),
            )
        ),
    ),
}


def _specs(manifest: Manifest) -> list[ArraySpec]:
    return [ArraySpec(s.name, s.shape, s.rule) for s in manifest.tensors]


def _values(manifest: Manifest, seed: int) -> Arrays:
    rng = np.random.Generator(np.random.PCG64(seed))
    return {s.name: np.round(rng.normal(size=s.shape) * 8, 3) for s in manifest.tensors}


def _payload_vectors(kit: Kit) -> Iterator[PayloadVector]:
    for number, (name, (part, manifest)) in enumerate(MANIFESTS.items()):
        sets = {
            "drawn": _values(manifest, number),
            "zeros": {s.name: np.zeros(s.shape) for s in manifest.tensors},
        }
        sets["minus zero and the least numbers"] = {
            s.name: np.full(s.shape, -0.0 if i else 5e-324) for i, s in enumerate(manifest.tensors)
        }
        for which, values in sets.items():
            for encoding in ("f64", "f32", "f16", "int8"):
                payload = encode(manifest, values, encoding, 1)
                yield PayloadVector(
                    name=f"{name}: {which}",
                    task=kit.task_id,
                    part=part,
                    arrays=_specs(manifest),
                    schema=manifest.digest(kit.task_id, part),
                    values=[values[s.name] for s in manifest.tensors],
                    encoding=encoding,
                    payload=payload,
                    digest=digest(payload),
                    decoded=list(decode(manifest, payload, encoding).values()),
                )


def _refused_payloads() -> Iterator[RefusedPayload]:
    manifest = Manifest((TensorSpec("v", (3,)),))
    numbers = np.array([1.0, -2.0, 0.5])
    nan, infinite = float("nan"), float("inf")
    invalid: list[tuple[str, str, bytes]] = [
        ("another size", e, encode(manifest, {"v": numbers}, e, 1) + b"\0") for e in _ENCODINGS
    ]
    invalid += [
        ("a byte short", e, encode(manifest, {"v": numbers}, e, 1)[:-1]) for e in _ENCODINGS
    ]
    for encoding, kind in (("f64", "<f8"), ("f32", "<f4"), ("f16", "<f2")):
        for what, value in (("NaN", nan), ("infinity", infinite), ("minus infinity", -infinite)):
            invalid.append((what, encoding, np.array([1.0, value, 0.0]).astype(kind).tobytes()))
    for what, scale in (
        ("a scale that is negative", -1.0),
        ("a scale that is NaN", nan),
        ("a scale that is infinite", infinite),
    ):
        invalid.append((what, "int8", np.array([scale], "<f4").tobytes() + b"\x01\x02\x03"))
    invalid.append(("the byte -128", "int8", np.array([1.0], "<f4").tobytes() + b"\x01\x80\x03"))
    for wrong, encoding, payload in invalid:
        try:
            decode(manifest, payload, encoding)
        except BadTensor:
            yield RefusedPayload(
                arrays=_specs(manifest), encoding=encoding, payload=payload, wrong=wrong
            )
        else:
            raise AssertionError(f"{wrong} was taken")


_ENCODINGS: Final = ("f64", "f32", "f16", "int8")


def _int8() -> Iterator[Int8Vector]:
    for values in (
        [1.0, -0.5, 0.25],
        [0.0, 0.0],
        [127.0, -127.0, 0.4, 63.5],
        [1e-30, -3e-31],
        [3e38, -1.0],
    ):
        numbers = np.array(values)
        payload = encode(Manifest((TensorSpec("v", numbers.shape),)), {"v": numbers}, "int8", 1)
        scale = float(np.frombuffer(payload[:4], "<f4")[0])
        steps = numbers / scale if scale else np.zeros_like(numbers)
        yield Int8Vector(
            values=values,
            scale=scale,
            scale_bytes=payload[:4],
            down=np.floor(steps).astype(int).tolist(),
            up=np.ceil(steps).astype(int).tolist(),
            p_up=(steps - np.floor(steps)).tolist(),
        )


# Signed cards and identities.


def _card_vectors(kit: Kit) -> Iterator[CardVector]:
    root_key = kit.founder.root_key
    assert root_key is not None
    me, revoked = kit.new_member(), RevocationBody(kit.new_member().peer, MADE_AT)
    good = {
        "record": kit.record(me, takes_part=True),
        "task": kit.task_card,
        "revocation": sign_card(REVOCATION, revoked.encode(), root_key),
        HEAD: sign_checkpoint(_CHECKPOINT, me.key),
    }
    for kind, card in good.items():
        signer, body = open_card(kind, card)
        yield CardVector(kind=kind, card=card, id=card_id(card), signer=signer, body=body)
        signed = decode_structure(Signed, card)
        flipped = bytes([signed.signature[0] ^ 1]) + signed.signature[1:]
        yield _bad_card(
            kind,
            "a bit of the signature is another",
            Signed(signed.body, signed.key, flipped).encode(),
        )
        yield _bad_card(kind, "a byte follows", card + b"\xc0")
        for other in good:
            if other != kind:
                yield _bad_card(kind, f"signed as a {other}", sign_card(other, signed.body, me.key))
        for what, key in weak_keys.KEYS.items():
            yield _bad_card(
                kind,
                f"a key that anybody can sign for: {what}",
                weak_keys.forge_card(kind, signed.body, key),
            )
    for what, fields in _IGNORED.items():
        card = sign_card(TASK, pack({**to_fields(kit.task), **fields}), kit.founder.key)
        yield CardVector(kind=TASK, card=card, ignored=what)
    for what, (kind, changes) in _NEWER.items():
        message = decode_structure(BODIES[kind], open_card(kind, good[kind])[1])
        body = pack({**to_fields(message), **changes})
        card = sign_card(
            kind, body, {"record": me.key, "task": kit.founder.key, REVOCATION: root_key}[kind]
        )
        yield CardVector(
            kind=kind,
            card=card,
            id=card_id(card),
            signer=open_card(kind, card)[0],
            body=body,
            later=what,
        )


_CHECKPOINT: Final = LogHead(812, bytes(range(32)), MADE_AT)
"""An example audit log checkpoint."""

_IGNORED: Final[Mapping[str, TaskFields]] = {
    "a made column, and no need": {"columns": [ICU]},
    "a column made of one text twice": {
        "columns": [{**ICU, "texts": ["ICU", "ICU"]}],
        "needs": [DERIVED_COLUMNS],
    },
    "a column made of the target": {
        "columns": [{**ICU, "source": "y"}],
        "needs": [DERIVED_COLUMNS],
    },
}

_NEWER: Final[Mapping[str, tuple[str, Mapping[str, Any]]]] = {
    "a field": ("record", {"colour": {"red": 0.5}}),
    "a kind of address": ("record", {"addresses": ["relay://some.where/else", "127.0.0.1:9"]}),
    "a field of a revocation": (REVOCATION, {"colour": [1, 2]}),
    "a model": ("task", {"model": "forest"}),
    "a need": ("task", {"needs": ["to-fly"]}),
    "columns made of texts and dates": (
        "task",
        {"columns": [ICU, OTHER, MONDAY], "needs": [DERIVED_COLUMNS]},
    ),
}


def _bad_card(kind: str, wrong: str, card: bytes) -> CardVector:
    try:
        open_card(kind, card)
    except WireError as fault:
        return CardVector(kind=kind, card=card, wrong=wrong, fault=type(fault).__name__)
    raise AssertionError(f"{wrong} was taken")


def _revocations(kit: Kit) -> Iterator[RevocationVector]:
    root_key, inviter = kit.founder.root_key, kit.inviter("revoked")
    assert root_key is not None
    assert inviter.authority_key is not None
    guest = kit.issue_member(inviter, "guest")
    several = [
        sign_card(REVOCATION, RevocationBody(guest.peer, MADE_AT + k).encode(), root_key)
        for k in range(3)
    ]
    by_inviter = RevocationBody(guest.peer, MADE_AT, guest.leaf, inviter.authority)
    own = sign_card(REVOCATION, by_inviter.encode(), inviter.authority_key)
    holder = sign_card(REVOCATION, RevocationBody(inviter.peer, MADE_AT).encode(), root_key)
    sets = {
        "none": [],
        "one": several[:1],
        "several about one peer": several,
        "one by an inviter": [own],
        "one by an inviter, and the inviter is revoked": [own, holder],
    }
    for name, cards in sets.items():
        state = Revocations(kit.founder.root)
        for card in cards:
            state.add(card)
        kept = sorted(card_id(card) for card in state.cards())
        yield RevocationVector(
            name=name, root=kit.founder.root, cards=cards, kept=kept, digest=state.digest()
        )


def _invite(kit: Kit) -> Invite:
    return Invite(
        addresses=("192.168.1.7:8786", "[fd00::7]:8786"),
        inviter=kit.target.peer,
        token=b"t" * 16,
        expires=MADE_AT + 600,
    )


def _identity(kit: Kit) -> dict[str, Any]:
    invite = _invite(kit)
    record = kit.make_record(
        sequence=MADE_AT, addresses=("192.168.1.7:8786",), tasks=(kit.task_id,)
    )
    return {
        "network": kit.founder.network,
        "tag": kit.founder.tag,
        "root": kit.founder.root,
        "members": [_member(kit.founder), _member(kit.target), _member(kit.peer("guest"))],
        "invite": {
            "fields": to_fields(invite),
            "bytes": invite.encode(),
            "link": invite_link(invite),
        },
        "record": {"card": sign_record(record, kit.target.key), "fields": to_fields(record)},
    }


def _member(member: Identity) -> MemberIdentity:
    return MemberIdentity(
        seed=seed_of(member.key),
        key=raw_public_key(member.key),
        peer=member.peer,
        short=format_short_id(member.peer),
        leaf=member.leaf,
        inviter=member.inviter,
        authority=member.authority,
    )


# Exchanges.


@dataclass(slots=True)
class _Side:
    """A minimal simulated peer that supplies its statistics to the pairwise averaging state machine
    when test vectors are generated.
    """

    epoch_: Epoch
    arrays: Arrays

    def offer(self, subject: Subject) -> Offer:
        payload = encode(STATISTICS, self.arrays, "f64", None)
        schema = STATISTICS.digest(subject.task, subject.part)
        return Offer(self.epoch_, STATISTICS, schema, "f64", 1, payload, digest(payload))

    def epoch(self, subject: Subject) -> Epoch:
        return self.epoch_

    def objection(self, subject: Subject, arrays: Any, weight: int) -> str | None:
        return None


def _exchange_vectors(kit: Kit) -> Iterator[ExchangeVector]:
    me, other = kit.founder.peer, kit.target.peer
    epoch, subject, xid = Epoch(7, me), Subject(kit.task_id, "statistics"), b"x" * 16
    theirs = ((3.0, 1.0, -2.0), (0.0, -1.0, 1.0))
    sides = {
        "initiator": _Side(epoch, dict(kit.statistics(theirs, starter=1.0))),
        "responder": _Side(epoch, dict(kit.statistics(ROWS))),
    }
    shared = ScheduleParameters(bytes(16), 0.75)
    kinds = (
        ("committed", False, None),
        ("RESOLVE after DONE was lost", True, None),
        ("with a share of three quarters", False, shared),
    )
    for name, is_resolved, planned in kinds:
        steps: list[ExchangeStep] = []
        machines = {
            "initiator": Exchanges(me, sides["initiator"], {}, {}),
            "responder": Exchanges(other, sides["responder"], {}, {}),
        }
        pending = [
            ("initiator", effect)
            for effect in machines["initiator"].propose(1, other, subject, xid, 0.0, planned)
        ]
        lost = is_resolved
        while pending:
            who, effect = pending.pop(0)
            for step, message, chunk in _steps(who, effect):
                steps.append(step)
                if isinstance(message, Done) and lost:
                    steps[-1] = msgspec.structs.replace(step, is_lost=True)
                    lost = False
                    pending += [("initiator", e) for e in machines["initiator"].link_lost(1)]
                    machines["responder"].link_lost(1)
                    pending += [("initiator", e) for e in machines["initiator"].resolve(2, other)]
                    continue
                to, partner = ("responder", me) if who == "initiator" else ("initiator", other)
                link = 2 if is_resolved and not lost else 1
                if message is not None:
                    pending += [(to, e) for e in machines[to].receive(link, partner, message, 0.0)]
                if chunk is not None:
                    pending += [(to, e) for e in machines[to].receive_chunk(link, xid, chunk, 0.0)]
        state = {who: encode(STATISTICS, side.arrays, "f64", None) for who, side in sides.items()}
        yield ExchangeVector(
            name=name,
            task=kit.task_id,
            arrays=_specs(STATISTICS),
            initiator=me,
            responder=other,
            held=state,
            share=planned.share if planned else 0.5,
            steps=steps,
        )


def _steps(who: str, effect: Effect) -> Iterator[tuple[ExchangeStep, Message | None, bytes | None]]:
    """Yield each step of an effect, with the message or the chunk that reaches the other side."""
    match effect:
        case SendMessage(_, message, _):
            step = ExchangeStep(who, says=type(message).__name__, frame=message_frame(message))
            yield step, message, None
        case SendPayload(_, xid, payload, _):
            for piece in chunks(xid, payload):
                step = ExchangeStep(who, says="chunk", frame=encode_frame(CHUNK_TYPE, piece))
                yield step, None, piece[16:]
        case Prepared(xid, _, _, _, delta):
            step = ExchangeStep(who, makes_durable="xid and delta", xid=xid, delta=_delta(delta))
            yield step, None, None
        case UpdateCommitted(xid, _, _, delta, is_initiator):
            what = "delta added, xid forgotten" if is_initiator else "delta added, xid remembered"
            step = ExchangeStep(who, makes_durable=what, xid=xid, delta=_delta(delta))
            yield step, None, None


def _delta(arrays: Any) -> bytes:
    return encode(STATISTICS, dict(arrays), "f64", None)
