"""Tables that are held in memory, such as data frames. They pass through the same column inference
as files.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from .delimited.non_data_row_filter import IrregularLines
from .delimited.tokenizer import Block
from .growing_file_reader import ProgressCallback
from .source_spec import Source
from .text_table import Table


@dataclass(frozen=True, slots=True)
class MemorySource(Source):
    """A data source whose cells are in memory. Its `location` is the name that messages use for
    it.
    """

    columns: Mapping[str, Sequence[str]] = field(kw_only=True, repr=False)

    def open(self) -> Table:
        """Return the table of these cells."""
        return Table(self, tuple(self.columns), (), False, None, derived=self)

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        columns = tuple(self.columns.values())
        yield Block(range(1, len(columns[0]) + 1), columns)

    def describe_line(self, line: int) -> str:
        return f"row {line} of {self}"
