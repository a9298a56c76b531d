"""Each script violates the expected invariant with its bug planted, and no invariant without it."""

import pytest

from scenarios.sim.invariants import NAMES
from scenarios.sim.simulator import Simulation
from scenarios.soak import format_violation
from tests.scenarios.planted import scripts, secagg_bugs
from tests.scenarios.planted.bugs import BUGS

SEED = 0
SCRIPTS = list(dict.fromkeys(bug.script for bug in BUGS))


class Hunt(Simulation):
    """A simulation that stops when the given invariant is violated."""

    def __init__(self, world, invariant):
        super().__init__(world, SEED)
        self._invariant = invariant

    def _is_over(self):
        return self._invariant in self.invariants._violations


@pytest.mark.filterwarnings("ignore::RuntimeWarning")  # One bug divides by zero.
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.plant.__name__)
@pytest.mark.slow
def test_a_planted_bug_is_found(bug, monkeypatch):
    bug.plant(monkeypatch)
    outcome = Hunt(bug.script(), bug.invariant).run()
    found = {violation.name: violation for violation in outcome.violations}
    assert bug.invariant in found, bug.says
    text = format_violation(found[bug.invariant])
    assert f"replay: python -m scenarios.soak {SEED}" in text
    assert 1 < len(text.splitlines()) <= 52


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
@pytest.mark.slow
def test_script_passes_without_its_bug(script):
    outcome = Simulation(script(), SEED).run()
    assert outcome.violations == ()
    expected = {bug.invariant for bug in BUGS if bug.script is script}
    assert expected <= outcome.verdicts.keys(), "The run was too short to check an invariant."


def test_every_invariant_has_a_bug_that_breaks_it():
    assert {bug.invariant for bug in BUGS} == set(NAMES)


@pytest.mark.slow
def test_check_words_reject_masks_that_do_not_cancel(monkeypatch):
    secagg_bugs.offset_masks(monkeypatch)
    outcome = Hunt(scripts.secure_sum(), "summed").run()
    assert outcome.verdicts["summed"] == "holds"
