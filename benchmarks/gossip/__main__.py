"""Run the gossip benchmark and print its tables in Markdown. Finished rows are kept, so an
interrupted run resumes.
"""

from __future__ import annotations

import argparse
import json
import time
from pathlib import Path
from typing import Any, Final

from . import corrections, measures, sleepers

EXPERIMENTS: Final = {
    "worlds": (measures.compare_in_world, 30),
    "unequal": (measures.compare_in_unequal_world, 20),
    "start": (measures.measure_start, 3),
    "records": (measures.measure_peer_records, 2),
    "departure": (measures.measure_departure, 4),
    "long-absence": (measures.measure_long_absence, 2),
    "sleeper": (sleepers.measure_tuning_table, 5),
    "held-out-sleepers": (sleepers.measure_held_out_table, 10),
    "corrections": (corrections.measure_corrections, 10),
    "growth": (corrections.measure_growth, 3),
}
"""Each experiment with its default number of seeds."""


def load_or_measure(experiment: str, seed: int, folder: Path) -> dict[str, Any]:
    """Return the row of one seed, which is measured only if `folder` does not hold it yet."""
    path = folder / f"{experiment}-{seed}.json"
    if not path.exists():
        measure, _ = EXPERIMENTS[experiment]
        started = time.process_time()
        row = {"seed": seed, **measure(seed)}
        row["CPU s"] = round(time.process_time() - started)
        path.write_text(json.dumps(row), encoding="utf-8")
    return dict(json.loads(path.read_text(encoding="utf-8")))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.gossip", description=__doc__)
    parser.add_argument("folder", type=Path, help="where finished rows are kept")
    parser.add_argument("--only", choices=EXPERIMENTS, help="run one experiment")
    parser.add_argument(
        "--seeds", type=int, nargs="+", help="use these seeds instead of the default ones"
    )
    arguments = parser.parse_args()
    arguments.folder.mkdir(parents=True, exist_ok=True)
    for experiment, (_, seed_count) in EXPERIMENTS.items():
        if arguments.only not in (None, experiment):
            continue
        print(f"\n## {experiment}\n")
        for index, seed in enumerate(arguments.seeds or range(seed_count)):
            row = load_or_measure(experiment, seed, arguments.folder)
            if index == 0:
                print(f"| {' | '.join(row)} |")
                print("|---" * len(row) + "|")
            print(f"| {' | '.join(map(str, row.values()))} |", flush=True)


if __name__ == "__main__":
    main()
