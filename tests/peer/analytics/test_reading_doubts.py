"""Tests of the proofs and doubts in a study's file, and of the warning of a third code."""

from datetime import date
from unittest.mock import Mock

import numpy as np
import pytest
from click.testing import CliRunner

from peer.analytics.dataset_snapshots import read_study_rows
from peer.analytics.negative_ages import find_negative_ages
from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.request_schemas import StudyOptions
from peer.analytics.spellings import count_labels, list_binary_columns
from peer.analytics.third_codes import find_third_codes
from peer.cli.datasets.doubts import ask_about_doubts
from peer.core.studies.jobs import NegativeAge
from peer.learning.errors import DataError
from peer.tabular.dates.date_doubts import find_century_doubts
from peer.tabular.dates.date_formats import DateFormat
from protocol.studies.queries import DATE_UNIT, StudyColumn

LABEL = [StudyColumn("x", False)]
NUMBER = [StudyColumn("x", True)]
DATES = [StudyColumn(name, True, unit=DATE_UNIT) for name in ("x", "y")]


@pytest.fixture
def read(tmp_path):
    """Provide a function that reads the columns x and y, each of which repeats some cells."""

    def read_cells(columns, x, y=("1",), mapping=None, settles=True, **terms):
        path = tmp_path / "site.csv"
        lines = [f"{x[k % len(x)]},{y[k % len(y)]},{k * k}" for k in range(60)]
        path.write_text("\n".join(["x,y,z", *lines, ""]))
        options = StudyOptions(name="trial", **terms)
        card = build_card(options, columns, bytes(32), bytes(32), bytes(16))
        return read_study_rows(card, str(path), mapping or {}, settles=settles)

    return read_cells


def list_days(rows, name, count):
    return rows.frame.values[name][:count].astype("datetime64[D]").astype(str).tolist()


@pytest.mark.parametrize(
    ("cell", "is_doubted"),
    [("14/03/38", True), ("14/03/37", False), ("14/03/2052", False), ("14/03/69", False)],
)
def test_two_digit_year_is_doubted_only_over_ten_years_ahead(cell, is_doubted):
    dates = DateFormat(has_date=True, has_time=False).parse([cell])
    assert bool(find_century_doubts("x", [cell], dates, date(2027, 1, 1))) == is_doubted


def find_birth_doubts(births, admissions):
    cells = [f"14/03/{year % 100:02}" for year in births]
    dates = DateFormat(has_date=True, has_time=False).parse(cells)
    others = admissions and np.array(list(map(str, admissions)), "datetime64[D]")
    return find_century_doubts("date_of_birth", cells, dates, date(2027, 1, 1), others)


@pytest.mark.parametrize(
    ("births", "admissions", "is_proven"),
    [
        ([1914, 1925, 1954], [2012, 2015, 2019], True),
        ([1930, 1935], [2020, 2020], True),
        ([1934, 1978, 2009], [2022, 2022, 2022], True),
        ([1920, 1925, 1930, 1954], None, False),
        ([1916, 1925], [2012, 2015], False),
    ],
)
def test_advised_century_leaves_no_birth_after_the_other_dates(births, admissions, is_proven):
    [doubt] = find_birth_doubts(births, admissions)
    [latest] = map(int, doubt.if_yes.values())
    assert [latest - (latest - year) % 100 for year in births] == births
    assert bool(doubt.proof) == is_proven


def test_births_before_the_other_dates_raise_no_doubt():
    assert not find_birth_doubts([1975, 2005, 2021], [2021, 2021, 2021])


@pytest.mark.parametrize(
    ("columns", "cells", "expected"),
    [
        (NUMBER, ["0", *map(str, range(180, 189))], [np.nan, 0]),
        (NUMBER, ['"1,476"', '"2,031"', '"3,500"'], [1.476, 1476]),
        (NUMBER, ["7:45", "12:30"], [27_900, 465]),
        (DATES[:1], ["02/01/1970", "05/01/1970", "03/01/1970"], [31, 1]),
    ],
    ids=["code", "thousands", "duration", "order"],
)
@pytest.mark.parametrize("is_private", [False, True])
def test_either_answer_settles_a_doubt(read, columns, cells, expected, is_private):
    terms = {"epsilon": 1.0, "ranges": {"x": (1900.0, 2000.0)}} if is_private else {}
    if is_private and columns != NUMBER:
        with pytest.raises(DataError, match="order of day and month"):
            read(columns, cells, **terms)
        return
    [doubt] = read(columns, cells, **terms).doubts
    answered = [read(columns, cells, mapping=each, **terms) for each in (doubt.if_yes, doubt.if_no)]
    np.testing.assert_equal([rows.frame.values["x"][0] for rows in answered], expected)
    assert not any(rows.doubts for rows in answered)


@pytest.mark.parametrize(
    "cells",
    [["1.476", "2.031", "3.500"], ["0", "1", "2", "3"], ["8", *"1234" * 3], ["-999", "61", "75"]],
)
def test_ordinary_numbers_and_certain_codes_raise_no_doubt(read, cells):
    assert not read(NUMBER, cells).doubts


