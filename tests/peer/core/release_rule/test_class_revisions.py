"""Owners who add classes to a task do not block each other, among simulated devices."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.release_rule.class_revisions import find_successors
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Target
from scenarios.upkeep import secagg_test_network
from scenarios.upkeep.secagg_test_network import Consortium
from tests.peer.core.tasks import test_lifecycle as task_lifecycle

from .test_deleted_rows import delete_last_row, switch_off
from .test_lifecycle import approve, requests, rows

pytestmark = pytest.mark.slow_file


class Classifiers(Consortium):
    def draw_rows(self, count):
        return replace(super().draw_rows(count), y=np.arange(count) % 2)


@pytest.fixture
def start(monkeypatch):
    def draft_classifier(columns, target, model, **fields):
        return draft_task(columns, Target("y", ("a", "b")), "lda", is_extensible=True, **fields)

    def start(updates):
        world = Classifiers(3)
        task = world.create_task(world.devices, updates)
        world.run()
        return world, task, *world.devices

    monkeypatch.setattr(secagg_test_network, "draft_task", draft_classifier)
    return start


def teach(world, task, device, label):
    """Add a class and four rows."""
    arguments = {"task": task, "classes": [label], "categories": {}}
    device.feed(ev.ExtensionCommand(NOTICES, "propose", arguments))
    world.edit(device, add=4)
    world.run()


@pytest.mark.parametrize("updates", ["batched", "per-site"])
def test_unapproved_deletion_stays_hidden_while_others_add_classes(start, updates):
    world, task, a, b, c = start(updates)
    delete_last_row(world, a)
    for teacher, label, n_rows in ((b, "c", 64), (c, "d", 68)):
        teach(world, task, teacher, label)
        approve(world, teacher.resolve(task), teacher)
        assert rows(c, task) == n_rows
        assert requests(world, task) == {"a": "correction"}
    approve(world, a.resolve(task), a)
    assert rows(c, task) == 67


@pytest.mark.parametrize(("n_added_later", "n_rows"), [(0, 68), (1, 64)])
def test_waiting_approval_outlasts_a_new_class_but_covers_no_further_row(
    start, n_added_later, n_rows
):
    world, task, a, b, c = start("batched")
    switch_off(world, c)
    teach(world, task, a, "c")
    approve(world, a.resolve(task), a)
    if n_added_later:
        world.edit(a, add=n_added_later)
    teach(world, task, b, "d")
    approve(world, b.resolve(task), b)
    world.wake(c)
    world.run(25)
    assert rows(c, task) == n_rows


@pytest.mark.parametrize(("categories", "is_continued"), [({}, True), ({"ward": ["C"]}, False)])
def test_revision_with_a_new_category_inherits_nothing(categories, is_continued):
    group = task_lifecycle.Consortium()
    task = group.create()
    group.command(1, "propose", task, classes=["d"], categories=categories)
    table = group.hosts[0].node.ledger.context.table
    assert (task in find_successors(table, [task])) == is_continued


def test_owner_shares_a_class_without_the_waiver_that_a_large_deletion_asks_for(start):
    world, task, a, b, c = start("batched")
    world.edit(a, remove=12)
    teach(world, task, b, "c")
    b.feed(ev.ExtensionCommand("ledger", "correction", {"scope": b.resolve(task)}))
    world.run()
    assert rows(c, task) == 64
    assert requests(world, task) == dict.fromkeys("abc", "waiver")
