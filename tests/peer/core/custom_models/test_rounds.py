"""Tests of the round protocols for custom models, on simulated devices with the real core."""

from dataclasses import replace
from random import Random

import numpy as np
import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.custom_models.synchronous_rounds import SynchronousProtocol
from scenarios.sim.custom_models import CustomSimulation, Script
from scenarios.sim.inputs_and_results import Fault, Latency, NetworkConditions

from .round_simulation import (
    build,
    count_devices,
    drop_out_during_aggregation,
    finish,
    get_checkpoint,
    list_times,
    make_training_script,
    simulate,
)

pytestmark = pytest.mark.slow_file

PROTOCOLS = ["synchronous", "gossip", "robust"]


@pytest.mark.parametrize(
    ("weighting", "bits", "mean", "error"),
    [("examples", 16, 3.0, 1e-3), ("device", 32, 7 / 3, 1e-6)],
)
def test_synchronous_round_is_the_weighted_mean(weighting, bits, mean, error):
    run = simulate(
        [make_training_script(k, 1.0, examples=10 * k) for k in (1, 2, 4)],
        rounds=1,
        weighting=weighting,
        bits=bits,
    )
    [summary] = get_checkpoint(run, 2).progress.history
    assert get_checkpoint(run, 2).state[0] == pytest.approx(mean, abs=error)
    assert (summary.examples, summary.metrics) == (70, {"loss": pytest.approx(730 / 70)})
    assert {entry.is_masked for entry in run.hosts[1].disk.sent if entry.part == "update"} == {True}


def test_gossip_without_control_variates_averages_two_devices():
    run = simulate(
        [make_training_script(1, examples=30), make_training_script(5, examples=10, seconds=2)],
        protocol="gossip",
        control_variates=False,
    )
    for host in (0, 1):
        assert get_checkpoint(run, host).state[0] == pytest.approx(2 * (1 - 0.5**6))


@pytest.mark.parametrize(("delay_s", "last_round"), [(2.0, 4), (100.0, 2)])
def test_resumed_gossip_waits_briefly_for_a_script_that_starts_later(delay_s, last_round):
    scripts = [make_training_script(1, seconds=0.2)] * 3
    run = build(scripts, protocol="gossip", control_variates=False, rounds=4)

    def stop_after_two_rounds(host):
        if run.get_protocol(host).run.checkpoint.progress.round == 2 and run.queue.now < 10:
            run.queue.after(0.0, run.command, (host, "attach", False))
        else:
            CustomSimulation._train(run, host)

    run._train = stop_after_two_rounds
    for host, start_s in zip(run.hosts, (10.0, 10.0, 10.0 + delay_s), strict=True):
        run.queue.after(start_s, run.command, (host, "attach", True))
    finish(run)
    assert len(list_times(run, 2, "round.completed")) == last_round
    assert list_times(run, 0, "run.finished")[0] < 17


@pytest.mark.parametrize("poison", [-1e6, 3.0])
def test_robust_rounds_ignore_a_poisoned_model(poison):
    run = simulate(
        [*[make_training_script(1)] * 3, make_training_script(poison, 1.0, examples=10**9)],
        protocol="robust",
    )
    assert get_checkpoint(run, 0).state[0] == pytest.approx(1 - 0.5**6, abs=0.02)


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("trouble", ["slow", "dead"])
def test_straggler_costs_one_deadline_and_catches_up(protocol, trouble):
    scripts = [
        make_training_script(1, seconds=8.0 if trouble == "slow" else 1.0),
        *[make_training_script(1)] * 3,
    ]
    faults = [Fault(2.5, "crash", (0,), until=30.0)] if trouble == "dead" else []
    run = simulate(scripts, protocol=protocol, faults=faults, rounds=12, seconds=45)
    assert list_times(run, 1, "run.finished")[0] < 12 + 5 + 1
    assert get_checkpoint(run, 0).progress.round == 12
    assert get_checkpoint(run, 0).state[0] == pytest.approx(
        get_checkpoint(run, 1).state[0], abs=1e-3
    )


