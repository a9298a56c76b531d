"""Tests of the conformance levels, and of how `chinwag conformance check` treats a target that
cannot be tested.
"""

import json
import shlex
import sys
from dataclasses import replace

import pytest

from chinwag import main
from protocol.conformance.case import Role, load_clauses
from protocol.conformance.cases import cases
from protocol.conformance.frame_trace import FrameTrace
from protocol.conformance.levels import (
    EXCEPTIONS,
    LEVELS,
    OPEN,
    SECURE,
    TRAINING,
    find_level,
    judge_levels,
)
from protocol.conformance.managed_runs import split_into_batches
from protocol.conformance.peer_test_harness import Wire
from protocol.conformance.runner import CaseOutcome
from protocol.conformance.transports import OwnerCommand
from protocol.conformance.verdicts import Behaviour, Ending, Hung, SetupFailed
from protocol.frames import message_frame
from protocol.messages import Done, Ping
from tests.conformance.arithmetic_clauses import ARITHMETIC, CHECKED_WITH

pytestmark = pytest.mark.slow_file

PASSED = [
    CaseOutcome(case, Behaviour.OK, Ending.NONE, "", 0.0) for case in cases() if find_level(case)
]


def list_reached(outcomes):
    return [result.level.name for result in judge_levels(cases(), outcomes) if result.is_reached]


def test_levels_are_reached_without_any_extension():
    assert list_reached(PASSED) == ["member", "open", "secure", "training", "discovery"]


def test_peer_without_tasks_of_one_class_reaches_every_level():
    outcomes = [outcome for outcome in PASSED if outcome.case.clause != "12.2.4"]
    assert list_reached(outcomes) == ["member", "open", "secure", "training", "discovery"]


@pytest.mark.parametrize(("missing", "other"), [(SECURE, TRAINING), (TRAINING, SECURE)])
def test_secure_and_training_do_not_need_each_other(missing, other):
    outcomes = [outcome for outcome in PASSED if find_level(outcome.case) is not missing]
    assert list_reached(outcomes) == ["member", "open", other.name, "discovery"]


@pytest.mark.parametrize(
    ("options", "stages"),
    [
        ([], ["member", "open", "secure"]),
        (["--level=training"], ["member", "open", "training"]),
        (["--level=all"], ["member", "open", "secure", "training", "discovery"]),
        (["--level=discovery"], ["member", "discovery"]),
        (["--level=member", "--extensions"], ["member", "training", "discovery", "extensions"]),
    ],
)
def test_claim_selects_its_stages(options, stages, capsys):
    assert main(["--json", "conformance", "check", "--dry-run", *options]) == 0
    listed = [json.loads(line)["stage"] for line in capsys.readouterr().out.splitlines()]
    assert list(dict.fromkeys(listed)) == stages


@pytest.mark.parametrize(
    "behaviour",
    [None, Behaviour.UNIMPLEMENTED, Behaviour.ERROR, Behaviour.INCONCLUSIVE, Behaviour.FAILED],
)
def test_one_case_that_did_not_pass_fails_its_level_and_the_next(behaviour):
    outcomes = list(PASSED)
    spoilt = next(outcome for outcome in outcomes if find_level(outcome.case) is OPEN)
    outcomes.remove(spoilt)
    if behaviour is not None:
        outcomes.append(replace(spoilt, behaviour=behaviour))
    assert list_reached(outcomes) == ["member", "discovery"]


@pytest.mark.parametrize("level", LEVELS, ids=lambda level: level.name)
def test_level_ends_beside_daemons(level):
    batches = split_into_batches(case for case in cases() if find_level(case) is level)
    assert {case.role for case in batches[-1]} == {Role.PARTICIPANT}


def test_tables_name_existing_cases_and_clauses():
    assert set(EXCEPTIONS) <= {case.id for case in cases()}
    assert set(ARITHMETIC) <= set(load_clauses())
    assert set(CHECKED_WITH.values()) <= {case.clause for case in cases()}


