"""Storage of the audit log (`peer/consent/audit_log.py`), with one table for entries and one for
their summaries.

Entries are written in the caller's transaction, so they need no extra flush.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypedDict

from ..consent.audit_log import (
    START,
    AuditEntry,
    Checkpoint,
    DetailLine,
    Row,
    SentTotal,
    VerificationResult,
    WitnessReport,
    build_summary_line,
    chain_hash,
    check,
    find_open_segment,
    summarize_lines,
)
from ..consent.signed_grant import SignedGrant, SignedTerms
from .audit_checkpoints import load_witnesses
from .config import Home
from .database import StoreError, has_tables, open_for_reading, translate_store_errors

RETENTION_S: Final = 30 * 86_400
"""Retention period of individual entries, in seconds. After it, only the daily summaries remain."""

MAX_LINES: Final = 100_000
"""Maximum number of retained entries: 35 MB, or a month at two exchanges per minute. Busier devices
retain fewer days.
"""

SELECT_ENTRIES: Final = "SELECT n, CAST(line AS BLOB), hash FROM {}"
"""Query that reads entries as bytes, because a corrupt entry may not be valid UTF-8."""


def read_last_entry(database: sqlite3.Connection) -> tuple[int, bytes]:
    """Return the sequence number and hash of the newest audit log entry. The number is 0 if the log
    is empty.
    """
    row = database.execute("SELECT n, hash FROM sent ORDER BY n DESC LIMIT 1").fetchone() or (
        0,
        START,
    )
    return int(row[0]), bytes(row[1])


def write(database: sqlite3.Connection, sent: AuditEntry) -> None:
    """Append an entry to the audit log in the caller's transaction.

    A new day's first entry is preceded by a summary of the messages and bytes sent. Corrupt earlier
    lines do not prevent the write.
    """
    last = database.execute(
        "SELECT n, CAST(line AS BLOB), hash FROM sent ORDER BY n DESC LIMIT 1"
    ).fetchone()
    last = (
        last
        or database.execute(
            "SELECT n, NULL, hash FROM sent_sums ORDER BY n DESC LIMIT 1"
        ).fetchone()
        or (0, None, START)
    )
    number, previous_hash = int(last[0]), bytes(last[2])
    first = number + 1
    if last[1] is not None:
        try:
            first, is_over = find_open_segment(last[1].decode(), sent.at)
            if is_over:
                number += 1
                previous_hash = _append_summary(database, number, first, previous_hash, sent.at)
                first = number + 1
        except ValueError, KeyError, TypeError:
            first = number + 1
    line = sent.line(number + 1, first)
    database.execute(
        "INSERT INTO sent VALUES (?, ?, ?)",
        (number + 1, line, chain_hash(previous_hash, line.encode())),
    )


def _append_summary(
    database: sqlite3.Connection, number: int, first: int, end: bytes, now: float
) -> bytes:
    """Append an audit log line with the number of messages and bytes sent since line `first`, and
    return its hash.

    Entries beyond the retention limits are deleted.
    """
    since = database.execute("SELECT hash FROM sent_sums ORDER BY n DESC LIMIT 1").fetchone() or (
        START,
    )
    lines = (
        line.decode()
        for (line,) in database.execute(
            "SELECT CAST(line AS BLOB) FROM sent WHERE n >= ? ORDER BY n", (first,)
        )
    )
    line = build_summary_line(number, lines, end, since[0])
    hash = chain_hash(end, line.encode())
    database.execute("INSERT INTO sent_sums VALUES (?, ?, ?)", (number, line, hash))
    for n, sums in database.execute(
        "SELECT n, CAST(line AS BLOB) FROM sent_sums ORDER BY n DESC"
    ).fetchall():
        if n <= number - MAX_LINES or json.loads(sums)["at"] < now - RETENTION_S:
            database.execute("DELETE FROM sent WHERE n < ?", (n,))
            break
    return hash


@contextmanager
def open_snapshot(folder: Path) -> Iterator[sqlite3.Connection | None]:
    """Yield a read-only snapshot of the database, or None if there is no audit log yet."""
    path = Home(folder).database
    with translate_store_errors(folder):
        if not path.exists():
            yield None
            return
        with open_for_reading(path) as database:
            database.execute("PRAGMA query_only = ON")
            database.execute("BEGIN")
            yield database if has_tables(database, "sent", "sent_sums") else None


class AuditReport(TypedDict):
    """The totals and the latest entries of the audit log, as `GET /sent` returns them."""

    sums: list[SentTotal]
    lines: list[DetailLine]
    grants: dict[str, SignedTerms | None]
    head: str


def read_audit_log(folder: Path, last: int = 0) -> AuditReport:
    """Read the audit log as a JSON-compatible dictionary. Raises StoreError.

    The result holds the totals by task and recipient, the `last` newest entries, the consent terms
    under which those were sent, and the number and hash of the final line.
    """
    with open_snapshot(folder) as database:
        if database is None:
            return {"sums": [], "lines": [], "grants": {}, "head": str(Checkpoint.of(0, START))}
        database.text_factory = lambda text: text.decode(errors="replace")
        sums = [line for (line,) in database.execute("SELECT line FROM sent_sums ORDER BY n")]
        open_lines = (
            "SELECT line FROM sent WHERE n > ifnull((SELECT max(n) FROM sent_sums), 0) ORDER BY n"
        )
        try:
            totals = summarize_lines([*sums, *(line for (line,) in database.execute(open_lines))])
            lines: list[DetailLine] = [
                json.loads(line)
                for (line,) in database.execute(
                    "SELECT line FROM sent ORDER BY n DESC LIMIT ?", (last,)
                )
            ]
        except ValueError, KeyError, TypeError:
            raise StoreError("The audit log is damaged.", "chinwag audit verify") from None
        grants = _load_grant_terms(database, {line["grant"] for line in lines if "grant" in line})
        return {
            "sums": totals,
            "lines": lines[::-1],
            "grants": grants,
            "head": str(Checkpoint.of(*read_last_entry(database))),
        }


def _load_grant_terms(
    database: sqlite3.Connection, names: set[str]
) -> dict[str, SignedTerms | None]:
    """Look up the signed consent records that audit entries cite, and return their terms keyed by
    the record ids `names`.

    A missing or wrongly signed record maps to None.
    """
    terms: dict[str, SignedTerms | None] = dict.fromkeys(sorted(names))
    for text, signature in (
        database.execute("SELECT CAST(text AS BLOB), signature FROM grants") if names else ()
    ):
        record = SignedGrant(text, signature)
        if record.name in names:
            terms[record.name] = record.read_verified()
    return terms


def verify_audit_log(folder: Path, noted: Checkpoint | None = None) -> VerificationResult:
    """Verify the audit log's hash chain and return a VerificationResult.

    To detect truncation, the log is compared with earlier checkpoints (line number and hash):
    `noted`, which the owner supplies, and those that neighbours stored. Raises AuditLogError if
    verification fails, and StoreError if the log cannot be read.
    """
    with open_snapshot(folder) as database:
        if database is None:
            return check((), noted, ())
        rows = database.execute(
            f"{SELECT_ENTRIES.format('sent')} UNION ALL {SELECT_ENTRIES.format('sent_sums')} ORDER BY n"
        )
        witnessed = {
            Checkpoint.of(witness.number, witness.hash) for witness in load_witnesses(database)
        }
        return check((Row(*row) for row in rows), noted, witnessed)


def read_witnesses(folder: Path) -> tuple[WitnessReport, ...]:
    """Read the checkpoints (line number and hash) of this device's audit log that neighbours stored
    and sent back. Raises StoreError.
    """
    with open_snapshot(folder) as database:
        return load_witnesses(database) if database is not None else ()
