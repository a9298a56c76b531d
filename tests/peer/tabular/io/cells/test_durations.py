"""Tests for parsing durations and distinguishing them from times of day."""

from __future__ import annotations

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.io.cells.durations import parse_duration
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from protocol.cards.tasks import Column
from tests.feature_arrays import read_to_predict

DAYS = "2026-02-01 07:02", "2026-02-02 18:30"
"""Timestamps for the column next to the durations."""


@pytest.mark.parametrize(
    ("cell", "value"),
    [
        ("00:31:40", 1900),
        ("31:40:00", 114_000),
        ("75:10", 4510),
        ("6:18", 378),
        ("1:02.35", 62.35),
        ("0 days 01:00:05", 3605),
        ("1 day, 2:03:04", 93_784),
        ("6:60", None),
        ("7:45 PM", None),
        ("12", None),
        ("", None),
    ],
)
def test_duration_is_parsed_as_seconds(cell, value):
    assert parse_duration(cell) == value


def test_has_hours_affects_only_two_part_durations():
    assert [parse_duration(cell, has_hours=True) for cell in ("7:45", "00:31:40", "1:02.5")] == [
        27_900,
        1900,
        62.5,
    ]


@pytest.fixture
def profile_column(make_file):
    """Return a function that profiles a column of two alternating cells next to a date column."""

    def look(name, cells, days=DAYS, kind=None, said=None):
        rows = "".join(f"{days[k % 2]},{cells[k % 2]},{k % 7}.5\n" for k in range(20))
        return profile_source(
            make_file(f"day,{name},y\n{rows}"),
            "y",
            kinds={name: kind} if kind else None,
            overrides=said,
        )

    return look


@pytest.mark.parametrize(
    ("name", "cells", "days", "holds"),
    [
        ("took", ("00:31:40", "31:40:00"), ("2026-02-01", "2026-02-02"), "duration"),
        ("took", ("75:10", "59:40"), ("2026-02-01", "2026-02-02"), "duration"),
        ("Avg Pace", ("6:18", "7:02"), ("2026-02-01", "2026-02-02"), "duration"),
        ("Dauer", ("07:30", "08:15"), ("2026-02-01", "2026-02-02"), "duration"),
        ("Time", ("00:31:40", "01:52:07"), DAYS, "duration"),
        ("Time", ("00:31:40", "01:52:07"), ("2026-02-01", "2026-02-02"), "date"),
        ("left", ("07:31", "19:12"), DAYS, "date"),
        ("space", ("07:31", "19:12"), DAYS, "date"),
        ("left", ("24:00", "19:12"), DAYS, "date"),
    ],
)
def test_duration_is_inferred_from_values_name_and_context(
    profile_column, name, cells, days, holds
):
    assert profile_column(name, cells, days).columns[1].holds == holds


def test_one_invalid_clock_time_implies_duration(make_file):
    found = profile_source(
        make_file(
            "km,took\n"
            + "".join(f"{k * k},{8 + k % 9}:00:00\n" for k in range(40))
            + "90,31:40:00\n95,\n99,DNF\n"
        )
    )
    assert (found.columns[1].holds, found.columns[1].high, found.columns[1].missing) == (
        "duration",
        114_000,
        2,
    )
    assert "If it is the time of day: task new … --kind took=date" in found.notes[0]


def test_inferred_type_note_offers_override(profile_column):
    cells = "00:31:40", "01:52:07"
    taken = profile_column("Time", cells)
    assert taken.notes == (
        "Time is read as a duration in seconds. If it is the time of day: task new … --kind Time=date",
    )
    assert (taken.columns[1].kind, taken.columns[1].low, taken.columns[1].high) == (
        "number",
        1900,
        6727,
    )
    as_time = profile_column("Time", cells, kind="date")
    assert (as_time.notes, as_time.columns[1].parts) == ((), ("hour",))
    asked = profile_column("Time", cells, days=("2026-02-01", "2026-02-02"))
    assert asked.notes == (
        "Time is read as the time of day. If it is a duration: task new … --kind Time=duration",
    )
    for kind in ("duration", "number"):
        overridden = profile_column("Time", cells, days=("2026-02-01", "2026-02-02"), kind=kind)
        assert (overridden.notes, overridden.columns[1].holds, overridden.columns[1].low) == (
            (),
            "duration",
            1900,
        )


def test_one_override_resolves_two_part_durations(profile_column):
    found = profile_column("slept", ("7:45", "6:30"), kind="duration")
    assert found.notes == (
        "slept: 7:45 was read as 465 seconds. If it is 27900: chinwag task new NAME --map slept:7:45=27900",
    )
    overridden = profile_column(
        "slept", ("7:45", "6:30"), kind="duration", said={"slept:7:45": "27900"}
    )
    assert (overridden.notes, overridden.columns[1].low, overridden.columns[1].high) == (
        (),
        23_400,
        27_900,
    )
    assert profile_column("took", ("59:40", "1:02:10"), kind="duration").notes == (), (
        "a three-part value implies that two parts are m:ss"
    )


