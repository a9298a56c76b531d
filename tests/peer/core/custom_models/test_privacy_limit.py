"""A custom model with noise stops at the epsilon that its form states, also when rounds are
repeated.
"""

from random import Random

import pytest

from scenarios.sim.custom_models import Script
from scenarios.sim.inputs_and_results import Fault, NetworkConditions

from .app_simulation import AppSimulation
from .round_simulation import (
    NOISE,
    build,
    finish,
    get_final_round,
    make_training_script,
)

SLOW_LINKS = NetworkConditions(bytes_per_s=20_000.0)


def restart_during_aggregation(simulation):
    """Restart the last host as soon as every host's first update has entered a sum."""
    host = simulation.hosts[-1]

    def check():
        if not all(simulation.get_protocol(each).run.releases for each in simulation.hosts):
            simulation.queue.after(0.001, check)
            return
        host.power_off(is_silent=False, is_durable=True)
        simulation.queue.after(1.0, simulation.start, (host,))

    simulation.queue.at(0.5, check)
    return finish(simulation)


def check_totals(simulation):
    for host in simulation.hosts:
        run = simulation.get_protocol(host).run
        assert 0 < run.status()["custom"].epsilon <= run.describe()["custom"]["total_epsilon"]


@pytest.mark.parametrize("rounds", [1, 3])
def test_repeated_round_counts_as_one_of_the_rounds(rounds):
    simulation = build(
        [make_training_script(1)] * 3, size=5000, rounds=rounds, weather=SLOW_LINKS, **NOISE
    )
    restart_during_aggregation(simulation)
    check_totals(simulation)
    assert get_final_round(simulation) == rounds - 1


def test_undisturbed_task_runs_all_rounds():
    simulation = finish(build([make_training_script(1)] * 3, rounds=3, seconds=10, **NOISE))
    check_totals(simulation)
    assert get_final_round(simulation) == 3


def test_app_finishes_without_the_updates_beyond_its_total():
    simulation = AppSimulation(
        [Script(None, examples=1)] * 3,
        is_masked=True,
        steps=3,
        seconds=30,
        settings={"rounds": 3, **NOISE},
    )
    restart_during_aggregation(simulation)
    check_totals(simulation)
    assert [len(record.contributors) for record, _ in simulation.read_log(0)] == [3, 3, 0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_random_restarts_end_with_one_model_within_the_total(seed):
    random = Random(seed)
    size = 3 + seed % 2
    times = [3 * number + random.uniform(1, 3) for number in range(8)]
    faults = [Fault(at, "crash", (random.randrange(size),), until=at + 0.5) for at in times]
    scripts = [make_training_script(1, seconds=0.2)] * size
    simulation = finish(
        build(
            scripts,
            size=5000,
            rounds=10,
            seconds=120,
            faults=faults,
            seed=seed,
            weather=SLOW_LINKS,
            **NOISE,
        )
    )
    check_totals(simulation)
    assert get_final_round(simulation) >= 2
