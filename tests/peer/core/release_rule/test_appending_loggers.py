"""Devices that only append rows get update after update, and no owner is ever asked for
anything.
"""

from random import Random

import pytest

from scenarios.upkeep.secagg_test_network import DAY_S, MIN_ROWS, Consortium


def run_loggers(updates, task_count, update_count):
    """Let three loggers append at different rates, with a restart now and then, until each task has
    been updated often enough.
    """
    random = Random(0)
    world = Consortium(3)
    tasks = [
        world.create_task(world.devices, updates, wait_for_absent=int(2 * DAY_S))
        for _ in range(task_count)
    ]
    world.run()
    for step in range(20 * update_count):
        if all(
            world.devices[0].node.ledger.state.get_latest(task)[0] > update_count for task in tasks
        ):
            return world
        [logger] = random.choices(world.devices, (3, 2, 1))
        world.edit(logger, add=random.randrange(1, MIN_ROWS))
        if step % 25 == 24:
            logger.power_off(is_silent=False)
            world.wake(logger)
        world.run(random.choice((0.02, 2.0, 2.0)))
    raise AssertionError("the updates stopped")


@pytest.mark.slow
@pytest.mark.parametrize(("updates", "task_count"), [("batched", 2), ("per-site", 1)])
def test_three_loggers_raise_no_request(updates, task_count):
    world = run_loggers(updates, task_count, 3)
    assert [facts for _, _, kind, facts in world.events if kind == "approval.requested"] == []
    assert world.exposure.find_leak() is None