@pytest.mark.slow
def test_straggler_contributes_again_once_it_is_fast():
    run = simulate(
        [*[make_training_script(1)] * 3, make_training_script(1, seconds=2)],
        faults=[Fault(1, "slow_cpu", (3,), 3, 0.2)],
        rounds=14,
        seconds=40,
    )
    assert [count_devices(run)[k] for k in (0, 1, -1)] == [4, 3, 4]


def test_late_device_is_told_that_it_does_not_contribute():
    run = simulate([*[make_training_script(1)] * 3, make_training_script(1, seconds=8)], seconds=9)
    assert "closed without this device" in run.get_protocol(run.hosts[3]).run.status()["notice"]


def test_dropout_during_aggregation_discards_the_updates():
    run = finish(drop_out_during_aggregation())
    assert count_devices(run) == [3, 3]
    assert len(list_times(run, 0, "round.started")) == 3


def test_invariant_detects_a_reused_update(monkeypatch):
    cancel = SynchronousProtocol._cancel_round

    def keep_update(self, now):
        update, actions = self.update, cancel(self, now)
        self.update = update
        return actions

    monkeypatch.setattr(SynchronousProtocol, "_cancel_round", keep_update)
    assert "once" in [
        violation.name for violation in drop_out_during_aggregation().run().violations
    ]


def test_nothing_leaves_below_the_quorum():
    run = simulate(
        [make_training_script(1), make_training_script(1), make_training_script(1, examples=5)],
        min_examples=10,
    )
    assert not [entry for host in run.hosts for entry in host.disk.sent if entry.part == "update"]
    assert (
        run.get_protocol(run.hosts[0]).run.status()["why"]
        == "round 1 has 2 of the 3 devices it needs; no script is running or allowed to send on peer-2"
    )
    assert run.get_protocol(run.hosts[2]).find_wait().cause == "few-examples"


@pytest.mark.slow
def test_fraction_samples_different_devices():
    run = simulate([make_training_script(1)] * 6, fraction=0.5, rounds=12, min_devices=6)
    assert count_devices(run) == [6] + [3] * 11
    assert all(1 < len(list_times(run, host, "round.started")) < 12 for host in range(6))
    assert all(list_times(run, host, "run.finished")[0] < 14 for host in range(6))


@pytest.mark.slow
def test_fixed_roster_waits_for_its_members_and_admits_no_others():
    run = simulate(
        [*[make_training_script(1)] * 4, make_training_script(9, joins_at=2)],
        fixed_roster=True,
        faults=[Fault(2.5, "stop", (1,), 15.0)],
    )
    assert count_devices(run) == [4] * 6
    assert get_checkpoint(run, 4).state[0] == pytest.approx(1 - 0.5**6)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_run_stops_at_the_target(protocol):
    progress = get_checkpoint(
        simulate(
            [make_training_script(1)] * 3, protocol=protocol, monitor="loss", target=0.2, rounds=20
        ),
        0,
    ).progress
    assert progress.stopped == "target"
    assert progress.history[-1].metrics["loss"] <= 0.2 < progress.history[-2].metrics["loss"]


def test_plateau_stops_the_run_and_keeps_the_best_weights():
    run = simulate(
        [Script(lambda w: (w + 1, {"accuracy": -abs(w[0] - 2)}))] * 3,
        monitor="accuracy",
        patience=2,
        rounds=20,
    )
    assert (get_checkpoint(run, 1).progress.stopped, get_checkpoint(run, 1).progress.round) == (
        "plateau",
        5,
    )
    assert get_checkpoint(run, 1, "best").state[0] == pytest.approx(2.0)


