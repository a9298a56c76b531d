"""Tests that benchmarks/RESULTS.md and the tables quoted elsewhere match the recorded measurements."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from benchmarks.learning.__main__ import main

ROOT = Path(__file__).parents[2]
RESULTS = (ROOT / "benchmarks" / "RESULTS.md").read_text("utf-8")


def table(text: str, head: str) -> list[str]:
    """Return the rows of the Markdown table with the header `head`."""
    [rows] = re.findall(rf"^{re.escape(head)}\n\|[-|]+\n((?:\|.*\n)+)", text, re.MULTILINE)
    return str(rows).splitlines()


@pytest.mark.slow
def test_results_page_is_up_to_date(capsys: pytest.CaptureFixture[str]) -> None:
    assert "`python -m benchmarks.learning show > benchmarks/RESULTS.md`" in RESULTS.splitlines()[0]
    assert main(["show"]) == 0
    assert capsys.readouterr().out == RESULTS


def test_readme_rows_match_results_page() -> None:
    head = "| data, peers | pooled | cvgossip | push-pull | el | gossip | fedavg | scaffold |"
    headlines = table((ROOT / "benchmarks" / "README.md").read_text("utf-8"), head)
    assert headlines
    assert set(headlines) <= set(table(RESULTS, head))


@pytest.mark.slow
def test_documented_model_costs_match_measurements(capsys: pytest.CaptureFixture[str]) -> None:
    head = "| model | local baseline | pooled baseline | exchanges | KB sent per device |"
    assert main(["prices"]) == 0
    documented = table((ROOT / "benchmarks" / "README.md").read_text("utf-8"), head)
    assert sorted(documented) == sorted(table(capsys.readouterr().out, head))
