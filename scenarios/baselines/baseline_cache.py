"""The baselines that the cells of a sweep share, the time that they take, and the runs' progress.

The workers of a sweep meet in a temporary folder. Each baseline has an SQLite file there, whose
lock makes a second worker wait for the result, and is released if the first is killed. A worker on
another machine lacks the folder, and computes its baselines itself.
"""

from __future__ import annotations

import hashlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory, mkstemp
from typing import Any, Final

import msgspec

from peer.home.file_locks import acquire_file_lock

from ..sim.event_queue import ProgressCallback

LOCK_TIMEOUT_S: Final = 2_000_000.0
"""The wait for another worker's baseline. It is close to the longest that SQLite allows."""

WHOLE_RUN: Final = "run"
"""The name under which the time of an experiment is recorded, including its baselines."""


@dataclass(frozen=True, slots=True)
class BaselineCache:
    """The folder that the workers of a sweep share, or None to share nothing."""

    folder: Path | None = None

    def compute[T](self, name: str, inputs: object, function: Callable[[], T], kind: Any) -> T:
        """Return the result of `function`, of the type `kind`. It is called only once for each
        `name` and representation of `inputs`.
        """
        if self.folder is None or not self.folder.is_dir():
            return function()
        key = hashlib.sha256(repr((name, inputs)).encode()).hexdigest()
        path = self.folder / key
        with self.measure(name), closing(acquire_file_lock(path, LOCK_TIMEOUT_S)) as database:
            database.execute("CREATE TABLE IF NOT EXISTS result (encoded BLOB)")
            for (encoded,) in database.execute("SELECT encoded FROM result"):
                stored: T = msgspec.msgpack.decode(encoded, type=kind)
                return stored
            result = function()
            database.execute("INSERT INTO result VALUES (?)", [msgspec.msgpack.encode(result)])
            database.execute("COMMIT")
        return result

    @contextmanager
    def measure(self, name: str) -> Iterator[None]:
        """Show the block as running under `name`, and record its duration afterwards."""
        if self.folder is None or not self.folder.is_dir():
            yield
            return
        descriptor, marker = mkstemp(".running", f"{name}.", self.folder)
        started = time.monotonic()
        with open(descriptor, "w") as file:
            yield
            file.write(str(time.monotonic() - started))
        Path(marker).rename(Path(marker).with_suffix(".seconds"))

    @contextmanager
    def track(self, cost: float) -> Iterator[ProgressCallback]:
        """Yield a function that publishes the progress of a run with this estimated cost."""
        if self.folder is None or not self.folder.is_dir():
            yield lambda share, state: None
            return
        path = self.folder / f"{os.getpid()}-{threading.get_ident()}.progress"
        with open(path, "wb", buffering=0) as file:

            def publish(share: float, state: str) -> None:
                # The record has a fixed size, so that a reader never finds an empty file.
                file.seek(0)
                file.write(f"{share * cost:24.6f} {state:64}".encode())

            yield publish
            publish(0.0, "")  # The display now counts the run as finished.

    def read_progress(self) -> tuple[float, str]:
        """Return the finished cost of the runs that are under way, and the state of one."""
        total = 0.0
        states = [""]
        for path in self._list_files("*.progress"):
            cost, _, state = path.read_text().strip().partition(" ")
            total += float(cost or 0)
            states.append(state)
        return total, max(states)

    def list_running(self) -> list[str]:
        """Return the names of the baselines that are being computed."""
        names = {path.name.partition(".")[0] for path in self._list_files("*.running")}
        return sorted(names - {WHOLE_RUN})

    def sum_durations(self) -> tuple[float, float]:
        """Return the seconds that the finished baselines and the finished runs have taken."""
        baselines_s = 0.0
        runs_s = 0.0
        for path in self._list_files("*.seconds"):
            if path.name.partition(".")[0] == WHOLE_RUN:
                runs_s += float(path.read_text())
            else:
                baselines_s += float(path.read_text())
        return baselines_s, runs_s

    def _list_files(self, pattern: str) -> list[Path]:
        return [] if self.folder is None else list(self.folder.glob(pattern))


@contextmanager
def open_cache() -> Iterator[BaselineCache]:
    """Yield an empty cache for one sweep, and delete it afterwards."""
    with TemporaryDirectory(prefix="chinwag-baselines-", ignore_cleanup_errors=True) as folder:
        yield BaselineCache(Path(folder))
