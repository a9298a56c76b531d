"""Simulated rounds of a custom model, and ways to read their outcome."""

import numpy as np

from scenarios.sim.custom_models import CustomSimulation, Script
from scenarios.sim.inputs_and_results import NetworkConditions

NOISE = {"clip_norm": 1.0, "noise_multiplier": 4.0}


def make_training_script(goal, rate=0.5, **fields):
    """Return a script that moves every weight towards `goal`."""
    return Script(lambda w: (w + rate * (goal - w), {"loss": np.mean((w - goal) ** 2)}), **fields)


def build(scripts, *, size=10, seconds=30.0, faults=(), seed=1, weather=None, **settings):
    conditions = {
        "seconds": seconds,
        "faults": tuple(faults),
        "weather": weather or NetworkConditions(),
        "sample_every_s": 10.0,
    }
    return CustomSimulation(
        scripts,
        np.zeros(size, np.float32),
        {"rounds": 6, "deadline": 5} | settings,
        seed,
        **conditions,
    )


def finish(simulation):
    assert [violation.says for violation in simulation.run().violations] == []
    return simulation


def simulate(scripts, **options):
    return finish(build(scripts, **options))


def get_checkpoint(simulation, host, slot="latest"):
    return simulation.hosts[host].disk.checkpoints[simulation.task_id, slot]


def list_times(simulation, host, kind):
    return [
        event["at"]
        for event in simulation.trace.events
        if (event["peer"], event["kind"]) == (host, kind)
    ]


def count_devices(simulation, host=0):
    return [summary.devices for summary in get_checkpoint(simulation, host).progress.history]


def get_final_round(simulation):
    """Return the round of the model with which all hosts have ended."""
    [progress] = {get_checkpoint(simulation, host.number).progress for host in simulation.hosts}
    assert progress.stopped
    return progress.round


def drop_out_during_aggregation():
    slow_links = NetworkConditions(bytes_per_s=20_000.0)
    run = build([make_training_script(1)] * 4, size=5000, rounds=2, weather=slow_links)

    def kill_when_spent():
        attempt = run.get_protocol(run.hosts[3])._attempt
        run.hosts[3].power_off(
            is_silent=False
        ) if attempt and attempt.is_spent else run.queue.after(0.05, kill_when_spent)

    run.queue.at(0.5, kill_when_spent)
    return run


def count_aborts(simulation):
    return sum(
        len(list_times(simulation, each.number, "round.aborted")) for each in simulation.hosts
    )
