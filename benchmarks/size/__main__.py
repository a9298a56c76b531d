"""Print the costs of large tables and models, beside scikit-learn and an earlier release.

    python -m benchmarks.size [COMMIT]

COMMIT defaults to release 0.9.0, and must be in this clone. This needs the virtual LAN, and the
flights of the extra `bench`. CPU time includes the start of every command and daemon.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ..predictions import measure_python, write_flights
from .own_models import measure_daily_writes, measure_resting_memory_mb
from .tables import BASELINE, TREES, measure_first_model, measure_table

RELEASE: Final = "a81460ba"

ROOT: Final = Path(__file__).parents[2]

PACKAGES: Final = ("chinwag", "peer", "protocol", "scenarios")


def extract_commit(commit: str, folder: Path) -> Path:
    archive = subprocess.check_output(["git", "archive", commit, *PACKAGES], cwd=ROOT)
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return folder


def report(name: str, values: Sequence[float], unit: str, baseline: float | None = None) -> None:
    """Print one row. Seconds are also given as multiples of the `baseline`."""
    digits = 0 if unit == "MB" and min(values) > 10.0 else 1
    cells = [f"{value:,.{digits}f} {unit}" for value in values]
    if baseline is not None and unit == "s":
        cells = [f"{value:.1f} s ({value / baseline:.1f} times)" for value in values]
    first = "" if baseline is None else f"{baseline:,.{digits}f} {unit}"
    print(f"| {name} | {' | '.join([first, *cells])} |", flush=True)


def measure_tables(trees: Sequence[Path], folder: Path) -> None:
    large, medium, *small = write_flights(folder, [1_000_000, 100_000, 2000, 2001])
    measure_python("-c", BASELINE, small[0], "lda")  # This compiles the libraries.
    costs = [measure_table(tree, [large, *small], "lda") for tree in trees]
    baseline = measure_python("-c", BASELINE, large, "lda")
    first = [each.first_model for each in costs]
    name = "a million rows, from setup to the default model"
    report(f"{name}: CPU", [cost.cpu_s for cost in first], "s", baseline.cpu_s)
    report("the same: peak memory", [cost.peak_mb for cost in first], "MB", baseline.peak_mb)
    report("appending 2 %: CPU", [each.append.cpu_s for each in costs], "s")
    report("the same: peak memory", [each.append.peak_mb for each in costs], "MB")
    report("a restart with an unchanged file: CPU", [each.restart.cpu_s for each in costs], "s")
    report("the same: written", [each.restart.written_mb for each in costs], "MB")
    first = [measure_first_model(tree, [medium, *small], TREES) for tree in trees]
    baseline = measure_python("-c", BASELINE, medium, "trees")
    report("100,000 rows with trees: CPU", [cost.cpu_s for cost in first], "s", baseline.cpu_s)
    report("the same: peak memory", [cost.peak_mb for cost in first], "MB", baseline.peak_mb)


def measure_own_models(trees: Sequence[Path]) -> None:
    writes = [measure_daily_writes(tree) for tree in trees]
    name = "a day of training a 4 MB model in rounds of 5 s, extrapolated"
    report(f"{name}: written", [each.masked.total_gb for each in writes], "GB")
    report("the same by gossip", [each.gossip.total_gb for each in writes], "GB")
    writes = [measure_daily_writes(tree, is_monitored=True) for tree in trees]
    report("the same with `monitor`, masked", [each.masked.total_gb for each in writes], "GB")
    report("the same with `monitor`, by gossip", [each.gossip.total_gb for each in writes], "GB")
    resting_mb = [measure_resting_memory_mb(tree) for tree in trees]
    report("the daemon after three finished tasks of 44 MB", resting_mb, "MB")


def main(commit: str = RELEASE) -> None:
    # An installed package has its bytecode, whose absence would add seconds to every process.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    print(f"| measure | pandas with scikit-learn | {commit} | this tree |\n|---|---|---|---|")
    with tempfile.TemporaryDirectory() as folder:
        trees = [extract_commit(commit, Path(folder, "release")), ROOT]
        packages = [tree / package for tree in trees for package in PACKAGES]
        subprocess.run([sys.executable, "-m", "compileall", "-q", *packages], check=True)
        measure_tables(trees, Path(folder))
        measure_own_models(trees)


if __name__ == "__main__":
    main(*sys.argv[1:])
