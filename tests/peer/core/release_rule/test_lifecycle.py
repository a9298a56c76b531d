"""Joins, edits, departures and approvals among simulated devices that run the real core."""

from dataclasses import replace

import pytest

from peer.consent.grants import DenialReason, Grant
from peer.core import events as ev
from protocol.cards.task_notices import NOTICES
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow_file


def start(size, members=None, updates="batched"):
    world = Consortium(size)
    task = world.create_task(world.devices[:members], updates)
    world.run()
    assert world.devices[0].get_status(task)["peers"] == (members or size)
    return world, task, *world.devices


def rows(device, task):
    return device.get_status(task)["rows_total"]


def block(device, task):
    blocked = device.get_status(task)["blocked"]
    return blocked and (blocked["cause"], "".join(blocked["devices"]))


def requests(world, task):
    return {
        d.config.name: approval["kind"]
        for d in world.online
        if (approval := d.get_status(task)["approval"])
    }


def change_first_rows(world, device, count, *, start=0, add=0):
    """Edit rows in place, which a log never does."""
    world.edit(device, add=add)
    edited = device.rows.X.copy()
    edited[start : start + count] /= 2
    world.set_rows(device, replace(device.rows, X=edited))


def approve(world, task, *devices):
    for device in devices:
        device.feed(ev.Approve(task))
    world.run()


@pytest.mark.slow
def test_two_waivers_do_not_expose_a_third_device():
    world, task, a, b, c, d = start(4, 3)
    d.feed(ev.AcceptTask(task, at_once=True))
    world.run()
    assert rows(a, task) == 80
    c.feed(ev.LeaveTask(task, erase=False, at_once=True))
    world.run(20)
    assert rows(a, task) == 80
    assert world.exposure.find_leak(consenting=(2, 3)) is None
    assert block(c, task) == ("approval", "ab")
    approve(world, task, a)
    assert rows(a, task) == 80
    approve(world, task, b)
    assert rows(a, task) == 60
    assert not c.get_status(task)["is_included"]


def test_one_of_four_leaves_by_its_own_waiver():
    world, task, a, _, _, d = start(4)
    d.feed(ev.LeaveTask(task, erase=True, at_once=True))
    world.run()
    assert rows(a, task) == 60


def test_concurrent_waivers_cannot_undercut_the_quorum():
    world, task, a, b, _, _ = start(4)
    for device in (a, b):
        device._execute_actions(
            device.node.ledger.approve_in_advance(task, device.now(), is_eager=True),
            0,
            device.boots,
        )
    world.run()
    assert (world.exposure.waiving, world.exposure.waived) == ({0, 1}, set())


@pytest.mark.slow
def test_immediate_task_follows_every_change():
    world, task, a, b, c, d = start(4, 3, "immediate")
    for change, total in (
        (lambda: world.edit(b, add=1), 61),
        (lambda: d.feed(ev.AcceptTask(task)), 81),
        (lambda: c.feed(ev.LeaveTask(task, erase=False)), 61),
    ):
        change()
        world.run(1)
        assert rows(a, task) == total
    assert not [event for event in world.events if event[2] == "approval.requested"]


@pytest.mark.slow
def test_immediate_task_asks_the_outsider_whom_it_would_expose():
    world, _, a, b, c, d = start(4, 3)
    task = world.create_task([a, b, d], "immediate")
    world.run()
    assert requests(world, task) == {"c": "waiver"}
    assert d.get_status(task)["blocked"]["tasks"] == ["task-0"]
    approve(world, task, c)
    assert rows(d, task) == 60


@pytest.mark.slow
def test_one_logged_correction_updates_all_tasks_until_most_rows_have_changed():
    world, first, a, b, _ = start(3)
    second = world.create_task(world.devices)
    world.run()
    change_first_rows(world, b, 6, add=1)
    world.run()
    assert requests(world, first) == {"b": "correction"}
    assert (a.get_status(first)["next"], b.get_status(first)["next"]) == (
        "on b: chinwag approve task-0",
        "chinwag approve task-0",
    )
    approve(world, first, b)
    assert (rows(a, first), rows(a, second), world.exposure.waiving) == (61, 61, set())
    unmasked = [entry.part for entry in b.disk.sent if not entry.is_masked and not entry.is_result]
    assert [part for part in unmasked if part not in ("offer", "account")] == [
        "correction approval"
    ]
    change_first_rows(world, b, 6, start=6)
    world.run()
    assert requests(world, first) == dict.fromkeys("abc", "waiver")


