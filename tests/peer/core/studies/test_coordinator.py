"""Tests of studies between real cores on the simulated network."""

from dataclasses import replace

import numpy as np
import pytest

from peer.analytics.disclosure.dp_queries import MOMENT_NORM
from peer.core import events as ev
from peer.core.release_rule.coordinator import LedgerCoordinator
from peer.core.studies.analyst import RESUME_WAIT_S, Analyst
from peer.core.studies.coordinator import Studies
from peer.core.studies.query_session import QuerySession
from peer.operations.descriptions.study_reports import StudyReporter
from peer.privacy.accounting import epsilon_to_rho
from peer.privacy.mechanism import UNIT
from protocol.studies.messages import Attempt
from scenarios.sim.network import Barrier
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.lifecycle_soak import InvariantViolation
from tests.soak.studies import SimulatedStudy
from tests.soak.study_privacy_soak import check_exposure, check_spending

pytestmark = pytest.mark.slow_file

MEAN = {"kind": "mean", "columns": ["u"]}


def start_study(size=3, accepted=slice(None), last=None, **terms):
    world = Consortium(size)
    study = SimulatedStudy(world, **terms)
    study.accept(world.devices[accepted])
    if last:
        study.accept(world.devices[-1:], **last)
    start = study.start()
    if last and last.get("is_reviewed"):
        assert study.wait(start, 2.0) is None
        study.command(world.devices[-1], "review", number=start, is_approved=True)
    assert study.wait(start).kind == "discover"
    world.run(0.5)
    return world, study


def assert_pooled_mean(answer, devices):
    values = np.concatenate([device.rows.X[:, 0] for device in devices])
    assert answer.table[0][1:4] == pytest.approx(
        [len(values), values.mean(), values.std(ddof=1)], rel=1e-12
    )


def report(study, device):
    return (
        StudyReporter(device.node.extensions.get(Studies), study.id, device.now())
        .describe()
        .to_dict()
    )


def test_every_member_logs_the_pooled_answer_and_repeats_are_cached():
    world, study = start_study(questions=1)
    number = study.ask(**MEAN)
    for device in world.devices:
        assert_pooled_mean(study.wait(number, device=device), world.devices)
    assert study.ask(**MEAN) == study.ask(kind="count") == number
    assert "all of its 1 questions" in world.events[-1][3]["reason"]
    world.run(6.0)
    lines = [line for line in world.devices[1].disk.sent if line.part == "answer"]
    assert {(line.is_masked, line.grant) for line in lines} == {
        (True, world.devices[1].disk.grants[study.id].name)
    }


@pytest.mark.slow
@pytest.mark.parametrize("victim", [0, 1])
def test_kill_at_any_step_gives_the_same_answer_within_ten_seconds(victim):
    world, study = start_study()
    device = world.devices[victim]
    for step in range(11):
        number, member = study.ask(**MEAN, where=[f"v > {-1 - step}"]), study.get_member(device)
        world.queue.run(
            world.queue.now + 5,
            lambda m=member, step=step: (
                m.is_running and m.session.jobs and m.session.jobs.completed == step
            ),
        )
        assert member.is_running
        device.power_off(is_silent=step % 2 == 1)
        world.run(0.5)
        world.wake(device)
        assert_pooled_mean(study.wait(number, 10.0, device), world.devices)
        world.run(0.5)


def test_question_waits_for_a_protected_device_even_if_partial():
    world, study = start_study(4)
    world.devices[3].power_off(is_silent=False)
    number = study.ask(**MEAN, partial=True)
    assert study.wait(number, 20.0) is None
    assert report(study, study.analyst)["next"] == "on d: chinwag start"
    world.wake(world.devices[3])
    assert_pooled_mean(study.wait(number), world.devices)


def test_sleeping_device_is_named_before_its_connection_times_out():
    world, study = start_study(4)
    world.network.raise_barrier(Barrier(frozenset({3}), is_both=True))
    number = study.ask(**MEAN)
    assert study.wait(number, 1.0) is None
    assert report(study, study.analyst)["why"] is None
    assert study.wait(number, 5.0) is None
    assert report(study, study.analyst)["why"].startswith("Waiting for d (asleep")


