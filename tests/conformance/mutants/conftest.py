"""Fixtures for the tests of mutants."""

import pytest


@pytest.fixture(autouse=True)
def idle_computer(monkeypatch):
    """Grade every timeout as a failure. Many mutants show only by staying silent, and the verdict
    on them must not depend on the suites that run beside this one.
    """
    monkeypatch.setattr("protocol.conformance.runner.measure_load", lambda: 0.0)
