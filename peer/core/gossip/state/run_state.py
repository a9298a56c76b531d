"""The state of gossip training that the pieces of the `weights` part share.

Two peers exchange weights only in the same feature scaling, which `training_run_sync.py` supplies.
A new run starts from the initial weights.
"""

from __future__ import annotations

from random import Random
from typing import Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId

from ....learning.local_statistics import MAX_ROWS
from ....learning.training import gossip_sgd
from ...model_state.base import Scaling, TaskContext
from ...persisted_records import HoldState
from ..rounds import Rounds
from .sgd_replica import SgdReplica
from .statistics import StatisticsPart
from .training_pace import TrainingPace
from .training_run import TrainingRun

RUN_STORAGE_NAME: Final = "training run"

NO_STARTER: Final = PeerId(bytes(32))
"""The starter of an epoch that no device has begun."""

MAX_REFUSALS: Final = 20
"""Consecutive invalid weights of partners after which training counts as stalled. One faulty
device among several sound ones is unlikely to send that many in a row.
"""


class RunState:
    """The current run on this device, with its scaling, its weights and its pace.

    `rounds` schedules the exchanges of the weights, and `random` seeds updates and roundings.
    """

    def __init__(
        self, context: TaskContext, run: TrainingRun, rounds: Rounds, random: Random
    ) -> None:
        self.context = context
        self.task = context.task
        self.run = run
        self.rounds = rounds
        self.random = random
        self.rows = 0
        """The number of local training rows, or 0 while this device does not train."""
        self.n_exchanges = 0
        """The number of weight exchanges in all runs."""
        self.last_weight = 0
        """The averaging weight with which this peer took part in its last exchange."""
        self.replica = SgdReplica(context.task)
        self.reset()

    def reset(self) -> None:
        """Return to the initial weights, without a scaling."""
        self.replica.reset()
        self.scaling: Scaling | None = None
        self.pace = TrainingPace()
        self._n_refusals = 0

    def note_partner_weights(self, *, is_valid: bool) -> None:
        self._n_refusals = 0 if is_valid else self._n_refusals + 1

    @property
    def is_stalled(self) -> bool:
        """True if no exchange can succeed, because the weights of either side are refused."""
        return self._n_refusals >= MAX_REFUSALS or self.replica.is_oversized

    @property
    def statistics(self) -> StatisticsPart:
        part = self.context.parts["statistics"]
        assert isinstance(part, StatisticsPart)
        return part

    @property
    def age(self) -> int:
        """The number of weight exchanges in the current run."""
        return self.n_exchanges - self.run.first_round

    @property
    def shared_scaling(self) -> Scaling | None:
        """The scaling, unless it comes from this device's rows alone."""
        return self.scaling if self.scaling is not None and self.scaling.is_shared else None

    @property
    def epoch(self) -> Epoch | None:
        """The id of the shared scaling, or None. Two peers exchange only if their ids match."""
        scaling = self.shared_scaling
        if scaling is None:
            return None
        if scaling.epoch.number == 0 and self.run.revision == 0:
            return None  # The scaling was fetched with a model, and its run is not known yet.
        return scaling.epoch

    @property
    def averaging_weight(self) -> int:
        """The weight with which this peer averages in a training run, unless it is stale."""
        assert self.shared_scaling is not None
        mean_rows = min(float(self.shared_scaling.arrays["rows"]), MAX_ROWS)
        return gossip_sgd.compute_averaging_weight(self.rows, mean_rows)

    @property
    def has_plateaued(self) -> bool:
        """True if no exchange is due. The rest begins once the partners ask for none either."""
        return self.pace.has_plateaued(self.age)

    def request_check(self, now: float) -> None:
        """Compare a finished model with those of the partners, which may have trained on."""
        if self.has_plateaued:
            self.pace.needs_check = True
            self.rounds.start(now)

    def has_scaling(self, scaling: Scaling) -> bool:
        current = self.scaling
        if current is None or current.epoch != scaling.epoch:
            return False
        return current.is_shared == scaling.is_shared

    def add_new_classes(self, scaling: Scaling) -> bool:
        """Take over the class counts of `scaling` if it has a class that had no examples before,
        and return True if so. The standardization of the features is unchanged.
        """
        assert self.scaling is not None
        current = self.scaling.arrays
        latest = scaling.arrays
        if "counts" not in current:
            return False
        if not np.any((latest["counts"] > 0.0) & (current["counts"] <= 0.0)):
            return False
        counts = latest["counts"] * (float(current["rows"]) / float(latest["rows"]))
        self.scaling = self.scaling._replace(arrays={**current, "counts": counts})
        return True

    def make_run_record(self) -> HoldState:
        epoch = Epoch(self.run.number, self.context.me)
        return HoldState(self.context.task_id, RUN_STORAGE_NAME, epoch, {}, self.run.to_facts())
