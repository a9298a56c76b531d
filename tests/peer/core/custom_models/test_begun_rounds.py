"""A secure round that has begun finishes, and an owner's new terms hold from the next one."""

import pytest

from peer.consent.grants import DenialReason, Grant
from peer.core import events as ev
from peer.core.node_config import utc_minute
from scenarios.sim.custom_models import Script
from scenarios.sim.host import START
from scenarios.sim.inputs_and_results import Latency, NetworkConditions

from .app_simulation import AppSimulation
from .round_simulation import (
    NOISE,
    build,
    count_aborts,
    finish,
    get_final_round,
    list_times,
    make_training_script,
)

SLOW_LINKS = NetworkConditions(latency_ms=Latency(40.0, 0.3))

APP_SCRIPTS = [Script(None, examples=1)] * 4

STAGES = {
    "keys": lambda attempt: not attempt.is_spent,
    "first sum": lambda attempt: attempt.is_spent,
    "updates": lambda attempt: attempt._has_total,
}


def restrict_during_round(simulation, term, stage):
    """Give the last host a term as soon as its second round reaches a stage. Return the list that
    then holds the time of that change.
    """
    host = simulation.hosts[-1]
    recipients = tuple(each.identity.peer for each in simulation.hosts[1:-1])
    grant = Grant(only=recipients) if term == "only" else Grant(every_s=3600.0)
    changed_at = []

    def poll():
        protocol = simulation.get_protocol(host)
        if protocol._round == 1 and protocol._attempt and STAGES[stage](protocol._attempt):
            changed_at.append(simulation.queue.now)
            host.feed(ev.SetGrant(simulation.task_id, grant))
        else:
            simulation.queue.after(0.002, poll)

    simulation.queue.at(0.5, poll)
    return changed_at


def list_later_recipients(host, at):
    return {entry.to for entry in host.disk.sent if entry.at > START + at}


@pytest.mark.parametrize("term", ["only", "every"])
@pytest.mark.parametrize("stage", STAGES)
def test_round_finishes_and_is_the_last_one_on_the_old_terms(term, stage):
    simulation = build([make_training_script(1)] * 4, seconds=60, weather=SLOW_LINKS, **NOISE)
    changed_at = restrict_during_round(simulation, term, stage)
    finish(simulation)
    excluded, *_, host = simulation.hosts
    completed_at = list_times(simulation, host.number, "round.completed")[1]
    assert changed_at[0] < completed_at
    assert count_aborts(simulation) == 0
    assert get_final_round(simulation) == 6
    assert excluded.identity.peer not in list_later_recipients(host, completed_at + 0.001)


@pytest.mark.parametrize("term", ["only", "every"])
@pytest.mark.parametrize("stage", STAGES)
def test_masked_step_of_an_app_finishes(term, stage):
    simulation = AppSimulation(APP_SCRIPTS, is_masked=True, steps=2, weather=SLOW_LINKS, seconds=30)
    changed_at = restrict_during_round(simulation, term, stage)
    finish(simulation)
    assert changed_at
    assert count_aborts(simulation) == 0
    for host in simulation.hosts:
        assert [len(record.members) for record, _ in simulation.read_log(host.number)] == [4, 4]


def test_audit_log_cites_the_grant_under_which_the_round_began():
    simulation = build([make_training_script(1)] * 4, weather=SLOW_LINKS)
    changed_at = restrict_during_round(simulation, "only", "keys")
    finish(simulation)
    excluded, *_, host = simulation.hosts
    entries = [entry for entry in host.disk.sent if entry.to == excluded.identity.peer]
    assert entries[0].at < START + changed_at[0] < entries[-1].at
    assert entries[0].grant
    assert {entry.grant for entry in entries} == {entries[0].grant}


def test_unmasked_step_sends_nothing_to_a_newly_excluded_device():
    simulation = AppSimulation(
        APP_SCRIPTS, is_masked=False, steps=2, weather=SLOW_LINKS, seconds=30
    )
    changed_at = restrict_during_round(simulation, "only", "keys")
    finish(simulation)
    excluded, *_, host = simulation.hosts
    assert excluded.identity.peer not in list_later_recipients(host, changed_at[0])


