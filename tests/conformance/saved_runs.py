"""The documented conformance command, with its results saved in the folder CHINWAG_KEEP_RUNS for
the matrix of `make conformance`.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from peer.client import subprocesses
from protocol.conformance.levels import LEVELS
from protocol.conformance.report import dump_run, load_run

FOLDER = "CHINWAG_KEEP_RUNS"


def save_run(outcomes, target, label):
    """Save outcomes in the format of `chinwag conformance run --out`."""
    if folder := os.environ.get(FOLDER):
        Path(folder).mkdir(parents=True, exist_ok=True)
        Path(folder, f"{target}-{label}.json").write_text(
            dump_run(outcomes, target), encoding="utf-8"
        )


def check_all_levels(folder, target, *options):
    """Run `chinwag conformance check` with the extensions, assert that all levels are reached, and
    return the outcomes.
    """
    report = folder / "report.json"
    arguments = [
        "--level=all",
        "--strict",
        "--extensions",
        "--timeout",
        "20",
        "--keep",
        str(folder / "peers"),
        "--out",
        str(report),
        *options,
    ]
    command = subprocesses.command_line(
        "chinwag", "--home", str(folder / "home"), "conformance", "check", *arguments
    )
    done = subprocess.run(command, capture_output=True, text=True, env=subprocesses.environment())
    assert report.exists(), done.stdout + done.stderr
    _, outcomes = load_run(report.read_text(encoding="utf-8"))
    save_run(outcomes, target, "levels")
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("Reached.") == len(LEVELS)
    return outcomes
