"""Random months satisfy safety and liveness, and fail with a planted leak or deadlock."""

import math

import pytest

from peer.worker.release_rule.row_comparison import RowComparison
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg.cohort_formation import CohortFormation
from scenarios.upkeep.secagg_test_network import MIN_ROWS, Consortium
from tests.soak.lifecycle_soak import ClusteredMonth, InvariantViolation, Month

pytestmark = pytest.mark.slow


def skip_waiver_check(patch):
    """Let a waiver take effect regardless of whom it exposes."""
    patch.setattr(WaiverGraph, "find_exposed", lambda self, waivers: set(waivers))
    patch.setattr(WaiverGraph, "_permits", lambda *_: True)


def drop_later_entries(patch):
    """Lose the key advertisements of every session after the first."""
    handle_entry = CohortFormation.handle_entry

    def handle_first(formation, partner, entry, now):
        return handle_entry(formation, partner, entry, now) if entry.number == 1 else []

    patch.setattr(CohortFormation, "handle_entry", handle_first)


def count_any_change_as_fresh(patch):
    patch.setattr(RowComparison, "_count_hidden", lambda self: math.inf)


PLANTED = [
    (skip_waiver_check, 7, "safety"),
    (drop_later_entries, 5, "liveness"),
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


def test_restart_with_a_slow_reader_includes_all_new_rows():
    world = Consortium(4)
    task = world.create_task(world.devices)
    world.run()
    for device in world.devices:
        device.power_off(is_silent=False)
        world.edit(device, add=2 * MIN_ROWS)
    slow = world.devices[0]
    for device in world.devices:
        world.wake(device, 8.0 if device is slow else 4.0)
    world.run(50)
    n_rows = sum(len(device.rows) for device in world.devices)
    assert slow.get_status(task)["rows_total"] == n_rows
