"""The row of a log that is published, and the time for which it stays current."""

from datetime import UTC, datetime, timedelta

import numpy as np
import pytest

from peer.tabular.io.delimited.tokenizer import Block
from peer.tabular.io.table import read_table
from peer.tabular.loader import PredictionInput, open_to_predict
from peer.tabular.series.newest_row import (
    MIN_REPEATS,
    NewestRow,
    drop_overdue_readings,
    find_newest_row,
)
from tests.peer.tabular.device_logs import SCHEDULES, START, make_log


@pytest.fixture
def open_log(make_task, make_file):
    task = make_task(("temp",), "power", model="ridge")

    def open_text(text):
        table = open_to_predict(task, make_file(text), {})
        return task, PredictionInput(task, table, {})

    return open_text


def format_time(minute):
    return (START + timedelta(minutes=minute)).replace(tzinfo=UTC).isoformat()


def write_rows(first_column, last_rows):
    """Return a log with 30 complete rows, whose first column has times, a counter or a name."""
    first = {"time": format_time, "uptime": lambda k: 60_000 * k, "unit": lambda k: "A"}
    rows = [f"{20 + k % 7},{60 + k % 3},{50 + k % 5},ok" for k in range(30)] + last_rows
    lines = [f"{first[first_column](k)},{row}\n" for k, row in enumerate(rows)]
    return f"{first_column},temp,power,humidity,state\n" + "".join(lines)


@pytest.mark.parametrize("first_column", ["time", "uptime", "unit"])
@pytest.mark.parametrize(
    ("last_rows", "is_withdrawn"),
    [
        ([",,61.5,"], False),
        (["nan,nan,61.5,ok"], False),
        ([",,,", ",,61.5,"], False),
        (["unavailable,,,", "21,,,"], False),
        ([",,unavailable,"], False),
        ([",,,"], True),
        (["nan,nan,nan,ok"], True),
        ([",,,unavailable"], True),
        (["unavailable,,unavailable,"], True),
        (["unavailable,,61.5,"], True),
        (["ERR,,,", ",,61.5,"], True),
    ],
)
def test_only_another_sensors_row_is_passed_over(open_log, first_column, last_rows, is_withdrawn):
    newest = find_newest_row(*open_log(write_rows(first_column, last_rows)))
    assert (newest.has_failed or newest.is_blank) == is_withdrawn
    assert newest.cells[1] == "21"
    assert (newest.stale_at is not None) == (first_column == "time")


@pytest.mark.parametrize("first_column", ["time", "unit"])
def test_target_alone_keeps_an_answer_only_if_it_can_expire(open_log, first_column):
    newest = find_newest_row(*open_log(write_rows(first_column, [",60,,"])))
    assert newest.is_blank == (newest.stale_at is None)


def test_other_sensors_do_not_keep_a_row_current(open_log):
    newest = find_newest_row(*open_log(write_rows("time", [",,61.5,"] * 100)))
    assert newest.stale_at == datetime.fromisoformat(format_time(29 + 15)).timestamp()


def test_dates_that_do_not_rise_are_no_clock(open_log):
    rows = [f"{1950 + 17 * k % 50}-03-15,{k % 7},1\n" for k in range(60)]
    assert find_newest_row(*open_log("born,temp,power\n" + "".join(rows))).stale_at is None


def replay(open_log, rows):
    """Yield the time of each row, that of the next one, and the time at which the first expires."""
    lines = [f"{time.replace(tzinfo=UTC).isoformat()},{value}\n" for time, value in rows]
    task, reader = open_log("time,temp\n" + "".join(lines))
    whole = find_newest_row(task, reader)
    newest = NewestRow(whole.clock, whole.own_places)
    times = [time.replace(tzinfo=UTC).timestamp() for time, _ in rows]
    for k, (at, following) in enumerate(zip(times, [*times[1:], None], strict=True)):
        cells = lines[k].strip().split(",")
        newest.add(Block([k + 2], tuple([cell] for cell in cells)), reader.inputs)
        yield at, following, newest.stale_at
    assert newest.stale_at == whole.stale_at


@pytest.mark.slow
@pytest.mark.parametrize("schedule", SCHEDULES)
def test_sound_sensor_keeps_its_prediction_once_its_habit_shows(open_log, schedule):
    n_withdrawals = 0
    for at, following, stale_at in replay(open_log, make_log(0, "level", schedule).rows):
        if stale_at is not None and following is not None:
            n_withdrawals += stale_at < following
            assert stale_at < at + 86_400
    assert n_withdrawals <= MIN_REPEATS


@pytest.mark.parametrize(("n_pauses", "age_min"), [(2, 15), (3, 90)])
def test_pause_is_usual_only_if_it_recurs(open_log, n_pauses, age_min):
    minutes = [*range(200), *range(229, 229 + 30 * n_pauses, 30)]
    text = "time,temp\n" + "".join(f"{format_time(k)},{k % 7}\n" for k in minutes)
    expected = datetime.fromisoformat(format_time(minutes[-1] + age_min))
    assert find_newest_row(*open_log(text)).stale_at == expected.timestamp()


