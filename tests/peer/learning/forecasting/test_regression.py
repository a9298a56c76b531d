"""Properties of the features and training rows of a forecast."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.learning.forecasting import regression
from peer.learning.forecasting.features import N_FEATURES, History
from peer.learning.forecasting.methods import Predictor, count_training_periods
from peer.learning.forecasting.regression import build_training_rows, select_targets, solve_coefficients, sum_products
from peer.learning.forecasting.series import Series, average_readings, difference_counter
from protocol.forecasts import DAY_S, HOUR_S, Forecast
from scenarios.synthetic_readings import generate_load

HOURLY = Forecast(HOUR_S, 24)


@st.composite
def logs(draw):
    """Draw settings, a log of untidy readings, a function that resamples it, and a number of readings at which to cut it."""
    step_s = draw(st.sampled_from([600, HOUR_S, 6 * HOUR_S, DAY_S]))
    settings = Forecast(step_s, draw(st.integers(1, 28 if step_s == DAY_S else 60)))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    count = draw(st.integers(30, 700))
    intervals_s = rng.choice([0, 0.3, 1, 3, 30], count, p=[0.02, 0.2, 0.7, 0.07, 0.01]) * step_s
    times_s = 1_700_000_000 + np.cumsum(intervals_s).astype(np.int64)
    values = rng.exponential(size=count).round(1) * rng.choice([1.0, 1e6], count, p=[0.99, 0.01])
    if draw(st.booleans()):
        values = np.cumsum(values) % draw(st.sampled_from([50.0, 1e12]))
        return settings, times_s, values, difference_counter, draw(st.integers(20, count - 1))
    return settings, times_s, values, average_readings, draw(st.integers(20, count - 1))


def list_training_rows(series, settings):
    training = series.head(count_training_periods(series))
    if not len(training):
        return np.empty((len(settings.leads), 0, N_FEATURES + 1))
    history = History(training)
    return build_training_rows(history, select_targets(training) - history.first, np.array(settings.leads))


def make_series(values, step_s=HOUR_S):
    return Series(step_s, 480_000 + np.arange(len(values)), np.asarray(values, dtype=float))


@given(logs())
def test_appending_readings_alters_no_earlier_training_row(log):
    settings, times_s, values, resample, cut = log
    before = list_training_rows(resample(times_s[:cut], values[:cut], settings.step), settings)
    after = list_training_rows(resample(times_s, values, settings.step), settings)
    assert before.shape[1] <= after.shape[1]
    np.testing.assert_array_equal(after[:, : before.shape[1]], before)
    assert np.abs(after).max(initial=0.0) <= 1.0 + 1e-12


@given(logs())
def test_forecast_uses_no_later_reading(log):
    settings, times_s, values, resample, cut = log
    series = resample(times_s, values, settings.step)
    known = series.head(cut // 4)
    if not len(known):
        return
    coefficients = np.random.default_rng(0).normal(size=(len(settings.leads), N_FEATURES))
    at_the_time = Predictor(History(known), settings, coefficients)
    in_hindsight = Predictor(History(series), settings, coefficients)
    leads = np.arange(1, settings.horizon + 1)
    origins = np.full(len(leads), len(at_the_time.history) - 1)
    for method in at_the_time.methods:
        forecast = at_the_time.predict(method, origins, leads)
        assert np.isfinite(forecast).all()
        np.testing.assert_array_equal(in_hindsight.predict(method, origins, leads), forecast)


def test_products_do_not_depend_on_the_unit():
    celsius = generate_load(500, np.random.default_rng(0))
    products = sum_products(make_series(celsius), HOURLY)
    np.testing.assert_allclose(sum_products(make_series(1.8 * celsius + 32.0), HOURLY), products, atol=1e-9)


def test_chunks_give_the_products_of_the_whole_series(monkeypatch):
    series = make_series(generate_load(2000, np.random.default_rng(0)))
    whole = sum_products(series, HOURLY)
    monkeypatch.setattr(regression, "CHUNK_S", 0)
    monkeypatch.setattr(regression, "MIN_CHUNK_PERIODS", 300)
    np.testing.assert_allclose(sum_products(series, HOURLY), whole, atol=1e-9)


def test_constant_readings_add_nothing():
    assert not sum_products(make_series(np.full(400, 21.7)), HOURLY).any()


def test_one_glitch_hardly_moves_the_model():
    values = generate_load(3000, np.random.default_rng(0))
    clean = solve_coefficients(sum_products(make_series(values), HOURLY), 10.0)
    values[2990] = 1e30
    np.testing.assert_allclose(solve_coefficients(sum_products(make_series(values), HOURLY), 10.0), clean, atol=0.03)


@pytest.mark.parametrize("horizon", [1, 24, 25, 96, 1440, 10_080])
def test_leads_rise_from_one_to_the_horizon(horizon):
    leads = Forecast(60, horizon).leads
    assert (leads[0], leads[-1], len(leads)) == (1, horizon, min(horizon, 24))
    assert (np.diff(leads) > 0).all()
