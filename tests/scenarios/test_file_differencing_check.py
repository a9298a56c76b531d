"""The release rule holds for the values that are summed from files, and the check finds leaks that are planted again."""

from collections import Counter

import numpy as np
import pytest

from peer.worker.dataset_snapshots import View
from peer.worker.release_rule.release_history import ReleaseHistory
from peer.worker.release_rule.row_comparison import RowComparison
from scenarios.sim.file_differencing_check import check_files
from scenarios.sim.lifecycle_soak import InvariantViolation
from scenarios.sim.row_isolation import count_isolated_rows

PLANTED_LEAKS = {
    "rows are identified after clipping": (View, "with_source", lambda self, source: self),
    "any part of a version repeats it": (ReleaseHistory, "_selects_same_rows", lambda _, ours, theirs: np.isin(ours.ids, theirs.ids).all()),
    "any new row is enough": (RowComparison, "_count_hidden", lambda self: 100 * self._current.new_rows),
}


def test_isolation_needs_a_combination_that_cancels_all_other_rows():
    first, second = range(10), range(10, 20)
    assert count_isolated_rows([first, second, range(20)], (), 4) == 0
    assert count_isolated_rows([first, second, range(22)], (), 4) == 2
    assert count_isolated_rows([first, second, range(22)], (20, 21), 4) == 0


@pytest.mark.slow
def test_random_options_expose_nothing():
    counts = sum(map(check_files, (0, 3, 5)), Counter())
    assert all(counts[key] for key in ("batched", "per-site", "task totals", "study totals", "approvals"))


@pytest.mark.slow
@pytest.mark.parametrize(("leak", "seed"), list(zip(PLANTED_LEAKS, (5, 3, 0), strict=True)))
def test_planted_leak_is_found(monkeypatch, leak, seed):
    monkeypatch.setattr(*PLANTED_LEAKS[leak])
    with pytest.raises(InvariantViolation, match=r"^safety"):
        check_files(seed)
