"""Prediction for standard input as its lines arrive.

Input that ends without a pause is read as one file, so its formats are inferred from all of its
rows. Otherwise each batch of new lines is read behind the first lines of the input, which supply
the header and the formats.
"""

from __future__ import annotations

import csv
import io
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from pathlib import Path
from queue import Empty, Queue
from threading import Thread
from typing import Final

import click

from ...client.output_files import OutputWriter
from ...learning.errors import DataError
from ...tabular.io.file_validation import join_sheet_source
from ...tabular.io.output_format import OutputFormat, print_table, write_table
from ...tabular.mapping.column_mapping import ColumnMismatch
from ...terminal.output import CommandOutput
from ...text.formatting import escape_unprintable, plural
from ...worker.file_prediction import PredictedTable

PAUSE_S: Final = 0.25
"""Silence after which the first lines are answered. A program that writes a whole table rarely
pauses for longer.
"""

MAX_WAIT_S: Final = 2.0
"""Longest time for which the first lines wait, if the input never pauses."""

CONTEXT_LINES: Final = 200
"""Number of leading lines from which the formats of later ones are inferred."""

MAX_PREAMBLE_LINES: Final = 50
"""Number of lines after which an input that is still no table is an error."""

CHUNK_BYTES: Final = 65_536

WHOLE_FILE_STARTS: Final = (
    b"PK",
    b"\x1f\x8b",
    b"BZh",
    b"\xfd7zXZ",
    b"\x28\xb5\x2f\xfd",
    b"PAR1",
    b"\xd0\xcf",
    b"[",
    b"<",
)
"""The first bytes of formats that cannot be cut into lines: workbooks, archives, Parquet, JSON
arrays and markup.
"""


PredictSource = Callable[[str], PredictedTable]
"""`predict_table` with all arguments but the source."""

Predict = Callable[[bytes], PredictedTable]
"""A function that predicts the rows of a file, given its content. It raises DataError."""


def answer_standard_input(
    out: CommandOutput, predict_source: PredictSource, sheet: str | None
) -> None:
    """Write the predictions for standard input to standard output.

    A line that cannot be read is reported and skipped, so that it does not end a long stream.
    DataError is then raised at the end.
    """
    n_skipped = 0

    def skip_line(error: DataError) -> None:
        nonlocal n_skipped
        n_skipped += 1
        click.echo(escape_unprintable(f"A line was skipped. {error.sentence}"), err=True)

    def predict(content: bytes) -> PredictedTable:
        path.write_bytes(content)
        table = predict_source(join_sheet_source(str(path), sheet))
        # A batch must fail before any of it is written. As JSON, its rows take little memory.
        encoded = list(map(json.dumps, table.rows))
        return table._replace(rows=map(json.loads, encoded))

    with tempfile.TemporaryDirectory(prefix="chinwag-") as folder:
        path = Path(folder) / "standard input"
        _write_batches(out, predict_stream(predict, skip_line))
    if n_skipped:
        raise DataError(f"{plural(n_skipped, 'line')} of the input could not be read.")


def write_rows(
    out: CommandOutput,
    target: str,
    header: Sequence[str],
    rows: Iterable[Sequence[str]],
    style: OutputFormat,
    *,
    is_in_place: bool = False,
) -> int:
    """Write rows to a file or to standard output ("-"), there as JSON lines with --json. Return
    their number.
    """
    if target != "-":
        writer = OutputWriter(out.home, is_in_place=is_in_place)
        with writer.open(Path(target), is_private=True) as file:
            return write_table(file, target, header, rows, style)
    if not out.is_json:
        return print_table(header, rows, style)
    count = 0
    for row in rows:
        click.echo(json.dumps(dict(zip(header, row, strict=True))))
        count += 1
    return count


def _write_batches(out: CommandOutput, tables: Iterator[PredictedTable]) -> None:
    """Write batches under the header of the first, without repeating its notes."""
    first = next(tables)
    for table in chain([first], tables):
        for note in table.notes:
            if table is first or note not in first.notes:
                out.note(note)
        if table is first or out.is_json:
            write_rows(out, "-", table.header, table.rows, table.style)
        else:
            # The lines of JSON input may bring new keys, for which there is no column.
            cells = (dict(zip(table.header, row, strict=True)) for row in table.rows)
            _append_csv(
                ([row.get(name, "") for name in first.header] for row in cells), first.style
            )
        sys.stdout.flush()