def test_order_that_another_column_confirms_raises_no_doubt(read):
    rows = read(DATES, ["20/01/2021", "25/03/2021"], ["02/01/2021", "05/01/2021"], settles=False)
    assert (rows.doubts, rows.notes) == ([], [])


def test_either_answer_settles_the_century(read):
    cells = ["14/03/68", "29/02/04", "15/06/2060"]
    [doubt] = read(DATES[:1], cells).doubts
    assert doubt.if_yes == {"x: latest year": str(date.today().year)}
    for mapping, first in ((doubt.if_yes, "1968-03-14"), (doubt.if_no, "2068-03-14")):
        rows = read(DATES[:1], cells, mapping=mapping)
        assert not rows.doubts
        assert list_days(rows, "x", 2) == [first, "2004-02-29"]


@pytest.mark.parametrize(
    ("latest", "years"),
    [
        (1954, [1860, 1954, 1855, 1910, 1870, 2060]),
        (1900, [1860, 1854, 1855, 1810, 1870, 2060]),
        (1999, [1960, 1954, 1955, 1910, 1970, 2060]),
    ],
)
def test_two_digits_stand_for_the_century_that_ends_with_the_latest_year(read, latest, years):
    cells = [f"14/03/{year}" for year in ("60", "54", "55", "10", "70", "2060")]
    mapping = {"x: latest year": str(latest), "x:14/03/2060": "2060-03-14"}
    rows = read(DATES[:1], cells, mapping=mapping)
    assert list_days(rows, "x", 6) == [f"{year}-03-14" for year in years]


def test_leap_day_of_2000_is_not_moved_to_another_day_of_1900(read):
    with pytest.raises(DataError, match="29/02/00"):
        read(DATES[:1], ["14/03/50", "29/02/00"], mapping={"x: latest year": "1954"})


def test_prompt_asks_for_the_latest_year_until_it_is_possible(read):
    doubts = read(DATES[:1], ["14/03/50"]).doubts
    with CliRunner().isolation(input="y\n\n1899\n2069\n1954\n"):
        assert ask_about_doubts(Mock(), doubts) == {"x: latest year": "1954"}


def test_age_is_negative_only_where_the_start_is_later(read):
    born = ["2015-03-02", "2015-03-01", "1950-01-05", "", "1960-07-01", "1970-08-09"]
    ages = find_negative_ages(read(DATES, born, ["2015-03-01"]).frame)
    assert ages == [
        NegativeAge("completed_years(x, y)", "x", "y", 10),
        NegativeAge("completed_years(y, x)", "y", "x", 30),
    ]


def test_century_also_applies_to_the_example_that_states_the_order(read):
    cells = ["01/20/21", "03/25/21"], ["03/01/55", "05/01/60", "06/01/62"]
    rows = read(DATES, *cells)
    [doubt] = rows.doubts
    mapping = rows.settled | doubt.if_yes | {"y:06/01/62": "2063-06-01"}
    corrected = read(DATES, *cells, mapping=mapping)
    assert list_days(corrected, "y", 3) == ["1955-03-01", "1960-05-01", "2063-06-01"]
    confirmed = read(DATES, *cells, mapping=rows.settled | doubt.if_no)
    assert list_days(confirmed, "y", 2) == ["2055-03-01", "2060-05-01"]


@pytest.mark.parametrize("year", ["27", "1899", "2069", "soon"])
def test_impossible_latest_year_is_refused(read, year):
    with pytest.raises(DataError, match="latest year"):
        read(DATES[:1], ["14/03/68"], mapping={"x: latest year": year})


def test_order_of_one_column_settles_another_only_at_acceptance(read):
    cells = ["01/20/2021", "03/25/2021"], ["02/01/2021", "05/01/2021"]
    rows = read(DATES, *cells)
    assert list_days(rows, "y", 2) == ["2021-02-01", "2021-05-01"]
    assert not rows.doubts
    stored = read(DATES, *cells, mapping=rows.settled, settles=False)
    assert list_days(stored, "y", 2) == ["2021-02-01", "2021-05-01"]

    earlier = read(DATES, *cells, settles=False)
    assert list_days(earlier, "y", 2) == ["2021-01-02", "2021-01-05"]
    [doubt] = earlier.doubts
    confirmed = read(DATES, *cells, mapping=doubt.if_no)
    assert list_days(confirmed, "y", 2) == ["2021-01-02", "2021-01-05"]
    assert not confirmed.doubts


@pytest.mark.parametrize(
    ("x", "y", "day"),
    [
        (["01/20/2021"], ["02.01.2021", "05.01.2021"], "2021-01-02"),
        (["01/20/2021"], ["02/01/2021", "25/01/2021"], "2021-01-02"),
        (["2021-01-20"], ["02-01-2021", "05-01-2021"], "2021-01-02"),
    ],
    ids=["another separator", "its own proof", "ISO dates"],
)
def test_order_is_not_taken_from_other_notations_or_against_a_proof(read, x, y, day):
    rows = read(DATES, x, y)
    assert list_days(rows, "y", 1) == [day]
    assert not rows.settled


