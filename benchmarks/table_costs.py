"""The CPU time that a device spends on its table.

    python -m benchmarks.table_costs updates|reading

`updates` measures a first model, an append and a restart as `benchmarks.size` does, and needs the
same. `reading` measures a clean CSV file and a folder of daily files in this process.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import numpy as np
import pandas as pd

from peer.tabular.loader import read_rows
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

from .predictions import measure_python, write_flights
from .size.tables import measure_table
from .table import Row, print_table

ROOT: Final = Path(__file__).parents[1]

SIZES: Final = (20_000, 200_000)
NAMES: Final = tuple(f"x{k}" for k in range(8))
N_DAYS: Final = 3000
ROWS_PER_DAY: Final = 96


def measure_updates(folder: Path) -> list[Row]:
    *large_tables, second, third = write_flights(folder, [*SIZES, 2000, 2001])
    rows = []
    for n_rows, table in zip(SIZES, large_tables, strict=True):
        costs = measure_table(ROOT, [table, second, third], "lda")
        for name, cost in costs._asdict().items():
            rows.append(Row(f"{name}, {n_rows:,} rows", f"{cost.cpu_s:.1f} CPU s"))
    return rows


def make_log(n_rows: int) -> pd.DataFrame:
    rng = np.random.default_rng(0)
    table = pd.DataFrame(rng.normal(20.0, 5.0, (n_rows, len(NAMES))).round(2), columns=NAMES)
    times = pd.date_range("2018-01-01", periods=n_rows, freq="15min")
    return table.assign(time=times, fault=rng.choice(["no", "yes"], n_rows))


def time_least_s(read: Callable[[], object]) -> float:
    """Return the least CPU time of three calls."""
    durations = []
    for _ in range(3):
        began = time.process_time()
        read()
        durations.append(time.process_time() - began)
    return min(durations)


def measure_reading(folder: Path) -> list[Row]:
    columns = tuple(Column(name, False) for name in NAMES)
    task = draft_task(columns, Target("fault", ("no", "yes")), "lda", 0.0)
    rows = []
    for n_rows in SIZES:
        path = folder / f"{n_rows}.csv"
        make_log(n_rows).drop(columns="time").to_csv(path, index=False)
        own_s = time_least_s(partial(read_rows, task, str(path), {}))
        pandas_s = time_least_s(partial(pd.read_csv, path))
        rows.append(Row(f"{n_rows:,} rows", f"{own_s:.3f} CPU s, pandas {pandas_s:.3f}"))

    log = make_log(N_DAYS * ROWS_PER_DAY)
    log.to_csv(folder / "whole.csv", index=False)
    (folder / "days").mkdir()
    for day, part in log.groupby(log.index // ROWS_PER_DAY):
        part.to_csv(folder / "days" / f"{day:04}.csv", index=False)
    for name in ("whole.csv", "days"):
        home = folder / f"home of {name}"
        cost = measure_python("-m", "chinwag", "--home", home, "data", "check", folder / name)
        rows.append(Row(f"data check of {name}", f"{cost.cpu_s:.1f} CPU s"))
    return rows


BENCHMARKS: Final = {"updates": measure_updates, "reading": measure_reading}

if __name__ == "__main__":
    # An installed package has its bytecode, whose absence would add seconds to every process.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as directory:
        print_table(BENCHMARKS[sys.argv[1]](Path(directory)))
