"""The simulator's virtual clock and event queue. Simultaneous events run in the order in which they
were scheduled.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any, Final

PROGRESS_STEPS: Final = 1000


class EventQueue:
    """A priority queue of callbacks ordered by virtual time, in seconds since the start of the
    run.
    """

    def __init__(self) -> None:
        self.now = 0.0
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
        while heap and heap[0][0] <= until:
            self.now, _, call, arguments = heapq.heappop(heap)
            call(*arguments)
            if is_over is not None and is_over():
                return
        self.now = max(self.now, until)

    def watch(self, until: float, on_progress: Callable[[float], None]) -> None:
        """Call `on_progress` with the elapsed share of the time `until`, at each thousandth."""
        for step in range(1, PROGRESS_STEPS):
            self.at(until * step / PROGRESS_STEPS, on_progress, (step / PROGRESS_STEPS,))

    def jump(self, until: float) -> None:
        """Advance the clock without running anything. Callbacks that become due keep their order
        and run late.
        """
        self.now = max(self.now, until)
        pending = sorted(self._heap)
        self._heap.clear()
        for at, _, call, arguments in pending:
            self.at(at, call, arguments)
