"""The trainer jobs of studies.

    job              settings                              result
    studies.columns  source, columns, person               the encoded column types for a new card
    studies.preview  card, source, map, spellings          rows, notes and differing values, before
                                                           the owner accepts
    studies.check    card, source, map                     rows, notes, and the facts that the
                                                           enrolment stores
    studies.read     card, source, map                     the ledger's view of the current rows
    studies.step     those of `QuerySession`               the next vector, or the answer or error
    studies.delete                                         nothing; the frozen copies are deleted

An exact study freezes the view that the ledger permits when a version is formed. A private study
freezes the rows whenever they are read.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from protocol.cards.tasks import DEFAULT_MIN_ROWS
from protocol.studies.messages import MAX_ANSWER_BYTES
from protocol.studies.study_definition import Question, StudyCard
from protocol.tensors import Arrays
from protocol.wire import decode

from ..analytics.dataset_snapshots import (
    decode_frame,
    encode_frame,
    infer_columns,
    read_frame,
    read_study_rows,
)
from ..analytics.disclosure.local_suppression import create_suppressor, explain_local_rule
from ..analytics.queries.query_execution import answer_question
from ..analytics.spellings import (
    count_labels,
    has_doubtful_labels,
    list_unmatched,
    select_spellings,
)
from ..expressions.errors import StudyError
from ..expressions.local_table import Frame
from ..home.atomic_files import make_private_folder, write_atomic
from ..home.dataset_mappings import list_recodes
from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError, describe_os_error
from ..learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns, JobOutput
from ..learning.secagg.table_cell_hashes import Cells
from ..tabular.io.file_validation import source_label
from ..tabular.mapping.unit_conversion import UnitMismatch
from .dataset_registration import describe_shared_budget, load_saved_mapping, register_source
from .dataset_snapshots import get_store
from .last_reads import OpenedRows, get_last_reads
from .release_rule.source_cells import attach_all_rows
from .remembered_headers import restore_header

_RUNS: dict[Path, AlgorithmRuns] = {}
"""The unfinished question of each study, by the study's folder."""


def run_job(job: str, task: bytes, settings: Mapping[str, Any], arrays: Arrays) -> JobOutput:
    if job == "studies.columns":
        saved = load_saved_mapping(Path(settings["home"]), settings["source"])
        source = restore_header(settings["home"], settings["source"])
        columns = infer_columns(
            source, settings["columns"], settings["person"], list_recodes(saved), saved.units
        )
        return {}, {"columns": [column.encode() for column in columns]}
    folder = Path(settings["home"], "studies", settings.get("study", task).hex())
    if job == "studies.step":
        return _RUNS.setdefault(folder, AlgorithmRuns(max_runs=1)).advance(
            settings, arrays, lambda: _answer(task, folder, settings)
        )
    if job == "studies.delete":
        _RUNS.pop(folder, None)
        shutil.rmtree(folder, ignore_errors=True)
        return {}, {}
    card = decode(StudyCard, settings["card"])
    if job == "studies.read" and not card.epsilon:
        return {}, {"view": _read_view(task, card, settings)}
    if job == "studies.preview":
        return {}, _preview(card, settings)
    facts = _read_dataset(card, folder, settings)
    if not card.epsilon:
        _check_length(task, {**settings, "is_trial": True}, facts["rows"])
    return {}, facts


def _read_view(study: bytes, card: StudyCard, settings: Mapping[str, Any]) -> str:
    """Take a snapshot of an exact study's current rows, and return the id of their view. Raises
    DataError.
    """
    frame, view = _open_view(study, card, settings)
    _check_length(study, settings, len(frame))
    return view


def _check_length(study: bytes, settings: Mapping[str, Any], n_rows: int) -> None:
    """Raise DataError if the file had a full batch of rows at its last read and no longer has, as
    after the rotation of a log.

    The refresh then waits for this device as if it were offline, and questions go on using the
    frozen rows.
    """
    last_reads = get_last_reads(str(Path(settings["home"], "snapshots")))
    located = {**settings, "source": _find_source(settings)}
    last_reads.open(study, located, DEFAULT_MIN_ROWS, lambda _: OpenedRows(None, n_rows, None))


