"""Snapshots of real files, and their comparison with released rows."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from peer.core.release_rule.jobs import DeleteCopies, RelatedScopes
from peer.learning.errors import DataError
from peer.learning.secagg.table_cell_hashes import Cells
from peer.tabular.io.source_spec import Source
from peer.tabular.io.table import read_table
from peer.worker.dataset_snapshots import SnapshotFolder
from peer.worker.release_rule.jobs import compare_rows, run_ledger_job

from .job_builders import build_comparison

TABLE = np.random.default_rng(0).random((1700, 3))
A, B = b"a" * 32, b"b" * 32


class Device:
    def __init__(self, folder):
        self.folder, self.releases = folder, []
        self.restart()

    def restart(self):
        self.store = SnapshotFolder(self.folder / "snapshots")

    def compare(self, table, scope=A, columns=(0, 1), name="rows.csv", scopes=(A, B)):
        def read(settings):
            values = np.loadtxt(Source.parse(settings["source"]).path, delimiter=",")
            return values, Cells.from_columns({f"c{k}": values[:, k] for k in columns})

        np.savetxt(self.folder / name, table, delimiter=",")
        _, self.view = self.store.open(scope, {"source": str(self.folder / name)}, read)
        result = compare_rows(self.store, build_comparison(self.view, scopes, self.releases))
        return result if isinstance(result, RelatedScopes) else result.comparison

    def release(self, table, version, *, is_correction=False):
        self.compare(table)
        self.releases.append((self.view, version, True, is_correction, len(self.releases)))


@pytest.fixture
def device(tmp_path):
    device = Device(tmp_path)
    device.release(TABLE[:50], b"1")
    return device


@pytest.mark.parametrize("scope", [A, B])
def test_order_name_and_unread_columns_do_not_change_a_snapshot(device, scope):
    report = device.compare(TABLE[49::-1] + np.array([0, 0, 1]), scope, name="export.csv")
    assert (list(report.unchanged), report.is_fresh) == ([b"1"], False)


@pytest.mark.parametrize(
    ("table", "is_fresh"),
    [
        (TABLE[:69], False),
        (TABLE[:70], True),
        (TABLE[:35], False),
        (TABLE[:25], True),
        (np.tile(TABLE[:50], (2, 1)), False),
    ],
)
def test_freshness_needs_enough_unreleased_rows(device, table, is_fresh):
    assert device.compare(table).is_fresh is is_fresh


def test_repeated_values_of_coarse_columns_count_as_new_rows(tmp_path):
    device = Device(tmp_path)
    device.release(TABLE[:50].round(), b"1")
    assert [device.compare(TABLE[:count].round()).is_fresh for count in (69, 70)] == [
        False,
        True,
    ]


@pytest.mark.slow
def test_old_files_concatenated_are_not_fresh_after_a_checkpoint_and_a_restart(device):
    for k in range(1, 41):
        device.release(TABLE[40 * k : 40 * k + 50], b"%d" % (k + 1))
    device.restart()
    assert not device.compare(TABLE[:1650]).is_fresh
    assert len(device.store.views) < 15
    assert len(list(device.folder.glob("snapshots/*/*.csv"))) == 2


def test_rows_are_recognized_in_another_file_and_other_rows_are_not(device):
    assert not isinstance(
        device.compare(TABLE[100:150], B, name="other.csv", scopes=[B]), RelatedScopes
    )
    assert device.compare(TABLE[10:60], B, (1, 2), name="upload.csv", scopes=[B]) == RelatedScopes(
        [A]
    )


def test_another_task_reads_its_own_columns_from_the_copy(device):
    view = device.compare(TABLE[:55], B, (1, 2)).copies[b"1"]
    assert np.array_equal(device.store.load(view), TABLE[:50])
    run_ledger_job(device.store, DeleteCopies([A, B]))
    device.restart()
    device.compare(TABLE[:55], B, (1, 2))
    assert not any(map(Path.is_dir, device.folder.glob("snapshots/*")))
    with pytest.raises(DataError, match="missing"):
        device.store.load(view)


def test_version_is_not_offered_for_columns_in_which_it_was_not_fresh(device):
    changed = TABLE[:50] + np.array([0, 1, 0])
    device.release(changed, b"2")
    assert list(device.compare(changed, B, (0, 2)).unchanged) == [b"1"]


def test_corrections_must_leave_most_of_the_fresh_rows(device):
    assert list(device.compare(TABLE[15:200]).correctable) == [b"1"]
    device.release(TABLE[15:200], b"1", is_correction=True)
    assert [list(device.compare(TABLE[first:200]).correctable) for first in (24, 25)] == [
        [b"1"],
        [],
    ]


def test_deleting_the_folder_does_not_make_rows_fresh(device):
    shutil.rmtree(device.folder / "snapshots")
    device.restart()
    assert not device.compare(TABLE[:51]).is_fresh
    assert device.compare(TABLE[:80]).is_fresh


def test_damaged_copy_is_not_used(device):
    [copy] = device.folder.glob("snapshots/*/*.csv")
    np.savetxt(copy, TABLE[:49], delimiter=",")
    assert device.compare(TABLE[:55], B).copies == {}


@pytest.mark.parametrize(
    "source", ["", "day*.csv", "day1.csv", "day1.csv#header=1", "rows.db#visits"]
)
def test_copy_of_any_kind_of_source_outlives_the_original(tmp_path, source):
    def read(settings):
        cells = [
            cell for block in read_table(settings["source"]).blocks() for cell in block.columns[0]
        ]
        return cells, Cells.from_columns({"x": cells})

    (folder := tmp_path / "exports").mkdir()
    for day in (1, 2):
        (folder / f"day{day}.csv").write_text(f"x,y\n{day},2\n3,4\n")
    store = SnapshotFolder(tmp_path / "home [1]")
    with closing(sqlite3.connect(folder / "rows.db")) as database:
        database.executescript(
            "PRAGMA journal_mode=WAL; CREATE TABLE visits (x, y); INSERT INTO visits VALUES (1, 2), (3, 4);"
        )
        cells, view = store.open(A, {"source": str(folder / source)}, read)
    shutil.rmtree(folder)
    assert cells[:2] == ["1", "3"]
    assert store.load(view) == store.load(view) == cells


def test_new_task_inherits_the_seeded_split_until_the_file_changes(tmp_path):
    def read(settings):
        return settings["plans"] or settings["seed"], Cells.from_columns({"x": TABLE[:, 0]})

    (path := tmp_path / "rows.csv").write_text("x\n1\n")
    store, settings = (
        SnapshotFolder(tmp_path / "snapshots"),
        {"source": str(path), "holdout": 0.2, "plans": "keyed", "seed": 2},
    )
    store.open(A, settings | {"plans": None, "seed": 1}, read)
    assert store.open(B, settings, read)[0] == 1
    path.write_text("x\n2\n")
    assert store.open(B, settings, read)[0] == "keyed"
