"""A folder or pattern accounts for every file, as read, skipped or repeated."""

import shlex

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.table import read_table
from peer.tabular.private_reading import check_private_table


def format_day(day, hours=range(10)):
    return "time,temp\n" + "".join(
        f"2026-03-0{day} {hour:02}:00,{20 + day}.{hour}\n" for hour in hours
    )


@pytest.fixture
def logs(tmp_path):
    for day in (1, 2, 3):
        (tmp_path / f"day{day}.csv").write_text(format_day(day))
    return tmp_path


def read(source):
    table = read_table(source)
    return sum(len(block.lines) for block in table.blocks()), "\n".join(table.notes)


def test_folder_of_classes_is_refused_with_the_command_that_takes_it(tmp_path):
    folder = tmp_path / "my photos"
    (folder / "owl").mkdir(parents=True)
    with pytest.raises(DataError) as caught:
        read_table(folder)
    assert shlex.split(caught.value.next)[1:6] == ["task", "new", "NAME", "--data", str(folder)]


def test_every_entry_of_a_folder_is_named_or_counted(logs):
    for name in ("README.md", "~$day2.csv", ".DS_Store"):
        (logs / name).write_text("not a table")
    (logs / "day4.csv").write_text("time,temp\n")
    (logs / "old").mkdir()
    rows, notes = read(logs)
    assert rows == 30
    assert notes.splitlines() == [
        "Files read: 3, from day1.csv to day3.csv.",
        "Files skipped because they have no rows: 1 (day4.csv).",
        "Files skipped because they are lock files or hidden: 2 (.DS_Store, ~$day2.csv).",
        "Files skipped because they are folders or their names do not suggest a table: 2 (README.md, old).",
    ]


@pytest.mark.parametrize("name", ["~$day2.csv", "day2.csv.lock", "day4.csv.part"])
def test_pattern_skips_lock_files(logs, name):
    (logs / name).write_bytes(b"\x04user" + bytes(100))
    rows, notes = read(logs / "*day*")
    assert rows == 30
    assert f"lock files or hidden: 1 ({name})" in notes


@pytest.mark.parametrize("hours", [range(10), range(4)])
def test_copy_whose_rows_another_file_holds_is_skipped(logs, hours):
    (logs / "day2.sync-conflict-1.csv").write_text(format_day(2, hours))
    rows, notes = read(logs)
    assert rows == 30
    assert "day2.sync-conflict-1.csv repeats day2.csv" in notes
    with pytest.raises(DataError, match="repeats another file"):
        check_private_table(read_table(logs), {}, "")


def test_longer_copy_replaces_its_original(logs):
    (logs / "later.csv").write_text(format_day(2, range(12)))
    rows, notes = read(logs)
    assert rows == 32
    assert "day2.csv repeats later.csv" in notes


def test_diverged_copy_is_read_with_a_warning(logs):
    (logs / "other.csv").write_text(format_day(2, [*range(8), 20]))
    rows, notes = read(logs)
    assert rows == 39
    assert "read twice, because files begin alike: other.csv repeats day2.csv" in notes


def test_equal_files_of_single_records_are_all_read(tmp_path):
    for patient in range(3):
        (tmp_path / f"patient{patient}.csv").write_text("age,stage\n61,2\n")
    assert read(tmp_path)[0] == 3
