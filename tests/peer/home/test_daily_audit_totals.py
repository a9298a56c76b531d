from __future__ import annotations

import contextlib
import time
from dataclasses import replace
from pathlib import Path

import pytest

from peer.consent.audit_log import AuditEntry
from peer.home import audit_log
from peer.home.daily_audit_totals import DailyAuditTotals
from peer.home.store import Store

DAY = 86_400
NOON = time.mktime((2026, 12, 1, 12, 0, 0, 0, 0, -1))
PI, NAS = b"\x01" * 32, b"\x02" * 32


def make_entry(at: float, to: bytes | None = PI, size: int = 100, who: str = "pi") -> AuditEntry:
    return AuditEntry(at, b"\x0a" * 32, "pumps", "statistics", to, who, size, bytes(32))


def read_totals(
    days: DailyAuditTotals, last: int = 1000
) -> list[tuple[float, str | None, int, int]]:
    """Return the totals as (day offset, peer name, exchanges, bytes) tuples."""
    return [
        (
            round((key.day + DAY / 2 - NOON) / DAY, 1),
            amount.who or None,
            amount.exchanges,
            amount.bytes,
        )
        for key, amount in days.read(last).items()
    ]


def test_totals_update_incrementally_by_day_peer_and_task(tmp_path: Path) -> None:
    days = DailyAuditTotals(tmp_path)
    assert read_totals(days) == []
    with contextlib.closing(Store(tmp_path)) as store:
        assert read_totals(days) == []
        store.commit(
            [
                make_entry(NOON),
                make_entry(NOON + 60),
                make_entry(NOON + 60, NAS, who="nas"),
                make_entry(NOON + DAY, None, who=""),
            ]
        )
        assert read_totals(days) == [(0, "pi", 2, 200), (0, "nas", 1, 100), (1, None, 1, 100)]
        store.commit([make_entry(NOON + DAY, size=7, who="pie")])
        assert read_totals(days) == [
            (0, "pi", 2, 200),
            (0, "nas", 1, 100),
            (1, None, 1, 100),
            (1, "pie", 1, 7),
        ]
    assert (
        read_totals(days, last=1)
        == read_totals(DailyAuditTotals(tmp_path), last=1)
        == [(1, None, 1, 100), (1, "pie", 1, 7)]
    )


def test_days_follow_local_time_zone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if not hasattr(time, "tzset"):
        return  # Windows cannot change a process's time zone.
    monkeypatch.setenv("TZ", "PST8")
    time.tzset()
    try:
        with contextlib.closing(Store(tmp_path)) as store:
            afternoon = time.mktime((2026, 12, 1, 15, 30, 0, 0, 0, -1))
            # UTC midnight falls between the first two entries.
            store.commit(
                [
                    make_entry(afternoon),
                    make_entry(afternoon + 3600),
                    make_entry(afternoon + 10 * 3600),
                ]
            )
        assert [
            (key.day, amount.exchanges)
            for key, amount in DailyAuditTotals(tmp_path).read(9).items()
        ] == [
            (time.mktime((2026, 12, 1, 0, 0, 0, 0, 0, -1)), 2),
            (time.mktime((2026, 12, 2, 0, 0, 0, 0, 0, -1)), 1),
        ]
    finally:
        monkeypatch.undo()
        time.tzset()


def test_pruned_days_are_reported_from_summaries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_log, "RETENTION_S", 3 * DAY)
    old = DailyAuditTotals(tmp_path)
    with contextlib.closing(Store(tmp_path)) as store:
        for day in range(10):
            store.commit([make_entry(NOON + day * DAY), make_entry(NOON + day * DAY + 60)])
            if day == 1:
                old.read(1)
        [(count,)] = store._database.execute("SELECT count(*) FROM sent")
    assert count < 20
    expected = [(day, "pi", 2, 200) for day in range(10)]
    assert read_totals(DailyAuditTotals(tmp_path)) == expected
    assert read_totals(old) == expected  # Entries read before pruning are not counted twice.


def read_columns(folder: Path) -> dict[int, list[str] | None]:
    totals = DailyAuditTotals(folder).read(1000)
    return {round((key.day + DAY / 2 - NOON) / DAY): each.columns for key, each in totals.items()}


def test_columns_of_a_day_outlive_its_entries_unless_one_lacks_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def format_earlier_line(entry: AuditEntry, number: int, first: int) -> str:
        return format_line(entry, number, first).replace(',"columns":[]', "")

    format_line = AuditEntry.line
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit([replace(make_entry(NOON), columns=("age", "hiv"))])
        store.commit([make_entry(NOON + 60, NAS), replace(make_entry(NOON + 90), columns=("sex",))])
        store.commit([replace(make_entry(NOON + DAY), columns=("age",))])
        with monkeypatch.context() as patch:  # The device is rolled back for a while.
            patch.setattr(AuditEntry, "line", format_earlier_line)
            store.commit([make_entry(NOON + DAY + 60)])
        store.commit([replace(make_entry(NOON + 2 * DAY), columns=("age",))])
        expected = {0: ["age", "hiv", "sex"], 1: None, 2: ["age"]}
        assert read_columns(tmp_path) == expected
        first, *_ = DailyAuditTotals(tmp_path).read(1000).values()
        assert (first.first, first.last) == (NOON, NOON + 90)

        store.commit([make_entry(NOON + 40 * DAY), make_entry(NOON + 41 * DAY)])
    assert audit_log.verify_audit_log(tmp_path).lines == 2
    assert read_columns(tmp_path) == expected | {40: [], 41: []}
