"""Short histories in which an owner follows the advice of `status`. See `tests/lan/advice/`."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from scenarios.lan import Lan


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "history",
    [
        "--mine reinstall@cellar move@attic leave@barn",
        "--devices 2 new_class misspell",
        "--mine empty@barn",
    ],
)
def test_one_command_per_device_ends_every_event(needs, history):
    needs(Lan.why_not())
    assert {outcome["most_commands"] for outcome in play(history)} == {1}


@pytest.mark.timeout(600)
def test_restore_needs_no_command(needs):
    needs(Lan.why_not())
    assert [outcome["most_commands"] for outcome in play("restore@cellar")] == [0]


def play(history):
    """Return the outcome of each event after the start."""
    argv = [sys.executable, "-m", "tests.lan.advice", *history.split()]
    result = subprocess.run(
        argv, cwd=Path(__file__).parents[2], stderr=subprocess.PIPE, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    _, *outcomes = [json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")]
    return outcomes
