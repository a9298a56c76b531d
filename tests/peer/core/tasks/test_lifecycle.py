"""Tests of task notices between simulated nodes: proposals, revisions, closing and the start
condition.
"""

from dataclasses import replace

import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core import signed_document_sync
from peer.core.jobs import RowsOpened
from peer.core.tasks.lifecycle import TaskLifecycle
from peer.tabular.profiling.column_types import make_one_hot_columns
from protocol.cards.task_drafts import derive_needs
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Thresholds
from protocol.signed_envelopes import card_id, sign_card
from tests.peer.core.test_node import Group


class Consortium(Group):
    """Three connected hosts whose trainers report too few rows, so that only the tasks' lifecycle
    runs.
    """

    def __init__(self):
        super().__init__(3, boot=0)
        for host in self.hosts:
            host.trainer.run = lambda job, now: job.answer(
                RowsOpened(rows=0, train_rows=0, test_rows=0)
            )
            self.start(host)
        self.run(2.0)

    def create(self, **changes):
        columns = (*self.simulation.task.columns, *make_one_hot_columns("ward", ["A", "B"], ()))
        needs = derive_needs({"columns": columns, "updates": changes.get("updates")})
        task = replace(
            self.simulation.task,
            **{"name": "risk", "columns": columns, "needs": needs, "is_extensible": True} | changes,
        )
        card = sign_card("task", task.encode(), self.hosts[0].identity.key)
        self.hosts[0].feed(ev.AddTask(card))
        self.run(1.0)
        return card_id(card)

    def command(self, k, verb, task, **arguments):
        events = self.tell(
            self.hosts[k], ev.ExtensionCommand(NOTICES, verb, {"task": task, **arguments})
        )
        self.run(1.0)
        return next(
            (event["facts"]["reason"] for event in events if event["kind"] == "command.refused"),
            None,
        )

    def show(self, k):
        [card] = [card for card in self.hosts[k].node.tasks() if card["name"] == "risk"]
        return card

    def restart(self, k):
        self.hosts[k].power_off(is_silent=False)
        self.start(self.hosts[k])
        self.run(3.0)


@pytest.fixture
def group():
    return Consortium()


def test_concurrent_proposals_converge_while_the_author_is_offline(group):
    task = group.create()
    group.hosts[0].feed(ev.AcceptTask(task))
    group.hosts[0].feed(ev.SetGrant(task, Grant(every_s=60.0)))
    group.hosts[0].power_off(is_silent=False)
    group.partition(1)
    group.command(1, "propose", task, classes=["d"], categories={"ward": ["D"]})
    group.command(2, "propose", task, classes=[], categories={"ward": ["C"]})
    group.hosts[1].feed(ev.AcceptTask(task))
    group.partition()
    group.run(5.0)
    assert group.show(1)["id"] == group.show(2)["id"] != task.hex()
    group.restart(0)
    group.restart(1)
    cards = [group.show(k) for k in range(3)]
    assert len({card["id"] for card in cards}) == 1
    assert (cards[0]["classes"], cards[0]["columns"][-1]["texts"]) == (list("abcd"), tuple("ABCD"))
    assert [card["decision"] for card in cards] == ["accepted", "accepted", "offered"]
    assert cards[0]["grant"]["every_s"] == 60.0
    assert [line.to for line in group.hosts[2].disk.sent if line.task == task] == [None]


@pytest.mark.parametrize("classes", [["d"], []])
@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_proposals_that_do_not_fit_together_cost_no_class(group, order, classes):
    task = group.create()
    group.partition(1)
    for k, added in zip(order, ([], classes), strict=True):
        values = [f"{k}-{number}" for number in range(130)]
        group.command(k, "propose", task, classes=added, categories={"ward": values})
    group.partition()
    group.run(5.0)
    assert group.command(0, "propose", task, classes=["e"], categories={}) is None
    cards = [group.show(k) for k in range(3)]
    assert len({card["id"] for card in cards}) == 1
    assert cards[0]["classes"] == [*"abc", *classes, "e"]


