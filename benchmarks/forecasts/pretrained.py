"""Chronos-Bolt Small on the logs of `accuracy.py`: `python -m benchmarks.forecasts.pretrained FOLDER`.

It needs the package chronos-forecasting, and downloads amazon/chronos-bolt-small. The forecast is the model's median. Series whose horizon
exceeds the 64 steps that the model was trained for are left out.
"""

from __future__ import annotations

import sys
from pathlib import Path

import numpy as np
import torch
from chronos import BaseChronosPipeline

from peer.learning.forecasting.outlook import build_predictor
from protocol.forecasts import DAY_S

from .accuracy import AGES_DAYS, draw_origins, geometric_mean
from .public_series import PublicSeries, load_series

MAX_STEPS = 64


def measure(pipeline: BaseChronosPipeline, public: PublicSeries, age_days: int) -> float:
    """Return the geometric mean over devices of the error relative to the better naive forecast."""
    settings = public.settings
    table = public.values
    cases = [(end, device) for end, devices in zip(*draw_origins(public), strict=True) for device in devices]
    logs = np.array([table[device, end - age_days * DAY_S // settings.step : end] for end, device in cases])
    quantiles, _ = pipeline.predict_quantiles(torch.tensor(logs, dtype=torch.float32), settings.horizon, quantile_levels=[0.5])

    leads = np.arange(1, settings.horizon + 1)
    errors = np.zeros((len(table), 3))
    for (end, device), log, median in zip(cases, logs, quantiles[:, :, 0].numpy(), strict=True):
        predictor = build_predictor(public.to_series(log, end - len(log)), settings, None)
        origins = np.full(len(leads), len(predictor.history) - 1)
        forecasts = [median, *(predictor.predict(method, origins, leads) for method in predictor.methods)]
        errors[device] += np.nansum(np.abs(np.array(forecasts) - table[device, end : end + settings.horizon]), axis=1)
    return geometric_mean(errors[:, 0] / errors[:, 1:].min(axis=1))


def main() -> None:
    pipeline = BaseChronosPipeline.from_pretrained("amazon/chronos-bolt-small")
    for public in load_series(Path(sys.argv[1])):
        if public.settings.horizon <= MAX_STEPS:
            print(public.name, *(f"{age} d {measure(pipeline, public, age):.3f}" for age in AGES_DAYS), sep=" | ", flush=True)


if __name__ == "__main__":
    main()
