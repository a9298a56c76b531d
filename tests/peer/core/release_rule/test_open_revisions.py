"""An open revision shares nothing while subtracting its sums from a total would expose an owner."""

import pytest

from peer.client.task_lookup import _list_saved_revisions
from peer.core import events as ev
from peer.core.release_rule.open_revisions import OpenRevisionGuard
from peer.core.tasks.lifecycle import TaskLifecycle
from peer.core.tasks.serving.serving_revision import find_serving_revision, list_live_revisions
from peer.drafting.revision import Revision
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import INITIAL_ROWS, Consortium
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.status.test_advice import list_waits, revise

pytestmark = pytest.mark.slow

SETTLE_S = 20


def list_senders(world, task):
    """Return the names of the devices whose audit logs show sums sent for a task."""
    return {
        device.config.name
        for device in world.devices
        if any(entry.task == task and entry.to for entry in device.disk.sent)
    }


def go_open(world, task, members, **changes):
    revision = revise(world, task, members, privacy="open", **changes)
    for device in members[1:]:
        device.feed(ev.AcceptTask(revision))
    world.run(SETTLE_S)
    return revision


@pytest.mark.parametrize(("model", "answer"), [("ridge", ev.Approve), ("poisson", ev.AcceptTask)])
def test_gossip_waits_for_the_third_owner(model, answer):
    world, task, a, b, c = start(3)
    revision = go_open(world, task, [a, b], model=model)
    world.skip_days(40)
    world.run(SETTLE_S)
    assert list_senders(world, revision) == set()
    assert a.get_status(task)["state"] == "blocked"
    assert a.get_status(task)["next"] == "on c: chinwag task accept task-0"
    assert list_waits(c, task)["staying-out"]["next"] == "chinwag approve task-0"

    c.feed(answer(revision))
    world.run(SETTLE_S)
    members = {"a", "b", "c"} if answer is ev.AcceptTask else {"a", "b"}
    assert list_senders(world, revision) == members
    assert a.get_status(task)["rows_total"] == len(members) * INITIAL_ROWS
    assert list_waits(a, task) == {}


def test_owners_who_accept_together_do_not_expose_the_rest():
    """Each of three devices alone would leave a quorum of the five behind."""
    world, task, *devices = start(5)
    revision = go_open(world, task, devices[:3])
    assert list_senders(world, revision) == set()
    assert list_waits(devices[0], task)["open-revision"]["wait"]["devices"] == ["d", "e"]


def test_partner_in_another_task_on_the_same_rows_must_agree():
    world = Consortium(4)
    a, b, c, d = world.devices
    task = world.create_task([a, b, c])
    world.run()
    for device in world.devices:
        world.edit(device, add=INITIAL_ROWS)
    world.run(SETTLE_S)
    for device in (a, b):
        device.feed(ev.LeaveTask(task, erase=False))
        world.edit(device, add=INITIAL_ROWS)
    other = world.create_task([a, b, d])
    world.run(SETTLE_S)
    assert d.get_status(other)["peers"] == 3
    revision = go_open(world, task, [a, b, c])
    assert list_senders(world, revision) == set()
    d.feed(ev.Approve(revision))
    world.run(SETTLE_S)
    assert list_senders(world, revision) == {"a", "b", "c"}


def test_revision_is_held_before_its_notice_arrives():
    world, task, a, b, _ = start(3)
    revised = Revision(privacy="open").apply(world.tasks[task], (), int(a.now()))
    card = sign_card("task", revised.encode(), a.identity.key)
    world.tasks[card_id(card)] = revised
    for device in (a, b):
        device.accept(card, card_id(card))
    world.run(SETTLE_S)
    assert list_senders(world, card_id(card)) == set()


def test_revision_of_the_model_does_not_hide_the_earlier_totals():
    world, task, a, b, _ = start(3)
    second = revise(world, task, [a, b], model="rff-ridge")
    revision = go_open(world, second, [a, b])
    assert list_senders(world, revision) == set()


@pytest.mark.parametrize("is_revoked", [False, True])
def test_absent_device_is_protected_for_thirty_days(is_revoked):
    world, task, a, b, c = start(3)
    c.power_off(is_silent=False)
    if is_revoked:
        a.feed(ev.RevokePeer(c.peer))
    world.run(SETTLE_S)
    revision = go_open(world, task, [a, b])
    world.skip_days(29)
    world.run(SETTLE_S)
    assert list_senders(world, revision) == set()
    assert a.get_status(task)["next"] == (None if is_revoked else "on c: chinwag start")
    world.skip_days(1.1)
    world.run(SETTLE_S)
    for device, step in ((a, "chinwag approve task-0"), (b, "on b: chinwag approve task-0")):
        assert list_senders(world, revision) == set()
        assert a.get_status(task)["next"] == step
        device.feed(ev.Approve(revision))
        world.run(SETTLE_S)
    assert list_senders(world, revision) == {"a", "b"}


