"""A feed that copies a table or the result of a query from an SQL database at regular intervals.

A child process (`sql_export.py`) streams the result. It changes the table only if the result is
complete and still has the table's columns, so the last good table stays in use whatever goes wrong.
This module does not import SQLAlchemy.
"""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib.util import find_spec
from typing import Final

import msgspec

from ..home.atomic_files import TEMPORARY_SUFFIX
from ..text.errors import ControlError, Exit
from ..text.install_advice import format_install_command
from .storage import Feed, FeedState, SqlSettings

MAX_TABLE_BYTES: Final = 256 * 2**20
"""The size of the largest file that the table reader accepts."""

START_S: Final = 60.0
"""Seconds that the child process gets to start and to connect. The drivers that have a limit of
their own give up sooner.
"""

GRACE_S: Final = 2.0
"""Seconds beyond the query's time limit after which the child process is ended, if the server has
not stopped the query itself.
"""

RETRY_S: Final = 300.0
"""Seconds after which a failed update is tried again, unless the feed's interval is shorter."""

POLL_S: Final = 5.0

STATE_INTERVAL_S: Final = 86_400
"""Seconds between writes of a state that has only newer times. The state is also written when the
feed stops.
"""

MAX_REPORT_BYTES: Final = 2**22
"""Limit on one line from the child process, which lists the names of up to several thousand
columns.
"""

SQL_PACKAGES: Final = ("sqlalchemy", "psycopg[binary]", "pymysql")
"""The packages of the `sql` extra."""

FAILURES: Final = {
    "driver": (
        "The database driver is missing",
        "for PostgreSQL and MariaDB; otherwise install the driver",
    ),
    "connect": (
        "The database cannot be reached",
        "check the address and that the database is running",
    ),
    "tls": (
        "No secure connection can be made",
        "check that the server offers TLS for this host name, and give its authority with --ca",
    ),
    "login": (
        "The database refuses this user and password",
        "check the user name, the password and the user's privileges",
    ),
    "lost": ("The connection to the database was lost", "check the network and the database's log"),
    "timeout": ("The query took too long", "select fewer rows, or allow more time with --timeout"),
    "size": ("The result is too large", "select fewer rows or columns with --query"),
    "write": ("A feed may only read", "use a SELECT statement that changes nothing"),
    "query": ("The query failed", "check the table or the query, and the user's privileges"),
    "columns": ("The columns have changed", "restore them in the database"),
    "other": (
        "The result lacks most columns of the dataset, so it is another table",
        "choose another --name, without --replace",
    ),
    "empty": ("The result has no rows", "check the table or the query"),
    "disk": (
        "The table cannot be written",
        "free some disk space, and close programs that have the file open",
    ),
    "crash": (
        "The process that reads the database ended unexpectedly",
        "check that the device has enough memory",
    ),
}
"""The problem and the advice for each kind of failure."""

REFRESH_OPTIONS: Final = {"login": "--new-password", "columns": "--new-columns"}
"""The option of `chinwag data refresh` that repairs a kind of failure."""

QUERY_START: Final = re.compile(
    r"(\s|--[^\n]*\n|/\*.*?\*/|\()*+(select|with|values|table)\b", re.IGNORECASE | re.DOTALL
)

