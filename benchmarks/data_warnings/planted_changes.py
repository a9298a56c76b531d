"""Changes of unit, column and label, and stuck sensors, that an owner should be told about."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from ..default_model.public_tables import MIN_DISTINCT_VALUES

UNITS: Final = ((2.2, 0.0), (10.0, 0.0), (0.001, 0.0), (1.8, 32.0), (3.412, 0.0), (60.0, 0.0))
"""The factors and offsets that convert a column to another unit."""

UNCHANGED_SHARE: Final = 0.7
"""The share of a file's rows that come before a change."""


@dataclass(frozen=True, slots=True)
class PlantedChange:
    """A file in which the rows from `start` on are changed in the named columns."""

    kind: str
    frame: Any
    start: int
    columns: tuple[str, ...]


def plant_changes(frame: Any, name: str, *, has_classes: bool) -> Iterator[PlantedChange]:
    """Yield one copy of a file for each kind of change that it allows. `name` is the seed."""
    random = np.random.default_rng(zlib.crc32(name.encode()))
    numbers = frame.select_dtypes("number")
    measured = list(numbers.columns[numbers.nunique() >= MIN_DISTINCT_VALUES])
    features = [str(column) for column in random.permutation(measured) if column != "y"]
    start = int(UNCHANGED_SHARE * len(frame))
    if measured:
        yield _convert("unit of a whole column", frame, 0, str(random.choice(measured)), random)
    if features:
        yield _convert("unit of a feature", frame, start, features[0], random)
        values = frame[features[0]].to_numpy(float, copy=True)
        values[start:] = values[start]
        stuck = frame.assign(**{features[0]: values})
        yield PlantedChange("stuck sensor", stuck, start, (features[0],))
    if len(features) > 1:
        pair = features[:2]
        swapped = frame.astype(dict.fromkeys(pair, float))
        places = swapped.columns.get_indexer(pair)
        swapped.iloc[start:, places] = swapped[pair[::-1]][start:].to_numpy()
        yield PlantedChange("swapped columns", swapped, start, tuple(pair))
    if not has_classes:
        yield _convert("unit of the target", frame, start, "y", random)
    elif frame["y"].nunique() > 1:
        first, second = frame["y"].value_counts().index[:2]
        labels = frame["y"].copy()
        labels.iloc[start:] = labels.iloc[start:].replace({first: second, second: first})
        yield PlantedChange("swapped labels", frame.assign(y=labels), start, ("y",))


def _convert(
    kind: str, frame: Any, start: int, column: str, random: np.random.Generator
) -> PlantedChange:
    factor, offset = UNITS[random.integers(len(UNITS))]
    values = frame[column].to_numpy(float, copy=True)
    values[start:] = np.round(factor * values[start:] + offset, 8)
    return PlantedChange(kind, frame.assign(**{column: values}), start, (column,))
