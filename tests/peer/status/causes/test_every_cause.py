"""Every cause of a wait appears in a real status, and ends with its action or its named event.

A new cause needs a situation in one of the modules beside this one, or in `test_remedies.py`.
"""

import asyncio
import inspect

import pytest

from peer.status.waits import WaitCause
from tests.peer.status.causes import (  # noqa: F401 (Importing them registers their situations.)
    aggregation_situations,
    custom_model_situations,
    daemon_situations,
    membership_situations,
    participation_situations,
    remedy_situations,
    study_situations,
    vertical_situations,
)
from tests.peer.status.causes.situation_registry import CASES, POLL_S

pytestmark = pytest.mark.slow

LIMIT_S = 120.0
"""Seconds within which a wait must appear or end. They are far fewer than the hours after which
some waits expire, so an action that does nothing fails.
"""

MAX_READINGS = 2000
"""Number of readings after which the search for a brief wait fails, so that it fails quickly."""


@pytest.fixture
def device(tmp_path):
    with asyncio.Runner() as runner:
        running = daemon_situations.RunningDevice(runner, tmp_path)
        yield running
        running.stop()


def build_situation(case, request):
    parameters = inspect.signature(case.build).parameters.values()
    names = [each.name for each in parameters if each.default is each.empty]
    return case.build(*map(request.getfixturevalue, names))


def advance_until(situation, is_expected, poll_s=POLL_S):
    """Run the devices until the causes that the status shows satisfy a condition."""
    history = []
    n_readings = min(round(LIMIT_S / poll_s), MAX_READINGS)
    for _ in range(n_readings):
        causes = situation.list_causes()
        if is_expected(causes):
            return
        if history[-1:] != [causes]:
            history.append(causes)
        situation.advance(poll_s)
    pytest.fail(f"The status showed only {history}.")


@pytest.mark.parametrize("cause", WaitCause)
def test_wait_appears_and_ends(cause, request):
    assert cause in CASES, f"Add a situation for {cause.name}."
    case = CASES[cause]
    situation = build_situation(case, request)
    advance_until(situation, lambda causes: cause in causes, situation.poll_s)
    [wait] = [wait for wait in situation.list_waits() if wait.cause == cause]
    assert (wait.action and wait.action.kind) == case.action
    if cause in case.remaining:
        assert wait.until is None, "Only a final state may remain."

    situation.end(wait)
    advance_until(situation, lambda causes: causes == case.remaining)
    situation.advance(situation.hold_s)
    assert situation.list_causes() == case.remaining
