"""Run the built-in scenarios through the CLI and report whether their expectations and invariants
hold.

    python -m scenarios.shipped [NAME_OR_FILE …] [--seed N] [--out DIR] [--reduced]

`--seed` replaces the seeds listed in the files. `--reduced` runs the largest scenarios with fewer
peers or days and the same expectations. Results are deleted unless `--out` is given or a check
fails.

This is a command rather than a test because the runs take minutes and the scenario files already
state their own checks.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from .reporting import results
from .reporting.results import HOLDS, Results
from .scenario import BUILTIN_DIRECTORY, list_builtin_scenarios, load

REDUCTIONS: Final = {
    "hegedus-2021": {"count = 100": "count = 30"},
    "hundred-cities": {"count = 300": "count = 90", "cities = 100": "cities = 30"},
    "label-skew": {"count = [16, 32, 100]": "count = [16, 32]"},
    "unattended-year": {
        "days = 365": "days = 120",
        "sleeps = 5": "sleeps = 2",
        "partitions = 2": "partitions = 1",
    },
}
"""The lines that `--reduced` replaces in the built-in scenarios that would otherwise take most of
the time.
"""


@dataclass(frozen=True, slots=True)
class ShippedRun:
    """The outcome of running one scenario through the CLI: its exit code, duration, error output
    and results.
    """

    name: str
    code: int
    seconds: float
    stderr: str
    found: Results | None

    @property
    def has_passed(self) -> bool:
        """Return True if the command succeeded, no check failed, every scheduled event happened and
        every expectation was evaluated at least once.
        """
        return (
            self.code == 0
            and self.found is not None
            and not self.missing
            and not any(r.faults_found or r.missed_events for r in self.found.cells)
        )

    @property
    def missing(self) -> list[str]:
        """Return the scenario's declared expectations that were never checked, because their `when`
        condition matched no configuration.
        """
        if self.found is None:
            return []
        seen = {message for result in self.found.cells for message in result.findings}
        return [finding.says for finding in load(self.name).findings if finding.says not in seen]

    def format_summary(self, width: int) -> str:
        """Format a one-line summary, padding the scenario name to `width`."""
        label = Path(self.name).stem.ljust(width)
        if self.found is None:
            return f"FAILED  {label}  {self.seconds:5.0f} s  no results"
        counts = [
            f"{sum(v == HOLDS for v in verdicts)} of {len(verdicts)} {what}"
            for what, verdicts in (
                ("expectations", [v for r in self.found.cells for v in r.findings.values()]),
                ("invariants", [v for r in self.found.cells for v in r.verdicts.values()]),
            )
        ]
        mark = "holds " if self.has_passed else "FAILED"
        return f"{mark}  {label}  {self.seconds:5.0f} s  {len(self.found.cells):3} runs  {', '.join(counts)}"


def run(name: str, folder: Path, seed: str | None = None) -> ShippedRun:
    """Run one scenario in a `chinwag scenario run` subprocess and load its results."""
    started = time.monotonic()
    args = [
        sys.executable,
        "-m",
        "chinwag",
        "scenario",
        "run",
        name,
        "--out",
        str(folder),
        *(["--seed", seed] if seed else []),
    ]
    process = subprocess.run(
        args, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False
    )
    try:
        run_results = results.load(folder)
    except results.ResultsError:
        run_results = None
    return ShippedRun(
        name, process.returncode, time.monotonic() - started, process.stderr, run_results
    )


def run_all(
    chosen: Sequence[str], folder: Path, report: Callable[[str], None], seed: str | None = None
) -> list[str]:
    """Run the scenarios sequentially, since each uses all cores, and return the names of those that
    failed.
    """
    width = max(len(Path(name).stem) for name in chosen)
    failed = []
    for name in chosen:
        outcome = run(name, folder / Path(name).stem, seed)
        report(outcome.format_summary(width))
        if not outcome.has_passed:
            failed.append(name)
            for message in outcome.missing:
                report(f"  never evaluated: {message}")
            report("".join(f"  {line}\n" for line in outcome.stderr.splitlines()).rstrip())
    return failed


def write_reduced(name: str, folder: Path) -> str:
    """Write a copy of a large built-in scenario with fewer peers or days into `folder`, and return
    its path.

    Return any other name unchanged.
    """
    if name not in REDUCTIONS:
        return name
    lines = (BUILTIN_DIRECTORY / f"{name}.toml").read_text(encoding="utf-8").splitlines()
    for old, new in REDUCTIONS[name].items():
        lines[lines.index(old)] = new
    copy = folder / f"{name}-reduced.toml"
    folder.mkdir(parents=True, exist_ok=True)
    copy.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return str(copy)


def _pop_option(option: str, args: list[str]) -> tuple[str | None, list[str]]:
    """Return the value of `option`, or None if it is absent, together with the remaining
    arguments.
    """
    if option not in args:
        return None, args
    index = args.index(option)
    return args[index + 1], [*args[:index], *args[index + 2 :]]


def main(args: list[str]) -> int:
    out, args = _pop_option("--out", args)
    seed, args = _pop_option("--seed", args)
    output_folder = Path(out) if out else None
    folder = output_folder or Path(tempfile.mkdtemp(prefix="chinwag-scenarios-"))
    chosen = [arg for arg in args if arg != "--reduced"] or list_builtin_scenarios()
    if "--reduced" in args:
        chosen = [write_reduced(name, folder) for name in chosen]
    started = time.monotonic()
    failed = run_all(chosen, folder, lambda text: print(text, flush=True), seed)
    print(f"{len(chosen)} scenarios, {len(failed)} failed, {time.monotonic() - started:.0f} s")
    if failed:
        print(f"results: {folder}")
    elif output_folder is None:
        shutil.rmtree(folder)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
