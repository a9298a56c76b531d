"""The CPU time that one device spends on deciding whether its rows may be released, early and late
in a long history.

Each update replaces the oldest rows of a table of fixed size with new ones, as a logger with a
sliding window does. The time covers the comparison in the trainer, and the core's bookkeeping. It
excludes reading the file, which a task does in any case.

Thousands of updates of a large table would take an hour. Between the measured updates, such a table
is therefore cut to its newest rows. Every update still takes place and releases the same new rows,
so the history holds as many rows and releases as it would otherwise.

    python -m benchmarks.release_rule --rows 1000 --policy batched
    python -m benchmarks.release_rule --rows 100000
"""

from __future__ import annotations

import argparse
import math
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from typing import Final

import numpy as np

from peer.core.release_rule.jobs import CompareRows
from peer.core.release_rule.ledger import DatasetTable
from peer.learning.secagg.table_cell_hashes import SOURCE_PREFIX, Cells, SourceRows
from peer.worker.dataset_snapshots import SnapshotFolder
from peer.worker.release_rule.history_checkpoints import MAX_REPLAYED_RELEASES, MAX_REPLAYED_ROWS
from peer.worker.release_rule.jobs import compare_rows
from protocol.cards.tasks import DEFAULT_MIN_ROWS
from protocol.membership.identity import PeerId
from protocol.release_rule.statements import Version

SCOPE: Final = bytes(32)
MEMBERS: Final = tuple(PeerId(bytes([number]) * 32) for number in range(3))
COLUMNS: Final = 8

EARLY_UPDATE: Final = 72

MAX_UNCUT_ROWS: Final = 1000
CUT_ROWS: Final = 100

WARM_UP: Final = 4
"""Number of updates of the whole table before a measurement, after which the history remembers no
release of a cut table.
"""


class Logger:
    """One device's ledger and snapshot folder."""

    def __init__(self, folder: Path, rows: int, updates: int, policy: str) -> None:
        self.folder = folder
        self._rows = rows
        self._policy = policy
        self._hashes = np.random.default_rng(0).integers(
            2**32, size=(COLUMNS, rows + DEFAULT_MIN_ROWS * (updates + 1)), dtype=np.uint32
        )
        self._store = SnapshotFolder(folder / "snapshots")
        self._datasets = DatasetTable({})

    def restart_trainer(self) -> None:
        self._store = SnapshotFolder(self.folder / "snapshots")

    def update(self, number: int, rows: int) -> float:
        """Read the newest `rows` rows of an update, decide on them and release them. Return the CPU
        seconds of all but the reading.
        """
        path = self.folder / "rows.csv"
        path.write_text(str(number))
        _, view = self._store.open(
            SCOPE, {"source": str(path)}, lambda _: (None, self._hash_rows(number, rows))
        )
        dataset = self._datasets.get(SCOPE)
        start = time.process_time()
        job = CompareRows(
            view=view,
            min_rows=DEFAULT_MIN_ROWS,
            is_per_site=self._policy == "per-site",
            scopes=[SCOPE],
            releases=[release.describe(MEMBERS[0]) for release in dataset.releases],
            in_use=[],
            idle={},
            retired=[],
        )
        report = compare_rows(self._store, job)
        assert report.comparison.is_fresh, "every update brings enough new rows"
        self._datasets.forget_releases(dataset, report.forgettable)
        if self._policy == "batched":
            version = Version(SCOPE, number + 1, 3, MEMBERS, bytes(range(3)))
        else:
            version = None
        self._datasets.add_release(SCOPE, view, version)
        dataset.make_account(MEMBERS[0], (), is_approved=False).encode()
        self._datasets.take_writes()
        return time.process_time() - start

    def _hash_rows(self, number: int, rows: int) -> Cells:
        end = self._rows + DEFAULT_MIN_ROWS * number
        hashes = self._hashes[:, end - rows : end]
        names = tuple(f"column {index}" for index in range(COLUMNS))
        source_names = tuple(SOURCE_PREFIX + name for name in names)
        return Cells(
            names,
            hashes,
            SourceRows(Cells(source_names, hashes), source_names, np.arange(rows), np.arange(0)),
        )


def list_averaged_updates(last: int, rows: int) -> range:
    """Return the numbers of the updates up to `last` whose times are averaged. They span the
    interval between two checkpoints.
    """
    count = min(MAX_REPLAYED_RELEASES, max(math.ceil(MAX_REPLAYED_ROWS / rows), WARM_UP))
    return range(max(last - count, 0), last)


def run_updates(logger: Logger, rows: int, measured: Sequence[range]) -> list[float]:
    """Run all updates up to the last measured one, and return their CPU seconds."""
    times = []
    for number in range(measured[-1].stop):
        is_measured = any(each.start - WARM_UP <= number < each.stop for each in measured)
        is_whole = is_measured or number == 0 or rows <= MAX_UNCUT_ROWS
        times.append(logger.update(number, rows if is_whole else CUT_ROWS))
    return times


def main() -> None:
    parser = argparse.ArgumentParser(
        description="Measure the CPU time of the release rule early and late in a long history."
    )
    parser.add_argument("--rows", type=int, default=1000)
    parser.add_argument("--updates", type=int, default=7200)
    parser.add_argument("--policy", choices=("per-site", "batched"), default="per-site")
    options = parser.parse_args()
    measured = [
        list_averaged_updates(last, options.rows)
        for last in (min(EARLY_UPDATE, options.updates), options.updates)
    ]
    with TemporaryDirectory() as folder:
        logger = Logger(Path(folder), options.rows, options.updates, options.policy)
        times = run_updates(logger, options.rows, measured)
        logger.restart_trainer()
        cold = logger.update(options.updates, options.rows)
        files = [path for path in Path(folder, "snapshots").rglob("*") if path.is_file()]
        size_mb = sum(path.stat().st_size for path in files) / 1e6
    means = []
    for numbers in measured:
        sample = [times[number] for number in numbers]
        means.append(mean(sample))
        print(
            f"update {numbers.stop:,}: {1000 * mean(sample):.1f} ms (mean of {len(sample)}, at most {1000 * max(sample):.1f} ms)"
        )
    print(f"ratio of the late to the early update: {means[1] / means[0]:.2f}")
    print(f"first update after a restart of the trainer: {1000 * cold:.1f} ms")
    print(f"snapshot folder: {size_mb:.1f} MB in {len(files)} files")


if __name__ == "__main__":
    main()
