"""Readers for formats that declare their columns: JSON, SQLite, Parquet, SPSS, Stata and SAS."""

from __future__ import annotations

import codecs
import importlib
import io
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from datetime import date, timedelta
from functools import partial
from itertools import chain
from pathlib import Path, PurePath
from typing import Any, Final
from urllib.parse import quote

import numpy as np

from ....learning.errors import DataError
from ....text.install_advice import format_install_command
from ....text.user_messages import suggest_options
from ..source_spec import stat_source
from .conversion_to_csv import (
    ConvertedText,
    check_column_count,
    check_text_size,
    encode_rows,
    format_value,
)

BATCH_CELLS: Final = 1_000_000
"""Cells held as Python objects at a time, which take about 50 MB."""

MAX_VIEW_CPU_S: Final = 3.0
"""Processor time that a view may take to yield its rows, since it may never end."""

VIEW_CHECK_INSTRUCTIONS: Final = 100
"""SQLite instructions between two checks of that time. One instruction can take 0.1 s if it builds
a large value.
"""

MAX_SQLITE_VALUE_BYTES: Final = 64 * 1024 * 1024
"""Size of the largest value that a query may build."""

SIZE_SAMPLE_ROWS: Final = 256
"""Number of values per batch from which the width of a Parquet column of numbers or dates is
estimated.
"""

JSON_REMARK: Final = re.compile(rb"^[ \t]*(?://|```).*", re.MULTILINE)
"""Pattern for a line with a comment or a Markdown fence. A JSON string cannot span lines, so no
value is affected.
"""

STATA_PERIOD_MONTHS: Final = {"m": 1, "q": 3, "h": 6}
"""The length of Stata's monthly, quarterly and half-yearly periods, which count from January
1960.
"""


def read_json(name: str, content: bytes) -> ConvertedText:
    """Read JSON Lines or an array of objects. Nested keys are joined with dots, and damaged lines
    are skipped with a note.
    """
    if b"\n" not in content:
        content = content.replace(b"\r", b"\n")
    if content.lstrip().startswith((b"//", b"```")):
        content = JSON_REMARK.sub(b"", content)
    names: dict[str, None] = {}
    damaged, number = [], 0
    for number, record in enumerate(_iter_json_records(content), 1):
        if record is None:
            damaged.append(number)
        names.update(dict.fromkeys(record or ()))
        check_column_count(name, len(names))
    if not names or 2 * len(damaged) > number:
        if _is_too_deep(content):
            raise DataError(
                f"{name} holds JSON that is nested too deeply to be read.",
                "export it with at most a few hundred levels, or as CSV",
            )
        raise DataError(
            f"{name} holds JSON, but not a list of records.",
            "export it with one object per line, or as CSV",
        )
    notes: tuple[str, ...] = ()
    if damaged:
        notes = (
            f"Damaged lines of {name} were skipped: {len(damaged):,}, starting at line {damaged[0]}.",
        )
    rows = (map((record or {}).get, names) for record in _iter_json_records(content))
    return _convert(name, list(names), rows, notes=notes)


def _is_too_deep(content: bytes) -> bool:
    """Return True if the first value of a JSON file exceeds Python's limit on recursion."""
    text = content.decode("utf-8-sig", errors="replace").lstrip()
    try:
        first, _ = json.JSONDecoder().raw_decode(text)
        record = first[0] if first and isinstance(first, list) else first
        dict(_flatten({"record": record}))
    except (RecursionError, ValueError) as error:
        return isinstance(error, RecursionError)
    return False


def is_plain_json(content: bytes) -> bool:
    """Return True if the table that `read_json` makes holds everything in a JSON document."""
    content = content.removeprefix(codecs.BOM_UTF8)
    is_wrapped = _load_json_array(content) is not None and content.lstrip().startswith(b"{")
    return not is_wrapped and all(map(_is_plain_record, _iter_json_records(content)))


def _is_plain_record(record: dict[str, Any] | None) -> bool:
    if record is None:
        return False
    return all(format_value(value) == value for value in record.values() if isinstance(value, str))


