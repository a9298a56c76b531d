"""Fast checks that every mutant still applies and has a relevant case. `make mutants` verifies that
each is caught.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases
from protocol.conformance.cases.histories.disclosure import STEPS
from protocol.conformance.runner import select_cases

from .mutants.disclosure_mistakes import DISCLOSURE_MISTAKES
from .mutants.history_mistakes import HISTORY_MISTAKES
from .mutants.ignored_settings import (
    MAX_CASES,
    MAX_SETTINGS,
    OTHER_FIELDS,
    SETTINGS,
    generate_mutant,
)
from .mutants.javascript import JAVASCRIPT_MUTANTS
from .mutants.javascript_mistakes import JAVASCRIPT_MISTAKES
from .mutants.legal_variants import LEGAL_VARIANTS
from .mutants.measure_settings import select_related
from .mutants.mechanical import list_changes
from .mutants.table import MUTANTS

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
def test_every_mutant_is_valid_python_without_undefined_names(tmp_path):
    """A mutant that raises NameError tests a crash instead of the fault that it names."""
    for mutant in MUTANTS:
        source = (ROOT / mutant.file).read_text(encoding="utf-8").replace(mutant.old, mutant.new)
        compile(source, mutant.name, "exec")
        (tmp_path / f"{mutant.name}.py").write_text(source, encoding="utf-8")
    command = [
        sys.executable,
        "-m",
        "ruff",
        "check",
        "--isolated",
        "--no-cache",
        "--select=F821",
        "--output-format=concise",
    ]
    linted = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert linted.returncode == 0, linted.stdout + linted.stderr


def test_every_step_of_disclosure_has_a_mistake():
    assert {mistake.step for mistake in DISCLOSURE_MISTAKES} == set(STEPS)


def test_mutant_names_are_unique():
    assert len(MUTANTS) >= 60
    assert len({m.name for m in MUTANTS}) == len(MUTANTS)


@pytest.mark.parametrize(
    "mutants",
    [
        MUTANTS,
        JAVASCRIPT_MUTANTS + JAVASCRIPT_MISTAKES + LEGAL_VARIANTS,
        [mutant for mutant, _ in HISTORY_MISTAKES] + [each.mutant for each in DISCLOSURE_MISTAKES],
        [generate_mutant(setting) for setting in SETTINGS],
    ],
    ids=["Python", "JavaScript", "histories", "settings"],
)
def test_mutated_text_occurs_exactly_once(mutants):
    edits = [edit for mutant in mutants for edit in mutant.edits]
    texts = {file: (ROOT / file).read_text(encoding="utf-8") for file in {e.file for e in edits}}
    assert [edit for edit in edits if texts[edit.file].count(edit.old) != 1] == []


@pytest.mark.slow
def test_every_mutant_has_a_relevant_case():
    assert [
        m.name for m in MUTANTS if not select_cases(cases(), PROFILES, Role(m.role), m.clauses)
    ] == []


@pytest.mark.slow
def test_every_setting_has_a_few_cases():
    assert len({setting.name for setting in SETTINGS}) == len(SETTINGS) <= MAX_SETTINGS
    counts = {each.name: len(select_related(generate_mutant(each))) for each in SETTINGS}
    assert [name for name, count in counts.items() if not 0 < count <= MAX_CASES] == []


def test_every_optional_field_of_the_schemas_is_a_setting_or_is_set_aside():
    schemas = (ROOT / "tests/interop/js/structures.js").read_text(encoding="utf-8")
    fields = {setting.path.rpartition(".")[2] for setting in SETTINGS}
    assert fields <= set(re.findall(r"(\w+): ", schemas))
    assert set(re.findall(r"(\w+): optional\(", schemas)) - fields == OTHER_FIELDS


def test_mechanical_changes_leave_strings_and_comments_alone():
    line = '    if (a < 0x0f && b) send("x + 1", 0.5); // 2 - 1'
    changes = [(change.old, change.new) for change in list_changes("peer.js", 1, line)]
    assert changes == [("<", ">="), ("&&", "||"), ("0x0f", "16"), ("0.5", "1.0")]
    [dropped] = list_changes("peer.js", 1, "    this.save();")
    assert (dropped.column, dropped.old, dropped.new) == (4, "this.save();", "")
