"""Inference of each column's number format in a first pass over the whole table.

Ambiguous decisions produce a note with the command that overrides them. Memory use is limited to
one block of rows and a few example cells per column.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from ...learning.errors import DataError
from ...learning.measurement_units import looks_like_unit, split_unit_suffix, unit_key
from ...text.cell_text import parse_float
from ...text.user_messages import get_options
from ..encoding.training_reading import NO_TRAINING, TrainingReading
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.non_data_row_filter import TOTALS, IrregularLines
from ..io.delimited.tokenizer import Block
from ..io.growing_file_reader import ProgressCallback
from ..io.reading import get_reading
from ..io.reshaping import UNIT_COLUMN
from ..io.table import Table
from ..io.table_questions import build_totals_question, describe_question, format_dataset
from .column_format_detector import CellExamples as CellExamples
from .column_format_detector import FileConventions, FormatDetector
from .missing_codes import MIN_OTHERS

MIXED_UNITS: Final = " and "
"""Separator between the units of a column whose rows state different ones."""

MAX_NOTES: Final = 12
MAX_QUESTIONS: Final = 50
"""Maximum number of notes shown about cells, and of further notes that ask the user to check a
decision.
"""

CellObserver = Callable[[Sequence[str]], None]
"""Callback that receives one column's cells, a block at a time."""

BlockObserver = Callable[[Block, tuple[ColumnFormat, ...]], None]
"""Callback that receives each block with provisional column formats, which are inferred from the
first block.
"""


def infer_column_formats(
    table: Table,
    mapping: Mapping[str, str] | None = None,
    on_progress: ProgressCallback | None = None,
    observers: Mapping[int, CellObserver] | None = None,
    *,
    command: str = "chinwag data map TASK",
    on_block: BlockObserver | None = None,
    is_private: bool = False,
    used: Mapping[str, str] | None = None,
    declared_numbers: Collection[str] = (),
    new_numbers: Collection[str] = (),
    training: TrainingReading = NO_TRAINING,
    on_end: Callable[[Sequence[FormatDetector]], None] | None = None,
) -> Table:
    """Scan the table and return a copy with column formats and notes on ambiguous values.

    `mapping` holds user overrides, both {task column: file column} and {"task column:cell":
    number}. `observers` maps column indices to callbacks that receive the cells during the scan.
    `command` is the prefix of the override command suggested in notes. Raises DataError if the
    table cannot be read.

    If `used` maps some of the file's columns to their names on a card, only those get notes, and
    their commands use the card's names.

    Differential privacy needs `is_private`, because one row could otherwise decide whether a number
    is missing in all others. For the same reason, the file's columns in `declared_numbers` are
    numeric whatever their cells hold.

    `new_numbers` names the file's numeric columns if its rows are to be predicted or scored. They
    follow the reading of the `training` rows. Other columns follow the
    stored reading that the table's source carries, unless the table `is_private`. `on_end` receives
    the detectors once they have seen all rows.
    """
    overrides = _parse_overrides(table, mapping or {})
    detectors = []
    for name in table.names:
        meanings = {cell: parse_float(meaning) for cell, meaning in overrides.get(name, {}).items()}
        numbers = {cell: value for cell, value in meanings.items() if value is not None}
        card_name = (used or {}).get(name, name)
        detectors.append(
            FormatDetector(
                name,
                table.has_decimal_comma,
                numbers,
                command,
                frozenset(meanings),
                is_private,
                card_name,
            )
        )
    reading = get_reading(table.source)
    dataset_command = shlex.join(["chinwag", "data", "add", format_dataset(table.source), "--map"])
    for detector in detectors:
        detector.is_new = detector.name in new_numbers
        if not (is_private or detector.is_new):
            detector.stored = reading.get_column(detector.name)
            detector.dataset_command = dataset_command
            detector.holds_back = reading.holds_back
        if detector.is_new and detector.card_name in training.numbers:
            detector.training = training.numbers[detector.card_name]
            detector.values.plausible = (detector.training.low, detector.training.high)
        if detector.is_new and detector.card_name in training.usual_ranges:
            detector.values.plausible = training.usual_ranges[detector.card_name]
        detector.is_declared_number = detector.name in declared_numbers
        detector.is_legacy = reading.is_legacy
        detector.apply_overrides()
    irregular = IrregularLines()
    stated_units: dict[int, set[str]] = {
        k: set() for k, name in enumerate(table.names) if UNIT_COLUMN.fullmatch(name)
    }
    forms: tuple[ColumnFormat, ...] = ()
    blocks = 0
    for block in table.blocks(on_progress, irregular):
        blocks += 1
        for detector, cells in zip(detectors, block.columns, strict=True):
            detector.add(cells)
        for place, units in stated_units.items():
            units.update(filter(looks_like_unit, set(block.columns[place])))
        if on_block is not None:
            forms = forms or _build_formats(detectors, [])
            on_block(block, forms)
        for place, observe in (observers or {}).items():
            observe(block.columns[place])
    if not blocks:
        raise DataError(f"{table.source.label} has a header and no rows.")
    notes = [*_ask_about_totals(table, irregular), *irregular.describe()]
    forms = _build_formats(detectors, notes, used)
    if (
        blocks == 1
        and table.dialect is not None
        and table.dialect.pattern
        and not table.dialect.until
        and _ends_in_total(block, forms)
    ):
        above = table.ending_before(block.lines[-1], TOTALS.format(line=block.lines[-1]))
        return infer_column_formats(
            above,
            mapping,
            command=command,
            is_private=is_private,
            used=used,
            declared_numbers=declared_numbers,
            new_numbers=new_numbers,
            training=training,
            on_end=on_end,
        )
    if on_end is not None:
        on_end(detectors)
    if len(notes) > MAX_NOTES:
        questions = [note for note in notes[MAX_NOTES:] if "map" in get_options(note)][
            :MAX_QUESTIONS
        ]
        n_omitted = len(notes) - MAX_NOTES - len(questions)
        notes[MAX_NOTES:] = questions + [
            f"{n_omitted:,} more columns have cells like these."
        ] * bool(n_omitted)
    table = replace(
        table,
        forms=forms,
        notes=(*table.notes, *notes),
        has_subtotals=irregular.n_subtotals > 0,
        waiting_codes=_find_waiting_codes(detectors, used or ()) if reading.holds_back else {},
    )
    return _attach_unit_columns(table, stated_units)


