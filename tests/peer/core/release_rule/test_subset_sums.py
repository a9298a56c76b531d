"""The release rule for batched tasks that also sum over secret subsets of their devices."""

import pytest

from peer.core import events as ev
from peer.core.release_rule import checked_release
from protocol.release_rule.planner import ReleasePlanner
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow


def start(size):
    world = Consortium(size)
    return world, world.create_task(world.devices, sums_subsets=True), world.devices[0]


def test_interrupted_session_is_retried_and_an_update_needs_new_rows_everywhere():
    world, task, first = start(4)
    world.run_until_contribution()
    world.skip_days(0.1)
    world.run(20)
    assert (len(world.exposure.sessions), first.get_status(task)["rows_total"]) == (2, 80)
    for device in world.devices[1:]:
        world.edit(device, add=10)
    world.run()
    why = first.get_status(task)["why"]
    assert why.endswith("or 5 new rows on every device (still lacking: this device)")
    world.edit(first, add=10)
    world.run()
    assert (first.get_status(task)["rows_total"], world.exposure.waiving) == (120, set())


@pytest.mark.parametrize("is_planted", [False, True])
def test_lone_waiver_cannot_expose_the_rest_of_a_cluster(monkeypatch, is_planted):
    if is_planted:
        monkeypatch.setattr(ReleasePlanner, "_plan_subset_sums", ReleasePlanner._plan_new_version)
        monkeypatch.setattr(checked_release, "check_release", lambda *_: None)
    world, _, first = start(6)
    world.run()
    ordinary = world.create_task(world.devices)
    world.run()
    world.devices[5].feed(ev.LeaveTask(ordinary, erase=False, at_once=True))
    world.run()
    assert first.get_status(ordinary)["peers"] == (5 if is_planted else 6)
    assert (world.exposure.find_leak() is not None) == is_planted
