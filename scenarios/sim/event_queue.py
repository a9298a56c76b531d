"""The simulator's virtual clock and event queue. Simultaneous events run in the order in which they
were scheduled.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any, Final

ProgressCallback = Callable[[float, str], None]
"""A function that takes the finished share of a run, and a description of its state."""

EVENTS_PER_REPORT: Final = 64
"""Progress is reported by events, because a large network spends minutes on one virtual second."""


class EventQueue:
    """A priority queue of callbacks ordered by virtual time, in seconds since the start of the
    run.
    """

    def __init__(self) -> None:
        self.now = 0.0
        self.on_progress: ProgressCallback | None = None
        self._order = 0
        self._heap: list[tuple[float, int, Callable[..., Any], tuple[Any, ...]]] = []

    def at(self, at: float, call: Callable[..., Any], arguments: tuple[Any, ...] = ()) -> None:
        self._order += 1
        heapq.heappush(self._heap, (max(at, self.now), self._order, call, arguments))

    def after(
        self, seconds: float, call: Callable[..., Any], arguments: tuple[Any, ...] = ()
    ) -> None:
        self.at(self.now + seconds, call, arguments)

    def run(self, until: float, is_over: Callable[[], bool] | None = None) -> None:
        """Run the scheduled callbacks up to time `until`, stopping early if `is_over` returns
        True.
        """
        heap = self._heap
        n_events = 0
        while heap and heap[0][0] <= until:
            self.now, _, call, arguments = heapq.heappop(heap)
            call(*arguments)
            n_events += 1
            if self.on_progress is not None and n_events % EVENTS_PER_REPORT == 0:
                state = f"{self.now:.2f} virtual s, {n_events:,} events"
                self.on_progress(self.now / until, state)
            if is_over is not None and is_over():
                return
        self.now = max(self.now, until)

    def jump(self, until: float) -> None:
        """Advance the clock without running anything. Callbacks that become due keep their order
        and run late.
        """
        self.now = max(self.now, until)
        pending = sorted(self._heap)
        self._heap.clear()
        for at, _, call, arguments in pending:
            self.at(at, call, arguments)