def _iter_json_records(content: bytes) -> Iterator[dict[str, Any] | None]:
    """Yield one flat record per line or array element, or None if it is not a valid object."""
    array = _load_json_array(content)
    is_array = array is not None
    items: Iterable[Any] = io.BytesIO(content) if array is None else array
    for item in items:
        try:
            record = item if is_array else json.loads(item.strip().removesuffix(b",") or b"{}")
            yield dict(_flatten(record)) if isinstance(record, dict) else None
        except ValueError, RecursionError:
            yield None


def _load_json_array(content: bytes) -> list[Any] | None:
    """Return the list of records in a JSON document, or None if the content should be read as JSON
    Lines.

    The list may be nested in an object. The result is empty if there are several such lists or a
    top-level array is malformed.
    """
    if re.match(rb"\s*\{[^\n]*\}\r?\n\{", content):
        return None
    with suppress(ValueError, RecursionError):
        document = json.loads(content)
        if not isinstance(document, dict):
            return list(document)
        arrays = [
            value
            for _, value in _flatten(document)
            if isinstance(value, list) and len(value) > 1 and isinstance(value[0], dict)
        ]
        if arrays:
            return arrays[0] if len(arrays) == 1 else []
    return [] if content[:64].lstrip().startswith(b"[") else None


def _flatten(record: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in record.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def build_read_only_uri(path: PurePath) -> str:
    """Return the URI with which SQLite opens an absolute path for reading."""
    # The URI has no authority, because SQLite accepts the server of a Windows share only as part of
    # the path.
    text = path.as_posix()
    if not text.startswith("/"):
        text = f"/{text}"
    quoted = quote(os.fsencode(text), safe="/:")
    return f"file://{quoted}?mode=ro"


def read_sqlite(path: Path, part: str | None) -> ConvertedText:
    """Convert the SQLite table or view named `part` to delimited text. The name may be None if the
    database has only one.
    """
    import sqlite3

    try:
        with (
            locate_database(path) as readable,
            closing(
                sqlite3.connect(build_read_only_uri(readable.absolute()), uri=True)
            ) as database,
        ):
            database.text_factory = lambda text: text.decode(errors="replace")
            database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, MAX_SQLITE_VALUE_BYTES)
            database.execute("PRAGMA trusted_schema = OFF")
            query = "SELECT name, type FROM sqlite_master WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*'"
            types = dict(database.execute(query))
            table = choose_part(path.name, "table", list(types), part)
            if types[table] == "view":
                _check_view(database, path.name, table)
            cursor = database.execute(f"SELECT * FROM {_quote_name(table)}")
            return _convert(path.name, [column[0] for column in cursor.description], cursor, table)
    except (sqlite3.Error, UnicodeError) as error:
        raise DataError(
            f"{path.name} is a SQLite database that cannot be read: {error}.",
            "export the table as CSV",
        ) from None


@contextmanager
def locate_database(path: Path) -> Iterator[Path]:
    """Yield the path of a database, or of a private copy if reading it would create files beside
    it.

    That is the case for a database with a write-ahead log that no program has open. Its folder may
    be read-only.
    """
    with path.open("rb") as file:
        has_log = file.read(20)[18:] == b"\x02\x02"
    if not has_log or Path(f"{path}-shm").exists():
        yield path
        return
    with tempfile.TemporaryDirectory(prefix="chinwag-") as folder:
        stamp = stat_source(str(path))
        copy = shutil.copyfile(path, Path(folder) / "database")
        with suppress(FileNotFoundError):
            shutil.copyfile(f"{path}-wal", f"{copy}-wal")
        if stat_source(str(path)) != stamp:
            raise DataError(f"{path.name} changed while it was read.", "try again")
        yield copy


