"""A command that checks the safety and liveness of secure aggregation over many simulated months
(see `simulated_month.py`).

    python -m tests.soak.lifecycle_soak FIRST_SEED COUNT
        [--carrying | --groups | --clusters | --per-site | --partitions | --upkeep]

With a count of 1, a violation is followed by the month's steps.
"""

from __future__ import annotations

import argparse
import gc
import time
from collections import Counter
from typing import Final

from tests.soak.simulated_month import InvariantViolation, Month

from .month_variants import (
    CarryingMonth,
    ClusteredMonth,
    GroupedMonth,
    PartitionedMonth,
    PerSiteMonth,
    UpkeepMonth,
)

MONTHS: Final = {
    "carrying": CarryingMonth,
    "groups": GroupedMonth,
    "clusters": ClusteredMonth,
    "per-site": PerSiteMonth,
    "partitions": PartitionedMonth,
    "upkeep": UpkeepMonth,
}


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Check the safety and liveness of secure aggregation over random months."
    )
    parser.add_argument("first_seed", type=int)
    parser.add_argument("count", type=int)
    parser.add_argument(
        "--cpu-minutes", type=float, help="Stop early once this much CPU time is spent."
    )
    variants = parser.add_mutually_exclusive_group()
    for name, variant in MONTHS.items():
        summary = str(variant.__doc__).partition("\n")[0]
        variants.add_argument(
            f"--{name}",
            dest="month",
            action="store_const",
            const=variant,
            default=Month,
            help=summary,
        )
    options = parser.parse_args()
    gc.set_threshold(100_000)  # A month allocates many short-lived objects and few cycles.
    totals = Counter(months=0, violations=0)
    for seed in range(options.first_seed, options.first_seed + options.count):
        if options.cpu_minutes is not None and time.process_time() > 60 * options.cpu_minutes:
            break
        month = options.month(seed)
        try:
            month.run()
        except (InvariantViolation, RuntimeError) as violation:
            totals["violations"] += 1
            steps = month.log if options.count == 1 else []
            print(f"seed {seed}: {violation}", *steps, sep="\n  ", flush=True)
        totals["months"] += 1
        totals.update(month.counts)
    print(", ".join(f"{name}: {count:,}" for name, count in totals.items()))
    return int(totals["violations"] > 0)


if __name__ == "__main__":
    raise SystemExit(main())
