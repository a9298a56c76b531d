"""Tests of `GossipForecaster` without a daemon."""

import numpy as np
import pandas as pd
import pytest
from sklearn.base import clone

from chinwag import GossipForecaster, Network
from scenarios.sources.synthetic_readings import generate_load
from tests.promises.notebook import round_trip

pytestmark = pytest.mark.slow_file


def make_log(seed, days=21, **zone):
    times = pd.date_range("2026-03-10", periods=24 * days, freq="h", **zone)
    return pd.DataFrame(
        {"time": times, "kwh": generate_load(len(times), np.random.default_rng(seed))}
    )


@pytest.fixture(scope="module")
def fleet():
    return pd.concat(make_log(seed).assign(meter=name) for seed, name in enumerate("abc"))


def test_every_device_gets_a_forecast_from_one_model(fleet):
    forecaster = GossipForecaster(horizon="6h", device="meter").fit(
        fleet.sample(frac=1.0, random_state=0)
    )
    forecast = forecaster.predict()
    assert list(forecast.columns) == ["meter", "time", "forecast", "low", "high", "expected"]
    assert list(forecast[forecast["meter"] == "b"]["time"]) == list(
        pd.date_range("2026-03-31", periods=6, freq="h")
    )
    assert list(forecaster.scores_["method"]) == ["mixture"] * 3
    newcomer = round_trip(forecaster).predict(make_log(9, days=3))
    assert (list(newcomer.columns), len(newcomer)) == (
        ["time", "forecast", "low", "high", "expected"],
        6,
    )


@pytest.mark.slow
@pytest.mark.parametrize("updates", [None, "batched"])
def test_simulated_peers_learn_the_pooled_model(fleet, updates):
    pooled = GossipForecaster(device="meter").fit(fleet)
    federated = GossipForecaster(network=Network.local(site="meter", updates=updates)).fit(fleet)
    np.testing.assert_allclose(federated.coef_, pooled.coef_, atol=1e-5)


@pytest.mark.slow
def test_series_text_and_polars_give_the_same_forecast():
    import polars

    log = make_log(0)
    forecaster = GossipForecaster(horizon=3)
    expected = clone(forecaster).fit(log).predict()
    for other in (log.set_index("time")["kwh"], log.astype({"time": str}), polars.from_pandas(log)):
        pd.testing.assert_frame_equal(clone(forecaster).fit(other).predict(), expected)


def test_times_keep_their_zone():
    log = make_log(0, tz="Europe/Berlin")
    first = GossipForecaster().fit(log).predict()["time"][0]
    assert (first, str(first.tz)) == (log["time"].iloc[-1] + pd.Timedelta(hours=1), "Europe/Berlin")


def test_counter_gives_the_forecast_of_its_increases():
    log = make_log(0)
    from_totals = GossipForecaster().fit(log.assign(kwh=log["kwh"].cumsum())).predict()
    pd.testing.assert_frame_equal(from_totals, GossipForecaster().fit(log[1:]).predict())


def test_unusual_readings_are_listed_by_device(fleet):
    forecaster = GossipForecaster(device="meter").fit(fleet)
    faulty = make_log(1).assign(meter="b")
    faulty.loc[500, "kwh"] = 53.0
    [*_, found] = forecaster.find_unusual(faulty).itertuples()
    assert (found.meter, found.time, found.kind) == ("b", faulty["time"][500], "spike")


@pytest.mark.parametrize(
    ("parameters", "change", "message"),
    [
        ({}, lambda log: log.drop(columns="time"), "no column of times"),
        ({}, lambda log: log.assign(volts=1.0), "more than one numeric column"),
        ({}, lambda log: log["kwh"].to_numpy(), "X is a data frame"),
        ({}, lambda log: log.head(0), "no rows"),
        ({"column": "kw"}, lambda log: log, "no column 'kw'"),
        ({"horizon": "soon"}, lambda log: log, "horizon is a duration"),
        ({"horizon": "90min"}, lambda log: log, "not a whole number of steps"),
        ({"network": Network.local(3)}, lambda log: log, "cannot be partitioned at random"),
    ],
)
def test_unusable_input_is_explained(parameters, change, message):
    with pytest.raises(ValueError, match=message):
        GossipForecaster(**parameters).fit(change(make_log(0, days=2)))


