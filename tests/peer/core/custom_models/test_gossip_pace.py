"""Gossip between unequal devices, in pairs, with rounding, and with peers of release 0.7."""

import math
from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.custom_models.checkpoints import Checkpoint
from peer.core.custom_models.final_merging import can_merge, merge_finals
from peer.core.custom_models.gossip_replica import GossipRecord, Replica
from protocol.custom_models.messages import CUSTOM, Progress, RoundSummary
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor
from protocol.wire import decode
from scenarios.sim.custom_models import CustomSimulation, Script
from scenarios.sim.inputs_and_results import Fault, NetworkConditions

from .round_simulation import (
    build,
    finish,
    get_checkpoint,
    list_times,
    make_training_script,
    simulate,
)
from .test_control_variates import get_weight, make_scripts

pytestmark = pytest.mark.slow_file


def make_counter(seconds, **fields):
    """Return a script whose weights count the epochs that they contain."""
    return Script(lambda w: (w + 1, {}), seconds=seconds, **fields)


def count_turns(run, host):
    return len(list_times(run, host, "round.started"))


def record_exchanges(monkeypatch):
    """Return a list that receives the two headers of every exchange that a device applies."""
    headers = []
    apply_exchange = Replica.apply_exchange

    def record(self, own, other, *arguments):
        headers.append((own, other))
        apply_exchange(self, own, other, *arguments)

    monkeypatch.setattr(Replica, "apply_exchange", record)
    return headers


@pytest.mark.slow
def test_slow_and_large_device_does_not_hold_the_model_back():
    scripts = [make_counter(0.1), make_counter(0.1), make_counter(1.0, examples=300)]
    run = simulate(scripts, protocol="gossip", rounds=40, seconds=7)
    assert get_weight(run) > 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_scripts_that_converge_in_one_epoch_do_not_oscillate(seed):
    def make_script(goal, examples):
        return Script(lambda w: (np.full_like(w, goal), {}), examples, seconds=examples / 1000)

    scripts = [make_script(0, 100), make_script(3, 700), make_script(-2, 900), make_script(6, 300)]
    # The largest device completes an epoch in every ninth round.
    run = simulate(scripts, seed=seed, protocol="gossip", rounds=120, seconds=22)
    assert get_weight(run) == pytest.approx(1.05, abs=0.3)


@pytest.mark.slow
def test_decaying_rate_does_not_give_the_model_to_the_slow_device():
    def make_script(goal, seconds):
        rates = (0.1 * (1 + math.cos(math.pi * turn / 40)) for turn in range(41))
        return Script(lambda w: (w + next(rates) * (goal - w), {}), seconds=seconds)

    scripts = [make_script(0, 0.1), make_script(0, 0.1), make_script(12, 0.4)]
    run = simulate(scripts, protocol="gossip", rounds=40, seconds=7)
    assert get_weight(run) == pytest.approx(4, abs=1.5)


@pytest.mark.parametrize("deadline", [0.2, 5])
def test_pair_computes_federated_averaging_whatever_its_speeds(deadline):
    scripts = make_scripts([0]) + make_scripts([8], seconds=1.0, examples=300)
    run = simulate(scripts, protocol="gossip", rounds=8, deadline=deadline, seconds=10)
    assert [count_turns(run, host) for host in range(2)] == [8, 8]
    assert get_weight(run) == pytest.approx(6 * (1 - 0.8**8), abs=1e-3)


def test_small_update_in_a_pair_counts_only_by_its_examples():
    small = Script(lambda w: (w + 0.2, {}), examples=20, seconds=0.1)
    run = simulate([make_counter(0.1), small], protocol="gossip", rounds=15, seconds=3)
    assert get_weight(run) == pytest.approx(15 * (100 + 0.2 * 20) / 120, rel=1e-4)


