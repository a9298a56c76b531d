"""Trials on real sensor logs, whose rows stay in the order of time.

The appliances' power comes from the tracebase data set (Reinhardt and others, 2012; ODbL). The
seasonal logs come from Rdatasets.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from peer.tabular.encoding.winsorizing import find_largest_ordinary

from .public_tables import load_frame
from .trials import Trial, format_numbers

APPLIANCES: Final = (
    "BeanToCupCoffeemaker", "Coffeemaker", "Dishwasher", "MicrowaveOven", "PC-Laptop", "Printer",
    "Refrigerator", "TV-LCD", "Toaster", "Washingmachine", "WaterFountain", "WaterKettle",
)  # fmt: skip

MAX_DAYS: Final = 45
READINGS_PER_DAY: Final = 1440
MIN_READINGS: Final = 500
SITE_ROWS: Final = (100, 400, 1400, 4000)
"""The lengths of the parts into which a seasonal log is cut."""

MAX_WINDOWS: Final = 4


@dataclass(frozen=True, slots=True)
class SeasonalLog:
    """A table of Rdatasets. `columns` is separated by spaces, and ends with the target."""

    package: str
    item: str
    columns: str


SEASONAL_LOGS: Final = (
    SeasonalLog("nycflights13", "weather", "dewp humid wind_speed visib temp"),
    SeasonalLog("nycflights13", "weather", "temp dewp wind_speed pressure humid"),
    SeasonalLog("fpp2", "elecdemand", "WorkDay Temperature Demand"),
    SeasonalLog("robustbase", "NOxEmissions", "LNOxEm sqrtWS LNOx"),
    SeasonalLog("stevedata", "clemson_temps", "tmin tmax"),
    SeasonalLog("mosaicData", "Weather", "low_temp avg_dewpt avg_humidity avg_wind high_temp"),
    SeasonalLog("modeldata", "Chicago", "temp dew humidity Austin Harlem ridership"),
    SeasonalLog("modeldata", "Chicago", "dew humidity pressure wind temp"),
)


def list_appliance_trials(tracebase: Path) -> Iterator[Trial]:
    """Yield windows of six days: one for each site, and three for the test.

    The mean power of eight seconds is predicted from that of one second.
    """
    for appliance in APPLIANCES:
        paths = sorted((tracebase / "complete" / appliance).glob("*.csv"))[:MAX_DAYS]
        days = [day for day in map(_read_day, paths) if day is not None]
        for first in range(len(days) - 5):
            sites = days[first : first + 3]
            limits = [find_largest_ordinary(column) for day in sites for column in day.T]
            has_spikes = min(limits) < np.inf
            if not has_spikes and first % 3:
                continue
            yield Trial(
                "appliances with spikes" if has_spikes else "appliances without spikes",
                f"{appliance}, from day {first + 1}",
                ["power_1s", "power_8s"],
                [format_numbers(day) for day in sites],
                format_numbers(np.vstack(days[first + 3 : first + 6])),
            )


def _read_day(path: Path) -> NDArray[np.float64] | None:
    """Return about one reading per minute, or None if the day is damaged, short or constant."""
    lines = path.read_bytes().splitlines()
    step = max(len(lines) // READINGS_PER_DAY, 1)
    try:
        day = np.array([line.split(b";")[1:3] for line in lines[::step]], float)
    except ValueError:
        return None
    return day if len(day) > MIN_READINGS and day.std(axis=0).all() else None


def list_seasonal_trials() -> Iterator[Trial]:
    """Yield windows of four consecutive parts of a log: one for each site, and one for the test."""
    for log in SEASONAL_LOGS:
        columns = log.columns.split()
        cells = format_numbers(load_frame(log.package, log.item)[columns].dropna().to_numpy(float))
        for n_rows in SITE_ROWS:
            n_windows = min(len(cells) // (4 * n_rows), MAX_WINDOWS)
            for first in np.linspace(0, len(cells) - 4 * n_rows, n_windows, dtype=int):
                *sites, test = np.split(cells[first : first + 4 * n_rows], 4)
                name = f"{log.package}::{log.item}, {columns[-1]}, {n_rows} rows from {first + 1}"
                yield Trial("seasonal logs", name, columns, sites, test)
