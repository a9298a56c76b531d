"""Run docs/tutorials/first-steps.ipynb in a Jupyter kernel and check its claims."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import nbformat
import pytest
from nbclient import NotebookClient

ROOT = Path(__file__).parents[1]
NOTEBOOK = ROOT / "docs/tutorials/first-steps.ipynb"


@pytest.fixture(scope="module")
def cells() -> list[Any]:
    """Execute the notebook and return its cells."""
    notebook = nbformat.read(NOTEBOOK, as_version=4)
    NotebookClient(
        notebook, timeout=90, kernel_name="python3", resources={"metadata": {"path": str(ROOT)}}
    ).execute()
    return list(notebook.cells)


def get_output(cells: list[Any], prefix: str) -> dict[str, str]:
    """Return the last output, keyed by MIME type, of the cell that has a line starting with
    `prefix`.
    """
    [cell] = [
        c
        for c in cells
        if c.cell_type == "code" and any(line.startswith(prefix) for line in c.source.splitlines())
    ]
    return dict(cell.outputs[-1]["data"])


def test_notebook_is_stored_without_outputs() -> None:
    notebook = nbformat.read(NOTEBOOK, as_version=4)
    nbformat.validate(notebook)
    assert [
        c for c in notebook.cells if c.cell_type == "code" and (c.outputs or c.execution_count)
    ] == []


@pytest.mark.slow
def test_federated_model_matches_centralized_baseline(cells: list[Any]) -> None:
    scores = {
        name: float(get_output(cells, f"{name}.score(")["text/plain"])
        for name in ("local", "pooled", "federated")
    }
    assert scores["local"] < 0.4
    assert scores["federated"] == scores["pooled"] > 0.9
    assert float(get_output(cells, "float(np.abs(")["text/plain"]) < 1e-6


@pytest.mark.slow
def test_estimator_displays_learning_curve_and_traffic(cells: list[Any]) -> None:
    page = get_output(cells, "federated.fit(")["text/html"]
    for fragment in ("<polyline", "fitted across 8 peers", "exchanges, sent", "received"):
        assert fragment in page
    assert get_output(cells, "SVG(")["image/svg+xml"].count("<polyline") == 2


@pytest.mark.slow
def test_no_warnings_or_progress_output_remain(cells: list[Any]) -> None:
    outputs = [output for c in cells if c.cell_type == "code" for output in c.outputs]
    assert [output.text for output in outputs if output.output_type == "stream"] == []
    assert [
        output.data["text/html"] for output in outputs if output.output_type == "display_data"
    ] == [""]
