"""The trainer jobs of studies.

An exact study freezes the view that the ledger permits when a version is formed. A private study
freezes the rows whenever they are read.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, assert_never

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import DEFAULT_MIN_ROWS
from protocol.studies.messages import MAX_ANSWER_BYTES
from protocol.studies.study_definition import Question, StudyCard
from protocol.tensors import Arrays
from protocol.wire import decode

from ..analytics.dataset_snapshots import (
    decode_frame,
    encode_frame,
    infer_columns,
    read_study_rows,
)
from ..analytics.disclosure.local_suppression import create_suppressor, explain_local_rule
from ..analytics.negative_ages import find_negative_ages
from ..analytics.queries.query_execution import answer_question
from ..analytics.queries.unit_check import UnitReview
from ..analytics.spellings import (
    count_labels,
    has_doubtful_labels,
    list_binary_columns,
    list_unmatched,
    select_spellings,
)
from ..core.jobs import JobDone
from ..core.studies.jobs import (
    AnswerQuestion,
    DeleteStudyRows,
    InferStudyColumns,
    PreviewStudy,
    QuestionAnswered,
    ReadStudyRows,
    RegisterStudyFile,
    StudyColumnsInferred,
    StudyFile,
    StudyFileRegistered,
    StudyJob,
    StudyPreviewed,
    StudyViewTaken,
    UnitsUnknown,
)
from ..expressions.errors import StudyError
from ..expressions.local_table import Frame
from ..home.atomic_files import make_private_folder, write_atomic
from ..home.dataset_mappings import list_recodes
from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError, describe_os_error
from ..learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns
from ..learning.secagg.table_cell_hashes import Cells
from ..tabular.io.file_validation import source_label
from ..tabular.mapping.column_names import ABSENT
from ..tabular.mapping.unit_conversion import UnitMismatch
from ..text.unmatched_labels import format_unmatched
from .algorithm_steps import advance_algorithm
from .dataset_registration import (
    describe_shared_budget,
    load_saved_mapping,
    register_source,
)
from .dataset_snapshots import get_store
from .last_reads import OpenedRows, get_last_reads
from .release_rule.source_cells import attach_all_rows
from .remembered_headers import restore_header
from .requests import JobOutput, ReadSettings

_RUNS: dict[Path, AlgorithmRuns[JobOutput]] = {}
"""The unfinished question of each study, by the study's folder."""


def run_study_job(job: StudyJob, study: bytes, arrays: Arrays, home: str) -> JobOutput:
    """Run a job for the study with the id `study`. Raises DataError."""
    match job:
        case InferStudyColumns():
            return {}, _infer_columns(job, home)
        case PreviewStudy():
            return {}, _preview(job, home)
        case RegisterStudyFile():
            card = decode(StudyCard, job.card)
            registered = _read_dataset(card, job.file, _locate_copies(home, job.study), home)
            if not card.epsilon:
                _check_length(study, job.file, registered.rows, home, is_trial=True)
            return {}, registered
        case ReadStudyRows():
            return {}, _read_rows(job, study, home)
        case AnswerQuestion():
            runs = _RUNS.setdefault(_locate_copies(home, study), AlgorithmRuns(max_runs=1))
            return advance_algorithm(runs, job, arrays, lambda: _answer(job, study, home))
        case DeleteStudyRows():
            folder = _locate_copies(home, study)
            _RUNS.pop(folder, None)
            shutil.rmtree(folder, ignore_errors=True)
            return {}, JobDone()
        case _:
            assert_never(job)


def _locate_copies(home: str, study: bytes) -> Path:
    return Path(home, "studies", study.hex())


def _infer_columns(job: InferStudyColumns, home: str) -> StudyColumnsInferred:
    saved = load_saved_mapping(Path(home), job.source)
    source = restore_header(home, job.source)
    columns = infer_columns(source, job.columns, job.person, list_recodes(saved), saved.units)
    withheld = DatasetRegistry(Path(home)).load_withheld()
    kept = [each for each in columns if each.name in job.columns or each.name not in withheld]
    return StudyColumnsInferred([each.encode() for each in kept])


