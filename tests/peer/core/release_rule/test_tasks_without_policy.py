"""Stored secure tasks without an update policy, which have ended."""

import pytest
from msgspec.structs import replace

from peer.core import events as ev
from peer.drafting.revision import Revision
from protocol.cards.task_notices import NOTICES
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.secagg.cohort import Cohort
from protocol.signed_envelopes import card_id, sign_card
from scenarios.task_builder import to_request
from scenarios.upkeep.secagg_test_network import Consortium


def store_contributions(world, members):
    """Return a task without a policy, whose sum of `members` only the old history records."""
    task = world.create_task(members, None)
    world.run()
    peers = tuple(sorted(device.peer for device in members))
    for device in members:
        history = device.node._tasks[task].statistics.contributions
        device.disk.commit((history.record_contribution(Cohort(1, peers[0], peers)),))
    world.skip_days(1)
    world.run()
    return task


def test_task_has_ended_and_says_how_to_renew_it():
    world = Consortium(3)
    a, b, _ = world.devices
    task = world.create_task(world.devices, None)
    world.run(20)
    assert not world.exposure.sessions
    status = b.get_status(task)
    assert (status["state"], status["wait"]["cause"]) == ("ended", "no-policy")
    assert "stay in it" in status["why"]
    assert a.get_status(task)["next"] == "chinwag task revise task-0 --updates batched"
    assert status["next"] == "on a: chinwag task revise task-0 --updates batched"


@pytest.mark.slow
def test_owner_who_leaves_is_told_that_the_rows_stay():
    world = Consortium(3)
    task = store_contributions(world, world.devices)
    world.devices[1].feed(ev.LeaveTask(task, erase=False, at_once=True))
    world.run()
    assert world.devices[1].get_status(task)["withdrawal"]["state"] == "kept"


@pytest.mark.slow
@pytest.mark.parametrize("revision", [Revision(updates="batched"), Revision(about="Pumps")])
def test_any_revision_renews_the_task_once_the_owners_accept(revision):
    world = Consortium(4)
    author = world.devices[0]
    task = store_contributions(world, world.devices)
    peers = tuple(sorted(device.peer for device in world.devices))
    renewed = revision.apply(world.tasks[task], peers, int(author.now()))
    assert (renewed.updates, renewed.wait_for_absent) == ("batched", DEFAULT_WAIT_FOR_ABSENT_S)
    assert not is_covered_by_consent(world.tasks[task], renewed)

    card = sign_card("task", renewed.encode(), author.identity.key)
    successor = card_id(card)
    world.tasks[successor] = renewed
    author.feed(ev.AddTask(card))
    author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task, "successor": successor}))
    world.run()
    for device in world.devices:
        device.feed(ev.AcceptTask(successor))
    world.run(20)
    assert author.get_status(successor)["rows_total"] == 80


@pytest.mark.slow
def test_stored_history_still_protects_a_newcomer():
    world = Consortium(4)
    a, _, _, d = world.devices
    store_contributions(world, world.devices[:3])
    task = world.create_task(world.devices)
    world.run()
    assert a.get_status(task)["rows_total"] == 60
    assert [device for device in world.online if device.get_status(task)["approval"]] == [d]
    assert d.get_status(task)["approval"]["kind"] == "waiver"
    d.feed(ev.Approve(task))
    world.run()
    assert a.get_status(task)["rows_total"] == 80


@pytest.mark.parametrize("wait_s", [None, 60])
def test_request_without_a_policy_gets_the_default_one(wait_s):
    world = Consortium(3)
    stored = world.tasks[world.create_task(world.devices, None)]
    request = replace(to_request(stored), wait_for_absent=wait_s)
    card = request.build_card(bytes(32), bytes(32), 0)
    assert (card.updates, card.wait_for_absent) == ("batched", wait_s or DEFAULT_WAIT_FOR_ABSENT_S)
