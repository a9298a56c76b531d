"""Tests of audit log storage: summaries, retention and tamper detection."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from peer.consent import audit_log
from peer.consent.audit_log import (
    DAY_S,
    MAX_CHECKPOINTS,
    AuditEntry,
    AuditLogError,
    Checkpoint,
    Row,
    WitnessReport,
)
from peer.consent.grants import Grant
from peer.consent.signed_grant import SignedGrant
from peer.core.persisted_records import KeepGrant, KeepHead
from peer.home.audit_log import SELECT_ENTRIES, read_audit_log, read_witnesses, verify_audit_log
from peer.home.database import StoreError
from peer.home.store import Store
from protocol.membership.identity import PeerId, key_from_seed

NOON = 1_800_000_000.0 // DAY_S * DAY_S + DAY_S / 2
PUMPS, MOULD, NAS, PI = b"t" * 32, b"u" * 32, b"n" * 32, b"p" * 32


def line(
    at: float = NOON, task: bytes = PUMPS, to: bytes | None = NAS, size: int = 100, who: str = "nas"
) -> AuditEntry:
    return AuditEntry(
        at, task, "pumps" if task == PUMPS else "mould", "statistics", to, who, size, b"d" * 32, 3
    )


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with contextlib.closing(Store(tmp_path)) as store:
        yield store


def fill_log(store: Store, days: int, each: int = 3) -> None:
    for day in range(days):
        store.commit(
            line(NOON + day * DAY_S + k, to=(NAS, PI)[k % 2], who=("nas", "pi")[k % 2])
            for k in range(each)
        )


def numbers(folder: Path, table: str) -> list[int]:
    with contextlib.closing(sqlite3.connect(folder / "state.db")) as database:
        return [n for (n,) in database.execute(f"SELECT n FROM {table} ORDER BY n")]


def test_totals_are_grouped_by_task_and_partner_newest_last(tmp_path: Path, store: Store) -> None:
    store.commit((line(NOON, size=100), line(NOON + 1, task=MOULD, size=7)))
    store.commit(
        (line(NOON + DAY_S, size=50, who="attic"), line(NOON + DAY_S + 1, to=None, who="", size=9))
    )
    found = read_audit_log(tmp_path, 1)
    facts = [
        (s["name"], s["who"], s["times"], s["bytes"], s["from"] - NOON, s["until"] - NOON)
        for s in found["sums"]
    ]
    assert facts == [
        ("mould", "nas", 1, 7, 1, 1),
        ("pumps", "attic", 2, 150, 0, DAY_S),
        ("pumps", "", 1, 9, DAY_S + 1, DAY_S + 1),
    ]
    [newest] = found["lines"]
    assert (newest["n"], newest["to"], newest["bytes"], newest["epoch"], newest["digest"]) == (
        5,
        None,
        9,
        3,
        (b"d" * 32).hex(),
    )


def test_invalid_utf8_is_reported_and_does_not_stop_logging(tmp_path, store):
    store.commit((line(),))
    with contextlib.closing(sqlite3.connect(tmp_path / "state.db")) as database, database:
        database.execute("UPDATE sent SET line = CAST(x'ff' AS TEXT)")
    store.commit((line(NOON + 1),))
    assert numbers(tmp_path, "sent") == [1, 2]
    with pytest.raises(StoreError, match="damaged"):
        read_audit_log(tmp_path, 2)


def test_totals_count_unmixed_disclosures(tmp_path: Path, store: Store) -> None:
    store.commit((replace(line(), is_own=True), line(NOON + 1), line(NOON + 2, to=PI, who="pi")))
    assert [s.get("own") for s in read_audit_log(tmp_path)["sums"]] == [1, None]
    # The count survives the daily summary.
    store.commit((replace(line(NOON + DAY_S), is_own=True),))
    assert {s["who"]: s.get("own") for s in read_audit_log(tmp_path)["sums"]} == {
        "pi": None,
        "nas": 2,
    }
    verify_audit_log(tmp_path)


def test_entries_include_their_grants(tmp_path: Path, store: Store) -> None:
    card = {"name": "pumps", "about": "", "columns": [], "leaves": "54 sums", "ends": None}
    first, second = (
        SignedGrant.signed(PUMPS, card, Grant(every_s=s), NOON, key_from_seed(b"k" * 32), bytes.hex)
        for s in (0.0, 60.0)
    )
    store.commit(
        (
            KeepGrant(PUMPS, first),
            replace(line(), grant=first.name),
            KeepGrant(PUMPS, second),
            line(NOON + 1),
        )
    )
    store.commit(
        (replace(line(NOON + 2), grant=second.name), replace(line(NOON + 3), grant="5" * 16))
    )
    found = read_audit_log(tmp_path, 9)
    assert [one.get("grant") for one in found["lines"]] == [first.name, None, second.name, "5" * 16]
    assert found["grants"] == {
        first.name: first.read_verified(),
        second.name: second.read_verified(),
        "5" * 16: None,
    }
    assert read_audit_log(tmp_path, 1)["grants"] == {"5" * 16: None}


def test_entries_are_pruned_after_a_month_but_summaries_remain(
    tmp_path: Path, store: Store
) -> None:
    fill_log(store, 33)
    # Each day has three entries and one summary.
    assert numbers(tmp_path, "sent")[:4] == [9, 10, 11, 13]
    assert numbers(tmp_path, "sent_sums") == list(range(4, 4 * 33, 4))
    assert [(s["who"], s["times"], s["bytes"]) for s in read_audit_log(tmp_path)["sums"]] == [
        ("pi", 33, 3300),
        ("nas", 66, 6600),
    ]
    assert verify_audit_log(tmp_path).lines == 31 * 3


def test_chain_continues_after_long_downtime(tmp_path: Path, store: Store) -> None:
    fill_log(store, 2)
    store.commit((line(NOON + 90 * DAY_S),))
    assert numbers(tmp_path, "sent") == [9]
    assert verify_audit_log(tmp_path).lines == 1
    assert sum(s["times"] for s in read_audit_log(tmp_path)["sums"]) == 7


def test_busy_day_is_summarized_in_chunks_and_bounded(
    tmp_path: Path, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_log, "MAX_UNSUMMARIZED_LINES", 10)
    monkeypatch.setattr("peer.home.audit_log.MAX_LINES", 30)
    store.commit(line(NOON + k) for k in range(100))
    assert numbers(tmp_path, "sent_sums") == list(range(11, 100, 11))
    assert 30 <= len(numbers(tmp_path, "sent")) <= 50
    assert [s["times"] for s in read_audit_log(tmp_path)["sums"]] == [100]
    verify_audit_log(tmp_path)


@pytest.mark.slow
def test_every_bit_flip_is_detected(tmp_path: Path, store: Store) -> None:
    """Flip each bit of the entries, summaries and hashes of a log whose first day has been
    pruned.
    """
    fill_log(store, 2, each=2)
    store.commit((line(NOON + 31 * DAY_S),))
    with contextlib.closing(sqlite3.connect(tmp_path / "state.db")) as database:
        both = " UNION ALL ".join(SELECT_ENTRIES.format(table) for table in ("sent", "sent_sums"))
        rows = [Row(*row) for row in database.execute(f"{both} ORDER BY n")]
    assert [row.number for row in rows] == [3, 4, 5, 6, 7]
    assert audit_log.check(rows) == verify_audit_log(tmp_path)
    for k, row in enumerate(rows):
        for column in ("line", "hash"):
            content = getattr(row, column)
            for bit in range(len(content) * 8):
                changed = bytearray(content)
                changed[bit // 8] ^= 1 << bit % 8
                with pytest.raises(AuditLogError):
                    audit_log.check(
                        [*rows[:k], row._replace(**{column: bytes(changed)}), *rows[k + 1 :]]
                    )


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM sent WHERE n = 6",
        "DELETE FROM sent_sums WHERE n = 4",
        "UPDATE sent SET n = 99 WHERE n = 9",
    ],
)
def test_missing_entry_is_detected(tmp_path: Path, store: Store, change: str) -> None:
    fill_log(store, 3)
    with contextlib.closing(
        sqlite3.connect(tmp_path / "state.db", isolation_level=None)
    ) as database:
        database.execute(change)
    with pytest.raises(
        AuditLogError, match=r"Line \d+ has been altered, or a line before it is missing"
    ):
        verify_audit_log(tmp_path)


def test_truncation_is_detected_with_checkpoint(tmp_path: Path, store: Store) -> None:
    fill_log(store, 2)
    noted = verify_audit_log(tmp_path).head
    with contextlib.closing(
        sqlite3.connect(tmp_path / "state.db", isolation_level=None)
    ) as database:
        database.execute("DELETE FROM sent WHERE n = 7")
    assert verify_audit_log(tmp_path).lines == 5  # The hash chain alone cannot reveal truncation.
    with pytest.raises(AuditLogError, match=f"ends at line 6; when {noted} was noted it had 7"):
        verify_audit_log(tmp_path, noted)
    store.commit((line(NOON + DAY_S + 9, size=1),))
    with pytest.raises(AuditLogError, match="Line 7 does not match"):
        verify_audit_log(tmp_path, noted)


def test_checkpoint_verifies_until_its_entry_is_pruned(tmp_path: Path, store: Store) -> None:
    fill_log(store, 1)
    noted = verify_audit_log(tmp_path).head
    store.commit((line(NOON + 2), line(NOON + 3)))
    assert verify_audit_log(tmp_path, noted).is_noted_found
    store.commit((line(NOON + 90 * DAY_S),))
    assert verify_audit_log(tmp_path, noted).is_noted_found is None
    assert verify_audit_log(
        tmp_path, Checkpoint.read(str(verify_audit_log(tmp_path).head))
    ).is_noted_found


def test_neighbour_checkpoints_are_verified(tmp_path: Path, store: Store) -> None:
    fill_log(store, 2)
    number, hash = store.log_head()
    assert number == 7
    remembered = [
        WitnessReport(NAS, n, h, NOON, "nas")
        for n, h in ((7, hash), (8, hash), (6, hash), (2, b"?" * 32))
    ]
    store.commit((*remembered, remembered[0]))
    assert read_witnesses(tmp_path) == tuple(remembered)
    found = verify_audit_log(tmp_path).remembered
    assert [found[Checkpoint.of(one.number, one.hash)] for one in remembered] == [
        True,
        False,
        False,
        False,
    ]
    store.commit((line(NOON + 90 * DAY_S),))
    found = verify_audit_log(tmp_path).remembered
    assert found[Checkpoint.of(2, b"?" * 32)] is None  # The entry has been pruned.


def test_only_newest_peer_checkpoints_are_retained(tmp_path: Path, store: Store) -> None:
    store.commit(
        KeepHead(PeerId(n.to_bytes(32, "big")), b"card %d" % n) for n in range(MAX_CHECKPOINTS + 2)
    )
    store.commit((KeepHead(PeerId((2).to_bytes(32, "big")), b"newer"),))
    heads = store.load().heads
    assert len(heads) == MAX_CHECKPOINTS
    assert [*heads.values()][-1] == b"newer"


def test_corrupt_log_accepts_appends_and_still_fails_verification(
    tmp_path: Path, store: Store
) -> None:
    fill_log(store, 1)
    with contextlib.closing(
        sqlite3.connect(tmp_path / "state.db", isolation_level=None)
    ) as database:
        database.execute("UPDATE sent SET line = '{' WHERE n = 3")
    store.commit((line(NOON + DAY_S), line(NOON + 2 * DAY_S)))
    assert numbers(tmp_path, "sent") == [1, 2, 3, 4, 6]
    with pytest.raises(AuditLogError, match="Line 3 has been altered"):
        verify_audit_log(tmp_path)


def test_missing_log_reads_as_empty(tmp_path: Path) -> None:
    assert read_audit_log(tmp_path) == {
        "sums": [],
        "lines": [],
        "grants": {},
        "head": "0-" + "0" * 32,
    }
    assert verify_audit_log(tmp_path).lines == 0


def test_entries_contain_only_documented_fields(tmp_path: Path, store: Store) -> None:
    store.commit((line(),))
    with contextlib.closing(sqlite3.connect(tmp_path / "state.db")) as database:
        [(text,)] = database.execute("SELECT line FROM sent")
    assert list(json.loads(text)) == [
        "n",
        "first",
        "at",
        "task",
        "name",
        "part",
        "to",
        "who",
        "epoch",
        "bytes",
        "digest",
        "columns",
    ]
