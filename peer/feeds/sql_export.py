"""The child process that copies the result of one SQL query to a CSV file.

A separate process keeps SQLAlchemy and the drivers out of the daemon's memory, and can be killed whatever a driver is waiting for. It reads
an `ExportRequest` from standard input, because other users can see command lines, and writes one `ExportReport` per line. It exits when
standard input closes.
"""

from __future__ import annotations

import csv
import io
import json
import os
import re
import sys
import threading
from collections.abc import Callable, Sequence
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Final, NoReturn
from urllib.parse import quote

import msgspec
import sqlalchemy
from sqlalchemy.engine import URL, Connection

from ..home.atomic_files import sync_file
from .sql_feed import ExportReport, ExportRequest
from .storage import SqlSettings

BATCH_ROWS: Final = 2000
"""Rows that are fetched at once. With cells of 10 kB, they take 20 MB per column."""

CONNECT_TIMEOUT_S: Final = 15

MAX_REASON_CHARS: Final = 300

DEFAULT_DRIVERS: Final = {"postgresql": "postgresql+psycopg", "mysql": "mysql+pymysql", "mariadb": "mariadb+pymysql"}
"""The drivers of the extra `sql`, for URLs that name none."""

NUMBER_TYPES: Final = frozenset({int, float, Decimal, timedelta})

CONVERTERS: Final[dict[type, Callable[[Any], object]]] = {
    bool: lambda value: "true" if value else "false",
    Decimal: lambda value: format(value, "f"),
    timedelta: timedelta.total_seconds,
    bytes: lambda value: value[0] if len(value) == 1 else f"0x{value.hex()}",  # MySQL returns BIT(1) as one byte.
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


class ExportFailed(Exception):
    """The export cannot be completed. `kind` is a key of `sql_feed.FAILURES`."""

    def __init__(self, kind: str, reason: str) -> None:
        self.kind = kind
        self.reason = reason


def main() -> NoReturn:
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=ExportRequest)
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    connection = None
    try:
        connection = _connect(request.settings)
        _send(ExportReport())
        _finish(_export(connection, request))
    except ExportFailed as failure:
        _finish(ExportReport(failure=failure.kind, reason=failure.reason))
    except Exception as error:  # Each driver has its own exceptions, and SQLAlchemy does not wrap them all.
        _finish(_describe_error(error, request.settings, is_connected=connection is not None))


def _finish(report: ExportReport) -> NoReturn:
    """Send the outcome and exit without cleaning up, because a streaming cursor that is closed or freed first reads all its rows.

    The server rolls back when the socket closes.
    """
    _send(report)
    os._exit(0)


def _exit_with_parent() -> None:
    while os.read(0, 4096):
        pass
    os._exit(1)


def _send(report: ExportReport) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(report) + b"\n")
    sys.stdout.buffer.flush()


def _connect(settings: SqlSettings) -> Connection:
    """Open a connection that cannot write, and on which the server ends a statement that takes too long."""
    url = _build_url(settings)
    backend = url.get_backend_name()
    if backend == "sqlite" and not Path(url.database or "").is_file():  # SQLite would create the file.
        raise ExportFailed("connect", f"there is no file {url.database}")
    has_timeout_option = url.get_driver_name() in ("psycopg", "psycopg2", "pymysql", "mysqldb")
    arguments = {"connect_timeout": CONNECT_TIMEOUT_S} if has_timeout_option else {}
    connection = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, connect_args=arguments).connect()
    for statement in _list_session_statements(connection, settings.timeout_s):
        connection.exec_driver_sql(statement)
    return connection


def _build_url(settings: SqlSettings) -> URL:
    url = sqlalchemy.make_url(settings.url)
    return url.set(drivername=DEFAULT_DRIVERS.get(url.drivername, url.drivername), password=settings.password)


def _list_session_statements(connection: Connection, timeout_s: int) -> list[str]:
    dialect = connection.dialect
    if dialect.name == "postgresql":
        return ["SET TRANSACTION READ ONLY", f"SET LOCAL statement_timeout = {timeout_s * 1000}"]
    if dialect.name in ("mysql", "mariadb"):
        is_mariadb = getattr(dialect, "is_mariadb", False)
        limit = f"max_statement_time = {timeout_s}" if is_mariadb else f"max_execution_time = {timeout_s * 1000}"
        return ["SET SESSION TRANSACTION READ ONLY", f"SET SESSION {limit}", "START TRANSACTION READ ONLY"]
    if dialect.name == "sqlite":
        return ["PRAGMA query_only = ON"]
    if dialect.name == "oracle":
        return ["SET TRANSACTION READ ONLY"]
    return []  # The transaction is still never committed.


