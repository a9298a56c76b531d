"""Tests for winsorizing the values that are far larger than the rest of their column."""

import shlex

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.learning.local_statistics import converge_locally
from peer.learning.models import fit
from peer.tabular.encoding.winsorizing import find_largest_ordinary
from peer.tabular.loader import read_rows
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

WIDTHS = np.random.default_rng(0).normal(6.0, 1.0, 200).round(2)


def make_table(width=None, price=None):
    """Return a table in which the price is three times the width, apart from the given cells."""
    rows = [[value, round(3.0 * value, 2)] for value in WIDTHS]
    rows[7][0] = width or rows[7][0]
    rows[9][1] = price or rows[9][1]
    return "width,price\n" + "".join(f"{width},{price}\n" for width, price in rows)


def make_task(column=None, model="linear-sgd"):
    return draft_task((column or Column("width", True),), Target("price", ()), model, 1e-6)


@pytest.mark.parametrize("value", [612.0, -1e6, 9.9e37])
@pytest.mark.parametrize(("cell", "line"), [("width", 9), ("price", 11)])
@pytest.mark.parametrize("model", ["ridge", "linear-sgd"])
def test_gross_value_is_clipped_and_named(make_file, model, cell, line, value):
    rows = read_rows(make_task(model=model), make_file(make_table(**{cell: value})), {})
    task = make_task(model="ridge")
    model = fit(task, converge_locally(task, rows))
    assert model.score(read_rows(task, make_file(make_table()), {})) > 0.99
    [suspect] = rows.suspect_cells
    assert (suspect.column, suspect.value, suspect.is_clipped) == (cell, value, True)
    assert suspect.location.startswith(f"line {line} of ")
    assert suspect.describe("draft") in rows.notes


@pytest.mark.parametrize("value", ["inf", "1e308"])
def test_value_that_cannot_be_squared_is_refused_with_its_line(make_file, value):
    with pytest.raises(DataError, match="ine 11"):
        read_rows(make_task(), make_file(make_table(price=value)), {})


def test_confirmed_declared_and_scored_values_are_kept(make_file):
    source = make_file(make_table(width=612.0))
    ranged = make_task(Column("width", True, low=0.0, high=1000.0))
    assert read_rows(make_task(), source, {"width:612.0": "612"}).X[7, 0] == 612.0
    assert read_rows(make_task(), source, {}, keep_outliers=True).X[7, 0] == 612.0
    assert read_rows(ranged, source, {}).X[7, 0] == 612.0
    assert read_rows(make_task(), source, {}, allow_missing=True).X[7, 0] == 612.0


def test_location_counts_skipped_lines_and_rows_without_a_target(make_file):
    table = make_table() + "6.0,\n\n# restart\n6.1,18.3\n612,18.4\n"
    [suspect] = read_rows(make_task(), make_file(table), {}).suspect_cells
    assert suspect.location.startswith("line 206 of ")


def test_value_is_named_and_confirmed_in_the_unit_of_its_file(make_file):
    source = make_file(make_table(width=612.3).replace("width", "width [in]"))
    task = make_task(Column("width", True, "cm"))
    mapping = {"width": "width [in]", "width: unit": "in"}
    [suspect] = read_rows(task, source, mapping).suspect_cells
    key, _, meaning = shlex.split(suspect.describe("draft").partition("right: ")[2])[-1].partition(
        "="
    )
    assert suspect.value == pytest.approx(612.3)
    assert read_rows(task, source, mapping | {key: meaning}).X[7, 0] == pytest.approx(612.3 * 2.54)


def test_value_below_the_strict_rule_is_kept_but_recorded(make_file):
    rows = read_rows(make_task(), make_file(make_table() + "61.2,18.4\n"), {})
    [suspect] = rows.suspect_cells
    assert (suspect.value, suspect.n_gross, rows.X[-1, 0]) == (61.2, 0, 61.2)


def test_long_tails_and_sparse_columns_have_no_gross_values():
    rng = np.random.default_rng(1)
    columns = [rng.lognormal(0.0, 2.0, 300) for _ in range(100)]
    columns += [np.array([0.0] * 99 + [5000.0]), np.array([0.0, 0.1, 0.2, 30.0, np.nan])]
    assert [find_largest_ordinary(column) for column in columns] == [np.inf] * len(columns)


def test_several_gross_values_of_different_sizes_are_all_found():
    values = np.concatenate([WIDTHS, [600.0, 6e5, 6e5, 1e30]])
    assert find_largest_ordinary(values) == WIDTHS.max()
    assert find_largest_ordinary(np.append(WIDTHS[:9], 600.0)) == WIDTHS[:9].max()


def test_appended_rows_do_not_change_a_replacement(make_file):
    table = make_table(width=612.0)
    before = read_rows(make_task(), make_file(table), {})
    after = read_rows(make_task(), make_file(table + "11.5,34.5\n"), {})
    np.testing.assert_array_equal(after.X[:-1], before.X)
