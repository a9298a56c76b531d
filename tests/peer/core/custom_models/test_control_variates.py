"""Asynchronous gossip and the stand-in of synchronous rounds, on simulated devices.

Each script minimizes the distance to a goal of its own, so the fair result is the mean of the
goals, weighted by examples.
"""

import numpy as np
import pytest

from peer.core import events as ev
from peer.web.routes.custom_models import _choose_control_variates
from protocol.custom_models.messages import CUSTOM
from protocol.wire import OutOfBounds
from scenarios.sim.custom_models import Script
from scenarios.sim.inputs_and_results import Fault, NetworkConditions

from .round_simulation import (
    build,
    finish,
    get_checkpoint,
    list_times,
    make_training_script,
    simulate,
)

pytestmark = pytest.mark.slow_file

PROTOCOLS = ["gossip", "synchronous"]


def make_scripts(goals, seconds=0.1, **fields):
    return [make_training_script(goal, 0.2, seconds=seconds, **fields) for goal in goals]


def get_weight(run, host=0, slot="latest"):
    return get_checkpoint(run, host, slot).state[0, 0]


def list_devices(run, host=0):
    return run.get_protocol(run.hosts[host]).run.status()["custom"].devices


@pytest.mark.slow
def test_slow_device_counts_by_its_examples():
    """The share also covers the first rounds, in which the fast devices advance without it."""
    scripts = make_scripts([0, 0]) + make_scripts([10], seconds=0.5, examples=200)
    run = simulate(scripts, protocol="gossip", rounds=240, seconds=33)
    assert get_weight(run) == pytest.approx(5, abs=0.05)
    fast, _, slow = list_devices(run)
    assert slow.share == pytest.approx(0.5, abs=0.05)
    assert slow.seconds_per_round == pytest.approx(0.5, abs=0.01)
    assert slow.rounds < fast.rounds / 4


@pytest.mark.slow
def test_ring_and_a_returning_device_end_with_one_model():
    ring = NetworkConditions(topology=tuple((k, (k + 1) % 5) for k in range(5)))
    faults = [Fault(0.8, "stop", (2,), 4.0)]
    run = simulate(
        make_scripts(range(5)), protocol="gossip", rounds=12, weather=ring, faults=faults, seconds=8
    )
    checkpoints = [get_checkpoint(run, host) for host in range(5)]
    assert {checkpoint.progress.stopped for checkpoint in checkpoints} == {"rounds"}
    assert len({checkpoint.state.tobytes() for checkpoint in checkpoints}) == 1
    assert checkpoints[0].progress.history[-1].devices == 4


def test_device_without_a_script_connects_its_neighbours():
    line = NetworkConditions(topology=((0, 1), (1, 2)))
    run = build(
        make_scripts([0, 99, 4]),
        protocol="gossip",
        rounds=20,
        weather=line,
        deadline=0.5,
        seconds=5,
    )
    run.queue.at(0.0001, run.command, (run.hosts[1], "attach", False))
    finish(run)
    assert get_weight(run, 0) == get_weight(run, 2) == pytest.approx(2, abs=0.5)


def test_target_refers_to_the_final_model():
    """Each device's own model is closer to its goal than any common model can be."""
    scripts = [make_training_script(goal, 0.5, seconds=0.1) for goal in (8, 10, 12)]
    run = simulate(scripts, protocol="gossip", monitor="loss", target=3.0, rounds=40, seconds=5)
    for host in range(3):
        progress = get_checkpoint(run, host).progress
        true_loss = np.mean((get_weight(run, host) - np.array([8, 10, 12])) ** 2)
        assert progress.stopped == "target"
        assert progress.history[-1].metrics["loss"] == pytest.approx(true_loss)


@pytest.mark.slow
def test_every_device_can_load_the_best_model():
    script = Script(lambda w: (w + 1, {"accuracy": -abs(w[0] - 9)}), seconds=0.1)
    faults = [Fault(0.5, "stop", (3,), 5.0), Fault(4.0, "restart", (0, 1, 2), 4.5)]
    settings = {"monitor": "accuracy", "patience": 6, "rounds": 60}
    run = simulate([script] * 4, protocol="gossip", faults=faults, seconds=9, **settings)
    for host in range(4):
        progress = get_checkpoint(run, host).progress
        assert progress.stopped == "plateau"
        shown = max(summary.metrics["accuracy"] for summary in progress.history)
        assert -abs(get_weight(run, host, "best") - 9) == pytest.approx(shown)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize(("fault", "expected"), [("stop", 3.0), ("leave", 0.0)])
def test_sleeper_stays_in_the_model_and_a_leaver_does_not(protocol, fault, expected):
    faults = [Fault(3.5, fault, (3,)), Fault(4.5, "stop", (1,), 4.6)]
    run = build(
        make_scripts([0, 0, 0, 12]), protocol=protocol, rounds=65, faults=faults, seconds=11
    )
    run.queue.at(4.49, run.hosts[1].feed, (ev.ExtensionCommand(CUSTOM, "stop", {}),))
    finish(run)
    assert get_weight(run) == pytest.approx(expected, abs=0.5)
    absent = [device.name for device in list_devices(run) if device.state == "absent"]
    assert absent == {"stop": ["peer-3"], "leave": []}[fault]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("restarted", [(0, 1, 2), (2,)])