@pytest.mark.parametrize(("part", "is_allowed"), [("total", True), ("reply", False)])
def test_interval_at_the_start_of_a_round_still_holds_in_it(part, is_allowed):
    simulation = finish(AppSimulation(APP_SCRIPTS, is_masked=True, steps=1, seconds=50))
    member, *_, host = simulation.hosts
    host.feed(ev.SetGrant(simulation.task_id, Grant(every_s=40.0)))
    channel = simulation.get_protocol(host).channel
    peer = member.identity.peer
    # The reply of an abandoned step has left, but no update.
    assert channel.release(peer, "reply", "abandoned", b"data", START + 50)
    channel.admit_round([peer], START + 55)
    assert channel.release(peer, "update", "next", b"data", START + 55)
    assert channel.release(peer, part, "next", b"data", START + 55) == is_allowed


def test_aborted_round_admits_nobody_to_the_next_one():
    simulation = build([make_training_script(1)] * 4, seconds=60, weather=SLOW_LINKS)
    excluded, crashing, *_, host = simulation.hosts
    changed_at = restrict_during_round(simulation, "only", "keys")

    def crash():
        if changed_at:
            crashing.power_off(is_silent=False)
        else:
            simulation.queue.after(0.001, crash)

    simulation.queue.at(0.5, crash)
    finish(simulation)
    aborted_at = list_times(simulation, host.number, "round.aborted")[0]
    # The three that remain would be a quorum, if the owner allowed it.
    assert not list_later_recipients(host, aborted_at + 0.001)
    assert excluded.identity.peer not in simulation.get_protocol(host).channel.peers


@pytest.mark.parametrize("seed", range(1, 13))
def test_rival_roster_is_not_joined_with_an_excluded_member(seed):
    # Such delays make several devices propose a roster at once.
    weather = NetworkConditions(latency_ms=Latency(400.0, 0.5))
    simulation = build([make_training_script(1)] * 4, seed=seed, weather=weather, deadline=20)
    [excluded, *_, host] = simulation.hosts
    changed_at = restrict_during_round(simulation, "only", "keys")
    finish(simulation)
    ends = list_times(simulation, 3, "round.aborted") + list_times(simulation, 3, "round.completed")
    ended_at = min(at for at in ends if at > changed_at[0])
    assert excluded.identity.peer not in list_later_recipients(host, ended_at + 0.001)


def make_hours(minutes_left):
    """Return sharing hours that end some minutes after the start."""
    minute = utc_minute(START)
    return Grant(hours=(minute - 60, minute + minutes_left))


def restrict_from_start(simulation, grant):
    """Give the last host terms, and return it."""
    host = simulation.hosts[-1]
    simulation.queue.at(0.0001, host.feed, (ev.SetGrant(simulation.task_id, grant),))
    return host


@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize("term", ["hours", "until"])
def test_end_of_sharing_costs_no_round_with_noise(term, seed):
    scripts = [make_training_script(1, seconds=0.2)] * 4
    slow_links = NetworkConditions(latency_ms=Latency(500.0, 0.3))
    seconds = 380 if term == "hours" else 140
    options = {"seconds": seconds, "seed": seed, "weather": slow_links, "deadline": 30}
    simulation = build(scripts, rounds=1000, **options, **NOISE)
    grant = make_hours(6) if term == "hours" else Grant(until=START + 120)
    host = restrict_from_start(simulation, grant)
    finish(simulation)
    for each in simulation.hosts:
        n_rounds = len(list_times(simulation, each.number, "round.completed"))
        # The last round may be under way when the simulation ends.
        is_in_round = bool(getattr(simulation.get_protocol(each)._attempt, "is_spent", False))
        assert simulation.get_protocol(each).run.releases == n_rounds + is_in_round
    assert 50 < max(list_times(simulation, host.number, "round.completed")) < 70
    assert max(list_times(simulation, 0, "round.completed")) > seconds - 10


@pytest.mark.parametrize(
    ("minutes_left", "settings", "denial"),
    [(5, NOISE, DenialReason.CLOSING), (6, NOISE, None), (1, {}, None)],
)
def test_only_rounds_with_noise_stop_before_the_hours_end(minutes_left, settings, denial):
    simulation = build([make_training_script(1)] * 4, seconds=20, rounds=100, **settings)
    host = restrict_from_start(simulation, make_hours(minutes_left))
    finish(simulation)
    assert simulation.get_protocol(host).run.denial is denial
    assert bool(host.disk.sent) == (denial is None)
    assert list_times(simulation, 0, "round.completed")[-1] > 18
