"""A sample of the generated sites whose files differ. See `tests/lan/any_author/`."""

import subprocess
import sys
from pathlib import Path

import pytest

from scenarios.lan import Lan


@pytest.mark.timeout(600)
def test_every_file_gets_in_and_stays_in(needs):
    """The seed has a wide numeric task, standing consent, a new class and a rare label."""
    needs(Lan.why_not())
    argv = [sys.executable, "-m", "tests.lan.any_author", "233"]
    result = subprocess.run(
        argv, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
