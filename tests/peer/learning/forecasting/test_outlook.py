"""The served method, the intervals and the unusual readings of a forecast."""

import numpy as np
import pytest

from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.outlook import compute_outlook
from peer.learning.forecasting.regression import solve_coefficients, sum_products
from peer.learning.forecasting.series import Series
from protocol.forecasts import DAY_S, Forecast
from scenarios.synthetic_readings import generate_load
from tests.peer.learning.forecasting.test_regression import HOURLY, make_series

LEADS = np.arange(1, 25)


def make_load(days, seed):
    return generate_load(24 * days, np.random.default_rng(seed))


@pytest.fixture(scope="module")
def coefficients():
    return solve_coefficients(sum(sum_products(make_series(make_load(40, seed)), HOURLY) for seed in range(100, 104)), 10.0)


def forecast(values, coefficients):
    return compute_outlook(make_series(values), HOURLY, coefficients, LEADS)


def test_model_is_served_once_it_beats_both_naive_forecasts(coefficients):
    scores = forecast(make_load(21, 0), coefficients).scores
    assert scores.best == "model"
    assert scores.errors["model"] < 0.9 * min(scores.errors["last_value"], scores.errors["previous_cycle"])


def test_naive_forecast_is_served_instead_of_a_bad_or_absent_model(coefficients):
    values = make_load(21, 0)
    for bad in (-5.0 * coefficients, None):
        outlook = forecast(values, bad)
        assert outlook.scores.best == "previous_cycle"
        np.testing.assert_array_equal(outlook.forecast, values[-24:])


def test_previous_cycle_is_served_as_soon_as_a_reading_has_repeated_it():
    values = np.tile(np.arange(24.0), 2)
    assert forecast(values[:24], None).scores.best == "last_value"
    assert forecast(values[:25], None).scores.best == "previous_cycle"


def test_first_week_of_daily_readings_repeats_the_weekdays_that_it_has():
    series = Series(DAY_S, np.arange(3), np.array([9.0, 2.0, 3.0]))
    outlook = compute_outlook(series, Forecast(DAY_S, 7), None, np.arange(1, 8))
    assert outlook.scores.best == "previous_cycle"
    assert list(outlook.forecast) == [3.0, 3.0, 3.0, 3.0, 9.0, 2.0, 3.0]


def test_scores_cover_exactly_the_held_out_readings():
    values = make_load(21, 0)
    assert count_training_periods(make_series(values)) == 14 * 24
    held_out = np.arange(14 * 24, 21 * 24)
    errors = forecast(values, None).scores.errors
    assert errors["previous_cycle"] == pytest.approx(np.abs(values[held_out] - values[held_out - 24]).mean())
    assert errors["last_value"] == pytest.approx(np.abs(values[held_out] - values[held_out - LEADS[:, None]]).mean())


def test_single_reading_gives_the_last_value_without_an_interval(coefficients):
    outlook = forecast([3.0], coefficients)
    assert outlook.scores.errors == {}
    assert (outlook.forecast == 3.0).all()
    assert np.isnan(outlook.low).all()


def test_interval_covers_about_nine_readings_in_ten(coefficients):
    is_inside = []
    for seed in range(30):
        values = make_load(15, seed)
        outlook = forecast(values[:-24], coefficients)
        assert (outlook.low <= outlook.forecast).all()
        assert (outlook.forecast <= outlook.high).all()
        is_inside += list((outlook.low <= values[-24:]) & (values[-24:] <= outlook.high))
    assert 0.85 <= np.mean(is_inside) <= 0.95


def test_amounts_are_not_forecast_below_zero_but_temperatures_are(coefficients):
    sun = np.maximum(np.sin(np.arange(500) * np.pi / 12), 0.0) * np.random.default_rng(0).uniform(0.2, 1.0, 500)
    assert forecast(sun, coefficients).low.min() == 0.0
    cooling = np.linspace(12.0, 0.1, 500) + 0.05 * np.sin(np.arange(500))
    assert forecast(cooling, coefficients).low.min() < 0.0


def test_spike_is_flagged_once(coefficients):
    values = make_load(21, 0)
    assert forecast(values, coefficients).unusual == []
    values[-30] = 3.0 * values.max()
    [flagged] = forecast(values, coefficients).unusual
    assert (flagged.kind, flagged.value) == ("spike", values[-30])


def test_spike_is_judged_by_the_devices_own_errors(coefficients):
    noise = np.random.default_rng(0).normal(size=500)
    quiet, noisy = 20.0 + 0.01 * noise, 20.0 + noise
    quiet[-1] = noisy[-1] = 20.5
    assert len(forecast(quiet, coefficients).unusual) == 1
    assert forecast(noisy, coefficients).unusual == []


def test_stuck_value_stays_flagged_but_nights_without_sun_are_not(coefficients):
    values = make_load(21, 0)
    values[-72:] = values[-72]
    unusual = forecast(values, coefficients).unusual
    assert [each.kind for each in unusual] == ["stuck"] * 67
    sun = np.maximum(np.sin(np.arange(500) * np.pi / 12), 0.0) * np.random.default_rng(0).uniform(0.7, 1.0, 500)
    assert forecast(sun.round(6), coefficients).unusual == []


@pytest.mark.parametrize("position", [-1, -20])
def test_glitch_is_flagged_but_does_not_spoil_the_forecast(coefficients, position):
    values = make_load(21, 0)
    clean = forecast(values, coefficients)
    values[position] = 1e6
    outlook = forecast(values, coefficients)
    assert [each.value for each in outlook.unusual] == [1e6]
    np.testing.assert_allclose(outlook.forecast, clean.forecast, rtol=0.3)
    np.testing.assert_allclose(outlook.high, clean.high, rtol=0.3)