def test_pair_waits_only_while_no_third_device_trains():
    scripts = [make_counter(0.1), make_counter(1.0), make_counter(0.1, joins_at=3.5)]
    run = simulate(scripts, protocol="gossip", rounds=1000, seconds=6)
    turns = list_times(run, 0, "round.started")
    assert len([at for at in turns if at < 3.5]) == 4
    assert len([at for at in turns if at > 4.0]) > 12


@pytest.mark.slow
def test_pair_stands_in_for_a_sleeper():
    faults = [Fault(3.5, "stop", (2,))]
    run = simulate(make_scripts([0, 0, 9]), protocol="gossip", rounds=55, faults=faults, seconds=8)
    assert get_weight(run) == pytest.approx(3, abs=0.5)


@pytest.mark.slow
@pytest.mark.parametrize("monitor", [None, "loss"])
def test_script_trains_from_the_model_of_its_device(monitor):
    seen = []

    def make_script(host, goal):
        def train(weights):
            assert np.array_equal(
                weights, run.get_protocol(run.hosts[host]).run.checkpoint.state[0]
            )
            seen.append(weights[0])
            return make_training_script(goal).train(weights)

        return Script(train, seconds=0.1)

    scripts = [make_script(host, goal) for host, goal in enumerate([0, 0, 9])]
    run = build(scripts, protocol="gossip", rounds=30, monitor=monitor, seconds=5)
    finish(run)
    assert seen[-6:] == pytest.approx([get_weight(run)] * 6, abs=0.05)


class TwoTensors(CustomSimulation):
    """A model whose first four values are a tensor of their own."""

    def _draft_task(self, tensors, settings, fields):
        shapes = {"bias": (4,), "weight": (tensors[0].size - 4,)}
        tensors = [SharedTensor(name, "F32", shape) for name, shape in shapes.items()]
        return super()._draft_task(tensors, settings, fields)


GOAL = np.tile(np.float32([1013, 2.5, -1.2, 0.4]), 1100)


def train_in_8_bits(n_devices, **settings):
    """Return the final checkpoint of a model whose values differ by orders of magnitude."""

    def train(weights):
        return (weights + GOAL) / 2, {"loss": np.abs(weights - GOAL)[:4].max()}

    scripts = [Script(train, seconds=0.1)] * n_devices
    settings = {"protocol": "gossip", "bits": 8, "rounds": 60, **settings}
    return get_checkpoint(finish(TwoTensors(scripts, np.zeros_like(GOAL), settings, seconds=9)), 1)


@pytest.mark.slow
@pytest.mark.parametrize("stopping", [{}, {"monitor": "loss", "target": 0.05}])
def test_small_tensor_of_a_rounded_model_is_precise(stopping):
    final = train_in_8_bits(3, **stopping)
    assert final.progress.stopped == ("target" if stopping else "rounds")
    assert final.state[0, :4] == pytest.approx(GOAL[:4], abs=0.05)


def test_final_model_is_rounded_far_less_than_an_exchange():
    assert train_in_8_bits(2, rounds=25).state[0] == pytest.approx(GOAL, abs=1013 / 127 / 128)


@pytest.mark.parametrize(
    ("size", "allows_exact_parts", "bits", "exact_parts"),
    [(99_999, True, 32, None), (100_000, True, 8, True), (100_000, False, 16, None)],
)
def test_default_words_of_gossip(size, allows_exact_parts, bits, exact_parts):
    tensors = [SharedTensor("w", "F32", (size,))]
    settings = {"protocol": "gossip"}
    task = draft_custom_task("t", tensors, settings, allows_exact_parts=allows_exact_parts)
    assert (task.training.bits, task.training.exact_parts) == (bits, exact_parts)


def test_record_without_an_age_resumes():
    def remove_age():
        values = run.hosts[0].disk.values[CUSTOM]
        key = f"gossip/{run.task_id.hex()}"
        record = decode(GossipRecord, values[key])
        values[key] = replace(record, header=replace(record.header, age=None)).encode()

    faults = [Fault(1.0, "stop", (0,), 1.5)]
    run = build(make_scripts([0, 8]), protocol="gossip", rounds=30, faults=faults, seconds=6)
    run.queue.at(0.99, run.hosts[0].feed, (ev.ExtensionCommand(CUSTOM, "stop", {}),))
    run.queue.at(1.2, remove_age)
    finish(run)
    assert count_turns(run, 0) <= 31
    assert get_weight(run) == pytest.approx(4, abs=0.1)


