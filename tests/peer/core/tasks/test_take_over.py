"""Tests of taking over the task of a revoked author, between simulated nodes."""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.tasks.lifecycle import TaskLifecycle
from protocol.cards.task_notices import NOTICE, NOTICES, TaskNotice
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow_file


@pytest.fixture
def fleet():
    """Five devices, of which the last is off. The second has created a task, which has a model."""
    world = Consortium(5)
    founder, author, *others, late = world.devices
    late.power_off(is_silent=False)
    task = world.create_task([author, founder, *others], "immediate")
    world.run()
    return world, task


def command(world, device, verb, task, **arguments):
    """Run a command, and return the reason if it is refused."""
    before = len(world.events)
    device.feed(ev.ExtensionCommand(NOTICES, verb, {"task": task, **arguments}))
    world.run()
    return next(
        (
            facts["reason"]
            for _, _, kind, facts in world.events[before:]
            if kind == "command.refused"
        ),
        None,
    )


def lose_author(world):
    world.devices[1].power_off(is_silent=False)
    world.devices[0].feed(ev.RevokePeer(world.devices[1].peer))
    world.run()


def test_revoked_author_keeps_its_name_on_every_device(fleet):
    world, _ = fleet
    lose_author(world)
    world.skip_days(1)
    assert {device.node.tasks()[0]["author_name"] for device in world.online} == {"b"}


def test_task_of_a_member_cannot_be_taken_over(fleet):
    world, task = fleet
    founder, _, claimant, *_ = world.devices
    assert "only after its author b has been revoked" in command(world, claimant, "take-over", task)
    notice = TaskNotice(task, 1, is_closed=True, is_taken_over=True)
    forged = (sign_card(NOTICE, notice.encode(), claimant.identity.key), claimant.peer, notice)
    founder.node.extensions.get(TaskLifecycle)._add_notices([forged], None, founder.now())
    lose_author(world)
    assert not founder.node.tasks()[0]["is_closed"]


@pytest.mark.slow
def test_new_member_joins_a_task_only_after_it_is_taken_over(fleet):
    world, task = fleet
    founder, _, maintainer, _, late = world.devices
    lose_author(world)
    world.wake(late)
    world.run()
    assert late.node.tasks() == []
    assert "take-over" in command(world, maintainer, "close", task)
    assert command(world, maintainer, "take-over", task) is None
    assert late.node.extensions.get(TaskLifecycle).find_maintainer(task) == maintainer.peer
    late.feed(ev.AcceptTask(task))
    world.run(30)
    assert founder.get_status(task)["contributors"] == ["a", "c", "d", "e"]


def test_revision_by_the_new_maintainer_asks_every_owner(fleet):
    world, task = fleet
    founder, _, maintainer, _, late = world.devices
    lose_author(world)
    command(world, maintainer, "take-over", task)
    revision = replace(world.tasks[task], author=maintainer.peer, created=int(maintainer.now()))
    card = sign_card("task", revision.encode(), maintainer.identity.key)
    maintainer.feed(ev.AddTask(card))
    assert command(world, maintainer, "close", task, successor=card_id(card)) is None
    world.skip_days(1)
    world.wake(late)
    world.run()
    for device in (founder, late):
        assert [(known["id"], known["decision"]) for known in device.node.tasks()] == [
            (card_id(card).hex(), "offered")
        ]
