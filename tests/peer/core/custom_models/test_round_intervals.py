"""An owner's `--every` keeps a device out of secure rounds, and costs nobody a privacy budget."""

import copy

import numpy as np
import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from scenarios.sim.custom_models import Script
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

pytestmark = pytest.mark.slow_file


def restrict(simulation, every_s, at=0.0001):
    """Give the last host an interval at a time, and return that host."""
    host = simulation.hosts[-1]
    grant = ev.SetGrant(simulation.task_id, Grant(every_s=every_s))
    simulation.queue.at(at, host.feed, (grant,))
    return host


def restart(simulation, host, at):
    simulation.queue.at(at, lambda: host.power_off(is_silent=False, is_durable=True))
    simulation.queue.at(at + 1.0, simulation.start, (host,))


def list_gaps(simulation, host):
    return np.diff(list_times(simulation, host.number, "round.completed"))


@pytest.mark.parametrize("every_s", [3.0, 12.0, 3600.0])
@pytest.mark.parametrize("at", [1.0, 1.3, 2.5])
def test_new_interval_costs_no_round(every_s, at):
    simulation = build([make_training_script(1)] * 4, seconds=60, **NOISE)
    restrict(simulation, every_s, at)
    finish(simulation)
    assert count_aborts(simulation) == 0
    assert get_final_round(simulation) == 6


@pytest.mark.parametrize("seed", range(1, 13))
def test_round_that_is_quicker_than_the_previous_one_finishes(seed):
    weather = NetworkConditions(latency_ms=Latency(10.0, 2.0))
    scripts = [make_training_script(1, seconds=0.001)] * 3
    # Some delays exceed 5 s, which would end a round under any grant.
    simulation = build(scripts, seconds=90, seed=seed, weather=weather, deadline=60, **NOISE)
    restrict(simulation, 3.0)
    finish(simulation)
    assert count_aborts(simulation) == 0
    assert get_final_round(simulation) == 6


@pytest.mark.parametrize("fraction", [1.0, 0.5])
def test_others_do_not_wait_for_a_long_interval(fraction):
    simulation = build([make_training_script(1)] * 5, seconds=60, fraction=fraction)
    host = restrict(simulation, 3600.0)
    finish(simulation)
    assert max(list_gaps(simulation, simulation.hosts[0])) < 5
    assert get_final_round(simulation) == 6
    assert not [entry for entry in host.disk.sent if entry.part == "update"]


def test_others_wait_for_an_interval_within_the_deadline():
    simulation = build([make_training_script(1)] * 4, seconds=60)
    host = restrict(simulation, 3.0)
    gaps = list_gaps(finish(simulation), host)
    assert len(gaps) == 5
    assert min(gaps) >= 3.0


def test_others_do_not_wait_for_a_device_that_could_not_train_in_time():
    scripts = [make_training_script(1, seconds=10)] * 4
    simulation = build(scripts, seconds=600, deadline=30, rounds=12)
    host = restrict(simulation, 33.0, at=1.0)
    finish(simulation)
    assert list_times(simulation, host.number, "round.completed")
    assert len(list_times(simulation, host.number, "round.missed")) <= 1


def test_quorum_waits_for_a_long_interval():
    simulation = build([make_training_script(1)] * 3, rounds=3, seconds=100)
    host = restrict(simulation, 20.0)
    gaps = list_gaps(finish(simulation), host)
    assert get_final_round(simulation) == 3
    assert 20 <= min(gaps) <= max(gaps) < 23


def test_interval_survives_restarts():
    simulation = build([make_training_script(1)] * 3, rounds=2, seconds=120)
    host = restrict(simulation, 40.0)
    for at in (50.0, 70.0):
        restart(simulation, host, at)
    [gap] = list_gaps(finish(simulation), host)
    assert 40 <= gap < 50


def test_interval_counts_from_a_noticed_restore():
    simulation = build([make_training_script(1)] * 3, rounds=3, seconds=200)
    host = restrict(simulation, 40.0)
    backups = []
    simulation.queue.at(60.0, lambda: backups.append(copy.deepcopy(host.disk)))

    def restore():
        host.power_off(is_silent=False, is_durable=True)
        host.disk = backups[0]
        simulation.start(host)

    # A restore is noticed by a newer record, which this restart signs.
    restart(simulation, host, 65.0)
    # The backup knows only the round at about 45 s, and not the next one.
    simulation.queue.at(95.0, restore)
    times = list_times(finish(simulation), host.number, "round.completed")
    assert times[1] < 95
    assert 135 <= times[2] < 145


def test_time_of_an_outdated_round_is_forgotten():
    simulation = build([make_training_script(1)] * 3, rounds=40, seconds=100)
    host = restrict(simulation, 2.0)
    restrict(simulation, 0.0, at=5.0)
    restrict(simulation, 30.0, at=25.0)
    restart(simulation, host, 27.0)
    times = list_times(finish(simulation), host.number, "round.completed")
    assert 55 <= min(at for at in times if at > 26) < 65


def test_app_goes_on_without_a_device_that_must_wait():
    simulation = AppSimulation([Script(None, examples=1)] * 4, is_masked=True, steps=5, seconds=60)
    host = restrict(simulation, 3600.0, at=1.5)
    finish(simulation)
    assert count_aborts(simulation) == 0
    assert len(simulation.read_log(host.number)) == 5
    assert max(np.diff(list_times(simulation, 0, "step.completed"))) < 5


@pytest.mark.parametrize("is_masked", [True, False])
def test_app_resumes_its_interval_after_a_restart(is_masked):
    scripts = [Script(None, examples=1)] * 3
    simulation = AppSimulation(scripts, is_masked=is_masked, steps=3, seconds=200)
    restart(simulation, restrict(simulation, 40.0), 70.0)
    finish(simulation)
    assert count_aborts(simulation) == 0
    gaps = np.diff(list_times(simulation, 0, "step.completed"))
    assert 40 <= min(gaps) <= max(gaps) < 50
