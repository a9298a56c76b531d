"""Usage: python -m benchmarks.learning COMMAND

    run [MINUTES]   Run the measurements that are missing from results.jsonl.
    show            Print benchmarks/RESULTS.md.
    prices          Print the table of communication costs per model.

Each measurement is one line of results.jsonl, so a run can be interrupted and resumed at any time.
"""

from __future__ import annotations

import json
import sys
import time
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path
from typing import Any, Final

from .cells import MeasuredCell, is_repeated, iter_cells, measure

RESULTS: Final = Path(__file__).with_name("results.jsonl")


def load_measurements() -> list[dict[str, Any]]:
    """Load all measurements recorded in results.jsonl."""
    return [json.loads(line) for line in RESULTS.read_text().splitlines()] if RESULTS.exists() else []


def run(budget_s: float) -> None:
    """Run the missing measurements on all cores for up to `budget_s` seconds. Those that depend on tuning results run last."""
    deadline = time.monotonic() + budget_s
    with ProcessPoolExecutor() as pool:
        for is_tuned in (False, True):
            known = load_measurements()
            completed = {line["cell"] for line in known}
            pending = [
                cell for cell in iter_cells() if cell.is_tuned == is_tuned and cell.key not in completed and not is_repeated(cell, known)
            ]
            for done in as_completed([pool.submit(_measure, cell, known, deadline) for cell in pending]):
                if line := done.result():
                    with RESULTS.open("a") as file:
                        file.write(json.dumps(line, separators=(",", ":")) + "\n")
                    print(f"{line['cell']}: {line['seconds']} s", file=sys.stderr, flush=True)


def _measure(cell: MeasuredCell, known: list[dict[str, Any]], deadline: float) -> dict[str, Any] | None:
    return measure(cell, known) if time.monotonic() < deadline else None


def main(args: list[str]) -> int:
    match args:
        case ["run"]:
            run(float("inf"))
        case ["run", minutes]:
            run(60.0 * float(minutes))
        case ["show"]:
            from .page import print_page

            print_page(load_measurements())
        case ["prices"]:
            from .tables import merge_seeds, print_costs

            print_costs(list(merge_seeds(load_measurements())))
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
