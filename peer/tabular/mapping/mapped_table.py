"""The loader of tasks and studies: it finds a card's columns in a table, and settles their formats,
units and missing values.

    source → layout (io/table.py) → mapping and units (this module) → task features (loader.py) or
    typed columns (typed_columns.py)

Every decision about what a cell means is made here, so that a task and a study find the same values
in a file, and give its owner the same messages and remedies.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from ...learning.encoded_dataset import NumberConvention
from ...learning.errors import DataError
from ...learning.measurement_units import convert_values
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import MISSING
from ...text.reading_doubt import DOUBTFUL_READING
from ...text.user_messages import UserMessage
from ..dates.date_doubts import describe_day_order
from ..dates.date_formats import DateFormat, DateFormatDetector
from ..dates.new_dates import NewDateDetector
from ..encoding.encoders import resolve_day_order, select_overrides
from ..encoding.training_reading import NO_TRAINING, TrainingReading
from ..io.delimited.tokenizer import Block
from ..io.growing_file_reader import ProgressCallback
from ..io.reading import ColumnReading, get_reading
from ..io.table import Table, capitalize_first, quote_cell
from ..io.table_questions import find_question
from ..private_reading import check_private_table, create_date_detector, fix_private_date_format
from ..profiling.column_format_detector import BOOLEANS
from ..profiling.number_conventions import learn_convention
from ..profiling.number_format_inference import infer_column_formats
from ..settled_source import SettledSource
from .class_label_mapping import card_key
from .column_mapping import ColumnLocation, get_column_cells, match_columns
from .column_names import ABSENT, resolve_mapping
from .column_request import ColumnRequest, RequestedColumn
from .unit_conversion import Conversion, detect_unit, plan_conversions, written_unit

BOOLEAN_CELLS: Final = BOOLEANS | dict.fromkeys(MISSING, np.nan)

DateFormats = dict[str, DateFormat | None]


@dataclass(frozen=True, slots=True)
class MappedTable:
    """A table whose columns have been matched to those of a card. The mappings are keyed by the
    card's column names.

    Attributes
    ----------
    table : Table
        The table with its inferred formats.
    mapping : mapping of str to str
        The owner's mapping, completed by `resolve_mapping`.
    date_formats : mapping of str to DateFormat or None
        The format of each column that is read as timestamps, or None if it holds none.
    is_noisy : bool
        True if the rows enter noisy sums. No value may then cause an error (see
        `private_reading.py`).
    is_new : bool
        True for rows to predict or score. They are read as the training rows were, and a bad cell
        does not affect other rows.
    training : TrainingReading
        The reading that such rows inherit.
    """

    request: ColumnRequest
    table: Table
    mapping: Mapping[str, str]
    locations: Mapping[str, ColumnLocation]
    conversions: Mapping[str, Conversion]
    date_formats: DateFormats
    is_noisy: bool = False
    is_new: bool = False
    training: TrainingReading = NO_TRAINING

    def get_cells(self, block: Block, name: str) -> Sequence[str]:
        return get_column_cells(block, self.locations[name])

    def get_stored_reading(self, name: str) -> ColumnReading:
        """Return the entries that a column's earlier rows have settled, if they apply."""
        place = self.locations[name]
        if self.is_noisy or self.is_new or not isinstance(place, int):
            return ColumnReading()
        return get_reading(self.table.source).get_column(self.table.names[place])

    def is_absent(self, name: str) -> bool:
        return self.locations[name] == ABSENT

    def has_unit(self, name: str) -> bool:
        """Return True if a column's unit is declared by the owner or written in the file."""
        return name in self.conversions or bool(written_unit(self.table, self.locations[name]))

    def parse_numbers(self, block: Block, name: str) -> tuple[Floats, list[int]]:
        """Return a column's values in the card's unit, with NaN where missing, and the indices of
        the cells that are not numbers.
        """
        cells = self.get_cells(block, name)
        values, invalid = self.table.parse_numbers(self.locations[name], cells)
        if self.is_noisy:
            self._read_booleans(name, cells, values)
        booleans = [k for k in invalid if cells[k].lower() in BOOLEAN_CELLS]
        if self.is_new or booleans == invalid:
            values[booleans] = [BOOLEAN_CELLS[cells[k].lower()] for k in booleans]
            invalid = sorted(set(invalid).difference(booleans))
        if name in self.conversions:
            values = convert_values(values, *self.conversions[name])
        return values, invalid

    def learn_number_conventions(
        self, samples: Mapping[str, Floats]
    ) -> dict[str, NumberConvention]:
        """Return how the table writes each of the card's numeric columns that has any value.
        `samples` holds the values of some columns, in the card's units.
        """
        conventions = {}
        for column in self.request.select("number"):
            place = self.locations[column.name]
            if not isinstance(place, int) or not self.table.forms[place].value_range:
                continue
            form = self.table.forms[place]
            values = np.array(form.value_range)
            if column.name in self.conversions:
                # New rows come in the file's unit or, as through the REST API, in the card's.
                values = np.append(values, convert_values(values, *self.conversions[column.name]))
            conventions[column.name] = learn_convention(
                values.tolist(),
                form.sentinels,
                form.decimal,
                has_semicolons=self.table.has_decimal_comma,
                sample=None if column.name in self.conversions else samples.get(column.name),
            )
        return conventions

    def _read_booleans(self, name: str, cells: Sequence[str], values: Floats) -> None:
        """Fill in the value of each "true" or "false" that the owner has not mapped, whatever the
        other cells hold.
        """
        overrides = select_overrides(self.mapping, name)
        for row in np.flatnonzero(np.isnan(values)).tolist():
            if cells[row] not in overrides:
                values[row] = BOOLEANS.get(cells[row].lower(), np.nan)

    def build_number_error(self, block: Block, row: int, name: str) -> DataError:
        """Return the error for a cell that is not a usable number, with the command that says what
        it means.
        """
        cell = self.get_cells(block, name)[row]
        where = capitalize_first(self.table.describe_line(block.lines[row]))
        command = self.request.command.format({f"{name}:{cell}": ABSENT})
        remedy = f"{command}   if it is missing; otherwise give its value instead of NA, or correct the row"
        return DataError(f"{where}: {name} is {quote_cell(cell)} where a number is needed.", remedy)

    def list_meanings(self, column: RequestedColumn) -> dict[str, str]:
        """Return {cell: category} for a categorical column: the owner's entries, and "" for the
        file's own markers of missing values.

        A marker, such as "N/A", that the card lists as a category is left alone. Differential
        privacy rules out all of them, because one cell of a numeric column makes a word such a
        marker.
        """
        meanings = {}
        place = self.locations[column.name]
        if isinstance(place, int) and self.table.forms and not self.request.is_private:
            listed = {card_key(category) for category in column.categories}
            meanings = {
                word: ""
                for word in self.table.forms[place].missing_words
                if card_key(word) not in listed
            }
        return meanings | select_overrides(self.mapping, column.name)

    def describe(self) -> list[str]:
        """Return notes for the owner on how the table and its columns are read."""
        notes = list(self.table.notes)
        for column in self.request.select("number"):
            notes += self._describe_durations(column)
        for name, (given, wanted) in self.conversions.items():
            notes.append(f"{name} was converted from {given.name} to {wanted.name}.")
        for name in filter(self.is_absent, self.request.names):
            plain = f"Nothing is read for {name}."
            notes.append(UserMessage(f"{name} is declared missing in every row.", plain))
        return notes

    def _describe_durations(self, column: RequestedColumn) -> list[str]:
        """Return notes on a numeric column that the file gives as durations, such as 00:31:40."""
        place = self.locations[column.name]
        if (
            not isinstance(place, int)
            or not self.table.forms
            or not self.table.forms[place].is_duration
        ):
            return []
        notes = list(self.table.forms[place].notes)
        if detect_unit(column, self.table, place) is None:
            notes.insert(0, f"{column.name} holds times here, which are read as seconds.")
        return notes


