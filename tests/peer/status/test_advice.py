"""The advice on departed devices and waiting rows can work, and waits end with their event."""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.studies.coordinator import Studies
from peer.drafting.revision import Revision
from peer.operations.descriptions.study_reports import StudyReporter
from protocol.cards.task_notices import NOTICES
from protocol.membership.identity import format_short_id
from protocol.release_rule.log_progress import REGULAR_VERSIONS
from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import WireError
from scenarios.upkeep.secagg_test_network import INITIAL_ROWS, MIN_ROWS, Consortium
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.core.studies.test_coordinator import start_study
from tests.peer.core.tasks import test_unreadable_files as files

pytestmark = pytest.mark.slow


def list_waits(device, task):
    status = device.get_status(task)
    entries = [status, *status.get("other_waits", ())]
    return {entry["wait"]["cause"]: entry for entry in entries if entry["wait"]}


def revise(world, task, members, **changes):
    author = members[0]
    peers = tuple(sorted(device.peer for device in members))
    revised = Revision(**changes).apply(world.tasks[task], peers, int(author.now()))
    card = sign_card("task", revised.encode(), author.identity.key)
    world.tasks[card_id(card)] = revised
    author.accept(card, card_id(card))
    author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task, "successor": card_id(card)}))
    world.run()
    return card_id(card)


def replace_device(monkeypatch, name, absence_s=30):
    """Lose the device c of a batched task, and let a device with the given name join."""
    wake = Consortium.wake
    with monkeypatch.context() as patch:
        patch.setattr(Consortium, "wake", lambda self, each: each.number < 3 and wake(self, each))
        world = Consortium(4)
    a, b, old, new = world.devices
    task = world.create_task([a, b, old], wait_for_absent=3600)
    world.run()
    fleet.switch_off(world, old)
    world.run(absence_s)
    new.config = replace(new.config, name=name.format(format_short_id(new.peer)[:4].lower()))
    world.wake(new)
    world.run()
    new.feed(ev.AcceptTask(task))
    world.run(20)
    return world, task, a, b, old, new


def add_batches(world):
    for device in world.online:
        world.edit(device, add=2 * MIN_ROWS)
    world.run(20)


@pytest.mark.parametrize("name", ["c", "c-{}"])
def test_reinstalled_device_is_retired_before_any_waiver(monkeypatch, name):
    world, task, a, b, old, new = replace_device(monkeypatch, name, absence_s=2)
    command = f"chinwag revoke {format_short_id(old.peer)}"
    steps = [device.get_status(task)["next"] for device in (a, b, new)]
    assert steps == [command, f"on a: {command}", f"on a: {command}"]

    a.feed(ev.RevokePeer(old.peer))
    world.run()
    assert list(list_waits(a, task)) == ["revoked"]
    add_batches(world)
    assert (list_waits(a, task), a.get_status(task)["peers"]) == ({}, 3)


def test_newcomer_is_warned_of_a_contributor_whose_name_it_never_learns(monkeypatch):
    _, task, a, _, old, new = replace_device(monkeypatch, "c", absence_s=900)
    assert "replaced" in list_waits(a, task)
    assert list_waits(new, task)["gone"]["wait"]["action"]["operands"] == [
        format_short_id(old.peer)
    ]


def test_devices_that_only_share_a_name_go_on(monkeypatch):
    world, task, a, _, old, _ = replace_device(monkeypatch, "c")
    world.wake(old)
    add_batches(world)
    assert a.get_status(task)["peers"] == 4
    fleet.switch_off(world, old)
    assert [list_waits(device, task) for device in world.online] == [{}, {}, {}]


def test_new_rows_are_not_promised_after_a_waiver(monkeypatch):
    world, task, a, b, old, new = replace_device(monkeypatch, "d")
    assert "gone" in list_waits(a, task)
    new.feed(ev.Approve(task))
    world.run()
    a.feed(ev.RevokePeer(old.peer))
    add_batches(world)
    assert list(list_waits(a, task)) == ["revoked-after-waiver", "fewer-devices"]

    world.skip_days(31)
    world.run(20)
    for device in (a, b, new):
        device.feed(ev.Approve(task))
    world.run(20)
    assert (list_waits(a, task), a.get_status(task)["peers"]) == ({}, 3)


