"""Random months satisfy safety and liveness, and fail with a planted leak or deadlock."""

import math

import pytest

from peer.worker.release_rule.row_comparison import RowComparison
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg import cohort_formation
from tests.soak.lifecycle_soak import ClusteredMonth, InvariantViolation, Month

pytestmark = pytest.mark.slow


def skip_waiver_check(patch):
    """Let a waiver take effect regardless of whom it exposes."""
    patch.setattr(WaiverGraph, "find_exposed", lambda self, waivers: set(waivers))
    patch.setattr(WaiverGraph, "_permits", lambda *_: True)


def drop_early_entries(patch):
    """Lose the key advertisements that arrive while rows are loading."""
    patch.setattr(cohort_formation, "MAX_BUFFERED_ENTRIES", 0)
    patch.setattr(cohort_formation, "RESEND_S", math.inf)
    patch.setattr(cohort_formation.CohortFormation, "_answer_outdated", lambda *_: [])


def count_any_change_as_fresh(patch):
    patch.setattr(RowComparison, "_count_hidden", lambda self: math.inf)


PLANTED = [
    (skip_waiver_check, 7, "safety"),
    (drop_early_entries, 5, "liveness"),
    (count_any_change_as_fresh, 4, "safety"),
]


@pytest.mark.parametrize("seed", sorted({*range(10), 554, 583, *(seed for _, seed, _ in PLANTED)}))
def test_invariants_hold(seed):
    Month(seed).run()


def test_invariants_hold_with_clusters():
    ClusteredMonth(1).run()


@pytest.mark.parametrize(("plant", "seed", "invariant"), PLANTED)
def test_planted_bug_is_found(monkeypatch, plant, seed, invariant):
    plant(monkeypatch)
    with pytest.raises(InvariantViolation, match=f"^{invariant}"):
        Month(seed).run()
