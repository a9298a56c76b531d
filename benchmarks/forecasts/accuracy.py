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

import numpy as np

from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.outlook import build_predictor, compute_outlook, score_series
from peer.learning.forecasting.regression import solve_coefficients, sum_products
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


def to_series(values: np.ndarray, settings: Forecast) -> Series:
    periods = np.flatnonzero(~np.isnan(values))
    return Series(settings.step, periods, values[periods])


def sum_training_products(values: np.ndarray, settings: Forecast) -> np.ndarray:
    series = to_series(values, settings)
    return sum_products(series.head(count_training_periods(series)), settings)


def fit(products: np.ndarray) -> np.ndarray:
    return solve_coefficients(products, KINDS[FORECAST_MODEL].alpha)


def serve(values: np.ndarray, settings: Forecast, products: np.ndarray) -> dict[str, np.ndarray]:
    """Return the forecast of each method, and under "served" that of the one with the best score."""
    series = to_series(values, settings)
    predictor = build_predictor(series, settings, fit(products))
    history = predictor.history
    scores = score_series(series, predictor)
    leads = np.arange(1, settings.horizon + 1)
    forecasts = {method: predictor.predict(method, np.full(len(leads), len(history) - 1), leads) for method in predictor.methods}
    return forecasts | {"served": forecasts[scores.best]}


def draw_origins(table: np.ndarray, settings: Forecast) -> tuple[np.ndarray, list[np.ndarray]]:
    """Return the periods before which the logs end, and for each the devices that forecast. `table` has a row per device."""
    earliest = (FLEET_DAYS[settings.step] + max(AGES_DAYS)) * DAY_S // settings.step
    ends = np.random.default_rng(0).integers(earliest, table.shape[1] - settings.horizon, N_ORIGINS)
    turns = np.arange(N_ORIGINS * DEVICES_PER_ORIGIN).reshape(N_ORIGINS, -1) % len(table)
    return ends, [devices[~np.isnan(table[devices, end - 1])] for end, devices in zip(ends, turns, strict=True)]


def measure(public: PublicSeries) -> dict[str, float]:
    settings = public.settings
    table = public.table.to_numpy(float).T
    day = DAY_S // settings.step
    fleet_end = FLEET_DAYS[settings.step] * day
    established = np.array([sum_training_products(values[:fleet_end], settings) for values in table])
    others = established.sum(axis=0) - established
    ends, chosen = draw_origins(table, settings)

    results = {}
    for age in AGES_DAYS:
        errors: dict[str, np.ndarray] = defaultdict(lambda: np.zeros(len(table)))
        for end, devices in zip(ends, chosen, strict=True):
            logs = table[:, end - age * day : end]
            own = np.array([sum_training_products(log, settings) for log in logs])
            for k in devices:
                joined = serve(logs[k], settings, others[k] + own[k])
                forecasts = {"last": joined["last_value"], "cycle": joined["previous_cycle"], "joins": joined["served"]}
                forecasts["alone"] = serve(logs[k], settings, own[k])["served"]
                forecasts["new fleet"] = serve(logs[k], settings, own.sum(axis=0))["served"]
                for name, forecast in forecasts.items():
                    errors[name][k] += np.nansum(np.abs(forecast - table[k, end : end + settings.horizon]))
        naive = np.minimum(errors.pop("last"), errors.pop("cycle"))
        results |= {f"{age} d {name}": geometric_mean(error / naive) for name, error in errors.items()}

    totals = np.zeros((len(table), 3))
    lengths = np.random.default_rng(0).integers(AGES_DAYS[0] * day, (AGES_DAYS[0] + COVERAGE_DAYS) * day, N_ORIGINS)
    for end, length, devices in zip(ends, lengths, chosen, strict=True):
        for k in devices:
            forecasts = serve(table[k, end - length : end], settings, others[k])
            compared = np.array([forecasts[method] for method in ("served", "last_value", "previous_cycle")])
            totals[k] += np.nansum(np.abs(compared - table[k, end : end + settings.horizon]), axis=1)
    results["next 14 d"] = geometric_mean(totals[:, 0] / totals[:, 1:].min(axis=1))

    is_inside = []
    for end, devices in zip(ends, chosen, strict=True):
        logs = table[:, end - COVERAGE_DAYS * day : end]
        for k in devices:
            outlook = compute_outlook(to_series(logs[k], settings), settings, fit(others[k]), np.arange(1, settings.horizon + 1))
            truth = table[k, end : end + settings.horizon]
            is_inside += list(((outlook.low <= truth) & (truth <= outlook.high))[~np.isnan(truth)])
    return results | {"coverage": float(np.mean(is_inside))}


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
