"""Tables whose layout, dates or numbers could be read in more than one way."""

from datetime import datetime, timedelta

import numpy as np
import pytest

from peer.tabular.dates.date_formats import DateFormat, DateFormatDetector
from peer.tabular.dates.time_zones import add_time_zones
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.io.cells.number_formats import parse_formatted_number
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns
from peer.tabular.profiling.dataset_profile import profile_source
from peer.vertical.identifiers import are_padded_integers, describe_partial_matches
from protocol.vertical import JoinRule
from tests.feature_arrays import read_features, read_to_predict


def list_messages(report):
    return " ".join([*report.notes, *report.problems])


@pytest.mark.parametrize(
    "pattern",
    ["%y.%m.%d %H:%M:%S", "%y/%m/%d", "%y-%b-%d", "%d.%m.%y", "%m/%d/%y", "%d/%m/%y %H:%M"],
)
def test_the_order_of_the_rows_settles_two_digit_years(pattern):
    days = [datetime(2021, 4, 8) + timedelta(days=k) for k in range(90)]
    cells = [day.strftime(pattern) for day in days]
    detector = DateFormatDetector()
    detector.add(cells)
    assert detector.form.parse(cells).tolist() == days


def test_a_short_year_first_log_is_asked_about(make_file):
    report = profile_source(
        make_file("day,temp\n" + "".join(f"21.04.{day:02},{day % 5}\n" for day in range(8, 20)))
    )
    assert "day: 21.04.08 was read as 2008-04-21. If it is 2021-04-08" in list_messages(report)


def test_a_column_that_mixes_date_orders_is_not_taken_for_free_text(make_file):
    days = [datetime(2025, 1, 1) + timedelta(days=k) for k in range(400)]
    cells = [day.strftime("%m/%d/%Y" if day.month < 7 else "%d/%m/%Y") for day in days]
    lines = [f"{cell},{k % 7}\n" for k, cell in enumerate(cells)]
    messages = list_messages(profile_source(make_file("day,temp\n" + "".join(lines))))
    assert "the order of day and month varies" in messages
    assert "--kind day=category" not in messages


def test_times_are_converted_to_the_offsets_of_the_training_rows(make_task, make_file):
    task = make_task(make_date_columns("time", ["hour"], (), is_gappy=True))
    train = read_rows(
        task,
        make_file(
            "time,fault\n2026-01-20T14:00-07:00,no\n2026-01-21T14:00-07:00,no\n2026-07-20T14:00-06:00,yes\n"
        ),
        {},
    )
    source = make_file("time\n2026-01-20T21:00:00Z\n2026-07-20T14:00-06:00\n", "new.csv")
    X, table = read_to_predict(task, source, add_time_zones({}, train.conventions.time_zones))
    np.testing.assert_allclose(X, train.X[:2])
    assert "2026-01-20T21:00:00Z was read as 2026-01-20 14:00:00" in table.notes[0]


@pytest.mark.parametrize(
    "content",
    ["room temp\n20.5\n\n21\n", "Room Temp\n20,5\n\n21\n", '"room temp"\r\n20.5\r\n""\r\n21'],
)
def test_a_model_with_one_feature_reads_a_file_with_one_column(make_task, make_file, content):
    np.testing.assert_array_equal(
        read_features(make_task(["room temp"]), make_file(content), {}), [[20.5], [np.nan], [21.0]]
    )


@pytest.mark.parametrize("mark", ["a", " E", "s", "[1]", " (p)", "**", "¹", "§", " be"])
def test_footnote_marks_and_flags_keep_a_column_numeric(make_file, mark):
    rows = "".join(f"{k % 3},{k}.5{mark * (k % 4 == 0)}\n" for k in range(41))
    level = profile_source(make_file("group,level\n" + rows)).columns[1]
    assert (level.holds, level.missing, level.high) == ("number", 0, 40.5)


