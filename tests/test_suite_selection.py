"""The lists that select and repeat tests name real tests, and the runners hide no failure."""

import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from . import conftest, rerun, run_suites
from .conftest import load_node_ids

ROOT = Path(__file__).parents[1]

REPEATABLE_SUITES = (
    "tests/lan/",
    "tests/page/",
    "tests/conformance/test_daemon.py",
    "tests/interop/",
    "tests/examples/",
)

FAILING_TEST = """
from pathlib import Path

def test_it():
    attempts = Path("attempts")
    with attempts.open("a") as log:
        log.write("x")
    assert len(attempts.read_text()) > {failures}
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Change to an empty project, in which only `test_sample.py::test_it` may be repeated."""
    listing = tmp_path / "intermittent.toml"
    listing.write_text('"test_sample.py::test_it" = "It is a sample."')
    monkeypatch.setattr(rerun, "INTERMITTENT", listing)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    return tmp_path


def is_defined(node_id):
    file, _, function = node_id.partition("[")[0].partition("::")
    path = ROOT / file
    if not function:
        return path.is_file()
    return (
        path.is_file()
        and re.search(rf"\bdef {function}\(", path.read_text(encoding="utf-8")) is not None
    )


def test_lists_name_existing_tests():
    listed = [*load_node_ids("full_run.txt"), *rerun.load_reasons()]
    assert listed
    assert [node_id for node_id in listed if not is_defined(node_id)] == []


def test_gate_keeps_every_fifth_case_that_is_not_listed(monkeypatch):
    monkeypatch.setattr(conftest, "load_node_ids", lambda name: {"a.py::f[...]", "a.py::f[0]"})
    names = [f"a.py::{function}[{number}]" for function in "fg" for number in range(8)]
    items = [Mock(nodeid=name) for name in names]
    conftest.pytest_collection_modifyitems(items)
    kept = [item.nodeid for item in items if not item.add_marker.called]
    assert kept == ["a.py::f[1]", "a.py::f[6]", *names[8:]]


def test_only_real_time_suites_may_repeat_a_test():
    for node_id, reason in rerun.load_reasons().items():
        assert node_id.startswith(REPEATABLE_SUITES)
        assert reason.endswith(".")


@pytest.mark.slow
@pytest.mark.parametrize(("failures", "code", "attempts"), [(0, 0, 1), (1, 0, 2), (2, 1, 2)])
def test_listed_test_runs_at_most_twice(failures, code, attempts, project, capfd):
    (project / "test_sample.py").write_text(FAILING_TEST.format(failures=failures))
    assert rerun.main(["-q"]) == code
    assert len((project / "attempts").read_text()) == attempts
    assert ("INTERMITTENT" in capfd.readouterr().out) == (failures > 0)


@pytest.mark.slow
def test_failure_that_depends_on_an_earlier_test_is_not_forgiven(project):
    (project / "test_a.py").write_text("import os\ndef test_a():\n    os.environ['LEAKED'] = '1'")
    (project / "test_b.py").write_text(
        "import os\ndef test_b():\n    assert 'LEAKED' not in os.environ"
    )
    (project / "test_sample.py").write_text(FAILING_TEST.format(failures=1))
    assert rerun.main(["-q"]) == pytest.ExitCode.TESTS_FAILED
    assert (project / "attempts").read_text() == "x"


@pytest.mark.parametrize("targets", ["broken working", "broken+working", "working+broken,working"])
def test_failed_suite_fails_the_run_without_stopping_it(project, monkeypatch, capfd, targets):
    (project / "Makefile").write_text("broken:\n\t@false\nworking:\n\t@true\n")
    monkeypatch.delenv("MAKEFLAGS", raising=False)
    assert run_suites.main(targets.split()) == 1
    output = capfd.readouterr().out
    assert re.search(r"^broken +\d+ s  FAILED$", output, re.MULTILINE)
    assert re.search(r"^working +\d+ s  ok$", output, re.MULTILINE)
