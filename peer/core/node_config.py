"""The settings with which a `Node` is created."""

from __future__ import annotations

from collections.abc import Callable

from protocol.light_dataclasses import dataclass
from protocol.secagg.cohort import MAX_COHORT_SIZE

from ..consent.grants import DeviceConditions
from .events import (
    Address,
)
from .overlay.partial_view import MAX_NEIGHBOURS


def utc_minute(at: float) -> int:
    """Convert a Unix timestamp to minutes since midnight UTC."""
    return int(at // 60 % 1440)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A peer's settings, such as its name, static neighbour addresses and timeouts.

    `period_s` is the interval between averaging steps, or None to adapt it. `minute_of` converts a
    timestamp to minutes since local midnight. `around` is the initial power and network state, and
    `most_together` is the maximum size of a secure aggregation cohort. `forwards` lets other
    members connect through this one, and `searches_routes` lets this one connect through them.
    """

    name: str
    period_s: float | None = None
    lost_after_s: float = 60.0
    static: tuple[Address, ...] = ()
    agent: str = "chinwag"
    max_neighbours: int = MAX_NEIGHBOURS
    minute_of: Callable[[float], int] = utc_minute
    around: DeviceConditions = DeviceConditions()
    most_together: int = MAX_COHORT_SIZE
    forwards: bool = True
    searches_routes: bool = True
