"""The SQLite layer of the store: schema, writer lock, transactions and error translation.

`store.py` decides what is persisted. This module makes it portable and crash-safe.
"""

from __future__ import annotations

import errno
import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from .file_locks import LockBusy, acquire_file_lock
from .file_locks import connect as connect
from .migrations import apply_migrations

DATABASE: Final = "state.db"
LOCK: Final = "state.lock"

SCHEMA_VERSION: Final = 1
"""Schema version, stored as PRAGMA user_version. A database with a higher version is never
modified.
"""

APPLICATION_ID: Final = 0x43484E57
"""The PRAGMA application_id, "CHNW". A database with a different id is never modified."""

MAX_LOG_BYTES: Final = 16 * 1024 * 1024
"""Size to which the write-ahead log is truncated after a large transaction. SQLite normally
checkpoints it at 4 MiB.
"""

SCHEMA: Final = """
CREATE TABLE own (name TEXT PRIMARY KEY, value);
CREATE TABLE states (task BLOB, part TEXT, number INTEGER, starter BLOB, arrays BLOB, file TEXT, facts TEXT, PRIMARY KEY (task, part));
CREATE TABLE results (task BLOB, part TEXT, number INTEGER, starter BLOB, arrays BLOB, file TEXT, facts TEXT, PRIMARY KEY (task, part));
CREATE TABLE prepared (xid BLOB PRIMARY KEY, task BLOB, part TEXT, partner BLOB, number INTEGER, starter BLOB, arrays BLOB, file TEXT);
CREATE TABLE applied (partner BLOB, task BLOB, part TEXT, xid BLOB, PRIMARY KEY (partner, task, part));
CREATE TABLE tasks (task BLOB PRIMARY KEY, card BLOB, decision TEXT);
CREATE TABLE revocations (card BLOB PRIMARY KEY);
CREATE TABLE records (peer BLOB PRIMARY KEY, card BLOB);
CREATE TABLE certificates (peer BLOB PRIMARY KEY, leaf BLOB);
CREATE TABLE invites (digest BLOB PRIMARY KEY, expires REAL, may_invite INTEGER);
CREATE TABLE scores (id INTEGER PRIMARY KEY, task BLOB, at REAL, exchanges INTEGER, now REAL);
CREATE INDEX scores_of_task ON scores (task, id);
"""


TABLES: Final = (
    "own",
    "states",
    "results",
    "prepared",
    "applied",
    "tasks",
    "revocations",
    "records",
    "certificates",
    "invites",
    "scores",
    "heads",
)
WITH_ARRAYS: Final = ("states", "results", "prepared")

DISK_FULL_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


class StoreError(OSError):
    """The peer's database cannot be used. `sentence` states the problem, `next` suggests a fix, and
    `exit` is the CLI exit code.
    """

    exit = 1

    def __init__(self, sentence: str, next: str | None = None) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.next = next


class StoreBusy(StoreError):
    """Another process holds the writer lock. `pid` is None if that process has not recorded its id
    yet.
    """

    def __init__(self, folder: Path, pid: int | None) -> None:
        super().__init__(
            f"Another daemon{f' (process {pid})' if pid else ''} is running in {folder}.",
            "chinwag status",
        )
        self.pid = pid


class StoreFull(StoreError):
    """A database write failed because the disk is full. The transaction was rolled back, and
    earlier data is intact.
    """


class StoreTooNew(StoreError):
    """The database was written by a newer Chinwag and has been left unchanged."""

    exit = 7


class StoreDamaged(StoreError):
    """The database is corrupt or belongs to another program."""


# Opening


def acquire_writer_lock(folder: Path) -> sqlite3.Connection:
    """Acquire the folder's writer lock, held until the returned connection closes or the process
    ends. Raises StoreBusy.

    The lock is on a separate empty database, because locking the real one would block readers.
    """
    try:
        return acquire_file_lock(folder / LOCK, wait_s=0)
    except LockBusy:
        raise StoreBusy(folder, _pid(folder)) from None


def _pid(folder: Path) -> int | None:
    """Return the process id that the current writer recorded in the database, or None."""
    try:
        with closing(connect(folder / DATABASE)) as database:
            return int(get_value(database, "pid", 0)) or None
    except sqlite3.Error:
        return None


@contextmanager
def open_for_reading(path: Path) -> Iterator[sqlite3.Connection]:
    """Open an existing database for reading.

    SQLite needs write access to read a write-ahead log, so a database in a read-only location is
    read from a temporary copy.
    """
    if os.access(path, os.W_OK) and os.access(path.parent, os.W_OK):
        with closing(connect(path)) as database:
            yield database
        return
    with TemporaryDirectory(prefix="chinwag-") as folder:
        for name in (path.name, f"{path.name}-wal"):
            if path.with_name(name).exists():
                shutil.copyfile(path.with_name(name), Path(folder, name))
        with closing(connect(Path(folder, path.name))) as database:
            yield database


