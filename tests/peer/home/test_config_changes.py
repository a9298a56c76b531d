"""Two writers of `config.toml` keep each other's changes."""

from msgspec.structs import replace

from peer.home.config import Config, Home, TaskTable, load_config, save_config
from peer.home.config_changes import merge_changes, save_changes

BEFORE = TaskTable(source="/rows.csv", map={"age": "years", "bmi": "NA"})


def test_entry_that_another_writer_has_added_stays():
    latest = replace(BEFORE, map=BEFORE.map | {"hiv": "NA"})
    merged = merge_changes(BEFORE, replace(BEFORE, source="/other.csv"), latest)
    assert merged == replace(latest, source="/other.csv")


def test_only_the_entries_that_a_writer_has_changed_or_deleted_are_applied():
    latest = replace(BEFORE, map=BEFORE.map | {"hiv": "NA", "age": "NA"})
    after = replace(BEFORE, map={"age": "years", "sex": "gender"})
    assert merge_changes(BEFORE, after, latest).map == {"age": "NA", "hiv": "NA", "sex": "gender"}


def test_stale_writer_keeps_the_table_of_another_task(tmp_path):
    home = Home(tmp_path)
    before = Config()
    save_config(home, replace(before, tasks={"risk": BEFORE}))
    save_changes(home, before, replace(before, tasks={"other": BEFORE}))
    assert set(load_config(home).tasks) == {"risk", "other"}
