"""Tests of scripted edits, secure aggregation and the choice of model in scenario files."""

import numpy as np
import pytest

from scenarios.reporting.results import HOLDS
from scenarios.runner import run_cell
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse, partition_dataset

pytestmark = pytest.mark.slow_file


def make_cell(protocol="", more="", data='source = "iris"', folder="."):
    text = (
        f"[data]\n{data}\n[peers]\ncount = 3\n[stop]\nseconds = 8\n[protocol]\n{protocol}\n{more}"
    )
    [cell] = expand_cells(parse(text, "test", str(folder)))
    return cell


def fault(kind, at_s, more=""):
    return f'[[fault]]\nkind = "{kind}"\nat_s = {at_s}\npeers = [1]\n{more}\n'


def test_edits_lead_up_to_the_full_partition():
    cell = make_cell(
        more=fault("join", 1)
        + fault("append", 2, "value = 0.5")
        + fault("correct", 4, "value = 0.1")
    )
    world, full = build_world(cell, 1), partition_dataset(cell, 1).shares[1]
    appended, corrected = (each.rows for each in world.faults)
    assert (world.peers[1].joins_at, len(world.peers[1].rows)) == (1, 19)
    assert np.array_equal(world.peers[1].rows.X, appended.X[:19])
    assert np.any(appended.X != full.X, axis=1).sum() == 4
    assert np.array_equal(corrected.X, full.X)


@pytest.mark.parametrize("model", ["qda", "pca", "k-means"])
def test_secure_scenario_follows_an_edit(model):
    result, _ = run_cell(
        make_cell(
            f'model = "{model}"\nprivacy = "sums"\nupdates = "immediate"',
            fault("append", 4, "value = 0.5"),
        ),
        1,
    )
    assert set(result.verdicts.values()) == {HOLDS}
    assert result.spread[-1][1] < 1e-12
    assert [peer.score for peer in result.peers] == [
        pytest.approx(result.baselines.get("pooled"))
    ] * 3


def test_categories_of_several_files_are_merged(tmp_path):
    for k, wards in enumerate(["north south", "east north", "west south"]):
        (tmp_path / f"{k}.csv").write_text(
            "age,ward\n" + "".join(f"{n}.5,{ward}\n" for n, ward in enumerate(wards.split() * 10))
        )
    cell = make_cell('model = "categories"', data='source = "*.csv"', folder=tmp_path)
    dataset = partition_dataset(cell, 1).dataset
    wards = [
        rows.texts[0][int(code)] for rows in (dataset.train, dataset.test) for code in rows.X[:, 0]
    ]
    assert [wards.count(ward) for ward in ("north", "south", "east", "west")] == [20, 20, 10, 10]
    assert set(run_cell(cell, 1)[0].verdicts.values()) == {HOLDS}


@pytest.mark.parametrize(
    ("protocol", "more", "message"),
    [
        ('updates = "immediate"', "", "no effect without privacy"),
        ("", fault("approve", 1), "no effect without privacy"),
        ('model = "min-max-scaling"\nprivacy = "sums"', "", "does not support secure aggregation"),
        ('model = "pca"\nsize = 9', "", "9"),
        ("", fault("append", 1), "needs a value"),
    ],
)
def test_contradictory_settings_are_refused(protocol, more, message):
    with pytest.raises(ScenarioError, match=message):
        build_world(make_cell(protocol, more), 1)
