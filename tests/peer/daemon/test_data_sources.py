"""Tests of per-task data settings and file change detection."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from peer.core.events import RowsChanged, TaskId
from peer.daemon.data_sources import DataSources, build_open_settings
from peer.daemon.data_watcher import DataFileWatcher
from peer.home.config import Config, Home, PeerTable, RowsTable, TaskTable, load_config, save_config
from peer.text.errors import ControlError
from protocol.membership.identity import PeerId

TASK, OTHER = TaskId(b"\x01" * 32), TaskId(b"\x02" * 32)
ME = PeerId(b"p" * 32)


def touch(path: Path, text: str, at: int) -> None:
    path.write_text(text)
    os.utime(path, (at, at))


def test_change_is_reported_once_file_is_stable(tmp_path: Path) -> None:
    file = tmp_path / "rows.csv"
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher()
    touch(file, "a,b\n1,2\n", 1000)
    watch.begin_read(TASK, tables[TASK])
    assert watch.poll(tables) == []
    assert watch.poll(tables) == []
    touch(file, "a,b\n1,2\n3,", 1005)
    assert watch.poll(tables) == []  # The file may still be being written.
    touch(file, "a,b\n1,2\n3,4\n", 1006)
    assert watch.poll(tables) == []
    assert watch.poll(tables) == [RowsChanged(TASK)]
    assert watch.poll(tables) == []


def test_sheet_changes_with_its_workbook(tmp_path: Path) -> None:
    file = tmp_path / "rows.xlsx"
    tables = {TASK: TaskTable(source=f"{file}#Sheet 2")}
    watch = DataFileWatcher()
    touch(file, "one", 1000)
    watch.begin_read(TASK, tables[TASK])
    assert watch.poll(tables) == []
    touch(file, "two", 1005)
    assert watch.poll(tables) == []
    assert watch.poll(tables) == [RowsChanged(TASK)]


def simulate_growth(
    file: Path,
    watch: DataFileWatcher,
    tables: dict[TaskId, TaskTable],
    now: list[float],
    seconds: int,
) -> list[int]:
    """Append a row every second, poll every five, and return the times at which a reload was
    due.
    """
    read = []
    for _ in range(seconds):
        now[0] += 1
        with file.open("a") as log:
            log.write("3,4\n")
        if now[0] % 5 == 0 and watch.poll(tables):
            read.append(int(now[0]))
            assert watch.begin_read(TASK, tables[TASK]), (
                "what follows the last line end must not count"
            )
            now[0] += SLOW_S if len(read) == 1 else 0
            watch.end_read(TASK)
    return read


SLOW_S = 10


def test_growing_file_is_reread_less_often_when_reads_are_slow(tmp_path: Path) -> None:
    file, now = tmp_path / "log.csv", [0.0]
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher(lambda: now[0])
    file.write_text("a,b\n1,2\n")
    assert not watch.begin_read(TASK, tables[TASK])
    watch.end_read(TASK)
    assert simulate_growth(file, watch, tables, now, 200) == [35, 135, 165, 195]
    assert watch.poll(tables) == [RowsChanged(TASK)], "it is at rest"
    assert not watch.begin_read(TASK, tables[TASK])


def test_read_is_retried_after_out_of_memory(tmp_path: Path) -> None:
    file, now = tmp_path / "rows.csv", [0.0]
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher(lambda: now[0])
    file.write_text("a\n1\n")
    watch.begin_read(TASK, tables[TASK])
    now[0] = SLOW_S
    watch.end_read(TASK)
    watch.schedule_retry(TASK)
    now[0] += SLOW_S * 10 - 1
    assert watch.poll(tables) == []
    now[0] += 1
    assert watch.poll(tables) == [RowsChanged(TASK)]
    assert watch.poll(tables) == []


def test_change_during_read_is_detected(tmp_path: Path) -> None:
    file = tmp_path / "rows.csv"
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher()
    touch(file, "a\n1\n", 1000)
    watch.begin_read(TASK, tables[TASK])
    touch(file, "a\n1\n2\n", 1001)
    watch.poll(tables)
    assert watch.poll(tables) == [RowsChanged(TASK)]


def test_deleted_file_is_reported_once_and_again_when_replaced(tmp_path: Path) -> None:
    file = tmp_path / "rows.csv"
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher()
    touch(file, "a\n1\n", 1000)
    watch.begin_read(TASK, tables[TASK])
    file.unlink()
    assert [watch.poll(tables) for _ in range(3)] == [[], [RowsChanged(TASK)], []]
    touch(file, "a\n2\n3\n", 1001)
    watch.poll(tables)
    assert watch.poll(tables) == [RowsChanged(TASK)]


def test_new_source_counts_as_change(tmp_path: Path) -> None:
    old, new = tmp_path / "old.csv", tmp_path / "new.csv"
    touch(old, "a\n1\n", 1000)
    touch(new, "a\n2\n", 1000)
    watch = DataFileWatcher()
    watch.begin_read(TASK, TaskTable(source=str(old)))
    assert watch.poll({TASK: TaskTable(source=str(old))}) == []
    tables = {TASK: TaskTable(source=str(new))}
    assert (watch.poll(tables), watch.poll(tables)) == ([], [RowsChanged(TASK)])


def test_non_file_sources_never_change(tmp_path: Path) -> None:
    watch = DataFileWatcher()
    tables = {TASK: TaskTable(source="digits"), OTHER: TaskTable()}
    assert watch.poll(tables) == watch.poll(tables) == watch.poll({}) == watch.poll(tables) == []


def save_table(sources, task, name, table, *, is_name_taken):
    sources.save_table(task, name, sources.table(task, name), table, is_name_taken=is_name_taken)


def make_sources(tmp_path: Path) -> DataSources:
    return DataSources(
        Home(tmp_path), Config(peer=PeerTable(name="pi"), rows=RowsTable(source="all.csv"))
    )


def test_task_source_defaults_to_device_source(tmp_path: Path) -> None:
    assert make_sources(tmp_path).table(TASK, "pumps").source == "all.csv"


def test_task_settings_are_saved_to_config(tmp_path: Path) -> None:
    rows = make_sources(tmp_path)
    table = rows.apply_overrides(
        rows.table(TASK, "pumps"), "pumps.csv", {"temp": "Temp_C"}, None, None
    )
    save_table(rows, TASK, "pumps", table, is_name_taken=False)
    assert rows.table(TASK, "pumps") == table
    assert load_config(Home(tmp_path)).tasks == {
        "pumps": TaskTable(source="pumps.csv", map={"temp": "Temp_C"})
    }
    later = rows.apply_overrides(table, None, None, None, 0.3)
    assert (later.source, later.map, later.holdout) == ("pumps.csv", {"temp": "Temp_C"}, 0.3)


def test_external_config_edits_apply_and_are_preserved(tmp_path: Path) -> None:
    rows, home = make_sources(tmp_path), Home(tmp_path)
    save_table(rows, TASK, "pumps", TaskTable(source="all.csv"), is_name_taken=False)
    config = load_config(home)
    new = TaskTable(source="new.csv")
    save_config(
        home,
        Config(
            peer=PeerTable(name="pi", port=1),
            rows=RowsTable(source="new.csv"),
            tasks={"pumps": new},
        ),
    )
    assert rows.table(TASK, "pumps") == rows.table(OTHER, "fans") == new
    assert rows.config.peer == config.peer, "what a daemon begins with counts when it is started"
    save_table(rows, OTHER, "fans", TaskTable(holdout=0.5), is_name_taken=False)
    rows.rename("shed")
    kept = load_config(home)
    assert (kept.peer.port, kept.peer.name, kept.rows.source, kept.tasks["pumps"]) == (
        1,
        "shed",
        "new.csv",
        new,
    )
    home.config.write_text("[peer\n")
    assert rows.table(TASK, "pumps") == new


def test_tasks_with_same_name_have_separate_settings(tmp_path: Path) -> None:
    rows = make_sources(tmp_path)
    save_table(rows, TASK, "pumps", TaskTable(source="a.csv"), is_name_taken=False)
    save_table(rows, OTHER, "pumps", TaskTable(source="b.csv"), is_name_taken=True)
    assert rows.table(TASK, "pumps").source == "a.csv"
    assert rows.table(OTHER, "pumps").source == "b.csv"


def test_holdout_seed_is_stable_and_differs_per_device() -> None:
    settings = build_open_settings(TaskTable(source="a.csv"), ME, TASK)
    assert settings == build_open_settings(TaskTable(source="a.csv"), ME, TASK)
    assert (
        settings["seed"]
        != build_open_settings(TaskTable(source="a.csv"), PeerId(b"q" * 32), TASK)["seed"]
    )
    assert 0 <= settings["seed"] < 2**63


def test_invalid_device_name_is_rejected(tmp_path: Path) -> None:
    rows = make_sources(tmp_path)
    with pytest.raises(ControlError):
        rows.rename("bell\x07")
    rows.rename("küche")
    assert load_config(Home(tmp_path)).peer.name == "küche"


def test_revision_reports_the_serving_settings_that_it_inherits(tmp_path: Path) -> None:
    save_table(make_sources(tmp_path), TASK, "pumps", TaskTable(use="local"), is_name_taken=True)
    sources = DataSources(Home(tmp_path), load_config(Home(tmp_path)), lambda task: [TASK])
    assert (
        sources.add_serving([{"id": OTHER.hex(), "name": "pumps"}])[0]["serving"]["use"] == "local"
    )


def test_forgotten_file_is_released_in_every_layout(tmp_path: Path) -> None:
    sources = make_sources(tmp_path)
    save_table(sources, TASK, "pumps", TaskTable(source="all.csv#header=3"), is_name_taken=False)
    sources.forget("all.csv")
    assert sources.files() == set()


def test_failed_read_is_retried_with_growing_pauses_until_one_succeeds(tmp_path: Path) -> None:
    file, now = tmp_path / "rows.csv", [0.0]
    tables = {TASK: TaskTable(source=str(file))}
    watch = DataFileWatcher(lambda: now[0])
    file.write_text("a\n1\n")
    watch.begin_read(TASK, tables[TASK])
    retries = []
    for now[0] in range(0, 2200, 5):
        if watch.poll(tables):
            retries.append(now[0])
        watch.schedule_retry(TASK)
    assert retries == [30, 90, 210, 450, 930, 1530, 2130]
    watch.cancel_retry(TASK)
    now[0] = 9000
    assert watch.poll(tables) == []


def test_inferred_class_stays_out_of_the_settings_and_ends_with_its_threshold(
    tmp_path: Path,
) -> None:
    sources = make_sources(tmp_path)
    save_table(sources, TASK, "pumps", TaskTable(threshold=0.1), is_name_taken=False)
    sources.save_positive(TASK, "pumps", "worn")
    save_table(sources, TASK, "pumps", sources.table(TASK, "pumps"), is_name_taken=False)
    assert make_sources(tmp_path).table(TASK, "pumps").positive == "worn"
    assert "worn" not in (tmp_path / "config.toml").read_text()
    for table in (TaskTable(), TaskTable(threshold=0.2), TaskTable(threshold=0.2, positive="ok")):
        save_table(sources, TASK, "pumps", table, is_name_taken=False)
        assert sources.table(TASK, "pumps").positive == table.positive
