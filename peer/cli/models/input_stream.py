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
from itertools import chain
from pathlib import Path
from queue import Empty, Queue
from threading import Thread
from typing import Final, NamedTuple, Protocol

import click

from ...client.output_files import OutputWriter
from ...learning.errors import DataError
from ...tabular.io.delimited.tokenizer import NO_GAP, Gap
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

MAX_HEADING_LINES: Final = 4
"""Number of first lines that wait for a row with a value, because they may hold units. Data loggers
write up to four lines above their readings.
"""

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


class PredictSource(Protocol):
    """`predict_table` with all arguments but the source and its gap."""

    def __call__(self, source: str, /, *, gap: Gap) -> PredictedTable: ...


Predict = Callable[[bytes, Gap], PredictedTable]
"""A function that predicts the rows of a file, given its content. It raises DataError."""

SkipLine = Callable[[int, DataError], None]


class _Context(NamedTuple):
    """The first lines of a stream, and their predictions."""

    lines: list[bytes]
    table: PredictedTable


def answer_standard_input(
    out: CommandOutput, predict_source: PredictSource, sheet: str | None
) -> None:
    """Write the predictions for standard input to standard output.

    A line that cannot be read is reported and skipped, so that it does not end a long stream.
    DataError is then raised at the end.
    """
    n_skipped = 0

    def skip_line(line: int, error: DataError) -> None:
        nonlocal n_skipped
        n_skipped += 1
        click.echo(escape_unprintable(f"Line {line} was skipped. {error.sentence}"), err=True)

    def predict(content: bytes, gap: Gap) -> PredictedTable:
        path.write_bytes(content)
        table = predict_source(join_sheet_source(str(path), sheet), gap=gap)
        # A batch must fail before any of it is written. As JSON, its rows take little memory.
        encoded = list(map(json.dumps, table.rows))
        return table._replace(rows=map(json.loads, encoded))

    with tempfile.TemporaryDirectory(prefix="chinwag-") as folder:
        path = Path(folder) / "standard input"
        n_refused, remedy = _write_batches(out, predict_stream(predict, skip_line))
    if n_skipped or n_refused:
        lines = plural(n_skipped + n_refused, "line")
        raise DataError(f"{lines} of the input got no prediction.", remedy)


def write_rows(
    out: CommandOutput,
    target: str,
    header: Sequence[str],
    rows: Iterable[Sequence[str]],
    style: OutputFormat,
    *,
    origins: Sequence[str | None] = (),
    is_in_place: bool = False,
) -> int:
    """Write rows to a file or to standard output ("-"), there as JSON lines with --json. Return
    their number. `origins` are the files from which they come.
    """
    if target != "-":
        writer = OutputWriter(out.home, is_in_place=is_in_place, origins=origins)
        with writer.open(Path(target)) as file:
            return write_table(file, target, header, rows, style)
    if not out.is_json:
        return print_table(header, rows, style)
    count = 0
    for row in rows:
        click.echo(json.dumps(dict(zip(header, row, strict=True))))
        count += 1
    return count


def _write_batches(out: CommandOutput, tables: Iterator[PredictedTable]) -> tuple[int, str | None]:
    """Write batches under the header of the first. Return the number of refused rows, and the
    remedy for the last of them.
    """
    n_refused = 0
    remedy = None
    first = next(tables)
    for table in chain([first], tables):
        for note in table.notes:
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
        n_refused += len(table.tally.refused.lines)
        if table.tally.refused.error is not None:
            remedy = table.tally.refused.error.next
    return n_refused, remedy


def _append_csv(rows: Iterable[list[str]], style: OutputFormat) -> None:
    text = io.StringIO()
    csv.writer(text, delimiter=style.separator, lineterminator="\n").writerows(rows)
    sys.stdout.buffer.write(
        text.getvalue().encode(style.encoding.removesuffix("-sig"), errors="replace")
    )


def predict_stream(predict: Predict, on_error: SkipLine) -> Iterator[PredictedTable]:
    """Yield the predictions for standard input in batches. After the first one, a line that cannot
    be read goes to `on_error`.
    """
    context = None
    waiting = b""
    n_lines = 0
    for batch, is_last in read_batches():
        if context is not None:
            lines = batch.splitlines(keepends=True)
            yield from _predict_lines(predict, context, lines, n_lines, on_error)
            n_lines += len(lines)
            continue
        waiting += batch
        try:
            first = predict(waiting, NO_GAP)
        except DataError as error:
            if (
                is_last
                or isinstance(error, ColumnMismatch)
                or waiting.count(b"\n") > MAX_PREAMBLE_LINES
            ):
                raise
            continue  # There may be only a header so far.
        n_lines = len(waiting.splitlines())
        if is_last or first.tally.has_values or n_lines > MAX_HEADING_LINES:
            yield first
            context = None if is_last else _select_context(predict, waiting)


def _select_context(predict: Predict, content: bytes) -> _Context:
    """Return the first lines, up to one that was answered. A damaged line or an open quotation mark
    at their end would affect every later batch.
    """
    head = _cut_lines(b"".join(content.splitlines(keepends=True)[:CONTEXT_LINES])) or content
    lines = head.splitlines(keepends=True)[: predict(head, NO_GAP).tally.last_line]
    return _Context(lines, predict(b"".join(lines), NO_GAP))


def _predict_lines(
    predict: Predict, context: _Context, lines: list[bytes], n_before: int, on_error: SkipLine
) -> Iterator[PredictedTable]:
    """Predict the lines that follow the first `n_before` of the stream."""
    if not any(map(bytes.strip, lines)):
        return
    gap = Gap(context.table.tally.last_line, n_before - len(context.lines))
    try:
        table = predict(b"".join([*context.lines, *lines]), gap)
    except DataError as error:
        if len(lines) == 1:
            on_error(n_before + 1, error)
            return
        middle = len(lines) // 2
        yield from _predict_lines(predict, context, lines[:middle], n_before, on_error)
        yield from _predict_lines(predict, context, lines[middle:], n_before + middle, on_error)
        return
    yield table._replace(notes=[note for note in table.notes if note not in context.table.notes])


def read_batches() -> Iterator[tuple[bytes, bool]]:
    """Yield the complete lines that have arrived on standard input, and whether they are the
    last.
    """
    try:
        descriptor = sys.stdin.fileno()
    except OSError, ValueError:  # A caller has replaced it with a stream in memory.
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
        lines = b"" if is_whole_file else _cut_ready_lines(bytes(pending))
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


def _cut_ready_lines(content: bytes) -> bytes:
    """Return the lines that can be answered now. An open quoted cell holds its lines back, unless
    they look like rows. A stray quotation mark would otherwise stop the stream for good.
    """
    closed = _cut_lines(content)
    end = content.rfind(b"\n") + 1
    held = content[len(closed) : end].splitlines()
    counts = {max(map(line.count, b",;\t")) for line in held[-2:]}
    is_table = len(held) > 2 and len(counts) == 1 and 0 not in counts
    return content[:end] if is_table else closed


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