def logged_offers(device):
    return [entry for entry in device.disk.sent if entry.part == "offer"]


def test_offer_is_logged_only_when_its_data_change_fields_change():
    world, task, a, b, _ = start(3)
    b.feed(ev.SetGrant(task, Grant(every_s=3600.0)))
    world.run(6)
    before = len(logged_offers(a)), len(logged_offers(b))
    world.edit(a)
    world.edit(b, remove=1)
    world.run(6)
    assert (len(logged_offers(a)), len(logged_offers(b))) == (before[0], before[1] + 1)
    assert (logged_offers(b)[-1].to, logged_offers(b)[-1].grant) == (None, b.disk.grants[task].name)


def test_denied_offer_has_no_data_change_fields_and_is_retried(monkeypatch):
    world, task, a, b, _ = start(3, updates="immediate")
    world.run(6)
    context, before = b.node.ledger.context, logged_offers(b)
    with monkeypatch.context() as patch:
        patch.setattr(context.gate, "find_denial", lambda *_: DenialReason.OTHER_HOURS)
        world.edit(b, add=20)
        world.run(6)
    offer = a.node.ledger.state.offers[task][context.me]
    assert (offer.status, any(offer.data_change_fields), rows(a, task), logged_offers(b)) == (
        "paused",
        False,
        60,
        before,
    )
    world.run()
    assert rows(a, task) == 80


def test_unneeded_approval_is_not_used_and_expires():
    world, task, a, b, _ = start(3)
    world.edit(b, add=1)
    b.feed(ev.AcceptTask(task, at_once=True))
    world.run()
    world.edit(b, remove=1)
    world.run()
    assert (rows(a, task), world.exposure.waiving, requests(world, task)) == (
        61,
        set(),
        {"b": "correction"},
    )


@pytest.mark.parametrize(
    ("remove", "is_deleted", "has_model"), [(0, False, True), (1, False, False), (0, True, False)]
)
def test_new_task_starts_from_the_copy_unless_it_holds_removed_rows(remove, is_deleted, has_model):
    world, first, a, b, _ = start(3)
    world.edit(b, add=3, remove=remove)
    world.run(1)
    if is_deleted:
        b.feed(ev.DeleteSnapshots(first))
    assert b.get_status(first)["snapshot"]["has_copy"] is not is_deleted
    task = world.create_task(world.devices)
    world.run()
    assert (rows(a, task) == 60, block(a, task)) == (
        has_model,
        None if has_model else ("approval", "b"),
    )


def test_leaving_the_last_task_deletes_the_copy_but_not_the_history():
    world, task, a, b, _ = start(3)
    b.feed(ev.LeaveTask(task, erase=True))
    world.run()
    assert not b.trainer.snapshots.copies
    assert block(a, task) == ("quorum", "ac")
    assert b.node.ledger.state.datasets.all[0].releases


def test_first_aggregate_waits_for_expected_devices_for_a_day():
    world = Consortium(4)
    a = world.devices[0]
    task = world.create_task(world.devices[:3], expected=world.devices)
    world.run()
    assert (block(a, task), a.get_status(task)["next"]) == (
        ("start", "d"),
        "chinwag task start task-0",
    )
    assert not a.disk.saved().values.get("ledger")
    world.skip_days(1)
    world.run()
    assert rows(a, task) == 60


@pytest.mark.slow
def test_sleeping_device_that_an_update_has_omitted_waits_for_new_rows_unless_it_waives():
    world, task, a, _, _, d = start(4)
    d.power_off(is_silent=False)
    for device in world.online:
        world.edit(device, add=5)
    world.run(12)
    assert (rows(a, task), block(a, task)) == (80, ("offline", "d"))
    world.run()
    assert (rows(a, task), block(a, task)) == (80, ("absent", "d"))
    a.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
    world.run()
    assert rows(a, task) == 75
    world.wake(d)
    world.run()
    assert (rows(d, task), requests(world, task)) == (75, {})
    assert block(d, task) == ("new-rows", "abcd")
    approve(world, task, d)
    assert rows(d, task) == 95


