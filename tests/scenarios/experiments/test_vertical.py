"""Tests of scenarios that partition columns."""

import pytest

from scenarios.runner import run_cell
from scenarios.scenario import ScenarioError, expand_cells, parse

TEXT = '[data]\nsource = "diabetes"\npartition = "vertical"\n[peers]\ncount = 2\n[protocol]\nmodel = "ridge"\n'


@pytest.mark.slow
def test_result_is_reproducible_although_keys_are_random():
    [cell] = expand_cells(parse(TEXT, "columns"))
    result, _ = run_cell(cell, 1)
    assert result == run_cell(cell, 1)[0]
    assert result.score == pytest.approx(result.baselines["pooled"], abs=0.05)


@pytest.mark.parametrize(
    "text", [TEXT.replace("count = 2", "count = 5"), TEXT + "[network]\nlatency_ms = 50\n"]
)
def test_unsupported_settings_are_refused(text):
    with pytest.raises(ScenarioError, match="A vertical partition"):
        run_cell(expand_cells(parse(text, "columns"))[0], 1)
