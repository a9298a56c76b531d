"""Tests that each structure has one encoding and that all other input raises a specific error
(SPEC 2).

The cases run on msgpack's C decoder and, in a subprocess, on its pure-Python decoder, because all
devices must validate identically.
"""

from __future__ import annotations

import json
import os
import struct
import subprocess
import sys
import tracemalloc
import unicodedata
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from protocol import wire
from protocol.wire import (
    MAX_DEPTH,
    MAX_NODES,
    U64,
    Bool,
    Bytes,
    Choice,
    DuplicateKey,
    Float,
    Many,
    MissingKey,
    Nested,
    NotCanonical,
    NotFinite,
    OutOfBounds,
    Structure,
    Text,
    TooDeep,
    TrailingBytes,
    Truncated,
    UInt,
    UnknownKey,
    WireError,
    WrongType,
    decode,
    optional,
)


@dataclass(frozen=True, slots=True)
class Leaf(Structure):
    t: str | None = optional(Text(8))


@dataclass(frozen=True, slots=True)
class AllFields(Structure):
    """A structure with one optional field of each type, so that each case can test a single
    field.
    """

    u: int | None = optional(UInt(0, U64))
    o: bool | None = optional(Bool())
    f: float | None = optional(Float(-10.0, 1e300))
    b: bytes | None = optional(Bytes(1, 3))
    t: str | None = optional(Text(8))
    c: str | None = optional(Choice(("red", "blue")))
    m: tuple[int, ...] | None = optional(Many(UInt(0, 9), 3, low=1))
    n: Leaf | None = optional(Nested(Leaf))


@dataclass(frozen=True, slots=True)
class RequiredField(Structure):
    a: int = wire.wire(UInt())
    b: int | None = optional(UInt())


def one(key: str, value: bytes) -> bytes:
    """Encode a msgpack map with one key and an already encoded value."""
    return b"\x81" + bytes((0xA0 + len(key),)) + key.encode() + value


def text(value: str) -> bytes:
    return one("t", bytes((0xA0 + len(value.encode()),)) + value.encode())


