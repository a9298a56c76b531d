"""Rows that were approved as a group stay protected as a group."""

from dataclasses import replace

import msgspec
import numpy as np
import pytest

from peer.core.release_rule.exposure_text import count_smallest_group, describe_correction
from peer.core.release_rule.ledger import DatasetTable
from peer.learning.secagg.table_cell_hashes import Cells
from peer.worker.dataset_snapshots import SnapshotFolder
from peer.worker.release_rule import history_checkpoints
from peer.worker.release_rule.jobs import compare_rows
from peer.worker.release_rule.source_cells import read_source_rows

from .job_builders import build_comparison

TASK = b"t" * 32
STUDY = b"s" * 32

FIRST = list(range(150))


class Site:
    """A file of numbered rows under the per-site policy. The task holds out every fifth number."""

    def __init__(self, folder):
        self.folder = folder
        self.releases = []
        self.restart()

    def restart(self):
        self.store = SnapshotFolder(self.folder / "snapshots")

    def find_change(self, numbers, scope):
        """Return the change that needs the owner's approval, or None."""

        def read(settings):
            values = np.loadtxt(settings["source"], skiprows=1, delimiter=",")[:, 0]
            is_held_out = (values % 5 == 0) & (scope == TASK)
            positions = np.flatnonzero(~is_held_out)
            held_out = np.flatnonzero(is_held_out)
            source = read_source_rows(settings["source"], {"number"}, positions, held_out)
            return None, replace(Cells.from_columns({"number": values[positions]}), source=source)

        path = self.folder / "rows.csv"
        path.write_text("number,x\n" + "".join(f"{number},0\n" for number in numbers))
        _, self.view = self.store.open(scope, {"source": str(path)}, read)
        job = build_comparison(self.view, [TASK, STUDY], self.releases, is_per_site=True)
        return compare_rows(self.store, job).comparison.site.change

    def release(self, numbers, scope=STUDY):
        """Release rows, with an approval if they need one. Return the approved change."""
        change = self.find_change(numbers, scope)
        self.releases.append((self.view, b"", False, change is not None, len(self.releases)))
        return change


def without(numbers, *removed):
    return [number for number in numbers if number not in removed]


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    assert site.release(FIRST, TASK) is None
    assert site.release(FIRST) is None
    return site


@pytest.mark.parametrize(("n_removed", "smallest_group"), [(1, 1), (3, 3), (8, 2)])
def test_form_names_the_smaller_part_of_a_divided_group(site, n_removed, smallest_group):
    site.release(range(160))
    change = site.find_change(range(160 - n_removed), STUDY)
    assert (change["removed"], change["added"]) == (n_removed, 0)
    assert count_smallest_group(change) == smallest_group


def test_removing_the_whole_group_again_needs_no_approval(site):
    site.release(range(160))
    assert site.find_change(FIRST, STUDY) is None


def test_restoring_one_of_several_deleted_rows_asks_again(site):
    site.release(without(FIRST, 1, 2, 3))
    assert count_smallest_group(site.find_change(without(FIRST, 1, 2), STUDY)) == 1


def test_removing_a_batch_names_the_edit_that_it_has_hidden(site):
    assert site.release(without(range(170), 1)) is None
    assert site.release(without(range(190), 1)) is None
    change = site.find_change(without(range(190), 1, *range(150, 170)), STUDY)
    assert change["removed"] == 20
    assert count_smallest_group(change) == 1
    assert "older totals" in describe_correction(change)


@pytest.mark.parametrize(("n_undone", "is_asked"), [(10, True), (20, False)])
def test_undone_edits_count_once(site, n_undone, is_asked):
    edited = [number + 0.5 for number in FIRST[:60]] + FIRST[60:]
    assert site.release(edited) is None
    change = site.find_change(FIRST[:n_undone] + edited[n_undone:], STUDY)
    assert (change is not None) == is_asked


@pytest.mark.parametrize(
    ("removed", "is_served"),
    [((1, 2, 3), True), ((1, 5), True), ((1, 2, 5, 10), True), ((1, 2, 5), False)],
)
def test_approval_serves_another_scope_unless_that_exposes_a_smaller_group(
    site, removed, is_served
):
    site.release(without(FIRST, *removed), TASK)
    assert (site.find_change(without(FIRST, *removed), STUDY) is None) == is_served


def test_approval_does_not_serve_another_scope_after_a_further_edit(site):
    assert count_smallest_group(site.release(without(range(155), 1), TASK)) == 1
    assert site.find_change(without(range(155), 1), STUDY) is None
    assert site.find_change(without(range(154), 1), STUDY) is not None


@pytest.mark.parametrize(("is_from_0_8", "smallest_group"), [(False, 3), (True, 1)])
def test_groups_outlast_a_checkpoint(site, monkeypatch, is_from_0_8, smallest_group):
    monkeypatch.setattr(history_checkpoints, "MAX_REPLAYED_RELEASES", 1)
    site.release(range(160))
    site.release(range(180))
    site.find_change(range(180), STUDY)
    if is_from_0_8:
        # That release stored the block number -1 for every approved row.
        stored = msgspec.msgpack.decode(site.store.read_history(TASK.hex()))
        block_of = np.frombuffer(stored["block_of"], "<i4").copy()
        for block in stored.pop("approved"):
            block_of[block_of == block] = -1
            stored["sizes"][block] = 0
        stored["block_of"] = block_of.tobytes()
        site.store.write_history(TASK.hex(), msgspec.msgpack.encode(stored))
    site.restart()
    change = site.find_change(without(range(180), 151, 152, 153), STUDY)
    assert count_smallest_group(change) == smallest_group


def test_unused_approval_lapses_when_other_rows_are_released():
    datasets = DatasetTable({})
    datasets.merge([TASK, STUDY])
    datasets.add_release(TASK, "first", None)
    datasets.get_record(TASK).correctable_view = "task's"
    datasets.get_record(STUDY).correctable_view = "study's"
    datasets.add_release(TASK, "first", None)
    assert datasets.get_record(STUDY).approves_correction("study's")
    datasets.add_release(TASK, "task's", None, is_correction=True)
    assert datasets.get_record(TASK).approves_correction("task's")
    assert not datasets.get_record(STUDY).approves_correction("study's")