def _check_view(database: Any, file: str, view: str) -> None:
    """Raise DataError if a view is too large or too slow. SQLite measures it much faster than its
    rows could be converted.
    """
    import sqlite3

    names = [
        column[0]
        for column in database.execute(f"SELECT * FROM {_quote_name(view)} LIMIT 0").description
    ]
    lengths = ", ".join(f"count(*) + total(length({_quote_name(name)}))" for name in names)
    deadline_s = time.thread_time() + MAX_VIEW_CPU_S
    database.set_progress_handler(lambda: time.thread_time() > deadline_s, VIEW_CHECK_INSTRUCTIONS)
    try:
        sizes = database.execute(f"SELECT {lengths} FROM {_quote_name(view)}").fetchone()
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
            raise
        sentence = f"The view {view} of {file} cannot be read: it does not end within {MAX_VIEW_CPU_S:g} seconds."
        raise DataError(sentence, "store its rows in a table, or export them as CSV") from None
    database.set_progress_handler(None, 0)
    check_text_size(file, int(sum(sizes)))


def _quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def choose_part(file: str, kind: str, parts: Sequence[str], wanted: str | None) -> str:
    """Return the name of the database table or archive member to read: `wanted`, or the only one in
    `parts` if `wanted` is None.

    Otherwise, raise a DataError that lists the choices.
    """
    if not parts:
        raise DataError(f"{file} holds no {kind}.")
    if wanted in parts or (wanted is None and len(parts) == 1):
        return wanted or parts[0]
    problem = f"has several {kind}s:" if wanted is None else f"has no {kind} {wanted!r}; it has"
    raise DataError(
        f"{file} {problem} {', '.join(parts[:20])}{' …' if len(parts) > 20 else '.'}",
        suggest_options("choose one with --sheet NAME", "choose one of these", "sheet"),
    )


def read_parquet(path: Path) -> ConvertedText:
    """Read a Parquet file in batches."""
    arrow = _import_extra("pyarrow", path, "a Parquet file")
    parquet = _import_extra("pyarrow.parquet", path, "a Parquet file")

    def to_values(column: Any, name: str) -> Any:
        if arrow.types.is_dictionary(column.type):
            column = column.dictionary_decode()
        if column.type == arrow.float32():  # Widening directly would turn 0.1 into 0.10000000149.
            column = column.cast(arrow.string()).cast(arrow.float64())
        elif arrow.types.is_timestamp(column.type):  # Python's datetime has no nanoseconds.
            column = column.cast(arrow.timestamp("us", column.type.tz), safe=False)
        try:
            return column.to_pylist()
        except OverflowError:
            raise DataError(
                f"{name} in {path.name} has a date outside the years 1 to 9999.",
                "correct it, or leave out the column",
            ) from None

    try:
        metadata = parquet.read_metadata(path)
        # Repeated texts stay in their dictionaries until their total size is known.
        texts = [column.path for column in metadata.schema if column.physical_type == "BYTE_ARRAY"]
        with parquet.ParquetFile(path, read_dictionary=texts) as file:
            names = [
                name for name in file.schema_arrow.names if not name.startswith("__index_level_")
            ]
            check_column_count(path.name, len(names))
            _check_parquet_metadata(path.name, metadata)
            read_batches = partial(
                file.iter_batches,
                1 + BATCH_CELLS // (1 + len(names)),
                columns=names,
                use_threads=False,
            )
            size_bytes = 0
            for batch in read_batches():
                size_bytes += sum(_estimate_text_size(arrow, column) for column in batch.columns)
                check_text_size(path.name, size_bytes)
            rows = (
                row
                for batch in read_batches()
                for row in zip(*map(to_values, batch.columns, names, strict=True), strict=True)
            )
            return _convert(path.name, names, rows)
    except arrow.ArrowException, OSError, ValueError, OverflowError:
        raise DataError(
            f"{path.name} is a Parquet file that is damaged or encrypted.", "export it again"
        ) from None


