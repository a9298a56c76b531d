"""Reading of a mapped table into the typed columns on which expressions and the queries of studies
are evaluated.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from datetime import date
from itertools import compress
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from protocol.studies.queries import MAX_LABEL_CHARS, NUMBER, StudyColumn

from ...expressions.local_table import OTHER, Floats, Frame
from ...text.cell_text import MISSING, canonicalize_label, category_key
from ...text.reading_doubt import ReadingDoubt
from ..dates.date_columns import parse_dates
from ..dates.date_doubts import BIRTH_NAME, find_century_doubts
from ..dates.date_formats import LATEST_YEAR_KEY_SUFFIX
from ..io.cells.label_text import compute_digest_suffix
from ..io.table import quote_cell
from ..mapping.column_request import request_study_column
from ..mapping.mapped_table import MappedTable, Recoder
from .encoders import select_overrides
from .label_doubts import MINUS, find_case_doubts, find_minus_doubts


class TypedColumns(NamedTuple):
    """The columns of a table, with the notes and the questions for its owner."""

    frame: Frame
    notes: list[str]
    doubts: list[ReadingDoubt]


def read_typed_columns(mapped: MappedTable, columns: Sequence[StudyColumn]) -> TypedColumns:
    """Read columns as numbers, days or category codes. A doubt changes nothing until the mapping
    answers it. Raises DataError.
    """
    values, distinct = _scan_table(mapped, columns)
    labels = {}
    notes = []
    doubts = []
    date_cells: dict[str, list[str]] = {}
    for column in columns:
        name = column.name
        if name not in distinct:
            notes += _discard_huge_numbers(name, values[name])
            continue
        indices = values[name].astype(np.int64)
        counts = np.bincount(indices, minlength=len(distinct[name]))
        overrides = select_overrides(mapped.mapping, name)
        if column.is_date:
            command = mapped.request.command.prefix
            codes, remarks = parse_dates(
                name,
                distinct[name],
                mapped.mapping,
                command,
                infers_order=not mapped.is_noisy,
                counts=counts,
                is_new=mapped.is_new,
                training_order=mapped.training.date_orders.get(name, ""),
                table=None if mapped.is_noisy or mapped.is_new else mapped.table,
                stored=mapped.get_stored_reading(name),
            )
            if name + LATEST_YEAR_KEY_SUFFIX not in mapped.mapping:
                stated = [overrides.get(cell, cell) for cell in distinct[name]]
                date_cells[name] = np.array(stated, object)[indices].tolist()
        else:
            has_decimal_comma = mapped.table.has_decimal_comma
            recoder = Recoder(mapped.list_meanings(request_study_column(column)), has_decimal_comma)
            cells = list(map(recoder.recode, distinct[name]))
            codes, labels[name] = encode_labels(
                cells,
                has_decimal_comma=has_decimal_comma,
                keeps_minus=overrides.get(MINUS) == MINUS,
            )
            if MINUS not in overrides:
                doubts += find_minus_doubts(column, cells, is_noisy=mapped.is_noisy)
            rows = dict(
                compress(zip(distinct[name], counts.tolist(), strict=True), ~np.isnan(codes))
            )
            doubts += find_case_doubts(name, rows, overrides)
            remarks = _describe_unlisted(mapped, column, labels[name])
        values[name] = codes[indices]
        notes += remarks
    frame = Frame({column.name: column for column in columns}, values, labels)
    for name, cells in date_cells.items():
        doubts += _find_century_doubts(frame, name, cells, is_noisy=mapped.is_noisy)
    return TypedColumns(frame, notes, doubts)


def _find_century_doubts(
    frame: Frame, name: str, cells: Sequence[str], *, is_noisy: bool
) -> list[ReadingDoubt]:
    """Return a doubt about a date column's two-digit years. In a noisy table it has no proof,
    because no row may change how another is read.
    """
    others = [
        frame.values[column.name]
        for column in frame.schema.values()
        if column.is_date and not BIRTH_NAME.search(column.name)
    ]
    earliest = np.fmin.reduce(others).astype("datetime64[D]") if others else None
    dates = frame.values[name].astype("datetime64[D]")
    doubts = find_century_doubts(name, cells, dates, date.today(), earliest)
    return [replace(doubt, proof="") if is_noisy else doubt for doubt in doubts]


def _scan_table(
    mapped: MappedTable, columns: Sequence[StudyColumn]
) -> tuple[dict[str, Floats], dict[str, list[str]]]:
    """Read columns into arrays, one block at a time.

    Also return the distinct cells of each column of categories or dates. The array of such a column
    holds indices into that list.
    """
    parts: dict[str, list[Floats]] = {column.name: [np.empty(0)] for column in columns}
    distinct: dict[str, dict[str, int]] = {
        column.name: {} for column in columns if column.is_date or not column.is_numeric
    }
    for block in mapped.table.blocks():
        for name, arrays in parts.items():
            if name in distinct:
                indices = distinct[name]
                cells = mapped.get_cells(block, name)
                codes = [indices.setdefault(cell, len(indices)) for cell in cells]
                arrays.append(np.array(codes, float))
                continue
            numbers, invalid = mapped.parse_numbers(block, name)
            invalid = invalid or np.flatnonzero(np.abs(numbers) > NUMBER.high).tolist()
            if invalid and not (mapped.is_noisy or mapped.is_new):
                raise mapped.build_number_error(block, invalid[0], name)
            arrays.append(numbers)
    values = {name: np.concatenate(arrays) for name, arrays in parts.items()}
    return values, {name: list(indices) for name, indices in distinct.items()}


def _discard_huge_numbers(name: str, values: Floats) -> list[str]:
    """Replace the numbers that no expression can use with NaN, and return a note on them. Only a
    noisy table and new rows still have any.
    """
    is_huge = np.abs(values) > NUMBER.high
    if not is_huge.any():
        return []
    example = values[is_huge][0]
    values[is_huge] = np.nan
    return [f"{name}: numbers as large as {example:g} count as missing."]


def _describe_unlisted(
    mapped: MappedTable, column: StudyColumn, labels: Sequence[str]
) -> list[str]:
    listed = set(map(category_key, column.levels or ()))
    others = [label for label in labels if category_key(label) not in listed]
    if not listed or not others:
        return []
    remedy = mapped.request.command.format({f"{column.name}:{others[0]}": "CATEGORY"})
    return [
        f"{column.name}: the {mapped.request.noun} does not list {', '.join(map(quote_cell, others[:3]))}. To rename one: {remedy}"
    ]


def encode_labels(
    cells: Sequence[str], *, has_decimal_comma: bool = False, keeps_minus: bool = False
) -> tuple[Floats, list[str]]:
    """Label-encode a column of text. Return each value's category index (NaN if missing) and the
    list of categories.
    """
    indices: dict[str, int] = {}
    codes = {}
    for cell in dict.fromkeys(cells):
        is_code = cell.startswith("0") and cell.isdecimal()
        if cell.lower() in MISSING and not (keeps_minus and cell == MINUS):
            label = ""
        else:
            label = clean_label(cell if is_code else canonicalize_label(cell, has_decimal_comma))
        codes[cell] = indices.setdefault(label, len(indices)) if label else np.nan
    return np.array([codes[cell] for cell in cells], float), list(indices)


def clean_label(text: str) -> str:
    """Return a category label that can be sent to other devices: printable, Unicode-normalized and
    limited in length.
    """
    if text.isprintable():
        printable = text
    else:
        printable = "".join(character if character.isprintable() else " " for character in text)
    label = unicodedata.normalize("NFC", printable).strip()
    if len(label) > MAX_LABEL_CHARS:  # The digest keeps labels distinct that begin alike.
        suffix = compute_digest_suffix(label)
        label = label[: MAX_LABEL_CHARS - len(suffix)] + suffix
    return label.strip("()") if label.lower() == OTHER else label
