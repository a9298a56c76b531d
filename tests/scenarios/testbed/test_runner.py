"""Tests that scenarios run on real daemons and that simulator-only features are rejected."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import MagicMock, Mock, call

import pytest

from peer.text.errors import ControlError
from scenarios import runner
from scenarios.reporting import results
from scenarios.scenario import build_world, expand_cells, parse
from scenarios.sim.inputs_and_results import Fault
from scenarios.sim.invariants import GOSSIP_INVARIANTS
from scenarios.testbed.invariants import UNOBSERVABLE_VERDICTS
from scenarios.testbed.runner import DaemonRun, find_unsupported_reason, run_live

THREE = """
[scenario]
seeds = [1]

[data]
source = "synthetic"
partition = "dirichlet"
rows = 900

[peers]
count = 3

[stop]
seconds = 120
exchanges = 300
sample_every_s = 0.5

[[fault]]
kind = "crash"
at_s = 1.5
until_s = 3.0
peers = [1]
"""


def has_settled_after_restart(testbed):
    """Return True once the crashed daemon is back and all daemons report the same score."""
    scores = {status.get("now") for status in testbed.statuses}
    is_back = testbed._now() > 9 and testbed.statuses[1].get("exchanges", 0) > 0
    return is_back and len(scores) == 1 and None not in scores


@pytest.mark.slow
def test_loopback_daemons_reach_pooled_model(tmp_path: Path, monkeypatch) -> None:
    # A busy machine can need longer than any fixed time to restart a daemon and score its model.
    monkeypatch.setattr(DaemonRun, "_has_enough_exchanges", has_settled_after_restart)
    found = runner.run(parse(THREE, "three"), tmp_path, on="processes")
    [cell] = found.cells
    assert found.on == cell.on == "processes"
    assert (
        cell.verdicts
        == dict.fromkeys(("running", "foreseen", *GOSSIP_INVARIANTS), "holds")
        | UNOBSERVABLE_VERDICTS
    )
    assert not cell.faults_found
    # The spread at a given sample depends on the machine's speed. The "pooled" verdict checks
    # convergence.
    assert cell.spread
    assert {at for at, _ in cell.spread} <= {sample[0] for sample in cell.samples}
    assert len(cell.peers) == 3
    for peer in cell.peers:
        assert peer.score == pytest.approx(cell.baselines["pooled"], abs=1e-9)
        assert peer.exchanges > 0
        assert peer.bytes_sent > 0
    assert sum(sum(counts) for _, _, counts in cell.talked) > 3
    assert [sample[0] for sample in cell.samples] == sorted(sample[0] for sample in cell.samples)
    events = results.unpack_trace((tmp_path / "trace.msgpack").read_bytes())
    assert (
        sum(event.get("kind") == "peer.started" and event["peer"] == 1 for event in events) == 2
    ), "it crashed and came back"


@pytest.mark.slow
def test_daemons_are_scored_by_the_chosen_metric_and_variant(tmp_path, monkeypatch):
    monkeypatch.setattr(DaemonRun, "_has_enough_exchanges", has_settled_after_restart)
    text = THREE.replace("seeds = [1]", 'seeds = [1]\nmetric = "log_loss"')
    scenario = parse(text + '[protocol]\nuse = "personalized"\n', "three")
    [real] = runner.run(scenario, tmp_path / "real", on="processes").cells
    [simulated] = runner.run(scenario, tmp_path / "simulated").cells
    assert real.metric == "log_loss"
    for daemon, peer in zip(real.peers, simulated.peers, strict=True):
        assert daemon.score == pytest.approx(peer.score, rel=1e-4)
        assert daemon.alone == peer.alone
    assert len({peer.score for peer in real.peers}) == 3


@pytest.mark.parametrize(
    ("more", "what"),
    [
        ('[attack]\nkind = "sign_flip"\nshare = 0.4\n', "a Byzantine peer"),
        ("[network]\nloss = 0.1\n", "packet loss"),
        ("[network]\nuplink_bytes_per_s = 5000\n", "uplink_bytes_per_s"),
        (
            '[[fault]]\nkind = "clock_jump"\nat_s = 1\npeers = [0]\nvalue = 9\n',
            "the fault clock_jump",
        ),
        ('[[fault]]\nkind = "partition"\nat_s = 1\npeers = [0]\n', "the fault partition"),
    ],
)
def test_simulator_only_features_are_rejected(more: str, what: str) -> None:
    world = build_world(expand_cells(parse(THREE + more, "three"))[0], 1)
    assert (
        find_unsupported_reason(build_world(expand_cells(parse(THREE, "three"))[0], 1), "processes")
        is None
    )
    with pytest.raises(ControlError, match=what) as caught:
        run_live(world, 1, "processes")
    assert caught.value.exit == 2


def test_ending_a_partition_keeps_other_faults(tmp_path):
    lan = Mock(hosts=[Mock(), Mock(), Mock()])
    testbed = DaemonRun(
        build_world(expand_cells(parse(THREE, "three"))[0], 1), tmp_path, lan.hosts, lan
    )
    first, second = Fault(1, "partition", (0,)), Fault(2, "partition", (1,))
    testbed._begin_fault(first)
    testbed._begin_fault(second)
    testbed._end_fault(first)
    a, b, _ = lan.hosts
    assert lan.mock_calls == [call.partition([a]), call.partition([a], [b]), call.partition([b])]


def test_faults_at_the_start_begin_before_two_devices_take_part(tmp_path, monkeypatch):
    faults = (Fault(0, "crash", (1,)), Fault(0, "partition", (0,), 5), Fault(1, "cut", (2,)))
    world = replace(build_world(expand_cells(parse(THREE, "three"))[0], 1), faults=faults)
    testbed = DaemonRun(world, tmp_path, [Mock()] * 3, Mock())
    testbed.devices = [Mock()] * 3
    steps = []
    monkeypatch.setattr("scenarios.testbed.runner.DeviceControl", MagicMock())
    monkeypatch.setattr("scenarios.testbed.runner.RunMonitor", Mock())
    monkeypatch.setattr(testbed, "_provision", Mock())
    monkeypatch.setattr(testbed, "_build_request", Mock())
    monkeypatch.setattr(testbed, "_await_card", lambda k, _: steps.append("card"))
    monkeypatch.setattr(testbed, "_accept_at", lambda k, _: steps.append(k))
    monkeypatch.setattr(testbed, "_begin_fault", lambda fault: steps.append(fault.kind))
    testbed.open()
    assert steps[:6] == ["card", "card", "card", "partition", 1, "crash"]
    assert sorted(steps[6:]) == [0, 2]
    assert sorted(at for at, _ in testbed._iter_steps()) == [1, 5]
