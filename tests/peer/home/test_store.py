"""Tests of the store: round trips, corruption, locking and identity changes."""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.consent.audit_log import AuditEntry
from peer.consent.grants import Grant
from peer.consent.signed_grant import SignedGrant
from peer.core import persisted_records as s
from peer.core.events import Seconds
from peer.home.audit_log import read_audit_log
from peer.home.config import Home, load_identity, save_identity
from peer.home.store import Store, StoreBusy, StoreDamaged, StoreError, StoreTooNew, read_saved
from protocol.exchange import Epoch
from protocol.membership.identity import found_network, issue_leaf

TASK, OTHER_TASK, PEER = b"t" * 32, b"u" * 32, b"p" * 32
EPOCH = Epoch(3, b"s" * 32)
LARGE = 150_000
"""Length of an array that is stored in a separate file (1.2 MB)."""


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with contextlib.closing(Store(tmp_path)) as store:
        yield store


def to_comparable(value: Any) -> Any:
    """Convert nested dataclasses and arrays to values that can be compared with ==."""
    if isinstance(value, np.ndarray):
        assert value.dtype == np.float64
        return value.shape, value.tobytes()
    if is_dataclass(value):
        return {f.name: to_comparable(getattr(value, f.name)) for f in fields(value)}
    if isinstance(value, dict):
        return {key: to_comparable(each) for key, each in value.items()}
    return value


def state(value: float, size: int = 4, part: str = "weights", task: bytes = TASK) -> s.HoldState:
    return s.HoldState(
        task,
        part,
        EPOCH,
        {"w": np.full(size, value, float)},
        {"rows": 12, "is_on": True, "rate": 0.1},
    )


def reopen(folder: Path) -> s.Saved:
    with contextlib.closing(Store(folder)) as again:
        return again.load()


# Round trips


def test_every_record_type_round_trips(tmp_path: Path, store: Store) -> None:
    half = s.Prepare(
        b"x" * 16,
        TASK,
        "weights",
        PEER,
        EPOCH,
        {"w": np.array([1.5, np.inf, -0.0]), "n": np.array(2.0)},
    )
    result = s.KeepResult(
        TASK, "statistics", Epoch(2, PEER), {"m": np.ones((2, 3, 4))}, {"peers": 3}
    )
    invite = s.KeepInvite(b"i" * 32, 1700000000.25, True)
    score = s.AddScore(TASK, 1700000000.5, 7, 0.875)
    task = s.KeepTask(TASK, b"card", "accepted")
    store.commit(
        (state(1), half, result, invite, score, task, s.Apply(b"y" * 16, TASK, "weights", PEER))
    )
    store.commit(
        (
            s.KeepRevocation(b"r1"),
            s.KeepRevocation(b"r0"),
            s.KeepRevocation(b"r1"),
            s.KeepRecord(PEER, b"record"),
        )
    )
    store.commit(
        (
            s.KeepCertificate(PEER, b"leaf"),
            s.KeepSequence(5),
            s.KeepGrant(TASK, SignedGrant(b"first", b"1")),
            s.KeepGrant(TASK, SignedGrant(b"\xc3\xa4", b"2")),
        )
    )
    store.close()
    assert to_comparable(reopen(tmp_path)) == to_comparable(
        s.Saved(
            states={(TASK, "weights"): state(1)},
            results={(TASK, "statistics"): result},
            prepared={b"x" * 16: half},
            applied={(PEER, TASK, "weights"): b"y" * 16},
            tasks={TASK: task},
            revocations=(b"r1", b"r0"),
            records={PEER: b"record"},
            certificates={PEER: b"leaf"},
            invites={b"i" * 32: invite},
            sequence=5,
            scores={TASK: (score,)},
            grants={TASK: SignedGrant(b"\xc3\xa4", b"2")},
        )
    )