@pytest.mark.parametrize(
    ("x", "day"),
    [
        (["01/20/2021", *["called back"] * 59], "2021-01-02"),
        (["01/20/2021", "03/25/2021", "pending", ""], "2021-02-01"),
    ],
    ids=["remarks", "dates with gaps"],
)
def test_only_a_column_of_dates_proves_an_order(read, x, day):
    assert list_days(read(DATES[1:], x, ["02/01/2021", "05/01/2021"]), "y", 1) == [day]


def test_minus_is_a_label_beside_plus_only_from_an_acceptance_on(read):
    assert count_labels(read(LABEL, ["-", "+"]).frame) == {"x": {"-": 30, "+": 30}}
    earlier = read(LABEL, ["-", "+"], settles=False)
    assert count_labels(earlier.frame) == {"x": {"+": 30}}
    [doubt] = earlier.doubts
    declined = read(LABEL, ["-", "+"], mapping=doubt.if_no)
    assert count_labels(declined.frame) == {"x": {"+": 30}}
    assert not declined.doubts


@pytest.mark.parametrize(
    ("cells", "is_doubted"),
    [(["-"], True), (["-", "yes"], True), (["-", "yes", "no"], False), (["-", "A+", "B+"], False)],
)
def test_minus_without_plus_stays_missing(read, cells, is_doubted):
    rows = read(LABEL, cells)
    assert np.isnan(rows.frame.values["x"][0])
    assert bool(rows.doubts) == is_doubted


@pytest.mark.parametrize(
    ("others", "is_label"),
    [
        (["1+", "2+", "3+"], True),
        (["trace", "+", "++", "not done"], True),
        (["0", "1", "2", "3+"], False),
        (["1-2", "3-4", "5+"], False),
        (["0", "1+", "2+", "3+"], False),
        (["Negative", "+", "++"], False),
    ],
)
def test_minus_is_only_doubted_on_a_scale_with_another_lowest_grade(read, others, is_label):
    rows = read(LABEL, ["-", *others])
    assert ("-" in count_labels(rows.frame)["x"]) == is_label
    assert len(rows.doubts) == (not is_label)


def test_under_noise_no_row_changes_how_a_minus_is_read(read):
    rows = read(LABEL, ["-", "+"], epsilon=1.0, categories={"x": ["+", "++"]})
    assert np.isnan(rows.frame.values["x"][0])
    assert len(rows.doubts) == 1
    declared = read(LABEL, ["-"], epsilon=1.0, categories={"x": ["-", "+"]})
    assert count_labels(declared.frame) == {"x": {"-": 60}}


@pytest.mark.parametrize(
    ("cells", "is_doubted"),
    [
        (["AA", "Aa", "aa"], True),
        (["B/B", "B/b"], True),
        (["mM", "MM", "uM"], True),
        (["AaBb", "aabb"], True),
        (["Yes", "yes", "YES"], False),
        (["New York", "NEW YORK", "new york"], False),
        (["AA", "AG", "GG"], False),
        (["yES", *["yes"] * 29], False),
    ],
)
def test_case_is_doubted_only_where_it_may_have_a_meaning(read, cells, is_doubted):
    assert bool(read(LABEL, cells).doubts) == is_doubted


def test_either_answer_settles_genotypes(read):
    cells = ["AA", "Aa", "aa"]
    [doubt] = read(LABEL, cells).doubts
    apart = read(LABEL, cells, mapping=doubt.if_yes)
    assert count_labels(apart.frame) == {"x": {"AA (UU)": 20, "Aa (UL)": 20, "aa (LL)": 20}}
    merged = read(LABEL, cells, mapping=doubt.if_no)
    assert count_labels(merged.frame) == {"x": {"AA": 60}}
    assert not apart.doubts
    assert not merged.doubts


@pytest.mark.parametrize(
    ("cells", "is_numeric", "is_binary"),
    [
        (["0", "1"], True, True),
        (["F", "f", "M", "NA"], False, True),
        (["1", *["0"] * 19], True, True),
        (["1", *["0"] * 29], True, False),
        (["0", "1", "2"], True, False),
        (["NA"], False, False),
    ],
)
def test_binary_column_has_two_frequent_values(read, cells, is_numeric, is_binary):
    frame = read([StudyColumn("x", is_numeric)], cells).frame
    assert list_binary_columns(frame) == ["x"] * is_binary


@pytest.mark.parametrize(("n_levels", "n_warnings"), [(2, 0), (3, 1), (6, 1), (7, 0)])
def test_third_code_is_a_few_more_levels_of_a_binary_column(n_levels, n_warnings):
    levels = tuple(map(str, range(n_levels)))
    columns = [StudyColumn(name, True, levels=levels) for name in ("x", "y")]
    assert len(find_third_codes(columns, ["x"])) == n_warnings


def test_rare_value_is_a_third_code_only_beside_declared_levels():
    columns = [StudyColumn("x", True, levels=("0", "1"), has_other=True)]
    assert find_third_codes(columns, ["x"], NUMBER) == []
    assert find_third_codes(columns, ["x"], columns) == columns
