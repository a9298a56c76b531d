"""Tests for placeholder dates, the choice of calendar features and the warning about distant
dates.
"""

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.learning.errors import DataError
from peer.tabular.dates.date_columns import parse_dates
from peer.tabular.dates.date_coverage import DateRange, DayCounts, format_day, parse_day
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.loader import PredictionInput, open_to_predict, read_rows
from peer.tabular.profiling.column_types import make_date_columns
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.tabular.refused_rows import RefusedRows
from peer.text.reading_doubt import list_doubts
from tests.feature_arrays import read_to_predict


def list_dates(start, periods, freq="D"):
    return [
        str(moment).removesuffix(" 00:00:00")
        for moment in pd.date_range(start, periods=periods, freq=freq)
    ]


def format_table(cells):
    return "time,x,fault\n" + "".join(
        f"{cell},{k * 7 % 11},{'yes' if k % 3 else 'no'}\n" for k, cell in enumerate(cells)
    )


STAYS = list_dates("2023-01-01", 200, "3D")
BIRTHS = list_dates("1925-03-04", 300, "97D")


@pytest.mark.parametrize(
    ("ordinary", "extra", "certain", "doubtful"),
    [
        *(
            (STAYS, [day] * 9, [day], [])
            for day in (
                "2999-12-31",
                "9999-12-31",
                "2099-12-31",
                "1900-01-01",
                "1970-01-01",
                "2222-02-22",
            )
        ),
        (
            STAYS,
            ["0001-01-01", "1899-12-30", "2995-01-01"],
            ["0001-01-01", "1899-12-30", "2995-01-01"],
            [],
        ),
        (STAYS, ["1970-01-01", "1970-01-02"], ["1970-01-01", "1970-01-02"], []),
        (STAYS[:20], ["2099-12-31"] * 500, ["2099-12-31"], []),
        (STAYS, ["2203-05-01"], [], ["2203-05-01"]),
        (STAYS, ["2012-05-01"] * 9, [], ["2012-05-01"]),
        (BIRTHS, ["1900-01-01"] * 4 + ["1970-01-01"] * 4, ["1900-01-01"], []),
        (BIRTHS, ["1911-05-06"], [], []),
        (list_dates("2150-01-01", 50, "200D"), [], [], []),
        ([f"{year}-01-01" for year in range(1800, 2030, 10)] * 3, [], [], []),
        (["2010-06-30", "2020-06-15"] * 50, [], [], []),
        ([], ["9999-12-31"], ["9999-12-31"], []),
    ],
)
def test_placeholders_are_told_from_real_dates(ordinary, extra, certain, doubtful):
    counts = DayCounts()
    for batch in (ordinary, extra):
        counts.add(np.array([parse_day(text) for text in batch], np.int64))
    found = counts.find_placeholders()
    assert [format_day(day) for day in found.certain] == certain
    assert [format_day(day) for day in found.doubtful] == doubtful


def test_study_leaves_open_stays_out_of_the_mean():
    admitted = pd.date_range("2023-01-13", periods=120, freq="5D")
    stay = np.arange(120) % 19 + 1
    is_open = np.arange(120) % 10 == 0
    discharged = np.where(
        is_open, "31-12-2099", (admitted + pd.to_timedelta(stay, "D")).strftime("%d-%m-%Y")
    )
    rows = pd.DataFrame({"admitted": admitted.strftime("%d-%m-%Y"), "discharged": discharged})
    with pytest.warns(
        UserWarning, match=r"2099-12-31 is a placeholder and counts as missing \(4 rows\)"
    ):
        study = chinwag.Study.local([rows.iloc[k::3] for k in range(3)], columns=list(rows))
    assert study.mean("days(admitted, discharged)").to_frame()["mean"].iloc[0] == pytest.approx(
        stay[~is_open].mean()
    )


def test_suggested_mappings_reverse_the_decision_of_a_study():
    cells = [*STAYS, "2999-12-31 23:59", "2203-05-01 08:00"]
    days, notes = parse_dates("d", cells, {}, "--map")
    assert np.isnan(days[-2:]).tolist() == [True, False]
    mapping = dict(note.rpartition("--map ")[2].split("=") for note in notes)
    days, notes = parse_dates("d", cells, mapping, "--map")
    assert np.isnan(days[-2:]).tolist() == [False, True]
    assert notes == []


