"""Daily totals of the audit log by peer and task, updated incrementally.

Days follow local time. The log's own summaries cover UTC days, so they are used only for pruned
entries, and each is assigned to the local day that contains its midpoint.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, NamedTuple, TypedDict

import msgspec

from protocol.membership.identity import PeerId, format_short_id

from ..consent.disclosure_kinds import ROW_SCORES, describe_part
from ..learning.embeddings import summarize_columns
from .audit_log import open_snapshot

DEFAULT_REPORT_DAYS: Final = 31
"""Default number of days to report, which is as many as fit in a chart."""

EVERYBODY: Final = "everybody"
"""Recipient label for a broadcast, such as a task card created on this device."""


class DailyKey(NamedTuple):
    """The key of a daily total: the day's start timestamp, the peer id (None for a broadcast) and
    the task id.
    """

    day: int
    peer: str | None
    task: str


@dataclass(slots=True)
class DailyTotal:
    """The number of messages and bytes sent to one peer for one task on one day.

    `who` is the peer's name and `name` is the task's. `own` counts messages with local statistics
    not yet averaged with any other peer's. `parts` lists the kinds of disclosure. It is empty for
    days whose entries were pruned, because summaries do not record them. `columns` are those that
    the task read on that day, or None if a release has sent something without recording them.
    """

    who: str
    name: str
    first: float
    last: float
    exchanges: int = 0
    bytes: int = 0
    own: int = 0
    parts: tuple[str, ...] = ()
    columns: list[str] | None = None


class _Sum(msgspec.Struct):
    task: str
    name: str
    to: str | None
    who: str
    bytes: int
    since: float = msgspec.field(name="from", default=0.0)
    until: float = 0.0
    times: int = 1
    own: int = 0


class _Line(msgspec.Struct):
    """A decoded audit log line: either one outgoing message, or a daily summary with message and
    byte counts in `sums`.
    """

    at: float
    task: str = ""
    name: str = ""
    part: str = ""
    to: str | None = None
    who: str = ""
    bytes: int = 0
    is_own: bool = False
    sums: list[_Sum] | None = None
    columns: list[str] | dict[str, list[str]] | None = None


class DailyAuditTotals:
    """A cache of the number of messages and bytes sent per day, peer and task, updated
    incrementally from the audit log.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        self._amounts: dict[DailyKey, DailyTotal] = {}
        self._columns: dict[tuple[int, str], list[str] | None] = {}
        """The columns by day and task. An entry for one recipient lists them for all."""
        self._read = 0
        self._midnight = (0, 0)

    def read(self, last: int) -> dict[DailyKey, DailyTotal]:
        """Return the messages and bytes sent per day, peer and task for the `last` most recent
        active days, oldest first.

        This is thread-safe and may raise StoreError.
        """
        with self._lock, open_snapshot(self._folder) as database:
            if database is not None:
                self._scan_new_entries(database)
            days = sorted({key.day for key in self._amounts})[-last:]
            return {
                key: replace(amount, columns=self._columns[key.day, key.task])
                for key, amount in sorted(self._amounts.items(), key=lambda item: item[0].day)
                if key.day in days
            }

    def _scan_new_entries(self, database: sqlite3.Connection) -> None:
        database.text_factory = bytes
        [(first,)] = database.execute("SELECT ifnull(min(n), 1 << 62) FROM sent")
        if first > self._read + 1:
            # Unread entries were pruned, and their summaries overlap those already counted.
            self._amounts, self._read = {}, 0
            self._columns = {}
        lines = "SELECT n, line FROM sent_sums WHERE n < :first AND n > :read UNION ALL SELECT n, line FROM sent WHERE n > :read ORDER BY n"
        decode = msgspec.json.Decoder(_Line).decode
        for number, line in database.execute(lines, {"first": first, "read": self._read}):
            self._read = number
            try:
                self._add(decode(line))
            except msgspec.DecodeError:
                pass  # `chinwag audit verify` reports corrupt entries.

    def _add(self, line: _Line) -> None:
        if line.sums is None:
            self._count(line.at, line.at, line, 1, int(line.is_own))
            self._note_columns(line.task, line.columns if isinstance(line.columns, list) else None)
            return
        by_task = line.columns if isinstance(line.columns, dict) else {}
        for summary in line.sums:
            self._count(summary.since, summary.until, summary, summary.times, summary.own)
            self._note_columns(summary.task, by_task.get(summary.task))

    def _note_columns(self, task: str, columns: list[str] | None) -> None:
        """Add the columns of the entry that was just counted to those of its day."""
        key = (self._midnight[0], task)
        known = self._columns.setdefault(key, [])
        if known is None or columns is None:
            self._columns[key] = None
        elif columns:
            self._columns[key] = list(dict.fromkeys([*known, *columns]))

    def _count(self, first: float, last: float, entry: _Line | _Sum, times: int, own: int) -> None:
        at = (first + last) / 2
        if not self._midnight[0] <= at < self._midnight[1]:
            self._midnight = local_day_bounds(at)
        key = DailyKey(self._midnight[0], entry.to, entry.task)
        amount = self._amounts.get(key)
        if amount is None:
            amount = self._amounts[key] = DailyTotal(entry.who, entry.name, first, last)
        amount.first = min(amount.first, first)
        amount.last = max(amount.last, last)
        amount.who, amount.name = entry.who or amount.who, entry.name
        amount.exchanges += times
        amount.bytes += entry.bytes
        amount.own += own
        if isinstance(entry, _Line) and entry.part not in amount.parts:
            amount.parts += (entry.part,)


def local_day_bounds(at: float) -> tuple[int, int]:
    """Return the start timestamps of the local day containing `at` and of the following day."""
    year, month, day, *_ = time.localtime(at)
    begin, end = (int(time.mktime((year, month, d, 0, 0, 0, 0, 0, -1))) for d in (day, day + 1))
    return begin, end


class DailyRow(TypedDict):
    """A daily total with display names, as `GET /sent/days` returns it."""

    day: int
    peer: str
    id: str | None
    task: str
    exchanges: int
    bytes: int
    own_sums: int
    contents: list[str]
    has_row_scores: bool
    columns: list[str] | None
    first_time: str
    last_time: str


def format_daily_totals(
    totals: Mapping[DailyKey, DailyTotal], names: Mapping[str, str]
) -> list[DailyRow]:
    """Format the daily counts of messages and bytes sent as JSON records.

    `names` maps peer ids to display names. Peers with the same name get a short id appended.
    """
    labels = {
        key.peer: names.get(key.peer)
        or amount.who
        or format_short_id(PeerId(bytes.fromhex(key.peer)))
        for key, amount in totals.items()
        if key.peer
    }
    times = Counter(labels.values())
    for peer, name in labels.items():
        if times[name] > 1:
            labels[peer] = f"{name} ({format_short_id(PeerId(bytes.fromhex(peer)))})"
    return [
        {
            "day": key.day,
            "peer": labels[key.peer] if key.peer else EVERYBODY,
            "id": key.peer,
            "task": amount.name,
            "exchanges": amount.exchanges,
            "bytes": amount.bytes,
            "own_sums": amount.own,
            "contents": [describe_part(part) for part in amount.parts],
            "has_row_scores": ROW_SCORES in amount.parts,
            "columns": None if amount.columns is None else summarize_columns(amount.columns),
            "first_time": time.strftime("%H:%M", time.localtime(amount.first)),
            "last_time": time.strftime("%H:%M", time.localtime(amount.last)),
        }
        for key, amount in totals.items()
    ]
