"""The served method, the intervals and the unusual readings of a forecast."""

import numpy as np
import pytest

from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.outlook import compute_outlook
from peer.learning.forecasting.regression import FleetModel
from peer.learning.forecasting.series import Series
from protocol.cards.forecasts import DAY_S, Forecast
from scenarios.sources.synthetic_readings import generate_load
from tests.peer.learning.forecasting.test_regression import HOURLY, fit_fleet, make_series

pytestmark = pytest.mark.slow_file

LEADS = np.arange(1, 25)


def make_load(days, seed):
    return generate_load(24 * days, np.random.default_rng(seed))


@pytest.fixture(scope="module")
def model():
    return fit_fleet([make_load(40, seed) for seed in range(100, 104)])


def forecast(values, model):
    return compute_outlook(make_series(values), HOURLY, model, LEADS)


def test_model_is_served_once_it_beats_both_naive_forecasts(model):
    scores = forecast(make_load(21, 0), model).scores
    assert scores.best == "model"
    assert scores.errors["model"] < 0.9 * min(
        scores.errors["last_value"], scores.errors["previous_cycle"]
    )


def test_naive_forecast_is_served_instead_of_a_bad_or_absent_model(model):
    values = make_load(21, 0)
    for bad in (FleetModel(-5.0 * model.coefficients, 1.0), None):
        outlook = forecast(values, bad)
        assert outlook.scores.best == "previous_cycle"
        np.testing.assert_array_equal(outlook.forecast, values[-24:])


def test_previous_cycle_is_served_as_soon_as_a_reading_has_repeated_it():
    values = np.tile(np.arange(24.0), 2)
    assert forecast(values[:24], None).scores.best == "last_value"
    assert forecast(values[:25], None).scores.best == "previous_cycle"


def test_fleets_experience_chooses_the_naive_forecast_unless_the_device_clearly_differs(model):
    prefers_last_value = FleetModel(-5.0 * model.coefficients, 1.1)
    values = make_load(21, 0)
    assert forecast(values[:48], None).scores.best == "previous_cycle"
    assert forecast(values[:48], prefers_last_value).scores.best == "last_value"
    assert forecast(values, prefers_last_value).scores.best == "previous_cycle"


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
    assert errors["previous_cycle"] == pytest.approx(
        np.abs(values[held_out] - values[held_out - 24]).mean()
    )
    assert errors["last_value"] == pytest.approx(
        np.abs(values[held_out] - values[held_out - LEADS[:, None]]).mean()
    )


def test_single_reading_gives_the_last_value_without_an_interval(model):
    outlook = forecast([3.0], model)
    assert outlook.scores.errors == {}
    assert (outlook.forecast == 3.0).all()
    assert np.isnan(outlook.low).all()


def test_interval_covers_about_nine_readings_in_ten(model):
    is_inside = []
    for seed in range(30):
        values = make_load(15, seed)
        outlook = forecast(values[:-24], model)
        assert (outlook.low <= outlook.forecast).all()
        assert (outlook.forecast <= outlook.high).all()
        is_inside += list((outlook.low <= values[-24:]) & (values[-24:] <= outlook.high))
    assert 0.85 <= np.mean(is_inside) <= 0.95


def test_amounts_are_not_forecast_below_zero_but_temperatures_are(model):
    sun = np.maximum(np.sin(np.arange(500) * np.pi / 12), 0.0) * np.random.default_rng(0).uniform(
        0.2, 1.0, 500
    )
    assert forecast(sun, model).low.min() == 0.0
    cooling = np.linspace(12.0, 0.1, 500) + 0.05 * np.sin(np.arange(500))
    assert forecast(cooling, model).low.min() < 0.0


def test_spike_is_flagged_once(model):
    values = make_load(21, 0)
    assert forecast(values, model).unusual == []
    values[-30] = 3.0 * values.max()
    [flagged] = forecast(values, model).unusual
    assert (flagged.kind, flagged.value) == ("spike", values[-30])


def test_spike_is_judged_by_the_devices_own_errors(model):
    noise = np.random.default_rng(0).normal(size=500)
    quiet, noisy = 20.0 + 0.01 * noise, 20.0 + noise
    quiet[-1] = noisy[-1] = 20.5
    assert len(forecast(quiet, model).unusual) == 1
    assert forecast(noisy, model).unusual == []


def test_stuck_value_stays_flagged_but_nights_without_sun_are_not(model):
    values = make_load(21, 0)
    values[-72:] = values[-72]
    unusual = forecast(values, model).unusual
    assert [each.kind for each in unusual] == ["stuck"] * 67
    sun = np.maximum(np.sin(np.arange(500) * np.pi / 12), 0.0) * np.random.default_rng(0).uniform(
        0.7, 1.0, 500
    )
    assert forecast(sun.round(6), model).unusual == []


def make_sunlight(hours):
    daylight = np.maximum(np.sin(np.arange(hours) * np.pi / 12), 0.0)
    return (daylight * np.random.default_rng(0).uniform(0.5, 1.0, hours)).round(6)


def test_value_that_is_stuck_for_less_than_a_night_is_flagged(model):
    sun = make_sunlight(20 * 24 + 12)
    sun[-8:] = sun[-8]
    assert [each.kind for each in forecast(sun, model).unusual][-3:] == ["stuck"] * 3


@pytest.mark.parametrize("days", [3, 28])
def test_interval_is_narrower_at_night(model, days):
    outlook = forecast(make_sunlight(24 * days), model)
    width = outlook.high - outlook.low
    assert width[18] < 0.5 * width[6]
    assert outlook.high.max() < 2.0


@pytest.mark.parametrize("position", [-1, -20])
def test_glitch_is_flagged_but_does_not_spoil_the_forecast(model, position):
    values = make_load(21, 0)
    clean = forecast(values, model)
    values[position] = 1e6
    outlook = forecast(values, model)
    assert [each.value for each in outlook.unusual] == [1e6]
    np.testing.assert_allclose(outlook.forecast, clean.forecast, rtol=0.3)
    np.testing.assert_allclose(outlook.high, clean.high, rtol=0.3)
