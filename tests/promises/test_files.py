"""Tests that models, scenarios and estimators written by past releases still load and give the same
output.
"""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import chinwag
from peer.tabular.io.cells.number_formats import ColumnFormat

from . import homes, notebook, promised, release


@pytest.fixture(scope="module", params=promised.RELEASES)
def kept(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpack the files written by a release."""
    return homes.unpack(request.param, tmp_path_factory.mktemp(request.param))


@pytest.fixture(scope="module")
def told(kept: Path) -> dict[str, Any]:
    """Load the output that the release recorded for its files."""
    found = json.loads((kept / "told.json").read_text())
    assert isinstance(found, dict)
    return found


@pytest.mark.parametrize("form", homes.FORMATS)
def test_old_model_file_gives_same_predictions(
    kept: Path, told: dict[str, Any], form: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert (
        chinwag.main(
            ["predict", str(kept / "trial.csv"), "--model", str(homes.model_file(kept, form))]
        )
        == 0
    )
    assert (
        list(
            homes.find_regressions(
                told["models"][form], homes.parse_predictions(capsys.readouterr().out)
            )
        )
        == []
    )


@pytest.mark.parametrize("model", " ".join(promised.MODELS.values()).split())
def test_old_pickled_estimator_gives_same_output(
    kept: Path, told: dict[str, Any], model: str
) -> None:
    fitted = notebook.load_pickle(kept / "estimators" / f"{model}.pickle")
    for each in (fitted, notebook.round_trip(fitted)):
        assert np.allclose(notebook.compute_outputs(each), told["estimators"][model], rtol=1e-9)
        assert each.task_ == each.model_.task


def test_number_format_in_an_old_pickled_estimator_loads(tmp_path):
    """An estimator holds such a format if it was fitted on numbers written as text."""
    path = tmp_path / "format.pickle"
    path.write_bytes(  # Release 0.15.0 wrote these bytes.
        b"ccopy_reg\n_reconstructor\np0\n(cpeer.tabular.io.number_formats\nColumnFormat\np1\n"
        b"c__builtin__\nobject\np2\nNtp3\nRp4\n(lp5\nI01\naI01\naI00\naV\np6\naVkg\np7\n"
        b"ac__builtin__\nfrozenset\np8\n((lp9\ntp10\nRp11\na(dp12\naI00\naI00\na(tag8\n((lp13\n"
        b"tp14\nRp15\nag8\n((lp16\ntp17\nRp18\na(tag6\nag6\na(tab."
    )
    assert notebook.load_pickle(path) == ColumnFormat(True, True, unit="kg")


@pytest.mark.parametrize("name", promised.SCENARIOS.split())
def test_old_scenario_file_loads(kept: Path, name: str) -> None:
    file = kept / "scenarios" / f"{name}.toml"
    assert chinwag.Scenario.load(file).text == file.read_text()


def test_old_run_results_load_unchanged(kept: Path, told: dict[str, Any]) -> None:
    records = [record | {"run": "run"} for record in chinwag.Run.load(kept / "run").records()]
    # The target, and the time and bytes to it, are derived from the stored scores and samples.
    for record in records:
        assert 0.9 < record.pop("target")["mean"] < 1
        assert 0 < record.pop("seconds_to_target") <= 60
        assert record.pop("bytes_to_target") > 0
        assert record.pop("seeds_never_at_target") == 0
    # The score of a constant answer was not stored yet.
    assert records == [{"constant": None} | record for record in told["run"]]


def test_archived_code_matches_git_history() -> None:
    """Releases whose commits are absent from this clone are not checked."""
    for commit in promised.RELEASES:
        if code := release.from_history(commit):
            assert files(code) == files(release.from_archive(commit))


def files(code: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(code)) as archive:
        return {
            member.name: found.read()
            for member in archive
            if (found := archive.extractfile(member))
        }


def test_comparison_detects_regressions() -> None:
    was = {"rows": 30, "score": 0.5, "tasks": [{"name": "mould"}]}
    assert list(homes.find_regressions(was, {**was, "new": 1, "score": 0.5 + 1e-12})) == []
    for now in (
        {"rows": 30},
        {**was, "rows": 31},
        {**was, "score": 0.6},
        {**was, "tasks": []},
        {**was, "tasks": [{"name": "m"}]},
    ):
        assert list(homes.find_regressions(was, now))
