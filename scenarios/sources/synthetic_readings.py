"""Synthetic logs of readings, for scenarios and tests."""

from __future__ import annotations

import numpy as np

from peer.learning.stats.sufficient_statistics import Floats

HOURS_PER_DAY = 24


def generate_load(n_hours: int, rng: np.random.Generator) -> Floats:
    """Generate a household's hourly consumption, with its own size and daily peaks, a slowly
    drifting level, and noise.
    """
    hours = np.arange(n_hours)
    profile = np.ones(n_hours)
    for peak_hour in rng.uniform([6, 17], [9, 22]):
        distance = (hours - peak_hour + HOURS_PER_DAY / 2) % HOURS_PER_DAY - HOURS_PER_DAY / 2
        profile += rng.uniform(0.5, 2.0) * np.exp(-np.square(distance / 2.0))
    level = np.convolve(rng.normal(0.0, 0.05, n_hours + 99), 0.95 ** np.arange(100), mode="valid")
    noise = rng.normal(0.0, 0.15, n_hours)
    return np.asarray(rng.uniform(0.2, 2.0) * profile * np.exp(level + noise))
