"""Situations of secure aggregation: waiting rows, groups, and tasks in the format of 0.2.0."""

from dataclasses import replace
from functools import partial

from peer.core import events as ev
from peer.core.jobs import TrainSecurely
from peer.core.release_rule.jobs import CompareRows
from peer.core.release_rule.ledger_waits import PATIENCE_S
from peer.status.waits import RemedyKind, WaitCause
from protocol.cards.task_drafts import draft_private_task, replace_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Thresholds
from protocol.secagg.group_run_messages import RUNNING
from protocol.secagg.groups import is_in_group
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import (
    MIN_ROWS,
    Consortium,
    _draft_card,
)
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.core.release_rule.test_stalled_sessions import start_with_holdout
from tests.peer.core.release_rule.test_unattended_updates import split_update_and_heal
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.status import test_advice as advice
from tests.peer.status.causes.situation_registry import (
    produces,
    watch_task,
)


def add_rows(world, devices):
    for device in devices:
        world.edit(device, add=2 * MIN_ROWS)


def hold_jobs(device, kind):
    """Keep a device's jobs of one kind from finishing, and return the function that lets them."""
    train = device._train
    held = []

    def hold(request, boots):
        if isinstance(request.job, kind):
            held.append(partial(train, request, boots))
        else:
            train(request, boots)

    def release(wait):
        device._train = train
        for finish in held:
            finish()

    device._train = hold
    return release


@produces(WaitCause.FEW_NEW_ROWS, RemedyKind.APPROVE)
def add_one_row():
    world, task, a, *_ = start(3)
    world.edit(a, add=1)
    world.run()
    return watch_task(world, task, a, lambda wait: a.feed(ev.Approve(task)))


@produces(WaitCause.NEW_ROWS, RemedyKind.APPROVE, then=WaitCause.APPROVAL)
def heal_partition():
    world, task = split_update_and_heal("batched", wait_for_absent=3600)
    a = world.devices[0]
    return watch_task(world, task, a, lambda wait: a.feed(ev.Approve(task)))


@produces(WaitCause.FORMING)
def fail_to_enter_session():
    world, task = start_with_holdout(3, "immediate", "silent")
    holdout = world.devices[-1]

    def remove_fault(wait):
        del holdout.node._exchanges.secagg._sums.update_participant

    return watch_task(world, task, holdout, remove_fault, hold_s=2 * PATIENCE_S)


@produces(WaitCause.TURN)
def share_rows_between_two_tasks():
    world, exact, *present, sleeper = fleet.start(4)
    scored = world.create_task(world.devices, wait_for_absent=3600, is_evaluated=True)
    world.run()
    fleet.switch_off(world, sleeper)
    fleet.append(world, *present)
    present[0].feed(ev.ExtensionCommand(NOTICES, "start", {"task": scored}))
    world.run()
    add_rows(world, present)
    viewer = present[0]

    def let_both_tasks_update(wait):
        n_rows = viewer.get_status(scored)["rows_total"]
        world.run()
        assert viewer.get_status(scored)["rows_total"] > n_rows
        assert WaitCause.TURN not in advice.list_waits(viewer, exact)
        add_rows(world, present)

    return watch_task(world, exact, viewer, let_both_tasks_update, poll_s=0.01)


@produces(WaitCause.TRAINING)
def train_in_several_steps():
    world = Consortium(3)
    task = world.create_task(world.devices)
    return watch_task(world, task, world.devices[0], poll_s=0.01)


@produces(WaitCause.COHORT_FULL)
def exceed_cohort():
    world = Consortium(4)
    world.limit_cohorts(3)
    first, *_, last = sorted(world.devices, key=lambda device: device.peer)
    task = world.create_task(world.devices, "immediate")
    world.run()
    return watch_task(world, task, last, lambda wait: first.feed(ev.LeaveTask(task, erase=False)))


# Several groups


def form_two_groups():
    """Return a network that exceeds one cohort, its smaller group and its larger group."""
    world = Consortium(9)
    world.limit_cohorts(6)
    groups = [[device for device in world.devices if is_in_group(bit, device.peer)] for bit in "01"]
    small, large = sorted(groups, key=len)
    return world, small, large


@produces(WaitCause.GROUPS_FORMING)
def train_in_groups():
    world, small, _ = form_two_groups()
    task = world.create_task(world.devices, "immediate", wait_for_absent=3600, is_evaluated=True)
    return watch_task(world, task, small[0], poll_s=0.1)


@produces(WaitCause.GROUPS_TRAINING)
def become_ready_while_another_group_trains():
    world, small, large = form_two_groups()
    finish_comparing = [hold_jobs(device, CompareRows) for device in small]
    finish_training = hold_jobs(large[0], TrainSecurely)
    task = world.create_task(
        world.devices, "immediate", large, wait_for_absent=3600, is_evaluated=True
    )
    schedules = small[0].node._exchanges.secagg._group_runs
    world.run(1)
    world.queue.run(120, lambda: schedules.get_schedule(task).phase == RUNNING)
    for finish in finish_comparing:
        finish(None)
    return watch_task(world, task, small[0], finish_training)


@produces(WaitCause.TRAINED_ONCE, then=WaitCause.TRAINED_ONCE)
def join_after_private_training():
    world, small, large = form_two_groups()
    author = small[0]
    late = large.pop()
    task = _draft_card(None, network=author.identity.network, author=author.peer)
    task = draft_private_task(replace(task, thresholds=Thresholds(1, 3)), 2.0)
    task = replace_task(task, wait_for_absent=3600)
    card = sign_card("task", task.encode(), author.identity.key)
    task_id = card_id(card)
    world.tasks[task_id] = task
    for device in (*small, *large):
        device.accept(card, task_id)
    world.run(20)
    late.feed(ev.AcceptTask(task_id))
    return watch_task(world, task_id, late)


@produces(WaitCause.OTHER_SUMS)
def split_cohort_while_one_group_is_slow():
    world, small, large = form_two_groups()
    task = world.create_task(small[:3] + large[:3], "immediate")
    world.run()
    finish_comparing = [hold_jobs(device, CompareRows) for device in large]
    for device in small[3:] + large[3:]:
        device.feed(ev.AcceptTask(task))

    def finish(wait):
        for release in finish_comparing:
            release(wait)

    return watch_task(world, task, small[0], finish)


@produces(WaitCause.NO_POLICY, RemedyKind.RENEW, then=WaitCause.NO_POLICY)
def store_task_without_policy():
    world = Consortium(3)
    task = world.create_task(world.devices, None)
    world.run()
    return watch_task(world, task, world.devices[0])
