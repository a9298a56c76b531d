"""Tests for the messages, clocks, faults and baselines of the user's own algorithms."""

import random

import numpy as np
import pytest

from chinwag import Peer, Scenario
from scenarios.algorithms import links
from scenarios.scenario import ScenarioError

PAIR = {"count": 2}


def create_logger(arrivals):
    """Return an algorithm in which peer 0 sends 1,000 bytes to peer 1 in every round."""

    class Logger(Peer):
        def step(self):
            if self.number == 0:
                self.send(1, sent_s=self.time_s, padding=np.zeros(976, np.uint8))

        def receive(self, message):
            arrivals.append((float(message["sent_s"]), self.time_s))

    return Logger


def test_size_determines_bytes_and_transfer_time(run_quadratic):
    arrivals = []
    run = run_quadratic(
        {"peer": create_logger(arrivals)},
        peers=PAIR,
        network={"bytes_per_s": 4000, "latency_ms": 50, "latency_spread": 0},
        stop={"seconds": 10},
    )
    # The tenth message has not left when the run ends.
    assert run.collect("bytes_sent").tolist() == [9_000, 0]
    assert np.diff(arrivals) == pytest.approx(0.3)


@pytest.mark.parametrize(
    ("limits", "delays_s"),
    [
        ({"bytes_per_s": 4000}, [0.25, 0.25, 0.25]),
        ({"uplink_bytes_per_s": 4000}, [0.25, 0.5, 0.75]),
        ({"uplink_bytes_per_s": 4000, "bytes_per_s": 8000}, [0.25, 0.5, 0.75]),
        ({"uplink_bytes_per_s": 4000, "bytes_per_s": 2000}, [0.5, 0.75, 1.0]),
    ],
)
def test_links_share_the_uplink(limits, delays_s, run_quadratic):
    arrivals = []

    class Broadcast(Peer):
        def step(self):
            if self.number == 0 and self.round == 1:
                self.send(self.neighbours, sent_s=self.time_s, padding=np.zeros(976, np.uint8))

        def receive(self, message):
            arrivals.append(self.time_s - float(message["sent_s"]))

    network = {"latency_ms": 0, **limits}
    run_quadratic({"peer": Broadcast}, peers={"count": 4}, network=network, stop={"seconds": 3})
    assert arrivals == pytest.approx(delays_s, abs=1e-3)


@pytest.mark.parametrize("n_partners", [1, 4])
def test_round_of_a_merge_rule_takes_one_upload_per_partner(n_partners, run_quadratic):
    def choose(peer, neighbours):
        return [(peer + hop) % 8 for hop in range(1, n_partners + 1)]

    run = run_quadratic(
        {"partners": choose, "rounds": 10},
        size=246,  # A model has 998 bytes.
        peers={"count": 8},
        network={"uplink_bytes_per_s": 998, "latency_ms": 1},
    )
    assert run.outcome.seconds == pytest.approx(10 * (1 + n_partners), rel=0.02)


@pytest.mark.parametrize(("kind", "n_received"), [("partition", 20), ("stop", 15), ("crash", 15)])
def test_partition_delays_messages_and_absence_loses_them(kind, n_received, run_quadratic):
    arrivals = []
    run_quadratic(
        {"peer": create_logger(arrivals)},
        peers=PAIR,
        network={"latency_ms": 0},
        fault=[{"kind": kind, "peers": [1], "at_s": 5, "until_s": 10}],
        stop={"seconds": 20},
    )
    assert len(arrivals) == n_received
    assert arrivals == sorted(arrivals)
    assert not any(5 < arrival < 10 for _, arrival in arrivals)


def test_synchronous_round_delivers_exactly_its_own_messages(run_quadratic):
    heard = []

    class Broadcast(Peer):
        def step(self):
            self.send(self.neighbours, value=self.round)

        def merge(self, messages):
            expected = [(sender, self.round) for sender in self.in_neighbours]
            heard.append([(each.sender, each["value"]) for each in messages] == expected)

    run_quadratic(
        {"peer": Broadcast, "rounds": 5, "train_s": 0.05},
        peers={"topology": {"directed": [(0, 1), (1, 2), (2, 3), (0, 3)]}, "slow": 0.25},
        network={"latency_ms": 100, "latency_across": 1.0},
    )
    assert heard == [True] * 20


@pytest.mark.parametrize(("kind", "n_rounds"), [("crash", 19), ("clog", 14)])
def test_neighbours_wait_only_once_for_a_silent_peer(kind, n_rounds, run_quadratic):
    run = run_quadratic(
        {"merge": lambda own, received: own.weights, "deadline_s": 5},
        peers={"count": 3},
        fault=[{"kind": kind, "peers": [2], "at_s": 2.5}],
        stop={"seconds": 20},
    )
    assert run.collect("exchanges").tolist()[:2] == [n_rounds, n_rounds]


def test_hub_may_have_any_number_of_neighbours(run_quadratic):
    star = [(0, leaf) for leaf in range(1, 200)]
    run = run_quadratic(
        {"partners": lambda peer, neighbours: neighbours, "rounds": 1},
        is_averaging=True,
        peers={"topology": star},
    )
    np.testing.assert_allclose(run.weights[0], run.targets.mean(axis=0), atol=1e-5)


