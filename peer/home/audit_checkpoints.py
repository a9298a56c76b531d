"""Storage of audit log checkpoints (line number and hash), which peers keep for each other to
detect truncated logs.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from ..consent.audit_log import MAX_CHECKPOINTS, WitnessReport
from .database import has_tables

if TYPE_CHECKING:
    from protocol.membership.identity import PeerId

    from ..core.persisted_records import KeepHead

MAX_WITNESSES: Final = 4096
"""Maximum number of stored checkpoints of this device's log returned by neighbours: a month of
hourly contact with five of them.
"""


def write(database: sqlite3.Connection, record: KeepHead | WitnessReport) -> None:
    """Store an audit log checkpoint (a line number and hash), and evict the oldest ones beyond the
    table's limit.

    The checkpoint describes either another peer's log or, if it is a WitnessReport, this device's
    own log.
    """
    if isinstance(record, WitnessReport):
        row = (record.peer, record.number, record.hash, record.at, record.name)
        database.execute("INSERT OR IGNORE INTO witnesses VALUES (?, ?, ?, ?, ?)", row)
        table, limit = "witnesses", MAX_WITNESSES
    else:
        database.execute("INSERT OR REPLACE INTO heads VALUES (?, ?)", (record.peer, record.card))
        table, limit = "heads", MAX_CHECKPOINTS
    database.execute(
        f"DELETE FROM {table} WHERE rowid <= (SELECT rowid FROM {table} ORDER BY rowid DESC LIMIT 1 OFFSET ?)",
        (limit,),
    )


def load_checkpoints(database: sqlite3.Connection) -> Mapping[PeerId, bytes]:
    """Load the audit log checkpoints (line number and hash) that this device stores for other
    peers, most recently received last.
    """
    if has_tables(database, "heads"):
        return dict(database.execute("SELECT peer, card FROM heads ORDER BY rowid"))
    return {}


def load_witnesses(database: sqlite3.Connection) -> tuple[WitnessReport, ...]:
    """Load the checkpoints (line number and hash) of this device's audit log that neighbours stored
    and later sent back.
    """
    if not has_tables(database, "witnesses"):
        return ()
    rows = database.execute("SELECT peer, number, hash, at, name FROM witnesses ORDER BY rowid")
    return tuple(WitnessReport(*row) for row in rows)