REFUSED: dict[str, tuple[type[Structure], bytes, type[WireError]]] = {
    # Overall structure
    "nothing": (AllFields, b"", Truncated),
    "half a map": (AllFields, b"\x81\xa1u", Truncated),
    "half an integer": (AllFields, one("u", b"\xcd\x01"), Truncated),
    "trailing byte": (AllFields, b"\x80\x00", TrailingBytes),
    "second map": (AllFields, b"\x80\x80", TrailingBytes),
    "reserved byte": (AllFields, b"\xc1", WrongType),
    "reserved byte as a value": (AllFields, one("u", b"\xc1"), WrongType),
    "reserved byte as a key": (AllFields, b"\x81\xc1\x00", WrongType),
    "no map: an integer": (AllFields, b"\x07", WrongType),
    "no map: a list": (AllFields, b"\x90", WrongType),
    "no map: nil": (AllFields, b"\xc0", WrongType),
    # Oversized lengths and decoding bombs
    "array32 of 2^32-1": (AllFields, b"\xdd\xff\xff\xff\xff", Truncated),
    "map32 of 2^32-1": (AllFields, b"\xdf\xff\xff\xff\xff", Truncated),
    "bin32 of 2^32-1": (AllFields, one("b", b"\xc6\xff\xff\xff\xff"), Truncated),
    "str32 of 2^32-1": (AllFields, one("t", b"\xdb\xff\xff\xff\xff"), Truncated),
    "ext32 of 2^32-1": (AllFields, one("u", b"\xc9\xff\xff\xff\xff\x01"), Truncated),
    "array32 of 2^32-1 as a value": (AllFields, one("m", b"\xdd\xff\xff\xff\xff\x01"), Truncated),
    "map32 of 2^32-1 as a value": (AllFields, one("n", b"\xdf\xff\xff\xff\xff\xa1t"), Truncated),
    "64 KiB of empty lists": (AllFields, b"\x90" * 65_536, TrailingBytes),
    "64 KiB of empty maps": (AllFields, b"\x80" * 65_536, TrailingBytes),
    "64 KiB of empty lists in a list": (AllFields, b"\xdc\xff\xf0" + b"\x90" * 0xFFF0, TooDeep),
    "64 KiB of empty maps in a list": (AllFields, b"\xdc\xff\xf0" + b"\x80" * 0xFFF0, TooDeep),
    "64 KiB of empty lists in a field": (
        AllFields,
        one("m", b"\xdc\xff\xf0" + b"\x90" * 0xFFF0),
        TooDeep,
    ),
    "one value too many": (
        AllFields,
        one("m", b"\xdc" + MAX_NODES.to_bytes(2, "big") + b"\x01" * MAX_NODES),
        TooDeep,
    ),
    "64 KiB of lists in lists": (AllFields, b"\x91" * 65_536, TooDeep),
    **{
        f"lists {depth} deep": (AllFields, b"\x91" * depth + b"\x00", TooDeep)
        for depth in (MAX_DEPTH + 1, 1023, 1024, 1025, 100_000)
    },
    "as many empty lists in each other": (AllFields, b"\x91" * MAX_DEPTH + b"\x90", TooDeep),
    **{
        f"maps {depth} deep": (AllFields, b"\x81\xa1n" * depth + b"\x80", TooDeep)
        for depth in (MAX_DEPTH + 1, 1024, 1025, 100_000)
    },
    # Keys
    "duplicate key": (AllFields, b"\x82\xa1u\x01\xa1u\x01", DuplicateKey),
    "duplicate key inside": (AllFields, one("n", b"\x82\xa1t\xa1x\xa1t\xa1x"), DuplicateKey),
    "duplicate unknown key": (AllFields, b"\x82\xa1x\x01\xa1x\x01", DuplicateKey),
    "unknown key": (AllFields, one("x", b"\x01"), UnknownKey),
    "unknown key inside": (AllFields, one("n", b"\x81\xa1x\x01"), UnknownKey),
    "missing key": (RequiredField, b"\x80", MissingKey),
    "missing key beside another": (RequiredField, b"\x81\xa1b\x01", MissingKey),
    "other order": (RequiredField, b"\x82\xa1b\x01\xa1a\x01", NotCanonical),
    "bin key": (AllFields, b"\x81\xc4\x01u\x01", WrongType),
    "integer key": (AllFields, b"\x81\x01\x01", WrongType),
    "nil key": (AllFields, b"\x81\xc0\x01", WrongType),
    "list key": (AllFields, b"\x81\x90\x01", WrongType),
    "map key": (AllFields, b"\x81\x80\x01", WrongType),
    "extension key": (AllFields, b"\x81\xd4\x01\x00\x01", WrongType),
    "key of invalid UTF-8": (AllFields, b"\x81\xa1\xff\x01", OutOfBounds),
    # Types
    "nil": (AllFields, one("u", b"\xc0"), WrongType),
    "nil in a list": (AllFields, one("m", b"\x91\xc0"), WrongType),
    "bool for an integer": (AllFields, one("u", b"\xc3"), WrongType),
    "float for an integer": (AllFields, one("u", b"\xcb" + struct.pack(">d", 1.0)), WrongType),
    "text for an integer": (AllFields, one("u", b"\xa11"), WrongType),
    "integer for a bool": (AllFields, one("o", b"\x01"), WrongType),
    "integer for a float": (AllFields, one("f", b"\x01"), WrongType),
    "text for bytes": (AllFields, one("b", b"\xa1x"), WrongType),
    "bytes for text": (AllFields, one("t", b"\xc4\x01x"), WrongType),
    "bytes for a word": (AllFields, one("c", b"\xc4\x03red"), WrongType),
    "map for a list": (AllFields, one("m", b"\x81\xa11\x01"), WrongType),
    "list for a map": (AllFields, one("n", b"\x91\xa1t"), WrongType),
    "bool in a list of integers": (AllFields, one("m", b"\x91\xc2"), WrongType),
    "extension": (AllFields, one("u", b"\xd4\x01\x00"), WrongType),
    "extension of its own length": (AllFields, one("u", b"\xc7\x01\x05\x00"), WrongType),
    "timestamp": (AllFields, one("u", b"\xd6\xff" + bytes(4)), WrongType),
    "timestamp of 2 billion nanoseconds": (
        AllFields,
        one("u", b"\xd7\xff" + b"\xff" * 8),
        WrongType,
    ),
    "timestamp of one byte": (AllFields, one("u", b"\xd4\xff\x00"), WrongType),
    # Non-canonical forms
    "7 in two bytes": (AllFields, one("u", b"\xcc\x07"), NotCanonical),
    "7 in three bytes": (AllFields, one("u", b"\xcd\x00\x07"), NotCanonical),
    "7 in nine bytes": (AllFields, one("u", b"\xcf" + (7).to_bytes(8, "big")), NotCanonical),
    "7 as a signed integer": (AllFields, one("u", b"\xd0\x07"), NotCanonical),
    "1.5 as float32": (AllFields, one("f", b"\xca" + struct.pack(">f", 1.5)), NotCanonical),
    "text in str8": (AllFields, one("t", b"\xd9\x01x"), NotCanonical),
    "bytes in bin16": (AllFields, one("b", b"\xc5\x00\x01x"), NotCanonical),
    "list in array16": (AllFields, one("m", b"\xdc\x00\x01\x01"), NotCanonical),
    "map in map16": (AllFields, b"\xde\x00\x01\xa1u\x01", NotCanonical),
    "key in str8": (AllFields, b"\x81\xd9\x01u\x01", NotCanonical),
    # Bounds
    "negative integer": (AllFields, one("u", b"\xff"), OutOfBounds),
    "NaN": (AllFields, one("f", b"\xcb" + struct.pack(">d", float("nan"))), NotFinite),
    "infinity": (AllFields, one("f", b"\xcb" + struct.pack(">d", float("inf"))), NotFinite),
    "float too small": (AllFields, one("f", b"\xcb" + struct.pack(">d", -10.5)), OutOfBounds),
    "float too large": (AllFields, one("f", b"\xcb" + struct.pack(">d", 1.1e300)), OutOfBounds),
    "no bytes": (AllFields, one("b", b"\xc4\x00"), OutOfBounds),
    "four bytes": (AllFields, one("b", b"\xc4\x04abcd"), OutOfBounds),
    "no items": (AllFields, one("m", b"\x90"), OutOfBounds),
    "four items": (AllFields, one("m", b"\x94\x01\x01\x01\x01"), OutOfBounds),
    "item out of bounds": (AllFields, one("m", b"\x91\x0a"), OutOfBounds),
    "unknown word": (AllFields, one("c", b"\xa5green"), OutOfBounds),
    # Text
    "no text": (AllFields, one("t", b"\xa0"), OutOfBounds),
    "nine bytes of text": (AllFields, text("123456789"), OutOfBounds),
    "nine bytes of text in five characters": (AllFields, text("ééééx"), OutOfBounds),
    "invalid UTF-8": (AllFields, one("t", b"\xa1\xff"), OutOfBounds),
    "overlong UTF-8": (AllFields, one("t", b"\xa2\xc0\x80"), OutOfBounds),
    "surrogate in UTF-8": (AllFields, one("t", b"\xa3\xed\xa0\x80"), OutOfBounds),
    "not NFC": (AllFields, text("e\u0301"), NotCanonical),
    "zero byte": (AllFields, text("a\0"), OutOfBounds),
    "line break": (AllFields, text("a\nb"), OutOfBounds),
    "escape": (AllFields, text("\x1b[31m"), OutOfBounds),
    "delete": (AllFields, text("\x7f"), OutOfBounds),
    "C1 control": (AllFields, text("a\u0085"), OutOfBounds),
    "right-to-left override": (AllFields, text("a\u202eb"), OutOfBounds),
    "isolate": (AllFields, text("\u2066a"), OutOfBounds),
    "zero-width space": (AllFields, text("a\u200b"), OutOfBounds),
    "byte order mark": (AllFields, text("\ufeffa"), OutOfBounds),
    "line separator": (AllFields, text("a\u2028b"), OutOfBounds),
    "tag character": (AllFields, text("\U000e0041"), OutOfBounds),
    "a control of Unicode 15": (
        AllFields,
        text("\U00013439"),
        OutOfBounds,
    ),
    "the last of these": (AllFields, text("\U0001343f"), OutOfBounds),
}