def test_time_inference_uses_all_rows(make_file):
    rows = "".join(f"2026-02-01 07:02,{k // 60:02}:{k % 60:02}:00,{k % 7}.5\n" for k in range(1000))
    found = profile_source(make_file(f"day,seen,y\n{rows}"))
    assert (found.columns[1].holds, found.notes) == ("date", ())


def test_text_cannot_be_declared_a_duration(profile_column):
    with pytest.raises(DataError, match="left cannot be a duration"):
        profile_column("left", ("north", "south"), kind="duration")


def test_duration_column_has_unit_seconds(profile_column):
    fields = derive_card_fields(profile_column("took", ("00:31:40", "31:40:00")))
    assert Column("took", False, unit="s") in fields.columns


def test_duration_target_suggests_regression(make_file):
    found = profile_source(
        make_file(
            "km,took\n" + "".join(f"{k},0{k}:10:00\n" for k in range(1, 9)) + "30,31:40:00\n"
        ),
        "took",
    )
    assert (found.classes, found.suggested) == ({}, "ridge")


@pytest.fixture
def runs(make_task):
    return make_task(columns=(Column("took", True, unit="s"), Column("km", False)))


def test_numeric_column_reads_times_as_seconds(runs, make_file):
    rows = read_rows(runs, make_file("took,km,fault\n00:31:40,5,no\n1:05,0,yes\n--,3,no\n"), {})
    assert np.array_equal(rows.X, [[1900, 5], [65, 0], [np.nan, 3]], equal_nan=True)
    assert rows.notes == ("took: '--' counts as missing (1 cell).",)


def test_hours_override_applies_to_other_files(runs, make_file):
    source = make_file("took,km,fault\n7:45,5,no\n6:30,0,yes\n")
    assert read_rows(runs, source, {}).notes == (
        "took: 7:45 was read as 465 seconds. If it is 27900: chinwag data map pumps took:7:45=27900",
    )
    said = {"took:7:45": "27900"}
    assert read_rows(runs, source, said).X[:, 0].tolist() == [27_900, 23_400]
    assert read_to_predict(runs, make_file("took,km\n8:00,1\n"), said)[0].tolist() == [[28_800, 1]]


def test_invalid_durations_are_missing_and_reported(runs, make_file):
    rows = read_rows(
        runs, make_file("took,km,fault\n" + "01:00:00,5,no\n" * 30 + "DNF,2,yes\n"), {}
    )
    assert np.isnan(rows.X[-1, 0])
    assert rows.notes == ("took: 'DNF' is not a duration and counts as missing (1 cell).",)


def test_seconds_are_reported_for_unitless_column(make_task, make_file):
    task = make_task(columns=(Column("took", False),), target="rest", model="ridge")
    rows = read_rows(task, make_file("took,rest\n00:01:00,00:02:00\n00:03:00,00:04:00\n"), {})
    assert (rows.X.tolist(), rows.y.tolist()) == ([[60], [180]], [120, 240])
    assert rows.notes == (
        "took holds times here, which are read as seconds.",
        "rest holds times here, which are read as seconds.",
    )


def test_conversion_to_minutes_requires_confirmation(make_task, make_file):
    task, source = (
        make_task(columns=(Column("took", False, unit="min"),)),
        make_file("took,fault\n00:31:30,no\n00:01:00,yes\n"),
    )
    with pytest.raises(DataError, match="took in s instead of min") as refused:
        read_rows(task, source, {})
    assert refused.value.next == "chinwag data map pumps --unit took=s"
    assert read_rows(task, source, {"took: unit": "s"}).X.tolist() == [[31.5], [1]]


def test_date_column_parses_spreadsheet_serials(make_task, make_file):
    source = make_file("visit,fault\n46054,no\n46055.75,yes\n2026-02-03 06:00,no\n")
    task = make_task(columns=make_date_columns("visit", ["weekday", "hour"], (), is_gappy=True))
    rows = read_rows(task, source, {})
    assert rows.X[:, :3].tolist() == [[0, 0, 0], [1, 0, 0], [0, 1, 0]], (
        "a Sunday, a Monday and a Tuesday"
    )
    assert rows.X[:, 6].round(9).tolist() == [0, -1, 1], (
        "midnight, six in the evening, six in the morning"
    )
    assert rows.notes == ("visit: 46054 was read as 2026-02-01 (a spreadsheet date).",)