def _append_csv(rows: Iterable[list[str]], style: OutputFormat) -> None:
    text = io.StringIO()
    csv.writer(text, delimiter=style.separator, lineterminator="\n").writerows(rows)
    sys.stdout.buffer.write(
        text.getvalue().encode(style.encoding.removesuffix("-sig"), errors="replace")
    )


def predict_stream(
    predict: Predict, on_error: Callable[[DataError], None]
) -> Iterator[PredictedTable]:
    """Yield the predictions for standard input in batches. After the first one, a line that cannot
    be read goes to `on_error`.
    """
    context = b""
    n_context_rows = 0
    waiting = b""
    for batch, is_last in read_batches():
        if context:
            yield from _predict_lines(predict, context, n_context_rows, batch, on_error)
            continue
        waiting += batch
        try:
            first = predict(waiting)
        except DataError as error:
            if (
                is_last
                or isinstance(error, ColumnMismatch)
                or waiting.count(b"\n") > MAX_PREAMBLE_LINES
            ):
                raise
            continue  # There may be only a header so far.
        yield first
        if not is_last:
            context = (
                _cut_lines(b"".join(waiting.splitlines(keepends=True)[:CONTEXT_LINES])) or waiting
            )
            n_context_rows = sum(1 for _ in predict(context).rows)


def _predict_lines(
    predict: Predict,
    context: bytes,
    n_context_rows: int,
    batch: bytes,
    on_error: Callable[[DataError], None],
) -> Iterator[PredictedTable]:
    if not batch.strip():
        return
    try:
        table = predict(context + batch)
    except DataError as error:
        lines = batch.splitlines(keepends=True)
        if len(lines) == 1:
            on_error(error)
            return
        for half in (lines[: len(lines) // 2], lines[len(lines) // 2 :]):
            yield from _predict_lines(predict, context, n_context_rows, b"".join(half), on_error)
        return
    yield PredictedTable(
        table.header, islice(table.rows, n_context_rows, None), table.style, table.notes
    )


def read_batches() -> Iterator[tuple[bytes, bool]]:
    """Yield the complete lines that have arrived on standard input, and whether they are the
    last.
    """
    try:
        descriptor = sys.stdin.fileno()
    except (OSError, ValueError):  # A caller has replaced it with a stream in memory.
        yield sys.stdin.buffer.read(), True
        return
    chunks: Queue[bytes] = Queue(maxsize=64)
    # Windows cannot wait for a pipe with a timeout, so a thread reads it.
    Thread(target=_copy_chunks, args=(descriptor, chunks), daemon=True).start()
    pending = bytearray()
    is_whole_file = None
    pause_s = PAUSE_S
    while _receive(chunks, pending, pause_s):
        if is_whole_file is None:
            is_whole_file = pending.startswith(WHOLE_FILE_STARTS) or b"\0" in pending[:CHUNK_BYTES]
        lines = b"" if is_whole_file else _cut_lines(bytes(pending))
        if lines:
            del pending[: len(lines)]
            pause_s = 0.0
            yield lines, False
    yield bytes(pending), True


def _copy_chunks(descriptor: int, chunks: Queue[bytes]) -> None:
    try:
        while chunk := os.read(descriptor, CHUNK_BYTES):
            chunks.put(chunk)
    finally:
        chunks.put(b"")


def _receive(chunks: Queue[bytes], pending: bytearray, pause_s: float) -> bool:
    """Wait for input, and append it to `pending` until it pauses. Return False at its end."""
    chunk = chunks.get()
    deadline = time.monotonic() + MAX_WAIT_S
    while chunk:
        pending += chunk
        if time.monotonic() > deadline:
            return True
        try:
            chunk = chunks.get(timeout=pause_s)
        except Empty:
            return True
    return False


def _cut_lines(content: bytes) -> bytes:
    """Return the complete lines at the start of `content`, without a last row whose quoted cell is
    still open.
    """
    lines = content[: content.rfind(b"\n") + 1]
    if lines.count(b'"') % 2 == 0:
        return lines
    quote = lines.rfind(b'"')
    # Any other quote is part of the text, as in 5" for inches.
    is_opening = quote == 0 or lines[quote - 1] in b",;\t\n"
    if not is_opening:
        return lines
    return lines[: lines.rfind(b"\n", 0, quote) + 1]