@pytest.mark.slow
def test_partial_question_skips_an_optional_device_which_later_gets_the_answer():
    world, study = start_study(4, last={"is_optional": True})
    world.devices[3].power_off(is_silent=False)
    whole, partial = study.ask(**MEAN), study.ask(**MEAN, partial=True)
    assert_pooled_mean(study.wait(partial, 2.0), world.devices[:3])
    world.wake(world.devices[3])
    assert_pooled_mean(study.wait(whole), world.devices)
    assert_pooled_mean(study.wait(partial, device=world.devices[3]), world.devices[:3])


@pytest.mark.slow
@pytest.mark.parametrize("is_checked", [True, False])
def test_members_refuse_an_attempt_that_omits_a_protected_device(monkeypatch, is_checked):
    world, study = start_study(4)
    plan, members = Analyst._plan, tuple(sorted(device.peer for device in world.devices[:3]))
    monkeypatch.setattr(
        Analyst,
        "_plan",
        lambda *a: replace(p, members=members) if isinstance(p := plan(*a), Attempt) else p,
    )
    if not is_checked:
        monkeypatch.setattr(LedgerCoordinator, "may_omit", lambda *_: True)
    assert isinstance(study.wait(study.ask(**MEAN)), str) == is_checked
    assert (world.exposure.find_leak() is None) == is_checked


def test_held_question_is_overtaken_and_can_be_declined():
    world, study = start_study(last={"is_reviewed": True})
    first, second = study.ask(kind="count"), study.ask(**MEAN)
    assert study.wait(second, 2.0) is None
    assert report(study, world.devices[2])["held"] == [first, second]
    study.command(world.devices[2], "review", number=second, is_approved=True)
    assert_pooled_mean(study.wait(second), world.devices)
    study.command(world.devices[2], "review", number=first, is_approved=False)
    refusal = study.wait(first, device=world.devices[1])
    assert refusal.startswith("The owner of c declined this question.")


@pytest.mark.slow
def test_latecomer_needs_a_refresh_and_a_waiver_while_an_added_row_waits():
    world, study = start_study(4, slice(3))
    world.edit(world.devices[1], add=1)
    study.accept(world.devices[3:])
    assert study.wait(study.ask(**MEAN)).rows == 60
    assert "not in the cohort" in study.wait(2, device=world.devices[3])
    refresh = study.start()
    assert study.wait(refresh) is None
    assert [(report(study, device)["approval"] or {}).get("kind") for device in world.devices] == [
        None,
        None,
        None,
        "waiver",
    ]
    world.devices[3].feed(ev.Approve(study.id))
    assert study.wait(refresh).rows == 80
    # The added row still waits for more.
    world.set_rows(world.devices[1], world.devices[1].rows.take(np.arange(20)))
    assert_pooled_mean(study.wait(study.ask(**MEAN)), world.devices)


@pytest.mark.slow
def test_study_goes_on_after_a_departure_is_approved_and_ends_everywhere():
    world, study = start_study(4)
    study.command(world.devices[3], "leave")
    number = study.ask(**MEAN)
    assert study.wait(number, 2.0) is None
    assert report(study, study.analyst)["next"] == "chinwag study refresh study"
    assert study.wait(study.start(), 3.0) is None
    world.devices[3].feed(ev.Approve(study.id))
    assert_pooled_mean(study.wait(number), world.devices[:3])
    study.command(study.analyst, "close")
    world.run(1.0)
    assert [report(study, device)["state"] for device in world.devices] == ["closed"] * 4


def test_analyst_without_data_and_paused_member():
    world, study = start_study(4, slice(1, None))
    world.devices[2].feed(ev.PauseSharing())
    number = study.ask(**MEAN)
    assert study.wait(number, 2.0) is None
    assert report(study, study.analyst)["next"] == "on c: chinwag resume"
    world.devices[2].feed(ev.ResumeSharing())
    assert_pooled_mean(study.wait(number), world.devices[1:])


