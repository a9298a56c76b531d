"""Reading of logs for forecast tasks, and the proposal of such a task."""

import itertools
import random
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.profiling.dataset_profile import profile_source
from peer.tabular.series.forecast_proposal import ForecastChoices, build_columns, propose_forecast
from peer.tabular.series.reading_kinds import names_an_amount
from peer.tabular.series.readings import read_readings
from peer.tabular.series.wrong_clocks import find_wrong_times
from peer.worker.forecast_reports import build_report
from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

pytestmark = pytest.mark.slow_file

START = datetime(2026, 3, 1)
BERLIN = ZoneInfo("Europe/Berlin")


def make_task(step_s=HOUR_S, horizon=24, is_counter=None):
    return draft_task(
        build_columns("time", "kwh"),
        NO_TARGET,
        "forecast",
        forecast=Forecast(step_s, horizon, is_counter),
    )


@pytest.fixture
def write_log(tmp_path):
    def write(rows, header="time,kwh"):
        path = tmp_path / "log.csv"
        path.write_text(
            "".join(f"{line}\n" for line in [header, *(",".join(map(str, row)) for row in rows)])
        )
        return str(path)

    return write


def list_rows(values, interval_s=HOUR_S):
    return [(START + timedelta(seconds=k * interval_s), value) for k, value in enumerate(values)]


def propose(source, **choices):
    return propose_forecast(profile_source(source), ForecastChoices("kwh", **choices), {})


def test_unsorted_repeated_and_blank_readings_are_averaged_into_periods(write_log):
    rows = [*list_rows([1, 3, 5, 7, "", "unavailable", 2, 4], 1800), (START, 2), ("", 9)]
    random.Random(0).shuffle(rows)
    series = read_readings(make_task(), write_log(rows), {}).series
    assert list(series.periods - series.periods[0]) == [0, 1, 3]
    assert list(series.values) == [2.0, 6.0, 3.0]


def test_unfinished_period_is_left_out_and_the_forecast_starts_after_it(write_log):
    readings = read_readings(make_task(), write_log(list_rows([1] * 6 + [9, 9], 600)), {})
    assert list(readings.series.values) == [1.0]
    assert build_report(make_task(), readings, None).steps[0].time == "2026-03-01T02:00:00"


def test_slower_device_gets_a_forecast_for_every_step(write_log):
    task = make_task(900, 96)
    day = [k % 24 * (24 - k % 24) for k in range(120)]
    report = build_report(task, read_readings(task, write_log(list_rows(day)), {}), None)
    assert report.summary.method == "previous_cycle"
    assert [step.forecast for step in report.steps[3::4]] == day[:24]
    assert all(step.low is not None for step in report.steps)
    assert "less often than the step" in report.notes[-1]


def test_counter_is_differenced_across_a_reset_a_dropout_and_a_glitch(write_log):
    totals = [1000 + 2 * k for k in range(30)] + [2 + 2 * k for k in range(30)]
    totals[10] = 0
    readings = read_readings(make_task(), write_log(list_rows(totals)), {})
    assert readings.is_counter
    assert list(readings.series.values) == [2.0] * 59
    totals[20] -= 5
    assert (
        read_readings(
            make_task(is_counter=True), write_log(list_rows(totals)), {}
        ).series.values.sum()
        == 118.0
    )


def test_counter_that_restarts_every_day_keeps_its_nights(write_log):
    hourly = [1.0 if 9 <= k % 24 < 17 else 0.0 for k in range(96)]
    totals = np.cumsum(np.reshape(hourly, (4, 24)), axis=1).ravel()
    readings = read_readings(make_task(), write_log(list_rows(totals)), {})
    assert readings.is_counter
    assert list(readings.series.values) == hourly[1:]


def test_outage_of_a_counter_is_bridged_for_up_to_a_day(write_log):
    rows = list_rows(range(100, 160))
    assert (
        list(read_readings(make_task(), write_log(rows[:20] + rows[40:]), {}).series.values)
        == [1.0] * 59
    )
    assert len(read_readings(make_task(), write_log(rows[:20] + rows[50:]), {}).series) == 28


