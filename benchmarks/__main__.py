"""Run the benchmarks given in `python -m benchmarks [NAME …]`, or all of them, and print the
results as one table.
"""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import Callable

from . import (
    audit_log,
    cold_start,
    csv_reader,
    daemon_start,
    exchanges,
    floods,
    footprint,
    mlp,
    private_models,
    relay,
    secagg,
    secagg_groups,
    shutdown,
    studies,
    study_accuracy,
    transport,
    vertical,
)
from .table import Row, print_table

BENCHMARKS: dict[str, Callable[[], list[Row]]] = {
    "footprint": footprint.measure,
    "transport": transport.measure,
    "relay": relay.measure,
    "exchanges": exchanges.measure,
    "log": audit_log.measure,
    "daemon_start": daemon_start.measure,
    "cold_start": cold_start.measure,
    "stopping": shutdown.measure,
    "mlp": mlp.measure,
    "reading": csv_reader.measure,
    "private_models": private_models.measure,
    "private_levels": private_models.measure_levels,
    "floods": floods.measure,
    "sums": secagg.measure,
    "groups": secagg_groups.measure,
    "study_latency": studies.measure_latency,
    "study_models": studies.measure_models,
    "study_afternoon": studies.measure_afternoon,
    "study_accuracy": study_accuracy.measure_exact,
    "vertical": vertical.measure_cost,
}


def main(names: list[str]) -> int:
    if unknown := [n for n in names if n not in BENCHMARKS]:
        print(
            f"unknown benchmark {unknown[0]}; choose from: {', '.join(BENCHMARKS)}", file=sys.stderr
        )
        return 2
    rows = []
    for name in names or list(BENCHMARKS):
        print(f"measuring {name} …", file=sys.stderr)
        rows += BENCHMARKS[name]()
    print(f"{platform.platform()}, Python {platform.python_version()}, {os.cpu_count()} cores\n")
    print_table(rows)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
