"""The limit on deleted rows in the model of an earlier open revision.

A device serves that model until the new revision has a joint one, which waits for other owners. The
earlier model cannot be fitted again, so only its deletion removes a row. An edit must not cost the
joint model at once, and so the device waits as it does for a sleeper.
"""

from __future__ import annotations

from dataclasses import replace

from protocol.stored_statistics import MAX_CONTRIBUTORS
from protocol.tensors import Arrays

from ...gossip.state.statistics import StatisticsPart
from ...model_state import TaskContext
from ...persisted_records import HoldState
from .removal_wait import EARLIER_STORAGE_NAME, RemovalWait
from .removed_rows import RowChange


class EarlierModel:
    """The model that answers for a revision to which no other device has contributed yet."""

    fit_number = 0
    n_contributors = MAX_CONTRIBUTORS
    """So many that their presence never ends the wait. Only a later joint model does."""

    def __init__(self, context: TaskContext, statistics: StatisticsPart) -> None:
        self.is_served = False
        self.is_given_up = False
        """True once the wait has ended, so that the earlier revisions must be erased."""
        self.wait = RemovalWait(context, self, statistics, EARLIER_STORAGE_NAME)

    def note_serving(self, *, is_served: bool) -> None:
        self.is_served = is_served

    def on_rows_loaded(self, loaded: Arrays, change: RowChange, now: float) -> list[HoldState]:
        """Begin or cancel the wait while the model is served. Return the records to persist."""
        if not self.is_served:
            return []
        return self.wait.on_rows_loaded(loaded, replace(change, may_roll=False), now)

    def request_refit(self) -> None:
        self.is_given_up = True
