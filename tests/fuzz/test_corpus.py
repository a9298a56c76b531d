"""Replay the corpus, the saved crashers and a few random inputs against each fuzz target.
`make fuzz` runs the fuzzer itself.
"""

from __future__ import annotations

import tracemalloc

import pytest
from hypothesis import given
from hypothesis.strategies import binary

from protocol import connection, exchange, forward_compat, frames, wire
from protocol.connection import Connection
from protocol.exchange import Exchanges
from protocol.messages import MAX_CONTROL_BYTES, CloseCode
from protocol.secagg import cohort_formation

from .corpus_files import CORPUS, CRASHERS, load_inputs
from .targets import TARGETS

pytestmark = pytest.mark.slow_file

MEBIBYTE = 1024 * 1024

MAX_PEAK_BYTES = 8 * MEBIBYTE
"""Memory limit for decoding one control frame. The worst case measured for msgpack, a list of empty
maps, takes 70 times its size.
"""


@pytest.mark.parametrize("target", TARGETS)
def test_every_target_has_a_corpus(target: str) -> None:
    assert len(load_inputs(CORPUS, target)) > 3


@pytest.mark.parametrize("target", TARGETS)
def test_corpus_and_crashers_pass(target: str) -> None:
    for data in load_inputs(CORPUS, target) + load_inputs(CRASHERS, target):
        TARGETS[target](data)


@pytest.mark.slow
@pytest.mark.parametrize("target", TARGETS)
def test_random_inputs_pass(target: str) -> None:
    @given(binary(max_size=300))
    def run_target(data: bytes) -> None:
        TARGETS[target](data)

    run_target()


@pytest.mark.parametrize("filler", [b"\x90", b"\x80", b"\xc0", b"\x91", b"\x81\xa1x", b"\xa0"])
def test_object_bomb_uses_bounded_memory(filler: bytes) -> None:
    """Decode maximum-size frames filled with empty lists, maps or nil, both flat and nested."""
    from protocol.messages import MESSAGES, decode_message

    count = (MAX_CONTROL_BYTES - 5) // len(filler)
    bombs = [
        b"\xdd" + count.to_bytes(4, "big") + filler * count,
        b"\x81\xa1x\xdd" + count.to_bytes(4, "big") + filler * count,
        filler * count,
    ]
    tracemalloc.start()
    try:
        for bomb in bombs:
            for kind in MESSAGES:
                with pytest.raises(wire.WireError):
                    decode_message(kind, bomb[:MAX_CONTROL_BYTES])
        assert tracemalloc.get_traced_memory()[1] < MAX_PEAK_BYTES
    finally:
        tracemalloc.stop()


# The targets detect injected bugs.


def detects_bug(target: str) -> bool:
    """Return whether any corpus input makes the target fail."""
    for data in load_inputs(CORPUS, target):
        try:
            TARGETS[target](data)
        except Exception:
            return True
    return False


def test_corpus_detects_uncaught_frame_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "FrameError", type("Nothing", (Exception,), {}))
    assert detects_bug("connection")


def test_corpus_detects_wrong_close_code(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_close_code_for", lambda error: CloseCode.PROTOCOL)
    assert detects_bug("connection")


def test_corpus_detects_dialer_sending_before_hello(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "RECEIVE_ONLY_STATES", ())
    assert detects_bug("connection")


def test_corpus_detects_activity_after_close(monkeypatch: pytest.MonkeyPatch) -> None:
    original_close = Connection.close

    def stays_open(self: Connection, code: CloseCode) -> bytes:
        before, sent = self.state, original_close(self, code)
        self.state = before
        return sent

    monkeypatch.setattr(Connection, "close", stays_open)
    assert detects_bug("connection")


def test_corpus_detects_missing_frame_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frames, "max_payload_size", lambda type: 2**24)
    assert detects_bug("connection")


def test_corpus_detects_exchange_applied_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    commit = Exchanges._handle_commit

    def twice(self: Exchanges, *args: object) -> list[exchange.Effect]:
        effects = commit(self, *args)  # type: ignore[arg-type]
        return [*effects, *(e for e in effects if isinstance(e, exchange.UpdateCommitted))]

    monkeypatch.setattr(Exchanges, "_handle_commit", twice)
    assert detects_bug("exchange")


def test_corpus_detects_commit_accepted_on_wrong_link(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        Exchanges, "_active_on", lambda self, link: next(iter(self._active.values()), None)
    )
    assert detects_bug("exchange")


def test_corpus_detects_forbidden_masked_input_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cohort_formation, "is_permitted", lambda *args: True)
    assert detects_bug("secagg")


def test_corpus_detects_untracked_unknown_field(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        forward_compat._ExtensibleReader, "_skip_unknown_fields", lambda *args: None
    )
    assert detects_bug("compatibility")


def test_corpus_detects_noncanonical_encoding(monkeypatch: pytest.MonkeyPatch) -> None:
    from . import targets

    def lenient(number: int, payload: bytes) -> object:
        return wire._build(connection.MESSAGES[number], wire.unpack(payload), "")

    monkeypatch.setattr(targets, "decode_message", lenient)
    assert detects_bug("wire")
