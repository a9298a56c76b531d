"""The verdicts on the rows to predict, with the reasons. Each row keeps its line in the output."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from shlex import quote
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..learning.errors import DataError
from ..learning.stats.sufficient_statistics import Floats
from ..text.formatting import format_list
from .io.delimited.non_data_row_filter import MAX_NAMED_LINES

NO_INPUTS: Final = DataError(
    "A row has none of the model's inputs.", "fill in at least one input of each row"
)

PROBLEMS: Final = {
    "limit": "the model has learned from nothing like it",
    "code": "the model has learned from nothing like it",
    "unit": "its whole column seems to be in another unit",
}
"""The clause for each cause of an `Objection`."""


@dataclass(slots=True)
class _Cause:
    """The error that explains the first of the `lines` that have one cause."""

    error: DataError
    lines: list[int] = field(default_factory=list)


def _advise_option(column: str) -> str:
    return f"add --keep-outliers {quote(column)}"


@dataclass(slots=True)
class RefusedRows:
    """The `lines` of the refused rows, and the `distant_lines` of those that are answered although
    a value lies beyond the limits. `advise_keeping` says how the calling interface predicts a
    column whatever its values.
    """

    advise_keeping: Callable[[str], str] = _advise_option
    lines: set[int] = field(default_factory=set)
    distant_lines: set[int] = field(default_factory=set)
    _distant: dict[str, tuple[float, list[int]]] = field(default_factory=dict)
    _causes: dict[tuple[str, str], _Cause] = field(default_factory=dict)

    @property
    def error(self) -> DataError | None:
        """The explanation of the first cause, if any row was refused."""
        return next((cause.error for cause in self._causes.values()), None)

    def add(
        self, cause: tuple[str, str], lines: Sequence[int], rows: NDArray[np.intp], error: DataError
    ) -> None:
        """Refuse some `rows` of a block with these `lines`. `cause` is a column and a keyword."""
        added = [lines[row] for row in rows.tolist() if lines[row] not in self.lines]
        if added:
            self._causes.setdefault(cause, _Cause(error)).lines += added
            self.lines.update(added)

    def mark(self, lines: Sequence[int]) -> NDArray[np.bool_]:
        """Return a mask of the `lines` that have been refused."""
        if not self.lines:
            return np.zeros(len(lines), dtype=bool)
        return np.array([line in self.lines for line in lines], dtype=bool)

    def add_beyond_limits(
        self, name: str, cause: str, lines: Sequence[int], rows: NDArray[np.intp], values: Floats
    ) -> None:
        """Refuse some `rows` of a block for their `values` (n,) in one column."""
        if len(rows):
            problem = f"{name} is {values[rows[0]]:.12g}, and {PROBLEMS[cause]}."
            remedy = (
                f"correct the value or its unit; or, if it is real, {self.advise_keeping(name)}"
            )
            self.add((name, cause), lines, rows, DataError(problem, remedy))

    def add_distant(
        self, name: str, lines: Sequence[int], rows: NDArray[np.intp], values: Floats
    ) -> None:
        """Record the `rows` of a block that keep their answer despite their `values` (n,)."""
        added = [lines[row] for row in rows.tolist()]
        if added:
            self._distant.setdefault(name, (values[rows[0]], []))[1].extend(added)
            self.distant_lines.update(added)

    def describe(self, describe_line: Callable[[int], str]) -> list[str]:
        """Return a note for each cause, which names its rows."""
        notes = []
        for cause in self._causes.values():
            places = format_list(map(describe_line, cause.lines), MAX_NAMED_LINES)
            notes.append(f"{cause.error.sentence} No prediction for {places}.")
        for name, (value, lines) in self._distant.items():
            places = format_list(map(describe_line, lines), MAX_NAMED_LINES)
            notes.append(
                f"{name} is {value:.12g}, which lies beyond the training rows. The prediction was kept for {places}."
            )
        return notes