def test_restarts_and_other_absences_do_not_move_the_anchor(protocol, restarted):
    """Only the sleeper's loss has a minimum, and the others push harder after it has gone."""
    push = [0.2]
    scripts = [Script(lambda w: (w + push[0], {}), seconds=0.05)] * 3 + make_scripts([0], 0.05)
    faults = [Fault(3.0, "stop", (3,))]
    faults += [Fault(at, "stop", restarted, at + 0.8) for at in (6.0, 9.0, 12.0)]
    run = build(scripts, protocol=protocol, rounds=9999, faults=faults, seconds=16, deadline=0.3)
    run.queue.at(3.0, push.insert, (0, 0.24))
    run.queue.at(15.9, run.hosts[0].feed, (ev.ExtensionCommand(CUSTOM, "stop", {}),))
    finish(run)
    # All four rest at 3, and the pull of 0.02 balances the further push at a distance of 2.
    assert get_weight(run) < 6.0


@pytest.mark.slow
def test_absence_does_not_hold_back_devices_with_similar_data():
    scripts = [Script(lambda w: (w + 1, {}), seconds=0.05)] * 4
    run = simulate(scripts, rounds=25, faults=[Fault(0.3, "stop", (3,))], seconds=4)
    assert get_weight(run) == pytest.approx(25, abs=0.1)


@pytest.mark.slow
def test_control_variates_change_no_synchronous_round_while_all_are_online():
    runs = [
        simulate(make_scripts([1, 2, 7]), optimizer="momentum", control_variates=flag, seconds=2)
        for flag in (False, True)
    ]
    assert get_weight(runs[1]) == pytest.approx(get_weight(runs[0]), rel=1e-6)


def test_restarted_device_does_not_serve_its_control_variate():
    run = build(
        make_scripts([1, 2, 7]), rounds=100, faults=[Fault(1.0, "stop", (0,), 1.5)], seconds=1.6
    )
    run.queue.at(0.9, run.hosts[0].feed, (ev.ExtensionCommand(CUSTOM, "stop", {}),))
    finish(run)
    assert len(get_checkpoint(run, 0).state) == 2
    assert len(run.get_protocol(run.hosts[0]).run.checkpoint.state) == 1


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_clean_stop_saves_the_last_round(protocol):
    run = build(make_scripts([1, 2, 3]), protocol=protocol, rounds=100, seconds=1.2)
    run.queue.at(1.15, run.hosts[0].feed, (ev.ExtensionCommand(CUSTOM, "stop", {}),))
    finish(run)
    assert get_checkpoint(run, 0).progress.round == len(list_times(run, 0, "round.completed")) > 5


def test_simulated_stop_is_a_clean_stop():
    run = simulate(
        make_scripts([1, 2, 3]), rounds=100, faults=[Fault(1.15, "stop", (0,))], seconds=1.2
    )
    assert get_checkpoint(run, 0).progress.round == len(list_times(run, 0, "round.completed")) > 5


@pytest.mark.parametrize("rounds", [3, 100])
def test_erasing_after_leaving_deletes_the_gossip_record(rounds):
    run = build(make_scripts([1, 2, 3]), protocol="gossip", rounds=rounds, seconds=2.5)
    host = run.hosts[2]
    run.queue.at(1.5, host.feed, (ev.LeaveTask(run.task_id, erase=False),))
    run.queue.at(1.6, run.command, (run.hosts[0], "attach", False))
    run.queue.at(1.6, run.command, (run.hosts[1], "attach", False))
    run.queue.at(2.0, host.feed, (ev.LeaveTask(run.task_id, erase=True),))
    finish(run)
    assert run.get_protocol(host).run.gossip_key not in host.disk.values[CUSTOM]


@pytest.mark.slow
@pytest.mark.parametrize("erases_at_once", [False, True])
def test_device_rejoins_gossip_after_erasing(erases_at_once):
    run = build(make_scripts([1, 2, 3]), protocol="gossip", rounds=100, seconds=3)
    host = run.hosts[2]
    for start in (0.8, 1.6):
        run.queue.at(start, host.feed, (ev.LeaveTask(run.task_id, erase=erases_at_once),))
        run.queue.at(start + 0.1, host.feed, (ev.LeaveTask(run.task_id, erase=True),))
        run.queue.at(start + 0.1001, run.rejoin, (host,))
    finish(run)
    assert max(list_times(run, 2, "round.completed")) > 2


def test_8_bit_sums_are_unbiased_and_small():
    goals = np.random.default_rng(0).standard_normal((4, 40_000), np.float32)
    scripts = [make_training_script(goal, 1.0) for goal in goals]
    run = simulate(scripts, size=40_000, rounds=1, bits=8, seconds=3)
    error = get_checkpoint(run, 3).state[0] - goals.mean(axis=0)
    assert abs(error.mean()) < 1e-3
    assert error.std() < 0.04
    sent = [entry.size for entry in run.hosts[3].disk.sent if entry.part != "checkpoint"]
    assert sum(sent) < 0.4 * 4 * 40_000


@pytest.mark.slow
def test_silently_vanished_partner_holds_nobody_up():
    faults = [Fault(1.0, "partition", (3,), 30.0)]
    run = simulate(
        make_scripts([1] * 4), protocol="gossip", rounds=1000, faults=faults, deadline=60, seconds=4
    )
    for host in range(3):
        assert len([at for at in list_times(run, host, "round.completed") if at > 1.0]) > 22


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"protocol": "gossip"}, True),
        ({"protocol": "robust"}, False),
        ({"noise_multiplier": 1.0}, False),
        ({"control_variates": False}, False),
    ],
)
def test_form_of_a_new_task(settings, expected):
    assert _choose_control_variates(settings, 4, is_default=True) is expected


def test_gossip_stops_early_only_with_control_variates():
    settings = {"protocol": "gossip", "patience": 3, "control_variates": False}
    with pytest.raises(OutOfBounds, match="pass control_variates=True"):
        _choose_control_variates(settings, 4, is_default=True)
