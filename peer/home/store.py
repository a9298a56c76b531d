"""Crash-safe storage of a peer's state: one SQLite database, plus a file for each large set of
arrays.

Each commit is one transaction. A tensor file is durable before the transaction that references it,
and is deleted only after the transaction that drops the reference. Referenced files are therefore
always complete, and all others are garbage. Files are named by their hash, which is verified on
reading.

There is one writer and any number of concurrent readers. Arrays are stored as safetensors and
metadata as JSON; pickle is never used.
"""

from __future__ import annotations

import json
import math
import os
import sqlite3
import threading
from collections.abc import Iterable, Iterator
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import numpy as np
from safetensors import SafetensorError
from safetensors.numpy import load as read_tensors
from safetensors.numpy import save as tensor_bytes

from protocol.exchange import Epoch
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ..consent.audit_log import AuditEntry, WitnessReport
from ..consent.grants import Grant
from ..consent.signed_grant import SignedGrant
from ..core import persisted_records as s
from ..core.custom_models.checkpoints import StoreCheckpoint, StoreStep
from ..core.events import Seconds, TaskId
from . import audit_checkpoints, audit_log, key_value_store, peer_nicknames, secagg_contributions
from .app_steps import write_step
from .atomic_files import make_private_folder, sync_folder, write_atomic
from .config import KEY, ROOT, Home, save_leaf
from .database import (
    TABLES,
    StoreBusy,
    StoreDamaged,
    StoreError,
    StoreFull,
    StoreTooNew,
    acquire_writer_lock,
    check_format,
    connect,
    get_value,
    has_tables,
    initialize_database,
    open_for_reading,
    set_value,
    transaction,
    translate_store_errors,
)
from .identity_files import find_former_network, save_authority
from .model_checkpoints import erase_checkpoints, load_checkpoints, write_checkpoint
from .recovered_state import carry_state_over
from .served_files import ServedFile

__all__ = [
    "Store",
    "StoreBusy",
    "StoreDamaged",
    "StoreError",
    "StoreFull",
    "StoreTooNew",
    "read_saved",
]

MAX_BLOB_BYTES: Final = 1024 * 1024
"""Maximum size of arrays stored inside the database.

SQLite writes a blob twice (log, then table). Above a megabyte, that costs more than the two extra
flushes of a separate file.
"""

UPSERT_PART: Final = """
INSERT INTO {} VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT (task, part) DO UPDATE
SET (number, starter, arrays, file, facts)
= (excluded.number, excluded.starter, excluded.arrays, excluded.file, excluded.facts)
"""
FACTS_BLOCK_BYTES: Final = 256
"""The JSON of a state or result is padded to a multiple of this size. SQLite updates a row of
unchanged length in place, and writes only the pages that differ.
"""

PER_KEY_TABLES: Final = ("states", "prepared", "applied", "invites")
"""Tables that are cleared when the peer's key changes. A cloned device gets a new key, and the
averaging state stays with the original.
"""

WITH_ARRAYS: Final = ("states", "results", "prepared")

PAUSED: Final = "paused_since"
"""Key of the time at which the owner paused the peer. The pause survives a change of network."""

GRANT: Final = "grant/"
SELECT_UNSIGNED_GRANTS: Final = "SELECT name, value FROM own WHERE name LIKE 'grant/%'"
"""Query for the grants that await this device's signature, keyed by task id."""

SELECT_CURRENT_GRANTS: Final = """
SELECT task, CAST(text AS BLOB), signature FROM grants
WHERE n IN (SELECT max(n) FROM grants GROUP BY task) AND task IN (SELECT task FROM tasks)
"""
"""Query for each task's current grant. It reads bytes, because a corrupt grant may not be valid
UTF-8.
"""

MAX_SCORES: Final = 1000
"""Maximum number of score history points per task, a few times as many as a chart can show."""