def test_gossip_goes_on_after_a_participant_leaves_and_a_restart():
    world, task, a, b, c = start(3)
    revision = go_open(world, task, [a, b, c])
    c.feed(ev.LeaveTask(revision, erase=False))
    world.skip_days(0)
    world.edit(b, add=INITIAL_ROWS)
    world.run(SETTLE_S)
    assert a.get_status(task)["rows_total"] == 3 * INITIAL_ROWS
    assert list_waits(a, task) == {}


@pytest.mark.parametrize("updates", ["immediate", "per-site"])
def test_owner_whose_totals_are_not_hidden_is_not_awaited(updates):
    world, task, a, b, _ = start(3, updates=updates)
    revision = go_open(world, task, [a, b])
    assert list_senders(world, revision) == {"a", "b"}


@pytest.mark.parametrize("model", ["ridge", "poisson"])
def test_revision_that_already_gossiped_goes_on_after_an_upgrade(monkeypatch, model):
    world, task, a, b, _ = start(3)
    with monkeypatch.context() as patch:
        patch.setattr(OpenRevisionGuard, "_list_predecessors", lambda self, task_id: [])
        go_open(world, task, [a, b], model=model)
    world.skip_days(0)
    world.edit(b, add=INITIAL_ROWS)
    world.run(SETTLE_S)
    assert a.get_status(task)["rows_total"] == 3 * INITIAL_ROWS
    assert list_waits(a, task) == {}


def find_served(device, revision):
    """Return the id of the served revision, on which the daemon and the commands must agree."""
    live = list_live_revisions(device.node.ledger.context, revision)
    stored = _list_saved_revisions(device.disk, {each.task_id: each.task for each in live})
    [served] = {find_serving_revision(states).task_id for states in (live, stored)}
    return served


def has_frozen_rows(device):
    [card] = device.node.tasks()
    return card.get("has_frozen_rows", False)


@pytest.mark.parametrize("model", ["ridge", "poisson"])
def test_secure_model_is_served_for_as_long_as_gossip_waits(model):
    world, task, a, b, c = start(3)
    revision = go_open(world, task, [a, b], model=model)
    assert {find_served(device, revision) for device in (a, b, c)} == {task}
    b.feed(ev.LeaveTask(revision, erase=False))
    c.feed(ev.LeaveTask(revision, erase=True))
    world.edit(a, add=INITIAL_ROWS)
    world.run(SETTLE_S)
    assert [find_served(device, revision) for device in (a, b, c)] == [task, task, revision]
    assert a.get_status(task)["served_id"] == task.hex()
    assert all(map(has_frozen_rows, (a, b, c)))

    b.feed(ev.AcceptTask(revision))
    c.feed(ev.Approve(revision))
    world.run(SETTLE_S)
    assert find_served(a, revision) == revision
    b.feed(ev.LeaveTask(revision, erase=False))
    world.run(SETTLE_S)
    assert find_served(a, revision) == revision
    assert not any(map(has_frozen_rows, (a, b)))
    assert a.node.ledger.open_revisions.find_frozen_revision(revision) is None


@pytest.mark.parametrize("has_left", [False, True])
def test_author_hears_of_a_refusal_and_returns_to_the_secure_task(has_left):
    world, task, a, b, c = start(3)
    revision = go_open(world, task, [a, b])
    if has_left:
        c.feed(ev.LeaveTask(revision, erase=False))
    else:
        c.node.extensions.get(TaskLifecycle).is_declined = lambda task, _: task == revision.hex()
    world.run(SETTLE_S)
    assert a.get_status(task)["next"] == "chinwag task revise task-0 --privacy sums"
    assert b.get_status(task)["next"] == "on a: chinwag task revise task-0 --privacy sums"

    secure = revise(world, task, [a, b, c], privacy="sums")
    assert find_served(b, secure) == task
    for device in (b, c):
        device.feed(ev.AcceptTask(secure))
    world.run(SETTLE_S)
    assert find_served(b, secure) == secure
    assert a.get_status(task)["rows_total"] == 3 * INITIAL_ROWS
    again = go_open(world, secure, [a, b])
    assert list_senders(world, revision) == list_senders(world, again) == set()
