"""Progress reporting for scenario runs. It writes only to stderr, so wall-clock time never affects
the results.

Cells are weighted by cost (peers times simulated seconds), so the estimated time remaining accounts
for large cells late in a sweep.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from peer.terminal.output import CommandOutput
from peer.text.formatting import format_duration, join_names

from ..baselines.baseline_cache import BaselineCache

if TYPE_CHECKING:
    from rich.progress import Progress as Bar

LINE_EVERY_S: Final = 5.0
"""The minimum interval between progress lines when no progress bar can be drawn."""

MIN_MEASURED_SHARE: Final = 0.1

WATCH_EVERY_S: Final = 0.5

MIN_ADVISED_S: Final = 10.0
"""The time that baselines must take before the display suggests leaving them out."""


class Progress:
    """A context manager that displays the progress of a sweep and the estimated time remaining."""

    def __init__(
        self,
        out: CommandOutput,
        cost: float,
        clock: Callable[[], float] = time.monotonic,
        cache: BaselineCache | None = None,
        *,
        reports_end: bool = True,
    ) -> None:
        self._reports_end = reports_end
        self._cache = cache or BaselineCache()
        self._running: list[str] = []
        self._under_way = 0.0
        self._has_ended = threading.Event()
        self._watcher = threading.Thread(target=self._watch_baselines, daemon=True)
        self._out, self._cost, self._clock = out, max(cost, 1e-9), clock
        self._done = self._reused = 0.0
        self._started_at = self._printed_at = clock()
        self._bar: Bar | None = None
        self._row: Any = None

    def __enter__(self) -> Progress:
        if self._out.is_terminal and not self._out.settings.is_quiet:
            from rich.console import Console
            from rich.progress import BarColumn, TextColumn
            from rich.progress import Progress as Bar

            columns = (
                TextColumn("{task.description}"),
                BarColumn(),
                TextColumn("{task.percentage:3.0f} %"),
                TextColumn("{task.fields[left]}"),
            )
            self._bar = Bar(*columns, console=Console(stderr=True, highlight=False), transient=True)
            self._row = self._bar.add_task("running", total=self._cost, left="")
            self._bar.start()
        self._watcher.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        self._watcher.join()
        if self._bar is not None:
            self._bar.stop()

    def _watch_baselines(self) -> None:
        while not self._has_ended.wait(WATCH_EVERY_S):
            self.show_baselines()
            self.show_running_cells()

    def show_baselines(self) -> None:
        """Name the baselines that are being computed, unless the display already does."""
        running = self._cache.list_running()
        if running == self._running:
            return
        if self._bar is None and running and self._clock() < self._printed_at + LINE_EVERY_S:
            return
        self._running = running
        self._show(f"baseline: {join_names(running)}" if running else "")

    def show_running_cells(self) -> None:
        """Advance the display within the cells that are running, since one can take hours."""
        self._under_way, state = self._cache.read_progress()
        if state and not self._cache.list_running():
            self._show(state)

    def advise_on_baselines(self) -> None:
        """Suggest the setting `baselines` if they have taken most of the time."""
        baselines_s, runs_s = self._cache.sum_durations()
        if runs_s and baselines_s > max(runs_s / 2, MIN_ADVISED_S):
            self._out.note(
                f"The baselines took {100 * baselines_s / runs_s:.0f} % of the time. To select "
                'them, write baselines = ["alone"] or baselines = [] under [scenario].'
            )

    def on_cell_reused(self, cost: float) -> None:
        """Advance the progress display for an experiment whose saved result was reused, without
        affecting the speed estimate.
        """
        self._reused += cost
        self._show("")

    def on_cell_finished(self, cost: float, label: str) -> None:
        """Advance the progress display by the estimated `cost` of an experiment that has just
        finished.
        """
        self._done += cost
        self._under_way, _ = self._cache.read_progress()
        self._show(label)

    @property
    def left_s(self) -> float | None:
        """Return the estimated seconds until the sweep ends, or None until a tenth of it has run.
        The first cells also pay for imports and for shared baselines.
        """
        done = self._done + self._under_way
        if not done or done < MIN_MEASURED_SHARE * (self._cost - self._reused):
            return None
        remaining_cost = max(self._cost - self._reused - done, 0.0)
        return remaining_cost * (self._clock() - self._started_at) / done

    def _show(self, label: str) -> None:
        remaining_s = self.left_s
        estimate = "" if remaining_s is None else f"{format_duration(remaining_s)} left"
        done = self._reused + self._done + self._under_way
        is_end = self._reports_end and done >= self._cost * (1 - 1e-9)
        if self._bar is not None:
            self._bar.update(
                self._row, completed=done, description=label or "running", left=estimate
            )
        elif label and (is_end or self._clock() >= self._printed_at + LINE_EVERY_S):
            self._printed_at = self._clock()
            self._out.note(
                f"{100 * done / self._cost:3.0f} %  {label}"
                + (f"  {estimate}" if remaining_s else "")
            )