def _build_query(connection: Connection, settings: SqlSettings) -> str:
    if settings.table is None:
        assert settings.query is not None
        return settings.query
    schema, _, name = settings.table.rpartition(".")
    inspector = sqlalchemy.inspect(connection)
    if not inspector.has_table(name, schema or None):
        known = sorted([*inspector.get_table_names(schema or None), *inspector.get_view_names(schema or None)])
        raise ExportFailed("query", f"there is no table or view {settings.table}; there are {', '.join(known) or 'none'}")
    # A fixed order makes an unchanged table give the same file.
    keys = inspector.get_pk_constraint(name, schema or None)["constrained_columns"]
    table = sqlalchemy.table(name, schema=schema or None)
    query = sqlalchemy.select(sqlalchemy.text("*")).select_from(table).order_by(*map(sqlalchemy.column, keys))
    return str(query.compile(connection))


def _export(connection: Connection, request: ExportRequest) -> ExportReport:
    query = _build_query(connection, request.settings)
    # Without parameters, the driver leaves the percent signs and colons of the query alone.
    result = connection.execution_options(stream_results=True, no_parameters=True).exec_driver_sql(query)
    names = list(result.keys())
    repeated = [name for name in names if names.count(name) > 1]
    if repeated:
        raise ExportFailed("query", f"it returns two columns named {repeated[0]}; rename one with AS")
    columns = request.columns or names
    missing = [name for name in columns if name not in names]
    if missing:
        raise ExportFailed("columns", f"the result lacks {', '.join(missing)}")
    positions = [names.index(name) for name in columns]
    types: list[set[type]] = [set() for _ in columns]
    rows = 0
    with open(request.path, "wb") as file:
        file.write(_format_lines([columns]))
        while batch := result.fetchmany(BATCH_ROWS):
            cells = list(zip(*batch, strict=True))
            converted = [_convert_column(cells[position], seen) for position, seen in zip(positions, types, strict=True)]
            file.write(_format_lines(list(zip(*converted, strict=True))))
            rows += len(batch)
            if file.tell() > request.max_bytes:
                raise ExportFailed("size", f"it exceeds {request.max_bytes // 2**20} MiB after {rows:,} rows")
            _send(ExportReport(rows=rows))
        file.flush()
        sync_file(file.fileno())
    return ExportReport(
        rows=rows,
        is_complete=True,
        columns=columns,
        numeric_columns=[name for name, seen in zip(columns, types, strict=True) if seen & NUMBER_TYPES],
        text_columns=[name for name, seen in zip(columns, types, strict=True) if seen and not seen & NUMBER_TYPES],
        new_columns=[name for name in names if name not in columns],
    )


def _convert_column(values: Sequence[Any], seen: set[type]) -> Sequence[Any]:
    """Prepare a column's values for the CSV writer, and add their types to `seen`."""
    types = set(map(type, values)) - {type(None)}
    seen |= types
    if types.isdisjoint(CONVERTERS):
        return values
    return [CONVERTERS[type(value)](value) if type(value) in CONVERTERS else value for value in values]


def _format_lines(rows: Sequence[Sequence[Any]]) -> bytes:
    text = io.StringIO()
    csv.writer(text).writerows(rows)
    return text.getvalue().encode(errors="replace")


def _describe_error(error: Exception, settings: SqlSettings, *, is_connected: bool) -> ExportReport:
    """Classify an error, and reduce its message to the first line of what the driver said, without the password."""
    cause = getattr(error, "orig", None) or error
    message = str(cause.args[-1]) if cause.args else type(cause).__name__
    reason = message.strip().partition("\n")[0].rstrip(".")
    reason = reason.rpartition("FATAL:")[2].strip()  # psycopg puts the address before the server's message.
    kind = "query" if is_connected else "connect"
    for candidate, pattern in FAILURE_PATTERNS.items():
        if re.search(pattern, message, re.IGNORECASE):
            kind = candidate
            break
    if isinstance(error, ImportError | sqlalchemy.exc.NoSuchModuleError):
        kind = "driver"
    elif getattr(error, "connection_invalidated", False):
        kind = "lost"
    elif isinstance(error, OSError) and is_connected:
        kind = "disk"
    if settings.password:
        reason = reason.replace(settings.password, "***").replace(quote(settings.password, safe=""), "***")
    return ExportReport(failure=kind, reason=reason[:MAX_REASON_CHARS])


if __name__ == "__main__":
    main()
