"""Tests of how histories are generated, graded and reported, with models that need no peer."""

import json
import shlex
import sys
from dataclasses import replace
from functools import partial

import pytest

from chinwag import main
from protocol.conformance.case import Case, Level, Role, repeat_histories
from protocol.conformance.cases import cases
from protocol.conformance.cases.histories.history import Model, play_history
from protocol.conformance.fixtures import Kit
from protocol.conformance.levels import LEVELS, find_level, index_outcomes
from protocol.conformance.managed_runs import split_into_batches
from protocol.conformance.runner import CaseOutcome, run
from protocol.conformance.verdicts import Behaviour, Ending, Failed

HISTORIES = [case for case in cases() if case.profile == "history"]


def play(step, *, seed=1, is_strict=False):
    """Return the outcome of a history that calls `step` with its model six times."""

    class Repeated(Model):
        def __init__(self, history):
            super().__init__(history)
            history.steps[partial(step, self)] = 6

    kit = Kit(1_800_000_000, b"")
    kit.owner = lambda *words: None
    script = partial(play_history, [Repeated])
    case = Case("3.3.9/1", "history", "history", Role.LISTENER, Level.MUST, script, seed=seed)
    [outcome] = run([case], kit, None, is_strict=is_strict)
    return outcome


def list_draws(seed):
    draws = []
    play(lambda model: draws.append(model.draw("number", range(6))), seed=seed)
    return draws


def test_each_level_but_discovery_has_a_history():
    levels = {find_level(case).name for case in HISTORIES}
    assert levels == {level.name for level in LEVELS} - {"discovery"}


def test_seed_fixes_the_draws_and_every_option_occurs():
    assert list_draws(1) == list_draws(1) != list_draws(2)
    assert sorted(list_draws(1)) == list(range(6))


def test_split_keeps_all_bytes_and_leaves_no_piece_empty():
    splits = []
    play(lambda model: splits.append(model.split(b"abc")))
    assert {b"".join(pieces) for pieces in splits} == {b"abc"}
    assert all(all(pieces) for pieces in splits)
    assert max(map(len, splits)) > 1


def test_failure_names_the_clause_the_seed_and_the_last_steps():
    def fail(model):
        model.note("4.7.1", "first action")
        model.note("6.6.4", "second action")
        raise Failed("out of order")

    outcome = play(fail, seed=7)
    head, *_, first, second = outcome.says.splitlines()
    assert outcome.behaviour is Behaviour.FAILED
    assert head == "SPEC 6.6.4, with seed 7: out of order"
    assert "first action" in first
    assert "second action" in second


@pytest.mark.parametrize(
    ("is_strict", "behaviour", "n_steps"),
    [(False, Behaviour.NON_STRICT, 6), (True, Behaviour.FAILED, 1)],
)
def test_violated_should_ends_only_a_strict_history(is_strict, behaviour, n_steps):
    steps = []

    def deviate(model):
        steps.append(model)
        with model.recommended():
            raise Failed("not forwarded")

    assert play(deviate, is_strict=is_strict).behaviour is behaviour
    assert len(steps) == n_steps


def test_each_seed_gets_a_target_of_its_own():
    batches = split_into_batches(repeat_histories([HISTORIES[0], cases()[0]], 5, 3))
    assert [[case.seed for case in batch] for batch in batches[:3]] == [[5], [6], [7]]
    assert len(batches) == 4


@pytest.mark.parametrize("behaviour", [Behaviour.FAILED, Behaviour.INCONCLUSIVE])
def test_seed_that_passes_does_not_hide_another(behaviour):
    passed = CaseOutcome(HISTORIES[0], Behaviour.OK, Ending.NONE, "", 0.0)
    other = replace(passed, behaviour=behaviour)
    assert list(index_outcomes([passed, other, passed]).values()) == [other]


@pytest.mark.slow
def test_printed_command_repeats_the_failing_seed(capsys):
    def check(arguments):
        assert main(["--json", *arguments]) == 1
        return json.loads(capsys.readouterr().out.splitlines()[0])["says"]

    peer = shlex.join([sys.executable, "-uc", """print('{"event": "listening"}'); input()"""])
    says = check(["conformance", "check", "--peer", peer, "--only", "20.1.3/6", "--seed", "41"])
    program, *arguments = shlex.split(says.rpartition("Repeat it with: ")[2])
    assert program == "chinwag"
    assert "seed 41" in says
    assert check(arguments) == says