@pytest.mark.parametrize(
    ("value", "expected"),
    [("4294967295", "counts as missing"), ("215.5", "but was read as a number")],
)
def test_a_gross_outlier_is_reported(make_file, value, expected):
    rows = "".join(f"{value if k == 100 else 18 + k % 40 / 10},{k % 7}\n" for k in range(300))
    messages = list_messages(profile_source(make_file("temp,load\n" + rows)))
    assert f"temp: {value} stands apart from all other values" in messages
    assert expected in messages


HEADER = "id,smokes,sex,age\n"
RECORDS = "".join(
    f"{9000 + 7 * k},{['Yes', 'No'][k % 2]},{'FFM'[k % 3]},{['18-29', '30-44'][k % 5 > 1]}\n"
    for k in range(30)
)


@pytest.mark.parametrize(
    "top",
    [
        HEADER + ",Response,Response,Response\n",
        HEADER + "1,2,3,4\n",
        "#Id,Smoker,Sex,Age\n#NUMBER,TEXT,TEXT,TEXT\n#1,1,1,1\n" + HEADER,
    ],
)
def test_descriptor_rows_around_the_header_are_skipped(make_file, top):
    report = profile_source(make_file(top + RECORDS))
    assert (report.rows, [column.name for column in report.columns]) == (
        30,
        ["id", "smokes", "sex", "age"],
    )


def test_a_known_class_without_measurements_is_no_continuation(make_file):
    rows = "".join(f"{['Adelie', 'Gentoo'][k % 2]},{40 + k % 7},{k % 9}\n" for k in range(30))
    assert "except for text" not in list_messages(
        profile_source(make_file("species,bill,mass\n" + rows + "Gentoo,,\n" + rows))
    )


@pytest.mark.parametrize(
    "numbers", [np.repeat(np.arange(1701, 1761), 4), np.tile(np.arange(1701, 1761), 4)]
)
def test_a_repeated_subject_number_is_reported_under_any_name(make_file, numbers):
    rows = "".join(f"{number},{k * 7 % 11}\n" for k, number in enumerate(numbers))
    assert "--split-by mnppid" in list_messages(
        profile_source(make_file("mnppid,bmd\n" + rows), "bmd")
    )


def test_padded_identifiers_are_reported_unless_they_are_compared_as_integers():
    assert (
        "1 values of id have leading zeros"
        in describe_partial_matches("id", ["004711", "123456"], JoinRule("text", 0))[0]
    )
    assert describe_partial_matches("id", ["4711", "123456"], JoinRule("text", 0)) == []
    assert describe_partial_matches("id", ["004711"], JoinRule("integer", 0)) == []


@pytest.mark.parametrize(
    ("cell", "day"),
    [
        *(
            (cell, "1960-03-01")
            for cell in (
                "1960-03",
                "1960/03",
                "1960M03",
                "03/1960",
                "Mar 1960",
                "1960-Mar",
                "March, 1960",
                "1960年3月",
            )
        ),
        *((cell, "1960-07-01") for cell in ("1960Q3", "1960-Q3", "Q3 1960")),
        ("2021-W01", "2021-01-04"),
        *((cell, "NaT") for cell in ("1960-13", "4711-03", "Batch 1960", "2021-W53")),
    ],
)
def test_a_period_is_read_as_its_first_day(cell, day):
    assert DateFormat(has_date=True, has_time=False).format_day(cell) == day


def test_months_are_dates_unless_they_repeat_like_categories(make_file):
    lines = [f"{1960 + k // 12}-{k % 12 + 1:02},2024Q{k % 4 + 1},{k % 7}\n" for k in range(120)]
    month, quarter, _ = profile_source(make_file("month,quarter,sales\n" + "".join(lines))).columns
    assert (month.holds, month.parts, quarter.holds) == ("date", ("season",), "category")


def test_a_date_without_its_day_is_reported(make_file):
    lines = [f"2024-03-{day:02},{day % 7}\n" for day in range(1, 29)]
    report = profile_source(make_file("seen,dose\n" + "".join(lines) + "2024-05,3\n"))
    assert (
        "seen: '2024-05' has no day and counts as the first day of that period (1 cell)."
        in list_messages(report)
    )