def test_private_study_drops_only_dates_that_need_no_comparison_with_other_rows():
    days, notes = parse_dates(
        "d", [*STAYS, "9999-12-31", "1900-01-01"], {}, "--map", infers_order=False
    )
    assert np.isnan(days[-2:]).tolist() == [True, False]
    assert notes[1].endswith("--map d:1900-01-01=NA")


def test_task_keeps_its_rows_until_the_owner_maps_the_placeholder(make_task, make_file):
    source = make_file(format_table([*STAYS, "2999-12-31 00:00"]))
    report = profile_source(source, "fault")
    assert report.columns[0].date_range == "2023-01-01 to 2024-08-20"
    assert any(note.endswith("--map time:2999-12-31=NA") for note in report.notes)
    task = make_task(columns=derive_card_fields(report, parts={"time": ["years"]}).columns)
    rows = read_rows(task, source, {})
    assert rows.X[-1, 0] == pytest.approx(1000, abs=0.1)
    assert rows.notes[0].endswith("time:2999-12-31=NA")
    mapped = read_rows(task, source, {"time:2999-12-31": "NA"})
    assert np.isnan(mapped.X[-1, 0])
    assert mapped.notes == ()
    assert not any(
        "2999" in note
        for note in profile_source(source, "fault", overrides={"time:2999-12-31": "NA"}).notes
    )


@pytest.mark.parametrize(
    ("cells", "parts"),
    [
        (list_dates("2026-03-01 21:00", 72, "5min"), ()),
        (list_dates("2026-03-01", 72, "h"), ("hour",)),
        (list_dates("2026-03-01", 14 * 24, "h"), ("weekday", "hour")),
        ([*list_dates("2025-12-20", 30), "1970-01-01", "2999-06-30"], ("weekday",)),
        (list_dates("2025-03-01", 30) + list_dates("2026-03-01", 30), ("weekday",)),
        (list_dates("2025-03-01", 300), ("weekday", "season")),
        (list_dates("2010-01-01", 60, "QS"), ("weekday", "season")),
    ],
)
def test_new_task_uses_only_the_cycles_that_the_rows_cover(make_file, cells, parts):
    report = profile_source(make_file(format_table(cells)), "fault")
    expected = [column.part for column in make_date_columns("time", parts, (), is_gappy=False)]
    assert [column.part for column in derive_card_fields(report).columns if column.part] == expected
    assert any("--parts time=" in note for note in derive_card_fields(report).notes) == (
        "season" not in parts
    )
    assert derive_card_fields(report, parts={"time": ["season"]}).columns[0].part == "year-sin"


def test_table_of_only_a_short_period_is_refused_with_the_option_that_uses_it(make_file):
    source = make_file(
        "time,y\n"
        + "".join(
            f"{cell},{k / 7}\n" for k, cell in enumerate(list_dates("2026-03-01 01:00", 30, "min"))
        )
    )
    with pytest.raises(DataError, match="too short a period") as refusal:
        derive_card_fields(profile_source(source, "y"))
    assert refusal.value.next.endswith("--parts time=weekday,hour,season")


@pytest.mark.parametrize(
    ("day", "is_far"), [("2026-03-20", False), ("2026-04-14", True), ("2026-01-01", True)]
)
def test_prediction_warns_of_dates_far_from_the_training_rows(make_task, make_file, day, is_far):
    task = make_task(columns=make_date_columns("time", ["season"], (), is_gappy=False))
    train = read_rows(task, make_file(format_table(list_dates("2026-03-01", 14))), {})
    _, table = read_to_predict(
        task, make_file(format_table([day])), *inherit_reading({}, train.conventions)
    )
    assert (
        any(
            "far outside those of the training rows here (2026-03-01 to 2026-03-14)" in note
            for note in table.notes
        )
        == is_far
    )


@pytest.mark.parametrize(("day", "is_doubtful"), [("2026-03-20", False), ("2026-08-14", True)])
def test_row_with_a_distant_date_is_doubtful(make_task, make_file, day, is_doubtful):
    task = make_task(columns=make_date_columns("time", ["season"], (), is_gappy=False))
    train = read_rows(task, make_file(format_table(list_dates("2026-03-01", 14))), {})
    mapping, training = inherit_reading({}, train.conventions)
    table = open_to_predict(task, make_file(format_table([day])), mapping)
    reader = PredictionInput(task, table, mapping, training=training)
    [(row, X)] = reader.encode_blocks()
    assert reader.mark_doubtful(row, X).tolist() == [is_doubtful]