QUOTED_OR_COMMENT: Final = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/""", re.DOTALL)


class ExportRequest(msgspec.Struct, frozen=True):
    """The job of the child process: to write `columns`, or all if it is empty, to the file `table`.

    The result must still have numbers in `numeric_columns`, and at least half of the
    `replaced_columns`.
    """

    settings: SqlSettings
    table: str
    temporary: str
    columns: list[str]
    numeric_columns: list[str]
    replaced_columns: list[str]
    max_bytes: int


class ExportReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """The progress or the outcome of an export. `failure` is a key of FAILURES, and `new_columns`
    were not written.
    """

    rows: int = 0
    is_complete: bool = False
    failure: str | None = None
    reason: str = ""
    columns: list[str] = []
    numeric_columns: list[str] = []
    text_columns: list[str] = []
    new_columns: list[str] = []


class UpdateFailed(ControlError):
    """An update has failed and left the table as it was. `name` is that of the dataset, or empty if
    the feed is still being added.
    """

    def __init__(self, kind: str, reason: str, name: str) -> None:
        problem, advice = FAILURES[kind]
        if kind == "driver":
            advice = f"{format_install_command(*SQL_PACKAGES)}   {advice}"
        if name and kind in REFRESH_OPTIONS:
            advice = shlex.join(["chinwag", "data", "refresh", name, REFRESH_OPTIONS[kind]])
        super().__init__(f"{problem}: {reason}." if reason else f"{problem}.", advice, Exit.FAILED)
        self.kind = kind


def normalize_query(query: str) -> str:
    """Return a query without its final semicolon. Raises ControlError unless it is a single
    statement that selects rows.
    """
    code = QUOTED_OR_COMMENT.sub(lambda match: " " * len(match[0]), query)
    statement, _, rest = code.partition(";")
    if not QUERY_START.match(query) or rest.replace(";", "").strip():
        raise ControlError(
            "The query must be a single SELECT statement.",
            "a feed only reads; it never changes the database",
            Exit.USAGE,
        )
    return query[: len(statement)].strip()


async def update_table(
    feed: Feed,
    settings: SqlSettings,
    previous: FeedState,
    name: str,
    on_progress: Callable[[int], None] = lambda rows: None,
    *,
    replaced_columns: Sequence[str] = (),
) -> FeedState:
    """Copy the current result to the feed's table, and return the new state. Raises UpdateFailed.

    The table keeps the columns of the `previous` state. If that has none, it gets all columns of
    the result, which must then include at least half of the `replaced_columns`.
    """
    _delete_stale_files(feed, settings)
    temporary = feed.folder / f"{secrets.token_hex(4)}{TEMPORARY_SUFFIX}"
    request = ExportRequest(
        settings,
        str(feed.table),
        str(temporary),
        previous.columns,
        previous.numeric_columns,
        list(replaced_columns),
        MAX_TABLE_BYTES,
    )
    try:
        report = await _run_export(request, on_progress)
        if report.failure is not None:
            raise UpdateFailed(report.failure, report.reason, name)
    except OSError as error:
        raise UpdateFailed("disk", error.strerror or str(error), name) from None
    finally:
        with suppress(OSError):
            temporary.unlink()
    now = time.time()
    numeric = [
        column
        for column in report.columns
        if column in (*previous.numeric_columns, *report.numeric_columns)
    ]
    state = FeedState(
        rows=report.rows,
        columns=report.columns,
        numeric_columns=numeric,
        updated_at=now,
        attempted_at=now,
    )
    if report.new_columns:
        # Standing consent may cover every column of a dataset, so only the owner adds one.
        command = shlex.join(["chinwag", "data", "refresh", name, "--new-columns"])
        state.warning = f"The result has new columns, which are not copied: {', '.join(report.new_columns)}. To add them: {command}"
    return state


def _delete_stale_files(feed: Feed, settings: SqlSettings) -> None:
    """Delete the partial results that a crash has left. Newer ones may belong to a command that is
    updating the feed too.
    """
    for path in feed.folder.glob(f"*{TEMPORARY_SUFFIX}"):
        with suppress(OSError):
            if time.time() - path.stat().st_mtime > settings.timeout_s + START_S:
                path.unlink()


async def _run_export(request: ExportRequest, on_progress: Callable[[int], None]) -> ExportReport:
    if find_spec("sqlalchemy") is None:
        return ExportReport(failure="driver", reason="SQLAlchemy is not installed")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "peer.feeds.sql_export"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,  # A driver's traceback could show the password.
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        limit=MAX_REPORT_BYTES,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    is_connected = False
    try:
        process.stdin.write(msgspec.json.encode(request) + b"\n")
        async with asyncio.timeout(START_S) as limit:
            async for line in process.stdout:
                report = msgspec.json.decode(line, type=ExportReport)
                if report.is_complete or report.failure is not None:
                    return report
                if is_connected:
                    on_progress(report.rows)
                else:  # The first report says that the query starts.
                    is_connected = True
                    limit.reschedule(
                        asyncio.get_running_loop().time() + request.settings.timeout_s + GRACE_S
                    )
    except TimeoutError:
        if not is_connected:
            return ExportReport(failure="connect", reason="no answer in time")
        return ExportReport(
            failure="timeout", reason=f"it was stopped after {request.settings.timeout_s:,} seconds"
        )
    except msgspec.DecodeError:
        return ExportReport(failure="crash")
    finally:
        # The child ends itself when its input closes. Only one that is stuck in a driver must be
        # killed.
        process.stdin.close()
        try:
            await asyncio.wait_for(process.communicate(), 1.0)
        except TimeoutError:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    return ExportReport(failure="crash")


class SqlFeed:
    """Updates the table of one feed on schedule until its `run` is cancelled. `name` is that of its
    dataset.
    """

    def __init__(self, feed: Feed, settings: SqlSettings, name: str) -> None:
        self.name = name
        self.settings = settings
        self.state = feed.load_state()
        self._feed = feed
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Update the table whenever that is due."""
        stored = self._feed.load_state()
        try:
            while True:
                if (current := self._feed.load_state()) != stored:
                    # `chinwag data refresh` has run.
                    stored = current
                    self.state = msgspec.structs.replace(current)
                if self.is_due(time.time()):
                    async with self._lock:
                        await self.update()
                    stored = self._feed.load_state()
                await asyncio.sleep(POLL_S)
        finally:
            if stored != self.state and stored == self._feed.load_state():
                self._feed.save_state(self.state)

    async def catch_up(self) -> None:
        async with self._lock:
            if self.state.error is None:  # Further failed logins could lock the account.
                await self.update()

    def is_due(self, now: float) -> bool:
        """Return True if the next update should start."""
        attempted_at = self.state.attempted_at
        if attempted_at is None or attempted_at > now:  # The clock may have been set back.
            return True
        if self.state.error is None:
            return now - attempted_at >= self.settings.every_s or not self._feed.table.exists()
        return now - attempted_at >= self._choose_retry_interval_s()

    def _choose_retry_interval_s(self) -> float:
        """Retry soon only if that is harmless. Failed logins can lock the account, and a query that
        was too much stays so.
        """
        is_transient = (self.state.error or "").startswith(
            tuple(FAILURES[kind][0] for kind in ("connect", "tls", "lost", "empty", "disk"))
        )
        return min(RETRY_S, self.settings.every_s) if is_transient else self.settings.every_s

    async def update(self) -> None:
        """Update the table once, and record the outcome."""
        try:
            self.state = await update_table(self._feed, self.settings, self.state, self.name)
        except UpdateFailed as failure:
            self.state.attempted_at = time.time()
            self.state.record_failure(failure.sentence, failure.next, self.state.attempted_at)
        if self._is_worth_saving():
            await asyncio.to_thread(self._feed.save_state, self.state)

    def _is_worth_saving(self) -> bool:
        stored = self._feed.load_state()
        is_recent = abs(time.time() - (stored.attempted_at or 0.0)) < STATE_INTERVAL_S
        stored.attempted_at = self.state.attempted_at
        stored.updated_at = self.state.updated_at
        return stored != self.state or not is_recent
