"""Tests of how the watcher tells appended rows from other changes."""

import gzip

import pytest

from peer.core.events import RowsAppended, RowsChanged, TaskId
from peer.daemon import append_tracker, data_watcher
from peer.daemon.data_watcher import POLL_S, DataFileWatcher
from peer.home.config import TaskTable

TASK = TaskId(bytes(32))


class WatchedLog:
    def __init__(self, folder, n_lines=3000, is_paced=True):
        self.now = 0.0
        self.path = folder / "log.csv"
        self.path.write_text("".join(f"{k:05},{'7' * 93}\n" for k in range(n_lines)))
        self.tables = {TASK: TaskTable(source=f"{self.path}*")}
        self.watcher = DataFileWatcher(lambda: self.now, is_paced=is_paced)
        self.watcher.begin_read(TASK, self.tables[TASK])

    def append(self):
        with self.path.open("a") as file:
            file.write(f"00000,{'8' * 93}\n")

    def overwrite(self):
        with self.path.open("r+b") as file:
            file.seek(140_010)
            file.write(b"0")

    def replace(self, content):
        temporary = self.path.with_name("new")
        temporary.write_bytes(content)
        temporary.replace(self.path)

    def poll(self, count=2):
        events = []
        for _ in range(count):
            self.now += POLL_S
            events += self.watcher.poll(self.tables)
        return events


def test_appended_rows_are_counted_across_rotation_and_replacement(tmp_path):
    log = WatchedLog(tmp_path)
    log.append()
    assert log.watcher.list_unread(log.tables) == log.poll(4) == [RowsAppended(TASK, 1, 3000)]
    log.replace(log.path.read_bytes() + b"1,2\n")
    assert log.poll() == [RowsAppended(TASK, 2, 3000)]
    log.path.rename(tmp_path / "log.csv.1")
    log.append()
    assert log.poll() == [RowsAppended(TASK, 3, 3000)]
    (tmp_path / "log.csv.1").unlink()
    assert log.poll() == [RowsChanged(TASK)]


def test_compressed_files_count_towards_the_size_of_the_table(tmp_path):
    (tmp_path / "log.csv.1.gz").write_bytes(gzip.compress(b"7" * 500_000))
    log = WatchedLog(tmp_path, n_lines=10)
    log.append()
    assert log.poll() == [RowsAppended(TASK, 1, 5010)]


@pytest.mark.parametrize("options", [{"n_lines": 1999}, {"is_paced": False}])
def test_small_or_unpaced_table_is_read_at_every_change(tmp_path, options):
    log = WatchedLog(tmp_path, **options)
    log.append()
    assert log.poll() == [RowsChanged(TASK)]


@pytest.mark.parametrize("edit", ["overwrite", "shift", "replace"])
def test_edit_is_reported_promptly_even_without_the_sweep(tmp_path, monkeypatch, edit):
    monkeypatch.setattr(append_tracker, "SWEEP_BLOCKS", 0)
    log = WatchedLog(tmp_path)
    content = log.path.read_bytes() + b"1,2\n"
    if edit == "overwrite":
        log.overwrite()
    elif edit == "shift":
        log.path.write_bytes(content.replace(b"00005,7", b"00005,"))
    else:
        log.replace(content.replace(b"00005,7", b"00005,1"))
    assert log.poll() == [RowsChanged(TASK)]


def test_sweep_finds_a_digit_that_was_overwritten_while_the_file_grew(tmp_path, monkeypatch):
    monkeypatch.setattr(append_tracker, "SWEEP_BLOCKS", 1)
    log = WatchedLog(tmp_path)
    log.overwrite()
    log.append()
    assert log.poll(60) == [RowsAppended(TASK, 1, 3000), RowsChanged(TASK)]


def test_size_is_reported_before_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(data_watcher, "MAX_FILE_BYTES", 375_050)
    log = WatchedLog(tmp_path)
    assert log.watcher.describe_size(TASK) is None
    log.append()
    log.poll()
    assert log.watcher.describe_size(TASK) == {"size_bytes": 300_100, "limit_bytes": 375_050}


def test_owner_who_waits_finds_new_files_and_paced_rows_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(data_watcher, "STILL_S", 0.0)
    log = WatchedLog(tmp_path)
    assert log.watcher.list_changed(log.tables) == []
    log.append()
    assert log.poll() == [RowsAppended(TASK, 1, 3000)]
    assert log.watcher.list_changed(log.tables) == [TASK]
    assert not log.watcher.begin_read(TASK, log.tables[TASK])
    assert log.watcher.list_changed(log.tables) == []
    (tmp_path / "log.csv.2").write_text("1,2\n")
    assert log.watcher.list_changed(log.tables) == [TASK]


def test_awaited_file_that_is_being_written_is_read_as_growing(tmp_path, monkeypatch):
    log = WatchedLog(tmp_path)
    log.append()
    monkeypatch.setattr(data_watcher.time, "sleep", lambda seconds: log.append())
    assert log.watcher.list_changed(log.tables) == [TASK]
    assert log.watcher.begin_read(TASK, log.tables[TASK])
