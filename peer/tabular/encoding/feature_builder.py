"""Validation and encoding of a task's feature matrix, one block of a mapped table at a time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from shlex import quote
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import DEFAULT_CATEGORIES, MAX_CATEGORY_BYTES, Column, Task
from protocol.model_registry import KINDS
from protocol.wire import Text, WireError

from ...learning.encoded_dataset import MAX_VALUE, InputConventions, OwnValues
from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats, get_clipping_bounds
from ...learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ...text.cell_text import MISSING, parse_float
from ...text.user_messages import join_messages
from ..io.cells.number_formats import NUMERIC_MISSING
from ..io.delimited.tokenizer import Block
from ..io.table import capitalize_first, quote_cell
from ..mapping.class_label_mapping import class_key
from ..mapping.column_request import MapCommand, list_feature_columns
from ..mapping.mapped_table import MappedTable, Recoder
from ..mapping.unit_conversion import guess_unit_from_range
from ..profiling.column_types import MIN_CATEGORY_ROWS
from ..profiling.number_format_inference import CellExamples
from ..refused_rows import RefusedRows
from .clipping import clip_to_range, count_beyond_range, describe_beyond_range
from .encoders import HOURS, CategoryEncoder, DateEncoder, build_encoders, collect_conventions
from .incomplete_rows import suggest_allowing_blanks
from .missing_inputs import count_unreadable

_CATEGORY: Final = Text(MAX_CATEGORY_BYTES)
"""Validator for category names, which must be short and printable."""

MAX_UNLISTED: Final = 1000
"""The number of a column's unlisted categories that are remembered. Each prediction reads them."""

MAX_MISSING_WORDS: Final = 8
"""The number of words for a missing number, such as ERR, that are counted in each block."""


