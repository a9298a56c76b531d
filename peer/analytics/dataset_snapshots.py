"""Reading of a study's columns from a table, and the encoding of the frozen copy that answers its questions."""

from __future__ import annotations

import shlex
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
import numpy as np

from protocol.studies.queries import DATE_UNIT, MAX_COLUMNS, MAX_LABEL_CHARS, NUMBER, StudyColumn
from protocol.studies.study_definition import StudyCard
from protocol.tasks import Column

from ..cell_text import MISSING, canonicalize_label, category_key
from ..expressions.local_table import OTHER, Floats, Frame
from ..expressions.query_parser import describe_unknown_column
from ..learning.errors import DataError
from ..learning.measurement_units import convert_values, lookup_unit
from ..tabular.clipping import describe_heavy_clipping
from ..tabular.column_mapping import ABSENT, suggest
from ..tabular.column_types import CATEGORICAL_TYPES, DATE, NUMERIC_TYPES
from ..tabular.dataset_profile import profile_source
from ..tabular.io.file_validation import source_label
from ..tabular.io.label_text import compute_digest_suffix
from ..tabular.io.table import Table, capitalize_first, process_table, quote_cell
from ..tabular.number_format_inference import infer_column_formats
from ..tabular.private_reading import check_private_source, check_private_table
from ..tabular.unit_conversion import detect_unit
from .date_columns import parse_dates

PERSON: Final = ""
"""The key of the privacy unit's identifiers in a frame. It is not a valid column name, so no query can refer to it."""


def clean_label(text: str) -> str:
    """Return a category label that can be sent to other devices: printable, Unicode-normalized and limited in length."""
    printable = text if text.isprintable() else "".join(character if character.isprintable() else " " for character in text)
    label = unicodedata.normalize("NFC", printable).strip()
    if len(label) > MAX_LABEL_CHARS:  # The digest keeps labels distinct that begin alike.
        suffix = compute_digest_suffix(label)
        label = label[: MAX_LABEL_CHARS - len(suffix)] + suffix
    return label.strip("()") if label.lower() == OTHER else label


def infer_columns(source: str, names: Sequence[str], person: str | None) -> list[StudyColumn]:
    """Infer from a data file whether each named column holds numbers, categories or dates, and return the column definitions.

    If `names` is empty, all numbers and categories are included. Dates can identify people, so they must be named. Raises DataError.
    """
    report = profile_source(source)
    types = {column.name: column.holds for column in report.columns}
    dates = {column.name for column in report.columns if "weekday" in (*column.parts, *column.uncovered_parts)}
    for name in names:
        if name not in types:
            raise DataError(f"{source_label(source)}: {describe_unknown_column(name, list(types))}", "correct --columns")
        if types[name] == DATE and name not in dates:
            raise DataError(f"{name} holds times of day, which a study cannot use.", "add a column with the hour")
    usable = [name for name, kind in types.items() if kind in (*NUMERIC_TYPES, *CATEGORICAL_TYPES)]
    chosen = [name for name in dict.fromkeys(names or usable) if name != person]
    if not 0 < len(chosen) <= MAX_COLUMNS:
        raise DataError(f"A study has 1 to {MAX_COLUMNS} columns, not {len(chosen)}.", "select them with --columns")
    numeric = dates | {column.name for column in report.columns if column.kind != "text"}
    if not numeric.issuperset(chosen):  # A stray "<0.5" must lead to an error with advice, not to a categorical column.
        table = process_table(source, infer_column_formats)
        numeric |= {name for name, form in zip(table.names, table.forms, strict=True) if form.is_number and not form.is_code}
    return [StudyColumn(name, name in numeric, DATE_UNIT if name in dates else report.units.get(name)) for name in chosen]


def read_frame(card: StudyCard, source: str, mapping: Mapping[str, str]) -> tuple[Frame, list[str]]:
    """Load the columns that an analytics study uses from a local data source, and return them with notes for the user. Raises DataError.

    `mapping` maps the study's column names to the file's. An entry with a key of the form "column:value" recodes that value.
    """
    if card.epsilon is not None:
        check_private_source(source)
    frame, notes = process_table(source, lambda table: _read_columns(card, table, mapping))
    for column in card.columns:
        if card.epsilon is not None and column.is_numeric and not column.is_date:
            notes += filter(None, [describe_heavy_clipping(column.name, frame.values[column.name], column.low, column.high)])
    return frame, notes


def _read_columns(card: StudyCard, table: Table, mapping: Mapping[str, str]) -> tuple[Frame, list[str]]:
    columns = {column.name: column for column in card.columns} | ({PERSON: StudyColumn(card.person, False)} if card.person else {})
    known = [word for pair in mapping.items() for word in ("--map", "=".join(pair))]
    command = shlex.join(["chinwag", "study", "accept", card.name, "--data", table.source, *known, "--map"])
    places = _locate_columns([column.name for column in columns.values()], table, mapping, command)
    absent = [column for column in card.columns if column.name not in places]
    columns = {key: column for key, column in columns.items() if column not in absent}
    if card.person and card.person not in places:
        raise DataError(f"The study protects the rows of each {card.person}, so that column cannot be missing.")
    if all(key == PERSON for key in columns):
        raise DataError("Every column of the study is declared missing.", "check that this is the right file")
    mapping = {key: value for key, value in mapping.items() if key not in [column.name for column in absent]}
    used = [table.names[place] for place in places.values()]
    table = infer_column_formats(table, mapping, command=command, is_private=card.epsilon is not None, used=used)
    if card.epsilon is not None:
        check_private_table(table, {name: place for name, place in places.items() if name in columns and columns[name].is_numeric}, command)
    values, cells = _scan_table(table, columns, places, command)
    labels, notes = {}, list(table.notes)
    for key, column in columns.items():
        if column.is_date:
            counts = np.bincount(values[key].astype(np.int64), minlength=len(cells[key]))
            days, remarks = parse_dates(key, cells[key], mapping, command, infers_order=card.epsilon is None, counts=counts)
            values[key], notes = days[values[key].astype(np.int64)], notes + remarks
        elif key in cells:
            meanings = [mapping.get(f"{column.name}:{cell}", cell) for cell in cells[key]]
            codes, labels[key] = encode_labels(meanings, has_decimal_comma=table.has_decimal_comma)
            values[key] = codes[values[key].astype(np.int64)]
        elif wanted := lookup_unit(column.unit or ""):
            given = detect_unit(Column(key, True, column.unit), table, places[key])
            if given is not None and given != wanted:
                values[key] = convert_values(values[key], given, wanted)
                notes.append(f"{key} was converted from {given.name} to {wanted.name}.")
    labels.pop(PERSON, None)
    rows = len(next(iter(values.values())))
    for column in absent:
        values[column.name] = np.full(rows, np.nan)
        if not column.is_numeric:
            labels[column.name] = []
        notes.append(f"{column.name} counts as missing in all {rows:,} rows of this device.")
    return Frame({column.name: column for column in card.columns}, values, labels), notes + _list_undeclared(card, labels, command)