def _preview(card: StudyCard, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Read a study's file without registering it, and return what its owner must be asked or told
    before accepting.
    """
    source = restore_header(settings.get("home"), settings["source"])
    try:
        frame, notes, _, unconfirmed = read_study_rows(card, source, settings["map"])
    except UnitMismatch as error:
        return {
            "units": [question.to_dict() for question in error.questions],
            "error": error.sentence,
            "next": error.next,
        }
    counts = count_labels(frame)
    unmatched = list_unmatched(card.columns, counts, settings["spellings"])
    # Under noise, a label must not decide whether standing consent accepts, because the analyst
    # would see the delay.
    is_doubtful = card.epsilon is None and has_doubtful_labels(
        card.columns, counts, settings["spellings"], card.min_cell
    )
    units = [unit.to_dict() for unit in unconfirmed]
    return {
        "rows": len(frame),
        "notes": notes,
        "unmatched": unmatched,
        "has_doubtful_labels": is_doubtful,
        "unconfirmed_units": units,
    }


def _read_dataset(card: StudyCard, folder: Path, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Read and register a study's file, and freeze the rows of a private study. Return what the
    enrolment and its owner need to know.
    """
    home = Path(settings["home"])
    source = _find_source(settings)
    frame, notes, units, _ = read_study_rows(card, source, settings["map"])
    dataset = register_source(
        home, source, update_sketch=False, compare_all_rows=card.epsilon is not None
    )
    # Questions look for the copy under the origin of the enrolment, even if that budget has since
    # been merged into another.
    origin = settings.get("origin") or dataset.budget
    if card.epsilon:
        _write_copy(folder / origin, frame, keep=())
        notes += describe_shared_budget(DatasetRegistry(home).load(), dataset)
    spellings = (
        {} if card.epsilon else select_spellings(card.columns, count_labels(frame), card.min_cell)
    )
    return {
        "rows": len(frame),
        "notes": notes,
        "origin": origin,
        "dataset": dataset.id,
        "label": source_label(source),
        "spellings": spellings,
        "units": units,
    }


def _find_source(settings: Mapping[str, Any]) -> str:
    """Return the current source of the study's dataset, which the owner may have pointed at another
    file since accepting.
    """
    source = DatasetRegistry(Path(settings["home"])).follow(
        settings.get("dataset", ""), settings["source"]
    )
    return restore_header(settings["home"], source)


def _answer(study: bytes, folder: Path, settings: Mapping[str, Any]) -> Algorithm[JobOutput]:
    card = decode(StudyCard, settings["card"])
    if "view" in settings:
        _write_copy(
            folder / settings["copy"], _open_view(study, card, settings)[0], settings["keep"]
        )
    if "copy" in settings:
        rows = _read_copy(folder / settings["copy"])
    else:
        rows = Frame.without_rows(card.columns)
    return run_question(card, rows, settings, os.urandom)


def run_question(
    card: StudyCard, rows: Frame, settings: Mapping[str, Any], random_bytes: Callable[[int], bytes]
) -> Algorithm[JobOutput]:
    """Answer a statistical query jointly with other devices, contributing the local rows through
    secure sums.

    Return the JSON answer or an error message.
    """
    question = decode(Question, settings["question"])
    suppressor = create_suppressor(
        settings["devices"], card.min_cell, settings["role"], settings["key"], random_bytes
    )
    algorithm = answer_question(
        card, question, rows, settings["devices"], suppressor, settings["peer"]
    )
    try:
        answer = msgspec.json.encode((yield from explain_local_rule(algorithm, suppressor)))
    except StudyError as error:
        return {}, {"error": str(error)}
    if len(answer) > MAX_ANSWER_BYTES:
        return {}, {"error": "The answer is too large. Use fewer groups or bins."}
    return {}, {"answer": answer}


def _open_view(study: bytes, card: StudyCard, settings: Mapping[str, Any]) -> tuple[Frame, str]:
    def read(located: Mapping[str, Any]) -> tuple[Frame, Cells]:
        frame, _ = read_frame(card, located["source"], located["map"])
        columns: dict[str, Any] = {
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

    store = get_store(str(Path(settings["home"], "snapshots")))
    return store.open(
        study,
        {
            "source": _find_source(settings),
            "map": settings.get("map"),
            "view": settings.get("view"),
        },
        read,
    )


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
    except (OSError, ValueError):
        raise DataError(
            "The study's copy of the rows is missing or damaged.", "chinwag study refresh"
        ) from None
