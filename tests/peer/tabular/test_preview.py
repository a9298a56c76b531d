"""Tests for the web page's target guess, override choices and row preview."""

from __future__ import annotations

import pytest

from peer.tabular.preview import inspect_source, preview
from peer.tabular.series.forecast_proposal import build_columns
from protocol.cards.forecasts import HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Target

NOTHING = {"kinds": {}, "map": {}}


def rows(head: str, *cells: str, count: int = 40) -> str:
    """Build CSV text from cell templates, in which {n} is the row number."""
    return f"{head}\n" + "".join(
        ",".join(cell.format(n=n, m=n % 7, day=1 + n % 28) for cell in cells) + "\n"
        for n in range(count)
    )


@pytest.mark.parametrize(
    ("text", "target"),
    [
        (rows("a,b", "{n}", "{m}"), "b"),
        (rows("class,a,b", "c{m}", "{n}", "{m}"), "class"),
        (rows("a,fault,note", "{n}", "f{m}", "somebody wrote {n}"), "fault"),
        (rows("load,place,day", "{n}.5", "hall", "2026-03-{day:02}"), "load"),
        (rows("name,day", "pump {n}", "2026-03-{day:02}"), None),
    ],
)
def test_target_is_guessed_by_name_or_position(make_file, text, target):
    assert inspect_source(make_file(text), None, NOTHING, {})["target"] == target


def test_requested_target_is_kept_if_present(make_file):
    source = make_file(rows("a,b,c", "{n}", "{m}", "{n}.5"))
    assert inspect_source(source, "a", NOTHING, {})["target"] == "a"
    assert inspect_source(source, "gone", NOTHING, {})["target"] == "c"


def test_task_is_proposed_unless_all_targets_are_missing(make_file):
    found = inspect_source(make_file(rows("a,b", "{n}", "{m}") + "7,\n"), "b", NOTHING, {})
    assert found["card"] is not None
    assert (
        "The target b is missing in 1 of 41 rows; those are not used for training."
        in found["remarks"]
    )
    found = inspect_source(make_file("a,b\n" + "7,\n" * 30), "b", NOTHING, {})
    assert found["card"] is None
    assert (
        found["obstacle"]
        == "b is missing in every row. Fill in some values, then add the file again."
    )


def test_offered_choices_override_interpretation(make_file):
    source = make_file(
        rows("day,rest,y", "0{m}/08/2026", "0{m}:1{m}", "{n}.5").replace("00/", "09/")
    )
    found = inspect_source(source, "y", NOTHING, {})
    assert found["choices"] == [
        {
            "note": "day: 09/08/2026 was read as 2026-08-09.",
            "otherwise": "It is 2026-09-08",
            "kinds": {},
            "map": {"day:09/08/2026": "2026-09-08"},
        },
        {
            "note": "rest is read as the time of day.",
            "otherwise": "It is a duration",
            "kinds": {"rest": "duration"},
            "map": {},
        },
    ]
    overrides = {key: {**found["choices"][0][key], **found["choices"][1][key]} for key in NOTHING}
    again = inspect_source(source, "y", overrides, {})
    assert (again["said"], [column["holds"] for column in again["columns"]]) == (
        overrides,
        ["date", "duration", "number"],
    )
    assert "rest is read as the time of day." not in [choice["note"] for choice in again["choices"]]


def test_preview_shows_newest_rows_in_either_order(make_file):
    task = draft_task((Column("a", False),), Target("b", ()), "ridge", 0.0, name="t")
    text = rows("day,a,b", "2026-03-{day:02}", "{n}", "{m}", count=28)
    head, *lines = text.splitlines()
    up, down = make_file(text), make_file("\n".join([head, *reversed(lines)]))
    three = [["2026-03-28", "27", "6"], ["2026-03-27", "26", "5"], ["2026-03-26", "25", "4"]]
    assert preview(task, up, {})["three"] == preview(task, down, {})["three"] == three
    # Partial lines and totals rows are excluded.
    assert preview(task, make_file(text + "2026-03-2"), {})["three"] == three
    assert preview(task, make_file(text + "\nTotal,378,84\n"), {})["three"] == three


@pytest.mark.parametrize(
    ("time", "series", "used"),
    [
        ("date", "a.power", {"date", "clock", "a.power"}),
        ("clock", "a.power", {"date", "clock", "a.power"}),
        ("date", "*.power", {"date", "clock", "a.power", "b.power"}),
        ("date", "volts by room", {"date", "clock", "volts", "room"}),
    ],
)
def test_preview_of_a_forecast_marks_every_column_that_is_read(make_file, time, series, used):
    names = ["date", "clock", "a.power", "b.power", "volts", "room"]
    lines = [f"2026-03-0{1 + n // 24},{n % 24:02}:00,{n},{n % 5},230,r{n % 2}" for n in range(72)]
    source = make_file("\n".join([",".join(names), *lines]))
    settings = Forecast(HOUR_S, 24, None)
    task = draft_task(build_columns(time, series), NO_TARGET, "forecast", forecast=settings)
    result = preview(task, source, {})
    assert result["error"] is None
    assert set(result["used"]) == used
    assert result["columns"] == names
