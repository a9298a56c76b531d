"""The answer that sums up a forecast, a sensor's usual silence, and the events behind alarms."""

from datetime import UTC, datetime

import msgspec
import numpy as np
import pytest

from peer.learning.forecasting.report import ForecastReport
from peer.learning.forecasting.unusual import UnusualReading, group_events
from peer.tabular.series.forecast_proposal import build_columns
from peer.tabular.series.readings import RawLog, order_log, resample_for_task
from peer.worker import forecast_jobs, forecast_reports
from peer.worker.forecast_reports import build_report
from peer.worker.requests import ComputeForecast
from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

MIDNIGHT = 20_500 * DAY_S


def make_task(name, step_s=HOUR_S, horizon=24):
    settings = Forecast(step_s, horizon, is_mixed=True)
    return draft_task(build_columns("time", name), NO_TARGET, "forecast", forecast=settings)


def report_on(times_s, values, name, kind, now=None, step_s=HOUR_S, horizon=24):
    task = make_task(name, step_s, horizon)
    timed = order_log(RawLog(times_s, values, UTC, stated_kind=kind))
    report = build_report(task, resample_for_task(timed, task, now), None)
    return report.as_of(now or times_s[-1])


def list_times(n_days, last_hour, interval_s=1800):
    return np.arange(MIDNIGHT - n_days * DAY_S, MIDNIGHT + last_hour * HOUR_S + 1, interval_s)


@pytest.mark.parametrize("kind", ["amount", "total"])
def test_answer_gives_the_total_beside_yesterdays(kind):
    times_s = list_times(14, 9)
    amounts = np.where(times_s // DAY_S == MIDNIGHT // DAY_S - 1, 30 / 48, 29 / 48)
    values = amounts if kind == "amount" else 900 + np.cumsum(amounts) - amounts
    report = report_on(times_s, values, "kwh", kind)
    answer = report.summary.answer
    assert answer.text == "Next 24 hours: about 29 kWh; yesterday 30"
    assert answer.value == pytest.approx(sum(step.expected for step in report.steps))
    assert answer.previous == pytest.approx(30)
    assert "Next" not in report.as_of(times_s[-1] + DAY_S).summary.answer.text


@pytest.mark.parametrize(
    ("step_s", "horizon", "text"),
    [
        (HOUR_S, 6, "Next 6 hours: about 400 W on average; the same time yesterday 400"),
        (DAY_S, 7, "Next 7 days: about 400 W on average; the last 7 days 400"),
    ],
)
def test_answer_of_a_level_is_its_mean(step_s, horizon, text):
    times_s = list_times(14, 9)
    values = 400.0 + times_s // 1800 % 2 / 10
    report = report_on(times_s, values, "power_w", "level", step_s=step_s, horizon=horizon)
    assert report.summary.answer.text == text


def test_answer_admits_that_yesterday_was_better():
    times_s = list_times(21, 0, HOUR_S)
    # A storage heater that has just been switched on is absent from the medians of earlier days.
    is_heating = (np.arange(len(times_s)) >= 15 * 24) & (times_s % DAY_S < 6 * HOUR_S)
    values = 0.3 + np.random.default_rng(0).uniform(0, 0.3, len(times_s)) + 3.0 * is_heating
    answer = report_on(times_s, values, "kwh", "amount").summary.answer
    assert answer.previous_cycle_error == pytest.approx(18 / 7, rel=0.3)
    assert answer.error > answer.previous_cycle_error
    assert answer.is_naive_better
    assert "was better" in answer.accuracy[0]


def make_solar_log(last_hour, kind):
    times_s = list_times(14, last_hour, 900)
    hours = times_s % DAY_S / HOUR_S
    is_day = (hours >= 7) & (hours <= 17)
    power = np.sin((hours[is_day] - 7) / 10 * np.pi).round(3)
    return times_s[is_day], np.cumsum(power) if kind == "total" else power


@pytest.mark.parametrize("kind", ["level", "amount", "total"])
def test_forecast_starts_now_during_a_usual_night(kind):
    now = MIDNIGHT + 26.5 * HOUR_S
    report = report_on(*make_solar_log(17, kind), "solar", kind, now)
    summary = report.summary
    assert not summary.is_stale
    assert not summary.is_unusual
    assert report.steps[0].time.endswith("T03:00:00+00:00")
    assert summary.renew_at == MIDNIGHT + 27 * HOUR_S
    assert summary.answer.value == pytest.approx(summary.answer.previous, rel=0.02)
    assert report.as_of(MIDNIGHT + 35 * HOUR_S).summary.is_stale


def test_thermometer_that_is_off_at_night_is_not_assumed_to_stay_level():
    times_s, power = make_solar_log(17, "level")
    report = report_on(times_s, 15 + 5 * power, "temp", "level", MIDNIGHT + 30.5 * HOUR_S)
    assert not report.summary.is_stale
    assert report.recent[-1].time.endswith("00:00+00:00")
    assert report.steps[0].time.endswith("T07:00:00+00:00")
    assert all(14 < step.forecast < 21 for step in report.steps)


def test_silence_at_noon_is_stale():
    report = report_on(*make_solar_log(11, "level"), "solar", "level", MIDNIGHT + 15 * HOUR_S)
    assert report.summary.is_stale
    assert report.steps[0].time.endswith("T12:00:00+00:00")


def test_heater_that_starts_running_every_night_is_one_event():
    readings = [UnusualReading(0, "spike", 3.0, 0.3)]
    readings += [UnusualReading(k, "departure", 3.0, 0.3) for k in (3, 4, 5, 27, 28, 29)]
    readings += [UnusualReading(k, "spike", 3.0, 0.3) for k in (80, 90)]
    assert [len(event) for event in group_events(readings, HOUR_S)] == [7, 1, 1]


def test_live_forecast_moves_on_without_new_lines(tmp_path, monkeypatch):
    times_s, power = make_solar_log(17, "level")
    lines = [
        f"{datetime.fromtimestamp(t, UTC)},{value}\n"
        for t, value in zip(times_s, power, strict=True)
    ]
    path = tmp_path / "solar.csv"
    path.write_text("time,power\n" + "".join(lines))
    job = ComputeForecast(make_task("power"), str(path), {})
    monkeypatch.setattr(forecast_reports, "open_built_in_task", lambda card: card)
    monkeypatch.setattr("time.time", lambda: MIDNIGHT + 20.5 * HOUR_S)
    outputs, computed = forecast_jobs.compute_forecast(job, {}, None)
    earlier = msgspec.json.decode(computed.report, type=ForecastReport)
    assert not earlier.summary.is_outdated(MIDNIGHT + 20.9 * HOUR_S)
    assert earlier.summary.is_outdated(MIDNIGHT + 21 * HOUR_S)

    monkeypatch.setattr("time.time", lambda: MIDNIGHT + 22.5 * HOUR_S)
    renewed = forecast_reports.LiveForecast(job, outputs["tail"]).renew({})
    later = msgspec.json.decode(renewed, type=ForecastReport)
    assert later.steps[0].time == earlier.steps[2].time
    assert renewed == forecast_jobs.compute_forecast(job, {}, None)[1].report
