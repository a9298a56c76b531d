"""The times at which a run's weights leave memory, and are read again.

A task that nobody trains is *unloaded*: it keeps its progress in memory and its weights only on
disk. It still announces its status, but takes no step until the weights have been read again.
Loading them is the same as resuming after a restart.
"""

from __future__ import annotations

import math
from typing import Final, Literal

from protocol.membership.identity import PeerId
from protocol.messages import Message

from ..events import Seconds
from ..overlay.connection_table import Link

UNLOAD_AFTER_S: Final = 10.0
"""Seconds for which unused weights stay in memory. Neighbours ask for a final model at about the
same time, and a script that is restarted attaches again soon.
"""

RETRY_LOAD_S: Final = 30.0
"""Seconds before a checkpoint is read again after an error, each of which is logged."""


class WeightLoading:
    """The timers for loading and unloading one run's weights, and the requests that wait."""

    def __init__(self) -> None:
        self.deferred: dict[tuple[PeerId, str], tuple[Link, Message]] = {}
        """The requests that wait for the weights to be loaded, by participant and part."""
        self._unload_at = math.inf
        self._load_at = 0.0
        """The earliest time for reading the checkpoint file, which is never during a read."""

    def advance(
        self, is_needed: bool, is_unloaded: bool, now: Seconds
    ) -> Literal["load", "unload"] | float:
        """Return the step that must be taken now, or else the time of the next one."""
        if is_needed:
            self._unload_at = now + UNLOAD_AFTER_S
        if is_needed != is_unloaded:
            return math.inf
        due = self._load_at if is_needed else self._unload_at
        if now < due:
            return due
        if is_needed:
            self._load_at = math.inf
            return "load"
        self._unload_at = math.inf
        return "unload"

    def on_failed(self, now: Seconds) -> None:
        self._load_at = now + RETRY_LOAD_S

    def on_loaded(self, now: Seconds) -> list[tuple[Link, Message]]:
        """Restart the timers, and return the deferred requests."""
        self._load_at = now
        self._unload_at = now + UNLOAD_AFTER_S
        requests = list(self.deferred.values())
        self.deferred.clear()
        return requests
