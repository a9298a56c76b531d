"""The record of a cell that is probably an error. It never leaves the device."""

from __future__ import annotations

import shlex
from typing import Final

from msgspec import Struct

from ..text.user_messages import UserMessage, add_hint

INCOMPLETE_ROWS: Final = "incomplete-rows"
"""The cause of the note on rows that are left out for their missing values."""

DAMAGED_LINES: Final = "damaged-lines"
"""The cause of the note on lines that were skipped because their cells do not fit the header."""

CONTRADICTING_ROWS: Final = "contradicting-rows"
"""The cause of the note on later rows that contradict the earlier ones."""

LEGACY_READING: Final = "legacy-reading"
"""The cause of the note on released rows that are still read by the rules of an earlier release."""

OUTLIERS_KEY_SUFFIX: Final = ": outliers"
KEEP: Final = "keep"
"""The mapping entry "width: outliers" = "keep" confirms all values of a column, future ones too."""


class SuspectCell(Struct, frozen=True):
    """A number that lies far from the others in its column.

    Attributes
    ----------
    location
        The place of its row, such as "line 7 of pumps.csv".
    value
        The number in the file's own unit.
    n_gross
        The number of gross errors in the column, of which this is the first. It is 0 for a cell
        that is only the most extreme of its table.
    is_clipped
        True if training uses the end of the column's ordinary range instead.
    is_remote
        True for a cell that lies as far from the earlier values as a gross error, but that too many
        others resemble, or that another feature follows. A column that has shifted or changed its
        unit begins with such a cell.
    """

    location: str
    column: str
    value: float
    n_gross: int = 0
    is_clipped: bool = False
    is_remote: bool = False

    @property
    def confirmation(self) -> tuple[str, str]:
        """The key and the value of the mapping entry that keeps all of the column's numbers."""
        return self.column + OUTLIERS_KEY_SUFFIX, KEEP

    def describe(self, task_name: str) -> UserMessage:
        """Return the note for the owner, with the command that confirms the column."""
        number = f"{self.value:.13g}"
        statement = f"In {self.location}, {self.column} is {number}, far from its usual values."
        if self.n_gross > 1:
            statement += f" The column has {self.n_gross:,} such values."
        if self.is_clipped:
            statement += " Training clips such values to the ordinary range, but scores and predictions do not."
        elif self.n_gross and self.is_remote:
            statement += " Training keeps them, because another column is extreme in the same rows."
        elif self.n_gross:
            statement += " Training clips such values from the next update with new rows."
        command = shlex.join(["chinwag", "data", "map", task_name, "=".join(self.confirmation)])
        return add_hint(
            f"{statement} Correct the file if it is wrong.", f"If such values are right: {command}"
        )
