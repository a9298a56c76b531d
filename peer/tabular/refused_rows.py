"""The rows that get no prediction, with the reasons. Each keeps its line in the output."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from shlex import quote
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..learning.errors import DataError
from ..learning.input_limits import LimitCheck
from ..learning.stats.sufficient_statistics import Floats
from ..text.formatting import format_list
from .io.delimited.non_data_row_filter import MAX_NAMED_LINES

NO_INPUTS: Final = DataError(
    "A row has none of the model's inputs.", "fill in at least one input of each row"
)


@dataclass(slots=True)
class _Cause:
    """The error that explains the first of the `lines` that have one cause."""

    error: DataError
    lines: list[int] = field(default_factory=list)


def _advise_option(column: str) -> str:
    return f"add --keep-outliers {quote(column)}"


@dataclass(slots=True)
class RefusedRows:
    """The `lines` of the refused rows. `advise_keeping` says how the calling interface predicts
    a column whatever its values.
    """

    advise_keeping: Callable[[str], str] = _advise_option
    lines: set[int] = field(default_factory=set)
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

    def add_beyond_limits(self, check: LimitCheck, lines: Sequence[int], X: Floats) -> None:
        """Refuse the rows of `X` (n, d) that lie beyond a model's limits."""
        for objection in check.inspect(X):
            advice = self.advise_keeping(objection.column)
            remedy = f"correct the value or its unit; or, if it is real, {advice}"
            error = DataError(f"{objection.problem}.", remedy)
            self.add((objection.column, "limit"), lines, objection.rows, error)

    def describe(self, describe_line: Callable[[int], str]) -> list[str]:
        """Return a note for each cause, which names its rows."""
        notes = []
        for cause in self._causes.values():
            places = format_list(map(describe_line, cause.lines), MAX_NAMED_LINES)
            notes.append(f"{cause.error.sentence} No prediction for {places}.")
        return notes
