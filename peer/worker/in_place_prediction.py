"""The checks that a table loses nothing when its predictions replace it."""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from typing import Final

from ..learning.errors import DataError
from ..tabular.io.formats.file_formats import has_text_lines
from ..tabular.io.formats.structured_file_readers import is_plain_json
from ..tabular.io.formats.workbooks import is_plain_workbook
from ..tabular.io.growing_file_reader import open_prefix
from ..tabular.io.text_table import Table
from ..text.formatting import plural

OTHER_OUTPUT_ADVICE: Final = "choose another file with --out"


def check_rewritable(table: Table) -> str | None:
    """Raise DataError if a table's file holds more than cells. Return the name of its sheet."""
    path = table.source.path
    if table.dialect is not None and path.is_file():
        converted = table.dialect.converted
        if converted is None or (has_text_lines(path) and is_plain_json(path.read_bytes())):
            return None
        if path.suffix.lower() == ".xlsx" and is_plain_workbook(path):
            return converted.part
    raise DataError(
        f"{table.source.label} was not overwritten. Only a CSV file, a list of JSON records or a "
        "single sheet of numbers and text can be replaced by its predictions without losing "
        "something, such as formulas, dates or comments.",
        OTHER_OUTPUT_ADVICE,
    )


def require_every_line(rows: Iterator[Sequence[str]], table: Table) -> Iterator[Sequence[str]]:
    """Yield the rows that are to replace a table's own file, and raise DataError unless they and
    the header account for all its lines. A file is written atomically, so it then stays as it was.
    """
    dialect = table.dialect
    assert dialect is not None, "`check_rewritable` has accepted the table"
    n_kept = min(dialect.above, 1)  # Of the lines above the rows, only the header is written.
    for row in rows:
        n_kept += _count_lines(dialect.separator.join(row[: len(table.names)]), dialect.separator)
        yield row
    content = open_prefix(table.source.path, dialect.end, converted=dialect.converted)
    with io.TextIOWrapper(content, dialect.encoding, errors="replace") as file:
        n_lost = sum(_count_lines(line, dialect.separator) for line in file) - n_kept
    if n_lost > 0:
        raise DataError(
            f"{table.source.label} was not overwritten, because it would lose "
            f"{plural(n_lost, 'line')} without a prediction, such as damaged rows, comments or totals.",
            OTHER_OUTPUT_ADVICE,
        )


def _count_lines(text: str, separator: str) -> int:
    """Count the lines that hold more than empty cells."""
    return sum(1 for line in text.splitlines() if line.strip(f'{separator}" \t'))