def map_table(
    request: ColumnRequest,
    table: Table,
    mapping: Mapping[str, str],
    on_progress: ProgressCallback | None = None,
    *,
    is_shared: bool = True,
    is_new: bool = False,
    training: TrainingReading = NO_TRAINING,
) -> MappedTable:
    """Find the requested columns in a table, and scan it once to settle their formats and units.

    `is_shared` is false if nothing that is computed from the rows leaves the device, as in a
    prediction. The restrictions of differential privacy then do not apply. `MappedTable` explains
    `is_new` and `training`.

    Raises
    ------
    DataError
        If the table does not fit the request. The subclasses ColumnMismatch and UnitMismatch hold
        the questions for the owner.
    """
    reads_text = request.select("category") or not "".join(request.names).isascii()
    if is_new and reads_text and not table.source.reading:
        _require_encoding(table)
    mapping = resolve_mapping(request.names, table.names, mapping)
    locations = match_columns(request, table, mapping)
    places = {name: place for name, place in locations.items() if isinstance(place, int)}
    is_noisy = request.is_private and is_shared
    table, date_formats = _infer_formats(
        request, table, mapping, places, on_progress, training, is_noisy=is_noisy, is_new=is_new
    )
    if is_noisy:
        command = request.command.prefix
        numeric = {
            column.name: places[column.name]
            for column in request.select("number")
            if column.name in places
        }
        check_private_table(table, numeric, command)
        for name, form in date_formats.items():
            date_formats[name] = fix_private_date_format(
                name, form, select_overrides(mapping, name), command
            )
    conversions = plan_conversions(request, table, mapping, locations)
    return MappedTable(
        request, table, mapping, locations, conversions, date_formats, is_noisy, is_new, training
    )


