"""Every mutant of the JavaScript peer fails a case of its own clause, and no legal variant does."""

import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from peer.cli.conformance_daemon import create_daemon
from protocol.conformance import runner
from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases
from protocol.conformance.cases.histories import disclosure
from protocol.conformance.managed_runs import ManagedRun
from protocol.conformance.runner import select_cases
from protocol.conformance.targets import Program
from protocol.conformance.verdicts import Behaviour

from ...interop.javascript_peer import SOURCE
from .disclosure_mistakes import DISCLOSURE_MISTAKES
from .history_mistakes import HISTORY_MISTAKES
from .javascript import JAVASCRIPT_MUTANTS
from .javascript_mistakes import JAVASCRIPT_MISTAKES
from .legal_variants import LEGAL_VARIANTS

CONCURRENCY = 4
"""Number of mutants to run in parallel. Cases spend most of their time waiting."""

SCRIPTED = [profile for profile in PROFILES if profile != "history"]


def run_cases(mutant, selected, folder):
    """Return a generator of a mutant's outcomes in the selected cases."""
    source = shutil.copytree(SOURCE, folder / "js")
    for edit in mutant.edits:
        file = source / Path(edit.file).name
        text = file.read_text(encoding="utf-8")
        file.write_text(text.replace(edit.old, edit.new), encoding="utf-8")
    program = Program(["node", f"--openssl-config={source}/tickets.cnf", f"{source}/main.js"])
    run = ManagedRun(program, create_daemon, folder, timeout_s=10.0, is_strict=True)
    return run.run(selected)


def find_failure(mutant, profiles, folder):
    """Return the outcome of the first case that the mutant fails, or None if it survives."""
    selected = select_cases(cases(), profiles, Role(mutant.role), mutant.clauses, is_managed=True)
    with closing(run_cases(mutant, selected, folder)) as outcomes:
        for outcome in outcomes:
            if outcome.behaviour is Behaviour.FAILED:
                return outcome
    return None


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("mutants", "profiles"),
    [(JAVASCRIPT_MUTANTS, ["restart"]), (JAVASCRIPT_MISTAKES, SCRIPTED)],
    ids=["across a restart", "ordinary mistakes"],
)
def test_each_mutant_fails_a_case_of_its_clause(mutants, profiles, tmp_path):
    """MUTANTS and MUTANT_STEP select mutants as in test_mutants.py."""
    pattern = os.environ.get("MUTANTS", ".*")
    chosen = [mutant for mutant in mutants if re.fullmatch(pattern, mutant.name)]
    chosen = chosen[:: int(os.environ.get("MUTANT_STEP", "1"))]
    with ThreadPoolExecutor(CONCURRENCY) as pool:
        failures = pool.map(
            lambda mutant: find_failure(mutant, profiles, tmp_path / mutant.name), chosen
        )
    survivors = [
        mutant.name for mutant, failure in zip(chosen, failures, strict=True) if not failure
    ]
    assert survivors == []


def select_related(variant, *, is_slow):
    related = select_cases(cases(), SCRIPTED, Role(variant.role), variant.clauses)
    return [case for case in related if case.is_slow == is_slow]


def check_passes(variant, selected, folder):
    outcomes = list(run_cases(variant, selected, folder))
    assert outcomes
    assert [f"{each.case.id}: {each.says}" for each in outcomes if not each.is_passed] == []


@pytest.mark.timeout(300)
@pytest.mark.parametrize("variant", LEGAL_VARIANTS, ids=lambda variant: variant.name)
def test_legal_variant_passes(variant, tmp_path):
    check_passes(variant, select_related(variant, is_slow=False), tmp_path)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("variant", LEGAL_VARIANTS, ids=lambda variant: variant.name)
def test_legal_variant_passes_the_histories_and_slow_cases(variant, tmp_path):
    histories = select_cases(cases(), ["history"], Role.LISTENER)
    histories += [case for case in cases() if case.needs_own_target]
    check_passes(variant, histories + select_related(variant, is_slow=True), tmp_path)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("mutant", "history"), HISTORY_MISTAKES, ids=[mutant.name for mutant, _ in HISTORY_MISTAKES]
)
def test_history_names_the_clause_of_a_mistake(mutant, history, tmp_path):
    selected = select_cases(cases(), ["history"], Role.LISTENER, [history])
    [outcome] = run_cases(mutant, selected, tmp_path)
    assert outcome.behaviour is Behaviour.FAILED
    assert outcome.says.startswith(tuple(f"SPEC {clause}," for clause in mutant.clauses))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("mistake", DISCLOSURE_MISTAKES, ids=lambda mistake: mistake.mutant.name)
def test_each_step_of_disclosure_can_fail_a_peer(mistake, tmp_path, monkeypatch):
    monkeypatch.setattr(disclosure, "STATES", {mistake.state: disclosure.STATES[mistake.state]})
    monkeypatch.setattr(disclosure, "STEPS", (mistake.step,))
    monkeypatch.setattr(disclosure, "STORES_STATISTICS", (True,))
    monkeypatch.setattr(runner, "measure_load", lambda: 0.0)
    selected = select_cases(cases(), ["history"], Role.LISTENER, ["7.2.2"])
    [outcome] = run_cases(mistake.mutant, selected, tmp_path)
    assert outcome.behaviour is Behaviour.FAILED
    assert outcome.says.startswith(tuple(f"SPEC {clause}," for clause in mistake.mutant.clauses))
    assert mistake.step.replace("_", " ") in outcome.says
