"""The entries of the test vector files. `vectors.ABOUT` explains their fields to implementers.

Fields are written in the order of their declaration, and optional ones only if they are set.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct, field

from protocol.tensors import Array, Arrays


class Record(Struct, frozen=True, omit_defaults=True):
    """A JSON object in a vector file."""


# structures.json, refused.json and connections.json


class StructureVector(Record, frozen=True):
    structure: str
    fields: dict[str, Any]
    encoded: bytes = field(name="bytes")
    frame: bytes | None = None


class RefusedStructure(Record, frozen=True):
    structure: str
    encoded: bytes = field(name="bytes")
    wrong: str
    fault: str
    clause: str


class ConnectionEvent(Record, frozen=True, tag_field="event"):
    """An event that a connection reports."""


class GreetedEvent(ConnectionEvent, frozen=True, tag="greeted"):
    versions: tuple[int, ...]


class MessageEvent(ConnectionEvent, frozen=True, tag="message"):
    structure: str
    fields: dict[str, Any]


class ChunkEvent(ConnectionEvent, frozen=True, tag="chunk"):
    xid: bytes
    data: bytes


class ClosedEvent(ConnectionEvent, frozen=True, tag="closed"):
    code: int
    by_us: bool


class ConnectionStep(Record, frozen=True):
    receives: bytes
    events: list[ConnectionEvent]
    sends: bytes


class ConnectionVector(Record, frozen=True):
    side: str
    name: str
    says: bytes
    steps: list[ConnectionStep]
    state: str


# payloads.json, refused-payloads.json and int8.json


class ArraySpec(Record, frozen=True):
    name: str
    shape: tuple[int, ...]
    rule: str


class PayloadVector(Record, frozen=True):
    name: str
    task: bytes
    part: str
    arrays: list[ArraySpec]
    schema: bytes
    values: list[Array]
    encoding: str
    payload: bytes
    digest: bytes
    decoded: list[Array]


class RefusedPayload(Record, frozen=True):
    arrays: list[ArraySpec]
    encoding: str
    payload: bytes
    wrong: str


class Int8Vector(Record, frozen=True):
    values: list[float]
    scale: float
    scale_bytes: bytes
    down: list[int]
    up: list[int]
    p_up: list[float]


# cards.json, revocations.json and identity.json


class CardVector(Record, frozen=True):
    kind: str
    card: bytes
    id: bytes | None = None
    signer: bytes | None = None
    body: bytes | None = None
    later: str | None = None
    wrong: str | None = None
    fault: str | None = None
    ignored: str | None = None


class RevocationVector(Record, frozen=True):
    name: str
    root: bytes
    cards: list[bytes]
    kept: list[bytes]
    digest: bytes


class MemberIdentity(Record, frozen=True):
    seed: bytes
    key: bytes
    peer: bytes
    short: str
    leaf: bytes
    inviter: bytes
    authority: bytes | None


# exchanges.json


class ExchangeStep(Record, frozen=True):
    sender: str = field(name="from")
    says: str | None = None
    frame: bytes | None = None
    makes_durable: str | None = None
    xid: bytes | None = None
    delta: bytes | None = None
    is_lost: bool = False


class ExchangeVector(Record, frozen=True):
    name: str
    task: bytes
    arrays: list[ArraySpec]
    initiator: bytes
    responder: bytes
    held: dict[str, bytes]
    share: float
    steps: list[ExchangeStep]


# sums.json


class SumMember(Record, frozen=True):
    peer: bytes
    seed: bytes
    entry: bytes
    share: bytes
    held: Arrays
    numbers: bytes
    shown: bytes


class SumPair(Record, frozen=True):
    low: bytes
    high: bytes
    secret: bytes
    mask: bytes


class SumVector(Record, frozen=True):
    task: bytes
    number: int
    starter: bytes
    cohort: bytes = field(name="list")
    company: bytes
    part: str
    step: int
    point: bytes
    id: bytes
    collect: bytes
    max_rows: int
    places: int
    pairs: list[SumPair]
    members: list[SumMember]
    total: bytes
    mean: Arrays


# points.json, statistics.json and sessions.json


class PointVector(Record, frozen=True):
    arrays: Arrays
    point: bytes


class StatisticsVector(Record, frozen=True):
    model: str
    card: bytes
    csv: str
    schema: bytes
    statistics: Arrays


class SessionMember(Record, frozen=True):
    peer: bytes
    csv: str
    statements: list[bytes]
    seed: bytes
    entry: bytes
    statistics: Arrays


class SessionStep(Record, frozen=True):
    point: bytes
    id: bytes
    collect: bytes
    inputs: list[bytes]
    masked: list[bytes]
    total: bytes


class SessionVector(Record, frozen=True):
    model: str
    card: bytes
    members: list[SessionMember]
    version: bytes
    version_id: bytes
    permit: bytes
    roster: bytes
    moments: Array
    fractional_bits: int | None
    steps: list[SessionStep]
    result: Arrays
