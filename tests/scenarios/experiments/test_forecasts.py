"""Tests of scenarios in which each peer holds a log of readings."""

import numpy as np
import pandas as pd
import pytest

from peer.learning.forecasting.outlook import compute_outlook
from peer.learning.models.forecast import fit_pooled, to_series
from scenarios.experiments.forecasts import load_logs, score_baselines
from scenarios.runner import run_cell
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse
from scenarios.settings import Data, Protocol
from scenarios.sources.synthetic_readings import generate_load

FORECAST = '[protocol]\nmodel = "forecast"\nhorizon = 6\n[stop]\nseconds = 10\n'


def make_cell(text, folder="."):
    [cell] = expand_cells(parse(text, "logs", str(folder)))
    return cell


@pytest.mark.slow
def test_peers_with_csv_logs_reach_the_pooled_skill(tmp_path):
    for seed in range(3):
        loads = generate_load(400, np.random.default_rng(seed))
        log = pd.DataFrame(
            {"time": pd.date_range("2026-01-01", periods=400, freq="h"), "kwh": loads}
        )
        log.to_csv(tmp_path / f"meter{seed}.csv", index=False)
    result, _ = run_cell(
        make_cell(
            f'[data]\nsource = "meter*.csv"\ntarget = "kwh"\npartition = "logs"\n{FORECAST}',
            tmp_path,
        ),
        1,
    )
    assert (result.metric, result.violations) == ("skill", ())
    assert np.mean([peer.score for peer in result.peers]) == pytest.approx(
        result.baselines["pooled"], abs=1e-4
    )
    assert result.baselines["pooled"] > 0.1


def test_mixture_is_scored_as_a_device_serves_it():
    protocol = Protocol(model="forecast", horizon=6, mixture=True)
    dataset = load_logs(
        Data(source="synthetic", partition="logs"), protocol, ".", 1, 0.0, np.random.default_rng(0)
    )
    task = dataset.task
    model = fit_pooled(task, dataset.batches).fleet_model
    errors = compute_outlook(
        to_series(task, dataset.site_tests[0]), task.forecast, model, np.array([1])
    ).scores.errors
    skill = 1 - errors["mixture"] / min(errors["last_value"], errors["previous_cycle"])
    assert score_baselines(dataset)[0]["pooled"] == pytest.approx(skill)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (FORECAST, "require each other"),
        ('[data]\npartition = "logs"\n', "require each other"),
        (
            f'[data]\nsource = "synthetic"\npartition = "logs"\ntest = 0.5\n{FORECAST}',
            "A forecast takes no",
        ),
        (f'[data]\npartition = "logs"\n{FORECAST}', "one CSV file per peer"),
        ("[protocol]\nhorizon = 6\n", "lda has no horizon"),
        ("[protocol]\nmixture = true\n", "lda has no mixture"),
    ],
)
def test_settings_that_do_not_suit_logs_are_refused(text, message):
    with pytest.raises(ScenarioError, match=message):
        build_world(make_cell(text), 1)
