"""Check that gossip-exact.tsv matches the recorded measurements, and that those are current."""

import json
from pathlib import Path

import pytest

from benchmarks.learning.__main__ import RESULTS, main
from benchmarks.learning.exact import SETTINGS, Setting, measure

TABLE = Path(__file__).parents[2] / "benchmarks" / "results" / "gossip-exact.tsv"


def test_results_table_is_up_to_date(capsys):
    assert main(["show"]) == 0
    assert capsys.readouterr().out == TABLE.read_text("utf-8")


@pytest.mark.slow
def test_recorded_figures_can_be_reproduced():
    setting = Setting("ridge", "diabetes")
    lines = RESULTS.read_text().splitlines()
    record = json.loads(lines[SETTINGS.index(setting)])
    for name, value in measure(setting).items():
        assert value == pytest.approx(record[name], rel=1e-3), name