class Store:
    """The crash-safe database of a peer's tasks, models and membership records. Only one process
    can open it at a time.

    Methods are thread-safe. After a StoreError from `commit`, memory may be ahead of the disk, so
    the caller must stop and restart from `load`.

    Opening it removes files left by a crash. If the root certificate has changed, all state of the
    old network is cleared, unless a recovery changed it. If only the key has changed, tasks and
    results remain but the averaging state is dropped.
    """

    def __init__(self, folder: Path) -> None:
        self._home = Home(folder)
        self._mutex = threading.Lock()
        self.losses: tuple[str, ...] = ()
        """One message for each corrupt item that `load` discarded."""
        with translate_store_errors(folder):
            make_private_folder(folder)
            make_private_folder(self._home.tensors)
            self._lock = acquire_writer_lock(folder)
            try:
                self._database = connect(self._home.database)
                initialize_database(self._database, self._home.database)
                self._initialize()
            except BaseException:
                self.close()
                raise

    def load(self) -> s.Saved:
        """Load the peer's state as of the last commit. Raises StoreError.

        Corrupt arrays, such as a task's statistics or weights, are discarded and reported in
        `losses`. They are rebuilt when averaging next restarts, whereas refusing to start would
        need manual repair.
        """
        with self._mutex, translate_store_errors(self._home.path):
            saved, damages = _read_all(self._database, self._home.tensors)
            with transaction(self._database):
                for damage in damages:
                    for table in damage.tables:
                        self._database.execute(
                            f"DELETE FROM {table} WHERE task = ? AND part = ?",
                            (damage.task, damage.part),
                        )
            self.losses = tuple(damage.sentence for damage in damages)
            self._sweep()
            return replace(saved, checkpoints=load_checkpoints(self._home.path, saved.tasks))

    def commit(self, records: Iterable[s.StoredRecord]) -> None:
        """Write a batch of state changes to the database in one transaction. Raises StoreError."""
        records = tuple(records)
        with self._mutex, translate_store_errors(self._home.path):
            for record in records:
                if isinstance(record, s.KeepLeaf):
                    # A renewed certificate is valid even if the transaction fails, so save it
                    # first.
                    save_leaf(self._home, record.leaf, record.inviter)
                elif isinstance(record, s.KeepAuthority):
                    save_authority(self._home, record.key, record.authority)
            try:
                located = [(record, self._store_arrays(record)) for record in records]
                with transaction(self._database):
                    for record, location in located:
                        self._write(record, location)
            finally:
                self._sweep()

    def log_head(self) -> tuple[int, bytes]:
        """Return the number and hash of the newest audit log entry; the number is 0 if there is
        none. Raises StoreError.
        """
        with self._mutex, translate_store_errors(self._home.path):
            return audit_log.read_last_entry(self._database)

    def close(self) -> None:
        """Close the database and release the writer lock. This is idempotent."""
        with self._mutex:
            if hasattr(self, "_database"):
                self._database.close()
            self._lock.close()

    def _initialize(self) -> None:
        """Prepare a newly opened database for writing: record this process's id and delete
        unreferenced tensor files.

        If the device has changed its network or key, the state that this invalidates is dropped.
        """
        with transaction(self._database):
            paused_since = get_value(self._database, PAUSED, None)
            for name, file, tables in (("network", ROOT, TABLES), ("key", KEY, PER_KEY_TABLES)):
                path = self._home.identity / file
                now = sha256(path.read_bytes()).digest() if path.exists() else None
                before = get_value(self._database, name, None)
                has_changed = None not in (before, now) and before != now
                if has_changed and name == "network":
                    former_network = find_former_network(self._home, before)
                else:
                    former_network = None
                if former_network is not None:
                    carry_state_over(self._database, former_network)
                elif has_changed:
                    for table in tables:
                        # Privacy budgets belong to the data, so they outlive the membership of a
                        # network.
                        self._database.execute(
                            f"DELETE FROM {table}"
                            + " WHERE name NOT GLOB 'value/budgets/*'" * (table == "own")
                        )
                    if name == "key":
                        self._queue_grants_for_signing()
                set_value(self._database, name, now or before)
            set_value(self._database, PAUSED, paused_since)
            set_value(self._database, "pid", os.getpid())
        sync_folder(self._home.path)
        self._files = {path.name for path in self._home.tensors.iterdir()}
        self._sweep()

    def _queue_grants_for_signing(self) -> None:
        """Save unsigned copies of the owner's valid consent terms after the device key has changed.

        The peer signs them again at startup.
        """
        for task, record in _load_current_grants(self._database).items():
            if (grant := record.grant(task)).is_whole:
                set_value(self._database, GRANT + task.hex(), grant.to_json())

    def _store_arrays(self, record: Any) -> ArrayLocation:
        """Serialize the arrays of a state change for the database, and return (blob, None) or, for
        large arrays, (None, file name).

        The file is flushed to disk first. A change without arrays gives (None, None).
        """
        if not isinstance(record, s.HoldState | s.KeepResult | s.Prepare):
            return None, None
        content = _pack(record.delta if isinstance(record, s.Prepare) else record.arrays)
        if len(content) <= MAX_BLOB_BYTES:
            return content, None
        name = sha256(content).hexdigest()
        self._files.add(name)
        write_atomic(self._home.tensors / name, content, may_use_reserve=True)
        return None, name

    def _write(self, record: Any, location: ArrayLocation) -> None:
        run = self._database.execute
        match record:
            case s.HoldState() | s.KeepResult():
                table = "states" if isinstance(record, s.HoldState) else "results"
                facts = json.dumps(dict(record.facts))
                facts += " " * (-len(facts) % FACTS_BLOCK_BYTES)
                row = (record.task, record.part, *record.epoch, *location, facts)
                run(UPSERT_PART.format(table), row)
            case s.Prepare():
                update = (
                    record.xid,
                    record.task,
                    record.part,
                    record.partner,
                    *record.epoch,
                    *location,
                )
                run("INSERT OR REPLACE INTO prepared VALUES (?, ?, ?, ?, ?, ?, ?, ?)", update)
            case s.Settle():
                run("DELETE FROM prepared WHERE xid = ?", (record.xid,))
            case s.Apply():
                run(
                    "INSERT INTO applied VALUES (?, ?, ?, ?) "
                    "ON CONFLICT (partner, task, part) DO UPDATE SET xid = excluded.xid",
                    (record.partner, record.task, record.part, record.xid),
                )
            case s.KeepTask():
                run(
                    "INSERT OR REPLACE INTO tasks VALUES (?, ?, ?)",
                    (record.task, record.card, record.decision),
                )
            case StoreStep():
                write_step(self._home.path, record)
            case StoreCheckpoint():
                write_checkpoint(self._home.path, record)
            case s.EraseTask():
                erase_checkpoints(self._home.path, record.task)
                ServedFile(self._home.path, record.task).delete()
                for table in (*WITH_ARRAYS, "applied", "scores"):
                    run(f"DELETE FROM {table} WHERE task = ?", (record.task,))
            case s.KeepRevocation():
                run("INSERT OR IGNORE INTO revocations VALUES (?)", (record.card,))
            case s.KeepRecord():
                run("INSERT OR REPLACE INTO records VALUES (?, ?)", (record.peer, record.card))
            case s.ForgetRecord():
                run("DELETE FROM records WHERE peer = ?", (record.peer,))
            case s.KeepCertificate():
                run("INSERT OR REPLACE INTO certificates VALUES (?, ?)", (record.peer, record.leaf))
            case s.KeepInvite():
                run(
                    "INSERT OR REPLACE INTO invites VALUES (?, ?, ?)",
                    (record.digest, record.expires, record.may_invite),
                )
            case s.SpendInvite():
                run("DELETE FROM invites WHERE digest = ?", (record.digest,))
            case s.KeepSequence():
                set_value(
                    self._database,
                    "sequence",
                    max(record.number, get_value(self._database, "sequence", 0)),
                )
            case s.KeepPause():
                set_value(self._database, PAUSED, record.since)
            case s.KeepGrant():
                signed = (record.task, record.record.text.decode(), record.record.signature)
                run("INSERT INTO grants (task, text, signature) VALUES (?, ?, ?)", signed)
                run("DELETE FROM own WHERE name = ?", (GRANT + record.task.hex(),))
            case s.KeepGuest() | s.ForgetGuest() | s.KeepName():
                peer_nicknames.write(self._database, record)
            case s.KeepHead() | WitnessReport():
                audit_checkpoints.write(self._database, record)
            case s.KeepShown():
                secagg_contributions.write(self._database, record)
            case s.StoreValue():
                key_value_store.write(self._database, record)
            case s.AddScore():
                run(
                    "INSERT INTO scores (task, at, exchanges, now) VALUES (?, ?, ?, ?)",
                    (record.task, record.at, record.exchanges, record.now),
                )
                newest = "SELECT id FROM scores WHERE task = ? ORDER BY id DESC LIMIT 1 OFFSET ?"
                run(
                    f"DELETE FROM scores WHERE task = ? AND id <= ({newest})",
                    (record.task, record.task, MAX_SCORES),
                )
            case AuditEntry():
                audit_log.write(self._database, record)
            case s.KeepLeaf() | s.KeepAuthority():
                pass
            case _:
                raise TypeError(f"{type(record).__name__} is not a store record")

    def _sweep(self) -> None:
        """Delete unreferenced tensor files. A file that cannot be deleted yet (on Windows, while it
        is open) is retried next time.
        """
        if not self._files:
            return
        query = " UNION ".join(
            f"SELECT file FROM {table} WHERE file IS NOT NULL" for table in WITH_ARRAYS
        )
        try:
            for name in self._files - {name for (name,) in self._database.execute(query)}:
                (self._home.tensors / name).unlink(missing_ok=True)
                self._files.discard(name)
        except OSError, sqlite3.Error:
            pass