def _read_rows(job: ReadStudyRows, study: bytes, home: str) -> StudyViewTaken | StudyFileRegistered:
    assert job.file is not None, "only an enrolled device reads rows"
    card = decode(StudyCard, job.card)
    if card.epsilon:
        return _read_dataset(card, job.file, _locate_copies(home, study), home)
    frame, view = _open_view(study, card, job.file, None, home)
    _check_length(study, job.file, len(frame), home, is_trial=False)
    return StudyViewTaken(view)


def _check_length(study: bytes, file: StudyFile, n_rows: int, home: str, *, is_trial: bool) -> None:
    """Raise DataError if the file had a full batch of rows at its last read and no longer has, as
    after the rotation of a log.

    The refresh then waits for this device as if it were offline, and the frozen rows are kept.
    """
    last_reads = get_last_reads(str(Path(home, "snapshots")))
    settings = ReadSettings(source=_find_source(file, home), map=file.mapping)
    opened = OpenedRows(None, n_rows, None)
    last_reads.open(study, settings, DEFAULT_MIN_ROWS, lambda _: opened, is_trial=is_trial)


def _preview(job: PreviewStudy, home: str) -> StudyPreviewed | UnitsUnknown:
    """Read a study's file without registering it, and return what its owner must be asked or told
    before accepting.
    """
    card = decode(StudyCard, job.card)
    source = _find_source(job.file, home)
    try:
        rows = read_study_rows(card, source, job.file.mapping, settles=job.file.settles)
    except UnitMismatch as error:
        questions = [question.to_dict() for question in error.questions]
        return UnitsUnknown(questions, error.sentence, error.next)
    counts = count_labels(rows.frame)
    unmatched = list_unmatched(card.columns, counts, job.spellings)
    # Under noise, a label must not decide whether standing consent accepts, because the analyst
    # would see the delay.
    is_doubtful = card.epsilon is None and has_doubtful_labels(
        card.columns, counts, job.spellings, card.min_cell
    )
    units = [unit.to_dict() for unit in rows.unconfirmed_units]
    return StudyPreviewed(
        rows=len(rows.frame),
        notes=rows.notes,
        unmatched=unmatched,
        has_doubtful_labels=is_doubtful,
        unconfirmed_units=units,
        doubts=rows.doubts,
        binary_columns=[] if card.epsilon else list_binary_columns(rows.frame),
        standing_notes=[*rows.notes, *format_unmatched(unmatched), *(u["note"] for u in units)],
        negative_ages=find_negative_ages(rows.frame),
    )


def _read_dataset(card: StudyCard, file: StudyFile, folder: Path, home: str) -> StudyFileRegistered:
    """Read and register a study's file, and freeze the rows of a private study. Return what the
    enrolment and its owner need to know.
    """
    source = _find_source(file, home)
    rows = read_study_rows(card, source, file.mapping, settles=file.settles)
    frame = rows.frame
    notes = rows.notes
    dataset = register_source(
        Path(home), source, update_sketch=False, compare_all_rows=card.epsilon is not None
    )
    # Questions look for the copy under the origin of the enrolment, even if that budget has since
    # been merged into another.
    origin = file.origin or dataset.budget
    if card.epsilon:
        _write_copy(folder / origin, frame, keep=())
        notes += describe_shared_budget(DatasetRegistry(Path(home)).load(), dataset)
    spellings = (
        {} if card.epsilon else select_spellings(card.columns, count_labels(frame), card.min_cell)
    )
    return StudyFileRegistered(
        rows=len(frame),
        notes=notes,
        origin=origin,
        dataset=dataset.id,
        label=source_label(source),
        spellings=spellings,
        units=rows.units,
        doubts=rows.doubts,
        settled=rows.settled,
    )


def _find_source(file: StudyFile, home: str) -> str:
    """Return the current source of the study's dataset, which the owner may have pointed at another
    file since accepting.
    """
    source = DatasetRegistry(Path(home)).follow(file.dataset, file.source)
    return restore_header(home, source)