def test_peer_sets_its_own_clock(run_quadratic):
    class Paced(Peer):
        def start(self):
            self.period_s = 1 + self.number

        def step(self):
            pass

    run = run_quadratic({"peer": Paced}, peers=PAIR, stop={"seconds": 20})
    assert run.collect("exchanges").tolist() == [20, 10]


@pytest.mark.parametrize(
    ("members", "message"),
    [
        (
            {"step": lambda self: self.send(4, x=1)},
            "round 1 at line .* peer . has no edge to peer 4",
        ),
        ({"step": lambda self: self.send(self.neighbours, x="a")}, "x must be a number"),
        ({"step": lambda self: setattr(self, "weights", [1])}, r"shape \(20,\), not \(1,\)"),
        ({"step": lambda self: setattr(self, "period_s", 0)}, "at least 0.001"),
        ({"step": lambda self: None, "__init__": lambda self: None}, "start instead of __init__"),
        ({"step": lambda self: None, "start": lambda self, rate: None}, "argument: 'rate'"),
        ({}, "must define step"),
        ({"step": lambda self: self.send(self.list_neighbours(-1)[:0])}, "no peer -1"),
        ({"step": lambda self: self.send(self.list_neighbours(4)[:0])}, "no peer 4"),
        ({"step": lambda self: self.train(self.weights)}, "step must return None"),
        ({"step": lambda self: None, "merge": lambda self, _: self.weights}, "merge must return"),
    ],
)
def test_mistake_is_explained(members, message, run_quadratic):
    with pytest.raises(ScenarioError, match=message):
        run_quadratic({"peer": type("Mistaken", (Peer,), members)}, peers={"count": 4})


@pytest.mark.parametrize("role", ["partners", "merge"])
def test_only_peer_can_select_chinwags_gossip(role, run_quadratic):
    with pytest.raises(ScenarioError, match="does not name a function"):
        run_quadratic({role: "chinwag", "rounds": 1})


@pytest.mark.parametrize("draw", [random.random, np.random.random])
def test_scoring_does_not_reset_the_global_generators(draw, run_quadratic):
    draws = []

    class Drawing(Peer):
        def step(self):
            draws.append(draw())

    run_quadratic({"peer": Drawing}, peers=PAIR, stop={"seconds": 5, "sample_every_s": 1})
    assert len(set(draws)) == 10


def test_divergence_in_start_stops_only_the_peer(run_quadratic):
    class Eager(Peer):
        def start(self):
            self.weights = self.train(self.weights)

        def step(self):
            pass

    run = run_quadratic({"peer": Eager}, rate=1e30, peers=PAIR)
    assert "diverged" in run.outcome.verdicts["custom finite"]


def test_peer_below_min_rows_does_not_train_on_receiving(run_quadratic):
    class Walk(Peer):
        def step(self):
            self.send(self.neighbours, weights=self.weights)

        def receive(self, message):
            self.weights = self.train(message["weights"])

    run = run_quadratic(
        {"peer": Walk},
        peers={"count": 3},
        protocol={"min_rows": 100},
        fault=[{"kind": "rows_change", "peers": [1], "at_s": 0, "value": 0.1}],
        stop={"seconds": 5},
    )
    assert set(run.calls) == {0, 2}


def test_function_is_not_taken_for_a_class(run_quadratic):
    with pytest.raises(ScenarioError, match=r"subclass of chinwag\.Peer"):
        run_quadratic({"peer": lambda self: None})


def test_flood_of_messages_is_stopped(run_quadratic, monkeypatch):
    class Flood(Peer):
        def step(self):
            self.send(self.neighbours)

        def receive(self, message):
            self.step()

    monkeypatch.setattr(links, "MAX_PENDING_MESSAGES", 1000)
    with pytest.raises(ScenarioError, match="1,000 messages are in transit"):
        run_quadratic({"peer": Flood})


def test_directed_graph_needs_an_algorithm():
    with pytest.raises(ScenarioError, match="directed graph needs"):
        Scenario(peers={"topology": {"directed": [(0, 1), (1, 0)]}})


def test_baselines_train_longer_beside_an_algorithm_with_its_own_optimizer(tmp_path):
    def train(model, X, y):
        model["x"] += 0.05 * (1.0 - model["x"])

    class Hasty(Peer):
        def step(self):
            self.weights += 10 * (self.train(self.weights) - self.weights)

    model = {
        "build": lambda: {"x": np.zeros(1)},
        "train": train,
        "score": lambda m, X, y: m["x"][0],
    }
    scenario = Scenario(
        seeds=[1],
        data={"source": "iris"},
        peers=PAIR,
        model=model,
        algorithm={"peer": Hasty, "rounds": 5},
    )
    run = scenario.run(tmp_path / "run")
    [cell] = run.results.cells
    assert cell.score == pytest.approx(1 - 0.5**5)
    assert cell.baselines == pytest.approx({"alone": 1 - 0.95**40, "pooled": 1.0}, abs=1e-3)
    [note] = run.records()[0]["notes"]
    assert note.startswith("FedAvg is left out")
    assert note in repr(run)
    assert note in (tmp_path / "run" / "report.html").read_text("utf-8")
