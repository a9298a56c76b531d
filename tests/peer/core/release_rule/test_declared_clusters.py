"""Each owner-declared cluster aggregates by itself, among simulated devices that run the real
core.
"""

from dataclasses import replace

import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from protocol.cards.task_notices import NOTICES
from protocol.signed_envelopes import card_id, sign_card
from scenarios.sim.network import Barrier
from scenarios.upkeep.secagg_test_network import Consortium


def start(layout, updates="batched"):
    """Run a task in which device k declares the cluster layout[k], or none if that is "-"."""
    world = Consortium(len(layout))
    clusters = {
        device: name for device, name in zip(world.devices, layout, strict=True) if name != "-"
    }
    task = world.create_task(world.devices, updates, clusters=clusters)
    world.run()
    return world, task


def collect(world, task, key):
    return [device.get_status(task).get(key) for device in world.devices]


def list_cohorts(world):
    return sorted(sorted(session.members) for session in world.exposure.sessions.values())


def test_cluster_below_the_quorum_sends_nothing_and_delays_nobody():
    world, task = start("nnnss-")
    assert list_cohorts(world) == [[0, 1, 2]]
    *_, south, undeclared = collect(world, task, "blocked")
    assert (
        south["why"]
        == "2 of the 3 devices that the task needs can contribute in cluster s (each needs 5 training rows)"
    )
    assert south["next"] == "on another device: chinwag task accept task-0 --cluster s"
    assert undeclared["next"] == "chinwag task accept task-0 --cluster NAME"
    world.devices[5].join_cluster(task, "s")
    world.run()
    assert list_cohorts(world) == [[0, 1, 2], [3, 4, 5]]


@pytest.mark.slow
@pytest.mark.parametrize("updates", ["batched", "immediate"])
def test_clusters_keep_learning_while_cut_off_and_keep_their_models_afterwards(updates):
    world, task = start("nnnsss", updates)
    world.network.raise_barrier(barrier := Barrier(frozenset(range(3)), is_both=True))
    for device in world.devices:
        world.edit(device, add=10 if device.number < 3 else 20)
    world.run()
    assert collect(world, task, "rows_total") == [90] * 3 + [120] * 3
    world.network.lift_barrier(barrier)
    world.skip_days(1)
    world.run(20)
    assert collect(world, task, "rows_total") == [90] * 3 + [120] * 3
    assert collect(world, task, "cluster") == list("nnnsss")
    assert collect(world, task, "state") == ["running"] * 6


@pytest.mark.slow
def test_changing_cluster_needs_approval_and_keeps_the_grant():
    world, task = start("nnnnsss")
    mover, grant = world.devices[3], Grant(only=tuple(device.peer for device in world.devices))
    mover.feed(ev.SetGrant(mover.resolve(task), grant))
    mover.join_cluster(task, "s")
    world.run()
    assert len(world.exposure.sessions) == 2
    assert [blocked["devices"] for blocked in collect(world, task, "blocked")] == [["d"]] * 7
    mover.feed(ev.Approve(mover.resolve(task)))
    world.run()
    assert collect(world, task, "rows_total") == [60] * 3 + [80] * 4
    assert mover.node.ledger.context.gate.get_restrictions(mover.resolve(task)) == grant
    mover.join_cluster(task, "n")
    world.run()
    assert collect(world, task, "rows_total") == [80] * 4 + [60] * 3
    assert (world.exposure.waived, world.exposure.find_leak()) == ({3}, None)


@pytest.mark.slow
def test_request_reaches_the_owner_in_another_cluster_whom_it_would_expose():
    world, _ = start("----")
    task = world.create_task(world.devices, clusters=dict(zip(world.devices, "nnns", strict=True)))
    world.run()
    assert [bool(approval) for approval in collect(world, task, "approval")] == [
        False,
        False,
        False,
        True,
    ]
    world.devices[3].feed(ev.Approve(world.devices[3].resolve(task)))
    world.run()
    assert list_cohorts(world) == [[0, 1, 2], [0, 1, 2, 3]]


@pytest.mark.slow
def test_revision_keeps_every_device_in_its_cluster():
    world, task = start("nnnsss")
    author = world.devices[0]
    card = sign_card("task", replace(world.tasks[task], alpha=0.5).encode(), author.identity.key)
    author.feed(ev.AddTask(card))
    author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task, "successor": card_id(card)}))
    author.feed(ev.AcceptTask(card_id(card)))
    world.run()
    assert collect(world, task, "cluster") == list("nnnsss")
    assert list_cohorts(world) == [[0, 1, 2], [0, 1, 2], [3, 4, 5], [3, 4, 5]]


def test_refused_declaration_changes_nothing():
    world, task = start("-")
    name = "n" * 65
    world.devices[0].feed(ev.ExtensionCommand(NOTICES, "declare", {"task": task, "cluster": name}))
    world.run()
    [refusal] = [facts["reason"] for _, _, kind, facts in world.events if kind == "command.refused"]
    assert "cannot be used" in refusal
    assert world.devices[0].resolve(task) == task
