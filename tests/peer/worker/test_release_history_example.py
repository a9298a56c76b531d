"""The worked example in the docstring of `release_history.py`."""

import numpy as np

from peer.worker.dataset_snapshots import SnapshotStore
from peer.worker.release_rule.release_history import Release, ReleaseHistory
from peer.worker.release_rule.row_blocks import Cover
from peer.worker.release_rule.row_comparison import RowComparison
from peer.worker.release_rule.row_matching import UNKNOWN
from peer.worker.task_snapshots import open_split
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

MIN_ROWS = 20
TASK = draft_task((Column("age", False),), Target("days", ()), "ridge")


def read_view(store, path, rows):
    np.savetxt(path, rows, fmt="%.3f", delimiter=",", header="age,days", comments="")
    settings = {"source": str(path), "map": {}, "test": None, "holdout": 0.0, "seed": 1}
    _, view = open_split(store, b"task", TASK, settings)
    return store.views[view]


def compare(store, history, view):
    return RowComparison(store, history, view, MIN_ROWS).compare(is_per_site=False)


def test_one_edit_passes_through_views_blocks_covers_and_versions(tmp_path):
    store = SnapshotStore()
    history = ReleaseHistory()
    rows = np.random.default_rng(0).uniform(20, 80, (125, 2))

    a = read_view(store, tmp_path / "a.csv", rows[:100])
    assert compare(store, history, a).is_fresh
    history.record(Release(a.id, b"1", True, False, 0), a, MIN_ROWS)
    assert history.blocks.sizes == [100]
    assert history.blocks.covers == [Cover(size=100, hidden=100)]

    rows[7, 1] += 1
    b = read_view(store, tmp_path / "b.csv", rows[:100])
    assert history.resolve(b).ids.tolist() == [*range(7), UNKNOWN, *range(8, 100)]
    comparison = compare(store, history, b)
    assert not comparison.is_fresh
    assert comparison.unchanged == {}
    assert comparison.correctable[b"1"]["changed"] == 1

    history.record(Release(b.id, b"1", False, True, 1), b, MIN_ROWS)
    assert history.blocks.sizes == [99, 1, 1]
    assert history.blocks.block_of[[7, 100]].tolist() == [2, 1]
    assert set(history.blocks.approved) == {1, 2}
    assert history.blocks.covers == [Cover(size=100, hidden=99)]

    c = read_view(store, tmp_path / "c.csv", rows)
    assert compare(store, history, c).is_fresh
    history.record(Release(c.id, b"2", True, False, 2), c, MIN_ROWS)
    assert history.blocks.sizes == [99, 1, 1, 25]
    assert history.blocks.covers == [Cover(size=100, hidden=99), Cover(size=25, hidden=25)]