def test_arrays_of_any_layout_load_as_float64(store: Store) -> None:
    table = np.arange(6.0).reshape(2, 3)
    arrays = {
        "turned": table.T,
        "every second": table[:, ::2],
        "halves": table.astype(np.float32),
        "big-endian": table.astype(">f8"),
    }
    store.commit((s.HoldState(TASK, "weights", EPOCH, arrays, {}),))
    found = store.load().states[TASK, "weights"].arrays
    assert {name: (a.dtype.str, a.tolist()) for name, a in found.items()} == {
        n: ("<f8", a.tolist()) for n, a in arrays.items()
    }


def test_nan_score_round_trips(store: Store) -> None:
    store.commit((s.AddScore(TASK, 1.0, 1, float("nan")),))
    assert np.isnan(store.load().scores[TASK][0].now)


def test_newest_thousand_scores_per_task_are_retained(store: Store) -> None:
    store.commit(
        [s.AddScore(task, float(k), k, 0.5) for k in range(1005) for task in (TASK, OTHER_TASK)]
    )
    assert [[p.exchanges for p in store.load().scores[task]] for task in (TASK, OTHER_TASK)] == [
        list(range(5, 1005))
    ] * 2


def test_sequence_number_never_decreases(store: Store) -> None:
    store.commit((s.KeepSequence(9),))
    store.commit((s.KeepSequence(4),))
    assert store.load().sequence == 9


def test_erasing_task_keeps_card_decision_and_other_tasks(store: Store) -> None:
    kept = (
        s.KeepTask(TASK, b"card", "left"),
        s.Apply(b"y" * 16, OTHER_TASK, "weights", PEER),
        state(2, task=OTHER_TASK),
    )
    gone = (
        s.Apply(b"z" * 16, TASK, "weights", PEER),
        state(1, LARGE),
        s.KeepResult(TASK, "weights", EPOCH, {}, {}),
        s.AddScore(TASK, 1.0, 1, 0.5),
    )
    store.commit((*kept, *gone, s.Prepare(b"x" * 16, TASK, "weights", PEER, EPOCH, {})))
    store.commit((s.EraseTask(TASK),))
    found = store.load()
    assert set(found.states) == {(OTHER_TASK, "weights")}
    assert (found.results, found.prepared, found.scores) == ({}, {}, {})
    assert found.tasks[TASK].decision == "left"
    assert set(found.applied) == {(PEER, OTHER_TASK, "weights")}


def _apply_to_model(saved: dict[str, Any], record: Any) -> None:
    """Apply a record to the dictionary that serves as the reference model."""
    match record:
        case s.HoldState():
            saved["states"][record.task, record.part] = record
        case s.KeepResult():
            saved["results"][record.task, record.part] = record
        case s.Prepare():
            saved["prepared"][record.xid] = record
        case s.Settle():
            saved["prepared"].pop(record.xid, None)
        case s.Apply():
            saved["applied"][record.partner, record.task, record.part] = record.xid
        case s.EraseTask():
            for table in ("states", "results"):
                saved[table] = {
                    key: kept for key, kept in saved[table].items() if key[0] != record.task
                }
            saved["prepared"] = {
                xid: kept for xid, kept in saved["prepared"].items() if kept.task != record.task
            }
            saved["applied"] = {
                key: xid for key, xid in saved["applied"].items() if key[1] != record.task
            }
        case s.KeepRecord():
            saved["records"][record.peer] = record.card
        case s.ForgetRecord():
            saved["records"].pop(record.peer, None)
        case s.KeepInvite():
            saved["invites"][record.digest] = record
        case s.SpendInvite():
            saved["invites"].pop(record.digest, None)
        case s.KeepSequence():
            saved["sequence"] = max(saved["sequence"], record.number)


