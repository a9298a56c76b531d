"""The time and the traffic with which the peers come close to the pooled score."""

from __future__ import annotations

import math
from collections.abc import Iterable
from itertools import groupby
from statistics import fmean
from typing import Final, NamedTuple

from .results import CellResult, Sample

ROUNDING: Final = 1e-9
"""The precision of stored scores, by which one may miss the target."""


class Arrival(NamedTuple):
    """The seconds and the mean bytes sent per peer, which are infinite if it never happens."""

    seconds: float
    bytes_sent: float


NEVER: Final = Arrival(math.inf, math.inf)


def meets_target(result: CellResult, score: float) -> bool:
    """Return True if a score is `within` the pooled one, or better. For errors, the distance is
    relative.
    """
    pooled = result.baselines["pooled"]
    if result.is_error:
        return score <= pooled * (1.0 + result.within) + ROUNDING
    return score >= pooled - result.within - ROUNDING


def find_arrival(result: CellResult, peers: Iterable[int] | None = None) -> Arrival | None:
    """Return the first sample from which the mean score of `peers` stays at the target, or None
    without a pooled baseline. By default, the peers are the honest ones.
    """
    if "pooled" not in result.baselines or not result.samples:
        return None
    if peers is None:
        peers = [number for number, peer in enumerate(result.peers) if peer.liar is None]
    selected = set(peers)
    samples = sorted((each for each in result.samples if each[1] in selected), key=_get_time)
    latest: dict[int, Sample] = {}
    arrival = NEVER
    for at, simultaneous in groupby(samples, _get_time):
        latest |= {sample[1]: sample for sample in simultaneous}
        if not meets_target(result, fmean(result.fill(each[4]) for each in latest.values())):
            arrival = NEVER
        elif arrival is NEVER:
            arrival = Arrival(at, fmean(each[3] for each in latest.values()))
    return arrival


def _get_time(sample: Sample) -> float:
    return sample[0]
