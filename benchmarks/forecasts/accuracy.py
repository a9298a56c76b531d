"""Accuracy of forecasts on public series: `python -m benchmarks.forecasts.accuracy FOLDER`.

Each device in turn has exactly 3 or 21 days of readings, at origins drawn after the other devices' 90 days (50 of rooms, 180 of daily
series). It forecasts the whole horizon by the method that it would serve. An entry is the geometric mean over devices of the mean
absolute error, relative to the better of the two naive forecasts on the same origins.

    joins       the model is fitted to the other devices' long logs and to this device's training periods
    alone       it is fitted to this device's training periods only
    new fleet   all devices have equally short logs
    next 14 d   the device joined with 3 days, and forecasts at any time in the following 14 with the others' model

Coverage is the fraction of readings inside the 90 % interval of a device that joins with 14 days.
"""

from __future__ import annotations

import argparse
import re
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import numpy as np

from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.outlook import build_predictor, compute_outlook, score_series
from peer.learning.forecasting.regression import FleetModel, solve_model, sum_products
from peer.learning.forecasting.series import Series
from protocol.forecasts import DAY_S, FORECAST_MODEL, HOUR_S, Forecast
from protocol.model_registry import KINDS

from .public_series import PublicSeries, load_series

N_ORIGINS = 90
DEVICES_PER_ORIGIN = 2
"""The devices of a series share their weather, so more origins with a few devices each give steadier results."""

AGES_DAYS = (3, 21)
COVERAGE_DAYS = 14
FLEET_DAYS = {DAY_S: 180, HOUR_S: 90, 600: 50}


class Contribution(NamedTuple):
    """One device's sum of products, and its number of training periods."""

    products: np.ndarray
    n_periods: int


def contribute(series: Series, settings: Forecast) -> Contribution:
    training = series.head(count_training_periods(series))
    return Contribution(sum_products(training, settings), len(training))


def list_established_peers(public: PublicSeries) -> list[list[Contribution]]:
    """Return for each device the contributions of the others' long logs."""
    length = FLEET_DAYS[public.settings.step] * public.day
    fleet = [contribute(public.cut_log(k, length, length), public.settings) for k in range(len(public.values))]
    return [fleet[:k] + fleet[k + 1 :] for k in range(len(fleet))]


def fit(contributions: list[Contribution], settings: Forecast) -> FleetModel:
    products = np.sum([each.products for each in contributions], axis=0)
    mean_periods = np.mean([each.n_periods for each in contributions])
    return solve_model(products, settings, KINDS[FORECAST_MODEL].alpha, float(mean_periods))


def serve(series: Series, settings: Forecast, model: FleetModel) -> dict[str, np.ndarray]:
    """Return the forecast of each method, and under "served" that of the one which the scores select."""
    predictor = build_predictor(series, settings, model)
    leads = np.arange(1, settings.horizon + 1)
    origins = np.full(len(leads), len(predictor.history) - 1)
    forecasts = {method: predictor.predict(method, origins, leads) for method in predictor.methods}
    best = score_series(series, predictor).best
    return forecasts | {"served": forecasts[best]}


def draw_origins(public: PublicSeries) -> tuple[np.ndarray, list[np.ndarray]]:
    """Return the periods before which the logs end, and for each the devices that forecast."""
    table, settings = public.values, public.settings
    earliest = (FLEET_DAYS[settings.step] + max(AGES_DAYS)) * DAY_S // settings.step
    ends = np.random.default_rng(0).integers(earliest, table.shape[1] - settings.horizon, N_ORIGINS)
    turns = np.arange(N_ORIGINS * DEVICES_PER_ORIGIN).reshape(N_ORIGINS, -1) % len(table)
    return ends, [devices[~np.isnan(table[devices, end - 1])] for end, devices in zip(ends, turns, strict=True)]


