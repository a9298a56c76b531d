"""Tests for loading rows with a task's column order, classes, nullability and ranges."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.loader import read_rows
from peer.tabular.mapping.class_label_mapping import class_key
from peer.tabular.mapping.column_mapping import ColumnMismatch
from protocol.cards.tasks import Column
from tests.feature_arrays import read_features


def test_columns_follow_task_order(make_task, make_file):
    rows = read_rows(make_task(), make_file("fault,rpm,junk,temp\nyes,2,x,1\nno,4,y,3\n"), {})
    assert rows.X.tolist() == [[1, 2], [3, 4]]
    assert rows.X.dtype == np.float64
    assert rows.y.tolist() == [1, 0]
    assert rows.y.dtype == np.int64


def test_regression_target_is_float(make_task, make_file):
    rows = read_rows(make_task(model="ridge"), make_file("temp;rpm;fault\n1,5;2;3,25\n"), {})
    assert rows.X.tolist() == [[1.5, 2]]
    assert rows.y.tolist() == [3.25]
    assert rows.y.dtype == np.float64


def test_numeric_labels_ignore_notation(make_task, make_file):
    task = make_task(classes=("0", "3.0"))
    assert read_rows(
        task, make_file("temp,rpm,fault\n1,2,3\n1,2,3.0\n1,2, 3\n1,2,3e0\n1,2,0\n"), {}
    ).y.tolist() == [1, 1, 1, 1, 0]
    assert read_rows(task, make_file("temp;rpm;fault\n1;2;3,0\n"), {}).y.tolist() == [1]
    assert class_key("3.0") == class_key(" 3") == "3"
    assert class_key("3.5") == "3.5"
    assert class_key("three") == "three"


def test_exact_spelling_distinguishes_equal_numeric_classes(make_task, make_file):
    task = make_task(classes=("3", "3.0"))
    assert read_rows(
        task, make_file("temp,rpm,fault\n1,2,3\n1,2,3.0\n1,2,3.00\n"), {}
    ).y.tolist() == [0, 1, 0]


def test_class_name_may_equal_missing_marker(make_task, make_file):
    assert read_rows(
        make_task(classes=("-", "+")), make_file("temp,rpm,fault\n1,2,-\n1,2,+\n"), {}
    ).y.tolist() == [0, 1]


def test_locally_absent_class_is_allowed(make_task, make_file):
    assert read_rows(
        make_task(classes=("a", "b", "c")), make_file("temp,rpm,fault\n1,2,c\n1,2,a\n"), {}
    ).y.tolist() == [2, 0]


def test_nullable_column_loads_missing_as_nan(make_task, make_file):
    rows = read_rows(
        make_task(gappy=("temp",)), make_file("temp,rpm,fault\n,2,no\nNA,3,yes\n7,4,no\n"), {}
    )
    assert np.isnan(rows.X[:, 0]).tolist() == [True, True, False]


def test_prediction_allows_missing_values(make_task, make_file):
    X = read_features(make_task(), make_file("rpm,temp\n2,1\n,3\n"), {})
    assert X.shape == (2, 2)
    assert np.isnan(X[1, 1])


def test_file_notes_are_attached_to_rows(make_task, make_file):
    assert read_rows(
        make_task(), make_file("temp,rpm,fault,Größe\n1,2,no,3\n".encode("cp1252")), {}
    ).notes


@pytest.mark.parametrize(
    ("row", "says"),
    [
        ("warm,2,no", "Line 3 of rows.csv: temp is 'warm' where a number is needed."),
        ("inf,2,no", "temp is 'inf' where a number is needed"),
        ("1e60,2,no", "temp is 1e+60, outside"),
        ("1,2,maybe", "fault is 'maybe', which is none of the task's classes (no, yes)."),
        (",2,no", "temp is missing, but the task does not allow missing values."),
    ],
)
def test_row_error_names_line_and_value(make_task, make_file, row, says):
    task = replace(make_task(), optional_columns=False)
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file(f"temp,rpm,fault\n1,2,no\n{row}\n"), {})
    assert says in caught.value.sentence
    assert "ine 3 of rows.csv" in caught.value.sentence
    assert caught.value.next


@pytest.mark.parametrize("model", ["lda", "ridge"])
def test_rows_without_target_are_skipped(make_task, make_file, model):
    task, (one, two) = make_task(model=model), ("no", "yes") if model == "lda" else (3, 4)
    rows = read_rows(
        task,
        make_file(
            f"temp,rpm,fault\n1,2,{one}\n3,4,\n5,6,{two}\n7,8,{'NA' if model == 'lda' else 'n/a'}\n"
        ),
        {},
    )
    assert rows.X[:, 0].tolist() == [1, 5]
    assert rows.y.tolist() == ([0, 1] if model == "lda" else [3, 4])
    assert "2 rows without fault are not used for training." in rows.notes
    with pytest.raises(DataError, match=r"No row of rows\.csv holds the target fault"):
        read_rows(task, make_file("temp,rpm,fault\n1,2,\n3,4,NaN\n"), {})


@pytest.mark.parametrize(
    ("cell", "says"), [("x", "is 'x' where a number"), ("inf", "is 'inf' where a number")]
)
def test_regression_target_must_be_finite(make_task, make_file, cell, says):
    with pytest.raises(DataError) as caught:
        read_rows(make_task(model="ridge"), make_file(f"temp,rpm,fault\n1,2,3\n1,2,{cell}\n"), {})
    assert f"Line 3 of rows.csv: the target fault {says}" in caught.value.sentence


def test_count_target_must_be_non_negative(make_task, make_file):
    task = make_task(model="poisson")
    assert read_rows(task, make_file("temp,rpm,fault\n1,2,0\n1,2,7.5\n"), {}).y.tolist() == [
        0.0,
        7.5,
    ]
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file("temp,rpm,fault\n1,2,3\n1,2,-1\n"), {})
    assert (
        caught.value.sentence
        == "Line 3 of rows.csv: the target fault is -1, and poisson needs non-negative values."
    )


def test_range_error_includes_unit(make_task, make_file):
    task = make_task(columns=(Column("temp", False, "°C", -40.0, 85.0), "rpm"))
    assert len(read_rows(task, make_file("temp,rpm,fault\n85,2,no\n-40,2,no\n"), {})) == 2
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file("temp,rpm,fault\n85,2,no\n200,2,no\n"), {})
    assert "temp is 200 °C, outside the task's range -40 to 85 °C" in caught.value.sentence
    assert "--drop temp" in str(caught.value.next)


def test_absent_columns_raise_mismatch(make_task, make_file):
    with pytest.raises(ColumnMismatch):
        read_rows(make_task(), make_file("a,b\n1,2\n"), {})


def test_bundled_dataset_is_loaded(make_task):
    names = ("sepal length (cm)", "petal width (cm)")
    rows = read_rows(
        make_task(columns=names, target="target", classes=("virginica", "setosa", "versicolor")),
        "sklearn:iris",
        {},
    )
    assert rows.X[0].tolist() == [5.1, 0.2]
    assert rows.y[[0, -1]].tolist() == [1, 0]
    with pytest.raises(DataError, match="no bundled set"):
        read_rows(make_task(), "sklearn:mnist", {})