def _ask_about_totals(table: Table, irregular: IrregularLines) -> list[str]:
    if not irregular.doubtful_totals:
        return []
    question = build_totals_question(len(irregular.doubtful_totals), *irregular.doubtful_totals[0])
    reading = get_reading(table.source)
    is_new = bool(reading.columns) and "totals" not in reading.former
    has_waiting_rows = is_new and irregular.n_subtotals > 0
    return [describe_question(table.source, question, has_waiting_rows=has_waiting_rows)]


def _find_waiting_codes(
    detectors: Sequence[FormatDetector], used: Collection[str]
) -> dict[int, list[float]]:
    conventions = collect_conventions(detectors)
    codes = {
        place: detector.list_waiting_codes(conventions)
        for place, detector in enumerate(detectors)
        if detector.name in used
    }
    return {place: waiting for place, waiting in codes.items() if waiting}


def collect_conventions(detectors: Sequence[FormatDetector]) -> FileConventions:
    """Return the separators and missing-value markers of all columns, by which one column resolves
    ambiguities in the others.
    """
    conventions = FileConventions()
    numeric = [detector for detector in detectors if detector.is_number]
    for detector in numeric:
        detector.add_conventions(conventions)
    for detector in numeric:
        conventions.codes.update(detector.classify_codes(replace(conventions, codes=set()))[0])
    return conventions


def _build_formats(
    detectors: Sequence[FormatDetector], notes: list[str], used: Collection[str] | None = None
) -> tuple[ColumnFormat, ...]:
    conventions = collect_conventions(detectors)
    return tuple(
        detector.build_format(conventions, notes if used is None or detector.name in used else [])
        for detector in detectors
    )


def _attach_unit_columns(table: Table, stated: Mapping[int, set[str]]) -> Table:
    """Return the table with the units from columns such as `glucose_unit` assigned to the
    measurement columns that they describe.

    The measurement column is found by name (`glucose`), or else is an adjacent numeric column.
    """
    units, notes = list(table.units or [""] * len(table.names)), list(table.notes)
    for place, found in stated.items():
        base = UNIT_COLUMN.sub(r"\1", table.names[place]) if found else ""
        neighbours = [place - 1] if place else []
        if place + 1 < len(units) and not split_unit_suffix(table.names[place + 1])[1]:
            neighbours.append(place + 1)
        candidates = [table.names.index(base)] if base in table.names else neighbours
        if (
            found
            and (owner := next((k for k in candidates if table.forms[k].is_number), None))
            is not None
        ):
            units[owner] = MIXED_UNITS.join(
                list({unit_key(unit): unit for unit in sorted(found)}.values())[:MAX_NOTES]
            )
            if MIXED_UNITS in units[owner]:
                notes.append(
                    f"{table.names[owner]} mixes {units[owner]}, according to {table.names[place]}. A column needs one unit."
                )
    return replace(table, units=tuple(units) if any(units) else (), notes=tuple(notes))


def _ends_in_total(block: Block, forms: Sequence[ColumnFormat]) -> bool:
    """Return True if the last row is a totals row: it sums at least two columns and its text occurs
    in no other row.
    """
    sums = texts = 0
    if len(block.lines) <= MIN_OTHERS:
        return False
    for cells, form in zip(block.columns, forms, strict=True):
        if not form.is_number:
            if cells[-1] and cells[-1] in cells[:-1]:
                return False
            texts += 1
            continue
        *above, last = form.parse(cells)[0]
        if last == last:
            if not math.isclose(sum(float(v) for v in above if v == v), last, rel_tol=1e-6):
                return False
            sums += last != 0.0
    return sums > 1 and texts > 0


def split_progress(
    on_progress: ProgressCallback | None,
) -> tuple[ProgressCallback | None, ProgressCallback | None]:
    """Return progress callbacks for two passes over a file, which report to `on_progress` in the
    ranges 0 to 0.5 and 0.5 to 1.

    The end of the first pass is not reported, which avoids a 50% report for small files.
    """
    if on_progress is None:
        return None, None

    def first(fraction: float) -> None:
        if fraction < 1.0:
            on_progress(fraction / 2)

    return first, lambda fraction: on_progress(0.5 + fraction / 2)


def _parse_overrides(table: Table, mapping: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Extract the user's value replacements, such as reading -999 as missing, from a column
    mapping.

    Return {file column: {cell text: replacement}}.
    """
    found: dict[str, dict[str, str]] = {}
    for key, meaning in mapping.items():
        for cut in [i for i, letter in enumerate(key) if letter == ":"]:
            column = mapping.get(key[:cut], key[:cut])
            if column in table.names and key not in table.names:
                found.setdefault(column, {})[key[cut + 1 :]] = meaning
    return found
