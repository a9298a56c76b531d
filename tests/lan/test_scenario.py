"""Tests that a scenario's graph, partitions and packet loss are applied to real traffic on a
virtual LAN.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from chinwag import Scenario
from scenarios.bundled.algorithms import softmax_model
from scenarios.lan import Lan
from scenarios.reporting.results import unpack_trace
from scenarios.scenario import build_world, expand_cells, parse
from scenarios.sim.invariants import GOSSIP_INVARIANTS
from scenarios.testbed.invariants import UNOBSERVABLE_VERDICTS
from scenarios.testbed.runner import run_live

FOUR = """
[data]
source = "synthetic"
partition = "dirichlet"
rows = 1200

[peers]
count = 4

[network]
loss = 0.02

[protocol]
absent = "forgotten"

[stop]
seconds = 90

[[fault]]
kind = "partition"
at_s = 0.2
until_s = 45
peers = [0, 1]
"""


@pytest.mark.timeout(300)
def test_both_sides_keep_exchanging_during_a_partition(needs: Callable[[str | None], None]) -> None:
    needs(Lan.why_not())
    world = build_world(expand_cells(parse(FOUR, "four"))[0], 1)
    found = run_live(world, 1, "lan")
    assert (
        found.verdicts
        == dict.fromkeys(("running", "foreseen", *GOSSIP_INVARIANTS), "holds")
        | UNOBSERVABLE_VERDICTS
    )
    numbers = {plan.name: number for number, plan in enumerate(world.peers)}
    met = [
        (event["at"], (event["peer"] < 2) != (numbers[event["facts"]["name"]] < 2))
        for event in found.trace
        if event["kind"] == "exchange.committed" and event["facts"]["name"] in numbers
    ]
    assert not any(is_across for at, is_across in met if 0.7 < at < 45)
    # Idle connections time out after 45 s, and failed dials are retried within 30 s.
    assert any(is_across for at, is_across in met if at > 45)
    for half in ((0, 1), (2, 3)):
        # An unanswered proposal times out after 3 s, and an interrupted transfer after 30 s.
        within = {
            event["facts"]["xid"]
            for event in found.trace
            if event["kind"] == "exchange.committed"
            and event["peer"] in half
            and numbers.get(event["facts"]["name"]) in half
            if 0.7 < event["at"] < 45
        }
        assert len(within) >= 3, f"{half} did not go on exchanging"


@pytest.mark.timeout(300)
@pytest.mark.parametrize("kind", ["partition", "cut", "crash", "leave"])
def test_no_exchange_crosses_a_fault_at_the_start(
    needs: Callable[[str | None], None], kind: str
) -> None:
    needs(Lan.why_not())
    text = f"""
    data = {{ source = "iris" }}
    peers = {{ count = 3 }}
    stop = {{ seconds = 5 }}
    fault = [{{ kind = "{kind}", at_s = 0, peers = [0] }}]
    """
    found = run_live(build_world(expand_cells(parse(text, "three"))[0], 1), 1, "lan")
    exchanging = {event["peer"] for event in found.trace if event["kind"] == "exchange.committed"}
    assert exchanging == {1, 2}
    assert found.violations == ()


@pytest.mark.timeout(300)
@pytest.mark.parametrize("has_own_model", [True, False])
def test_open_task_connects_only_the_edges_of_its_graph(needs, has_own_model, tmp_path):
    needs(Lan.why_not())
    path = [(0, 1), (1, 2), (2, 3)]
    tables = {"stop": {"seconds": 200, "exchanges": 30}}
    if has_own_model:
        model = {name: getattr(softmax_model, name) for name in ("build", "train", "score")}
        tables = {"model": model, "algorithm": {"rounds": 10}, "stop": {"seconds": 200}}
    run = Scenario(
        seeds=[1], baselines=[], data={"source": "wine"}, peers={"topology": path}, **tables
    ).run(tmp_path, on="lan")
    run.assert_passed()
    assert list_connections(tmp_path) == set(path)
    assert min(run.results.cells[0].scores) > 0.85


@pytest.mark.timeout(300)
def test_secure_task_is_forwarded_along_the_edges(needs, tmp_path):
    needs(Lan.why_not())
    run = Scenario(
        seeds=[1],
        data={"source": "wine"},
        peers={"topology": [(0, 1), (1, 2)]},
        protocol={"privacy": "sums"},
        stop={"seconds": 200, "exchanges": 1, "sample_every_s": 3},
    ).run(tmp_path, on="lan")
    run.assert_passed()
    assert list_connections(tmp_path) == {(0, 1), (0, 2), (1, 2)}


def list_connections(folder):
    """Return the pairs of daemons that were ever connected, directly or through another."""
    events = unpack_trace((folder / "cells/all/1/trace.msgpack").read_bytes())
    pairs = set()
    for event in events:
        if event["kind"] == "peer.connected":
            other = int(event["facts"]["name"].removeprefix("peer-"))
            pairs.add((min(event["peer"], other), max(event["peer"], other)))
    return pairs
