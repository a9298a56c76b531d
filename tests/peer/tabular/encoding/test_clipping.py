"""Tests for clipping out-of-range values in secure aggregation tasks."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.loader import read_rows
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Task, Thresholds
from tests.feature_arrays import read_manual_row, read_to_predict

TEMP = Column("temp", True, "°C", -20.0, 50.0)
BORN = Column("born: years", True, source="born", part="years")


def make_secagg_task(*columns: Column, model: str = "lda", max_rows: int | None = None) -> Task:
    target = Target("price", (), 0.0, 500.0) if model == "ridge" else Target("fault", ("no", "yes"))
    return draft_task(
        columns or (TEMP,),
        target,
        model,
        name="pumps",
        privacy="sums",
        thresholds=Thresholds(1, 3, max_rows=max_rows),
    )


def table(*temps: Any, goal: str = "fault", goals: tuple[Any, ...] = ("no", "yes")) -> str:
    return f"temp,{goal}\n" + "".join(
        f"{temp},{goals[k % len(goals)]}\n" for k, temp in enumerate(temps)
    )


def test_outliers_are_clipped_and_reported(make_file):
    source = make_file(table(*range(10, 40), 213, 2210, -99.5, ""))
    rows = read_rows(make_secagg_task(), source, {})
    np.testing.assert_array_equal(rows.X[-5:, 0], [39.0, 50.0, 50.0, -20.0, np.nan])
    assert rows.notes[-2:] == (
        "temp: 1 value is below the task's range, clipped to -20 °C.",
        "temp: 2 values are above the task's range, clipped to 50 °C.",
    )
    with pytest.raises(DataError, match="temp is 213 °C, outside the task's range"):
        read_rows(draft_task((TEMP,), Target("fault", ("no", "yes")), "lda"), source, {})


def test_fahrenheit_is_detected_despite_outlier(make_file):
    source = make_file(table(*range(55, 95), 7100))
    with pytest.raises(DataError) as caught:
        read_rows(make_secagg_task(), source, {})
    assert (
        caught.value.sentence
        == "Most values of temp, such as 55 °C, are outside the task's range, -20 °C to 50 °C."
    )
    assert str(caught.value.next).startswith(
        "chinwag data map pumps --unit 'temp=°F'   if it is in °F; or make the task with a wider range"
    )
    rows = read_rows(make_secagg_task(), source, {"temp: unit": "°F"})
    assert rows.X[[0, -1], 0].tolist() == [pytest.approx((55 - 32) / 1.8), 50.0]


def test_clipping_note_suggests_unit(make_file):
    rows = read_rows(make_secagg_task(), make_file(table(*range(20, 70))), {})
    (note,) = rows.notes
    assert (
        note
        == "temp: 19 values are above the task's range, clipped to 50 °C. If it is in °F: chinwag data map pumps --unit 'temp=°F'"
    )


def test_in_range_constant_is_unchanged(make_file):
    rows = read_rows(make_secagg_task(), make_file(table(*[21] * 30)), {})
    assert (set(rows.X[:, 0]), rows.notes) == ({21.0}, ())


def test_target_is_clipped(make_file):
    source = make_file(table(*range(10, 30), goal="price", goals=(10, 20, 30, 40, 600)))
    rows = read_rows(make_secagg_task(model="ridge"), source, {})
    assert sorted(set(rows.y)) == [10.0, 20.0, 30.0, 40.0, 500.0]
    assert rows.notes == ("price: 4 values are above the task's range, clipped to 500.",)
    with pytest.raises(
        DataError,
        match=r"Most values of price, such as 6000, are outside the task's range, 0 to 500\.",
    ) as caught:
        read_rows(
            make_secagg_task(model="ridge"),
            make_file(table(1, 2, 3, goal="price", goals=(6000, 7000, 8))),
            {},
        )
    assert str(caught.value.next).endswith("chinwag task new NAME --range price=LOW:HIGH")


def test_years_are_clipped(make_file):
    days = [f"19{year}-05-01" for year in (31, 29, *range(40, 60))]
    source = make_file(
        "born,fault\n"
        + "".join(f"{day},{'no' if k % 2 else 'yes'}\n" for k, day in enumerate(days))
    )
    rows = read_rows(make_secagg_task(BORN), source, {})
    assert rows.X[:2, 0].tolist() == [-64.0, -64.0]
    assert rows.notes == ("born: 2 values are below the task's range, clipped to 1936.",)
    assert read_rows(draft_task((BORN,), Target("fault", ("no", "yes")), "lda"), source, {}).X[
        0, 0
    ] == pytest.approx(-68.67, abs=0.01)


def test_prediction_inputs_are_not_clipped(make_file):
    source = make_file("temp,day\n70,1\n21,2\n")
    X, found = read_to_predict(make_secagg_task(), source, {})
    assert X[:, 0].tolist() == [70.0, 21.0]
    assert found.notes == ("temp: 1 value is above 50 °C, where the task's range ends.",)
    assert read_manual_row(make_secagg_task(), {"temp": 900})[0].tolist() == [[900.0]]
    rows = read_rows(
        make_secagg_task(model="ridge"),
        make_file(table(70, 80, goal="price", goals=(900, 800))),
        {},
        allow_missing=True,
    )
    assert (rows.X[:, 0].tolist(), rows.y.tolist()) == ([70.0, 80.0], [900.0, 800.0])


def test_row_limit_is_enforced(make_file):
    source = make_file(table(*range(20)))
    assert len(read_rows(make_secagg_task(max_rows=20), source, {})) == 20
    with pytest.raises(DataError) as caught:
        read_rows(make_secagg_task(max_rows=19), source, {})
    assert caught.value.sentence == "rows.csv has 20 rows, and pumps allows at most 19 per device."
    assert caught.value.next == "use a smaller file; or ask for a task made with --max-rows 32"