def test_counter_choice_is_followed_or_explained(write_log):
    assert not read_readings(
        make_task(is_counter=False), write_log(list_rows(range(5, 65))), {}
    ).is_counter
    readings = read_readings(make_task(is_counter=True), write_log(list_rows([5, 6] * 30)), {})
    assert not readings.is_counter
    assert "often falls" in readings.notes[0]


@pytest.mark.parametrize("mapping", [{}, {"time: zone": "Europe/Berlin"}])
@pytest.mark.parametrize(
    "first_day", [datetime(2026, 3, 20, tzinfo=UTC), datetime(2026, 10, 16, tzinfo=UTC)]
)
def test_daily_pattern_follows_the_wall_clock_across_summer_time(write_log, first_day, mapping):
    instants = [first_day + timedelta(hours=k) for k in range(11 * 24)]
    rows = [
        (
            (time if mapping else time.astimezone(BERLIN)).isoformat(),
            abs(time.astimezone(BERLIN).hour - 12),
        )
        for time in instants
    ]
    report = build_report(make_task(), read_readings(make_task(), write_log(rows), mapping), None)
    assert (
        report.steps[0].time == (instants[-1] + timedelta(hours=1)).astimezone(BERLIN).isoformat()
    )
    assert [step.forecast for step in report.steps] == [
        abs(datetime.fromisoformat(step.time).hour - 12) for step in report.steps
    ]


def test_forecast_in_a_named_zone_skips_the_missing_hour(write_log):
    rows = [
        ((datetime(2026, 3, 28, tzinfo=UTC) + timedelta(hours=k)).isoformat(), k % 5)
        for k in range(24)
    ]
    report = build_report(
        make_task(),
        read_readings(make_task(), write_log(rows), {"time: zone": "Europe/Berlin"}),
        None,
    )
    assert [step.time for step in report.steps[:2]] == [
        "2026-03-29T01:00:00+01:00",
        "2026-03-29T03:00:00+02:00",
    ]


def test_times_of_an_unset_clock_are_ignored(write_log):
    rows = [("1970-01-01 00:00:12", 4), *list_rows([1, 2, 3] * 20), ("2099-01-01 00:00:00", 4)]
    readings = read_readings(make_task(), write_log(rows), {})
    assert len(readings.series) == 60
    assert "clock was wrong (2 times" in readings.notes[-1]


def test_report_says_when_the_readings_become_stale(write_log):
    rows = [(f"{time}Z", value) for time, value in list_rows([1, 2, 3] * 20)]
    report = build_report(make_task(), read_readings(make_task(), write_log(rows), {}), None)
    last = (START + timedelta(hours=59)).replace(tzinfo=UTC).timestamp()
    assert not report.as_of(last + HOUR_S).summary.is_stale
    assert report.as_of(last + 3 * HOUR_S).summary.is_stale


@pytest.mark.parametrize(
    ("interval_s", "step_s", "horizon"),
    [(10, 60, 1440), (61, 60, 1440), (300, 300, 288), (HOUR_S, HOUR_S, 24), (DAY_S, DAY_S, 7)],
)
def test_proposal_finds_the_step(write_log, interval_s, step_s, horizon):
    fields, settings = propose(write_log(list_rows([1.5, 2.5, 0.5] * 20, interval_s)))
    assert settings == Forecast(step_s, horizon, readings="amount", is_mixed=True)
    assert [column.origin for column in fields.columns] == ["time", "kwh"]


def test_proposal_finds_unix_times_and_a_counter(write_log):
    fields, settings = propose(
        write_log([(1_772_323_200 + 900 * k, 50 + k / 4) for k in range(200)], "timestamp,kwh")
    )
    assert settings == Forecast(900, 96, is_counter=True, readings="amount", is_mixed=True)
    assert fields.notes[0] == "The times are in the column timestamp."
    assert "running total" in fields.notes[2]


