"""However one site writes its file, the answers are those of the clean files, or the owner or the
analyst is told about the column.
"""

import warnings
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from chinwag import Study, StudyError
from peer.analytics.dataset_snapshots import infer_columns, read_study_rows
from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.request_schemas import StudyOptions
from peer.analytics.spellings import count_labels, select_spellings
from peer.core.studies.jobs import PreviewStudy, StudyFile
from peer.worker.studies import run_study_job

from .site_spellings import (
    LEFT_TO_THE_ANALYST,
    SAME_ANSWERS,
    SAME_OR_TOLD,
    TRIALS,
    Spelling,
    load_sites,
)

pytestmark = pytest.mark.slow

CLEAN = Spelling(())


class Outcome(NamedTuple):
    """The cells of all answers, and what the last site's status and the answers warn of."""

    cells: list
    messages: set[str]


def ask(study):
    table = study.describe(["age(born, entered)", "sex", "male", "amount", "change", "protein"])
    fit = study.glm("change ~ male + age(born, entered)")
    curve = study.km("days(entered, ended)", "event == 'yes'")
    return [table, fit, curve]


def list_status_notes(files, names, home):
    """Return what the study's status tells the owner of the last file."""
    options = StudyOptions(name="trial", updates="per-site")
    card = build_card(
        options, infer_columns(files[0], names, None), bytes(32), bytes(32), bytes(16)
    )
    analyst = read_study_rows(card, files[0], {}, settles=True).frame
    spellings = select_spellings(card.columns, count_labels(analyst), card.min_cell)
    mapping = read_study_rows(card, files[-1], {}, settles=True).settled
    job = PreviewStudy(card.encode(), StudyFile(files[-1], mapping), spellings)
    _, preview = run_study_job(job, bytes(32), {}, home)
    return {*preview.standing_notes, *(doubt.statement for doubt in preview.doubts)}


@cache
def run_study(trial, spelling):
    sites = load_sites(trial)
    names = list(sites[0].columns)
    with TemporaryDirectory() as folder, warnings.catch_warnings(action="ignore"):
        files = [str(Path(folder, f"site{number}.csv")) for number in range(3)]
        for rows, file, each in zip(sites, files, (CLEAN, CLEAN, spelling), strict=True):
            each.write(rows, Path(file))
        try:
            results = ask(Study.local(files, columns=names, updates="per-site"))
        except StudyError as error:
            return Outcome([], {str(error)})
        messages = list_status_notes(files, names, folder)
    messages.update(warning for result in results for warning in result.answer.warnings)
    cells = [cell for result in results for row in result.answer.table for cell in row]
    # A category is shown in the letter case of any site.
    return Outcome([cell.lower() if isinstance(cell, str) else cell for cell in cells], messages)


def compare(trial, spelling):
    """Return whether the answers are the same, and whether a new message names a changed column."""
    clean = run_study(trial, CLEAN)
    assert clean.cells, clean.messages
    outcome = run_study(trial, spelling)
    said = " ".join(outcome.messages - clean.messages)
    is_told = any(name in said for name in spelling.columns)
    return outcome.cells == pytest.approx(clean.cells), is_told


def check_spelling(trial, name):
    is_same, is_told = compare(trial, (SAME_ANSWERS | SAME_OR_TOLD)[name])
    assert is_same or (is_told and name in SAME_OR_TOLD)


@pytest.mark.parametrize("name", SAME_ANSWERS | SAME_OR_TOLD)
def test_spelling_gives_the_same_answers_or_a_message(name):
    check_spelling(TRIALS[0], name)


@pytest.mark.parametrize("name", SAME_ANSWERS | SAME_OR_TOLD)
@pytest.mark.parametrize("trial", TRIALS[1:])
def test_spelling_in_further_trials(trial, name):
    check_spelling(trial, name)


@pytest.mark.parametrize("name", LEFT_TO_THE_ANALYST)
def test_checks_that_the_manual_leaves_to_the_analyst_are_needed(name):
    assert compare("opt", LEFT_TO_THE_ANALYST[name]) == (False, False)
