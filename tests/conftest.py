"""Shared test configuration: Hypothesis profiles, the isolation of tests, the marker of the full
run, and the rule that CI skips nothing.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
from collections import Counter
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

REQUIRE = "CHINWAG_REQUIRE_LAN"
"""Set to 1 where the system has all that the tests need, as in CI: there a skipped test is a
failure.
"""

GATE_STEP = 5
"""The gate runs one in so many cases of a function that `full_run.txt` lists with [...]."""

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # Inherited from a background shell; child processes would ignore Ctrl-C.
    signal.signal(signal.SIGINT, signal.default_int_handler)

# With thousands of tests and several large libraries in memory, the default threshold costs a
# twentieth of the run time.
gc.set_threshold(20_000)

# The short profiles are reproducible. HYPOTHESIS_PROFILE=long searches at random.
settings.register_profile(
    "ci",
    max_examples=50,
    derandomize=True,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile(
    "few",
    max_examples=10,
    derandomize=True,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile(
    "long", max_examples=5000, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci"))


@pytest.fixture(autouse=True)
def restore_process_state() -> Iterator[None]:
    """Undo the changes that a daemon makes to the process in which it starts.

    Its log handler would keep a closed stream, and print errors into the output of later tests.
    """
    root = logging.getLogger()
    handlers = root.handlers[:]
    level = root.level
    on_interrupt = signal.getsignal(signal.SIGINT)
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    signal.signal(signal.SIGINT, on_interrupt)


def load_node_ids(name: str) -> set[str]:
    """Return the files, test functions and single cases in the list `name`, as node ids."""
    lines = Path(__file__).with_name(name).read_text(encoding="utf-8").splitlines()
    return {line for line in lines if line and not line.startswith("#")}


@pytest.hookimpl(tryfirst=True)  # The marker must be in place before `-m` selects tests.
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    full_run_tests = load_node_ids("full_run.txt")
    n_seen: Counter[str] = Counter()
    for item in items:
        function = item.nodeid.partition("[")[0]
        file = function.partition("::")[0]
        if not full_run_tests.isdisjoint((file, function, item.nodeid)):
            item.add_marker(pytest.mark.full_run)
        elif f"{function}[...]" in full_run_tests:
            if n_seen[function] % GATE_STEP:
                item.add_marker(pytest.mark.full_run)
            n_seen[function] += 1


def pytest_collection_finish() -> None:
    # The collected tests and their modules live to the end, so full collections can skip them.
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if not hasattr(report, "wasxfail"):
        _refuse_skip(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _refuse_skip(report)
    return report


def _refuse_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get(REQUIRE) == "1":
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{REQUIRE}=1, but this was skipped: {reason}"
