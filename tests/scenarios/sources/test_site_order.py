"""Tests that sites, files and named nodes become the same peers, also in older scenarios."""

import json
import warnings
from types import SimpleNamespace

import numpy as np
import pytest

from chinwag import Scenario
from scenarios.experiment_rerun import replay_cell
from scenarios.scenario import ScenarioError, expand_cells, parse, partition_dataset
from scenarios.sources.array_sources import ExampleSet
from scenarios.sources.media_sources import MediaFolder
from scenarios.sources.site_order import name_files, order_names

NAMES = ["site-1", "site-2", "site-10"]
AS_TEXT = ["site-1", "site-10", "site-2"]
NEW, OLD = "0.14.0", "0.13.0"

SOURCES = {
    "column": {"source": "all.csv", "target": "y", "partition": "sites", "site": "site"},
    "files": {"source": "site-*.csv", "target": "y", "partition": "files"},
    "array": {"source": "all.npz", "partition": "sites", "site": "site"},
    "array files": {"source": "site-*.npz", "partition": "files"},
}


@pytest.fixture
def folder(tmp_path):
    """Return a folder with every kind of source. Each site's feature is near its number."""
    sites = np.repeat(NAMES, 40)
    X = np.repeat([1, 2, 10], 40)[:, None] + np.random.default_rng(0).random((120, 1)) / 2
    y = np.arange(120) % 2
    lines = np.array(
        [f"{x},{label},{site}\n" for [x], label, site in zip(X, y, sites, strict=True)]
    )
    (tmp_path / "all.csv").write_text("x,y,site\n" + "".join(lines))
    np.savez(tmp_path / "all.npz", X=X, y=y, site=sites)
    for name in NAMES:
        own = sites == name
        text = "x,y,site\n" + "".join(lines[own])
        (tmp_path / f"{name}.csv").write_text(text.replace(f",{name}", "").replace(",site", ""))
        np.savez(tmp_path / f"{name}.npz", X=X[own], y=y[own])
    return tmp_path


def define(folder, release, **tables):
    stop = {"seconds": 2}
    return Scenario(seeds=[1], folder=folder, baselines=[], release=release, stop=stop, **tables)


def get_cell(scenario, folder):
    return expand_cells(parse(scenario.text, "scenario", str(folder)))[0]


@pytest.mark.parametrize(
    "names",
    [
        ["-10", "-2", "0", "0.25", "0.5", "2", "10", "", "a"],
        ["north", "north-east", "ward 2b", "ward 10a"],
        ["north/data", "north-east/data"],
        ["1", "01", "2"],
        [str(10**20 + step) for step in range(3)],
    ],
)
def test_natural_order(names):
    given = names[::-1]
    assert [given[index] for index in order_names(given, (0, 14, 0))] == names
    assert order_names(given, (0, 13, 0)) == order_names(given, None) == list(range(len(names)))


def test_file_keeps_its_extension_only_to_be_told_apart(tmp_path):
    paths = [tmp_path / name for name in ("a.csv", "b.csv", "a.tsv", "st.mary")]
    for path in paths[:3]:
        path.touch()
    paths[3].mkdir()
    assert name_files([*paths[:2], paths[3]]) == ("a", "b", "st.mary")
    assert name_files(paths[:3]) == ("a.csv", "b.csv", "a.tsv")


@pytest.mark.parametrize("release", [NEW, OLD, None])
@pytest.mark.parametrize("kind", SOURCES)
def test_each_peer_holds_the_site_that_is_named_for_it(folder, kind, release):
    split = partition_dataset(get_cell(define(folder, release, data=SOURCES[kind]), folder), 1)
    # Files of arrays have always been listed in natural order.
    expected = NAMES if release != OLD or kind == "array files" else AS_TEXT
    assert list(split.sites) == expected
    assert [f"site-{int(rows.X[0, 0])}" for rows in split.shares] == expected
    assert [f"site-{int(rows.X[0, 0])}" for rows in split.dataset.site_tests] in ([], expected)


@pytest.mark.parametrize(("release", "expected"), [(NEW, NAMES), (OLD, AS_TEXT)])
def test_logs_have_the_same_order(tmp_path, release, expected):
    hours = np.datetime64("2024-01-01T00:00") + np.arange(400) * np.timedelta64(1, "h")
    for name in NAMES:
        n_rows = 300 + int(name[5:])
        lines = [f"{hour},{k % 24 + 0.5}\n" for k, hour in enumerate(hours[:n_rows])]
        (tmp_path / f"{name}.csv").write_text("time,load\n" + "".join(lines))
    data = {"source": "site-*.csv", "target": "load", "partition": "logs"}
    scenario = define(tmp_path, release, data=data, protocol={"model": "forecast"})
    split = partition_dataset(get_cell(scenario, tmp_path), 1)
    assert list(split.sites) == expected
    # The last hour of a log is incomplete, and left out.
    assert [f"site-{len(rows) - 299}" for rows in split.dataset.site_tests] == expected


def imitate_networkx(edges):
    return SimpleNamespace(
        nodes=NAMES,
        degree=[(name, 1) for name in NAMES],
        edges=lambda data: [(*edge, None) for edge in edges],
        is_directed=lambda: False,
    )


@pytest.mark.parametrize("convert", [list, imitate_networkx])
@pytest.mark.parametrize(("release", "hub"), [(NEW, 2), (OLD, 1)])
def test_named_nodes_have_the_same_order(tmp_path, convert, release, hub):
    star = convert([["site-10", "site-1"], ["site-10", "site-2"]])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        scenario = define(tmp_path, release, peers={"topology": star})
    assert all(hub in edge for edge in get_cell(scenario, tmp_path).graph.edges)
    assert len(caught) == (release == OLD)


@pytest.mark.slow
@pytest.mark.parametrize(("release", "expected"), [(NEW, NAMES), (OLD, AS_TEXT)])
def test_run_names_the_sites_and_warns_only_of_an_older_order(folder, release, expected):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        run = define(folder, release, data=SOURCES["column"]).run(folder / "run")
    assert sum("'site-10' becomes peer 1" in str(w.message) for w in caught) == (release == OLD)
    assert json.loads((run.folder / "result.json").read_text())["cells"][0]["sites"] == expected
    assert f"<td>{expected[1]}</td>" in (run.folder / "report.html").read_text()
    assert replay_cell(str(run.folder), None, None).is_same


def test_scenario_from_python_cites_no_line():
    with pytest.raises(ScenarioError, match=r"^the scenario: "):
        Scenario(peers={"cuont": 3})
    with pytest.raises(ScenarioError, match=r"^mine\.toml, line 2: "):
        parse("[peers]\ncuont = 3\n", "mine", label="mine.toml")


def test_folders_of_media_are_named_and_ordered_like_files(tmp_path, monkeypatch):
    def read_media(cell, media):
        X = np.full((20, 1), int(media.source.rpartition("-")[2])) + np.arange(20)[:, None] / 40
        return ExampleSet(X, np.arange(20) % 2, None)

    folders = [MediaFolder(str(tmp_path / name), "image") for name in AS_TEXT]
    for module in ("scenario", "sources.array_datasets"):
        monkeypatch.setattr(f"scenarios.{module}.find_media", lambda cell: folders)
    monkeypatch.setattr("scenarios.sources.array_datasets.read_media", read_media)
    scenario = define(tmp_path, NEW, data={"source": "site-*", "partition": "files"})
    split = partition_dataset(get_cell(scenario, tmp_path), 1)
    assert list(split.sites) == [f"site-{int(rows.X[0, 0])}" for rows in split.shares] == NAMES
