"""Measurements of the peers that a scenario's expectations name.

The stored results describe only the running peers as a whole. An expectation can also name offline,
late or slow peers. Their models are too large to keep, so they are compared during the run.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from protocol.tensors import Array


class Coverage(NamedTuple):
    """The shares of all devices and of their current rows that a model holds."""

    devices: float
    rows: float


class GroupSpread(NamedTuple):
    """The spread of a group's models, or None for fewer than two, and the peers that have none."""

    value: float | None
    without_model: tuple[int, ...] = ()


@dataclass(slots=True)
class PeerMeasurements:
    """The spread in each of the named `groups` of peers, and the coverage of each peer's model.

    Both are keyed by the time of the sample first.
    """

    groups: Mapping[str, frozenset[int]] = field(default_factory=dict)
    spreads: dict[tuple[float, str], GroupSpread] = field(default_factory=dict)
    coverage: dict[float, dict[int, Coverage]] = field(default_factory=dict)

    def compare_models(
        self, now: float, models: Mapping[int, Array], online: Collection[int]
    ) -> None:
        """Record each group's spread. The group "present" counts only its `online` peers."""
        for name, group in self.groups.items():
            members = sorted(group.intersection(online) if name == "present" else group)
            compared = [models[peer] for peer in members if peer in models]
            value = measure_spread(compared) if len(compared) > 1 else None
            without_model = tuple(peer for peer in members if peer not in models)
            self.spreads[now, name] = GroupSpread(value, without_model)


def measure_spread(models: Sequence[Array]) -> float:
    """Return the largest distance of a flat model from the mean one, relative to its norm."""
    rows = np.stack(models)
    mean = rows.mean(0)
    distance = np.linalg.norm(rows - mean, axis=1).max() / (np.linalg.norm(mean) + 1e-300)
    return float(f"{distance:.9e}")
