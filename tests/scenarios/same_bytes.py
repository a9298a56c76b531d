"""Check that a seed produces identical traces and results on every Python version and for any
PYTHONHASHSEED.

    python tests/scenarios/same_bytes.py PYTHON…     Compare the interpreters under two hash seeds;
                                                     exit with 1 on a difference.
    python tests/scenarios/same_bytes.py --into DIR  Run every cell on this interpreter and write
                                                     the files to DIR.

There are no golden files, because the exact bytes depend on the NumPy and BLAS versions. Only runs
of the same code on the same machine are compared.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

# Make the repository importable when this file runs as a script.
sys.path.insert(0, str(Path(__file__).parents[2]))

from peer.daemon.trainer import ONE_THREAD
from scenarios import soak
from scenarios.reporting.results import cell_files, unpack_trace
from scenarios.runner import run_cell
from scenarios.scenario import expand_cells, parse
from scenarios.sim.trace import pack_trace

HASH_SEEDS: Final = ("0", "4242")
"""Two hash seeds suffice to reorder small sets of strings. 0 disables hash randomization."""

SHORT: Final = """
[data]
source = "synthetic"
partition = "dirichlet"
alpha = 1.0
rows = 400

[stop]
seconds = {seconds}

[protocol]
model = "{model}"
"""
"""The smallest scenario whose result includes peers, baselines, learning curves and model
spread.
"""

FAULTS: Final = """
[network]
loss = 0.05
latency_across = 0.5

[churn]
kind = "phones"
day_s = 40
session_s = 5
until_s = 30

[[fault]]
kind = "crash"
at_s = 4
until_s = 8
share = 0.3
value = 1

[[fault]]
kind = "partition"
at_s = 10
until_s = 20
share = 0.5

[[fault]]
kind = "clock_jump"
at_s = 12
share = 0.3
value = -5

[[fault]]
kind = "leave"
at_s = 15
until_s = 25
share = 0.2
value = 1
"""

ATTACK_TABLE: Final = '[attack]\nkind = "{}"\nshare = 0.3\n'

SCENARIOS: Final[Mapping[str, str]] = {
    "lda": SHORT.format(model="lda", seconds=10),
    "ridge": SHORT.format(model="ridge", seconds=10),
    "logistic": SHORT.format(model="logistic", seconds=6),
    "faults": SHORT.format(model="lda", seconds=32) + FAULTS,
    "liars": SHORT.format(model="lda", seconds=10) + ATTACK_TABLE.format("noise"),
}

SOAK_SEEDS: Final = (36, 38)
"""Two soak seeds (ridge with a garbage-sending peer, and LDA) that together cover nearly every kind
of fault.
"""

SEED: Final = 11


def run_all(folder: Path) -> None:
    """Run every cell and write its trace and results to `folder`."""

    def keep(name: str, files: Mapping[str, bytes]) -> None:
        for file, content in files.items():
            (folder / name).mkdir(parents=True, exist_ok=True)
            (folder / name / file).write_bytes(content)

    for name, text in SCENARIOS.items():
        keep(name, cell_files(*run_cell(expand_cells(parse(text, name))[0], SEED)))
    for seed in SOAK_SEEDS:
        found = soak.run(seed)
        rest = msgspec.json.encode(
            {
                "peers": found.peers,
                "verdicts": found.verdicts,
                "spread": found.spread,
                "samples": found.samples,
            }
        )
        keep(f"everything-{seed}", {"trace.msgpack": pack_trace(found.trace), "result.json": rest})


def differences(first: Path, second: Path) -> Iterator[str]:
    """Yield a description of the first difference in each file that differs between the two
    folders.
    """
    names = sorted(
        {
            str(path.relative_to(folder))
            for folder in (first, second)
            for path in folder.rglob("*.*")
        }
    )
    if not names:
        yield "there are no files"
    for name in names:
        one, other = (
            (folder / name).read_bytes() if (folder / name).exists() else b""
            for folder in (first, second)
        )
        if one != other:
            yield f"{name}: {_describe_first_difference(one, other, is_trace=name.endswith('.msgpack'))}"


def _describe_first_difference(one: bytes, other: bytes, *, is_trace: bool) -> str:
    """Describe the first event or line at which two files differ."""
    pieces: list[list[Any]] = [
        unpack_trace(b) if is_trace else b.decode().replace(",", ",\n").splitlines()
        for b in (one, other)
    ]
    for number, (a, b) in enumerate(zip_longest(*pieces), 1):
        if a != b:
            return f"{'event' if is_trace else 'line'} {number} is {a!r:.300} or {b!r:.300}"
    return "equal content with a different encoding"


def compare(pythons: Sequence[str]) -> list[str]:
    """Run all cells on each interpreter and return the differences. Raise `CalledProcessError` if a
    run fails.
    """
    with (
        tempfile.TemporaryDirectory(prefix="chinwag-same-bytes-") as folder,
        ThreadPoolExecutor(os.cpu_count()) as pool,
    ):
        runs = [
            (python, seed, Path(folder, f"{n}-{seed}"))
            for n, python in enumerate(pythons)
            for seed in HASH_SEEDS
        ]
        list(pool.map(lambda run: _run(*run), runs))
        python, seed, first = runs[0]
        return [
            f"{python} with PYTHONHASHSEED={seed} and {other} with PYTHONHASHSEED={other_seed} differ in {says}"
            for other, other_seed, second in runs[1:]
            for says in differences(first, second)
        ]


def _run(python: str, hash_seed: str, folder: Path) -> None:
    # Use one thread, as `chinwag scenario` does, because floating-point sums vary with the thread
    # count.
    environment = {**os.environ, **ONE_THREAD, "PYTHONHASHSEED": hash_seed}
    subprocess.run([python, __file__, "--into", str(folder)], env=environment, check=True)


def main(words: Sequence[str]) -> int:
    if words[0] == "--into":
        run_all(Path(words[1]))
        return 0
    found = compare(words)
    for says in found:
        print(says)
    runs = f"{len(SCENARIOS) + len(SOAK_SEEDS)} simulations on {', '.join(words)} under {len(HASH_SEEDS)} hash seeds"
    print(f"{runs}: {'they differ' if found else 'the same bytes'}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
