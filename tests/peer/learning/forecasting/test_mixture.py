"""The mixture, with its limits, expected values, departures and hourly calibration."""

import numpy as np
import pytest

from peer.learning.forecasting import outlook as outlook_module
from peer.learning.forecasting.history import History
from peer.learning.forecasting.mixture import MixturePredictor
from peer.learning.forecasting.outliers import find_outliers
from peer.learning.forecasting.outlook import OutlookCache, compute_outlook
from peer.learning.forecasting.regression import FleetModel, solve_model, sum_products
from peer.learning.forecasting.series import Series
from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast
from scenarios.sources.synthetic_readings import generate_load

pytestmark = pytest.mark.slow_file

HOURLY = Forecast(HOUR_S, 24, is_mixed=True)
MONDAY_S = 4 * DAY_S


def make_series(values, step_s=HOUR_S):
    known = np.flatnonzero(~np.isnan(values))
    return Series(step_s, MONDAY_S // step_s + known, np.asarray(values, float)[known])


def fit(series, settings):
    return solve_model(sum_products(series, settings), settings, 20.0, len(series))


def forecast(values, settings=HOURLY, model=None):
    series = make_series(values, settings.step)
    return compute_outlook(
        series, settings, model or fit(series, settings), np.arange(1, settings.horizon + 1)
    )


def add_noise(values, deviation=2.0):
    return values + np.random.default_rng(0).normal(0.0, deviation, len(values))


def make_office(n_days, step_s=HOUR_S):
    hours = np.arange(0, n_days * DAY_S, step_s) // HOUR_S
    is_open = hours // 24 % 7 < 5
    if step_s < DAY_S:
        is_open &= (hours % 24 >= 8) & (hours % 24 < 18)
    return 10.0 + 90.0 * is_open


def make_wave(n_days):
    """Return an hourly sine wave that peaks at noon, with another height on each day."""
    heights = np.random.default_rng(0).uniform(0.4, 1.0, n_days).repeat(24)
    return -np.cos(np.arange(24 * n_days) * np.pi / 12).round(9) * heights


@pytest.mark.parametrize(
    ("step_s", "horizon"), [(HOUR_S, 24), (HOUR_S, 240), (6 * HOUR_S, 28), (DAY_S, 28)]
)
def test_working_week_is_learned_in_four_weeks(step_s, horizon):
    truth = make_office(56, step_s)
    end = 26 * DAY_S // step_s
    outlook = forecast(add_noise(truth[:end]), Forecast(step_s, horizon, is_mixed=True))
    for values in (outlook.forecast, outlook.expected):
        assert np.abs(values - truth[end : end + horizon]).mean() < 3.0


def test_bad_model_gets_no_weight():
    values = add_noise(make_office(21))
    bad = FleetModel(-5.0 * fit(make_series(values), HOURLY).coefficients, 1.5)
    errors = forecast(values, model=bad).scores.errors
    assert errors["mixture"] < 3.0 < 30.0 < errors["model"]


def test_past_forecasts_do_not_depend_on_later_readings():
    values = add_noise(make_wave(10), 0.1)
    changed = np.concatenate([values[:200], -values[200:]])
    predictors = [
        MixturePredictor(History(make_series(each)), HOURLY, None) for each in (values, changed)
    ]
    np.testing.assert_array_equal(
        *(each.predict("mixture", np.arange(200), np.array([24])) for each in predictors)
    )


def test_interval_covers_about_nine_readings_in_ten():
    is_inside = []
    for seed in range(12):
        values = generate_load(24 * 9, np.random.default_rng(seed))
        outlook = forecast(values[:-24])
        is_inside.append((outlook.low <= values[-24:]) & (values[-24:] <= outlook.high))
    assert 0.85 <= np.mean(is_inside) <= 0.95


@pytest.mark.parametrize("idle", [0.0, -2.0])
def test_solar_power_rests_at_night(idle):
    outlook = forecast(np.maximum(4000.0 * make_wave(14), idle))
    for values in (outlook.forecast, outlook.low, outlook.high, outlook.expected):
        assert values.min() == idle
        assert (values[:5] == idle).all()
    assert outlook.forecast[12] > 1500.0


def test_battery_has_a_ceiling_but_a_coarse_thermometer_has_no_floor():
    assert forecast(np.minimum(9.0 + 5.0 * make_wave(14), 12.0)).high.max() == 12.0
    cooling = (np.linspace(12.0, 1.5, 240) + make_wave(10)).round()
    assert forecast(cooling).low.min() < cooling.min()


@pytest.mark.parametrize("step_s", [300, HOUR_S])
def test_expected_values_add_up_to_the_usual_total(step_s):
    rng = np.random.default_rng(0)
    day = DAY_S // step_s
    used = (rng.random(21 * day) < 0.25) * rng.gamma(3.0, 12.0, 21 * day)
    outlook = forecast(used, Forecast(step_s, day, is_mixed=True))
    assert outlook.forecast.mean() < 0.7 * used.mean()
    assert outlook.expected.mean() == pytest.approx(used.mean(), rel=0.15)


@pytest.mark.parametrize(("n_days", "length"), [(3, 2), (21, 5)])
def test_short_glitch_does_not_spoil_the_forecast(n_days, length):
    values = add_noise(50.0 + 20.0 * make_wave(n_days))
    clean = forecast(values)
    values[-14 : -14 + length] = 9000.0
    outlook = forecast(values)
    for name in ("forecast", "high", "expected"):
        np.testing.assert_allclose(getattr(outlook, name), getattr(clean, name), atol=10.0)


def test_new_level_and_daily_peaks_are_no_outliers():
    values = add_noise(np.zeros(96 * 10))
    values[-2:] = 2000.0
    assert not len(find_outliers(make_series(values, 900)))
    values[30::96] = 2000.0
    assert not len(find_outliers(make_series(values, 900)))


@pytest.mark.parametrize("step_s", [900, HOUR_S])
@pytest.mark.parametrize(
    ("first_hour", "value"), [(8, 10.0), (18, 100.0)], ids=["never started", "left on"]
)
def test_lasting_departure_is_unusual(step_s, first_hour, value):
    settings = Forecast(step_s, 6, is_mixed=True)
    start = (15 * 24 + first_hour) * HOUR_S // step_s
    values = make_office(17, step_s)[: start + 8 * HOUR_S // step_s]
    values[start:] = value
    departures = [
        each for each in forecast(add_noise(values), settings).unusual if each.kind == "departure"
    ]
    periods = make_series(values, step_s).periods
    assert [each.period for each in departures] == list(periods[start + 3 * HOUR_S // step_s - 1 :])
    assert departures[-1].expected == pytest.approx(110.0 - value, abs=5.0)


def test_calibration_is_reused_within_the_hour_and_changes_no_result(monkeypatch):
    settings = Forecast(900, 8, is_mixed=True)
    leads = np.arange(1, 9)
    values = add_noise(make_office(32, 900))
    values[-1] = 300.0
    series = make_series(values, 900)
    model = fit(series.head(1500), settings)
    fresh = compute_outlook(series, settings, model, leads)

    cache = OutlookCache()
    cache.compute(series.head(len(series) - 3), settings, model, leads)
    monkeypatch.delattr(outlook_module, "calibrate")
    cached = cache.compute(series, settings, model, leads)
    np.testing.assert_array_equal(
        [cached.forecast, cached.low, cached.expected], [fresh.forecast, fresh.low, fresh.expected]
    )
    assert cached.unusual == fresh.unusual
    assert cached.unusual[-1].value == 300.0


@pytest.mark.parametrize("step_s", [900, 12 * HOUR_S, DAY_S])
def test_history_prepared_for_late_origins_gives_the_same_forecasts(step_s):
    settings = Forecast(step_s, 8 * DAY_S // step_s, is_mixed=True)
    series = make_series(np.maximum(add_noise(make_office(300, step_s)[:2400]), 15.0), step_s)
    model = fit(series, settings)
    whole = MixturePredictor(History(series), settings, model)
    late = MixturePredictor(
        History(series, first_origin=len(series) - 1), settings, model, whole.weights
    )
    leads = np.arange(1, settings.horizon + 1)
    origins = np.full(len(leads), len(series) - 1)
    for method in ("model", "mixture"):
        np.testing.assert_allclose(
            late.predict(method, origins, leads), whole.predict(method, origins, leads), atol=1e-9
        )


@pytest.mark.parametrize(
    "values",
    [[3.0], [3.0] * 300, [3.0, *[np.nan] * 900, 3.0]],
    ids=["single", "constant", "outage"],
)
def test_unchanging_readings_are_forecast_exactly(values):
    outlook = forecast(values)
    assert set(outlook.forecast) == set(outlook.expected) == {3.0}
    assert outlook.unusual == []