@pytest.mark.slow
def test_lost_device_is_given_up_after_thirty_days_if_all_agree():
    world, task, a, b, c, d = start(4)
    d.power_off(is_silent=False)
    change_first_rows(world, a, 1, add=1)
    world.run(10)
    world.skip_days(29)
    world.run(20)
    assert (block(b, task), requests(world, task)) == (("offline", "d"), {})
    world.skip_days(1)
    world.run(20)
    assert requests(world, task) == dict.fromkeys("abc", "lost-device")
    approve(world, task, a, b)
    assert rows(a, task) == 80
    approve(world, task, c)
    assert rows(a, task) == 61


@pytest.mark.slow
def test_freshness_returns_once_enough_members_renounce_a_version():
    world = Consortium(4)
    task = world.create_task(world.devices)
    world.run_until_contribution()
    [session] = world.exposure.sessions.values()
    others = [device for device in world.devices if device.number not in session.inputs]
    for device in others:
        device.power_off(is_silent=False)
    for device in others[1:]:
        world.wake(device)
    world.run(20)
    world.skip_days(1)
    world.run(20)
    assert (rows(others[1], task), world.exposure.find_leak()) == (60, None)


@pytest.mark.slow
def test_groups_of_a_large_task_keep_separate_ledgers():
    world = Consortium(9)
    for device in world.devices:
        device.node._exchanges.secagg.grouping.max_cohort_size = 6
    task = world.create_task(world.devices)
    world.run(8)
    assert {rows(device, task) for device in world.devices} == {180}
    assert len({frozenset(session.members) for session in world.exposure.sessions.values()}) == 2


def test_paused_device_is_named_until_it_resumes():
    world, task, a, b, _ = start(3, updates="immediate")
    b.feed(ev.PauseSharing())
    world.edit(a, add=1)
    world.run()
    assert (rows(a, task), a.get_status(task)["next"]) == (60, "on b: chinwag resume")
    b.feed(ev.ResumeSharing())
    world.run()
    assert rows(a, task) == 61


@pytest.mark.parametrize(
    ("updates", "total", "cause"), [("immediate", 60, None), ("batched", 80, ("offline", "d"))]
)
def test_revoked_device_is_removed_only_if_it_had_waived(updates, total, cause):
    world, task, a, _, _, d = start(4, updates=updates)
    a.feed(ev.RevokePeer(d.peer))
    world.run()
    assert (rows(a, task), block(a, task)) == (total, cause)


def test_owner_is_warned_about_an_open_task_on_the_same_rows():
    world, task, a, b, _ = start(3)
    unmasked = replace(
        world.tasks[task], name="plain", privacy="open", updates=None, expected=None, needs=None
    )
    card = sign_card("task", unmasked.encode(), a.identity.key)
    world.tasks[card_id(card)] = unmasked
    a.accept(card, card_id(card))
    world.run(1)
    assert "open task plain" in a.get_status(task)["warning"]
    assert b.get_status(task)["warning"] is None


def test_account_is_logged_and_waits_for_the_end_of_a_pause():
    world, task, a, b, _ = start(3)
    assert [entry.grant for entry in b.disk.sent if entry.part == "account"] == [
        b.disk.grants[task].name
    ]
    b.feed(ev.PauseSharing())
    b.feed(ev.LeaveTask(task, erase=False, at_once=True))
    world.run()
    assert a.node.ledger.state.graph.get_stage(b.peer + task) == "protected"
    b.feed(ev.ResumeSharing())
    world.run()
    assert a.node.ledger.state.graph.get_stage(b.peer + task) == "approved"


def test_start_tells_a_sleeping_participant_from_an_undecided_device():
    world = Consortium(3)
    a, b, _ = world.devices
    task = world.create_task([a, b], expected=world.devices)
    world.run()
    b.power_off(is_silent=False)
    world.run()
    assert (
        "for c to accept and be online and for b to come back online" in a.get_status(task)["why"]
    )