@pytest.mark.slow
def test_update_from_before_a_late_start_is_not_added_to_the_current_model():
    seen = []

    def train(weights):
        seen.append(weights[0])
        return weights + 0.5 * (1 - weights), {}

    scripts = [Script(train, seconds=0.1)] * 2 + [Script(train, seconds=0.5, joins_at=1.5)]
    run = simulate(scripts, protocol="gossip", rounds=1000, seconds=3)
    assert count_turns(run, 2) > 1
    assert max(seen) < 1.05


@pytest.mark.slow
@pytest.mark.parametrize("control_variates", [True, False])
def test_halves_mix_through_a_forwarder_whose_script_has_stopped(control_variates):
    blocked = tuple(pair for a in (0, 1) for b in (3, 4) for pair in ((a, b), (b, a)))
    run = build(
        make_scripts([0, 0, 99, 8, 8], seconds=0.3),
        protocol="gossip",
        control_variates=control_variates,
        rounds=1000,
        deadline=1,
        weather=NetworkConditions(blocked_dials=blocked),
        seconds=12,
    )
    run.queue.at(0.0001, run.command, (run.hosts[2], "attach", False))
    finish(run)
    channel = run.get_protocol(run.hosts[0]).channel
    assert channel.is_gossip_neighbour(run.hosts[4].peer)
    assert run.get_protocol(run.hosts[0]).run.checkpoint.state[0, 0] == pytest.approx(4, abs=2)


def test_first_round_waits_for_a_script_that_only_a_neighbour_knows_of():
    links = NetworkConditions(topology=((0, 1), (0, 2), (1, 2), (0, 3)))
    run = build(make_scripts(range(4)), protocol="gossip", min_devices=4, weather=links, seconds=3)
    run.queue.at(0.0001, run.command, (run.hosts[3], "attach", False))
    run.queue.at(1.5, run.command, (run.hosts[3], "attach", True))
    finish(run)
    assert min(list_times(run, 1, "round.completed")) > 1.5
    assert get_checkpoint(run, 1).progress.history[-1].devices == 4


def list_missing(run):
    return [run.get_protocol(host).run.missing for host in run.hosts if host.is_up]


@pytest.mark.parametrize("protocol", ["gossip", "synchronous"])
@pytest.mark.parametrize(("slowest_s", "missing"), [(0.3, ()), (60.0, ("peer-3",))])
def test_finished_task_names_the_device_that_it_lacks(protocol, slowest_s, missing):
    scripts = [*(make_counter(0.1) for _ in range(3)), make_counter(slowest_s)]
    run = simulate(scripts, protocol=protocol, rounds=4, deadline=1, seconds=12)
    assert get_checkpoint(run, 0).progress.stopped
    assert list_missing(run)[:3] == [missing] * 3


