"""Tests that the conformance cases cover every MUST clause, have mutants and keep stable ids."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from protocol.conformance.case import Case, Level, Role, assign_ids, load_clauses
from protocol.conformance.cases import cases
from protocol.conformance.untestable_clauses import UNTESTABLE, UNTESTABLE_SENTENCES
from tests.conformance.coverage import find_uncovered_clauses, format_coverage, iter_must_clauses

from .mutants.table import MUTANTS
from .register import IDS, collect_ids, format_ids
from .sentences import SENTENCE_CASES, iter_sentences, split_requirements

pytestmark = pytest.mark.slow_file

ROOT = Path(__file__).parents[2]

DOCUMENT = ROOT / "protocol/conformance/COVERAGE.md"


def test_every_must_and_arithmetic_clause_has_a_case_or_a_reason() -> None:
    assert find_uncovered_clauses(cases()) == []


def list_uncovered_sentences(cases, clauses=None):
    sentences = iter_sentences(cases, clauses)
    return [each.text for each in sentences if not each.case_ids and not each.reason]


def test_every_sentence_with_a_must_has_a_case_or_a_reason() -> None:
    assert list_uncovered_sentences(cases()) == []


def test_new_sentence_is_not_covered_by_the_cases_of_its_clause() -> None:
    added = "A peer MUST also bow (§ 3.1.1)."
    clauses = {"3.1.1": f"{load_clauses()['3.1.1']} {added}"}
    assert list_uncovered_sentences(cases(), clauses) == [added]


def test_each_phrase_names_one_sentence_and_existing_cases() -> None:
    for clause, phrase in (*SENTENCE_CASES, *UNTESTABLE_SENTENCES):
        sentences = split_requirements(load_clauses()[clause])
        assert len(sentences) > 1, clause
        assert sum(phrase in sentence for sentence in sentences) == 1, (clause, phrase)
    listed = {case_id for ids in SENTENCE_CASES.values() for case_id in ids.split()}
    assert listed - {case.id for case in cases()} == set()


def test_untestable_clauses_are_uncovered_musts() -> None:
    covered, required = {case.clause for case in cases()}, set(iter_must_clauses())
    assert [number for number in UNTESTABLE if number in covered or number not in required] == []


def test_paths_in_untestable_reasons_exist() -> None:
    for number, reason in (*UNTESTABLE.items(), *UNTESTABLE_SENTENCES.items()):
        for path in re.findall(r"tests/[\w/.]+", reason):
            assert (ROOT / path).exists(), f"{number}: {path}"


def test_every_must_with_a_case_has_a_mutant() -> None:
    broken = {clause for mutant in MUTANTS for clause in mutant.clauses}
    required = set(iter_must_clauses()) & {case.clause for case in cases()}
    assert sorted(required - broken) == []


def test_every_mutant_names_clauses_that_have_cases() -> None:
    for mutant in MUTANTS:
        assert any(
            case.clause in mutant.clauses and case.role.value == mutant.role for case in cases()
        ), mutant.name


def test_every_case_has_a_registered_id() -> None:
    assert IDS.read_text(encoding="utf-8") == format_ids(collect_ids()), (
        "run: python -m tests.conformance.register"
    )


def test_case_ids_and_keys_are_unique() -> None:
    assert len({case.id for case in cases()}) == len({case.key for case in cases()}) == len(cases())


def test_new_cases_do_not_change_existing_ids() -> None:
    def make_case(name: str) -> Case:
        return Case("3.2.3/?", name, "core", Role.LISTENER, Level.MUST, lambda t: None)

    known = {("3.2.3", "listener", "old"): 1, ("3.2.3", "listener", "gone"): 2}
    assert [(c.id, c.name) for c in assign_ids([make_case("new"), make_case("old")], known)] == [
        ("3.2.3/1", "old"),
        ("3.2.3/3", "new"),
    ]


def test_cases_cover_every_role_and_profile() -> None:
    assert len(cases()) > 250
    for role, profiles in {
        Role.LISTENER: {"core", "exchange", "join", "records", "owner", "restart", "history"},
        Role.DIALER: {"core"},
        Role.JOINER: {"join"},
        Role.RELAYED: {"relay"},
        Role.PARTICIPANT: {"network"},
    }.items():
        assert {case.profile for case in cases() if case.role is role} == profiles


@pytest.mark.parametrize("case", cases(), ids=lambda case: case.id)
def test_case_has_one_line_title_and_valid_clause(case: Case) -> None:
    assert case.name == " ".join(case.name.split())
    assert len(case.name) < 140
    assert case.clause in load_clauses()


def test_documented_coverage_table_is_current() -> None:
    text = DOCUMENT.read_text(encoding="utf-8")
    table = text[text.index("| clause | requires |") :]
    assert table.strip() == format_coverage(cases()).strip(), (
        "run: python -m tests.conformance.coverage"
    )