@pytest.mark.parametrize("program", ["import os; os.abort()", "1 / 0", "raise SystemExit(127)"])
def test_crash_of_the_owner_is_an_error(program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SetupFailed, match="crashed"):
        OwnerCommand([sys.executable, "-c", program], str(tmp_path))("restart")


def test_slow_owner_is_an_error_and_a_refusing_one_is_not(tmp_path):
    with pytest.raises(SetupFailed):
        OwnerCommand([sys.executable, "-c", "import time; time.sleep(60)"], str(tmp_path), 0.1)(
            "restart"
        )
    assert "not today" in OwnerCommand(
        [sys.executable, "-c", "raise SystemExit('not today')"], str(tmp_path)
    )("restart")


def test_target_that_does_not_start_is_reported_with_its_output(capsys):
    peer = shlex.join([sys.executable, "-c", "raise SystemExit('no such option')"])
    assert main(["conformance", "check", "--peer", peer, "--only", "3.3.1/1"]) == 2
    assert "no such option" in capsys.readouterr().err


def test_selection_outside_the_level_is_refused():
    assert (
        main(
            [
                "conformance",
                "check",
                "--level",
                "member",
                "--only",
                "3.3",
                "--only",
                "11.3",
                "--dry-run",
            ]
        )
        == 2
    )


def test_failing_target_reaches_no_level(capsys):
    peer = shlex.join([sys.executable, "-uc", """print('{"event": "listening"}'); input()"""])
    assert main(["--json", "conformance", "check", "--peer", peer, "--only", "3.3.1/1"]) == 1
    levels = json.loads(capsys.readouterr().out.splitlines()[-1])["levels"]
    assert [(level["is_reached"], level["failed"]) for level in levels] == [
        (False, 1),
        (False, 0),
        (False, 0),
        (False, 0),
        (False, 0),
    ]


class PingingStream:
    def __init__(self):
        self.pieces = [None, message_frame(Ping())]

    def send(self, data):
        pass

    def receive(self, timeout_s):
        return self.pieces.pop()


def test_timeout_names_the_awaited_message_and_the_trace_lists_the_frames():
    trace = FrameTrace(lambda: 0.0)
    wire = Wire(PingingStream(), lambda: 0.0, 1.0, trace=trace.add_connection())
    wire.send(b"\x7f\x00\x00\x00")
    with pytest.raises(Hung, match="Done"):
        wire.expect(Done)
    assert [line.split()[2:4] for line in trace.lines] == [
        ["kit", "invalid"],
        ["target", "Ping()"],
        ["kit", "Pong()"],
    ]


CRASHING_PEER = """
import pathlib, socket, sys

starts = pathlib.Path(sys.argv[2], "starts")
is_restarted = starts.exists()
starts.touch()
if is_restarted and sys.argv[1] == "broken":
    sys.exit("the state is damaged")
host, port = sys.argv[4].split(":")
server = socket.create_server((host, int(port)))
print('{"event": "listening"}', flush=True)
while True:
    server.accept()[0].close()
    if not is_restarted:
        sys.exit("out of cheese")
"""


def check_crashing_peer(mode, capsys):
    """Run two cases on a peer that crashes at its first connection, and return their outcomes."""
    peer = shlex.join([sys.executable, "-c", CRASHING_PEER, mode])
    only = ["--only", "6.4.2/1", "--only", "6.4.2/2"]
    assert main(["--json", "conformance", "check", "--peer", peer, *only]) == 2
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()[:2]]


@pytest.mark.slow
def test_crash_is_reported_once_with_the_last_output_and_the_target_is_restarted(capsys):
    first, second = check_crashing_peer("recovers", capsys)
    assert first["behaviour"] == "ERROR"
    assert "out of cheese" in first["says"]
    assert second["behaviour"] == "FAILED"
    assert "out of cheese" not in second["says"]


def test_cases_are_not_run_if_a_crashed_target_cannot_be_restarted(capsys):
    first, second = check_crashing_peer("broken", capsys)
    assert "the state is damaged" in first["says"]
    assert (second["behaviour"], second["seconds"]) == ("ERROR", 0)