@pytest.mark.parametrize(
    ("rows", "choices", "message"),
    [
        ([(f"row {k}", k % 7) for k in range(50)], {}, "no column of times"),
        ([(f"row {k}", k % 7) for k in range(50)], {"time_column": "time"}, "no usable times"),
        (
            [(f"{k % 24:02}:00", k % 7) for k in range(50)],
            {"time_column": "time"},
            "no usable times",
        ),
        ([(START, k % 7) for k in range(50)], {}, "same time"),
        (list_rows([1, 5, 3] * 9, 7 * DAY_S), {}, "7 d apart"),
        (list_rows(["on", "off"] * 20), {}, "does not hold numbers"),
        (list_rows([1, 5, 3] * 9), {"step_s": 420}, "cannot be 7 min"),
        (list_rows([1, 5, 3] * 9), {"horizon_s": 5400}, "not a whole number of steps"),
        (list_rows([1, 5, 3] * 9), {"horizon_s": 40 * DAY_S}, "at most 28 d"),
    ],
)
def test_unusable_logs_and_choices_are_explained(write_log, rows, choices, message):
    with pytest.raises(DataError, match=message):
        propose(write_log(rows), **choices)


@pytest.mark.parametrize("time_column", [None, "Date", "Hour"])
@pytest.mark.parametrize(
    "pattern", ["%Y-%m-%d,%H:%M", "%d/%m/%Y,%H:%M:%S", "%m/%d/%Y,%I:%M %p", "%Y-%m-%d,%H"]
)
def test_proposal_combines_separate_date_and_time_columns(write_log, pattern, time_column):
    rows = [(time.strftime(pattern), value) for time, value in list_rows([1, 5, 3] * 120)]
    fields, settings = propose(write_log(rows, "Date,Hour,kwh"), time_column=time_column)
    assert settings == Forecast(HOUR_S, 24, readings="amount", is_mixed=True)
    assert (
        fields.notes[0]
        == "The times combine the date in the column Date with the time of day in the column Hour."
    )


@pytest.mark.parametrize("header", ["date,time,sunrise,kwh", "time,clock,sunrise,kwh"])
def test_separate_date_and_time_give_the_same_series_as_timestamps(write_log, header):
    rows = list_rows([1, 5, 3, 4, 2] * 20)
    expected = read_readings(make_task(), write_log(rows), {}).series
    split_rows = [(time.date(), time.time(), "06:41", value) for time, value in rows]
    split_rows[24] = (START.date(), "24:00", "06:41", rows[24][1])
    split_rows.append((START.date(), "", "06:41", 99))
    readings = read_readings(make_task(), write_log(split_rows, header), {})
    np.testing.assert_array_equal(readings.series.periods, expected.periods)
    np.testing.assert_array_equal(readings.series.values, expected.values)
    assert "combine the date" in readings.notes[-1]


def test_time_of_day_in_a_daily_log_is_not_the_time_of_the_reading(write_log):
    rows = [
        (time.date(), f"06:{time.day:02}", value)
        for time, value in list_rows([1, 5, 3] * 20, DAY_S)
    ]
    fields, settings = propose(write_log(rows, "date,sunrise,kwh"))
    assert settings == Forecast(DAY_S, 7, readings="amount", is_mixed=True)
    assert fields.notes[0].startswith("The times are in the column date")