def measure(public: PublicSeries) -> dict[str, float]:
    settings = public.settings
    peers = list_established_peers(public)
    results = {}
    for age_days in AGES_DAYS:
        results |= measure_age(public, peers, age_days)
    models = [fit(contributions, settings) for contributions in peers]
    results["next 14 d"] = measure_first_weeks(public, models)
    results["coverage"] = measure_coverage(public, models)
    return results


def measure_age(public: PublicSeries, peers: list[list[Contribution]], age_days: int) -> dict[str, float]:
    """Return the relative errors of devices with `age_days` of readings that join their `peers`, are alone or form a new fleet."""
    table, settings = public.values, public.settings
    errors: dict[str, np.ndarray] = defaultdict(lambda: np.zeros(len(table)))
    for end, devices in zip(*draw_origins(public), strict=True):
        logs = [public.cut_log(k, end, age_days * public.day) for k in range(len(table))]
        own = [contribute(log, settings) for log in logs]
        new_fleet_model = fit(own, settings)
        for k in devices:
            joined = serve(logs[k], settings, fit([*peers[k], own[k]], settings))
            forecasts = {"last": joined["last_value"], "cycle": joined["previous_cycle"], "joins": joined["served"]}
            forecasts["alone"] = serve(logs[k], settings, fit([own[k]], settings))["served"]
            forecasts["new fleet"] = serve(logs[k], settings, new_fleet_model)["served"]
            for name, forecast in forecasts.items():
                errors[name][k] += np.nansum(np.abs(forecast - table[k, end : end + settings.horizon]))
    naive = np.minimum(errors.pop("last"), errors.pop("cycle"))
    return {f"{age_days} d {name}": geometric_mean(error / naive) for name, error in errors.items()}


def measure_first_weeks(public: PublicSeries, models: list[FleetModel]) -> float:
    """Return the relative error of devices that have between 3 and 17 days of readings."""
    table, settings = public.values, public.settings
    day = public.day
    lengths = np.random.default_rng(0).integers(AGES_DAYS[0] * day, (AGES_DAYS[0] + COVERAGE_DAYS) * day, N_ORIGINS)
    totals = np.zeros((len(table), 3))
    for end, devices, length in zip(*draw_origins(public), lengths, strict=True):
        for k in devices:
            forecasts = serve(public.cut_log(k, end, length), settings, models[k])
            compared = np.array([forecasts[method] for method in ("served", "last_value", "previous_cycle")])
            totals[k] += np.nansum(np.abs(compared - table[k, end : end + settings.horizon]), axis=1)
    return geometric_mean(totals[:, 0] / totals[:, 1:].min(axis=1))


def measure_coverage(public: PublicSeries, models: list[FleetModel]) -> float:
    table, settings = public.values, public.settings
    leads = np.arange(1, settings.horizon + 1)
    is_inside = []
    for end, devices in zip(*draw_origins(public), strict=True):
        for k in devices:
            log = public.cut_log(k, end, COVERAGE_DAYS * public.day)
            outlook = compute_outlook(log, settings, models[k], leads)
            truth = table[k, end : end + settings.horizon]
            is_covered = (outlook.low <= truth) & (truth <= outlook.high)
            is_inside += list(is_covered[~np.isnan(truth)])
    return float(np.mean(is_inside))


def geometric_mean(values: np.ndarray) -> float:
    return float(np.exp(np.log(values).mean()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--only", default="", help="Run only the series whose name matches this regular expression.")
    arguments = parser.parse_args()
    rows = []
    for public in load_series(arguments.folder):
        if not re.search(arguments.only, public.name):
            continue
        results = measure(public)
        if not rows:
            print("| Series | Tuned on |", " | ".join(results), "|")
            print("|---" * (len(results) + 2) + "|")
        rows.append(list(results.values()))
        print(f"| {public.name} | {'no' if public.is_held_out else 'yes'} |", " | ".join(f"{x:.3f}" for x in rows[-1]), "|", flush=True)
    print("| geometric mean | |", " | ".join(f"{geometric_mean(column):.3f}" for column in np.array(rows).T), "|")


if __name__ == "__main__":
    main()
