"""Tests of identifier normalization and of loading one row per identifier."""

import numpy as np
import pytest

from peer.core.vertical.stored_state import TableSettings
from peer.learning.errors import DataError
from peer.vertical import table_loader
from peer.vertical.identifiers import normalize_identifiers, split_holdout
from protocol.vertical import JoinRule

TEXT, EXACT, INTEGER, QUARTER_HOUR = (
    JoinRule("text", 0),
    JoinRule("exact", 0),
    JoinRule("integer", 0),
    JoinRule("time", 900),
)


@pytest.fixture
def write(tmp_path):
    def write(text, **settings):
        (tmp_path / "t.csv").write_text(text)
        return TableSettings(str(tmp_path / "t.csv"), "id", **settings)

    return write


@pytest.mark.parametrize(
    ("join", "cell", "expected"),
    [
        (TEXT, " \uff21b-1 ", "ab-1"),
        (TEXT, "007", "007"),
        (TEXT, "NULL", ""),
        (EXACT, "Ab", "Ab"),
        (INTEGER, "007.0", "7"),
    ],
)
def test_identifiers_are_normalized(join, cell, expected):
    assert normalize_identifiers([cell], join, None, str) == [expected]


@pytest.mark.parametrize(
    "cell",
    [
        "2026-07-31T00:00Z",
        "2026-07-31 00:14:59.5 UTC",
        "2026-07-31T05:35:00+05:30",
        "2026-07-30T20:30:00-0330",
        "31.07.2026 02:10",
        "7/31/2026 2:10 AM",
        "2026-07-31",
        "1785456010",
        "1785456010000",
    ],
)
def test_time_formats_fall_in_the_same_bucket(cell):
    assert normalize_identifiers([cell, ""], QUARTER_HOUR, "Europe/Berlin", str) == [
        "1785456000",
        "",
    ]


@pytest.mark.parametrize(
    ("rows", "join", "settings", "message", "remedy"),
    [
        ("A,1\nb,2\na,3", TEXT, {}, "'a' occurs in lines 2 and 4", "--duplicates"),
        ("1,1\nx2,2", INTEGER, {}, "'x2' in line 3", "--id-kind text"),
        ("2026-01-01 10:00,1", QUARTER_HOUR, {}, "has no time zone", "--timezone"),
        ("2026-01-01 10:00,1", QUARTER_HOUR, {"timezone": "Berlin"}, "is unknown", "Europe/Berlin"),
        ("soon,1", QUARTER_HOUR, {}, "not a date and time", "write times like"),
        ("a,1\nb,2", TEXT, {}, "needs at least 250", "more rows"),
        ("a,1\nb,2\nc,3\nd,4", TEXT, {}, "more than 3 rows", "fewer rows"),
    ],
)
def test_unusable_table_gets_a_remedy(write, monkeypatch, rows, join, settings, message, remedy):
    monkeypatch.setattr(table_loader, "MAX_ROWS", 3)
    with pytest.raises(DataError, match=message) as error:
        table_loader.inspect_table(write(f"id,x\n{rows}\n", **settings), join)
    assert remedy in error.value.next


@pytest.mark.parametrize(
    ("rule", "number", "category"), [("first", 1.5, "u"), ("last", 4.5, "v"), ("mean", 3.0, "v")]
)
def test_duplicates_are_merged(write, rule, number, category):
    text = "id;x;c\na;1,5;u\nb;;\n;9;u\nA;;V\na;4,5;v\n"
    table = table_loader.load_table(
        write(text, duplicates=rule, columns={"x": "number", "c": "category"}), TEXT
    )
    assert table.identifiers == ["a", "b"]
    np.testing.assert_array_equal(table.columns["x"], [number, np.nan])
    assert table.columns["c"].tolist() == [category, ""]
    assert table.notes[0].startswith("Line 3 of t.csv is empty except for text")
    assert table.notes[1:] == ("Rows without an identifier were skipped: 1.",)


def test_lead_without_features_predicts_from_a_list_of_identifiers(write):
    assert table_loader.load_prediction_rows(write("id\nA\nb\n"), TEXT).identifiers == ["a", "b"]


def test_latest_buckets_are_held_out():
    assert split_holdout([str(900 * k) for k in range(12, 2, -1)], QUARTER_HOUR)[1] == [
        "9900",
        "10800",
    ]


def test_prediction_ignores_the_case_of_headers(write):
    rows = table_loader.load_prediction_rows(
        write("ID,Age\na,31\nb,47\n", columns={"age": "number"}), TEXT
    )
    assert (rows.identifiers, rows.columns["age"].tolist()) == (["a", "b"], [31, 47])
    assert table_loader.load_prediction_rows(write("ID\na\n"), TEXT).identifiers == ["a"]


def test_misspelled_exclusion_is_refused_rather_than_ignored(write):
    with pytest.raises(DataError, match="Did you mean 'Age'"):
        table_loader.inspect_table(write("id,Age\na,31\nb,47\n"), TEXT, drop=["age"])


def test_missing_value_codes_are_reported_with_an_option(write):
    rows = "".join(
        f"p{k},{-999 if k < 5 else 20 + k % 9},{-999 if k < 5 else k % 7}\n" for k in range(60)
    )
    (note,) = table_loader.load_table(
        write("id,temp,unused\n" + rows, columns={"temp": "number"}), TEXT
    ).notes
    assert note.startswith("temp: -999")
    assert note.endswith("--map temp:-999=-999")


def test_only_a_frequent_word_of_the_training_rows_stands_for_a_missing_number(write):
    cells = ["later"] * 5 + ["oops"] + [str(20 + k % 90) for k in range(400)]
    rows = "".join(f"p{k},{cell}\n" for k, cell in enumerate(cells))
    settings = table_loader.inspect_table(write(f"id,temp\n{rows}"), TEXT).table
    assert table_loader.load_prediction_rows(settings, TEXT).unreadable == {("temp", "oops"): [5]}