def _require_encoding(table: Table) -> None:
    """Raise DataError if the encoding of a file of new rows is in question. The log of a dataset
    does not come here, because its predictions never wait.
    """
    question = find_question(table.notes, "encoding") or find_question(table.notes, "codepage")
    if question is not None:
        raise DataError(question.describe_sources())


def _infer_formats(
    request: ColumnRequest,
    table: Table,
    mapping: Mapping[str, str],
    places: Mapping[str, int],
    on_progress: ProgressCallback | None,
    training: TrainingReading,
    *,
    is_noisy: bool,
    is_new: bool,
) -> tuple[Table, DateFormats]:
    """Return the table with its number formats, and the formats of the columns that are read as
    timestamps.
    """
    dated = [column.name for column in request.select("timestamp") if column.name in places]
    if isinstance(table.source, SettledSource):
        return table, {
            name: table.source.date_formats.get(table.names[places[name]]) for name in dated
        }
    if request.definitions is not None and not (is_noisy or is_new):
        # New rows inherit the order of the dates from which columns are derived.
        dated += [column.name for column in request.select("date") if column.name in places]

    def create_detector(name: str) -> DateFormatDetector:
        if is_new:
            return NewDateDetector(training.date_orders.get(name, ""))
        return create_date_detector(is_noisy=is_noisy)

    detectors = {name: create_detector(name) for name in dated}
    numbers = [
        table.names[places[column.name]]
        for column in request.select("number")
        if column.name in places
    ]
    inferred = infer_column_formats(
        table,
        mapping,
        on_progress,
        {places[name]: detector.add for name, detector in detectors.items()},
        command=request.command.prefix,
        is_private=request.is_private,
        used={table.names[place]: name for name, place in places.items()},
        declared_numbers=numbers if is_noisy else (),
        new_numbers=numbers if is_new else (),
        training=training,
    )
    if dated and inferred.dialect != table.dialect:
        # A totals row was dropped after the detectors had seen it.
        detectors = {name: create_detector(name) for name in dated}
        for block in inferred.blocks():
            for name, detector in detectors.items():
                detector.add(block.columns[places[name]])
    notes = list(inferred.notes)
    forms = {name: detector.form for name, detector in detectors.items()}
    for column in request.select("timestamp"):
        form = forms.get(column.name)
        if form is None or is_new:
            continue
        stored = get_reading(table.source).get_column(table.names[places[column.name]])
        if not is_noisy:
            form = form.with_stored_order(stored)
            forms[column.name] = form
        form = resolve_day_order(form, select_overrides(mapping, column.name))
        cell = detectors[column.name].find_ambiguous_cell(form)
        if form.is_unclear and cell:
            witness = None if is_noisy else inferred
            remarks = describe_day_order(column.name, cell, form, request.command.prefix, witness)
            for remark in remarks:
                if isinstance(remark, UserMessage) and stored.date_order is not None:
                    remark.cause = DOUBTFUL_READING
            notes += remarks
    return replace(inferred, notes=tuple(notes)), forms


class Recoder:
    """A lookup of the category for which a cell stands. An entry also applies to the cell's other
    spellings, such as in another case.
    """

    def __init__(self, meanings: Mapping[str, str], has_decimal_comma: bool) -> None:
        self._meanings = meanings
        self._has_decimal_comma = has_decimal_comma
        self._by_key = {
            card_key(cell, has_decimal_comma): meaning for cell, meaning in meanings.items()
        }

    def recode(self, cell: str) -> str:
        if cell in self._meanings or not self._meanings:
            return self._meanings.get(cell, cell)
        return self._by_key.get(card_key(cell, self._has_decimal_comma), cell)