@pytest.mark.parametrize("style", ["naive", "descending", "offset", "zone"])
@pytest.mark.parametrize(
    ("interval_s", "step_s"), [(60, 60), (900, 900), (900, HOUR_S), (HOUR_S, HOUR_S)]
)
def test_repeated_hour_does_not_double_the_increase_of_a_counter(
    write_log, interval_s, step_s, style
):
    start = datetime(2026, 10, 24, tzinfo=UTC)
    rows = []
    for elapsed_s in range(0, 30 * HOUR_S + 1, interval_s):
        time = start + timedelta(seconds=elapsed_s)
        if style != "zone":
            time = time.astimezone(BERLIN)
        if style in ("naive", "descending"):
            time = time.replace(tzinfo=None)
        rows.append((time.isoformat(), 5000 + elapsed_s // 60))
    if style == "descending":
        rows.reverse()
    mapping = {"time: zone": "Europe/Berlin"} if style == "zone" else {}
    readings = read_readings(make_task(step_s), write_log(rows), mapping)
    assert readings.is_counter
    assert list(readings.series.values) == [step_s / 60] * (29 * HOUR_S // step_s)


def test_misplaced_and_duplicate_rows_of_a_counter_are_not_a_change_of_the_clock(write_log):
    rows = list_rows(range(100, 300), 1800)
    rows[3], rows[4] = rows[4], rows[3]
    rows.insert(51, rows[50])
    assert list(read_readings(make_task(1800), write_log(rows), {}).series.values) == [1.0] * 199


@pytest.mark.parametrize(
    "name",
    [
        "kwh",
        "energy (Wh)",
        "Gas m³",
        "rain_mm",
        "plug.energy",
        "importKwh",
        "Power consumption (kWh)",
    ],
)
def test_amount_is_recognized_by_its_name(name):
    assert names_an_amount(name)


@pytest.mark.parametrize(
    "name",
    [
        "value",
        "ENERGY.Voltage",
        "consumption (W)",
        "flow m3/h",
        "PM10 µg/m³",
        "EUR/MWh",
        "tank litres",
    ],
)
def test_level_is_not_taken_for_an_amount(name):
    assert not names_an_amount(name)


@pytest.mark.parametrize(("kind", "expected"), [("level", 7.0), ("amount", 28.0), ("total", 0.0)])
def test_chosen_kind_overrides_the_detected_one(write_log, kind, expected):
    source = write_log(list_rows([6, 7, 8, 7] * 60, 900))
    fields, settings = propose(source, step_s=HOUR_S, readings=kind)
    task = draft_task(fields.columns, NO_TARGET, "forecast", forecast=settings)
    assert set(read_readings(task, source, {}).series.values) == {expected}


def test_stored_task_keeps_averaging_amounts_and_says_so(write_log):
    readings = read_readings(make_task(), write_log(list_rows([1, 3] * 60, 1800)), {})
    assert set(readings.series.values) == {2.0}
    assert "--readings amount" in readings.notes[0]


@pytest.mark.parametrize("order", list(itertools.permutations(range(4))))
def test_files_in_any_order_are_not_a_wrong_clock(order):
    times_s = HOUR_S * np.arange(96).reshape(4, 24)
    assert not find_wrong_times(times_s[list(order)].ravel()).any()


def test_unit_row_takes_precedence_over_a_suffix_of_the_name(write_log):
    source = write_log(list_rows([1.5, 5, 3] * 20), "time,TotW (Avg)\n,[W]")
    fields, _ = propose_forecast(profile_source(source), ForecastChoices("TotW (Avg)"), {})
    assert fields.columns[1].unit == "W"


@pytest.mark.parametrize(
    "day", [datetime(2026, 3, 27, tzinfo=BERLIN), datetime(2026, 10, 23, tzinfo=BERLIN)]
)
def test_daily_amount_covers_a_day_of_23_or_25_hours(write_log, day):
    rows = [
        ((day.astimezone(UTC) + timedelta(hours=k)).astimezone(BERLIN), 1 + k % 3)
        for k in range(120)
    ]
    task = draft_task(
        build_columns("time", "kwh"),
        NO_TARGET,
        "forecast",
        forecast=Forecast(DAY_S, 7, readings="amount"),
    )
    readings = read_readings(task, write_log(rows), {})
    assert readings.series.values[2] == sum(
        value for time, value in rows if time.day == day.day + 2
    )
    assert not readings.notes


@pytest.mark.parametrize("pattern", ["%m/%d/%Y %H:%M", "%d/%m/%Y %H:%M"])
def test_spacing_settles_the_order_of_day_and_month(write_log, pattern):
    rows = [(time.strftime(pattern), value) for time, value in list_rows([1, 5, 3] * 32)]
    readings = read_readings(make_task(), write_log(rows), {})
    assert np.ptp(readings.series.periods) == 95
    assert not readings.notes
