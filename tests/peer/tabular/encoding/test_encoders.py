"""Tests for encoding categories and dates as numeric features."""

import math
from dataclasses import replace

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns, make_one_hot_columns
from protocol.cards.tasks import Column
from tests.feature_arrays import read_features, read_to_predict

WARD = make_one_hot_columns("ward", ["Medicine", "Surgery", "ICU"], ())
"""One-hot columns for Surgery, ICU and other."""

BOOKED = make_date_columns("booked", ["weekday", "hour", "season"], (), is_gappy=True)


def table(column: str, *cells: str) -> str:
    return f"age;{column};fault\n" + "".join(f"{k};{cell};no\n" for k, cell in enumerate(cells))


@pytest.fixture
def wards(make_task):
    return make_task(columns=(*WARD, Column("age", False)))


@pytest.fixture
def bookings(make_task):
    return make_task(columns=BOOKED)


def test_categories_are_one_hot_encoded(wards, make_file):
    rows = read_rows(
        wards, make_file(table("ward", "Medicine", "Surgery", "ICU", "Oncology", "")), {}
    )
    assert rows.X.tolist() == [[0, 0, 0, 0], [1, 0, 0, 1], [0, 1, 0, 2], [0, 0, 1, 3], [0, 0, 1, 4]]
    assert rows.X.dtype == np.float64


def test_spelling_variants_share_a_category(wards, make_file):
    rows = read_rows(wards, make_file(table("ward", "surgery", "SURGERY.", "icu", "Medicine")), {})
    assert rows.X[:, :3].tolist() == [[1, 0, 0], [1, 0, 0], [0, 1, 0], [0, 0, 0]]
    assert rows.notes == (
        "ward: surgery counts as Surgery, SURGERY. counts as Surgery, icu counts as ICU.",
    )


def test_unknown_categories_are_reported_and_can_be_mapped(wards, make_file):
    source = make_file(table("ward", "Chirurgie", "Chirurgie", "ICU", ""))
    rows = read_rows(wards, source, {})
    assert rows.notes == (
        "ward: a missing value counts as other (1 row).",
        "2 rows have a ward that the task doesn't know (Chirurgie): it counts as other. "
        "If Chirurgie is another name for one: chinwag data map pumps ward:Chirurgie=TEXT",
    )
    assert read_rows(wards, source, {"ward:Chirurgie": "surgery"}).X[:, :3].tolist() == [
        [1, 0, 0],
        [1, 0, 0],
        [0, 1, 0],
        [0, 0, 1],
    ]


def test_mapping_to_unknown_category_gives_other(wards, make_file):
    rows = read_rows(wards, make_file(table("ward", "Chirurgie")), {"ward:Chirurgie": "Surgey"})
    assert rows.X[0, :3].tolist() == [0, 0, 1]
    assert "that the task doesn't know (Chirurgie)" in rows.notes[0]


def test_missing_can_be_a_listed_category(make_task, make_file):
    task = make_task(columns=make_one_hot_columns("ward", ["ICU", ""], ()))
    rows = read_rows(task, make_file(table("ward", "ICU", "", "NA", "Surgery")), {})
    assert rows.X.tolist() == [[0, 0], [1, 0], [1, 0], [0, 1]]


def test_numeric_categories_ignore_notation(make_task, make_file):
    task = make_task(columns=make_one_hot_columns("zone", ["1", "2"], ()))
    assert read_rows(
        task, make_file("zone;x;fault\n1;1;no\n2,0;1;no\n3;1;no\n"), {}
    ).X.tolist() == [[0, 0], [1, 0], [0, 1]]


def test_mapping_applies_to_source_column(wards, make_file):
    source = make_file(table("Station", "ICU"))
    with pytest.raises(
        DataError, match=r"has no column ward\. The task pumps needs ward, age, fault;"
    ):
        read_rows(wards, source, {})
    assert read_rows(wards, source, {"ward": "Station"}).X.tolist() == [[0, 1, 0, 0]]


def test_pre_encoded_columns_are_accepted(make_task, make_file):
    task = make_task(columns=(*WARD, *make_date_columns("booked", ["season"], (), is_gappy=True)))
    source = make_file(
        "booked,ward: Surgery,ward: ICU,ward: other,fault\n2000-01-01,0,1,0,no\n,1,0,0,no\n"
    )
    X = read_rows(task, source, {}).X
    assert X[0].tolist() == [0, 1, 0, 0, 1]
    assert X[1, :3].tolist() == [1, 0, 0]
    with pytest.raises(DataError, match="has no column ward"):
        read_rows(task, make_file("booked,ward: Surgery,ward: ICU,fault\n2000-01-01,0,1,no\n"), {})