def make_specialists(count):
    """Return scripts of which each alone teaches one weight."""
    return [
        Script(
            lambda w, k=k: (w + 0.1 * (np.arange(10) == k) * (1 - w), {}), seconds=0.1 + k / 1000
        )
        for k in range(count)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("cut_at", [1.5, 4.0])
def test_halves_of_gossip_that_finish_apart_are_merged_once(cut_at):
    faults = [Fault(cut_at, "partition", (0, 1), 30.0), Fault(110.0, "partition", (0, 2), 20.0)]
    scripts = make_specialists(4)
    run = simulate(scripts, protocol="gossip", rounds=60, deadline=1, faults=faults, seconds=220)
    finals = [get_checkpoint(run, host) for host in range(4)]
    [progress] = {final.progress for final in finals}
    assert (progress.history[-1].devices, len(progress.contributors)) == (4, 2)
    halves = [get_checkpoint(run, host, "replaced").state[0] for host in (0, 2)]
    assert halves[0] != pytest.approx(halves[1], abs=0.05)
    for final in finals:
        assert final.state[0] == pytest.approx(np.mean(halves, axis=0))
    assert list_missing(run) == [()] * 4
    assert not any(run.get_protocol(host).list_devices() for host in run.hosts)


def test_merged_model_outranks_its_parts_and_takes_none_of_them_again():
    def make_final(value, devices):
        summary = RoundSummary(5, devices, 10 * devices, (), ())
        progress = Progress(5, bytes([value]) * 32, (summary,), stopped="rounds")
        return Checkpoint(progress, np.full((1, 2), value, np.float32))

    first, second, third = make_final(1, 2), make_final(6, 3), make_final(10, 5)
    assert not can_merge(first.progress, second.progress, n_participants=4)
    pair = merge_finals(first, second, "examples")
    assert not can_merge(first.progress, pair.progress, n_participants=10)
    assert can_merge(third.progress, pair.progress, n_participants=10)
    whole = merge_finals(third, pair, "examples")
    assert (whole.progress.history[-1].devices, whole.state[0, 0]) == (10, pytest.approx(7))
    assert not can_merge(pair.progress, whole.progress, n_participants=99)


@pytest.mark.slow
def test_half_of_synchronous_rounds_keeps_its_replaced_model():
    faults = [Fault(1.5, "partition", (0, 1, 2), 60.0)]
    run = simulate(make_specialists(6), rounds=40, deadline=1, faults=faults, seconds=200)
    [digest] = {get_checkpoint(run, host).progress.digest for host in range(6)}
    kept = [host.number for host in run.hosts if (run.task_id, "replaced") in host.disk.checkpoints]
    assert kept in ([0, 1, 2], [3, 4, 5])
    replaced = get_checkpoint(run, kept[0], "replaced")
    assert replaced.progress.digest != digest
    assert replaced.state != pytest.approx(get_checkpoint(run, kept[0]).state, abs=0.05)
    assert all(f"peer-{number}" in list_missing(run)[number] for number in kept)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "host", "cut_at"), [("synchronous", 3, 0.494), ("gossip", 2, 0.474)]
)
def test_final_model_of_all_devices_lacks_none_that_repeated_the_last_round(protocol, host, cut_at):
    scripts = [Script(lambda w, k=k: (w + 1 + k, {}), seconds=0.1 + 0.003 * k) for k in range(4)]
    faults = [Fault(cut_at, "one_way", (host,), 60.0)]
    run = simulate(scripts, protocol=protocol, rounds=4, deadline=1, faults=faults, seconds=100)
    announced = run.get_protocol(run.hosts[0])._missing._finals
    assert len({digest for _, digest in announced}) == 2
    assert get_checkpoint(run, 0).progress.history[-1].devices == 4
    assert list_missing(run) == [()] * 4


@pytest.mark.slow
def test_device_that_sleeps_only_at_the_end_is_not_called_missing():
    scripts = [make_counter(0.1) for _ in range(4)]
    faults = [Fault(5.0, "partition", (3,), 30.0)]
    run = simulate(scripts, protocol="gossip", rounds=60, deadline=1, faults=faults, seconds=150)
    assert get_checkpoint(run, 3).progress.history[-1].devices == 3
    assert list_missing(run) == [()] * 4


@pytest.mark.slow
def test_metric_of_a_stopped_script_is_not_counted_again():
    scripts = [Script(lambda w, k=k: (w + 1, {"loss": k // 2}), seconds=0.1) for k in range(3)]
    run = build(scripts, protocol="gossip", rounds=30, seconds=12)
    run.queue.after(2.0, run.command, (run.hosts[2], "attach", False))
    finish(run)
    history = get_checkpoint(run, 0).progress.history
    assert any(summary.metrics["loss"] > 0 for summary in history[:8])
    assert [summary.metrics["loss"] for summary in history[-3:]] == [0, 0, 0]
