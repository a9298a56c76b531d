"""Check the scenario reference and tutorial against the declared settings."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest

from scenarios.scenario import build_world, expand_cells, parse
from scenarios.settings import TABLES

TEXT = (Path(__file__).parents[2] / "docs/reference/scenarios.md").read_text("utf-8")
TUTORIAL = (Path(__file__).parents[2] / "docs/tutorials/first-simulation.md").read_text("utf-8")


@pytest.mark.parametrize("table", TABLES)
def test_reference_lists_every_setting_and_default(table: str) -> None:
    rows = [line for line in TEXT.splitlines() if line.startswith("|")]
    for field in msgspec.structs.fields(TABLES[table]):
        default = (
            "–"
            if field.default is None
            else f"{field.default:g}"
            if isinstance(field.default, float)
            else str(field.default)
        )
        descriptions = [
            meta.description
            for meta in getattr(field.type, "__metadata__", ())
            if isinstance(meta, msgspec.Meta)
        ]
        descriptions += [getattr(getattr(field.type, "__origin__", None), "description", None)]
        description = next(found for found in descriptions if found)
        assert any(f"| `{field.name}` | {default} | {description}" in row for row in rows), (
            f"[{table}] {field.name}"
        )


def test_tutorial_example_has_twenty_runs() -> None:
    [example] = re.findall(r"```toml\n(.*?)```", TUTORIAL, re.DOTALL)
    scenario = parse(example, "skew")
    assert len(expand_cells(scenario)) * len(scenario.seeds) == 20


@pytest.mark.slow
def test_churn_example_loads_its_trace(tmp_path: Path) -> None:
    [settings] = re.findall(r"```toml\n(\[churn.*?)```", TEXT, re.DOTALL)
    [trace] = re.findall(r"```csv\n(.*?)```", TEXT, re.DOTALL)
    (tmp_path / "on-and-off.csv").write_text(trace)
    [cell] = expand_cells(
        parse(f"[peers]\ncount = 4\n[stop]\nseconds = 120\n{settings}", "x", str(tmp_path))
    )
    off = [(*fault.peers, fault.at, fault.until) for fault in build_world(cell, 1).faults]
    assert sorted(off) == [(1, 40.0, 80.0), (2, 0.0, 15.5), (3, 0.0, None)]


def test_algorithm_tutorial_shows_the_example_script() -> None:
    root = Path(__file__).parents[2]
    assert (root / "examples/compare_algorithms.py").read_text("utf-8") in (
        root / "docs/tutorials/compare-algorithms.md"
    ).read_text("utf-8")


@pytest.mark.parametrize("name", ["cnn_on_graphs.py", "cnn_on_graphs.toml"])
def test_daemon_tutorial_shows_its_files(name: str) -> None:
    root = Path(__file__).parents[2]
    tutorial = (root / "docs/tutorials/real-daemons.md").read_text("utf-8")
    assert (root / "examples" / name).read_text("utf-8") in tutorial