def test_date_features_have_expected_values(bookings, make_file):
    # 31 December 2026 is a Thursday and 9,861.75 days after the beginning of 2000 at six in the
    # evening; 3 January 2027 is a Sunday.
    X = read_rows(
        bookings, make_file(table("booked", "2026-12-31 18:00", "03.01.2027 00:00")), {}
    ).X
    assert X[:, :6].tolist() == [[0, 0, 0, 1, 0, 0], [0] * 6]
    np.testing.assert_allclose(X[:, 6:10], [[-1, 0, 0, -1], [0, 1, 0, 1]], atol=1e-12)
    angle = 2 * math.pi * 9861.75 / 365.25
    np.testing.assert_allclose(X[0, 10:], [math.sin(angle), math.cos(angle)], atol=1e-9)


def test_years_feature_is_linear(make_task, make_file):
    task = make_task(columns=make_date_columns("booked", ["years"], (), is_gappy=False))
    X = read_rows(task, make_file(table("booked", "2000-01-01", "2004-01-01", "1999-12-31")), {}).X
    np.testing.assert_allclose(X[:, 0], [0, 4, -1 / 365.25])


def test_undetermined_date_features_are_missing(bookings, make_file):
    days = read_rows(bookings, make_file(table("booked", *["2026-12-31"] * 20, "soon", "n/a")), {})
    assert np.isnan(days.X[0]).tolist() == [False] * 6 + [True] * 4 + [False] * 2
    assert np.isnan(days.X[20:]).all()
    assert days.notes == ("booked: soon is not a date and counts as missing (1 row).",)
    hours = read_rows(bookings, make_file(table("booked", "18:00")), {})
    assert np.isnan(hours.X[0]).tolist() == [True] * 6 + [False] * 4 + [True] * 2


def test_one_override_resolves_day_month_order(bookings, make_file):
    source = make_file(table("booked", "n/a", "05/05/2026", "07/04/2026", "08/04/2026"))
    rows = read_rows(bookings, source, {})
    assert rows.notes == (
        "booked: 07/04/2026 was read as 2026-04-07. If it is 2026-07-04: chinwag data map pumps booked:07/04/2026=2026-07-04",
    )
    assert rows.X[1:, :6].argmax(axis=1).tolist() == [1, 1, 2]  # Tuesday, Tuesday, Wednesday
    turned = read_rows(bookings, source, {"booked:07/04/2026": "2026-07-04"})
    assert turned.notes == ()
    assert turned.X[1:, :6].argmax(axis=1).tolist() == [1, 5, 1]  # Tuesday, Saturday, Tuesday


@pytest.mark.parametrize(
    ("cells", "says"),
    [
        (["Oslo", "Rome"], "Line 2 of rows.csv: booked is 'Oslo' where a date or time is needed."),
        (
            ["2026-12-31 18:00"] * 20 + ["soon"],
            "booked is 'soon', which has no date, but the task does not allow missing values",
        ),
        (["2026-12-31"], "booked is '2026-12-31', which has no time of day"),
        (["2026-12-31 18:00", ""], "Line 3 of rows.csv: booked is missing"),
    ],
)
def test_non_nullable_date_rejects_invalid_cells(make_task, make_file, cells, says):
    task = make_task(columns=[replace(c, is_gappy=False) for c in BOOKED])
    task = replace(task, optional_columns=False)
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file(table("booked", *cells)), {})
    assert says in str(caught.value)


def test_totals_row_does_not_affect_date_detection(make_task, make_file):
    task = make_task(columns=(*BOOKED, Column("kWh", False)), model="ridge")
    source = make_file(
        "booked,kWh,fault\n"
        + "".join(f"2026-01-0{day},{day},{day}\n" for day in range(1, 7))
        + "Total,21,21\n"
    )
    assert len(read_rows(task, source, {})) == 6


def test_prediction_tolerates_invalid_cells(make_task, make_file):
    task = make_task(columns=(*WARD, *BOOKED, Column("age", False)))
    X, found = read_to_predict(task, make_file("age,ward,booked\nold,Oncology,soon\n"), {})
    assert X[0, :3].tolist() == [0, 0, 1]
    assert np.isnan(X[0, 3:]).all()
    assert found.notes == (
        "age: old is not a number and counts as missing (1 row).",
        "1 row has a ward that the model doesn't know (Oncology): it is imputed, unless the model "
        "has learned enough about other categories. "
        "If Oncology is another name for one: chinwag data map pumps ward:Oncology=TEXT",
        "booked: soon is not a date and counts as missing (1 row).",
    )
    assert read_features(task, make_file("age,ward,booked\n1,ICU,2026-12-31\n"), {})[
        0, [1, 6, -1]
    ].tolist() == [1, 1, 1]
