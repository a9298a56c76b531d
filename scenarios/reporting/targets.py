"""The time and the traffic with which the peers reach the target score."""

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


def find_target(result: CellResult) -> float | None:
    """Return a result's target. Outside a sweep, it derives from the result's own pooled score."""
    if result.target is None and "pooled" in result.baselines:
        return result.relax_pooled(result.within)
    return result.target


def meets_target(result: CellResult, score: float, target: float) -> bool:
    """Return True if a score in the result's metric is as good as `target`."""
    if result.is_error:
        return score <= target + ROUNDING
    return score >= target - ROUNDING


def find_arrival(result: CellResult, peers: Iterable[int] | None = None) -> Arrival | None:
    """Return the first sample from which the mean score of `peers` stays at the target, or None
    without a target. By default, the peers are the honest ones.
    """
    target = find_target(result)
    if target is None or not result.samples:
        return None
    if peers is None:
        peers = [number for number, peer in enumerate(result.peers) if peer.liar is None]
    selected = set(peers)
    samples = sorted((each for each in result.samples if each[1] in selected), key=_get_time)
    latest: dict[int, Sample] = {}
    arrival = NEVER
    for at, simultaneous in groupby(samples, _get_time):
        latest |= {sample[1]: sample for sample in simultaneous}
        score = fmean(result.fill(each[4]) for each in latest.values())
        # The 0 of a peer without a model must not lift the mean to a negative target.
        is_inflated = target < 0 and any(each[4] is None for each in latest.values())
        if is_inflated or not meets_target(result, score, target):
            arrival = NEVER
        elif arrival is NEVER:
            arrival = Arrival(at, fmean(each[3] for each in latest.values()))
    return arrival


def _get_time(sample: Sample) -> float:
    return sample[0]
