"""The CPU time that one device spends on deciding whether its rows may be released, early and late in a long history.

Each update replaces the oldest rows of a table of fixed size with new ones, as a logger with a sliding window does. The time covers the
comparison in the trainer, and the core's bookkeeping. It excludes reading the file, which a task does in any case.

    python -m benchmarks.release_rule --rows 100000 --updates 7200 --policy per-site
"""

from __future__ import annotations

import argparse
import time
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from typing import Final

import numpy as np

from peer.core.disclosure_ledger.dataset_history import DatasetTable
from peer.learning.secagg.table_cell_hashes import SOURCE_PREFIX, Cells, SourceRows
from peer.worker.aggregated_row_comparison import run_ledger_job
from peer.worker.dataset_snapshots import SnapshotFolder
from protocol.identity import PeerId
from protocol.secagg.participation_records import Version
from protocol.tasks import DEFAULT_MIN_ROWS

SCOPE: Final = bytes(32)
MEMBERS: Final = tuple(PeerId(bytes([number]) * 32) for number in range(3))
COLUMNS: Final = 8

WINDOW: Final = 32
"""Number of updates over which a time is averaged, so that it includes a share of the checkpoints."""


class Logger:
    """One device's ledger and snapshot folder."""

    def __init__(self, folder: Path, rows: int, updates: int, policy: str) -> None:
        self.folder = folder
        self._rows = rows
        self._policy = policy
        self._hashes = np.random.default_rng(0).integers(2**32, size=(COLUMNS, rows + DEFAULT_MIN_ROWS * (updates + 1)), dtype=np.uint32)
        self._store = SnapshotFolder(folder / "snapshots")
        self._datasets = DatasetTable({})

    def restart_trainer(self) -> None:
        self._store = SnapshotFolder(self.folder / "snapshots")

    def update(self, number: int) -> float:
        """Read the rows of update `number`, decide on them and release them. Return the CPU seconds of all but the reading."""
        path = self.folder / "rows.csv"
        path.write_text(str(number))
        _, view = self._store.open(SCOPE, {"source": str(path)}, lambda _: (None, self._hash_rows(number)))
        dataset = self._datasets.get(SCOPE)
        start = time.process_time()
        settings = {"view": view, "scopes": [SCOPE], "min_rows": DEFAULT_MIN_ROWS, "in_use": [], "idle": {}, "retired": []}
        settings["releases"] = [release.describe(MEMBERS[0]) for release in dataset.releases]
        settings["is_per_site"] = self._policy == "per-site"
        report = run_ledger_job(self._store, "ledger.compare", settings)
        assert report["is_fresh"], "every update brings enough new rows"
        self._datasets.forget_releases(dataset, report["forgettable"])
        version = Version(SCOPE, number + 1, 3, MEMBERS, bytes(range(3))) if self._policy == "batched" else None
        self._datasets.add_release(SCOPE, view, version)
        dataset.make_account(MEMBERS[0], (), is_approved=False).encode()
        self._datasets.take_writes()
        return time.process_time() - start

    def _hash_rows(self, number: int) -> Cells:
        first = DEFAULT_MIN_ROWS * number
        hashes = self._hashes[:, first : first + self._rows]
        names = tuple(f"column {index}" for index in range(COLUMNS))
        source_names = tuple(SOURCE_PREFIX + name for name in names)
        return Cells(names, hashes, SourceRows(Cells(source_names, hashes), source_names, np.arange(self._rows), np.arange(0)))


def main() -> None:
    parser = argparse.ArgumentParser(description="Measure the CPU time of the release rule early and late in a long history.")
    parser.add_argument("--rows", type=int, default=1000)
    parser.add_argument("--updates", type=int, default=7200)
    parser.add_argument("--policy", choices=("per-site", "batched"), default="per-site")
    options = parser.parse_args()
    with TemporaryDirectory() as folder:
        logger = Logger(Path(folder), options.rows, options.updates, options.policy)
        times = [logger.update(number) for number in range(options.updates)]
        logger.restart_trainer()
        cold = logger.update(options.updates)
        files = [path for path in Path(folder, "snapshots").rglob("*") if path.is_file()]
        size_mb = sum(path.stat().st_size for path in files) / 1e6
    for number in (min(72, options.updates), options.updates):
        print(f"update {number:,}: {1000 * mean(times[max(number - WINDOW, 0) : number]):.1f} ms")
    print(f"first update after a restart of the trainer: {1000 * cold:.1f} ms")
    print(f"snapshot folder: {size_mb:.1f} MB in {len(files)} files")


if __name__ == "__main__":
    main()