TASKS, PARTS, XIDS, PEERS = (
    st.sampled_from(words) for words in ((TASK, OTHER_TASK), ("a", "b"), (b"1", b"2"), (b"p", b"q"))
)
ARRAYS = st.builds(
    lambda size, value: {"w": np.full(size, value, float)},
    st.sampled_from([0, 3, LARGE]),
    st.floats(-2, 2),
)
EPOCHS = st.builds(Epoch, st.integers(0, 2**53), PEERS)
RECORDS = st.one_of(
    st.builds(s.HoldState, TASKS, PARTS, EPOCHS, ARRAYS, st.just({})),
    st.builds(s.KeepResult, TASKS, PARTS, EPOCHS, ARRAYS, st.just({})),
    st.builds(s.Prepare, XIDS, TASKS, PARTS, PEERS, EPOCHS, ARRAYS),
    st.builds(s.Settle, XIDS),
    st.builds(s.Apply, XIDS, TASKS, PARTS, PEERS),
    st.builds(s.EraseTask, TASKS),
    st.builds(s.KeepRecord, PEERS, st.binary(max_size=3)),
    st.builds(s.ForgetRecord, PEERS),
    st.builds(s.KeepInvite, XIDS, st.floats(0, 9), st.booleans()),
    st.builds(s.SpendInvite, XIDS),
    st.builds(s.KeepSequence, st.integers(0, 9)),
)


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(st.lists(st.lists(RECORDS, max_size=4), max_size=6), st.integers(0, 6))
def test_commits_match_reference_model(
    tmp_path_factory: pytest.TempPathFactory, commits: Any, crash: int
) -> None:
    folder = tmp_path_factory.mktemp("store")
    model: dict[str, Any] = {
        "states": {},
        "results": {},
        "prepared": {},
        "applied": {},
        "records": {},
        "invites": {},
        "sequence": 0,
    }
    store = Store(folder)
    for index, records in enumerate(commits):
        store.commit(records)
        for record in records:
            _apply_to_model(model, record)
        if index == crash:
            store.close()
            store = Store(folder)
    assert to_comparable(store.load()) == to_comparable(s.Saved(**model))
    _assert_no_orphans(folder)
    store.close()
    shutil.rmtree(folder)


def _assert_no_orphans(folder: Path) -> None:
    """Assert that the tensor files are exactly those that the database references."""
    with contextlib.closing(sqlite3.connect(folder / "state.db")) as found:
        tables = ("states", "results", "prepared")
        named = {
            name
            for table in tables
            for (name,) in found.execute(f"SELECT file FROM {table} WHERE file IS NOT NULL")
        }
    assert {path.name for path in (folder / "tensors").iterdir()} == named


# Corruption and disk errors


def _truncate(file: Path) -> None:
    os.truncate(file, 1000)


def _corrupt_bytes(file: Path) -> None:
    content = bytearray(file.read_bytes())
    content[-5] ^= 1
    file.write_bytes(content)


@pytest.mark.parametrize("damage", [_truncate, _corrupt_bytes, Path.unlink])
def test_corrupt_part_is_discarded_and_reported(
    tmp_path: Path, store: Store, damage: Callable[[Path], None]
) -> None:
    small = {"w": np.ones(3)}
    store.commit((state(1, LARGE), s.Prepare(b"x" * 16, TASK, "weights", PEER, EPOCH, small)))
    store.commit((s.KeepResult(TASK, "weights", EPOCH, small, {}), state(2, part="statistics")))
    store.close()
    [file] = (tmp_path / "tensors").iterdir()
    damage(file)
    assert set(read_saved(tmp_path).states) == {(TASK, "statistics")}
    with contextlib.closing(Store(tmp_path)) as again:
        found = again.load()
        assert set(found.states) == {(TASK, "statistics")}
        assert found.prepared == {}, "a prepared update is discarded with its state"
        assert set(found.results) == {(TASK, "weights")}
        [loss] = again.losses
        assert "state (weights) of task 74747474 is lost" in loss
        again.load()
        assert again.losses == ()
    _assert_no_orphans(tmp_path)