class FeatureBuilder:
    """Builder of a task's feature matrix. Call `add` for each block, and then `matrix`.

    Parameters
    ----------
    words : sequence of sequences of str
        The categories that a trained model knows for each column. Others are encoded as -1.
    allow_missing : bool
        Allow missing and invalid values in any feature, as in a prediction.
    refused : RefusedRows, optional
        Records the rows that cannot be predicted. Without it, a row that the task does not allow
        raises DataError, and an unreadable cell counts as missing.
    """

    def __init__(
        self,
        task: Task,
        mapped: MappedTable,
        words: Sequence[Sequence[str]] = (),
        *,
        allow_missing: bool = False,
        refused: RefusedRows | None = None,
    ) -> None:
        self.first_blank: DataError | None = None
        """The explanation of the first missing value in a column that allows none."""
        self._refused = refused
        self._task = task
        self._mapped = mapped
        self._table = mapped.table
        self._allow_missing = allow_missing
        self._is_strict = not (allow_missing or mapped.is_noisy)
        self._buffer = bytearray()
        """The encoded rows. It grows in place, whereas joining blocks would hold them twice."""
        self._texts = [{text: k for k, text in enumerate(known)} for known in words] or [
            {} for _ in task.columns
        ]
        self._is_list_closed = bool(words)
        self._undated = [
            c
            for c in task.columns
            if c.part is not None and mapped.date_formats.get(c.origin) is None and self._is_strict
        ]

        entries = dict(mapped.mapping)
        self._recoders = {}
        for column in list_feature_columns(task):
            if column.kind != "category":
                continue
            meanings = mapped.list_meanings(column)
            self._recoders[column.name] = Recoder(meanings, self._table.has_decimal_comma)
            entries |= {f"{column.name}:{cell}": meaning for cell, meaning in meanings.items()}
        date_formats = [mapped.date_formats.get(column.origin) for column in task.columns]
        self._encoders = build_encoders(
            task.columns,
            entries,
            date_formats,
            has_decimal_comma=self._table.has_decimal_comma,
            training=mapped.training,
        )
        for _, encoder in self._encoders:
            if isinstance(encoder, DateEncoder):
                encoder.may_prove = not mapped.is_noisy

        self._invalid: dict[tuple[str, str], CellExamples] = {}
        """Invalid cells that were tolerated as missing, by numeric column and fault."""
        self._missing_words: dict[str, Counter[str]] = {}
        self._range_notes: list[str] = []
        """Notes on training values that were clipped to a declared range."""
        self._beyond_range: list[Counter[tuple[str, str]]] = [Counter() for _ in task.columns]

    def matrix(self) -> Floats:
        """Return the rows added since the last call as a feature matrix of shape (n, d)."""
        X = np.frombuffer(self._buffer).reshape(-1, len(self._task.columns))
        self._buffer = bytearray()
        if self._task.has_private_sums:
            for k, column in enumerate(self._task.columns):
                if self._allow_missing:
                    self._beyond_range[k].update(count_beyond_range(self._task, column, X[:, k]))
                    continue
                has_unit = self._mapped.has_unit(column.origin)
                self._range_notes += clip_to_range(self._task, column, X[:, k], has_unit=has_unit)
        return X

    def texts(self) -> tuple[tuple[str, ...], ...]:
        """Return each column's category names in code order, or () if no column is categorical."""
        return (
            tuple(map(tuple, self._texts)) if any(c.is_category for c in self._task.columns) else ()
        )

    def conventions(self, X: Floats | None) -> InputConventions:
        """Return how the rows added so far write their categories, times and numbers. `X` (n, d)
        holds their features, if these were kept.
        """
        samples = {} if X is None else {c.name: X[:, k] for k, c in enumerate(self._task.columns)}
        conventions = collect_conventions(encoder for _, encoder in self._encoders)
        forms = self._mapped.date_formats
        orders = {name: form.order_name for name, form in forms.items() if form and form.has_order}
        unlisted = {
            encoder.columns[0].origin: tuple(sorted(encoder.unlisted)[:MAX_UNLISTED])
            for _, encoder in self._encoders
            if isinstance(encoder, CategoryEncoder) and encoder.unlisted
        }
        confirmed = tuple(
            column.name
            for column in self._task.columns
            if self._mapped.mapping.get(column.name + OUTLIERS_KEY_SUFFIX) == KEEP
        )
        missing_words = {
            f"{name}:{word}": "NA"
            for name, words in self._missing_words.items()
            for word, count in words.items()
            if count >= MIN_CATEGORY_ROWS
        }
        return conventions._replace(
            own_values=OwnValues(confirmed=confirmed, missing_words=missing_words),
            unlisted=unlisted,
            date_orders={**orders, **conventions.date_orders},
            numbers=self._mapped.learn_number_conventions(samples),
        )

    def mark_doubtful(self, X: Floats) -> NDArray[np.bool_]:
        """Return a mask of the rows with a clipped value, an unknown category or an odd date. `X`
        (n, d) holds the features of the last block.
        """
        is_doubtful = np.zeros(len(X), dtype=bool)
        bounds = get_clipping_bounds(self._task)
        if bounds is not None:
            is_doubtful |= ((bounds[0] > X) | (bounds[1] < X)).any(axis=1)
        for _, encoder in self._encoders:
            is_doubtful |= encoder.is_doubtful
        return is_doubtful

    def notes(self) -> list[str]:
        """Return notes for the user on invalid, clipped and unknown values."""
        notes = [
            f"{name}: {seen} {fault} and counts as missing ({seen.format_count()})."
            for (name, fault), seen in self._invalid.items()
        ]
        notes += self._range_notes
        for column, counts in zip(self._task.columns, self._beyond_range, strict=True):
            notes += describe_beyond_range(column, counts)
        for _, encoder in self._encoders:
            notes += encoder.notes(self._task.name, is_model=self._allow_missing)
        return notes

    def add(self, block: Block) -> None:
        shape = len(block.lines), len(self._task.columns)
        start = len(self._buffer)
        self._buffer += np.zeros(shape).data
        X = np.frombuffer(self._buffer, offset=start).reshape(shape)
        for k, column in enumerate(self._task.columns):
            if column.is_category:
                X[:, k] = self._encode_categories(block, column, self._texts[k])
            elif column.source is None:
                X[:, k] = self._parse_numbers(block, column)
        for column in self._undated:
            for row, cell in enumerate(self._mapped.get_cells(block, column.origin)):
                if cell.lower() not in NUMERIC_MISSING:
                    message = (
                        f"{column.origin} is {quote_cell(cell)} where a date or time is needed"
                    )
                    raise self._build_row_error(block, row, column, message)
        for outputs, encoder in self._encoders:
            cells = self._mapped.get_cells(block, self._task.columns[outputs[0]].origin)
            for k, values in zip(outputs, encoder.encode(cells).T, strict=True):
                self._check_missing(block, self._task.columns[k], values)
                X[:, k] = values
            if isinstance(encoder, DateEncoder):
                name = encoder.columns[0].origin
                self._refuse_unreadable(block, name, encoder.invalid_rows, "date")
                for day, rows in encoder.placeholder_rows.items():
                    self._refuse_placeholder(block, name, day, rows)

    def check_readable(self, block: Block, name: str, values: Floats) -> None:
        """Refuse the rows to predict whose cell in a numeric column is unreadable. In training,
        count the words among such cells instead.
        """
        unreadable = count_unreadable(self._mapped, block, name, values)
        if self._refused is None:
            words = self._missing_words.setdefault(name, Counter())
            for cell, count in unreadable.most_common(MAX_MISSING_WORDS):
                words[cell] += 0 if any(map(str.isdigit, cell)) else count
        elif unreadable:
            cells = self._mapped.get_cells(block, name)
            rows = [row for row, cell in enumerate(cells) if cell in unreadable]
            self._refuse_unreadable(block, name, rows, "number")

    def _refuse_unreadable(self, block: Block, name: str, rows: Sequence[int], kind: str) -> None:
        """Refuse the `rows` to predict whose cell in a column is not a readable number or date."""
        if self._refused is None or not rows:
            return
        cell = self._mapped.get_cells(block, name)[min(rows)]
        error = DataError(
            f"{name} is {quote_cell(cell)}, which cannot be read as a {kind}.",
            "correct the cell, or leave it empty to have it imputed",
        )
        self._refused.add((name, "unreadable"), block.lines, np.unique(rows), error)

    def _refuse_placeholder(self, block: Block, name: str, day: str, rows: Sequence[int]) -> None:
        """Refuse the `rows` to predict whose date is an unmapped placeholder."""
        if self._refused is None:
            return
        command = MapCommand.for_task(self._task.name).format({f"{name}:{day}": day})
        error = DataError(
            f"{name} is {day}, which usually stands for a missing date.",
            f"leave the cell empty to have it imputed; or, if the model reads it as a date, run {command}",
        )
        self._refused.add((name, "placeholder"), block.lines, np.array(rows), error)

    def _parse_numbers(self, block: Block, column: Column) -> Floats:
        values, invalid = self._mapped.parse_numbers(block, column.name)
        if self._mapped.is_noisy or (self._mapped.is_new and self._allow_missing):
            invalid += np.flatnonzero(np.abs(values) > MAX_VALUE).tolist()
            values = np.where(np.abs(values) > MAX_VALUE, np.nan, values)
        if invalid and self._is_strict:
            raise self._mapped.build_number_error(block, invalid[0], column.name)
        cells = self._mapped.get_cells(block, column.name)
        self.check_readable(block, column.name, values)
        for k in invalid if self._refused is None else ():
            fault = "is too large" if parse_float(cells[k]) else "is not a number"
            self._invalid.setdefault((column.name, fault), CellExamples()).add(cells[k])
        self._check_missing(block, column, values)
        self._check_range(block, column, values)
        return values

    def _encode_categories(self, block: Block, column: Column, known: dict[str, int]) -> Floats:
        """Encode categories as indices into `known`, with NaN for missing cells. Raises DataError
        beyond the task's category limit.
        """
        cells = self._mapped.get_cells(block, column.name)
        size = self._task.setting("size", DEFAULT_CATEGORIES)
        codes: dict[str, float] = {}
        for row, cell in enumerate(cells):
            if cell in codes:
                continue
            meaning = self._recoders[column.name].recode(cell)
            text = class_key(meaning, self._table.has_decimal_comma)
            if meaning.lower() in MISSING:
                codes[cell] = np.nan
            elif self._is_list_closed:
                codes[cell] = known.get(text, -1.0)
            else:
                self._check_text(block, row, column, text)
                codes[cell] = known.setdefault(text, len(known))
                if len(known) > size:
                    problem = f"{quote_cell(cell)} in {column.name} exceeds the {size} categories that the task allows."
                    remedy = (
                        "merge rare categories in the file, or ask for a task with a larger size"
                    )
                    raise DataError(f"{self._describe_row(block, row)}: {problem}", remedy)
        values = np.array([codes[cell] for cell in cells], dtype=np.float64)
        self._check_missing(block, column, values)
        return values

    def _check_range(self, block: Block, column: Column, values: Floats) -> None:
        is_clipped = self._task.has_private_sums  # `clip_to_range` handles these values later.
        low = -MAX_VALUE if column.low is None or is_clipped else column.low
        high = MAX_VALUE if column.high is None or is_clipped else column.high
        outside = np.flatnonzero((values < low) | (values > high))
        if outside.size:
            unit = f" {column.unit}" if column.unit else ""
            message = f"{column.name} is {values[outside[0]]:g}{unit}, outside the task's range {low:g} to {high:g}{unit}"
            error = self._build_row_error(block, int(outside[0]), column, message)
            if self._mapped.has_unit(column.name):
                other = None
            else:
                other = guess_unit_from_range(column, values)
            if other is not None:
                command = self._mapped.request.command.format({}, {column.name: other.name})
                error.next = f"{command}   if it is in {other.name}; or {error.next}"
            self._refuse(block, column, outside, error)
        if not KINDS[self._task.model].has_negatives:
            negative = np.flatnonzero(values < 0.0)
            if negative.size:
                message = f"{column.name} is {values[negative[0]]:g}, and {self._task.model} needs non-negative values"
                error = self._build_row_error(block, int(negative[0]), column, message)
                self._refuse(block, column, negative, error)

    def _refuse(
        self, block: Block, column: Column, rows: NDArray[np.intp], error: DataError
    ) -> None:
        if self._refused is None:
            raise error
        self._refused.add((column.name, "range"), block.lines, rows, error)

    def _check_text(self, block: Block, row: int, column: Column, text: str) -> None:
        try:
            _CATEGORY.check(text, column.name)
        except WireError as error:
            reason = str(error).removeprefix(column.name + ": ")
            message = (
                f"{column.name} is {quote_cell(text)}, which is not a valid category ({reason})"
            )
            raise self._build_row_error(block, row, column, message) from None

    def _check_missing(self, block: Block, column: Column, values: NDArray[Any]) -> None:
        if column.is_gappy or self._allow_missing or self.first_blank is not None:
            return
        missing = np.flatnonzero(np.isnan(values))
        if missing.size:
            self.first_blank = self._explain_blank(block, int(missing[0]), column)

    def _explain_blank(self, block: Block, row: int, column: Column) -> DataError:
        remedy: str = suggest_allowing_blanks(self._task, [column.origin])
        if self._mapped.is_absent(column.origin):
            sentence = f"{column.origin} is declared missing, but the task does not allow missing values in it."
            return DataError(sentence, remedy)
        cell = self._mapped.get_cells(block, column.origin)[row]
        remedy = join_messages("complete or remove such rows, or", remedy)
        taken = "missing"
        if column.part and cell.lower() not in NUMERIC_MISSING:
            taken = f"{quote_cell(cell)}, which has no {'time of day' if column.part in HOURS else 'date'}"
        elif cell.lower() not in MISSING:
            taken = f"{quote_cell(cell)}, which counts as missing"
            meaning = "NUMBER" if parse_float(cell) is None else cell
            command = self._mapped.request.command.format({f"{column.origin}:{cell}": meaning})
            remedy = f"{command}   if it was measured; or {remedy}"
        return DataError(
            f"{self._describe_row(block, row)}: {column.origin} is {taken}, but the task does not allow missing values.",
            remedy,
        )

    def _build_row_error(self, block: Block, row: int, column: Column, message: str) -> DataError:
        remedy = f"correct or remove the row; or make the task without the column: chinwag task new NAME --drop {quote(column.origin)}"
        return DataError(f"{self._describe_row(block, row)}: {message}.", remedy)

    def _describe_row(self, block: Block, row: int) -> str:
        return capitalize_first(self._table.describe_line(block.lines[row]))
