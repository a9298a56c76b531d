"""The inputs that a row to predict lacks, which a model imputes.

The cells of the source decide. The features cannot, because a missing category is encoded like a
known one, and a derived column can have a value without its sources.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import compress
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ...learning.encoded_dataset import MAX_VALUE
from ...learning.missing_value_codes import CODES
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import unwrap_cell
from ..io.cells.fast_numbers import NumberCells, factorize
from ..io.cells.number_formats import NUMERIC_MISSING, parse_formatted_number
from ..io.delimited.tokenizer import Block
from ..mapping.column_request import RequestedColumn
from ..mapping.mapped_table import MappedTable, Recoder

LIMIT_SIGNS: Final = ("<", ">", "≤", "≥")

MISTYPED_ZEROS: Final = frozenset({"O", "o", "OO", "oo"})
"""The suffixes that a table of few rows would pass off as a unit or a flag."""


class MissingInputs:
    """Finds the missing inputs in the blocks of a table that is mapped for prediction. `words`
    lists the categories that the model knows for each of the task's columns.

    Attributes
    ----------
    columns : list of RequestedColumn
        The model's inputs. A table that is scored has further columns.
    measured : list of RequestedColumn
        The inputs that tell whether a row has any. A logger writes the time even if all sensors
        have failed, so that counts only if there is no other input. A mapped constant never does.
    """

    def __init__(
        self,
        task: Task,
        mapped: MappedTable,
        words: Sequence[Sequence[str]] = (),
        inputs: Sequence[RequestedColumn] = (),
    ) -> None:
        self.mapped = mapped
        self._words = dict(zip((column.name for column in task.columns), words, strict=False))
        self.columns = list(inputs or mapped.request.columns)
        read = [each for each in self.columns if isinstance(mapped.locations[each.name], int)]
        self.measured = [each for each in read if each.kind != "timestamp"] or read or self.columns

    def mark(self, block: Block, column: RequestedColumn) -> NDArray[np.bool_]:
        """Return a mask (n,) of the rows that lack one input."""
        if column.kind == "number":
            values, _ = self.mapped.parse_numbers(block, column.name)
            return _mark_unusable(self.mapped, block, column.name, values)
        # A word such as "unknown" is an input if the model has learned it as a category.
        known = (*column.categories, *self._words.get(column.name, ()))
        markers = NUMERIC_MISSING - {text.lower() for text in known if text}
        recoder = Recoder(self.mapped.list_meanings(column), self.mapped.table.has_decimal_comma)
        distinct, indices = factorize(self.mapped.get_cells(block, column.name))
        is_missing = np.array([recoder.recode(cell).lower() in markers for cell in distinct], bool)
        result: NDArray[np.bool_] = is_missing[indices]
        return result

    def mark_rows_without_inputs(self, block: Block) -> NDArray[np.bool_]:
        """Return a mask (n,) of the rows that lack all measured inputs."""
        is_lacking = np.ones(len(block.lines), bool)
        for column in self.measured:
            if is_lacking.any():  # In most blocks, the first column settles it.
                is_lacking &= self.mark(block, column)
        return is_lacking

    def mark_substitutes(self, block: Block) -> NDArray[np.bool_]:
        """Return a mask (n,) of the rows with an error code or a limit such as "<5" in place of a
        number, unless the owner has said what it means.
        """
        has_substitute = np.zeros(len(block.lines), dtype=bool)
        for column in self.mapped.request.select("number"):
            cells = self.mapped.get_cells(block, column.name)
            is_missing = self.mark(block, column)
            is_suspect = is_missing if isinstance(cells, NumberCells) else np.ones_like(is_missing)
            for row in np.flatnonzero(is_suspect).tolist():
                cell = cells[row]
                is_code = is_missing[row] and cell.lower() not in NUMERIC_MISSING
                if is_code or cell.startswith(LIMIT_SIGNS):
                    has_substitute[row] |= f"{column.name}:{cell}" not in self.mapped.mapping
        return has_substitute

    def list_names(self, block: Block) -> list[list[str]]:
        """Return the names of the inputs that each row of a block lacks."""
        names: list[dict[str, None]] = [{} for _ in block.lines]
        for column in self.columns:
            for row in np.flatnonzero(self.mark(block, column)).tolist():
                names[row][column.name] = None
        return [list(each) for each in names]


def is_missing_marker(name: str, cell: str, mapping: Mapping[str, str]) -> bool:
    """Return True if a cell of a column is mapped, or commonly stands for a missing number."""
    text = unwrap_cell(cell)
    if text.lower() in NUMERIC_MISSING or f"{name}:{cell}" in mapping:
        return True
    number = parse_formatted_number(text)
    if number is None:
        return False
    # The answer to a doubt names -127, where a logger writes -127.00.
    return number.value in CODES or f"{name}:{number.value:.15g}" in mapping


def _mark_unusable(
    mapped: MappedTable, block: Block, name: str, values: Floats
) -> NDArray[np.bool_]:
    """Return a mask of a column's missing `values` (n,), and of new numbers that end in an O."""
    is_unusable = ~(np.abs(values) <= MAX_VALUE)
    place = mapped.locations[name]
    form = mapped.table.forms[place] if mapped.table.forms and isinstance(place, int) else None
    if mapped.is_new and form and not MISTYPED_ZEROS.isdisjoint({form.unit, *form.flags}):
        is_unusable |= [cell.endswith(("O", "o")) for cell in mapped.get_cells(block, name)]
    return is_unusable


def count_unreadable(mapped: MappedTable, block: Block, name: str, values: Floats) -> Counter[str]:
    """Count the cells of a numeric column that became missing `values` (n,), although they are no
    known marker or code, and the owner has not said what they mean.
    """
    is_missing = _mark_unusable(mapped, block, name, values)
    if not is_missing.any():
        return Counter()
    counts = Counter(compress(mapped.get_cells(block, name), is_missing.tolist()))
    for cell in list(counts):
        if is_missing_marker(name, cell, mapped.mapping):
            del counts[cell]
    return counts
