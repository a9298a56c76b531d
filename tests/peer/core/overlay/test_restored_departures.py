"""A device that is restored from a backup does not return to a task that it has left since."""

import pytest

from peer.core import events as ev
from peer.core.persisted_records import AuditEntry
from peer.core.tasks.lifecycle import NOTICES
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.secagg_test_network import INITIAL_ROWS, MIN_ROWS, Consortium

MODES = {
    "secure": {"privacy": "sums", "updates": "immediate"},
    "gossip": {},
    "stored": {"stores_statistics": True},
}


class AuditedConsortium(Consortium):
    """A network that keeps the audit entries of its last device."""

    def __init__(self, size):
        self.entries = []
        super().__init__(size)

    def _check_transaction(self, number, records):
        super()._check_transaction(number, records)
        if number == len(self.devices) - 1:
            self.entries += [record for record in records if isinstance(record, AuditEntry)]


def create_task(world, mode):
    author = world.devices[0]
    task = draft_task(
        (Column("u", False), Column("v", False)),
        Target("y", ()),
        "ridge",
        name=f"task-{len(world.tasks)}",
        network=author.identity.network,
        author=author.peer,
        created=int(author.now()),
        thresholds=Thresholds(MIN_ROWS, 3),
        **MODES[mode],
    )
    card = sign_card("task", task.encode(), author.identity.key)
    world.tasks[card_id(card)] = task
    for device in world.devices:
        device.accept(card, card_id(card))
    return card_id(card)


def restore(world, device, backup):
    world.run(20)
    device.power_off(is_silent=False)
    world.run(20)
    backup.restore()
    world.edit(device, add=2 * MIN_ROWS)
    world.entries.clear()
    world.wake(device)
    world.run(30)


@pytest.mark.parametrize("mode", MODES)
def test_device_leaves_the_omitted_task_before_any_exchange_and_keeps_the_other(mode):
    world = AuditedConsortium(4)
    first, *_, owner = world.devices
    left = create_task(world, mode)
    kept = create_task(world, mode)
    world.run(20)
    backup = Backup(owner)
    owner.feed(ev.LeaveTask(left, False))
    restore(world, owner, backup)

    assert not owner.has_accepted(left)
    assert [entry for entry in world.entries if entry.task == left and entry.to] == []
    assert first.get_status(left)["rows_total"] == 3 * INITIAL_ROWS
    assert owner.has_accepted(kept)
    assert first.get_status(kept)["rows_total"] == 4 * INITIAL_ROWS + 2 * MIN_ROWS


def test_task_that_was_closed_after_the_backup_is_not_left():
    world = AuditedConsortium(3)
    first, *_, owner = world.devices
    task = create_task(world, "stored")
    world.run(20)
    backup = Backup(owner)
    first.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task}))
    restore(world, owner, backup)
    assert owner.node.membership.restored_at is not None
    assert owner.has_accepted(task)
