"""Situations in which devices are unreachable, lost, replaced or too few."""

from dataclasses import replace

from peer.core import events as ev
from peer.status.waits import RemedyKind, WaitCause
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Settings
from protocol.membership.identity import format_short_id, issue_authority, issue_leaf, key_from_seed
from scenarios.upkeep.secagg_test_network import (
    DAY_S,
    MIN_ROWS,
    Consortium,
)
from tests.peer.core.forwarding.test_missing_links import restart, start_star
from tests.peer.core.overlay import membership_network
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.core.release_rule.test_restored_backups import restore_after_an_update
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.status import test_advice as advice
from tests.peer.status.causes.situation_registry import (
    find_actor,
    produces,
    watch_task,
)


@produces(WaitCause.NO_LINK, RemedyKind.FORWARD)
def refuse_to_forward():
    world = start_star(forwards=False)
    task = world.create_task(world.devices)
    viewer = world.devices[1]

    def forward(wait):
        restart(world, find_actor(world, viewer, wait), forwards=True)

    return watch_task(world, task, viewer, forward)


@produces(WaitCause.NO_FORWARDER, RemedyKind.START_DAEMON)
def switch_off_forwarder():
    world = start_star(forwards=True)
    hub, near, _ = world.devices
    task = world.create_task(world.devices, "immediate")
    world.run()
    fleet.switch_off(world, hub)
    world.edit(near, add=MIN_ROWS)
    return watch_task(world, task, near, lambda wait: world.wake(find_actor(world, near, wait)))


def revoke_named_device(world, actor, wait):
    [short_id] = wait.action.operands
    [lost] = [device for device in world.devices if format_short_id(device.peer) == short_id]
    actor.feed(ev.RevokePeer(lost.peer))


@produces(WaitCause.REPLACED, RemedyKind.REVOKE, then=WaitCause.REVOKED, name="c")
@produces(WaitCause.GONE, RemedyKind.REVOKE, then=WaitCause.REVOKED, name="d")
def replace_device(monkeypatch, name):
    world, task, _, b, *_ = advice.replace_device(monkeypatch, name, absence_s=2)

    def revoke(wait):
        revoke_named_device(world, find_actor(world, b, wait), wait)

    return watch_task(world, task, b, revoke)


@produces(WaitCause.REVOKED)
def revoke_contributor():
    world, task, a, *_, d = fleet.start(4)
    fleet.switch_off(world, d)
    a.feed(ev.RevokePeer(d.peer))
    return watch_task(world, task, a, lambda wait: advice.add_batches(world))


@produces(WaitCause.REVOKED_AFTER_WAIVER)
def revoke_after_waiver(monkeypatch):
    world, task, a, _, old, new = advice.replace_device(monkeypatch, "d", absence_s=2)
    new.feed(ev.Approve(task))
    world.run()
    a.feed(ev.RevokePeer(old.peer))

    def agree_after_a_month(wait):
        world.skip_days(31)
        world.run(20)
        for device in world.online:
            device.feed(ev.Approve(task))

    return watch_task(world, task, a, agree_after_a_month)


def set_identity(device, identity):
    device.identity = identity
    device.certificate = identity.certificate


def certify_by_second_inviter(founder, inviter, member):
    """Give `member` a certificate from which it cannot tell who the founder is."""
    key = key_from_seed(b"i" * 32)
    now = founder.now()
    identity = founder.identity
    authority = issue_authority(
        identity.root_key, identity.root, key.public_key(), inviter.peer, now
    )
    leaf = issue_leaf(key, authority, member.identity.key.public_key(), now)
    set_identity(member, replace(member.identity, inviter=authority, leaf=leaf))


def recover_network(world, founder):
    """Make `founder` recover the network, and the other running devices follow its link."""
    devices = [founder, *(device for device in world.online if device is not founder)]
    fleet.switch_off(world, *devices)
    network = membership_network.Network()
    network.now = founder.now()
    members = [
        membership_network.Device(each.config.name, each.identity, each.disk) for each in devices
    ]
    network.recover(members[0])
    for member in members[1:]:
        network.wake(member)
        assert network.follow(member, members[0])
    for device, member in zip(devices, members, strict=True):
        network.sleep(member)
        set_identity(device, member.identity)
        world.wake(device)


@produces(WaitCause.FOUNDER_GONE, RemedyKind.RECOVER, then=WaitCause.REVOKED)
def lose_founder():
    world = Consortium(4)
    a, b, c, _ = world.devices
    fleet.switch_off(world, c)
    certify_by_second_inviter(a, b, c)
    world.wake(c)
    task = world.create_task(world.devices[::-1], wait_for_absent=3600)
    world.run()
    fleet.switch_off(world, a)
    world.queue.jump(world.queue.now + 8 * DAY_S)
    world.run(20)

    def recover_and_revoke(wait):
        recover_network(world, c)
        revoke_named_device(world, c, wait)

    return watch_task(world, task, c, recover_and_revoke)


@produces(WaitCause.NO_MAINTAINER, RemedyKind.TAKE_OVER)
def revoke_author():
    world = Consortium(4)
    a, *_, d = world.devices
    task = world.create_task(world.devices[::-1], "immediate")
    world.run()
    a.feed(ev.RevokePeer(d.peer))
    command = ev.ExtensionCommand(NOTICES, "take-over", {"task": task})
    return watch_task(world, task, a, lambda wait: find_actor(world, a, wait).feed(command))


@produces(WaitCause.FEWER_DEVICES, RemedyKind.REVISE_TO_OPEN)
def shrink_to_two_devices():
    world, task, a, b, c = start(3)
    c.feed(ev.LeaveTask(task, erase=False, at_once=True))

    def go_on_by_gossip(wait):
        assert find_actor(world, b, wait) is a
        revision = advice.revise(world, task, [a, b], privacy="open")
        b.feed(ev.AcceptTask(revision))

    return watch_task(world, task, b, go_on_by_gossip)


@produces(WaitCause.OPEN_REVISION, RemedyKind.ACCEPT, event=ev.AcceptTask)
@produces(WaitCause.STAYING_OUT, RemedyKind.APPROVE, event=ev.Approve)
def go_open_before_the_third_owner_agrees(event):
    world, task, a, b, _ = start(3)
    revision = advice.revise(world, task, [a, b], privacy="open")
    b.feed(ev.AcceptTask(revision))
    world.run()
    return watch_task(world, task, a, lambda wait: find_actor(world, a, wait).feed(event(revision)))


@produces(WaitCause.AFTER_RESTORE)
def restore_from_a_backup():
    world, task, c = restore_after_an_update()
    return watch_task(world, task, c, lambda wait: advice.add_batches(world))


@produces(WaitCause.NO_GOSSIP)
def grow_trees_on_two_devices():
    world = Consortium(3)
    a, b, c = world.devices
    fleet.switch_off(world, c)
    settings = Settings(size=1, depth=1, min_leaf=5)
    task = world.create_task([a, b], model="boosted-regressor", settings=settings)

    def add_third_device(wait):
        world.wake(c)
        world.run()
        c.feed(ev.AcceptTask(task))

    return watch_task(world, task, a, add_third_device)
