"""Usage: python -m benchmarks.learning COMMAND

run     Repeat all measurements, and replace results.jsonl.
show    Print benchmarks/results/gossip-exact.tsv.
"""

from __future__ import annotations

import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Final

from peer import __version__

from .exact import SETTINGS, measure
from .table import render_table

RESULTS: Final = Path(__file__).with_name("results.jsonl")


def run() -> None:
    lines = []
    for setting in SETTINGS:
        print(setting, file=sys.stderr)
        record = {"release": __version__, **asdict(setting), **measure(setting)}
        lines.append(json.dumps(record) + "\n")
    RESULTS.write_text("".join(lines))


def main(args: list[str]) -> int:
    match args:
        case ["run"]:
            run()
        case ["show"]:
            records = [json.loads(line) for line in RESULTS.read_text().splitlines()]
            print(render_table(records), end="")
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
