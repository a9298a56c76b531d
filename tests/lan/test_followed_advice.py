"""Short histories in which an owner follows the advice of `status`. See `tests/lan/advice/`."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from scenarios.lan import Lan


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "history", ["--mine reinstall@cellar move@attic leave@barn", "--devices 2 new_class misspell"]
)
def test_one_command_per_device_ends_every_event(needs, history):
    needs(Lan.why_not())
    argv = [sys.executable, "-m", "tests.lan.advice", *history.split()]
    result = subprocess.run(
        argv, cwd=Path(__file__).parents[2], stderr=subprocess.PIPE, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    _, *outcomes = [json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")]
    assert {outcome["most_commands"] for outcome in outcomes} == {1}
