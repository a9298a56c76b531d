"""Properties of the features and training rows of a forecast."""

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from peer.learning.forecasting import regression
from peer.learning.forecasting.cadence import MIN_REFERENCE_DAYS
from peer.learning.forecasting.features import N_FEATURES, has_long_memory
from peer.learning.forecasting.history import History
from peer.learning.forecasting.methods import Predictor, count_training_periods
from peer.learning.forecasting.outlook import compute_outlook
from peer.learning.forecasting.regression import (
    FleetModel,
    build_training_rows,
    count_memories,
    prepare_features,
    select_targets,
    solve_model,
    sum_products,
)
from peer.learning.forecasting.resampling import resample_readings
from peer.learning.forecasting.series import Series
from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast
from scenarios.sources.synthetic_readings import generate_load

pytestmark = pytest.mark.slow_file

HOURLY = Forecast(HOUR_S, 24)
DAILY = Forecast(DAY_S, 7)


@st.composite
def logs(draw):
    """Draw settings, a log of untidy readings, a function that resamples it, and a number of
    readings at which to cut it.
    """
    step_s = draw(st.sampled_from([600, HOUR_S, 6 * HOUR_S, DAY_S]))
    settings = Forecast(step_s, draw(st.integers(1, 28 if step_s == DAY_S else 60)))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    count = draw(st.integers(30, 700))
    intervals_s = rng.choice([0, 0.3, 1, 3, 30], count, p=[0.02, 0.2, 0.7, 0.07, 0.01]) * step_s
    times_s = 1_700_000_000 + np.cumsum(intervals_s).astype(np.int64)
    values = rng.exponential(size=count).round(1) * rng.choice([1.0, 1e6], count, p=[0.99, 0.01])
    kind = draw(st.sampled_from(["level", "amount", "total"]))
    if kind == "total":
        values = np.cumsum(values) % draw(st.sampled_from([50.0, 1e12]))

    def resample(times_s, values, step_s):
        return resample_readings(times_s, values, kind, step_s).series

    return settings, times_s, values, resample, draw(st.integers(20, count - 1))


def list_training_rows(series, settings):
    training = series.head(count_training_periods(series))
    if not len(training):
        return np.empty((count_memories(settings) * len(settings.leads), 0, N_FEATURES + 1))
    history = History(training)
    targets = select_targets(training) - history.first
    leads = np.array(settings.leads)
    features = [
        prepare_features(history, memory, is_training=True)
        for memory in range(count_memories(settings))
    ]
    return np.concatenate([build_training_rows(each, targets, leads) for each in features])


def make_series(values, step_s=HOUR_S):
    return Series(step_s, 480_000 + np.arange(len(values)), np.asarray(values, dtype=float))


def fit_fleet(logs, settings=HOURLY):
    products = sum(sum_products(make_series(values, settings.step), settings) for values in logs)
    return solve_model(products, settings, 20.0, np.mean([len(values) for values in logs]))


