"""Absent devices in networks that include an earlier release."""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.tasks.lifecycle import TaskLifecycle
from protocol.cards.compatible_revisions import DEFAULT_NEEDS, is_helped_by_revision, is_withheld
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import TASK, Column, Target
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.signed_envelopes import sign_card
from scenarios.sim.simulator import make_member_identity
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.released_devices import make_released_device

from .test_absent_devices import append, switch_off

SECURE = {"privacy": "sums", "updates": "batched", "wait_for_absent": DEFAULT_WAIT_FOR_ABSENT_S}
OPEN = {"stores_statistics": True}


def draft(**fields):
    task = draft_task((Column("u", False),), Target("y", ()), "ridge")
    return draft_task(
        task.columns,
        task.target,
        "ridge",
        thresholds=replace(task.thresholds, min_peers=3),
        **fields,
    )


@pytest.mark.parametrize(
    ("fields", "capabilities", "is_helped"),
    [
        (SECURE, [NOTICES], True),
        (SECURE, [NOTICES, *DEFAULT_NEEDS], False),
        (SECURE, [], False),
        ({**SECURE, "wait_for_absent": 60}, [NOTICES], False),
        ({**SECURE, "updates": "per-site"}, [NOTICES], False),
        ({**SECURE, "min_version": "0.4.0"}, [NOTICES], False),
        (OPEN, [], True),
        ({}, [], False),
    ],
)
def test_revision_helps_only_members_that_the_defaults_exclude(fields, capabilities, is_helped):
    assert is_helped_by_revision(draft(**fields), capabilities) == is_helped


def test_task_with_stored_statistics_is_withheld_from_a_release_that_cannot_close_it():
    key = make_member_identity(0).key
    card = sign_card(TASK, draft(**OPEN).encode(), key)
    assert is_withheld(TASK, card, [])
    assert not is_withheld(TASK, card, [NOTICES])
    assert not is_withheld(TASK, sign_card(TASK, draft().encode(), key), [])


@pytest.mark.slow
def test_author_revises_a_task_for_an_older_newcomer_once_no_participant_sleeps():
    world = Consortium(4, factories={3: make_released_device})
    a, b, c, d = world.devices
    switch_off(world, d)
    # Simulated devices all meet at the start.
    a.node.extensions.get(TaskLifecycle).versions._first_met.pop(d.peer.hex())
    task = world.create_task([a, b, c], "immediate", wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S)
    world.run()
    switch_off(world, c)
    world.wake(d)
    world.run()
    assert a.resolve(task) == task

    world.wake(c)
    world.run()
    successor = a.resolve(task)
    assert a.node._tasks[successor].task.needs == ("ledger",)
    d.feed(ev.AcceptTask(successor))
    world.run(10)
    assert [device.get_status(successor)["contributors"] for device in world.devices] == [
        list("abcd")
    ] * 4


@pytest.mark.slow
def test_card_of_an_earlier_release_does_not_wait_while_that_release_takes_part():
    world = Consortium(4, factories={2: make_released_device})
    a, *_, d = world.devices
    task = world.create_task(world.devices, "immediate")
    world.run()
    switch_off(world, d)
    append(world, a)
    assert a.get_status(task)["contributors"] == list("abc")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wait_for_absent", "is_withheld_from_d"), [(DEFAULT_WAIT_FOR_ABSENT_S, True), (None, False)]
)
def test_status_names_an_older_member_that_cannot_see_the_approval_request(
    wait_for_absent, is_withheld_from_d
):
    world = Consortium(4, factories={3: make_released_device})
    a, b, c, d = world.devices
    world.create_task(world.devices, "batched")
    world.run()
    task = world.create_task([a, b, c], "batched", wait_for_absent=wait_for_absent)
    world.run(30)
    why = a.get_status(task)["blocked"]["why"]
    assert "needs approval on d" in why
    assert ("update Chinwag on d," in why) == is_withheld_from_d
    asked = {number for _, number, kind, _ in world.events if kind == "approval.requested"}
    assert (d.number not in asked) == is_withheld_from_d