@pytest.mark.parametrize(
    ("last", "expected"),
    [("2026-04-20", "2026-03-14"), ("2026-03-10", "2026-03-10"), ("2026-09-01", "2026-09-01")],
)
def test_rows_that_were_logged_after_the_last_update_are_not_training_dates(last, expected):
    updated_at, now = (parse_day(text) * 86_400.0 for text in ("2026-03-14", "2026-04-20"))
    assert (
        format_day(DateRange.parse(f"2026-03-01 to {last}").end_at_update(updated_at, now).last)
        == expected
    )


def test_range_of_months_ends_on_the_last_day():
    assert str(DateRange.parse("2024-01 to 2024-02")) == "2024-01-01 to 2024-02-29"


def test_estimator_does_not_extrapolate_two_weeks_of_weather_as_a_season():
    random = np.random.default_rng(1)
    table = pd.DataFrame(
        {
            "time": pd.date_range("2026-03-01", periods=44 * 24, freq="h"),
            "flow": random.normal(10, 2, 44 * 24),
        }
    )
    power = 3 * table["flow"] + 2 * np.sin(np.arange(44 * 24) / 100)
    with pytest.warns(UserWarning, match="season features are left out"):
        model = chinwag.GossipRegressor("ridge", verbose=False).fit(table[:336], power[:336])
    with pytest.warns(UserWarning, match="far outside"):
        predicted = model.predict(table[336:])
    assert np.abs(predicted - power[336:]).mean() < 2.5


@pytest.mark.parametrize(
    ("day", "is_proven"), [("2999-12-31", True), ("2041-05-17", False), ("1970-01-01", False)]
)
def test_placeholder_in_training_rows_is_a_doubt(make_task, make_file, day, is_proven):
    task = make_task(columns=make_date_columns("time", ["years"], (), is_gappy=True))
    source = make_file(format_table([*STAYS, day]))
    [doubt] = list_doubts(read_rows(task, source, {}).notes)
    assert bool(doubt.proof) == is_proven
    for answer in (doubt.if_yes, doubt.if_no):
        assert not list_doubts(read_rows(task, source, answer).notes)


def test_placeholder_in_a_new_row_gets_no_prediction_unless_it_is_mapped(make_task, make_file):
    task = make_task(columns=make_date_columns("time", ["years"], (), is_gappy=True))
    conventions = read_rows(task, make_file(format_table(STAYS)), {}).conventions
    source = make_file(format_table(["2031-05-06", "1900-01-01", "9999-12-31"]))

    def list_refused(entries):
        mapping, training = inherit_reading(entries, conventions)
        refused = RefusedRows()
        table = open_to_predict(task, source, mapping)
        list(
            PredictionInput(
                task, table, mapping, refused=refused, training=training
            ).encode_blocks()
        )
        return sorted(refused.lines)

    assert list_refused({}) == [3, 4]
    assert list_refused({"time:1900-01-01": "1900-01-01"}) == [4]


def test_refusal_of_a_placeholder_advises_a_mapping_that_predicts_it(make_task, make_file):
    task = make_task(columns=make_date_columns("time", ["years"], (), is_gappy=True))
    source = make_file(format_table([*STAYS, "9999-12-31"]))

    def find_error(mapping):
        refused = RefusedRows()
        table = open_to_predict(task, source, mapping)
        list(PredictionInput(task, table, mapping, refused=refused).encode_blocks())
        return refused.error

    key, meaning = find_error({}).next.split()[-1].split("=")
    assert find_error({key: meaning}) is None


def test_one_answer_settles_a_distant_period(make_task, make_file):
    task = make_task(columns=make_date_columns("time", ["years"], (), is_gappy=True))
    pilot = [f"2005-03-{day:02}" for day in range(1, 11)]
    source = make_file(format_table([*STAYS, *pilot, "2999-12-31"]))
    placeholder, period = list_doubts(read_rows(task, source, {}).notes)
    assert list(placeholder.if_yes) == ["time:2999-12-31"]
    assert not period.proof
    for answer, n_missing in ((period.if_yes, 11), (period.if_no, 1)):
        rows = read_rows(task, source, placeholder.if_yes | answer)
        assert not list_doubts(rows.notes)
        assert np.isnan(rows.X).sum() == n_missing