@given(logs())
def test_appending_readings_alters_no_earlier_training_row(log):
    settings, times_s, values, resample, cut = log
    # The first days decide whether a device reports on change.
    assume(len(np.unique(times_s[: cut - 1] // DAY_S)) > MIN_REFERENCE_DAYS)
    before = list_training_rows(resample(times_s[:cut], values[:cut], settings.step), settings)
    after = list_training_rows(resample(times_s, values, settings.step), settings)
    assert before.shape[1] <= after.shape[1]
    np.testing.assert_array_equal(after[:, : before.shape[1]], before)
    assert np.abs(after).max(initial=0.0) <= 1.0 + 1e-12


@given(logs())
def test_forecast_uses_no_later_reading(log):
    settings, times_s, values, resample, cut = log
    series = resample(times_s, values, settings.step)
    known = series.head(min(cut // 2, len(series) - 1))
    if len(series) < 2:
        return
    coefficients = np.random.default_rng(0).normal(
        size=(count_memories(settings), len(settings.leads), N_FEATURES)
    )
    model = FleetModel(coefficients, 1.0)
    at_the_time = Predictor(History(known), settings, model)
    in_hindsight = Predictor(History(series), settings, model)
    leads = np.arange(1, settings.horizon + 1)
    origins = np.full(len(leads), len(at_the_time.history) - 1)
    for method in at_the_time.methods:
        forecast = at_the_time.predict(method, origins, leads)
        assert np.isfinite(forecast).all()
        np.testing.assert_array_equal(in_hindsight.predict(method, origins, leads), forecast)


@pytest.mark.parametrize("settings", [HOURLY, DAILY])
def test_products_do_not_depend_on_the_unit(settings):
    celsius = generate_load(500, np.random.default_rng(0))
    fahrenheit = 1.8 * celsius + 32.0
    products = sum_products(make_series(celsius, settings.step), settings)
    np.testing.assert_allclose(
        sum_products(make_series(fahrenheit, settings.step), settings), products, atol=1e-9
    )


@pytest.mark.parametrize("settings", [HOURLY, DAILY, Forecast(6 * HOUR_S, 112)])
def test_chunks_give_the_products_of_the_whole_series(monkeypatch, settings):
    series = make_series(generate_load(2000, np.random.default_rng(0)), settings.step)
    whole = sum_products(series, settings)
    monkeypatch.setattr(regression, "CHUNK_S", 0)
    monkeypatch.setattr(regression, "MIN_CHUNK_PERIODS", 300)
    np.testing.assert_allclose(sum_products(series, settings), whole, atol=1e-9)


def test_constant_readings_add_nothing():
    assert not sum_products(make_series(np.full(400, 21.7)), HOURLY).any()


def test_one_glitch_hardly_moves_the_model():
    values = generate_load(3000, np.random.default_rng(0))
    clean = fit_fleet([values]).coefficients
    values[2990] = 1e30
    np.testing.assert_allclose(fit_fleet([values]).coefficients, clean, atol=0.03)


def test_long_memory_starts_after_a_week_and_again_after_a_long_outage():
    periods = np.concatenate([np.arange(10 * 24), np.arange(40 * 24, 50 * 24)])
    is_long = has_long_memory(History(Series(HOUR_S, periods, np.ones(len(periods)))))
    assert [is_long[24 * day - 1] for day in (7, 8, 43, 48)] == [False, True, False, True]


def test_young_fleet_of_regular_devices_stays_near_the_previous_cycle():
    sun = np.maximum(np.sin(np.arange(72) * np.pi / 12), 0.0)
    model = fit_fleet([sun[:48]] * 4)
    predictor = Predictor(History(make_series(sun[:48])), HOURLY, model)
    forecast = predictor.predict("model", np.full(24, 47), np.arange(1, 25))
    assert np.abs(forecast - sun[48:]).mean() < 0.2 * sun.mean()


def generate_working_weeks(n_days, rng):
    """Return daily readings that fall to a fifth on the last two days of every seven."""
    usual = np.where(np.arange(n_days) % 7 < 5, 1.0, 0.2)
    return rng.uniform(10.0, 1000.0) * (usual + rng.normal(scale=0.02, size=n_days))


def test_three_daily_readings_get_the_weekdays_of_the_fleet():
    rng = np.random.default_rng(0)
    model = fit_fleet([generate_working_weeks(200, rng) for _ in range(5)], DAILY)
    values = generate_working_weeks(15, rng)
    whole = make_series(values, DAY_S)
    friday_to_sunday = whole.between(whole.periods[4], whole.periods[6])
    predictor = Predictor(History(friday_to_sunday), DAILY, model)
    forecast = predictor.predict("model", np.full(7, 2), np.arange(1, 8))
    # The naive forecasts would repeat Sunday, which is 80 % too low.
    np.testing.assert_allclose(forecast[:4], values[7:11], rtol=0.25)
    # The device has seen the last three weekdays itself.
    np.testing.assert_allclose(forecast[4:], values[4:7])


@pytest.mark.parametrize(
    ("readings", "is_served"),
    [([9.0, 2.0], False), ([2.0, 9.0, 2.0], True), ([2.0, 9.0, 9.0], False)],
)
def test_first_week_serves_the_model_only_if_it_wins_on_the_device(readings, is_served):
    noise = np.random.default_rng(0).normal(size=(5, 200))
    model = FleetModel(fit_fleet(noise, DAILY).coefficients, 1.0)
    outlook = compute_outlook(make_series(readings, DAY_S), DAILY, model, np.arange(1, 8))
    assert (outlook.scores.best == "model") == is_served
    assert bool(outlook.scores.errors) == (len(readings) == 3)


def test_one_weekend_does_not_discredit_the_previous_day():
    hours = np.arange(72)
    values = np.where(hours < 24, 10.0, 1.0) + 0.1 * np.sin(hours * np.pi / 12)

    def choose(first_day):
        first_period = np.datetime64(first_day, "h").astype(np.int64)
        return compute_outlook(
            Series(HOUR_S, first_period + hours, values), HOURLY, None, np.arange(1, 25)
        ).scores.best

    # The fall is from Friday to Saturday.
    assert choose(first_day="2026-01-02") == "previous_cycle"
    # The same fall is from Tuesday to Wednesday.
    assert choose(first_day="2026-01-06") == "last_value"


@pytest.mark.parametrize(("naive_error_ratio", "is_served"), [(1.0, False), (1.5, True)])
def test_small_lead_suffices_only_in_an_established_fleet(naive_error_ratio, is_served):
    coefficients = np.zeros((2, len(HOURLY.leads), N_FEATURES))
    coefficients[..., 0] = -0.5
    rising = make_series(np.arange(72))
    scores = compute_outlook(
        rising, HOURLY, FleetModel(coefficients, naive_error_ratio), np.arange(1, 25)
    ).scores
    assert 0.9 < scores.errors["model"] / scores.errors["last_value"] < 1.0
    assert (scores.best == "model") == is_served


def test_only_an_established_fleet_compares_the_naive_forecasts():
    rng = np.random.default_rng(0)
    walks = np.cumsum(rng.normal(size=(4, 500)), axis=1)
    loads = [generate_load(500, rng) for _ in range(4)]
    assert fit_fleet(walks).naive_error_ratio > 1.2
    assert fit_fleet(loads).naive_error_ratio < 0.9
    assert fit_fleet(walks[:, :100]).naive_error_ratio == 1.0


@pytest.mark.parametrize("horizon", [1, 12, 13, 24, 96, 1440, 10_080])
def test_leads_rise_from_one_to_the_horizon(horizon):
    leads = Forecast(60, horizon).leads
    assert (leads[0], leads[-1], len(leads)) == (1, horizon, min(horizon, 12))
    assert (np.diff(leads) > 0).all()
