"""A task with several targets sums the rows with unusual labels apart, so those rows never make a
later snapshot fresh.
"""

import msgspec
import pytest

from peer.worker.dataset_snapshots import SnapshotFolder
from peer.worker.release_rule import history_checkpoints
from peer.worker.release_rule.jobs import compare_rows
from peer.worker.task_snapshots import open_split
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds

from .job_builders import build_comparison

pytestmark = pytest.mark.slow_file

SINGLE = b"s" * 32
SEVERAL = b"m" * 32
ONE_TARGET = draft_task(
    (Column("u", True),),
    Target("y", ()),
    "ridge",
    privacy="sums",
    updates="per-site",
    thresholds=Thresholds(20, 3),
)
TASKS = {SINGLE: ONE_TARGET, SEVERAL: draft_submodels(ONE_TARGET, extra_targets=(Target("z", ()),))}


class Site:
    """A device whose file has the rows with the given numbers. Those in `unlabelled` lack the
    second target.
    """

    def __init__(self, folder, unlabelled, is_per_site=True):
        self.is_per_site = is_per_site
        self.folder = folder
        self.unlabelled = unlabelled
        self.releases = []
        self.restart()

    def restart(self):
        self.store = SnapshotFolder(self.folder / "snapshots")

    def compare(self, scope, rows):
        lines = [
            f"{row}.5,{row % 7},{'' if row in self.unlabelled else row % 11}\n" for row in rows
        ]
        path = self.folder / "rows.csv"
        path.write_text("u,y,z\n" + "".join(lines))
        _, self.view = open_split(
            self.store, scope, TASKS[scope], {"source": str(path), "map": {}, "holdout": 0.0}
        )
        job = build_comparison(self.view, list(TASKS), self.releases, is_per_site=self.is_per_site)
        return compare_rows(self.store, job).comparison

    def release(self, scope, rows):
        is_fresh = self.compare(scope, rows).is_fresh
        self.releases.append((self.view, b"", is_fresh, False, len(self.releases)))

    def may_release(self, scope, rows):
        return self.compare(scope, rows).site.view == self.view


@pytest.mark.parametrize(("count", "expected"), [(120, False), (138, False), (139, True)])
def test_an_update_needs_enough_new_rows_with_the_usual_labels(tmp_path, count, expected):
    """Only one of the first 20 new rows is labelled for the target `z`, so an update with just
    those rows would expose it.
    """
    site = Site(tmp_path, unlabelled=range(100, 119))
    site.release(SEVERAL, range(100))
    assert site.may_release(SEVERAL, range(count)) is expected


@pytest.mark.parametrize(("first", "expected"), [(20, False), (38, False), (39, True)])
@pytest.mark.parametrize("is_checkpointed", [False, True])
def test_another_task_cannot_hide_a_row_among_unlabelled_ones(
    tmp_path, monkeypatch, is_checkpointed, first, expected
):
    """The total for `z` already omits 19 rows, so a total that omits one more would isolate it."""
    if is_checkpointed:
        monkeypatch.setattr(history_checkpoints, "MAX_REPLAYED_RELEASES", 1)
    site = Site(tmp_path, unlabelled=range(19))
    site.release(SEVERAL, range(100))
    site.release(SINGLE, range(100))
    site.compare(SINGLE, range(100))
    site.restart()
    assert site.may_release(SINGLE, range(first, 100)) is expected


def test_unlabelled_rows_do_not_count_as_the_selected_part_of_a_block(tmp_path):
    site = Site(tmp_path, unlabelled=range(10))
    site.release(SINGLE, range(100))
    assert not site.may_release(SEVERAL, range(29))
    assert site.may_release(SEVERAL, range(30))


def test_removing_one_unlabelled_row_still_needs_approval(tmp_path):
    site = Site(tmp_path, unlabelled=range(19))
    site.release(SEVERAL, range(100))
    assert not site.may_release(SINGLE, range(1, 100))


def test_a_site_that_lacks_a_target_updates_as_usual(tmp_path):
    site = Site(tmp_path, unlabelled=range(3, 200))
    site.release(SEVERAL, range(100))
    assert not site.may_release(SEVERAL, range(119))
    assert site.may_release(SEVERAL, range(120))


@pytest.mark.parametrize(("labelled", "expected"), [(0, False), (4, False), (5, True)])
@pytest.mark.parametrize("is_per_site", [False, True])
def test_unlabelled_rows_that_hide_other_devices_are_not_summed_apart(
    tmp_path, is_per_site, labelled, expected
):
    """The second version may hold one new row of another device. Only this site's 20 new rows hide
    it.

    A site that has accepted a per-site scope can still be an anchor, because its waiver may have to
    wait for other owners.
    """
    site = Site(tmp_path, unlabelled=range(100 + labelled, 120), is_per_site=is_per_site)
    site.release(SINGLE, range(100))
    site.release(SINGLE, range(120))
    assert site.compare(SEVERAL, range(200)).is_fresh is expected


def test_a_task_goes_on_when_other_labels_become_the_most_frequent(tmp_path):
    site = Site(tmp_path, unlabelled=range(30, 200), is_per_site=False)
    site.release(SEVERAL, range(50))
    assert site.compare(SEVERAL, range(70)).is_fresh


def test_a_first_release_counts_all_rows(tmp_path):
    assert Site(tmp_path, unlabelled=range(8)).may_release(SEVERAL, range(20))


def test_a_view_that_an_earlier_release_stored_learns_its_unlabelled_rows(tmp_path):
    site = Site(tmp_path, unlabelled=range(19))
    site.release(SEVERAL, range(100))
    path = tmp_path / "snapshots" / f"{site.view}.view"
    fields = msgspec.msgpack.decode(path.read_bytes())
    del fields["packed_minority"]
    path.write_bytes(msgspec.msgpack.encode(fields))
    site.restart()
    assert site.may_release(SEVERAL, range(100))
    assert not site.may_release(SINGLE, range(20, 100))
