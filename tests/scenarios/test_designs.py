"""Tests for listed cells, partition functions, unequal peers and progress within a cell."""

import numpy as np
import pytest

from chinwag import Peer, Run, Scenario
from peer.terminal.output import CommandOutput, GlobalOptions
from scenarios import runner
from scenarios.baselines.baseline_cache import open_cache
from scenarios.bundled.algorithms import d_psgd, epidemic_learning, softmax_model
from scenarios.reporting.progress import Progress
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse

pytestmark = pytest.mark.slow_file

MODEL = {"build": softmax_model.build, "train": softmax_model.train, "score": softmax_model.score}
SMALL = {"seeds": [1], "baselines": [], "data": {"source": "iris"}, "peers": {"count": 4}}


def list_cells(**tables):
    return expand_cells(Scenario(**SMALL | tables)._scenario)


@pytest.mark.filterwarnings("error::UserWarning")
def test_listed_cells_inherit_replace_and_sweep_settings(tmp_path):
    cells = [
        {
            "name": "D-PSGD",
            "algorithm": {"peer": d_psgd.DPSGD},
            "peers": {"topology": [(0, 1), (1, 2), (2, 3)]},
        },
        {
            "name": "Epidemic",
            "algorithm": {"peer": epidemic_learning.EpidemicLearning},
            "parameters": {"learning_rate": 0.5, "fanout": [1, 2]},
        },
    ]
    finding = {"says": "Sparse.", "measure": "kilobytes", "at_most": 0.3}
    run = Scenario(
        model=MODEL,
        algorithm={"rounds": 3},
        parameters={"learning_rate": 0.1},
        cell=cells,
        finding=[finding | {"when": {"parameters.fanout": 1}}],
        **SMALL,
    ).run(tmp_path)
    results = Run.load(tmp_path).results.cells
    assert [each.label for each in results] == ["D-PSGD", "Epidemic fanout=1", "Epidemic fanout=2"]
    assert [len(each.findings) for each in results] == [0, 1, 0]
    last = run.to_frame().groupby("cell", sort=False).last()
    assert last["parameters.learning_rate"].tolist() == [0.1, 0.5, 0.5]
    assert last["parameters.fanout"].fillna(0).tolist() == [0, 1, 2]
    assert (last.bytes_sent / last.bytes_sent.iloc[0]).tolist() == [1, 1, 2]


def test_unnamed_cells_are_named_by_their_settings():
    text = """
    fault = [{ kind = "stop", at_s = 1, peers = [0] }]
    cell = [{ peers.count = 3, fault1.at_s = 2 }, { network.loss = 0.1 }]
    """
    first, second = expand_cells(parse(text, "x"))
    assert (first.name, second.name) == ("peers.count=3,fault1.at_s=2", "network.loss=0.1")
    assert second.axes == {"peers.count": None, "fault1.at_s": 1, "network.loss": 0.1}


@pytest.mark.parametrize(
    "text",
    [
        "cell = 3",
        "cell = [{ name = 3 }]",
        "cell = [{ pears.count = 3 }]",
        "cell = [{ peers.cuont = 3 }]",
        "cell = [{ peers = 3 }]",
        "cell = [{ peers.count = [] }]",
        "cell = [{ scenario.target = 0.9 }]",
        'cell = [{ name = "a" }, { name = "A", peers.count = 3 }]',
        "cell = [{ peers.count = 3 }, { peers.count = 3 }]",
        'data.partition = "dirichelt"',
        "peers.speeds = [1, 0]",
        "network = { uplink_bytes_per_s = 5, uplinks_bytes_per_s = [5, 5] }",
    ],
)
def test_invalid_design_is_refused(text):
    with pytest.raises(ScenarioError):
        parse(text, "x")


def test_name_of_a_cell_is_no_path():
    assert [cell.name for cell in list_cells(cell=[{"name": "../a"}, {"name": ".."}])] == [
        "---a",
        "--",
    ]


def by_class(X, y, n_peers, rng, size):
    return [
        rng.choice(np.flatnonzero(y == peer % 3), size, replace=False) for peer in range(n_peers)
    ]


def test_partition_function_varies_with_the_seed_only(tmp_path):
    tables = {"data": {"source": "iris", "partition": by_class}, "parameters": {"size": [5, 9]}}
    cell, _ = list_cells(**tables)
    first, again, other = [[plan.rows for plan in build_world(cell, s).peers] for s in (1, 1, 2)]
    assert [set(rows.y) for rows in first] == [{0}, {1}, {2}, {0}]
    assert np.array_equal(first[0].X, again[0].X)
    assert not np.array_equal(first[0].X, other[0].X)
    settings = SMALL | tables | {"baselines": ["pooled"], "stop": {"seconds": 2}}
    for result in Scenario(**settings).run(tmp_path).results.cells:
        assert result.score == pytest.approx(result.baselines["pooled"])


@pytest.mark.parametrize(
    "returned",
    [None, [[0, 1]] * 3, [[0]] * 4, [[0, 999]] * 4, [[0, -1]] * 4, [[True, False]] * 4, [0] * 4],
)
def test_invalid_partition_is_refused(returned):
    [cell] = list_cells(data={"source": "iris", "partition": lambda X, y: returned})
    with pytest.raises(ScenarioError, match=r"\[data\] partition"):
        build_world(cell, 1)


class Flood(Peer):
    def step(self):
        self.weights = self.train(self.weights)
        self.send(self.neighbours, padding=np.zeros(186, np.uint8))


@pytest.mark.parametrize("algorithm", [Flood, "chinwag", None])
def test_no_peer_sends_more_than_its_own_uplink_carries(algorithm, tmp_path):
    rates = [100, 100, 300, 1e6]
    tables = {"model": MODEL, "algorithm": {"peer": algorithm}} if algorithm else {}
    scenario = Scenario(
        network={"uplinks_bytes_per_s": rates}, stop={"seconds": 10}, **SMALL | tables
    )
    [cell] = scenario.run(tmp_path).results.cells
    for at, peer, _, sent, _ in cell.samples:
        assert sent <= rates[peer] * at
    assert 0 < cell.peers[0].bytes_sent < cell.peers[3].bytes_sent


def test_each_peer_trains_at_its_own_speed(tmp_path):
    tables = {"model": MODEL, "algorithm": {"peer": Flood}, "stop": {"seconds": 10}}
    scenario = Scenario(**SMALL | tables | {"peers": {"count": 3, "speeds": [0.5, 1, 2]}})
    assert [peer.exchanges for peer in scenario.run(tmp_path).results.cells[0].peers] == [5, 10, 20]
    with pytest.raises(ScenarioError, match="speeds"):
        build_world(*list_cells(peers={"count": 4, "speeds": [1, 2]}), 1)


def test_progress_advances_within_a_cell(capsys):
    now = [0.0]

    class Watcher(Flood):
        def step(self):
            now[0] += 10.0
            progress.show_running_cells()

    [cell] = list_cells(model=MODEL, algorithm={"peer": Watcher}, stop={"seconds": 100})
    with open_cache() as cache:
        output = CommandOutput(GlobalOptions())
        progress = Progress(output, runner.estimate_cost(cell), lambda: now[0], cache)
        runner.run_cell(cell, 1, cache=cache)
        assert cache.read_progress() == (0, "")
    percents = [int(line.split()[0]) for line in capsys.readouterr().err.splitlines()]
    assert percents == sorted(percents)
    assert percents[0] <= 20 < 80 <= percents[-1]
