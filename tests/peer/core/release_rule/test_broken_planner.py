"""With the planner broken on every device, the check stops each unsafe input. Without the check,
the same fault leaks data.
"""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.release_rule import checked_release, coordinator, scope_state
from peer.core.release_rule.coordinator import REFUSED
from peer.core.release_rule.row_choice import RowChoice
from peer.core.release_rule.scope_state import ScopeState
from protocol.cards.tasks import Thresholds
from protocol.release_rule.absence_planner import _AbsencePlanner
from protocol.release_rule.planner import Missing, ReleasePlanner
from protocol.release_rule.plans import OFFLINE_GRACE_S, Decision, Plan, Role
from protocol.release_rule.statements import Version
from scenarios.upkeep import secagg_test_network
from scenarios.upkeep.row_isolation import count_isolated_rows
from scenarios.upkeep.secagg_test_network import DAY_S, MIN_ROWS, Consortium
from tests.soak.studies import SimulatedStudy

pytestmark = pytest.mark.slow


def plan_version(planner, fresh):
    members = tuple(planner._inputs)
    number = 1 + max(map(planner._graph.get_highest, planner._inputs.values()))
    indices = bytes(index for index, peer in enumerate(members) if peer in fresh)
    return Plan(
        Version(planner._terms.scope, number, 3, members, indices), dict.fromkeys(members, Role.NEW)
    )


def count_every_device_as_fresh(patch, world, task):
    patch.setattr(
        ReleasePlanner, "_plan_new_version", lambda self: plan_version(self, self._inputs)
    )
    world.edit(world.devices[1], remove=1)


def ignore_the_quorum(patch, world, task):
    patch.setattr(
        ReleasePlanner,
        "_plan_new_version",
        lambda self: plan_version(self, [world.devices[1].peer]),
    )
    world.edit(world.devices[1], add=2 * MIN_ROWS)


def skip_approvals(patch, world, task):
    patch.setattr(ReleasePlanner, "_find_missing", lambda *_: Missing())
    world.edit(world.devices[1], remove=1)


def repeat_without_a_member(patch, world, task):
    patch.setattr(
        ReleasePlanner,
        "_plan_repeat",
        lambda self, version, roles: version and Plan(version, roles),
    )
    world.devices[3].feed(ev.LeaveTask(task, erase=False))


def treat_everybody_as_waived(patch, world, task):
    def decide(self, now):
        return self._find_reason_to_wait(now) or Decision(
            Plan(None, dict.fromkeys(self._inputs, Role.WAIVED))
        )

    patch.setattr(ReleasePlanner, "decide", decide)
    world.edit(world.devices[1], remove=1)


def repeat_with_the_current_rows(patch, world, task):
    make_permit = ScopeState.make_permit
    patch.setattr(
        ScopeState,
        "make_permit",
        lambda self, *arguments: replace(make_permit(self, *arguments), view=self.view),
    )
    world.edit(world.devices[1], add=1)
    world.create_task(world.devices)


def count_a_carried_device_as_fresh(patch, world, task):
    make_stand_in = _AbsencePlanner._make_stand_in
    patch.setattr(
        _AbsencePlanner,
        "_make_stand_in",
        lambda *arguments: replace(make_stand_in(*arguments), is_fresh=True),
    )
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
    monkeypatch.setattr(
        ReleasePlanner,
        "__init__",
        lambda self, terms, *rest: plan(self, replace(terms, sums_subsets=False), *rest),
    )
    world.create_task(world.devices, sums_subsets=True)
    world.run()
    assert len(world.exposure.sessions) == 1
    assert list_refusals(world) == {"the version of another task would be divided"}


def test_every_member_of_a_task_with_submodels_must_be_fresh(monkeypatch):
    """A device whose minority rows would uncover others is not fresh, so it must not enter beside a
    quorum of anchors.
    """
    world = Consortium(4)
    world.create_task(world.devices)
    world.run()
    anchors = world.devices[:3]
    for device in anchors:
        world.edit(device, add=2 * MIN_ROWS)
    for device in world.devices:
        device.feed(ev.LeaveTask(next(iter(world.tasks)), erase=False))
    fresh = [device.peer for device in anchors]
    monkeypatch.setattr(ReleasePlanner, "_plan_subset_sums", lambda self: plan_version(self, fresh))
    task = world.create_task(world.devices, sums_subsets=True)
    world.run()
    assert world.devices[0].node.ledger.state.get_latest(task)[0] == 0
    assert list_refusals(world) == {"a subset could lack fresh rows"}


@pytest.mark.parametrize("is_planner_broken", [False, True])
def test_approval_that_only_begins_a_waiver_allows_no_correction(monkeypatch, is_planner_broken):
    world = Consortium(3)
    task = world.create_task(world.devices)
    world.run()
    site = world.devices[1]
    # The waiver stays pending, because it would expose the other two devices.
    actions = site.node.ledger.approve_in_advance(task, site.now(), is_eager=True)
    site._execute_actions(actions, 0, site.boots)
    if is_planner_broken:
        monkeypatch.setattr(ReleasePlanner, "_find_missing", lambda *_: Missing())
    world.edit(site, remove=1)
    world.run()
    assert not is_exposed(world)
    assert (
        "the owner has not approved the correction" in list_refusals(world)
    ) == is_planner_broken


def list_refusals(world):
    return {reason.removeprefix(f"{REFUSED}, because ") for _, reason in world.list_refusals()}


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
    monkeypatch.setattr(
        scope_state,
        "choose_rows",
        lambda terms, dataset, record, view, *_: RowChoice(view, is_local=True),
    )
    world.edit(world.devices[0], add=1)
    world.run()
    assert count_isolated_rows(world.exposure.site_totals[0], (), MIN_ROWS) == (
        0 if is_checked else 1
    )
    assert ("this site's totals would reveal a small edit" in list_refusals(world)) == is_checked