READ_TRIES: Final = 3
"""Number of read attempts. The daemon may delete a tensor file after a reader has queried its name;
a retry finds its successor.
"""


def read_saved(folder: Path) -> s.Saved:
    """Read a peer's last committed state from its home folder, omitting corrupt arrays. This is
    safe while a daemon is running.

    The result is empty before the first commit. Raises StoreError.
    """
    home = Home(folder)
    saved = s.Saved()
    with translate_store_errors(folder):
        for _ in range(READ_TRIES):
            if not home.database.exists():
                break
            with open_for_reading(home.database) as database:
                database.execute("PRAGMA query_only = ON")
                if check_format(database, home.database) == 0:
                    break
                saved, damages = _read_all(database, home.tensors)
            if not damages:
                break
    return saved


# Array serialization

ArrayLocation = tuple[bytes | None, str | None]
"""The location of a set of arrays: (blob, None) inside the database, or (None, file name)."""


class _CorruptArrays(Exception):
    """Stored arrays are missing or corrupt."""


def _pack(arrays: Arrays) -> bytes:
    """Serialize arrays as float64 safetensors. They are converted to C order because the library
    writes raw memory.
    """
    return tensor_bytes(
        {name: np.asarray(values, "<f8", order="C") for name, values in arrays.items()}
    )


