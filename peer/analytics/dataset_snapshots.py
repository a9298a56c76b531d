"""Reading of a study's columns from a table, and the encoding of the frozen copy that answers its
questions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec
import numpy as np

from protocol.studies.queries import MAX_COLUMNS, StudyColumn
from protocol.studies.study_definition import StudyCard

from ..expressions.local_table import Frame
from ..expressions.text_scanner import describe_unknown_column
from ..learning.errors import DataError
from ..tabular.encoding.clipping import describe_heavy_clipping
from ..tabular.encoding.typed_columns import clean_label as clean_label
from ..tabular.encoding.typed_columns import read_typed_columns
from ..tabular.io.file_validation import source_label
from ..tabular.io.source_spec import Source, SourceLike
from ..tabular.io.table import Table, process_table
from ..tabular.mapping.column_names import (
    ABSENT,
    UNIT_KEY_SUFFIX,
    resolve_mapping,
    split_key,
)
from ..tabular.mapping.column_request import (
    ColumnRequest,
    MapCommand,
    RequestedColumn,
    request_study_column,
)
from ..tabular.mapping.mapped_table import map_table
from ..tabular.mapping.unit_conversion import UnconfirmedUnit, list_unconfirmed_units
from ..tabular.private_reading import check_private_source
from ..tabular.profiling.column_inference import describe_columns, holds_dates
from ..tabular.profiling.column_types import CATEGORICAL_TYPES, DATE, NUMERIC_TYPES
from ..tabular.profiling.dataset_profile import profile_source
from ..text.reading_doubt import (
    WAITING_ROWS,
    ReadingDoubt,
    collect_proofs,
    format_map_options,
    list_doubts,
)
from ..text.user_messages import get_cause

PERSON: Final = ""
"""The key of the privacy unit's identifiers in a frame. It is not a valid column name, so no query
can refer to it.
"""


class StudyRows(NamedTuple):
    """A device's rows in a study. `units` holds the mapping entries for the units that were
    converted without being declared, and `settled` those that the file itself has proved.
    """

    frame: Frame
    notes: list[str]
    units: dict[str, str]
    unconfirmed_units: list[UnconfirmedUnit]
    doubts: list[ReadingDoubt]
    settled: dict[str, str]
    waiting: Sequence[str] = ()
    """The notes with questions about rows that no work has read yet."""


def infer_columns(
    source: SourceLike,
    names: Sequence[str],
    person: str | None,
    recodes: Mapping[str, str] | None = None,
    units: Mapping[str, str] | None = None,
) -> list[StudyColumn]:
    """Infer from a data file whether each named column holds numbers, categories or dates, and
    return the column definitions.

    If `names` is empty, all numbers and categories are included. Dates can identify people, so they
    must be named. `recodes` and `units` hold what the owner has already said about the file's
    values and units. Raises DataError.
    """
    report = profile_source(source, overrides=recodes)
    types = {column.name: column.holds for column in report.columns}
    dates = {column.name for column in report.columns if holds_dates(column)}
    for name in names:
        if name not in types:
            raise DataError(
                f"{source_label(source)}: {describe_unknown_column(name, list(types))}",
                "correct --columns",
            )
        if types[name] == DATE and name not in dates:
            raise DataError(
                f"{name} holds times of day, which a study cannot use.",
                "add a column with the hour",
            )
    usable = [name for name, kind in types.items() if kind in (*NUMERIC_TYPES, *CATEGORICAL_TYPES)]
    chosen = [name for name in dict.fromkeys(names or usable) if name != person]
    if not 0 < len(chosen) <= MAX_COLUMNS:
        raise DataError(
            f"A study has 1 to {MAX_COLUMNS} columns, not {len(chosen)}.",
            "select them with --columns",
        )
    return list(describe_columns(source, report, chosen, recodes or {}, units or {}).values())


def read_frame(
    card: StudyCard, source: SourceLike, mapping: Mapping[str, str]
) -> tuple[Frame, list[str]]:
    """Load the columns of a rehearsed study, and return them with the notes on its reading, which
    carry the open doubts. Raises DataError.
    """
    rows = read_study_rows(card, source, mapping, settles=True)
    units = [unit.describe("study") for unit in rows.unconfirmed_units]
    doubts = [doubt.describe(format_map_options) for doubt in rows.doubts]
    return rows.frame, [*rows.notes, *units, *doubts]


def read_study_rows(
    card: StudyCard, source: SourceLike, mapping: Mapping[str, str], *, settles: bool = False
) -> StudyRows:
    """Load the columns of a study with the owner's `mapping` (see
    `tabular/mapping/column_names.py`). Raises DataError.

    With `settles`, the doubts that the file itself answers are added to the mapping. This happens
    only when an owner accepts, so that rows never change their values under a stored mapping.
    """
    source = Source.parse(source)
    if card.epsilon is not None:
        check_private_source(source)
    rows = process_table(source, lambda table: _read_columns(card, table, mapping))
    settled = collect_proofs(rows.doubts)
    if settles and not settled.items() <= mapping.items():
        proofs = [doubt.proof for doubt in rows.doubts if doubt.proof]
        # The order of day and month can decide whether a century is in doubt.
        rows = read_study_rows(card, source, {**mapping, **settled}, settles=True)
        return rows._replace(notes=[*rows.notes, *proofs], settled=settled | rows.settled)
    for column in card.columns:
        if card.epsilon is not None and column.is_numeric and not column.is_date:
            values = rows.frame.values[column.name]
            note = describe_heavy_clipping(column.name, values, column.low, column.high)
            if note:
                rows.notes.append(note)
    return rows


def _read_columns(card: StudyCard, table: Table, mapping: Mapping[str, str]) -> StudyRows:
    request = _request_columns(card, table, mapping)
    _check_mapping(card, resolve_mapping(request.names, table.names, mapping), request.names, table)
    mapped = map_table(request, table, mapping)
    frame, notes, doubts = read_typed_columns(mapped, card.columns)
    if card.person:
        identifiers = read_typed_columns(mapped, [StudyColumn(card.person, False)])[0].values[
            card.person
        ]
        frame = replace(frame, values={**frame.values, PERSON: identifiers})
    units = {name + UNIT_KEY_SUFFIX: given.name for name, (given, _) in mapped.conversions.items()}
    undeclared = {key: unit for key, unit in units.items() if key not in mapped.mapping}
    unconfirmed = list_unconfirmed_units(request, mapped.table, mapped.mapping, mapped.locations)
    notes = mapped.describe() + notes
    doubts = [*list_doubts(notes), *doubts]
    waiting = [note for note in notes if get_cause(note) == WAITING_ROWS]
    notes = [note for note in notes if not list_doubts([note])]
    return StudyRows(frame, notes, undeclared, unconfirmed, doubts, {}, waiting)


def _request_columns(card: StudyCard, table: Table, mapping: Mapping[str, str]) -> ColumnRequest:
    columns = [request_study_column(column) for column in card.columns]
    if card.person:
        columns.append(
            RequestedColumn(card.person, "category", allows_missing=False, is_required=True)
        )
    # A failed acceptance stores nothing, so the next one must repeat the entries so far.
    words = ["chinwag", "study", "accept", card.name, "--data", table.source.spelling]
    for key, value in mapping.items():
        words += ["--map", f"{key}={value}"]
    command = MapCommand(tuple(words), "--map")
    return ColumnRequest(
        "study",
        card.name,
        tuple(columns),
        command,
        is_private=card.epsilon is not None,
        converts_units=True,
    )


def _check_mapping(
    card: StudyCard, mapping: Mapping[str, str], names: Sequence[str], table: Table
) -> None:
    """Raise DataError if an entry names no column of the study, or if the entries leave nothing to
    contribute.
    """
    numeric = [column.name for column in card.columns if column.is_numeric and not column.is_date]
    for key, value in mapping.items():
        if split_key(key, names)[0] is None:
            raise DataError(
                describe_unknown_column(key.removesuffix(UNIT_KEY_SUFFIX), names),
                "write --map STUDY_COLUMN=FILE_COLUMN",
            )
        if (
            value
            and key.endswith(UNIT_KEY_SUFFIX)
            and key.removesuffix(UNIT_KEY_SUFFIX) not in numeric
        ):
            raise DataError(
                f"{key.removesuffix(UNIT_KEY_SUFFIX)} holds no measurements, so it has no unit.",
                "leave out that --unit",
            )
    absent = [name for name in names if mapping.get(name) == ABSENT and ABSENT not in table.names]
    if card.person in absent:
        raise DataError(
            f"The study protects the rows of each {card.person}, so that column cannot be missing."
        )
    if len(absent) == len(card.columns):
        raise DataError(
            "Every column of the study is declared missing.", "check that this is the right file"
        )


def encode_frame(frame: Frame) -> bytes:
    columns = {name: values.astype("<f8").tobytes() for name, values in frame.values.items()}
    return msgspec.msgpack.encode([columns, frame.labels])


def decode_frame(content: bytes) -> Frame:
    """Deserialize a stored table's column values and category labels from msgpack. The caller must
    fill in the table's empty schema.
    """
    values, labels = msgspec.msgpack.decode(
        content, type=tuple[dict[str, bytes], dict[str, list[str]]]
    )
    return Frame(
        {}, {name: np.frombuffer(packed, "<f8") for name, packed in values.items()}, labels
    )
