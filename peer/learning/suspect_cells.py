"""The record of a cell that is probably an error. It never leaves the device."""

from __future__ import annotations

import shlex

from msgspec import Struct

from ..text.user_messages import UserMessage, add_hint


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
    """

    location: str
    column: str
    value: float
    n_gross: int = 0
    is_clipped: bool = False

    def describe(self, task_name: str) -> UserMessage:
        """Return the note for the owner, with the command that confirms the value."""
        number = f"{self.value:.13g}"
        statement = f"In {self.location}, {self.column} is {number}, far from its other values."
        if self.n_gross > 1:
            statement += f" The same applies to {self.n_gross - 1:,} more."
        if self.is_clipped:
            statement += " Training clips such values to the ordinary range."
        elif self.n_gross:
            statement += " Training clips such values from the next update with new rows."
        entry = f"{self.column}:{number}={number}"
        command = shlex.join(["chinwag", "data", "map", task_name, entry])
        return add_hint(
            f"{statement} Correct the file if it is wrong.", f"If it is right: {command}"
        )
