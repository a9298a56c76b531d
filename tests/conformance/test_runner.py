"""Tests for running slow conformance cases in the background, and for grading timeouts."""

from __future__ import annotations

from threading import Event

import pytest

from peer.cli.conformance_options import find_exit_code
from protocol.conformance.case import Case, Level, Role
from protocol.conformance.fixtures import Kit
from protocol.conformance.peer_test_harness import Trial
from protocol.conformance.report import format_junit
from protocol.conformance.runner import run
from protocol.conformance.specification_text import describe_close_code
from protocol.conformance.transports import TcpConnector
from protocol.conformance.verdicts import Behaviour, Failed, Hung, Unclean
from protocol.messages import CloseCode

KIT, NOWHERE = Kit(1_800_000_000, b""), TcpConnector("127.0.0.1", 1)


def test_slow_case_does_not_block_interrupted_run() -> None:
    is_over, waited = Event(), []

    def wait(trial: Trial) -> None:
        waited.append(is_over.wait(5.0))

    slow = Case("3.5.4/1", "slow", "core", Role.LISTENER, Level.MUST, wait, is_slow=True)
    quick = Case("3.3.1/1", "quick", "core", Role.LISTENER, Level.MUST, lambda trial: None)
    outcomes = run([slow, quick], KIT, NOWHERE)
    assert next(iter(outcomes)).case is quick
    del outcomes
    assert waited == []
    is_over.set()


def test_exception_in_background_case_propagates() -> None:
    broken = Case(
        "3.5.4/1",
        "broken",
        "core",
        Role.LISTENER,
        Level.MUST,
        lambda trial: print(1 // 0),
        is_slow=True,
    )
    with pytest.raises(ZeroDivisionError):
        list(run([broken], KIT, NOWHERE))


def time_out(trial: Trial) -> None:
    raise Hung("timed out waiting for PONG")


def miss_handshake(trial: Trial) -> None:
    try:
        raise TimeoutError
    except OSError:
        raise Unclean("the TLS handshake failed") from None


def answer_wrongly(trial: Trial) -> None:
    raise Failed("the target sent Done")


@pytest.mark.parametrize(
    ("script", "level", "load", "behaviour"),
    [
        (time_out, Level.MUST, 1.0, Behaviour.FAILED),
        (time_out, Level.MUST, 10.0, Behaviour.INCONCLUSIVE),
        (time_out, Level.SHOULD, 10.0, Behaviour.INCONCLUSIVE),
        (miss_handshake, Level.MUST, 10.0, Behaviour.INCONCLUSIVE),
        (answer_wrongly, Level.MUST, 10.0, Behaviour.FAILED),
    ],
)
def test_only_a_timeout_under_load_is_inconclusive(script, level, load, behaviour, monkeypatch):
    monkeypatch.setattr("protocol.conformance.runner.measure_load", lambda: load)
    case = Case("3.3.1/1", "case", "core", Role.LISTENER, level, script)
    [outcome] = run([case], KIT, NOWHERE)
    assert outcome.behaviour is behaviour
    assert not outcome.is_passed
    assert find_exit_code([outcome]) == (1 if behaviour is Behaviour.FAILED else 2)
    assert ("<error" in format_junit([outcome], "peer")) == (behaviour is Behaviour.INCONCLUSIVE)


def test_every_close_code_is_explained():
    for code in CloseCode:
        assert f"{code.name}: " in describe_close_code(int(code))
    assert "unknown" in describe_close_code(200)
