"""The release rule holds for the values that are summed from files, and the check finds leaks that
are planted again.
"""

from collections import Counter

import numpy as np
import pytest

from peer.learning.multi_model_tasks import training
from peer.learning.multi_model_tasks.device_partition import DevicePartition
from peer.worker.dataset_snapshots import SnapshotStore
from peer.worker.release_rule.release_history import ReleaseHistory
from peer.worker.release_rule.row_comparison import RowComparison
from scenarios.upkeep.row_isolation import count_isolated_rows
from tests.soak.file_differencing_check import PARTLY_LABELLED, check_files
from tests.soak.simulated_month import InvariantViolation


def selects_a_subset(history, ours, theirs):
    return np.isin(ours.ids, theirs.ids).all()


# Each leak has a seed whose schedule reveals it, and the arguments that plant it.
PLANTED_LEAKS = {
    "rows are identified after clipping": (
        8,
        SnapshotStore,
        "_add_source",
        lambda self, view, source: view,
    ),
    "any part of a version repeats it": (0, ReleaseHistory, "_selects_same_rows", selects_a_subset),
    "any new row is enough": (
        0,
        RowComparison,
        "_count_hidden",
        lambda self: 100 * self._current.new_rows,
    ),
    "a subtotal may omit one site": (
        12,
        training,
        "DevicePartition",
        lambda min_size: DevicePartition(1),
    ),
}


def test_isolation_needs_a_combination_that_cancels_all_other_rows():
    first, second = range(10), range(10, 20)
    assert count_isolated_rows([first, second, range(20)], (), 4) == 0
    assert count_isolated_rows([first, second, range(22)], (), 4) == 2
    assert count_isolated_rows([first, second, range(22)], (20, 21), 4) == 0


def test_approved_rows_excuse_only_those_that_were_first_released_with_them():
    assert count_isolated_rows([range(10), range(14)], (12, 13), 4) == 0
    assert count_isolated_rows([range(10), range(12)], (0, 1, 2), 4) == 2


@pytest.mark.slow
def test_random_options_expose_nothing():
    counts = sum(map(check_files, (0, 8, 12)), Counter())
    assert all(
        counts[key]
        for key in (
            "batched",
            "per-site",
            "task totals",
            "study totals",
            "submodel totals",
            "approvals",
        )
    )


@pytest.mark.slow
def test_unlabelled_rows_that_hide_another_site_are_not_revealed(monkeypatch):
    check_files(8, PARTLY_LABELLED)
    monkeypatch.setattr(RowComparison, "_uncovers_others", lambda self: False)
    with pytest.raises(InvariantViolation, match=r"^safety"):
        check_files(8, PARTLY_LABELLED)


@pytest.mark.slow
def test_a_comparison_offers_no_copy_that_it_deletes():
    """In this schedule, a new task could repeat a release whose copy no other scope needs any
    more.
    """
    assert check_files(24, PARTLY_LABELLED)["earlier rows"]


@pytest.mark.slow
@pytest.mark.parametrize("leak", PLANTED_LEAKS)
def test_planted_leak_is_found(monkeypatch, leak):
    seed, *arguments = PLANTED_LEAKS[leak]
    monkeypatch.setattr(*arguments)
    with pytest.raises(InvariantViolation, match=r"^safety"):
        check_files(seed)
