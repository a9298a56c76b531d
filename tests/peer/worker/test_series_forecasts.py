"""Tasks that forecast several series of one log."""

from datetime import datetime, timedelta

import msgspec
import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.learning.local_statistics import compute_statistics
from peer.relay.home_assistant import format_series_level
from peer.tabular.profiling.dataset_profile import profile_source
from peer.tabular.series.forecast_proposal import ForecastChoices, propose_forecast
from peer.tabular.series.series_selection import Selection, select_series
from peer.worker import forecast_jobs, forecast_reports, live_logs, series_forecasts
from peer.worker.dataset_split import load_split
from peer.worker.requests import ComputeForecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

SENSORS = ("freezer.t", "hall.t", "plug.kwh")
SELECTIONS = {"wide": "*.t | plug.kwh", "long": "state by entity_id"}
HEADERS = {"wide": f"time,{','.join(SENSORS)}\n", "long": "time,entity_id,state,unit\n"}


def format_lines(shape, steps, sensors=SENSORS):
    lines = []
    for step in steps:
        for name in sensors:
            number = SENSORS.index(name)
            moment = datetime(2026, 2, 1) + timedelta(minutes=30 * step, seconds=number)
            value = f"{(-18, 21, 3)[number] + np.sin(step / (3 + number)):.2f}"
            cells = [name, value, ("°C", "°C", "kWh")[number]]
            if shape == "wide":
                cells = [value if each == name else "" for each in SENSORS]
            lines.append(f"{moment},{','.join(cells)}\n")
    return "".join(lines)


def write_log(folder, shape, sensors=SENSORS):
    path = folder / f"{shape}.csv"
    path.write_text(HEADERS[shape] + format_lines(shape, range(200), sensors), "utf-8")
    return path


def propose(path, column):
    fields, settings = propose_forecast(
        profile_source(str(path)), ForecastChoices(column, step_s=3600, horizon_s=10_800), {}
    )
    return draft_task(fields.columns, NO_TARGET, "forecast", forecast=settings)


def compute_products(path, column):
    task = propose(path, column)
    return compute_statistics(task, load_split(task, {"source": str(path)}, None).train)["products"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("*.T", Selection(("a.t", "b.t"))),
        ("b.t | absent | w [W]", Selection(("b.t", "w [W]"))),
        ("a.t by room", Selection(("a.t",), "room")),
        ("a.t by absent", None),
        ("P*", None),
    ],
)
def test_selection_finds_its_columns(text, expected):
    assert select_series(text, ["a.t", "b.t", "w [W]", "room", "P*", "Pa"]) == expected


def test_misspelt_column_among_several_is_refused(tmp_path):
    with pytest.raises(DataError, match="did you mean"):
        propose(write_log(tmp_path, "wide"), "hall.t | frezer.t")


@pytest.mark.slow
@pytest.mark.parametrize("shape", SELECTIONS)
def test_device_contributes_the_sum_of_its_series(tmp_path, shape):
    separate = sum(compute_products(write_log(tmp_path, "wide"), name) for name in SENSORS)
    np.testing.assert_allclose(
        compute_products(write_log(tmp_path, shape), SELECTIONS[shape]), separate, atol=1e-9
    )


@pytest.mark.slow
@pytest.mark.parametrize("shape", SELECTIONS)
def test_appended_lines_give_the_report_of_a_full_read_until_a_sensor_is_new(
    tmp_path, monkeypatch, shape
):
    path = write_log(tmp_path, shape, ["freezer.t", "plug.kwh"])
    job = ComputeForecast(propose(path, SELECTIONS[shape]), str(path), {})
    monkeypatch.setattr(forecast_reports, "open_built_in_task", lambda card: card)

    def append(step, sensor):
        with path.open("a", encoding="utf-8") as file:
            file.write(format_lines(shape, [step], [sensor]))
        return forecast_jobs.compute_forecast(job, {}, None)

    live = series_forecasts.LiveSeriesForecasts(job, append(200, "freezer.t")[0]["series_tail"])
    for step, sensor in [(200, "plug.kwh"), (201, "freezer.t"), (201, "plug.kwh")]:
        _, computed = append(step, sensor)
        assert live.renew({}) == computed.report
    _, computed = append(202, "hall.t")
    assert live.renew({}) is None
    series = msgspec.json.decode(computed.report)["series"]
    assert [each["summary"]["column"] for each in series] == list(SENSORS)
    assert [each["steps"][0]["forecast"] for each in series] == pytest.approx([-18, 21, 6], abs=2)


@pytest.mark.parametrize("n_readings", [1, 2, 5])
def test_levels_are_served_during_their_first_step_and_amounts_wait(
    tmp_path, monkeypatch, n_readings
):
    path = write_log(tmp_path, "wide")
    job = ComputeForecast(propose(path, SELECTIONS["wide"]), str(path), {})
    monkeypatch.setattr(forecast_reports, "open_built_in_task", lambda card: card)
    lines = [f"2026-02-01 10:0{minute}:00,-18,{21 + minute},3\n" for minute in range(n_readings)]
    path.write_text(HEADERS["wide"] + "".join(lines))
    _, computed = forecast_jobs.compute_forecast(job, {}, None)
    series = msgspec.json.decode(computed.report)["series"]
    assert [each["steps"][0]["forecast"] for each in series] == [-18, 20 + n_readings]


def test_open_task_learns_from_the_newest_part_of_a_log_above_the_size_limit(tmp_path, monkeypatch):
    path = write_log(tmp_path, "wide")
    task = propose(path, "hall.t")
    whole = load_split(task, {"source": str(path)}).rows.X
    monkeypatch.setattr(live_logs, "MAX_FILE_BYTES", 10_000)
    monkeypatch.setattr(live_logs, "NEWEST_PART_BYTES", 5000)
    newest = load_split(task, {"source": str(path)}).rows.X
    assert len(newest) < len(whole)
    np.testing.assert_array_equal(newest[-20:], whole[-20:])


def test_names_give_distinct_topic_levels_without_wildcards():
    levels = {format_series_level(name) for name in ("a_b", "a/b", "a+b", "a#b")}
    assert len(levels) == 4
    assert not set("".join(levels)) & set("/+#")