def initialize_database(database: sqlite3.Connection, path: Path) -> None:
    """Verify the database's format, then configure durability and create any missing tables."""
    if sqlite3.sqlite_version_info < (3, 24):  # The store writes with upserts.
        raise StoreError(
            f"Chinwag needs SQLite 3.24 or newer, and this Python has {sqlite3.sqlite_version}.",
            "update the system's SQLite, or install Chinwag with a Python that includes a newer one",
        )
    version = check_format(database, path)
    database.execute("PRAGMA journal_mode = WAL")
    database.execute("PRAGMA synchronous = FULL")
    database.execute("PRAGMA fullfsync = ON")
    database.execute("PRAGMA checkpoint_fullfsync = ON")
    database.execute(f"PRAGMA journal_size_limit = {MAX_LOG_BYTES}")
    if version == 0:
        with transaction(database):
            for statement in SCHEMA.split(";"):
                database.execute(statement)
            database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
            database.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    with transaction(database):
        apply_migrations(database)


def check_format(database: sqlite3.Connection, path: Path) -> int:
    """Return the schema version, or 0 for an empty database. Raises StoreTooNew, or StoreDamaged
    for another program's database.
    """
    version = _read_pragma(database, "user_version")
    application = _read_pragma(database, "application_id")
    if application == APPLICATION_ID and version > SCHEMA_VERSION:
        sentence = f"{path} was written by a newer Chinwag (format {version}; this one knows {SCHEMA_VERSION})."
        raise StoreTooNew(
            sentence, "install that version or a newer one from its source folder or wheel"
        )
    [(tables,)] = database.execute("SELECT count(*) FROM sqlite_master")
    if application != APPLICATION_ID and (application or version or tables):
        raise StoreDamaged(f"{path} is the database of another program.", "move it away")
    return version


def has_tables(database: sqlite3.Connection, *names: str) -> bool:
    """Return True if all the named tables exist. A database opened for reading may not have been
    migrated yet.
    """
    existing = {
        name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
    }
    return existing.issuperset(names)


def _read_pragma(database: sqlite3.Connection, pragma: str) -> int:
    [(value,)] = database.execute(f"PRAGMA {pragma}")
    return int(value)


def get_value(database: sqlite3.Connection, name: str, default: Any) -> Any:
    """Return the value stored under a key in the database's key-value table, or `default` if there
    is none.
    """
    row = database.execute("SELECT value FROM own WHERE name = ?", (name,)).fetchone()
    return default if row is None else row[0]


def set_value(database: sqlite3.Connection, name: str, value: Any) -> None:
    database.execute("INSERT OR REPLACE INTO own VALUES (?, ?)", (name, value))


# Transactions and errors


@contextmanager
def transaction(database: sqlite3.Connection) -> Iterator[None]:
    """Run the block in a write transaction, which is rolled back if the block raises."""
    database.execute("BEGIN IMMEDIATE")
    try:
        yield
        database.execute("COMMIT")
    except BaseException:
        if database.in_transaction:  # After some errors, SQLite has already rolled back.
            database.execute("ROLLBACK")
        raise


@contextmanager
def translate_store_errors(folder: Path) -> Iterator[None]:
    """Translate OS and SQLite errors raised in the block into StoreError."""
    try:
        yield
    except StoreError:
        raise
    except sqlite3.Error as error:
        raise _translate_sqlite_error(
            folder, getattr(error, "sqlite_errorcode", 0), str(error)
        ) from error
    except OSError as error:
        if error.errno in DISK_FULL_ERRNOS:
            raise _disk_full_error(folder) from error
        raise StoreError(
            f"{error.filename or folder} cannot be used: {error.strerror}.", "chinwag doctor"
        ) from error


def _translate_sqlite_error(folder: Path, code: int, text: str) -> StoreError:
    # The two I/O errors result from quotas and file size limits.
    if code in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_SHMSIZE):
        return _disk_full_error(folder)
    if code & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
        return StoreDamaged(
            f"{folder / 'state.db'} is damaged: {text}.",
            "move it away; this peer keeps its identity and learns anew",
        )
    return StoreError(f"{folder / 'state.db'} cannot be used: {text}.", "chinwag doctor")


def _disk_full_error(folder: Path) -> StoreFull:
    return StoreFull(
        f"There is no room left on the disk to write in {folder}.", "make room, then: chinwag start"
    )