def _check_parquet_metadata(name: str, metadata: Any) -> None:
    """Raise DataError if the declared number of values, or the size of the unpacked texts, already
    exceeds the limit.
    """
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    chunks = [group.column(k) for group in groups for k in range(group.num_columns)]
    check_text_size(name, sum(chunk.num_values for chunk in chunks))
    texts = [chunk for chunk in chunks if chunk.physical_type == "BYTE_ARRAY"]
    check_text_size(name, sum(chunk.total_uncompressed_size for chunk in texts) // 2)


def _estimate_text_size(arrow: Any, column: Any) -> int:
    """Estimate the bytes that an Arrow array takes as text, without converting it."""
    compute = importlib.import_module("pyarrow.compute")
    if arrow.types.is_struct(column.type):
        return sum(_estimate_text_size(arrow, field) for field in column.flatten())
    if arrow.types.is_list(column.type) or arrow.types.is_large_list(column.type):
        return _estimate_text_size(arrow, column.flatten())
    try:
        if arrow.types.is_dictionary(column.type):
            lengths = compute.binary_length(column.dictionary).take(column.indices)
            return len(column) + int(compute.sum(lengths).as_py() or 0)
        sample = column.take(
            np.linspace(0, len(column) - 1, min(len(column), SIZE_SAMPLE_ROWS)).astype(np.int64)
        )
        width = compute.sum(compute.binary_length(sample.cast(arrow.string()))).as_py() or 0
    except arrow.ArrowException:
        # The conversion checks the exact size of the types that Arrow cannot measure.
        return len(column)
    return int(len(column) * (1 + width / max(len(sample), 1)))


def read_statistics_file(path: Path, extension: str) -> ConvertedText:
    """Read an SPSS, Stata or SAS file. Declared missing values become empty cells, and labelled
    values keep their codes.
    """
    readstat = _import_extra("pyreadstat", path, "an SPSS, Stata or SAS file")
    read = getattr(readstat, f"read_{extension}")

    def iter_rows(batch_rows: int, metadata: Any) -> Iterator[tuple[Any, ...]]:
        offset, count = 0, batch_rows
        while count == batch_rows:
            batch = read(str(path), output_format="dict", row_offset=offset, row_limit=batch_rows)[
                0
            ]
            columns = [_restore_values(values, name, metadata) for name, values in batch.items()]
            yield from zip(*columns, strict=True)
            count = len(next(iter(columns), ()))
            offset += count

    try:
        metadata = read(str(path), output_format="dict", metadataonly=True)[1]
        names = metadata.column_names
        return _convert(path.name, names, iter_rows(1 + BATCH_CELLS // (1 + len(names)), metadata))
    except (readstat.ReadstatError, readstat.PyreadstatError, ValueError, OverflowError) as error:
        raise DataError(
            f"{path.name} is an SPSS, Stata or SAS file that cannot be read: {error}.",
            "export it again",
        ) from None


def _restore_values(values: Sequence[Any], name: str, metadata: Any) -> Sequence[Any]:
    """Convert Stata's periods to their first days, and single-precision numbers to the decimals
    that they were entered as.
    """
    period = re.match(r"%-?t([wmqh])", metadata.original_variable_types.get(name) or "")
    if period is not None:
        return [
            None if value is None or value != value else _find_period_start(period[1], int(value))
            for value in values
        ]
    if metadata.readstat_variable_types.get(name) == "float" and all(
        value is None or isinstance(value, float) for value in values
    ):
        return list(np.array(values, dtype=np.float32).astype(str).astype(np.float64).tolist())
    return values


def _find_period_start(kind: str, number: int) -> date:
    if kind == "w":  # Stata's years have exactly 52 weeks.
        years, weeks = divmod(number, 52)
        return date(1960 + years, 1, 1) + timedelta(weeks=weeks)
    years, months = divmod(number * STATA_PERIOD_MONTHS[kind], 12)
    return date(1960 + years, 1 + months, 1)


def _convert(
    name: str,
    names: Sequence[str],
    rows: Iterable[Iterable[Any]],
    part: str = "",
    notes: tuple[str, ...] = (),
) -> ConvertedText:
    check_column_count(name, len(names))
    return ConvertedText(
        encode_rows(name, chain([names], rows)), part, notes, "\t", has_schema=True
    )


def _import_extra(module: str, path: Path, kind: str) -> Any:
    try:
        return importlib.import_module(module)
    except ImportError:
        package = module.partition(".")[0]
        raise DataError(
            f"{path.name} is {kind}, which needs the package {package}.",
            format_install_command(package),
        ) from None