def test_private_study_needs_only_a_quorum_and_respects_both_limits():
    world, study = start_study(4, epsilon=1.0)
    world.devices[3].power_off(is_silent=False)
    assert study.wait(study.ask(kind="count", spend=0.5)).devices == 3
    assert "privacy budget" in study.wait(study.ask(kind="count", spend=0.6))
    for device in world.devices[1:3]:
        device.feed(ev.SetBudgetCap("rows", 0.8, ""))
    assert "privacy budget" in study.wait(study.ask(kind="count", spend=0.4))
    assert study.analyst.node.budgets.get_spent(study.id) == pytest.approx(epsilon_to_rho(1.0) / 2)
    assert not any(device.node.ledger.state.offers for device in world.online)


def interrupt_third_sum(study, device, spend):
    """Kill a device once it has paid for the last of three noisy sums. Return the question's number
    and the first two noisy counts.
    """
    number, queue = study.ask(kind="mean", columns=["u", "v", "y"], spend=spend), study.world.queue
    queue.run(
        queue.now + 5,
        lambda: (
            device.node.budgets.get_spent(study.id)
            > 0.9 * spend * epsilon_to_rho(study.card.epsilon)
        ),
    )
    queue.run(
        queue.now + 5,
        lambda: len(study.get_member(study.analyst).log.entries[number].checkpoint.totals) == 2,
    )
    totals = study.get_member(study.analyst).log.entries[number].checkpoint.totals
    device.power_off(is_silent=False)
    assert len(totals) == 2
    return number, [
        round(MOMENT_NORM * np.frombuffer(total, "<i8")[0] / (UNIT - 1)) for total in totals
    ]


@pytest.mark.slow
@pytest.mark.parametrize("victim", [0, 3])
def test_interrupted_private_question_keeps_its_completed_sums(victim):
    world, study = start_study(4, epsilon=1.0)
    number, counts = interrupt_third_sum(study, device := world.devices[victim], spend=0.6)
    world.run(10.0)
    world.wake(device)
    answer = study.wait(number, device=device)
    assert ([row[1] for row in answer.table[:2]], answer.devices) == (counts, 4)
    assert device.node.budgets.get_spent(study.id) == pytest.approx(0.8 * epsilon_to_rho(1.0))


@pytest.mark.slow
@pytest.mark.parametrize(("spend", "devices"), [(0.3, 3), (0.6, 4)])
def test_private_question_starts_over_without_a_lost_device_only_if_the_budget_allows(
    spend, devices
):
    world, study = start_study(4, epsilon=1.0)
    number, _ = interrupt_third_sum(study, world.devices[3], spend)
    world.run(RESUME_WAIT_S + 5)
    world.wake(world.devices[3])
    assert study.wait(number).devices == devices


def test_noise_between_devices_has_the_stated_deviation():
    _, study = start_study(epsilon=1.0)
    cuts = ",".join(map(str, range(2, 50)))
    answer = study.wait(study.ask(kind="count", by=[f"cut(u,{cuts})", f"cut(v,{cuts})"]))
    # These cells are empty, and negative counts are shown as zero.
    deviation = np.sqrt(2 * np.mean([row[-1] ** 2 for row in answer.table[1:]]))
    assert deviation == pytest.approx(answer.statistics["noise_sd"], rel=0.08)
    assert deviation == pytest.approx(np.sqrt(1.5 * 25 / epsilon_to_rho(1.0)), rel=0.08)


@pytest.mark.slow
def test_random_schedules_expose_no_device():
    assert sum(check_exposure(seed)["answers"] for seed in range(3)) > 5


@pytest.mark.slow
def test_kills_never_overspend_and_a_missing_charge_is_found(monkeypatch):
    assert check_spending(0)["interrupted"] > 3
    contribute = QuerySession._contribute
    monkeypatch.setattr(QuerySession, "_contribute", lambda *arguments: contribute(*arguments)[1:])
    with pytest.raises(InvariantViolation, match="paid"):
        check_spending(0)


@pytest.mark.slow
def test_restarted_private_question_waits_again_after_another_interruption():
    world, study = start_study(5, epsilon=1.0)
    number, _ = interrupt_third_sum(study, world.devices[4], spend=0.2)
    entry = study.get_member(study.analyst).log.entries[number]
    world.queue.run(world.queue.now + RESUME_WAIT_S + 5, lambda: len(entry.checkpoint.members) == 4)
    world.devices[3].power_off(is_silent=False)
    assert study.wait(number) is None
    world.wake(world.devices[3])
    assert study.wait(number).devices == 4