def _unpack(location: ArrayLocation, tensors: Path) -> Arrays:
    content, name = location
    try:
        if name is not None:
            content = (tensors / name).read_bytes()
            if sha256(content).hexdigest() != name:
                raise _CorruptArrays(f"{tensors / name} is corrupt")
        arrays = read_tensors(content or b"")
    except (FileNotFoundError, SafetensorError) as error:
        raise _CorruptArrays(f"{tensors / name} is missing" if name else str(error)) from None
    if any(values.dtype != np.float64 for values in arrays.values()):
        raise _CorruptArrays("arrays of another type than float64")
    return dict(arrays)


# Reading


@dataclass(frozen=True, slots=True)
class CorruptPart:
    """A report that a task's stored statistics, weights or other arrays are unreadable."""

    table: str
    task: TaskId
    part: str
    why: str

    @property
    def tables(self) -> tuple[str, ...]:
        return ("results",) if self.table == "results" else ("states", "prepared")

    @property
    def sentence(self) -> str:
        what = "published result" if self.table == "results" else "state"
        return f"The {what} ({self.part}) of task {self.task.hex()[:8]} is lost: {self.why}."


def _load_current_grants(database: sqlite3.Connection) -> dict[TaskId, SignedGrant]:
    """Load the current signed grant of each task. A database from the first release has none."""
    if not has_tables(database, "grants"):
        return {}
    return {
        TaskId(task): SignedGrant(text, signature)
        for task, text, signature in database.execute(SELECT_CURRENT_GRANTS)
    }


