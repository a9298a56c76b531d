"""A second attempt forgives an intermittent failure, and says so, but never a lasting one."""

import pytest

from . import rerun

TEST_FILE = """
from pathlib import Path

def test_it():
    attempts = Path("attempts")
    with attempts.open("a") as log:
        log.write("x")
    assert len(attempts.read_text()) > {failures}
"""


@pytest.mark.slow
@pytest.mark.parametrize(("failures", "code", "attempts"), [(0, 0, 1), (1, 0, 2), (2, 1, 2)])
def test_failed_file_runs_at_most_twice(failures, code, attempts, tmp_path, monkeypatch, capfd):
    (tmp_path / "test_sample.py").write_text(TEST_FILE.format(failures=failures))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    assert rerun.main(["-q", "-m", "not slow"]) == code
    assert len((tmp_path / "attempts").read_text()) == attempts
    assert ("INTERMITTENT" in capfd.readouterr().out) == (failures == 1)
