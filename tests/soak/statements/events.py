"""The events in the life of a task. Each acts on a network, and has the checker watch it."""

from peer.core import events as ev
from protocol.cards.task_notices import NOTICES
from scenarios.upkeep.backups import Backup

from .checker import NEWS_S
from .network import ADDED_GROUP, DELETED_GROUP


def switch_off(network, device):
    device.power_off(is_silent=False, is_durable=True)
    network.run(0.1)


def train(network, checker):
    """Nothing disturbs the task, and one with a joint score must come to show it."""
    checker.watch(network.devices[0])
    for device in network.devices:
        assert bool(network.read_status(device).evaluation) == bool(network.task.is_evaluated)


def add_rows(network, checker):
    device = network.devices[1]
    network.groups[device].append(ADDED_GROUP)
    network.rewrite(device)
    checker.watch(device, is_public=False, keeps_rows=True)


def delete_rows(network, checker):
    device = network.devices[0]
    network.groups[device].remove(DELETED_GROUP)
    checker.deleted.add(DELETED_GROUP)
    network.rewrite(device)
    checker.watch(device, is_public=False)


def delete_rows_beside_sleeper(network, checker):
    switch_off(network, network.devices[-1])
    network.run(70.0)
    device = network.devices[0]
    network.groups[device].remove(DELETED_GROUP)
    checker.deleted.add(DELETED_GROUP)
    network.rewrite(device)
    checker.watch(device, is_public=False, keeps_rows=True)


def correct(network, checker):
    device = network.devices[1]
    network.rewrite(device, factor=1000.0)
    network.run(45.0)
    network.rewrite(device)
    checker.watch(device, is_public=False)


def approve(network, checker):
    """The owners allow an update that a deletion has blocked, one after the other."""
    delete_rows(network, checker)
    for device in network.devices:
        if network.read_status(device).approval:
            device.feed(ev.Approve(network.id))
            checker.watch(device)
    assert network.predict(device)[DELETED_GROUP] >= 1.0


def revise_task(network, checker):
    network.revise(network.devices, about="Another purpose")
    for device in network.devices[1:]:
        device.feed(ev.AcceptTask(device.resolve(network.id)))
    checker.watch(may_hang=network.task.epsilon is not None)


def pause(network, checker):
    device = network.devices[-1]
    device.feed(ev.PauseSharing())
    checker.withdrawn.add(device)
    checker.watch()
    device.feed(ev.ResumeSharing())
    checker.readmit(device)
    checker.watch(device, is_public=False)


def pause_after_refused_gossip(network, checker):
    """The author proposes gossip, and returns to the secure task because an owner stays out."""
    author, device, *_ = network.devices
    revision = network.revise([author, device], privacy="open")
    device.feed(ev.AcceptTask(revision))
    network.run(5.0)
    secure = network.revise(network.devices, privacy="sums")
    assert device.resolve(network.id) == secure
    device.feed(ev.AcceptTask(secure))
    network.run(1.0)
    device.feed(ev.PauseSharing())
    checker.withdrawn.add(device)
    checker.watch(seconds=20.0)


def leave(network, checker):
    device = network.devices[-1]
    device.feed(ev.LeaveTask(network.id, erase=False))
    checker.withdrawn.add(device)
    checker.watch(may_hang=network.task.epsilon is not None)


def leave_before_restart(network, checker):
    """The others restart between hearing of a departure and acting on it."""
    *others, device = network.devices
    device.feed(ev.LeaveTask(network.id, erase=False))
    checker.withdrawn.add(device)
    network.run(1.0)
    for other in others:
        other.stop()
    for other in others:
        network.wake(other)
    checker.watch(may_hang=network.task.epsilon is not None)


def leave_without_quorum(network, checker):
    """Most devices sleep through a departure, so that no secure sum can remove the rows."""
    first, _, *sleepers, device = network.devices
    sleepers = sleepers or [first]
    for sleeper in sleepers:
        switch_off(network, sleeper)
    device.feed(ev.LeaveTask(network.id, erase=False))
    checker.withdrawn.add(device)
    checker.watch(seconds=40.0)
    for sleeper in sleepers:
        network.wake(sleeper)
    network.run(NEWS_S)
    checker.watch(may_hang=network.task.epsilon is not None)


