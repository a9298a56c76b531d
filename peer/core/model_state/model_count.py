"""The numbers of devices and rows in a task's model, as status and exported models report them.

Gossip estimates the rows as the count of devices times their mean number of rows. A total that is
always exact would need each device's row count to be forwarded, which would be a new disclosure in
tasks without stored statistics.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from protocol.tensors import Arrays

from ...learning.stats.sufficient_statistics import estimate_peer_count
from ..gossip.state.device_sketch import DeviceSketch
from ..persisted_records import KeepResult

COUNT_TOLERANCE: Final = 0.01
"""Number of devices by which the count of a converged `starter` may differ from a whole number."""

MAX_SKETCH_ERROR: Final = 0.2
"""Relative error that a full sketch is assumed not to exceed. It is three standard errors."""

STARTING_EXCHANGES: Final = 80
"""Exchanges during which weights count as holding all devices of the statistics, because those are
about to reach them.
"""


class ModelCount(NamedTuple):
    """The numbers of devices and rows in a model, and whether each is only an estimate."""

    peers: int
    rows: float
    is_peers_estimated: bool
    is_rows_estimated: bool

    def to_flags(self) -> dict[str, bool]:
        """Return the flags that are true, as fields of a status or a model card."""
        flags = {
            "is_peers_estimated": self.is_peers_estimated,
            "is_rows_estimated": self.is_rows_estimated,
        }
        return {name: True for name, is_set in flags.items() if is_set}


def count_average(
    average: Arrays, devices: DeviceSketch, n_known: int, *, is_converged: bool
) -> ModelCount:
    """Count the devices and rows in a running average of statistics.

    The mean of `starter` is the reciprocal of the count only if every device has stayed until the
    average converged. If the sketch confirms that, the rows are exact too. A partial sketch is only
    a lower bound, and `n_known`, the number of known participants, is then the upper one.
    """
    peers = devices.count
    indicated = estimate_peer_count(average) or 0.0
    if not devices.is_exact and is_converged:
        lowest = (1.0 - MAX_SKETCH_ERROR) * peers
        highest = (1.0 + MAX_SKETCH_ERROR) * max(peers, n_known)
        if lowest <= indicated <= highest and is_whole(indicated):
            peers = round(indicated)
    is_confirmed = is_converged and abs(indicated - peers) <= COUNT_TOLERANCE
    rows = peers * max(float(average["rows"]), 0.0)
    return ModelCount(peers, rows, not (devices.is_exact or is_confirmed), not is_confirmed)


def is_whole(count: float) -> bool:
    """Return True if a count of devices is a whole number, apart from averaging error."""
    return abs(count - round(count)) <= COUNT_TOLERANCE


def count_model(
    statistics: KeepResult | None, weights: KeepResult | None, scaling: Arrays
) -> ModelCount:
    """Count the devices and rows in the model that a task's results make.

    Weights that are trained by gossip can hold other devices than the statistics. Their rows are
    then estimated from `scaling`, the statistics with which the model is fitted.
    """
    if weights is not None and (statistics is None or _has_other_devices(weights, statistics)):
        peers = round(weights.facts["peers"])
        is_peers_estimated = weights.facts.get("is_peers_estimated", False)
        return ModelCount(peers, peers * float(scaling["rows"]), is_peers_estimated, True)
    assert statistics is not None
    facts = statistics.facts
    is_rough = not facts["is_settled"]
    return ModelCount(
        round(facts["peers"]),
        facts["peers"] * max(float(statistics.arrays["rows"]), 0.0),
        facts.get("is_peers_estimated", is_rough),
        facts.get("is_rows_estimated", is_rough),
    )


def _has_other_devices(weights: KeepResult, statistics: KeepResult) -> bool:
    surplus = round(weights.facts["peers"]) - round(statistics.facts["peers"])
    is_starting = weights.facts["exchanges"] < STARTING_EXCHANGES
    # The count of weights that an older release has trained is only a lower bound.
    is_complete = weights.facts.get("is_count_complete", False)
    return surplus > 0 or (surplus < 0 and is_complete and not is_starting)
