"""Formatting of a table with its joint predictions appended, for the CLI and for downloads from the
web page.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ..tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ..tabular.io.source_spec import Source
from ..tabular.io.table import Table, process_table
from ..tabular.profiling.number_format_inference import infer_column_formats
from .table_loader import read_identifier_list


def append_predictions(
    source: str, join_on: str, result: Mapping[str, Any], target: str, form: str | None
) -> tuple[list[str], Iterator[list[str]], OutputFormat]:
    """Return the header, rows and output format of the table `source` with the `columns` and `rows`
    of `result` appended.

    `target` and `form` are as in `choose_output_format`. Raises DataError if the table cannot be
    read.
    """
    cells: Iterator[Sequence[str]]
    if (identifiers := read_identifier_list(source, join_on)) is not None:
        table = Table(Source.parse(source), (join_on,), (), False, None)
        cells = ([identifier] for identifier in identifiers)
    else:
        table = process_table(source, infer_column_formats)
        cells = (row for block in table.blocks() for row in zip(*block.columns, strict=True))
    style = choose_output_format(
        table, target, form, *{row[0] for row in result["rows"] if isinstance(row[0], str)}
    )
    added_names = [make_unique_name(name, table.names) for name in result["columns"]]
    header = [style.text(name) for name in (*table.names, *added_names)]
    rows = (
        [
            style.text(value) if isinstance(value, str) else style.number(repr(value))
            for value in (*given, *added)
        ]
        # A line of totals at the end has no prediction.
        for added, given in zip(result["rows"], cells, strict=False)
    )
    return header, rows, style
