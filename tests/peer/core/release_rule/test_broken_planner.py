"""With the planner broken on every device, the check stops each unsafe input. Without the check, the same fault leaks data."""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.release_rule import checked_release, scope_state
from peer.core.release_rule.coordinator import REFUSED
from peer.core.release_rule.row_choice import RowChoice
from peer.core.release_rule.scope_state import ScopeState
from protocol.release_rule.absence_planner import _AbsencePlanner
from protocol.release_rule.planner import Missing, ReleasePlanner
from protocol.release_rule.plans import OFFLINE_GRACE_S, Decision, Plan, Role
from protocol.release_rule.statements import Version
from scenarios.sim.row_isolation import count_isolated_rows
from scenarios.sim.secagg_test_network import DAY_S, MIN_ROWS, Consortium


def plan_version(planner, fresh):
    members = tuple(planner._inputs)
    number = 1 + max(map(planner._graph.get_highest, planner._inputs.values()))
    indices = bytes(index for index, peer in enumerate(members) if peer in fresh)
    return Plan(Version(planner._terms.scope, number, 3, members, indices), dict.fromkeys(members, Role.NEW))


def count_every_device_as_fresh(patch, world, task):
    patch.setattr(ReleasePlanner, "_plan_new_version", lambda self: plan_version(self, self._inputs))
    world.edit(world.devices[1], remove=1)


def ignore_the_quorum(patch, world, task):
    patch.setattr(ReleasePlanner, "_plan_new_version", lambda self: plan_version(self, [world.devices[1].peer]))
    world.edit(world.devices[1], add=2 * MIN_ROWS)


def skip_approvals(patch, world, task):
    patch.setattr(ReleasePlanner, "_find_missing", lambda *_: Missing())
    world.edit(world.devices[1], remove=1)


def repeat_without_a_member(patch, world, task):
    patch.setattr(ReleasePlanner, "_plan_repeat", lambda self, version, roles: version and Plan(version, roles))
    world.devices[3].feed(ev.LeaveTask(task, erase=False))


def treat_everybody_as_waived(patch, world, task):
    def decide(self, now):
        return self._find_reason_to_wait(now) or Decision(Plan(None, dict.fromkeys(self._inputs, Role.WAIVED)))

    patch.setattr(ReleasePlanner, "decide", decide)
    world.edit(world.devices[1], remove=1)


def repeat_with_the_current_rows(patch, world, task):
    make_permit = ScopeState.make_permit
    patch.setattr(ScopeState, "make_permit", lambda self, *arguments: replace(make_permit(self, *arguments), view=self.view))
    world.edit(world.devices[1], add=1)
    world.create_task(world.devices)


def count_a_carried_device_as_fresh(patch, world, task):
    make_stand_in = _AbsencePlanner._make_stand_in
    patch.setattr(_AbsencePlanner, "_make_stand_in", lambda *arguments: replace(make_stand_in(*arguments), is_fresh=True))
    world.devices[3].power_off(is_silent=False)
    world.run(OFFLINE_GRACE_S)
    for device in world.devices[:2]:
        world.edit(device, add=2 * MIN_ROWS)


FAULTS = {
    count_every_device_as_fresh: "this device's rows are not fresh",
    ignore_the_quorum: "too few devices have fresh rows",
    skip_approvals: "the owner has not approved the correction",
    repeat_without_a_member: "a device would be removed from a version",
    treat_everybody_as_waived: "a device would be exposed without a waiver",
    repeat_with_the_current_rows: "the rows differ from those in the version",
    count_a_carried_device_as_fresh: "the version holds other rows of a carried device",
}


def start(monkeypatch, updates, is_checked):
    world = Consortium(4)
    task = world.create_task(world.devices, updates, wait_for_absent=int(DAY_S))
    world.run()
    if not is_checked:
        monkeypatch.setattr(checked_release, "check_release", lambda *_: None)
    return world, task


def test_check_stops_a_second_division_into_clusters(monkeypatch):
    world = Consortium(4)
    world.create_task(world.devices, sums_subsets=True)
    world.run()
    plan = ReleasePlanner.__init__
    monkeypatch.setattr(ReleasePlanner, "__init__", lambda self, terms, *rest: plan(self, replace(terms, sums_subsets=False), *rest))
    world.create_task(world.devices, sums_subsets=True)
    world.run()
    assert len(world.exposure.sessions) == 1
    assert list_refusals(world) == {"the version of another task would be divided"}


def list_refusals(world):
    reasons = {facts["reason"] for _, _, kind, facts in world.events if kind == "sum.spoilt"}
    return {reason.removeprefix(f"{REFUSED}, because ") for reason in reasons if reason.startswith(REFUSED)}


def is_exposed(world):
    """Nobody approves anything in these tests, so a correction exposes rows without consent too."""
    return world.exposure.find_leak() is not None or bool(world.exposure.corrected)


@pytest.mark.parametrize("is_checked", [True, False])
@pytest.mark.parametrize("fault", FAULTS)
def test_check_stops_what_would_expose_a_device(monkeypatch, fault, is_checked):
    world, task = start(monkeypatch, "batched", is_checked)
    fault(monkeypatch, world, task)
    world.run()
    assert is_exposed(world) != is_checked
    assert (FAULTS[fault] in list_refusals(world)) == is_checked


@pytest.mark.parametrize("is_checked", [True, False])
def test_check_stops_a_single_row_under_the_per_site_policy(monkeypatch, is_checked):
    world, _ = start(monkeypatch, "per-site", is_checked)
    monkeypatch.setattr(scope_state, "choose_rows", lambda terms, dataset, record, view, *_: RowChoice(view, is_local=True))
    world.edit(world.devices[0], add=1)
    world.run()
    assert count_isolated_rows(world.exposure.site_totals[0], (), MIN_ROWS) == (0 if is_checked else 1)
    assert ("this site's totals would reveal a small edit" in list_refusals(world)) == is_checked


def test_refusal_only_delays_the_model_and_is_shown(monkeypatch):
    world, task = start(monkeypatch, "batched", is_checked=True)
    with monkeypatch.context() as patch:
        ignore_the_quorum(patch, world, task)
        world.run(20)
        assert REFUSED in world.devices[0].get_status(task)["why"]
    for device in world.devices:
        world.edit(device, add=2 * MIN_ROWS)
    world.run(60)
    assert world.devices[0].get_status(task)["rows_total"] == sum(len(device.rows) for device in world.devices)
