"""The child process that copies the result of one SQL query to a CSV file.

A separate process keeps SQLAlchemy and the drivers out of the daemon's memory, and can be killed
whatever a driver is waiting for. It reads an `ExportRequest` from standard input, because other
users can see command lines, and writes one `ExportReport` per line. It exits when standard input
closes.
"""

from __future__ import annotations

import json
import os
import re
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Final, NoReturn
from urllib.parse import quote

import msgspec
import sqlalchemy
from sqlalchemy.engine import Connection

from .sql_addresses import list_secrets
from .sql_connection import ExportFailed, TimeText, connect
from .sql_feed import ExportReport, ExportRequest
from .storage import SqlSettings
from .table_update import TableUpdate, format_lines

MAX_BATCH_ROWS: Final = 500
BATCH_BYTES: Final = 2**21
"""Limits on what is fetched at once. Batches start with one row and double, so that wide rows are
noticed before they fill the memory.
"""

MAX_REASON_CHARS: Final = 300

NUMBER_TYPES: Final = frozenset({int, float, Decimal, timedelta})

EXIT_LOCK: Final = threading.Lock()
"""Keeps one thread from exiting while the other is still deleting files."""


def _convert_bytes(value: bytes) -> object:
    """Return the text in a binary column. Other content becomes a number if it is a flag of one
    byte, and otherwise hexadecimal.
    """
    with suppress(UnicodeDecodeError):
        text = value.rstrip(b"\0").decode()  # BINARY columns are padded with zeros.
        if text.isprintable() and (text or not value):
            return text
    if len(value) == 1:
        return value[0]
    return f"0x{value.hex()}"


CONVERTERS: Final[dict[type, Callable[[Any], object]]] = {
    bool: lambda value: "true" if value else "false",
    Decimal: lambda value: format(value, "f"),
    timedelta: timedelta.total_seconds,
    bytes: _convert_bytes,
    memoryview: lambda value: f"0x{value.hex()}",
    dict: lambda value: json.dumps(value, default=str),
    list: lambda value: json.dumps(value, default=str),
}
"""Conversions for the types whose `str` the table reader would not understand."""

FAILURE_PATTERNS: Final = {
    "login": r"authentication failed|access denied for user|no password supplied|login failed",
    "timeout": r"statement timeout|max_statement_time|maximum statement execution time",
    "write": r"read.?only|must not contain data-modifying",
    "lost": r"lost connection|gone away|closed the connection|terminating connection|connection was killed|connection is (lost|closed)",
}
"""Patterns that recognize each kind of failure in a driver's message."""


def main() -> NoReturn:
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=ExportRequest)
    cleanup = ExitStack()
    threading.Thread(target=_exit_with_parent, args=(cleanup,), daemon=True).start()
    connection = None
    try:
        connection = connect(request.settings, cleanup)
        _send(ExportReport())
        update = TableUpdate(Path(request.table), Path(request.temporary))
        cleanup.callback(update.close)
        report = _export(connection, request, update)
        _check_result(report, request)
        update.commit()
        _finish(report, cleanup)
    except ExportFailed as failure:
        _finish(ExportReport(failure=failure.kind, reason=failure.reason), cleanup)
    except Exception as error:
        # Each driver has its own exceptions, and SQLAlchemy does not wrap them all.
        _finish(
            _describe_error(error, request.settings, is_connected=connection is not None), cleanup
        )


def _finish(report: ExportReport | None, cleanup: ExitStack) -> NoReturn:
    """Delete the temporary files, send the outcome, if any, and exit.

    The cursor stays open, because a streaming cursor that is closed or freed first reads all its
    rows. The server rolls back when the socket closes.
    """
    with EXIT_LOCK:
        with suppress(OSError):
            cleanup.close()
        if report is not None:
            with suppress(OSError):
                _send(report)
        os._exit(0)


def _exit_with_parent(cleanup: ExitStack) -> None:
    while os.read(0, 4096):
        pass
    _finish(None, cleanup)


def _send(report: ExportReport) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(report) + b"\n")
    sys.stdout.buffer.flush()


def _build_query(connection: Connection, settings: SqlSettings) -> str:
    if settings.table is None:
        assert settings.query is not None
        return settings.query
    schema, _, name = settings.table.rpartition(".")
    inspector = sqlalchemy.inspect(connection)
    if not inspector.has_table(name, schema or None):
        known = sorted(
            [*inspector.get_table_names(schema or None), *inspector.get_view_names(schema or None)]
        )
        raise ExportFailed(
            "query",
            f"there is no table or view {settings.table}; there are {', '.join(known) or 'none'}",
        )
    # A fixed order makes an unchanged table give the same file.
    keys = inspector.get_pk_constraint(name, schema or None)["constrained_columns"]
    table = sqlalchemy.table(name, schema=schema or None)
    query = (
        sqlalchemy.select(sqlalchemy.text("*"))
        .select_from(table)
        .order_by(*map(sqlalchemy.column, keys))
    )
    return str(query.compile(connection))