def classify_decoding(structure: type[Structure], data: bytes) -> str:
    """Decode `data` and return the error's class name, or "taken" if it is accepted and
    canonical.
    """
    try:
        return (
            "taken"
            if decode(structure, data).encode() == data
            else "taken, but not its own encoding"
        )
    except WireError as error:
        return type(error).__name__


def mutations(count: int) -> list[bytes]:
    """Generate deterministic mutations of a valid encoding."""
    random = Random(20)
    valid = AllFields(
        u=300, o=True, f=1.5, b=b"ab", t="né", c="red", m=(1, 2), n=Leaf("x")
    ).encode()
    found = []
    for _ in range(count):
        data = bytearray(valid)
        for _ in range(random.randint(1, 3)):
            at = random.randrange(len(data))
            choice = random.randrange(4)
            if choice == 0:
                data[at] = random.randrange(256)
            elif choice == 1:
                data[at] ^= 1 << random.randrange(8)
            elif choice == 2:
                del data[at : at + random.randint(1, 4)]
            else:
                data[at:at] = bytes(
                    random.choices(
                        b"\xc0\xc1\xc7\xd4\xd7\xd9\xdd\xdf\xcc\xcf\xca\xff\x80\x90",
                        k=random.randint(1, 3),
                    )
                )
        found.append(bytes(data))
    return found


def verdicts() -> dict[str, object]:
    """Return the error name for each case and an acceptance flag for each mutation.

    A mutation can contain several errors, and decoders may differ in which one they report.
    """
    near = [classify_decoding(AllFields, data) == "taken" for data in mutations(3000)]
    return {
        **{
            name: classify_decoding(structure, data)
            for name, (structure, data, _) in REFUSED.items()
        },
        "mutations": near,
    }


# Rejected input