def test_metric_of_one_device_is_not_aggregated():
    run = simulate(
        [
            make_training_script(1),
            make_training_script(1),
            Script(lambda w: (w, {"loss": 1.0, "secret": 7.0})),
        ],
        rounds=1,
    )
    assert get_checkpoint(run, 0).progress.history[0].names == ("loss",)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_clusters_aggregate_by_themselves(protocol):
    scripts = [make_training_script(1, 1.0, cluster="north")] * 3 + [
        make_training_script(-1, 1.0, cluster="south")
    ] * 3
    run = simulate(
        scripts, protocol=protocol, rounds=4, faults=[Fault(2.5, "partition", (0, 1, 2))], seconds=5
    )
    assert [
        (get_checkpoint(run, k).progress.round, round(get_checkpoint(run, k).state[0, 0]))
        for k in (1, 4)
    ] == [(4, 1), (4, -1)]
    assert {entry.who for entry in run.hosts[4].disk.sent} <= {"peer-3", "peer-5"}


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_pause_stops_disclosures_without_delaying_the_others(protocol):
    run = build([make_training_script(1)] * 4, protocol=protocol)
    host = run.hosts[2]
    run.queue.at(2.5, host.feed, (ev.PauseSharing(),))
    finish(run)
    assert max(entry.at for entry in host.disk.sent) < host.disk.paused_since
    assert list_times(run, 0, "run.finished")[0] < 7


def test_grant_limits_the_recipients_and_the_rate():
    run = build([make_training_script(1)] * 4, rounds=3)
    host = run.hosts[3]
    run.queue.at(
        0.0001,
        host.feed,
        (
            ev.SetGrant(
                run.task_id, Grant(every_s=3.0, only=(run.hosts[0].peer, run.hosts[1].peer))
            ),
        ),
    )
    run.queue.at(0.5, run.command, (run.hosts[2], "attach", False))
    finish(run)
    assert {entry.who for entry in host.disk.sent} == {"peer-0", "peer-1"}
    assert min(np.diff(list_times(run, 3, "round.completed"))) >= 3.0


def test_round_without_its_quorum_tells_an_excluded_device_from_an_absent_one():
    run = build([make_training_script(1)] * 3, rounds=3, seconds=5)
    grant = ev.SetGrant(run.task_id, Grant(only=(run.hosts[0].peer,)))
    run.queue.at(0.0001, run.hosts[2].feed, (grant,))
    run.run()
    wait = run.get_protocol(run.hosts[2]).find_wait()
    assert (list(wait.excluded), list(wait.offline)) == (["peer-1"], [])


@pytest.mark.slow
def test_large_model_is_sent_in_windows_within_the_byte_budget():
    size = 2_500_001
    goal = np.random.default_rng(0).standard_normal(size, np.float32)
    run = simulate([make_training_script(goal, 1.0)] * 4, size=size, rounds=1)
    assert np.abs(get_checkpoint(run, 3).state[0] - goal).max() < 1e-3
    assert (
        sum(entry.size for entry in run.hosts[3].disk.sent if entry.part != "checkpoint")
        < 0.76 * 4 * size
    )


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_instant_rounds_stay_within_the_message_rate(protocol):
    run = simulate(
        [make_training_script(1, seconds=0.0)] * 3,
        protocol=protocol,
        rounds=270,
        weather=NetworkConditions(Latency(0.01)),
    )
    assert (get_checkpoint(run, 0).progress.round, len(count_devices(run))) == (270, 256)
    assert not any(host.node.reputation.refused["limit"] for host in run.hosts)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("seed", range(2))
def test_every_device_finishes_despite_random_faults(protocol, seed):
    random = Random(seed)
    scripts = [replace(make_training_script(1), seconds=random.uniform(0.1, 1.0)) for _ in range(6)]
    kinds = ["crash", "restart", "cut", "partition", "one_way", "clog", "slow_cpu", "stop"]
    starts = [random.uniform(1, 25) for _ in range(6)]
    faults = [
        Fault(
            at,
            random.choice(kinds),
            tuple(random.sample(range(6), random.randint(1, 3))),
            at + random.uniform(1, 20),
        )
        for at in starts
    ]
    settings = (
        {"optimizer": "momentum", "fraction": random.choice([0.6, 1.0])}
        if protocol == "synchronous"
        else {}
    )
    weather = NetworkConditions(Latency(60.0, 0.5, 0.5))
    run = simulate(
        scripts,
        protocol=protocol,
        rounds=20,
        faults=faults,
        seed=seed,
        seconds=180,
        weather=weather,
        **settings,
    )
    for host in range(6):
        assert get_checkpoint(run, host).progress.stopped == "rounds"
        assert get_checkpoint(run, host).state[0] == pytest.approx(1.0, abs=0.02)
