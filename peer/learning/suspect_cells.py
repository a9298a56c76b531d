"""The record of a cell that is probably an error. It never leaves the device."""

from __future__ import annotations

import shlex
from typing import Final

from msgspec import Struct

from ..text.user_messages import UserMessage, add_hint

DAMAGED_LINES: Final = "damaged-lines"
"""The cause of the note on lines that were skipped because their cells do not fit the header."""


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
        others resemble. A column that has shifted or changed its unit begins with such a cell.
    """

    location: str
    column: str
    value: float
    n_gross: int = 0
    is_clipped: bool = False
    is_remote: bool = False

    @property
    def confirmation(self) -> tuple[str, str]:
        """The key and the value of the mapping entry that keeps the number as it is."""
        number = f"{self.value:.13g}"
        return f"{self.column}:{number}", number

    def describe(self, task_name: str) -> UserMessage:
        """Return the note for the owner, with the command that confirms the value."""
        key, number = self.confirmation
        statement = f"In {self.location}, {self.column} is {number}, far from its usual values."
        if self.n_gross > 1:
            statement += f" The column has {self.n_gross:,} such values."
        if self.is_clipped:
            statement += " Training clips such values to the ordinary range."
        elif self.n_gross:
            statement += " Training clips such values from the next update with new rows."
        command = shlex.join(["chinwag", "data", "map", task_name, f"{key}={number}"])
        return add_hint(
            f"{statement} Correct the file if it is wrong.", f"If it is right: {command}"
        )