def test_corrupt_result_does_not_discard_state(tmp_path: Path, store: Store) -> None:
    store.commit((state(1), s.KeepResult(TASK, "weights", EPOCH, {"w": np.ones(LARGE)}, {})))
    [file] = (tmp_path / "tensors").iterdir()
    file.unlink()
    assert (set(store.load().states), store.load().results) == ({(TASK, "weights")}, {})


def test_orphaned_files_are_deleted_on_open(tmp_path: Path, store: Store) -> None:
    store.commit((state(1, LARGE),))
    store.close()
    (tmp_path / "tensors" / "a.tmp").write_bytes(b"half of")
    (tmp_path / "tensors" / ("0" * 64)).write_bytes(b"nobody's")
    assert set(reopen(tmp_path).states) == {(TASK, "weights")}
    _assert_no_orphans(tmp_path)


def test_newer_database_is_rejected_unmodified(tmp_path: Path, store: Store) -> None:
    store.close()
    with contextlib.closing(sqlite3.connect(tmp_path / "state.db")) as newer:
        newer.execute("PRAGMA user_version = 99")
    before = (tmp_path / "state.db").read_bytes()
    for attempt in (Store, read_saved):
        with pytest.raises(
            StoreTooNew, match=r"newer Chinwag \(format 99; this one knows 1\)"
        ) as caught:
            attempt(tmp_path)
        assert (caught.value.exit, caught.value.next) == (
            7,
            "install that version or a newer one from its source folder or wheel",
        )
    assert (tmp_path / "state.db").read_bytes() == before


def _write_garbage(path: Path) -> None:
    path.write_bytes(b"this is no database, but long enough for one " * 100)


def _write_foreign_database(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as other:
        other.execute("CREATE TABLE bookmarks (url)")


@pytest.mark.parametrize("spoil", [_write_garbage, _write_foreign_database])
def test_foreign_database_is_rejected_unmodified(
    tmp_path: Path, spoil: Callable[[Path], None]
) -> None:
    spoil(tmp_path / "state.db")
    before = (tmp_path / "state.db").read_bytes()
    for attempt in (Store, read_saved):
        with pytest.raises(
            StoreDamaged, match=r"state\.db is (damaged|the database of another program)"
        ):
            attempt(tmp_path)
    assert (tmp_path / "state.db").read_bytes() == before


def test_uncreatable_folder_raises_store_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(StoreError, match="cannot be used: Not a directory"):
        Store(tmp_path / "file" / "home")


def test_unknown_record_rolls_back_commit(store: Store) -> None:
    with pytest.raises(TypeError, match="str is not a store record"):
        store.commit((s.KeepSequence(1), "surprise"))
    assert store.load().sequence == 0


@pytest.mark.skipif(os.name != "posix", reason="Windows has no modes")
def test_store_files_are_owner_only(tmp_path: Path) -> None:
    folder = tmp_path / "home"
    folder.mkdir(mode=0o755)
    with contextlib.closing(Store(folder)) as store:
        store.commit((state(1, LARGE),))
        modes = {path: stat.S_IMODE(path.stat().st_mode) for path in (folder, *folder.rglob("*"))}
    assert {path.name: oct(mode) for path, mode in modes.items() if mode & 0o077} == {}


# Locking


@pytest.mark.slow
def test_writer_lock_survives_readers_in_same_process(store: Store, tmp_path: Path) -> None:
    read_saved(tmp_path)
    for _ in range(2):
        with pytest.raises(StoreBusy):
            Store(tmp_path)
    probe = f"from pathlib import Path; from peer.home.store import Store; Store(Path({str(tmp_path)!r}))"
    done = subprocess.run(
        [sys.executable, "-c", probe], cwd=Path(__file__).parents[3], capture_output=True, text=True
    )
    assert f"(process {os.getpid()})" in done.stderr, (
        "a lock of this process was lost when it closed the same file elsewhere"
    )


def test_reading_new_home_returns_empty_state(tmp_path: Path) -> None:
    assert read_saved(tmp_path) == s.Saved()
    assert [*tmp_path.iterdir()] == []


# Identity changes

NOW = 1_700_000_000


def test_network_change_clears_state(tmp_path: Path) -> None:
    home = Home(tmp_path)
    first, second = (
        found_network(bytes([n]) * 32, bytes([n + 1]) * 32, bytes([n + 2]) * 32, NOW)
        for n in (1, 11)
    )
    save_identity(home, first)
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit((state(1, LARGE), s.KeepSequence(7), s.KeepRevocation(b"r")))
    assert reopen(tmp_path).sequence == 7
    save_identity(home, second)
    assert to_comparable(reopen(tmp_path)) == to_comparable(s.Saved())
    _assert_no_orphans(tmp_path)


def test_pause_and_audit_log_survive_network_change(tmp_path: Path) -> None:
    home = Home(tmp_path)
    save_identity(home, found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW))
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit(
            (
                s.KeepPause(Seconds(NOW)),
                AuditEntry(NOW, TASK, "pumps", "statistics", PEER, "nas", 100, b"d" * 32),
            )
        )
    save_identity(home, found_network(b"s" * 32, b"b" * 32, b"q" * 32, NOW))
    assert to_comparable(reopen(tmp_path)) == to_comparable(s.Saved(paused_since=Seconds(NOW)))
    assert [one["bytes"] for one in read_audit_log(tmp_path)["sums"]] == [100]