def _export(connection: Connection, request: ExportRequest, update: TableUpdate) -> ExportReport:
    query = _build_query(connection, request.settings)
    # Without parameters, the driver leaves the percent signs and colons of the query alone.
    result = connection.execution_options(stream_results=True, no_parameters=True).exec_driver_sql(
        query
    )
    names = list(result.keys())
    repeated = [name for name in names if names.count(name) > 1]
    if repeated:
        raise ExportFailed(
            "query", f"it returns two columns named {repeated[0]}; rename one with AS"
        )
    columns = request.columns or names
    missing = [name for name in columns if name not in names]
    if missing:
        raise ExportFailed("columns", f"the result lacks {', '.join(missing)}")
    positions = [names.index(name) for name in columns]
    types: list[set[type]] = [set() for _ in columns]
    rows = 0
    batch_rows = 1
    update.write(format_lines([columns]))
    while batch := result.fetchmany(batch_rows):
        cells = list(zip(*batch, strict=True))
        converted = [
            _convert_column(cells[position], seen)
            for position, seen in zip(positions, types, strict=True)
        ]
        lines = format_lines(list(zip(*converted, strict=True)))
        update.write(lines)
        rows += len(batch)
        if update.size_bytes > request.max_bytes:
            raise ExportFailed(
                "size", f"it exceeds {request.max_bytes // 2**20} MiB after {rows:,} rows"
            )
        _send(ExportReport(rows=rows))
        fitting_rows = 1 + BATCH_BYTES * len(batch) // len(lines)
        batch_rows = min(2 * batch_rows, fitting_rows, MAX_BATCH_ROWS)
    return ExportReport(
        rows=rows,
        is_complete=True,
        columns=columns,
        numeric_columns=[
            name for name, seen in zip(columns, types, strict=True) if seen & NUMBER_TYPES
        ],
        text_columns=[
            name
            for name, seen in zip(columns, types, strict=True)
            if seen and not seen & NUMBER_TYPES
        ],
        new_columns=[name for name in names if name not in columns],
    )


def _check_result(report: ExportReport, request: ExportRequest) -> None:
    """Raise ExportFailed if a complete result must not replace the table."""
    if not report.rows:  # A warehouse often empties a table before it fills it again.
        raise ExportFailed("empty", "")
    retyped = [column for column in report.text_columns if column in request.numeric_columns]
    if retyped:
        raise ExportFailed("columns", f"there are no longer numbers in {', '.join(retyped)}")
    lost = set(request.replaced_columns) - set(report.columns)
    if 2 * len(lost) > len(request.replaced_columns):
        raise ExportFailed("other", "")


def _convert_column(values: Sequence[Any], seen: set[type]) -> Sequence[Any]:
    """Prepare a column's values for the CSV writer, and add their types to `seen`."""
    types = set(map(type, values)) - {type(None), TimeText}
    seen |= types
    if types.isdisjoint(CONVERTERS):
        return values
    return [
        CONVERTERS[type(value)](value) if type(value) in CONVERTERS else value for value in values
    ]


def _describe_error(error: Exception, settings: SqlSettings, *, is_connected: bool) -> ExportReport:
    """Classify an error, and reduce its message to the first line of what the driver said, without
    the password.
    """
    cause = getattr(error, "orig", None) or error
    message = str(cause.args[-1]) if cause.args else type(cause).__name__
    reason = message.strip().partition("\n")[0].rstrip(".")
    # psycopg puts the address before the server's message.
    reason = reason.rpartition("FATAL:")[2].strip()
    kind = "query" if is_connected else "connect"
    for candidate, pattern in FAILURE_PATTERNS.items():
        if re.search(pattern, message, re.IGNORECASE):
            kind = candidate
            break
    if kind == "connect" and re.search(r"\b(ssl|tls)|certificate", message, re.IGNORECASE):
        kind = "tls"
    if isinstance(error, ImportError | sqlalchemy.exc.NoSuchModuleError):
        kind = "driver"
    elif getattr(error, "connection_invalidated", False):
        kind = "lost"
    elif isinstance(error, OSError) and is_connected:
        kind = "disk"
    for secret in list_secrets(settings):
        reason = reason.replace(secret, "***").replace(quote(secret, safe=""), "***")
    return ExportReport(failure=kind, reason=reason[:MAX_REASON_CHARS])


if __name__ == "__main__":
    main()
