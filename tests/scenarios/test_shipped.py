"""Tests for the runner of built-in scenarios. `make scenarios` runs the scenarios themselves."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from scenarios import scenario, shipped

TINY = """
[data]
source = "synthetic"
rows = 400
[peers]
count = 2
[stop]
seconds = 1
[scenario]
seeds = [1]
[[finding]]
says = "So it is."
measure = "mean"
at_least = {least}
when = {{ "peers.count" = 2 }}
"""


@pytest.mark.slow
def test_passing_scenario_prints_one_line(tmp_path: Path) -> None:
    (tmp_path / "tiny.toml").write_text(TINY.format(least=0.0))
    output: list[str] = []
    assert shipped.run_all([str(tmp_path / "tiny.toml")], tmp_path / "out", output.append) == []
    [line] = output
    assert line.startswith("holds")
    assert "1 runs  1 of 1 expectations, 5 of 5 invariants" in line


@pytest.mark.slow
def test_failed_expectation_is_reported(tmp_path: Path) -> None:
    (tmp_path / "tiny.toml").write_text(TINY.format(least=2.0))
    output: list[str] = []
    assert shipped.run_all([str(tmp_path / "tiny.toml")], tmp_path / "out", output.append) == [
        str(tmp_path / "tiny.toml")
    ]
    assert output[0].startswith("FAILED")
    assert "0 of 1 expectations" in output[0]
    assert "mean is" in output[1]


@pytest.mark.slow
def test_invalid_scenario_fails(tmp_path: Path) -> None:
    (tmp_path / "broken.toml").write_text("[datta]\n")
    output: list[str] = []
    assert shipped.run_all([str(tmp_path / "broken.toml")], tmp_path / "out", output.append) == [
        str(tmp_path / "broken.toml")
    ]
    assert output[0].endswith("no results")
    assert "Did you mean 'data'?" in output[1]


@pytest.mark.slow
def test_unevaluated_expectation_fails(tmp_path: Path) -> None:
    swept = (
        TINY.format(least=0.0) + '[[finding]]\nsays = "Never."\nmeasure = "mean"\nat_least = 0\n'
    )
    (tmp_path / "tiny.toml").write_text(swept)
    ran = shipped.run(str(tmp_path / "tiny.toml"), tmp_path / "out")
    assert ran.has_passed
    assert ran.found is not None
    unlooked = [msgspec.structs.replace(cell, findings={}) for cell in ran.found.cells]
    unseen = msgspec.structs.replace(ran.found, cells=tuple(unlooked))
    assert not replace(ran, found=unseen).has_passed


@pytest.mark.parametrize("name", shipped.REDUCTIONS)
def test_reduced_scenario_is_smaller_and_has_the_same_expectations(
    name: str, tmp_path: Path
) -> None:
    full = scenario.load(name)
    reduced = scenario.load(shipped.write_reduced(name, tmp_path))
    assert reduced.findings == full.findings
    largest = [
        max(cell.peers.count * (cell.upkeep.days or 1) for cell in scenario.expand_cells(each))
        for each in (reduced, full)
    ]
    assert largest[0] < largest[1]