def test_separate_date_and_time_columns_are_combined():
    log = make_log(0)
    split = pd.DataFrame(
        {"date": log["time"].dt.date, "time": log["time"].dt.time, "kwh": log["kwh"]}
    )
    with pytest.warns(UserWarning, match="combine the date"):
        forecast = GossipForecaster().fit(split).predict()
    pd.testing.assert_frame_equal(forecast, GossipForecaster().fit(log).predict())


@pytest.mark.parametrize("column", ["*.t", ["freezer.t", "hall.t"]])
def test_several_columns_are_forecast_as_series(column):
    times = pd.date_range("2026-02-01", periods=96, freq="h")
    frame = pd.DataFrame(
        {
            "time": times,
            "freezer.t": times.hour % 2 - 18,
            "hall.t": times.hour % 2 + 21,
            "battery": 97,
        }
    )
    forecaster = GossipForecaster(column, horizon=2).fit(frame)
    means = forecaster.predict(frame).groupby("series")["forecast"].mean()
    assert means.to_dict() == pytest.approx({"freezer.t": -17.5, "hall.t": 21.5}, abs=0.6)


def make_weather(days=10):
    times = pd.date_range("2026-02-01", periods=48 * days, freq="30min")
    rng = np.random.default_rng(1)
    return pd.DataFrame(
        {
            "time": times,
            "rain_gauge_temperature": rng.normal(8, 0.2, len(times)),
            "windDir": rng.normal(0, 18, len(times)).round() % 360,
            "channel_3": rng.uniform(0.9, 1.1, len(times)),
        }
    )


def test_counter_contradicts_angles():
    with pytest.raises(ValueError, match="contradicts"):
        GossipForecaster("windDir", counter=True, readings="angle").fit(make_weather())


@pytest.mark.slow
def test_each_series_has_its_own_kind():
    with pytest.warns(UserWarning, match="channel_3 may be misread"):
        GossipForecaster("*", step="1h").fit(make_weather())
    forecaster = GossipForecaster("*", step="1h", readings={"channel_*": "amount"})
    forecast = forecaster.fit(make_weather()).predict().set_index("series")
    assert forecast.loc["rain_gauge_temperature", "forecast"].mean() == pytest.approx(8, abs=0.1)
    assert forecast.loc["channel_3", "expected"].sum() == pytest.approx(48, rel=0.02)
    wind = forecast.loc["windDir"]
    assert (np.minimum(wind["forecast"], 360 - wind["forecast"]) < 25).all()
    assert (wind["low"] > wind["high"]).all()  # The interval runs clockwise through north.


@pytest.mark.slow
def test_kind_of_one_series_leaves_the_confirmed_kinds_of_the_others():
    forecaster = GossipForecaster("*", step="1h", readings={"channel_3": "amount"})
    expected = forecaster.fit(make_weather()).predict(make_weather())
    forecaster._confirmed_kinds = {"channel_3: readings": "amount"}  # As `load_model` sets it.
    forecaster.set_params(readings={"rain_gauge_temperature": "level"})
    pd.testing.assert_frame_equal(forecaster.predict(make_weather()), expected)


@pytest.mark.parametrize(
    ("readings", "message"), [({"chanel": "amount"}, "no such series"), ({"*": "sum"}, "not 'sum'")]
)
def test_wrong_kinds_are_refused(readings, message):
    with pytest.raises(ValueError, match=message):
        GossipForecaster("*", readings=readings).fit(make_weather(3))


@pytest.mark.parametrize("is_wide", [True, False])
def test_too_many_series_are_refused(is_wide):
    frame = pd.DataFrame(np.ones((3, 1001))).add_prefix("s")
    frame.insert(0, "time", pd.date_range("2026-02-01", periods=3, freq="h"))
    forecaster = GossipForecaster("s*" if is_wide else "value by variable")
    with pytest.raises(ValueError, match="more than 1,000 series"):
        forecaster.fit(frame if is_wide else frame.melt("time"))