@pytest.mark.parametrize("name", REFUSED)
def test_invalid_encoding_raises_specific_error(name: str) -> None:
    structure, data, error = REFUSED[name]
    with pytest.raises(WireError) as caught:
        decode(structure, data)
    assert caught.type is error
    assert str(caught.value)


@pytest.mark.slow
def test_pure_python_and_c_decoders_agree() -> None:
    script = f"import json, runpy; print(json.dumps(runpy.run_path({str(Path(__file__))!r})['verdicts']()))"
    environment = {
        **os.environ,
        "MSGPACK_PUREPYTHON": "1",
        "PYTHONPATH": str(Path(__file__).parents[2]),
    }
    ran = subprocess.run(
        [sys.executable, "-c", script], env=environment, capture_output=True, check=True, timeout=60
    )
    assert json.loads(ran.stdout) == verdicts()


def test_mutations_include_valid_and_invalid_input() -> None:
    near = verdicts()["mutations"]
    assert isinstance(near, list)
    assert 0 < sum(near) < len(near)


def test_decoding_bombs_use_bounded_memory() -> None:
    bombs = [data for _, data, _ in REFUSED.values() if len(data) > 60_000]
    assert len(bombs) >= 6
    tracemalloc.start()
    try:
        for data in bombs:
            classify_decoding(AllFields, data)
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()


def test_constructor_validates_fields() -> None:
    with pytest.raises(OutOfBounds):
        AllFields(u=-1)
    with pytest.raises(WrongType):
        AllFields(u=True)
    with pytest.raises(WrongType):
        RequiredField(a=None)  # type: ignore[arg-type]
    with pytest.raises(OutOfBounds):
        AllFields(t="\ud800")


# Accepted input


def test_encoding_matches_golden_bytes() -> None:
    value = AllFields(u=300, o=True, f=1.5, b=b"ab", t="né", c="red", m=(1, 2), n=Leaf("x"))
    assert value.encode().hex() == (
        "88a175cd012ca16fc3a166cb3ff8000000000000a162c4026162a174a36ec3a9a163a3726564a16d920102a16e81a174a178"
    )
    assert AllFields().encode() == b"\x80"


def test_depth_and_node_limits_are_inclusive() -> None:
    def depth_of(levels: int) -> str:
        return classify_decoding(AllFields, one("m", b"\x91" * (levels - 1) + b"\x01"))

    assert depth_of(2) == "taken"
    assert depth_of(MAX_DEPTH) == "WrongType"
    assert depth_of(MAX_DEPTH + 1) == "TooDeep"
    most = MAX_NODES - 2
    assert (
        classify_decoding(AllFields, one("m", b"\xdc" + most.to_bytes(2, "big") + b"\x01" * most))
        == "OutOfBounds"
    )


def test_lists_decode_to_tuples_and_maps_to_structures() -> None:
    value = decode(AllFields, one("m", b"\x92\x01\x02"))
    assert value.m == (1, 2)
    assert decode(AllFields, one("n", b"\x81\xa1t\xa1x")).n == Leaf("x")


PRINTABLE = st.text(
    st.characters(blacklist_categories=("Cc", "Cf", "Cs", "Zl", "Zp", "Cn")), max_size=8
)


def values() -> st.SearchStrategy[AllFields]:
    words = PRINTABLE.map(lambda s: unicodedata.normalize("NFC", s)).filter(
        lambda s: 1 <= len(s.encode()) <= 8
    )
    return st.builds(
        AllFields,
        u=st.none() | st.integers(0, U64),
        o=st.none() | st.booleans(),
        f=st.none() | st.floats(-10, 1e300),
        b=st.none() | st.binary(min_size=1, max_size=3),
        t=st.none() | words,
        c=st.none() | st.sampled_from(("red", "blue")),
        m=st.none() | st.lists(st.integers(0, 9), min_size=1, max_size=3).map(tuple),
        n=st.none() | st.builds(Leaf, t=st.none() | words),
    )


@given(values())
def test_structures_round_trip(value: AllFields) -> None:
    assert decode(AllFields, value.encode()) == value


@given(st.binary(max_size=200))
def test_arbitrary_bytes_are_rejected_or_canonical(data: bytes) -> None:
    assert classify_decoding(AllFields, data) != "taken, but not its own encoding"


@given(values())
def test_every_truncation_is_refused(value: AllFields) -> None:
    data = value.encode()
    assert all(
        classify_decoding(AllFields, data[:size]) == "Truncated" for size in range(len(data))
    )


@given(values(), st.binary(min_size=1, max_size=4))
def test_trailing_bytes_are_rejected(value: AllFields, more: bytes) -> None:
    assert classify_decoding(AllFields, value.encode() + more) == "TrailingBytes"


def test_timestamp_is_rejected_even_in_a_field_that_nobody_reads():
    with pytest.raises(WrongType):
        wire.unpack(one("x", b"\xd6\xff" + bytes(4)))
