"""Situations in which a device does not contribute, or its deleted rows are still in a model."""

from dataclasses import replace

from peer.core import events as ev
from peer.status.waits import RemedyKind, WaitCause
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import (
    INITIAL_ROWS,
    MIN_ROWS,
    Consortium,
)
from tests.peer.core.gossip import test_corrections as corrections
from tests.peer.core.gossip.clustered_network import enter_beside_sleeper
from tests.peer.core.gossip.test_earlier_model import add_class_beside_sleeper
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.core.tasks.removal import test_removal_wait as removal
from tests.peer.core.test_removal_rule import draft
from tests.peer.status.causes.situation_registry import (
    produces,
    watch_task,
)
from tests.soak.many_tasks import Laboratory
from tests.soak.statements.setups import converge, delete_group


@produces(WaitCause.UNHEARD, then=WaitCause.FORGOTTEN)
def leave_while_others_sleep():
    world, task, *others, leaver = fleet.start(4, "per-site")
    fleet.switch_off(world, *others)
    leaver.feed(ev.LeaveTask(task, erase=False))
    return watch_task(world, task, leaver, lambda wait: fleet.wake(world, *others))


@produces(WaitCause.LEFT)
@produces(WaitCause.FORGOTTEN)
def leave_and_rejoin():
    world, task, *_, leaver = start(4, updates="immediate")
    leaver.feed(ev.LeaveTask(task, erase=False))
    return watch_task(
        world, task, leaver, lambda wait: leaver.feed(ev.AcceptTask(task)), poll_s=0.01
    )


@produces(WaitCause.CLOSED, then=WaitCause.CLOSED)
def close_task():
    world, task, a, b, _ = start(3)
    a.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task}))
    return watch_task(world, task, b)


@produces(WaitCause.EXPIRED, then=WaitCause.EXPIRED)
def pass_end_date():
    world = Consortium(3)
    a = world.devices[0]
    task = world.create_task(world.devices, ends=int(a.now()) + 5)
    return watch_task(world, task, a)


def sign_open_task(world, min_peers=1, **fields):
    author = world.devices[0]
    task = draft("ridge", "open", network=author.identity.network, author=author.peer, **fields)
    task = replace(task, thresholds=Thresholds(MIN_ROWS, min_peers))
    card = sign_card("task", task.encode(), author.identity.key)
    world.tasks[card_id(card)] = task
    return card


@produces(WaitCause.UNSUPPORTED, then=WaitCause.CONSENT)
def require_later_version(monkeypatch):
    world = Consortium(2)
    a, b = world.devices
    card = sign_open_task(world, min_version="99.0.0")
    version = "peer.core.tasks.table.__version__"
    fleet.switch_off(world, b)
    with monkeypatch.context() as patch:
        patch.setattr(version, "99.0.0")
        a.accept(card, card_id(card))
        world.run()
    world.wake(b)
    world.run()

    def update(wait):
        fleet.switch_off(world, b)
        monkeypatch.setattr(version, "99.0.0")
        world.wake(b)

    return watch_task(world, card_id(card), b, update)


@produces(WaitCause.NOT_JOINED, RemedyKind.ACCEPT, min_peers=2)
@produces(WaitCause.ALONE, min_peers=1)
@produces(WaitCause.FEW_PEERS, min_peers=2)
def gossip_without_partner(min_peers):
    world = Consortium(2)
    a, b = world.devices
    card = sign_open_task(world, min_peers)
    task = card_id(card)
    a.accept(card, task)
    world.run()
    return watch_task(world, task, a, lambda wait: b.feed(ev.AcceptTask(task)))


@produces(WaitCause.MANY_TASKS, then=WaitCause.ALONE)
def displace_a_task_by_a_custom_model():
    lab = Laboratory(1)
    [device] = lab.devices
    lowest, *_, highest = sorted(lab.create("averaged", [device]) for _ in range(32))
    assert lab.create("gossip", [device]) < highest
    lab.run()
    return watch_task(lab, highest, device, lambda wait: lab.finish(lowest, [device]))


@produces(WaitCause.LOADING, viewer=0)
@produces(WaitCause.READING, viewer=2)
def read_slowly(viewer):
    world = Consortium(3)
    world.devices[2].readable_at = world.queue.now + 15
    task = world.create_task(world.devices)
    return watch_task(world, task, world.devices[viewer])


@produces(WaitCause.FEW_ROWS)
def keep_one_row():
    world, task, a, *_ = start(3, updates="immediate")
    world.edit(a, remove=INITIAL_ROWS - 1)

    def add_missing_rows(wait):
        world.edit(a, add=wait.progress.total - wait.progress.done)

    return watch_task(world, task, a, add_missing_rows)


def watch_removal(network):
    viewer = network.devices[0]
    command = ev.ExtensionCommand(NOTICES, "start", {"task": network.id})
    return watch_task(network, network.id, viewer, lambda wait: viewer.feed(command))


@produces(WaitCause.REMOVAL, RemedyKind.START_WITHOUT)
def delete_row_while_a_device_sleeps():
    network = removal.start("k-means")
    fleet.switch_off(network, network.devices[2])
    removal.delete_a_row(network)
    network.run()
    return watch_removal(network)


@produces(WaitCause.EARLIER_MODEL, RemedyKind.START_WITHOUT)
def add_class_while_a_device_sleeps():
    return watch_removal(add_class_beside_sleeper())


@produces(WaitCause.EARLIER_ROWS, RemedyKind.START_WITHOUT, then=WaitCause.FEW_PEERS)
def delete_rows_while_a_revision_waits():
    network = converge("stored")
    network.revise(network.devices, about="Another purpose")
    delete_group(network)
    return watch_removal(network)


@produces(WaitCause.ROLLING_LOG, RemedyKind.START_WITHOUT)
def roll_log_twice():
    network = removal.start("k-means", size=2)
    for first in (1, 2):
        removal.keep_rows(network, 0, slice(first, 30 + first), n_batches=2)
        network.run(13)
    return watch_removal(network)


@produces(WaitCause.NEW_DEVICE, RemedyKind.START_WITHOUT)
def enter_while_a_device_sleeps():
    return watch_removal(enter_beside_sleeper())


@produces(WaitCause.RESTORED_RUN, RemedyKind.START_WITHOUT)
def restore_while_a_device_sleeps():
    return watch_removal(corrections.restore_beside_sleeper())


@produces(WaitCause.STALLED, RemedyKind.TRAIN_AFRESH)
def amplify_the_weights():
    return watch_removal(corrections.stall())