def _answer(job: AnswerQuestion, study: bytes, home: str) -> Algorithm[JobOutput]:
    card = decode(StudyCard, job.card)
    if job.copy is None:
        return run_question(card, Frame.without_rows(card.columns), job, os.urandom)
    path = _locate_copies(home, study) / job.copy
    if job.view is not None:
        assert job.file is not None, "only an enrolled device has a view"
        frame, _ = _open_view(study, card, job.file, job.view, home)
        _write_copy(path, frame, job.keep)
    frame = _read_copy(path)
    _require_unread(frame, decode(Question, job.question), job.file)
    return run_question(card, frame, job, os.urandom)


def _require_unread(frame: Frame, question: Question, file: StudyFile | None) -> None:
    """Raise DataError if a question would read frozen values of a column that is withheld now.

    The core refuses such questions, unless the column was withheld before it kept that record.
    """
    mapping = {} if file is None else file.mapping
    for column in question.columns:
        is_withheld = mapping.get(column.name) == ABSENT != column.name
        if is_withheld and not np.isnan(frame.values[column.name]).all():
            sentence = f"The study's copy of the rows still has {column.name}, which you withhold."
            raise DataError(sentence, "chinwag study refresh")


def run_question(
    card: StudyCard, rows: Frame, job: AnswerQuestion, random_bytes: Callable[[int], bytes]
) -> Algorithm[JobOutput]:
    """Answer a statistical query jointly with other devices, contributing the local rows through
    secure sums.

    Return the JSON answer or an error message.
    """
    question = decode(Question, job.question)
    suppressor = create_suppressor(job.devices, card.min_cell, job.role, job.key, random_bytes)
    review = UnitReview.from_mapping({} if job.file is None else job.file.mapping)
    algorithm = answer_question(card, question, rows, job.devices, suppressor, job.peer, review)
    try:
        answer = msgspec.json.encode((yield from explain_local_rule(algorithm, suppressor)))
    except StudyError as error:
        return {}, QuestionAnswered(error=str(error), doubts=review.doubts)
    if len(answer) > MAX_ANSWER_BYTES:
        return {}, QuestionAnswered(error="The answer is too large. Use fewer groups or bins.")
    return {}, QuestionAnswered(answer)


def _open_view(
    study: bytes, card: StudyCard, file: StudyFile, view: str | None, home: str
) -> tuple[Frame, str]:
    def read(located: ReadSettings) -> tuple[Frame, Cells]:
        frame = read_study_rows(card, located["source"], located["map"]).frame
        columns: dict[str, NDArray[Any]] = {
            f"{c.name}\0{c.unit}" if c.unit else c.name: frame.values[c.name]
            for c in card.columns
            if c.is_numeric
        }
        for name, labels in frame.labels.items():
            columns[name] = np.array([*labels, ""], object)[
                np.nan_to_num(frame.values[name], nan=-1).astype(np.int64)
            ]
        names = [column.name for column in card.columns]
        return frame, attach_all_rows(
            Cells.from_columns(columns), located["source"], names, located["map"]
        )

    store = get_store(str(Path(home, "snapshots")))
    settings = ReadSettings(source=_find_source(file, home), map=file.mapping, view=view)
    if view in store.views and store.views[view].snapshot not in store.copies:
        # Leaving a task deletes the copy of its file for good, but the file may still be the same.
        with suppress(DataError):
            frame, live = store.open(study, {**settings, "view": None}, read, keeps_reading=True)
            if live == view:
                return frame, live
    return store.open(study, settings, read, keeps_reading=True)


def _write_copy(path: Path, frame: Frame, keep: Collection[str]) -> None:
    try:
        make_private_folder(path.parent)
        write_atomic(path, encode_frame(frame))
        for other in path.parent.iterdir():
            if other.name not in (path.name, *keep):
                other.unlink()
    except OSError as error:
        raise DataError(
            f"The study's copy of the rows cannot be written: {describe_os_error(error)}.",
            "free some disk space",
        ) from None


def _read_copy(path: Path) -> Frame:
    try:
        return decode_frame(path.read_bytes())
    except OSError, ValueError:
        raise DataError(
            "The study's copy of the rows is missing or damaged.", "chinwag study refresh"
        ) from None
