"""The verdicts that neither waiting, load nor a missing feature excuses."""

from dataclasses import replace

import numpy as np
import pytest

from protocol.conformance import runner
from protocol.conformance.cases import cases
from protocol.conformance.live_network import wait_until
from protocol.conformance.reference_statistics import check_statistics
from protocol.conformance.verdicts import Behaviour, Failed, Hung, InvalidFrame, Refused


def grade(function, **options):
    case = replace(cases()[0], run=function)
    [outcome] = runner.run([case], kit=None, connector=None, **options)
    return outcome.behaviour


@pytest.mark.parametrize(
    ("verdict", "behaviour"), [(InvalidFrame, Behaviour.FAILED), (Hung, Behaviour.INCONCLUSIVE)]
)
def test_only_an_invalid_frame_fails_under_load(monkeypatch, verdict, behaviour):
    def check():
        raise verdict("too large")

    monkeypatch.setattr(runner, "measure_load", lambda: 100.0)
    assert grade(lambda trial: wait_until(check, "a result", 0.0)) is behaviour


@pytest.mark.parametrize(
    ("is_required", "behaviour"), [(True, Behaviour.FAILED), (False, Behaviour.UNIMPLEMENTED)]
)
def test_refused_action_fails_only_a_required_case(is_required, behaviour):
    def refuse(trial):
        raise Refused("there is no such task")

    assert grade(refuse, is_required=lambda case: is_required) is behaviour


def test_cancelled_sum_may_leave_only_its_rounding_error():
    expected = {"sum": np.zeros(1)}
    peaks = {"sum": np.full(1, 1e35)}
    check_statistics({"sum": np.full(1, 2.0**65)}, expected, "the state", peaks=peaks)
    with pytest.raises(Failed):
        check_statistics({"sum": np.full(1, 1e23)}, expected, "the state", peaks=peaks)