@pytest.mark.parametrize(("header", "form"), [("at", "%m/%d/%Y %H:%M"), ("d,t", "%d.%m.%Y,%H:%M")])
def test_later_rows_settle_the_order_of_day_and_month(open_log, header, form):
    times = [START + timedelta(minutes=5 * k) for k in range(14 * 288)]
    rows = [f"{time.strftime(form)},{time.minute}\n" for time in times]
    newest = find_newest_row(*open_log(f"{header},temp\n" + "".join(rows)))
    assert newest.stale_at == times[-1].timestamp() + 900


def is_office_open(time):
    return 8 <= time.hour < 17 and time.weekday() < 5


def has_outage_on_second_monday(time):
    return not (time.day == 9 and 10 <= time.hour < 20)


@pytest.mark.parametrize(
    ("is_reporting", "last", "age_h"),
    [
        pytest.param(is_office_open, "02-03 16:55", 18.1, id="second night"),
        pytest.param(is_office_open, "02-03 12:00", 0.25, id="second noon"),
        pytest.param(is_office_open, "02-13 16:55", 66.1, id="second weekend"),
        pytest.param(is_office_open, "02-13 12:00", 0.25, id="Friday noon"),
        pytest.param(is_office_open, "02-12 16:55", 18.1, id="Thursday night"),
        pytest.param(has_outage_on_second_monday, "02-10 09:55", 0.25, id="day after an outage"),
    ],
)
def test_silence_is_usual_only_at_its_time_of_the_week(open_log, is_reporting, last, age_h):
    end = datetime.fromisoformat(f"2026-{last}Z")
    monday = datetime(2026, 2, 2, tzinfo=UTC)
    step = timedelta(minutes=5)
    times = [monday + k * step for k in range((end - monday) // step + 1)]
    rows = [f"{time.isoformat()},{time.minute}\n" for time in times if is_reporting(time)]
    newest = find_newest_row(*open_log("time,temp\n" + "".join(rows)))
    assert (newest.stale_at - end.timestamp()) / 3600 == pytest.approx(age_h, abs=0.05)


@pytest.mark.parametrize("order", ["falling", "falling by day", "unordered"])
def test_latest_time_decides_only_if_the_times_fall(open_log, order):
    minutes = {
        "falling": np.arange(300)[::-1],
        "falling by day": np.arange(300).reshape(3, 100)[:, ::-1].ravel(),
        "unordered": np.random.default_rng(0).permutation(300),
    }[order].tolist()
    text = "time,temp\n" + "".join(f"{format_time(k)},{k}\n" for k in minutes)
    newest = find_newest_row(*open_log(text))
    if order == "unordered":
        assert (newest.cells[1], newest.stale_at) == (str(minutes[-1]), None)
    else:
        expected = datetime.fromisoformat(format_time(299 + 15)).timestamp()
        assert (newest.cells[1], newest.stale_at) == ("299", expected)


def test_rising_times_are_preferred_to_falling_ones(open_log):
    rows = [f"{format_time(-k)},{format_time(k)},{k}\n" for k in range(50)]
    assert find_newest_row(*open_log("due,time,temp\n" + "".join(rows))).cells[2] == "49"


ON_CHANGE = np.cumsum(np.random.default_rng(0).geometric(0.2, 600)).tolist()


@pytest.mark.parametrize(
    ("minutes", "silence_min", "is_kept"),
    [
        pytest.param(range(0, 1500, 10), 29, True, id="not overdue"),
        pytest.param(range(0, 1500, 10), 31, False, id="overdue"),
        pytest.param([k for k in range(0, 3000, 10) if k % 170], 600, False, id="lost messages"),
        pytest.param(range(0, 1400, 10), 3000, True, id="less than a day"),
        pytest.param(ON_CHANGE, 3000, True, id="on change"),
        pytest.param([0, 2000], 30_000, True, id="setpoint"),
    ],
)
def test_only_a_punctual_sensor_loses_its_pivoted_value(make_file, minutes, silence_min, is_kept):
    lines = [f"temp,21,{format_time(minute)}\n" for minute in minutes]
    lines += [f"power,60,{format_time(minute + 0.5)}\n" for minute in minutes]
    lines.append(f"power,61,{format_time(minutes[-1] + silence_min)}\n")
    path = make_file("sensor,state,time\n" + "".join(lines))
    table = read_table(f"{path}#pivot=sensor,time,state")
    for read, expected in ((table, "21"), (drop_overdue_readings(table), "21" * is_kept)):
        *_, block = read.blocks()
        assert [column[-1] for column in block.columns[1:]] == ["61", expected]