@pytest.mark.parametrize("is_checked", [True, False])
def test_each_group_applies_the_check(monkeypatch, is_checked):
    world = Consortium(10)
    world.limit_cohorts(6)
    task = world.create_task(world.devices)
    world.run(20)
    assert len({frozenset(session.members) for session in world.exposure.sessions.values()}) > 1
    if not is_checked:
        monkeypatch.setattr(checked_release, "check_release", lambda *_: None)
    count_every_device_as_fresh(monkeypatch, world, task)
    world.run()
    assert is_exposed(world) != is_checked
    assert ("this device's rows are not fresh" in list_refusals(world)) == is_checked


@pytest.mark.parametrize("is_checked", [True, False])
def test_check_stops_the_refresh_of_a_study(monkeypatch, is_checked):
    world = Consortium(4)
    study = SimulatedStudy(world)
    study.accept(world.devices)
    study.wait(study.start())
    if not is_checked:
        monkeypatch.setattr(checked_release, "check_release", lambda *_: None)
    count_every_device_as_fresh(monkeypatch, world, study.id)
    study.wait(study.start())
    assert is_exposed(world) != is_checked
    assert ("this device's rows are not fresh" in list_refusals(world)) == is_checked


def rewrite_plans(patch, rewrite):
    """Pass every plan through a function on its way from the planner."""
    plan_aggregate = coordinator.plan_aggregate

    def plan_wrongly(*arguments):
        decision = plan_aggregate(*arguments)
        return decision if decision.plan is None else replace(decision, plan=rewrite(decision.plan))

    patch.setattr(coordinator, "plan_aggregate", plan_wrongly)


@pytest.mark.parametrize("is_checked", [True, False])
def test_version_is_no_way_around_the_per_site_policy(monkeypatch, is_checked):
    world, task = start(monkeypatch, "batched", is_checked)
    *others, site = world.devices
    site.node.ledger.state.datasets.get(task).record.is_per_site = True
    site._execute_actions(
        site.node.ledger.approve_in_advance(task, site.now(), is_eager=True), 0, site.boots
    )
    world.run()
    world.edit(site, add=MIN_ROWS)
    world.run()
    assert site.get_status(task)["snapshot"]["policy"] == "per-site"

    world.edit(site, add=1)
    with monkeypatch.context() as patch:
        fresh = [device.peer for device in others]
        patch.setattr(
            ReleasePlanner, "_list_full_plans", lambda self, bases: [plan_version(self, fresh)]
        )
        patch.setattr(
            scope_state, "choose_rows", lambda terms, dataset, record, view, *_: RowChoice(view)
        )
        for device in others:
            world.edit(device, add=2 * MIN_ROWS)
        world.run(1.0)
    for device in others:
        world.edit(device, add=2 * MIN_ROWS)
    world.run(60)
    assert count_isolated_rows(world.exposure.site_totals[site.number], (), MIN_ROWS) == (
        0 if is_checked else 1
    )
    assert ("this site's totals would reveal a small edit" in list_refusals(world)) == is_checked


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"quorum": 3}, "the version records too small a quorum"),
        ({"scope": None}, "the version would be started in the name of another scope"),
    ],
)
def test_check_stops_a_version_that_misstates_its_terms(monkeypatch, changes, reason):
    world = Consortium(4)
    first = world.create_task(world.devices)
    world.run()
    changes = {key: value or first for key, value in changes.items()}
    rewrite_plans(monkeypatch, lambda plan: replace(plan, version=replace(plan.version, **changes)))
    for device in world.devices:
        device.feed(ev.LeaveTask(first, erase=False))
        world.edit(device, add=2 * MIN_ROWS)
    monkeypatch.setattr(
        secagg_test_network, "Thresholds", lambda *_: Thresholds(MIN_ROWS, 4, colluders=2)
    )
    task = world.create_task(world.devices)
    world.run()
    assert (world.devices[0].node.ledger.state.get_latest(task)[0], list_refusals(world)) == (
        0,
        {reason},
    )


def test_check_stops_a_plan_that_hides_a_snapshot_in_the_total(monkeypatch):
    world, _ = start(monkeypatch, "immediate", is_checked=True)
    sleeper = world.devices[3]

    def omit_sleeper(plan):
        total = tuple(snapshot for snapshot in plan.carry.total if snapshot.peer != sleeper.peer)
        roles = {peer: role for peer, role in plan.roles.items() if peer != sleeper.peer}
        return replace(
            plan, roles=roles, carry=replace(plan.carry, total=total, absent=frozenset())
        )

    sleeper.power_off(is_silent=False)
    world.run(OFFLINE_GRACE_S)
    rewrite_plans(monkeypatch, omit_sleeper)
    world.edit(world.devices[0], add=1)
    world.run()
    assert (len(world.exposure.sessions), list_refusals(world)) == (
        1,
        {"no member holds the total"},
    )


def test_refusal_only_delays_the_model_and_is_shown(monkeypatch):
    world, task = start(monkeypatch, "batched", is_checked=True)
    with monkeypatch.context() as patch:
        ignore_the_quorum(patch, world, task)
        world.run(20)
        assert REFUSED in world.devices[0].get_status(task)["why"]
    for device in world.devices:
        world.edit(device, add=2 * MIN_ROWS)
    world.run(60)
    assert world.devices[0].get_status(task)["rows_total"] == sum(
        len(device.rows) for device in world.devices
    )