def test_proposal_does_not_bring_back_a_device_that_left(group):
    task = group.create()
    group.hosts[0].feed(ev.AcceptTask(task))
    group.command(1, "propose", task, classes=["d"], categories={})
    group.hosts[0].feed(ev.LeaveTask(bytes.fromhex(group.show(0)["id"]), erase=False))
    group.command(2, "propose", task, classes=["e"], categories={})
    assert (group.show(0)["classes"], group.show(0)["decision"]) == (list("abcde"), "left")


def test_fixed_card_ignores_proposals(group):
    task = group.create(is_extensible=False)
    group.command(1, "propose", task, classes=["d"], categories={"ward": ["C"]})
    assert group.show(0)["id"] == task.hex()


def test_proposal_is_refused_if_paused_restricted_or_too_large(group):
    task = group.create()
    assert "no room" in group.command(
        1, "propose", task, classes=[str(k) for k in range(255)], categories={}
    )
    group.hosts[1].feed(ev.AcceptTask(task))
    group.hosts[1].feed(ev.SetGrant(task, Grant(only=(group.hosts[0].peer,))))
    assert "grant" in group.command(1, "propose", task, classes=["d"], categories={})
    group.hosts[2].feed(ev.PauseSharing())
    assert "paused" in group.command(2, "propose", task, classes=["d"], categories={})
    assert group.show(0)["id"] == task.hex()


@pytest.mark.parametrize(
    ("changes", "decision"),
    [({"thresholds": Thresholds(50, 2)}, "accepted"), ({"model": "qda"}, "offered")],
)
def test_revision_reaches_a_sleeping_device_and_keeps_consent_only_if_covered(
    group, changes, decision
):
    task = group.create()
    group.hosts[1].feed(ev.AcceptTask(task))
    group.hosts[1].power_off(is_silent=False)
    revision = group.create(**changes)
    group.command(0, "close", task, successor=revision)
    group.restart(1)
    group.hosts[1].feed(ev.AcceptTask(task))
    assert (group.show(1)["id"], group.show(1)["decision"], group.show(1)["former_ids"]) == (
        revision.hex(),
        decision,
        [task.hex()],
    )


def test_only_the_author_can_close_a_task(group):
    task, other = group.create(), group.hosts[1]
    assert "only host-0" in group.command(1, "close", task)
    lifecycle = other.node.extensions.get(TaskLifecycle)
    forged = lifecycle._sign(other.node._tasks[task], other.now(), is_closed=True)
    other._execute_actions(lifecycle._add_notices([forged], None, other.now()), 0, other.boots)
    group.run(1.0)
    assert not group.show(2)["is_closed"]
    group.command(0, "close", task)
    group.restart(2)
    assert group.show(2)["is_closed"]


def test_closed_task_frees_its_place(group, monkeypatch):
    monkeypatch.setattr(signed_document_sync, "MAX_TASKS", 2)
    task = group.create()
    assert group.create(name="next") not in group.hosts[1].disk.tasks
    group.command(0, "close", task)
    assert group.create(name="next") in group.hosts[1].disk.tasks


def test_devices_that_decline_or_lack_rows_are_excused(group):
    peers = [host.peer for host in group.hosts]
    task = group.create(
        privacy="sums",
        updates="batched",
        thresholds=Thresholds(20, 3),
        expected=tuple(sorted(peers)),
    )
    group.hosts[1].feed(ev.AcceptTask(task))
    group.command(2, "excuse", task, is_excused=True)
    assert group.hosts[0].node._tasks[task].excused == set(peers[1:])
    group.command(2, "excuse", task, is_excused=False)
    assert group.hosts[0].node._tasks[task].excused == {peers[1]}
    group.command(0, "start", task)
    assert group.hosts[2].node._tasks[task].is_started


def test_member_absent_for_weeks_is_listed_and_can_be_revoked(group):
    founder, absent = group.hosts[0], group.hosts[2]
    group.run(6.0)
    for host in group.hosts:
        host.power_off(is_silent=False)
    founder.skew_clock(jump=21 * 86_400.0)
    for _ in range(2):
        group.restart(0)
        group.run(6.0)
    assert {peer["name"]: peer["state"] for peer in founder.node.peers(founder.now())} == {
        "host-1": "lost",
        "host-2": "lost",
    }
    founder.feed(ev.RevokePeer(absent.peer))
    assert {peer["name"]: peer["state"] for peer in founder.node.peers(founder.now())}[
        "host-2"
    ] == "revoked"