@pytest.mark.parametrize("is_dead", [False, True])
def test_two_devices_go_on_by_gossip_with_new_consent(is_dead):
    world = Consortium(3)
    a, b, c = world.devices
    if is_dead:
        fleet.switch_off(world, c)
    task = world.create_task(world.online)
    world.run()
    if not is_dead:
        c.feed(ev.LeaveTask(task, erase=False))
    world.run(20)
    waits = list_waits(b, task)
    assert waits["quorum"]["next"] == ("on c: chinwag start" if is_dead else "on a: chinwag invite")
    assert waits["fewer-devices"]["next"] == "on a: chinwag task revise task-0 --privacy open"

    revision = revise(world, task, [a, b], privacy="open")
    assert next(iter(list_waits(b, task))) == "consent"
    b.feed(ev.AcceptTask(revision))
    world.run(20)
    if not is_dead:
        assert list_waits(a, task)["staying-out"]["next"] == "on c: chinwag approve task-0"
        c.feed(ev.Approve(revision))
        world.run(20)
    assert (list_waits(a, task), a.get_status(task)["rows_total"]) == ({}, 2 * INITIAL_ROWS)


def test_trees_are_said_not_to_gossip():
    world = Consortium(2)
    task = world.create_task(world.devices, model="boosted-regressor")
    world.run()
    assert list(list_waits(world.devices[0], task)) == ["quorum", "no-gossip"]
    with pytest.raises(WireError):
        revise(world, task, world.devices, privacy="open")


def test_minimum_is_lowered_while_secure_aggregation_remains_possible():
    world, task, *devices = start(3, updates="immediate")
    for min_peers, step in ((4, "chinwag task revise task-0 --min-peers 3"), (3, None)):
        task = revise(world, task, devices, min_peers=min_peers)
        for device in devices:
            device.feed(ev.AcceptTask(task))
        world.run()
        assert list_waits(devices[0], task).get("fewer-devices", {}).get("next") == step
    assert devices[0].get_status(task)["peers"] == 3


def test_task_of_a_revoked_author_is_taken_over():
    world = Consortium(4)
    a, *_, d = world.devices
    task = world.create_task(world.devices[::-1], "immediate")
    world.run()
    a.feed(ev.RevokePeer(d.peer))
    world.run()
    assert list_waits(a, task)["no-maintainer"]["next"] == "chinwag task take-over task-0"
    a.feed(ev.ExtensionCommand(NOTICES, "take-over", {"task": task}))
    assert list_waits(a, task) == {}


@pytest.mark.parametrize("approves", [True, False])
@pytest.mark.parametrize(("n_rows", "lacking"), [(1, "abc"), (100, "bc")])
def test_waiting_rows_name_the_devices_and_the_approval(n_rows, lacking, approves):
    world, task, a, *_ = start(3)
    world.edit(a, add=n_rows)
    world.run()
    wait = a.get_status(task)["wait"]
    assert (wait["devices"], wait["action"]["kind"]) == (list(lacking), "approve")
    if approves:
        a.feed(ev.Approve(task))
        world.run()
    else:
        add_batches(world)
    assert list_waits(a, task) == {}
    assert a.get_status(task)["rows_total"] >= 3 * INITIAL_ROWS + n_rows


def test_approval_that_is_not_enough_names_the_other_owners():
    world, task, a, b, c = start(3)
    for _ in range(REGULAR_VERSIONS):
        add_batches(world)
    world.set_rows(c, world.draw_rows(INITIAL_ROWS))
    world.run(20)
    assert "also needs approval on a and b." in c.get_status(task)["why"]

    c.feed(ev.Approve(task))
    world.run()
    assert c.get_status(task)["wait"]["action"]["devices"] == ["a", "b"]
    assert a.get_status(task)["approval"]["devices"] == ["b"]
    for device in (a, b):
        device.feed(ev.Approve(task))
    world.run(20)
    assert list_waits(c, task) == {}
    assert c.get_status(task)["rows_total"] == len(a.rows) + len(b.rows) + INITIAL_ROWS


def test_approval_of_few_rows_says_that_it_waits_for_an_offline_device():
    world, task, a, _, c = start(3)
    fleet.switch_off(world, c)
    world.edit(a, add=1)
    world.run(100)
    assert "still waits for c." in a.get_status(task)["why"]
    a.feed(ev.Approve(task))
    world.run()
    assert a.get_status(task)["next"] == "on c: chinwag start"


