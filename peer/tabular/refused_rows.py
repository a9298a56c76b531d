"""The rows to predict that a task does not allow, such as those beyond a declared range."""

from __future__ import annotations

from dataclasses import dataclass, field

from ..learning.errors import DataError
from ..text.formatting import format_list
from .io.non_data_row_filter import MAX_NAMED_LINES
from .io.text_table import Table


@dataclass(slots=True)
class RefusedRows:
    """The lines of such rows, and the error that explains the first. The others are answered."""

    lines: set[int] = field(default_factory=set)
    error: DataError | None = None

    def describe(self, table: Table) -> list[str]:
        """Return a note that names the rows, if there are any."""
        if self.error is None:
            return []
        places = format_list(map(table.describe_line, sorted(self.lines)), MAX_NAMED_LINES)
        return [f"{self.error.sentence} No prediction for {places}."]