def leave_together(network, checker):
    """Two devices leave, so that a small network has too few to train again."""
    for device in (network.devices[1], network.devices[-1]):
        device.feed(ev.LeaveTask(network.id, erase=False))
        checker.withdrawn.add(device)
    checker.watch(seconds=60.0)


def revoke(network, checker):
    device = network.devices[-1]
    switch_off(network, device)
    network.devices[0].feed(ev.RevokePeer(device.peer))
    checker.withdrawn.add(device)
    checker.watch(may_hang=network.task.has_private_sums)


def sleep(network, checker):
    device = network.devices[-1]
    switch_off(network, device)
    # Without stored statistics, the epoch after a minute drops the sleeper and the count says so.
    checker.watch(is_public=False, keeps_rows=True, seconds=80.0)
    network.wake(device)
    checker.watch(is_public=False)
    checker.watch()


def restore(network, checker):
    """A device returns to a backup while another sleeps."""
    _, device, *_, sleeper = network.devices
    backup = Backup(device)
    switch_off(network, device)
    network.run(2.0)
    network.wake(device)
    network.run(8.0)
    switch_off(network, device)
    switch_off(network, sleeper)
    backup.restore()
    network.wake(device)
    checker.watch(is_public=False, keeps_rows=True, seconds=40.0)
    network.wake(sleeper)
    checker.watch(is_public=False)
    checker.watch()


def leave_beside_sleeper(network, checker):
    """A fresh run lacks the sleeper, whose last scores are in the joint score."""
    _, device, *_, sleeper = network.devices
    switch_off(network, sleeper)
    device.feed(ev.PauseSharing())
    network.run(8.0)
    device.feed(ev.ResumeSharing())
    network.run(70.0)
    checker.watch(seconds=30.0)


def restart(network, checker):
    network.skip_days(0.0)
    checker.watch(keeps_rows=True)


def close(network, checker):
    """One device hears of the end last, because it sleeps."""
    sleeper = network.devices[-1]
    switch_off(network, sleeper)
    network.devices[0].feed(ev.ExtensionCommand(NOTICES, "close", {"task": network.id}))
    checker.watch(keeps_rows=True, seconds=10.0)
    network.skip_days(1.0)
    network.wake(sleeper)
    checker.watch(keeps_rows=True, seconds=10.0)


def leave_after_close(network, checker):
    network.devices[0].feed(ev.ExtensionCommand(NOTICES, "close", {"task": network.id}))
    network.run(1.0)
    for device in network.devices[:0:-1]:
        device.feed(ev.LeaveTask(network.id, erase=False))
        checker.withdrawn.add(device)
        checker.watch(keeps_rows=True, seconds=8.0)
    network.skip_days(0.0)
    checker.watch(keeps_rows=True, seconds=8.0)


def expire(network, checker):
    """The end date passes, 20 seconds later on one device than on the others."""
    network.run(network.task.ends - network.devices[0].now() - 2.0)
    checker.watch(keeps_rows=True, seconds=30.0)
    network.skip_days(2.0)
    checker.watch(keeps_rows=True, seconds=10.0)


EVENTS = {
    event.__name__.replace("_", "-"): event
    for event in (
        train,
        add_rows,
        delete_rows,
        delete_rows_beside_sleeper,
        correct,
        approve,
        revise_task,
        pause,
        pause_after_refused_gossip,
        leave,
        leave_before_restart,
        leave_beside_sleeper,
        leave_without_quorum,
        leave_together,
        revoke,
        sleep,
        restore,
        restart,
        close,
        leave_after_close,
        expire,
    )
}

EARLY_EVENTS = (
    "train",
    "add-rows",
    "delete-rows",
    "pause",
    "leave",
    "leave-together",
    "revoke",
    "sleep",
    "restart",
    "close",
)
"""The events that also happen during the first training."""


def explain_impossible(task, event):
    """Return the reason why an event cannot happen to a task, or None if it can."""
    asks_owners = task.updates in ("batched", "per-site") and task.epsilon is None
    if event == "approve" and not asks_owners:
        return "only batched and per-site updates without noise wait for an approval"
    if event == "pause-after-refused-gossip":
        if not task.has_private_sums:
            return "only a secure task can go on by gossip"
        if task.epsilon is not None or task.model.startswith("boosted"):
            return "noise and trees need secure aggregation"
    return None
