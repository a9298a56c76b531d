"""Check the tutorial's algorithms against direct computations, and scenarios with PyTorch models
and NetworkX graphs.
"""

import runpy
from pathlib import Path

import networkx as nx
import numpy as np
import pytest
import torch
from torch import nn

from chinwag import Scenario
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse

SCRIPT = Path(__file__).parents[2] / "examples/compare_algorithms.py"
TUTORIAL = runpy.run_path(str(SCRIPT))


def take_numpy_step(weights, X, y, rate):
    """Take one SGD step of the tutorial's network. The tensors are in the order of their names."""
    bias1, coef1, bias2, coef2 = np.split(weights, np.cumsum([32, 32 * 64, 10]))
    hidden = np.maximum(X @ coef1.reshape(32, 64).T + bias1, 0)
    odds = np.exp(hidden @ coef2.reshape(10, 32).T + bias2)
    error = (odds / odds.sum(axis=1, keepdims=True) - np.eye(10)[y]) / len(y)
    hidden_error = error @ coef2.reshape(10, 32) * (hidden > 0)
    gradient = [hidden_error.sum(axis=0), hidden_error.T @ X, error.sum(axis=0), error.T @ hidden]
    return weights - rate * np.concatenate([part.ravel() for part in gradient])


@pytest.mark.parametrize(("topology", "offsets"), [("ring", [1]), ("exponential", [1, 2, 4, 8])])
def test_dpsgd_equals_numpy_with_the_mixing_matrix(topology, offsets, tmp_path):
    batches = {}
    initial = {}
    final = {}

    def train(model, X, y, peer, round):
        with torch.random.fork_rng():
            batches.setdefault(
                (peer, round),
                [(X[batch].numpy(), y[batch].numpy()) for batch in torch.randint(len(y), (3, 16))],
            )
        TUTORIAL["train"](model, X, y, 0.2, 3)

    class Recorder(TUTORIAL["DPSGD"]):
        def start(self):
            initial[self.number] = self.weights.copy()

        def merge(self, messages):
            super().merge(messages)
            final[self.number] = self.weights

    Scenario(
        seeds=[0],
        baselines=[],
        data={"partition": "dirichlet"},
        peers={"count": 16, "topology": topology},
        model={"build": TUTORIAL["build"], "train": train},
        algorithm={"peer": Recorder, "rounds": 10},
    ).run(tmp_path)

    mixing = nx.to_numpy_array(nx.circulant_graph(16, offsets)) + np.eye(16)
    mixing /= mixing.sum(axis=1, keepdims=True)
    weights = np.array([initial[peer] for peer in range(16)], float)
    for round in range(1, 11):
        for peer in range(16):
            for X, y in batches[peer, round]:
                weights[peer] = take_numpy_step(weights[peer], X, y, 0.2)
        weights = mixing @ weights
    error = np.abs(weights - [final[peer] for peer in range(16)]).max()
    print(f"largest difference: {error:.1e}")
    assert error < 1e-5


def test_tutorial_ends_in_a_plot(tmp_path, monkeypatch):
    text = SCRIPT.read_text()
    assert len(text.splitlines()) <= 60
    monkeypatch.chdir(tmp_path)
    Path("short.py").write_text(
        text.replace("range(3)", "range(2)").replace('"seconds": 40', '"seconds": 4')
    )
    run = runpy.run_path("short.py", run_name="__main__")["run"]
    ring, exponential, epidemic = [record["bytes_sent"]["mean"] for record in run.records()]
    assert (epidemic, exponential) == (ring, 3.5 * ring)
    assert "Epidemic Learning" in (run.folder / "figures/all-score-over-bytes.svg").read_text()


def test_module_with_dropout_and_buffers_is_reproducible(tmp_path):
    def build(n_features, n_classes):
        return nn.Sequential(
            nn.Linear(n_features, 8), nn.BatchNorm1d(8), nn.Dropout(0.2), nn.Linear(8, n_classes)
        )

    scenario = Scenario(
        seeds=[1],
        data={"source": "wine"},
        peers={"topology": nx.grid_2d_graph(2, 3)},
        model={"build": build, "train": TUTORIAL["train"]},
        algorithm={"rounds": 6},
        parameters={"learning_rate": 0.2, "local_steps": 3},
    )
    first = scenario.run(tmp_path / "first").results
    assert first == scenario.run(tmp_path / "second").results
    assert first.cells[0].score > 0.85


def test_networkx_graphs_are_converted_or_refused(tmp_path):
    graph = nx.barabasi_albert_graph(12, 2, seed=1)
    nx.write_edgelist(graph, tmp_path / "graph.txt")
    scenario = Scenario(peers={"topology": [graph, graph.edges, tmp_path / "graph.txt"]})
    for cell in expand_cells(parse(scenario.text, "graphs")):
        assert build_world(cell, 1).weather.topology == tuple(sorted(graph.edges))
    with pytest.warns(UserWarning, match="edge weights"):
        Scenario(peers={"topology": nx.karate_club_graph()})
    with pytest.raises(ScenarioError, match="directed graph needs"):
        Scenario(peers={"topology": nx.DiGraph(graph)})
    cycle = nx.cycle_graph(3, nx.DiGraph)
    scenario = Scenario(
        peers={"topology": cycle}, protocol={"model": "logistic"}, algorithm={"merge": "a.py:mix"}
    )
    [cell] = expand_cells(parse(scenario.text, "cycle"))
    assert build_world(cell, 1).weather.topology == ((0, 1), (1, 2), (2, 0))
    graph.add_node(12)
    with pytest.raises(ScenarioError, match="node 12 has no edge"):
        Scenario(peers={"topology": graph})