def test_gaps_that_arise_by_chance_or_in_identifiers_are_not_reported(make_file):
    starts = [0] * 20 + list(range(90, 400, 30))
    lines = [
        f"{1 if k < 4 else 100 + k},{start},{0 if k < 4 else 200 + 3 * k}\n"
        for k, start in enumerate(starts)
    ]
    messages = list_messages(profile_source(make_file("id,start,cholesterol\n" + "".join(lines))))
    assert messages.count("stands apart") == 1
    assert "cholesterol: 0 stands apart" in messages


@pytest.mark.parametrize(
    ("identifiers", "expected"),
    [
        (["004711", "123456"], True),
        (["7.0", "8.0"], True),
        (["4711", "8"], False),
        (["007", "7"], False),
        (["007", "A8"], False),
    ],
)
def test_padded_identifiers_are_integers_only_if_nothing_is_lost(identifiers, expected):
    assert are_padded_integers(identifiers) is expected


@pytest.mark.parametrize(
    ("cells", "outlier"),
    [
        ([f"{1100 + 997 * k:,}" for k in range(40)] + ["45,000,000"], "45000000"),
        ([str(1 + k % 5) for k in range(40)] + ["555"], "555"),
    ],
)
def test_outliers_are_found_among_grouped_digits_and_ratings(make_file, cells, outlier):
    report = profile_source(
        make_file("value,dose\n" + "".join(f'"{cell}",{k % 7}\n' for k, cell in enumerate(cells)))
    )
    assert f"value: {outlier} stands apart" in list_messages(report)


@pytest.mark.parametrize(
    "cell", ["-2.5 (est.)", "-2.5^", "ca. -2.5", "-2.5 (provisional)", "－２．５"]
)
def test_annotated_or_full_width_number_keeps_its_value(cell):
    assert parse_formatted_number(cell).value == -2.5


@pytest.mark.parametrize(
    "template", ["// export\n{0}\n{0}\n", "```json\n{0}\n{0}\n```\n", "{0}\r{0}\r", "{0},\n{0},\n"]
)
def test_json_lines_may_have_remarks_commas_and_carriage_returns(make_file, template):
    report = profile_source(make_file(template.format('{"temp": 2.5, "rpm": 900}'), "log.jsonl"))
    assert (report.rows, [column.mean for column in report.columns]) == (2, [2.5, 900.0])


@pytest.mark.parametrize(
    ("pattern", "cell", "overrides", "expected"),
    [
        ("%m/%d/%Y", "03/04/2026", {}, "2026-03-04"),
        ("%d/%m/%Y", "03/04/2026", {}, "2026-04-03"),
        ("%y.%m.%d", "26.03.04", {}, "2026-03-04"),
        ("%m/%d/%Y", "13/04/2026", {}, "2026-04-13"),
        ("%m/%d/%Y", "03/04/2026", {"day:01/02/2026": "2026-02-01"}, "2026-04-03"),
    ],
)
def test_new_dates_follow_the_order_of_the_training_file_if_they_can(
    make_task, make_file, pattern, cell, overrides, expected
):
    task = make_task(make_date_columns("day", ["weekday", "season"], (), is_gappy=False))
    days = [datetime(2026, 1, 1) + timedelta(days=k) for k in range(120)]
    lines = [f"{day.strftime(pattern)},{'yes' if day.day % 2 else 'no'}\n" for day in days]
    train = read_rows(task, make_file("day,fault\n" + "".join(lines)), {})
    mapping, training = inherit_reading(overrides, train.conventions)
    X, _ = read_to_predict(task, make_file(f"day,id\n{cell},1\n", "new.csv"), mapping, training)
    np.testing.assert_array_equal(X[0], train.X[days.index(datetime.fromisoformat(expected))])
