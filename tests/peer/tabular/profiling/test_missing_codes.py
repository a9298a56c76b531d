"""Tests for missing-value codes, file-wide conventions and columns that are declared missing."""

from __future__ import annotations

import warnings

import numpy as np
import pytest

from chinwag import GossipRegressor
from peer.learning.errors import DataError
from peer.tabular.io.delimited import tokenizer
from peer.tabular.loader import PredictionInput, open_to_predict, read_rows
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.tabular.profiling.missing_codes import MissingCodeDetector
from peer.tabular.refused_rows import RefusedRows
from peer.text.reading_doubt import list_doubts
from protocol.cards.tasks import Column
from tests.feature_arrays import read_features


@pytest.mark.parametrize(
    ("values", "missing", "doubtful"),
    [
        ([*range(18, 86), 888888, 988888, 999999], [888888, 988888, 999999], []),
        ([*range(18, 86), -9, -9, -1, -1], [-9, -1], []),
        ([*range(18, 86), 99, 99, 99], [], [99]),
        ([*range(120, 400), 0, 0, 0], [], [0]),
        ([1, 2, 3, 4, 5, 9] * 5, [], [9]),
        ([*range(10)] * 5, [], []),
        ([*range(-4, 30)] * 5, [], []),
        ([*range(90, 100)] * 5, [], []),
        ([-1, 0, 1] * 20, [], []),
        ([-1, 1] * 20, [], []),
        ([*range(-6, -1), *range(7)] * 5, [], [-6, -5, -4, -3, -2]),
    ],
)
def test_codes_are_judged_by_their_distance(values, missing, doubtful):
    detector = MissingCodeDetector()
    detector.add_array(np.array(values, dtype=float))
    assert detector.classify() == (missing, doubtful)


def test_word_in_numeric_column_is_missing_in_categories_and_target(make_file, make_task):
    source = make_file("temp,ward,fault\n" + "1,A,no\n2,B,yes\nUNK,UNK,no\n3,A,UNK\n" * 6)
    profile = profile_source(source, "fault")
    assert (profile.classes, profile.columns[1].texts) == ({"no": 12, "yes": 6}, ("A", "B", ""))
    rows = read_rows(make_task(derive_card_fields(profile).columns), source, {})
    assert (len(rows), rows.X[2, 1:].tolist()) == (18, [0, 1, 0])
    assert profile_source(source, "fault", overrides={"fault:UNK": "UNK"}).classes["UNK"] == 6
    assert (
        len(
            read_rows(make_task(["temp"], classes=("no", "yes", "UNK"), gappy=["temp"]), source, {})
        )
        == 24
    )


def test_late_code_corrects_the_profile(make_file, monkeypatch):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", 100)
    column = profile_source(make_file("a,b\n" + "1,x\n3,y\n" * 100 + "9999,x\n")).columns[0]
    assert (column.high, column.mean, column.missing) == (3, pytest.approx(2), 1)


def test_absent_columns_can_be_declared_missing(make_file, make_task):
    source, monday = (
        make_file("temp,fault\n1,no\n2,yes\n"),
        Column("monday", True, source="day", part="monday"),
    )
    task = make_task(["temp", "rpm", monday], gappy=["rpm"])
    with pytest.raises(DataError, match="does not record rpm, map it to NA"):
        read_rows(task, source, {})
    np.testing.assert_array_equal(
        read_rows(task, source, {"rpm": "NA", "day": "NA"}).X[0], [1, np.nan, np.nan]
    )
    with pytest.raises(DataError, match="rpm is declared missing, but"):
        read_rows(make_task(), source, {"rpm": "NA"})


def test_code_matches_a_number_on_the_card_only_without_conflict(make_file, make_task):
    task = make_task(["temp"], classes=("7", "8"))
    assert read_rows(task, make_file("temp,fault\n1,007\n2,8\n"), {}).notes == (
        "fault: 007 counts as 7.",
    )
    with pytest.raises(DataError, match="'007', which is none of the task's classes"):
        read_rows(task, make_file("temp,fault\n1,007\n2,7\n"), {})


def test_prediction_matches_headers_in_any_case(make_file, make_task):
    assert read_features(make_task(), make_file("RPM,Temp\n1,2\n"), {}).tolist() == [[2, 1]]


def test_unconventional_code_is_questioned(make_file):
    source = make_file(
        "a,b\n" + "".join(f"{value},x\n" for value in [*range(20, 40), -1234, -1234, -1234])
    )
    assert profile_source(source).notes[0].endswith("--map a:-1234=NA")
    assert profile_source(source, overrides={"a:-1234": "NA"}).columns[0].low == 20


@pytest.mark.parametrize(("deviation", "is_doubt"), [(1.5, True), (8.0, True), (40.0, False)])
def test_loose_probe_is_a_doubt_unless_the_readings_come_near_it(make_file, deviation, is_doubt):
    readings = [*np.random.default_rng(0).normal(5.0, deviation, 200).round(1), -127]
    source = make_file("air,state\n" + "".join(f"{value},ok\n" for value in readings))
    answers = [doubt.if_yes for doubt in list_doubts(profile_source(source).notes)]
    assert answers == [{"air:-127": "NA"}] * is_doubt


@pytest.mark.parametrize("code", [0.0, 999.0, -999.0])
def test_local_fit_on_an_array_uses_a_code_as_it_is_and_warns(code):
    X = np.random.default_rng(0).normal(230.0, 25.0, (200, 2)).round()
    y = X.sum(axis=1)
    with warnings.catch_warnings(action="error"):
        GossipRegressor().fit(X, y)
    X[::5, 1] = code
    with pytest.warns(UserWarning, match=rf"\(column 1: {code:g}\)"):
        GossipRegressor().fit(X, y)


def test_mapped_code_is_imputed_in_any_spelling(make_task, make_file):
    task = make_task(columns=(Column("air", True), Column("door", True)))
    cells = ["4.50", "-127", "-127.00", "4.5x", *["5.25"] * 20]
    source = make_file("air,door\n" + "".join(f"{cell},1\n" for cell in cells))
    mapping = {"air:-127": "NA"}
    refused = RefusedRows()
    table = open_to_predict(task, source, mapping)
    list(PredictionInput(task, table, mapping, refused=refused).encode_blocks())
    assert refused.lines == {5}