def test_approval_that_is_enough_names_nobody_else():
    world, task, a, b, _ = start(3)
    for device in (a, b):
        world.edit(device, add=2 * MIN_ROWS)
    world.run()
    assert "You can approve the update now instead. " in a.get_status(task)["why"]
    a.feed(ev.Approve(task))
    world.run()
    assert a.get_status(task)["rows_total"] == 3 * INITIAL_ROWS + 2 * MIN_ROWS


@pytest.mark.parametrize("n_devices", [3, 4])
def test_new_rows_are_not_promised_from_an_unusable_file(n_devices):
    world, task = files.start(n_devices, "batched")
    growing, locked, *_ = world.loggers
    world.set_locked(locked, is_locked=True)
    files.append(world, growing)
    needs_repair = "after a repair of the data file on logger-1" in growing.get_status(task)["why"]
    files.append(world, *(each for each in world.loggers if each is not locked))
    is_stuck = not growing.get_status(task)["is_current"]
    assert needs_repair == is_stuck == (n_devices == 3)


def test_no_approval_is_offered_for_rows_that_are_being_summed():
    world, task, a, *_ = start(3)
    for device in world.devices:
        world.edit(device, add=2 * MIN_ROWS)
    world.run_until_contribution()
    assert not a.get_status(task)["is_current"]
    assert list_waits(a, task) == {}


@pytest.mark.parametrize(("added", "removed"), [(1, 0), (100, 0), (0, 1)])
def test_wait_in_a_declared_cluster_names_the_devices_that_need_rows(added, removed):
    world = Consortium(6)
    a, b, c, *_ = world.devices
    task = world.create_task(
        world.devices, clusters=dict(zip(world.devices, "xxxyyy", strict=True))
    )
    world.run(10)
    world.edit(a, add=added, remove=removed)
    world.run(20)
    lacking = "b and c" if added > MIN_ROWS else "b, c and this device"
    assert f"3 devices in cluster x (still lacking: {lacking})" in a.get_status(task)["why"]
    for device in (a, b, c):
        world.edit(device, add=2 * MIN_ROWS)
    world.run(20)
    assert list_waits(a, task) == {}


def refresh_after_new_rows(n_rows, updates):
    world, study = start_study(3, updates=updates)
    site = world.devices[1]
    world.edit(site, add=n_rows)
    study.start()
    world.run(20)

    def describe():
        return StudyReporter(site.node.extensions.get(Studies), study.id, site.now()).describe()

    return world, study, site, describe


@pytest.mark.parametrize("approves", [True, False])
@pytest.mark.parametrize(
    ("updates", "needs"), [("batched", "(still lacking: a, b and c)"), ("per-site", "rows here")]
)
def test_waiting_rows_of_a_study_name_the_sites_that_need_rows(updates, needs, approves):
    world, study, site, describe = refresh_after_new_rows(1, updates)
    summary = describe()
    assert (summary.wait.cause, summary.wait.action.kind) == ("few-new-rows", "approve")
    assert needs in summary.why
    assert "only when the analyst refreshes" in summary.why
    if approves:
        site.feed(ev.Approve(study.id))
    else:
        for device in world.devices:
            world.edit(device, add=40)
    assert study.wait(study.start()).rows == sum(len(device.rows) for device in world.devices)
    assert describe().wait is None


def test_refresh_that_needs_an_approval_names_the_sites_that_need_rows():
    *_, describe = refresh_after_new_rows(100, "batched")
    assert "(still lacking: a and c)" in describe().why


def test_device_with_too_few_rows_waits_for_its_own():
    world, task, a, *_ = start(3, updates="immediate")
    world.edit(a, remove=INITIAL_ROWS - 1)
    world.run()
    assert list(list_waits(a, task)) == ["few-rows"]
    world.edit(a, add=MIN_ROWS)
    world.run()
    assert list_waits(a, task) == {}


def test_wait_for_a_slow_reader_ends_by_itself():
    world = Consortium(3)
    a, _, c = world.devices
    c.readable_at = world.queue.now + 30
    task = world.create_task(world.devices)
    world.run(15)
    assert [*list_waits(a, task), *list_waits(c, task)] == ["loading", "reading"]
    world.run(20)
    assert list_waits(a, task) == list_waits(c, task) == {}
