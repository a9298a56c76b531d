"""Collection of a task's regression targets or class indices from a table."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from ...learning.encoded_dataset import MAX_VALUE
from ...learning.errors import DataError
from ...learning.measurement_units import convert_values
from ...learning.unknown_labels import UnknownLabel
from ..io.cells.fast_numbers import count_cells, factorize
from ..io.cells.number_formats import NUMERIC_MISSING
from ..io.delimited.tokenizer import Block
from ..io.table import capitalize_first, quote_cell
from ..mapping.class_label_mapping import LabelMapper
from ..mapping.column_mapping import get_column_cells
from ..mapping.mapped_table import MappedTable
from ..profiling.column_format_detector import CellExamples


class TargetBuilder:
    """Builder that collects regression targets or class indices one block at a time."""

    def __init__(self, task: Task, mapped: MappedTable) -> None:
        self._task = task
        self._table = mapped.table
        self._place = mapped.locations[task.target.name]
        self._conversion = mapped.conversions.get(task.target.name)
        if isinstance(self._place, int):
            missing_words = self._table.forms[self._place].missing_words
        else:
            missing_words = frozenset()
        self.labels = LabelMapper(
            task, self._table, mapped.mapping, missing_words, is_noisy=mapped.is_noisy
        )
        self._is_noisy = mapped.is_noisy
        self._unusable = CellExamples()
        self._label_counts: Counter[str] = Counter()
        self._values: list[NDArray[Any]] = [
            np.empty(0, dtype=np.int64 if task.is_classification else np.float64)
        ]

    @property
    def y(self) -> NDArray[Any]:
        return np.concatenate(self._values)

    @property
    def is_known(self) -> NDArray[np.bool_]:
        """A boolean mask of the rows that have a target value."""
        found: NDArray[np.bool_] = (
            self.y >= 0 if self._task.is_classification else ~np.isnan(self.y)
        )
        return found

    def list_unknown(self) -> list[UnknownLabel]:
        """Return the labels so far that are none of the task's classes."""
        return self.labels.list_unknown(self._label_counts)

    def check_labels(
        self, *, skip_unknown: bool, addition: str | None = None
    ) -> list[UnknownLabel]:
        """Return the unknown labels if their rows may be skipped, and otherwise raise DataError.

        In a task with several targets, `addition` is the step that adds the labels of them all.
        """
        if skip_unknown and self.labels.can_skip_unknown:
            return self.list_unknown()
        self.labels.check(addition)
        return []

    def notes(self) -> list[str]:
        """Return notes for the owner on the labels or values that were not taken as they are
        written.
        """
        notes = self.labels.notes()
        if self._unusable.count:
            count = self._unusable.format_count()
            notes.append(
                f"{self._task.target.name}: {self._unusable} does not suit {self._task.model} and counts as missing ({count})."
            )
        return notes

    def describe_missing(self, known: NDArray[np.bool_]) -> str:
        """Return a note on the rows that lack a target. Raises DataError if all rows lack it,
        unless the table is noisy.
        """
        name, count = self._task.target.name, int((~known).sum())
        if count == len(known) and not self._is_noisy:
            raise DataError(
                f"No row of {self._table.source.label} holds the target {name}.",
                "choose a file in which it is known",
            )
        return f"{count:,} row{'s' if count > 1 else ''} without {name} {'are' if count > 1 else 'is'} not used for training."

    def add(self, block: Block) -> None:
        cells = get_column_cells(block, self._place)
        if self._task.is_classification:
            self._label_counts.update(count_cells(cells))
            distinct, indices = factorize(cells)
            first_rows = np.unique(indices, return_index=True)[1].tolist()
            labels = [
                self.labels.index(cell, block.lines[row])
                for cell, row in zip(distinct, first_rows, strict=True)
            ]
            self._values.append(np.array(labels, dtype=np.int64)[indices])
            return
        values, invalid = self._table.parse_numbers(self._place, cells, is_target=True)
        if self._conversion is not None:
            values = convert_values(values, *self._conversion)
        if self._is_noisy:
            self._values.append(self._discard_unusable(values, cells))
            return
        missing = sorted([*invalid, *np.flatnonzero(np.abs(values) > MAX_VALUE).tolist()])
        if wrong := [k for k in missing if cells[k].lower() not in NUMERIC_MISSING]:
            cell, where = cells[wrong[0]], self._table.describe_line(block.lines[wrong[0]])
            message = f"the target {self._task.target.name} is {quote_cell(cell)} where a number is needed"
            raise DataError(f"{capitalize_first(where)}: {message}.", "correct or remove the row")
        if KINDS[self._task.model].is_count and (below := np.flatnonzero(values < 0.0).tolist()):
            message = f"the target {self._task.target.name} is {values[below[0]]:g}, and {self._task.model} needs non-negative values"
            raise DataError(
                f"{capitalize_first(self._table.describe_line(block.lines[below[0]]))}: {message}.",
                "correct or remove the row",
            )
        self._values.append(values)

    def _discard_unusable(
        self, values: NDArray[np.float64], cells: Sequence[str]
    ) -> NDArray[np.float64]:
        """Return the values with NaN in place of those that the model cannot use."""
        is_unusable = np.abs(values) > MAX_VALUE
        if KINDS[self._task.model].is_count:
            is_unusable |= values < 0.0
        for row in np.flatnonzero(is_unusable).tolist():
            self._unusable.add(cells[row])
        return np.where(is_unusable, np.nan, values)
