"""The setting `baselines`, and the baselines that the cells of a sweep share."""

from collections import Counter

import pytest

from chinwag import Peer, Scenario
from peer.terminal.output import CommandOutput, GlobalOptions
from scenarios import runner
from scenarios.baselines.baseline_cache import WHOLE_RUN, open_cache
from scenarios.bundled.algorithms import softmax_model
from scenarios.reporting.progress import Progress
from scenarios.scenario import ScenarioError, expand_cells

pytestmark = pytest.mark.slow_file


def merge(own, received, share=0.5):
    return (1 - share) * own.weights + share * received[0].weights


def define(calls, **tables):
    def train(model, X, y, rng, learning_rate=0.5):
        calls[len(y)] += 1
        softmax_model.train(model, X, y, rng, learning_rate)

    defaults = {
        "seeds": [1],
        "data": {"source": "iris"},
        "peers": {"count": 2},
        "model": {"build": softmax_model.build, "train": train, "score": softmax_model.score},
        "algorithm": {"merge": merge, "rounds": 4},
    }
    return Scenario(**defaults | tables)


@pytest.mark.parametrize("selected", [[], ["alone"], ["fedavg"], ["pooled", "fedavg"]])
def test_selected_baselines_equal_those_of_the_default(selected, tmp_path):
    [default] = define(Counter()).run(tmp_path / "default").results.cells
    calls = Counter()
    run = define(calls, baselines=selected).run(tmp_path / "selected")
    [cell] = run.results.cells
    assert cell.baselines == {name: default.baselines[name] for name in selected}
    assert cell.samples == default.samples
    assert calls[56] == 8 * (1 + len({"alone", "fedavg"} & {*selected}))
    assert (112 in calls) == ("pooled" in selected)
    assert (cell.peers[0].alone is None) == ("alone" not in selected)
    assert "gossip" in repr(run)


@pytest.mark.slow
@pytest.mark.parametrize("model", ["lda", "logistic"])
def test_built_in_model_reports_a_selected_baseline_that_it_lacks(model, tmp_path):
    scenario = Scenario(
        seeds=[1],
        baselines=["fedavg", "best"],
        data={"source": "iris"},
        peers={"count": 2},
        protocol={"model": model},
        stop={"seconds": 2},
    )
    [cell] = scenario.run(tmp_path).results.cells
    assert list(cell.baselines) == ["fedavg"]
    assert "no best" in cell.notes[0]


def test_sweep_computes_equal_baselines_once_and_others_separately(tmp_path):
    calls = Counter()
    parameters = {"share": [0.2, 0.5, 0.8], "learning_rate": [0.05, 0.5]}
    scenario = define(calls, baselines=["alone", "fedavg"], parameters=parameters)
    results = scenario.run(tmp_path).results.cells
    assert calls[56] == 8 * (6 + 2 + 2)
    for cell, result in zip(expand_cells(scenario._scenario), results, strict=True):
        unshared, _ = runner.run_cell(cell, 1)
        assert (unshared.baselines, unshared.courses) == (result.baselines, result.courses)
    assert results[0].baselines != results[1].baselines


@pytest.mark.parametrize(
    "tables",
    [
        {"baselines": ["central"]},
        {"baselines": [], "finding": [{"says": "Close.", "measure": "agreeing", "at_least": 1}]},
    ],
)
def test_unusable_selection_is_refused(tables):
    with pytest.raises(ScenarioError, match="baselines"):
        Scenario(**tables)


def test_progress_names_a_running_baseline_and_suggests_the_setting(capsys):
    now = [0.0]
    with open_cache() as cache:
        progress = Progress(CommandOutput(GlobalOptions()), 1.0, lambda: now[0], cache)
        now[0] += 10.0
        with cache.measure(WHOLE_RUN):
            cache.compute("pooled", (), progress.show_baselines, None)
        progress.advise_on_baselines()
        assert capsys.readouterr().err.splitlines() == ["  0 %  baseline: pooled"]
        for path in cache.folder.glob("*.seconds"):
            path.write_text("40" if path.name.startswith(WHOLE_RUN) else "30")
        progress.advise_on_baselines()
    assert "75 %" in capsys.readouterr().err


class Unsynchronized(Peer):
    def step(self):
        self.weights = self.train(self.weights)


def test_deadline_of_a_peer_without_merge_is_reported(tmp_path):
    algorithm = {"peer": Unsynchronized, "rounds": 2, "deadline_s": 3}
    scenario = define(Counter(), baselines=[], algorithm=algorithm, peers={"count": 2, "slow": 0.5})
    with pytest.warns(UserWarning, match="without merge"):
        scenario.run(tmp_path)