def _scan_table(
    table: Table, columns: Mapping[str, StudyColumn], places: Mapping[str, int], command: str
) -> tuple[dict[str, Floats], dict[str, list[str]]]:
    """Read the given columns of a table into numeric arrays, label-encoding those that hold categories or dates.

    Return the arrays and, for each encoded column, the list of its distinct texts.
    """
    parts: dict[str, list[Floats]] = {key: [np.empty(0)] for key in columns}
    cells: dict[str, dict[str, int]] = {key: {} for key, column in columns.items() if column.is_date or not column.is_numeric}
    for block in table.blocks():
        for key, column in columns.items():
            texts = block.columns[places[column.name]]
            if key in cells:
                parts[key].append(np.array([cells[key].setdefault(text, len(cells[key])) for text in texts], float))
                continue
            numbers, invalid = table.parse_numbers(places[key], texts)
            if wrong := invalid or np.flatnonzero(np.abs(numbers) > NUMBER.high).tolist():
                where, cell = capitalize_first(table.describe_line(block.lines[wrong[0]])), texts[wrong[0]]
                remedy = f"{command} {shlex.quote(f'{key}:{cell}=NA')}   if it is missing; otherwise give its value instead of NA"
                raise DataError(f"{where}: {key} is {quote_cell(cell)} where a number is needed.", remedy)
            parts[key].append(np.asarray(numbers, float))
    return {key: np.concatenate(arrays) for key, arrays in parts.items()}, {key: list(distinct) for key, distinct in cells.items()}


def _locate_columns(names: Sequence[str], table: Table, mapping: Mapping[str, str], command: str) -> dict[str, int]:
    """Return the index in the table of each named column, except those that `mapping` declares absent. Raises DataError."""
    if unknown := [key for key in mapping if not any(key == name or key.startswith(f"{name}:") for name in names)]:
        raise DataError(describe_unknown_column(unknown[0], names), "write --map STUDY_COLUMN=FILE_COLUMN")
    is_absent = {name: mapping.get(name) == ABSENT and ABSENT not in table.names for name in names}
    local = {name: mapping.get(name) or name for name in names if not is_absent[name]}
    if missing := [name for name in local if local[name] not in table.names]:
        similar = suggest(missing, [name for name in table.names if name not in local.values()])
        pairs = " --map ".join(shlex.quote(f"{name}={similar.get(name, ABSENT)}") for name in missing)
        problem = f"{source_label(table.source)} has no column {', '.join(missing)}."
        raise DataError(f"{problem} Name the file's column for it, or NA if this site does not record it.", f"{command} {pairs}")
    return {name: table.names.index(local[name]) for name in local}


def _list_undeclared(card: StudyCard, labels: Mapping[str, Sequence[str]], command: str) -> list[str]:
    notes = []
    for column in card.columns:
        declared = set(map(category_key, column.levels or ()))
        if declared and (others := [label for label in labels.get(column.name, ()) if category_key(label) not in declared]):
            remedy = f"{command} {shlex.quote(f'{column.name}:{others[0]}=CATEGORY')}"
            notes.append(f"{column.name}: the study does not list {', '.join(map(quote_cell, others[:3]))}. To rename one: {remedy}")
    return notes


def encode_labels(cells: Sequence[str], *, has_decimal_comma: bool = False) -> tuple[Floats, list[str]]:
    """Label-encode a column of text. Return each value's category index (NaN if missing) and the list of categories."""
    indices: dict[str, int] = {}
    codes = {}
    for cell in dict.fromkeys(cells):
        is_code = cell.startswith("0") and cell.isdecimal()
        label = "" if cell.lower() in MISSING else clean_label(cell if is_code else canonicalize_label(cell, has_decimal_comma))
        codes[cell] = indices.setdefault(label, len(indices)) if label else np.nan
    return np.array([codes[cell] for cell in cells], float), list(indices)


def encode_frame(frame: Frame) -> bytes:
    return msgspec.msgpack.encode([{name: values.astype("<f8").tobytes() for name, values in frame.values.items()}, frame.labels])


def decode_frame(content: bytes) -> Frame:
    """Deserialize a stored table's column values and category labels from msgpack. The caller must fill in the table's empty schema."""
    values, labels = msgspec.msgpack.decode(content, type=tuple[dict[str, bytes], dict[str, list[str]]])
    return Frame({}, {name: np.frombuffer(packed, "<f8") for name, packed in values.items()}, labels)
