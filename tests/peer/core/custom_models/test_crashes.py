"""Simulated devices that crash between two checkpoints, with exact results.

Every script adds one to the weight whose index is the round's number. A lost round therefore leaves
a zero in the final model, and a repeated one a two.
"""

import numpy as np
import pytest

from peer.core.custom_models import weight_loading
from peer.core.custom_models.checkpoints import is_best_of
from scenarios.sim.custom_models import Script
from scenarios.sim.inputs_and_results import Fault

from .round_simulation import build, finish, get_checkpoint, list_times

pytestmark = pytest.mark.slow_file

ROUNDS = 16
BEST = 4
CRASH_S = 2.0

SYNCHRONOUS = {"protocol": "synchronous"}
GOSSIP = {"protocol": "gossip"}
PLAIN_GOSSIP = {"protocol": "gossip", "control_variates": False, "bits": 16}
ROBUST = {"protocol": "robust", "bits": 16}


def build_counting(n_devices, faults, seconds=12, **settings):
    """Return a run whose loss is lowest for the weights after `BEST` rounds."""

    def make_script(host):
        def train(weights):
            number = run.get_protocol(run.hosts[host]).run.checkpoint.progress.round
            loss = abs(weights.sum() - BEST)
            weights[number] += 1
            return weights, {"loss": loss}

        return Script(train, seconds=0.2)

    scripts = [make_script(host) for host in range(n_devices)]
    settings = {"size": ROUNDS, "rounds": ROUNDS, "bits": 32, "min_devices": n_devices} | settings
    run = build(scripts, faults=faults, seconds=seconds, **settings)
    return run


def crash(*hosts, at_s=CRASH_S, until_s=CRASH_S + 0.5):
    return [Fault(at_s, "crash", hosts, until_s)]


def count_undone_rounds(run, host):
    return len(list_times(run, host, "round.completed")) - ROUNDS


@pytest.mark.parametrize(
    ("settings", "n_devices"), [(SYNCHRONOUS, 3), (GOSSIP, 2), (PLAIN_GOSSIP, 3), (ROBUST, 3)]
)
def test_every_round_counts_once_after_a_power_cut(settings, n_devices):
    run = finish(build_counting(n_devices, crash(*range(n_devices)), **settings))
    assert count_undone_rounds(run, 0) == 8
    for host in range(n_devices):
        assert get_checkpoint(run, host).state[0] == pytest.approx(np.ones(ROUNDS), abs=1e-4)


@pytest.mark.parametrize(
    ("settings", "n_devices", "share"), [(SYNCHRONOUS, 3, 1.0), (ROBUST, 3, 1.0), (GOSSIP, 2, 0.8)]
)
def test_every_round_counts_once_after_one_crash(settings, n_devices, share):
    """Gossip mixes the weights of the returning device in, which are eight rounds behind. That
    costs the progress of `FREE_LAG` in ten rounds.
    """
    run = finish(build_counting(n_devices, crash(1), **settings))
    expected = np.ones(ROUNDS)
    expected[2:10] = share
    for host in range(n_devices):
        assert get_checkpoint(run, host).state[0] == pytest.approx(expected, abs=1e-4)


@pytest.mark.parametrize(("shift", "weight"), [(1, 0.0), (-1, 2.0)])
def test_final_model_shows_one_lost_or_repeated_round_of_gossip(shift, weight):
    run = build_counting(2, crash(0, 1), **GOSSIP)

    def shift_stored_weights(host):
        # The first two rows are the shared weights and the replica's.
        stored = get_checkpoint(run, host)
        stored.state[:2, 0] -= shift

    for host in range(2):
        run.queue.at(CRASH_S + 0.1, shift_stored_weights, (host,))
    weights = get_checkpoint(finish(run), 0).state[0]
    assert weights == pytest.approx([weight, *np.ones(ROUNDS - 1)], abs=1e-4)


def assert_all_hold_the_best_model(run):
    expected = get_checkpoint(run, 0, "best")
    assert expected.progress.round > 0
    for host in range(len(run.hosts)):
        best = get_checkpoint(run, host, "best")
        assert is_best_of(best, get_checkpoint(run, host).progress)
        assert best.state.tolist() == expected.state.tolist()


@pytest.mark.parametrize(
    "settings", [SYNCHRONOUS | {"optimizer": "momentum"}, GOSSIP, PLAIN_GOSSIP, ROBUST]
)
def test_best_model_survives_a_crash(settings):
    assert_all_hold_the_best_model(finish(build_counting(3, crash(1), monitor="loss", **settings)))


def test_best_model_is_fetched_before_the_task_ends():
    run = finish(build_counting(3, crash(1), seconds=3.5, monitor="loss", **SYNCHRONOUS))
    protocol = run.get_protocol(run.hosts[1])
    assert not protocol.run.checkpoint.progress.stopped
    assert protocol._best.model.state.sum() == pytest.approx(BEST)


def test_device_that_returns_after_the_end_fetches_the_best_model_from_a_file(monkeypatch):
    monkeypatch.setattr(weight_loading, "UNLOAD_AFTER_S", 0.5)
    run = build_counting(4, crash(3, until_s=11), seconds=14, monitor="loss", **SYNCHRONOUS)
    were_unloaded = []
    for host in run.hosts[:3]:
        run.queue.at(10, run.command, (host, "attach", False))
    run.queue.at(10.9, lambda: were_unloaded.append(run.get_protocol(run.hosts[0]).run.is_unloaded))
    assert_all_hold_the_best_model(finish(run))
    assert were_unloaded == [True]


def test_robust_device_takes_no_best_model_on_the_word_of_one_peer():
    run = build_counting(3, crash(1), monitor="loss", **ROBUST)
    run.queue.at(CRASH_S, lambda: run.get_protocol(run.hosts[0])._best.model.state.fill(9))
    finish(run)
    assert not is_best_of(get_checkpoint(run, 1, "best"), get_checkpoint(run, 1).progress)