def _read_all(database: sqlite3.Connection, tensors: Path) -> tuple[s.Saved, list[CorruptPart]]:
    """Return a consistent snapshot of the peer's stored state, and a list of the corrupt entries
    that were omitted from it.
    """
    damages: list[CorruptPart] = []

    def rows(table: str) -> Iterator[dict[str, Any]]:
        cursor = database.execute(f"SELECT * FROM {table} ORDER BY rowid")
        names = [column[0] for column in cursor.description]
        for values in cursor:
            row = dict(zip(names, values, strict=True))
            if table in WITH_ARRAYS:
                location = (row.pop("arrays"), row.pop("file"))
                row["epoch"] = Epoch(row.pop("number"), PeerId(row.pop("starter")))
                try:
                    row["delta" if table == "prepared" else "arrays"] = _unpack(location, tensors)
                except _CorruptArrays as torn:
                    damages.append(CorruptPart(table, row["task"], row["part"], str(torn)))
                    continue
            if "facts" in row:
                row["facts"] = json.loads(row["facts"])
            yield row

    database.execute("BEGIN")
    try:
        scores: dict[TaskId, list[s.AddScore]] = {}
        for row in rows("scores"):
            now = math.nan if row["now"] is None else row["now"]  # SQLite stores NaN as NULL.
            scores.setdefault(row["task"], []).append(
                s.AddScore(row["task"], Seconds(row["at"]), row["exchanges"], now)
            )
        saved = s.Saved(
            states={(row["task"], row["part"]): s.HoldState(**row) for row in rows("states")},
            results={(row["task"], row["part"]): s.KeepResult(**row) for row in rows("results")},
            prepared={row["xid"]: s.Prepare(**row) for row in rows("prepared")},
            applied={
                (row["partner"], row["task"], row["part"]): row["xid"] for row in rows("applied")
            },
            tasks={row["task"]: s.KeepTask(**row) for row in rows("tasks")},
            revocations=tuple(row["card"] for row in rows("revocations")),
            records={row["peer"]: row["card"] for row in rows("records")},
            certificates={row["peer"]: row["leaf"] for row in rows("certificates")},
            invites={
                row["digest"]: s.KeepInvite(row["digest"], row["expires"], bool(row["may_invite"]))
                for row in rows("invites")
            },
            sequence=get_value(database, "sequence", 0),
            paused_since=get_value(database, PAUSED, None),
            grants={
                **_load_current_grants(database),
                **{
                    TaskId(bytes.fromhex(name.removeprefix(GRANT))): Grant.read(text)
                    for name, text in database.execute(SELECT_UNSIGNED_GRANTS)
                },
            },
            scores={task: tuple(points) for task, points in scores.items()},
            guests=peer_nicknames.load_unconfirmed(database),
            names=peer_nicknames.load_names(database),
            heads=audit_checkpoints.load_checkpoints(database),
            shown=secagg_contributions.load_contributions(database),
            values=key_value_store.load_values(database),
        )
    finally:
        database.execute("ROLLBACK")
    lost = {(damage.task, damage.part) for damage in damages if damage.table != "results"}
    if lost:
        saved = replace(
            saved,
            states={key: state for key, state in saved.states.items() if key not in lost},
            prepared={
                xid: update
                for xid, update in saved.prepared.items()
                if (update.task, update.part) not in lost
            },
        )
    return saved, damages
