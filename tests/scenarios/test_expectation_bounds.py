"""Tests that bounds which cannot be violated are refused, and that all others are accepted."""

import math

import pytest

from chinwag import Scenario, __version__
from scenarios.scenario import ScenarioError

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

POINTS = {"measure": "worst", "minus": "pooled", "at_least": -2}
RIDGE = {"data": {"source": "diabetes"}, "protocol": {"model": "ridge"}}
FORECAST = {"data": {"source": "synthetic", "partition": "logs"}, "protocol": {"model": "forecast"}}
BOTH_METRICS = {"data": {"source": "synthetic"}, "protocol": {"model": ["lda", "ridge"]}}
OWN_MODEL = {"build": "own.py:build", "train": "own.py:train"}


def define(finding, release=__version__, **tables):
    return Scenario(release=release, seeds=[1], finding=[{"says": "Close"} | finding], **tables)


@pytest.mark.parametrize(
    ("finding", "tables", "unit"),
    [
        (POINTS, {}, "fractions"),
        (POINTS | {"at_least": -1}, {}, "fractions"),
        (POINTS | {"at_most": 2, "at_s": 5}, {}, "fractions"),
        (POINTS | {"when": {"protocol.model": "lda"}}, BOTH_METRICS, "fractions"),
        (POINTS, {"model": OWN_MODEL}, "fractions"),
        ({"measure": "mean", "at_most": 60}, {}, "fractions"),
        ({"measure": "mean", "at_least": 0}, {}, "fractions"),
        ({"measure": "mean", "minus": "worst", "at_least": -0.02}, {}, "fractions"),
        ({"measure": "worst", "minus": "median", "at_most": 0.02}, RIDGE, "R²"),
        ({"measure": "mean", "at_most": 1}, RIDGE, "R²"),
        ({"measure": "mean", "at_least": -math.inf}, RIDGE, "R²"),
        ({"measure": "mean", "at_most": 20}, FORECAST, "Skill"),
        ({"measure": "devices", "at_most": 50}, RIDGE, "Shares"),
        ({"measure": "kilobytes", "at_least": 0}, {}, "kilobytes per peer"),
    ],
)
def test_bounds_that_cannot_be_violated_are_refused_with_the_unit(finding, tables, unit):
    with pytest.raises(ScenarioError, match=f"Close.*cannot be violated.*{unit}"):
        define(finding, **tables)


@pytest.mark.parametrize(
    ("finding", "tables"),
    [
        (POINTS | {"at_least": -0.99}, {}),
        (POINTS, RIDGE),
        (POINTS, FORECAST),
        (POINTS, BOTH_METRICS),
        (POINTS, {"model": OWN_MODEL | {"task": "regression"}}),
        (POINTS, {"model": OWN_MODEL | {"score": "own.py:score"}}),
        ({"measure": "mean", "at_most": 60}, {"model": OWN_MODEL | {"score": "own.py:score"}}),
        ({"measure": "mean", "at_least": -2}, RIDGE),
        ({"measure": "mean", "minus": "pooled", "at_most": 2}, RIDGE),
        ({"measure": "mean", "minus": "median", "at_least": 0}, {}),
        ({"measure": "mean", "at_least": 0.9, "at_most": 1}, {}),
        ({"measure": "mean", "at_least": 0, "at_most": 0.5}, {}),
        ({"measure": "devices", "at_least": 1}, {}),
        ({"measure": "mean", "at_least": 0, "after_exchanges": 10}, {}),
        ({"measure": "mean", "at_least": 0, "peers": "present"}, {}),
        ({"measure": "spread", "at_most": 5}, {}),
        ({"measure": "exchanges", "at_most": 0}, {}),
    ],
)
def test_bounds_that_some_cell_can_violate_are_accepted(finding, tables):
    assert "Close" in define(finding, **tables).text


def test_file_of_an_earlier_release_loads_with_a_warning(tmp_path):
    tables = {"data": {"source": "iris"}, "peers": {"count": 3}, "stop": {"seconds": 2}}
    with pytest.warns(UserWarning, match="cannot be violated"):
        scenario = define(POINTS, "0.12.0", baselines=["pooled"], **tables)
    run = scenario.run(tmp_path)
    run.assert_passed()
    assert run.results.cells[0].findings == {"Close": "holds"}