def test_key_change_keeps_tasks_and_drops_averaging_state(tmp_path: Path) -> None:
    home = Home(tmp_path)
    first = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
    save_identity(home, first)
    kept = s.KeepTask(TASK, b"card", "accepted")
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit((state(1, LARGE), kept, s.KeepSequence(7)))
    assert reopen(tmp_path).states
    save_identity(home, found_network(b"r" * 32, b"a" * 32, b"q" * 32, NOW))
    found = reopen(tmp_path)
    assert not found.states
    assert found.tasks == {TASK: kept}
    _assert_no_orphans(tmp_path)


def test_key_change_queues_only_valid_grants_for_signing(tmp_path: Path) -> None:
    home = Home(tmp_path)
    identity = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
    save_identity(home, identity)
    card = {"name": "pumps", "about": "", "columns": [], "leaves": "", "ends": None}
    grant = Grant(hours=(60, 120), only=(PEER,))
    records = [
        SignedGrant.signed(task, card, grant, NOW, identity.key, bytes.hex)
        for task in (TASK, OTHER_TASK)
    ]
    changed = SignedGrant(records[1].text.replace(b"02:00", b"03:00"), records[1].signature)
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit([s.KeepTask(task, b"card", "accepted") for task in (TASK, OTHER_TASK)])
        store.commit((s.KeepGrant(TASK, records[0]), s.KeepGrant(OTHER_TASK, changed)))
    save_identity(home, found_network(b"r" * 32, b"a" * 32, b"q" * 32, NOW))
    assert reopen(tmp_path).grants == {TASK: grant, OTHER_TASK: changed}
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit((s.KeepGrant(TASK, records[0]),))
    assert reopen(tmp_path).grants == {TASK: records[0], OTHER_TASK: changed}
    save_identity(home, found_network(b"s" * 32, b"b" * 32, b"q" * 32, NOW))
    assert reopen(tmp_path).grants == {}


def test_committed_leaf_updates_identity(tmp_path: Path) -> None:
    home = Home(tmp_path)
    identity = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
    save_identity(home, identity)
    assert identity.authority is not None
    assert identity.authority_key is not None
    leaf = issue_leaf(
        identity.authority_key, identity.authority, identity.key.public_key(), NOW + 1000
    )
    with contextlib.closing(Store(tmp_path)) as store:
        store.commit((s.KeepLeaf(leaf, identity.authority),))
    assert load_identity(home).leaf == leaf != identity.leaf
