"""An interruption of private training costs neither the model nor more than the task's epsilon."""

from contextlib import suppress
from random import Random

import numpy as np
import pytest

from peer.core.privacy_budgets import PrivacyBudgets
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import StepFailed
from peer.learning.secagg.resumption import TOTALS, join_totals
from peer.learning.secagg.training import run_training_job
from peer.learning.secagg.training_plan import TrainingPlan
from peer.privacy.accounting import epsilon_to_rho
from peer.privacy.mechanism import GaussianMechanism
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Settings
from scenarios.upkeep.secagg_test_network import Consortium
from tests.peer.learning.test_private_training import make_problem

pytestmark = pytest.mark.slow

EPSILON = 8.0
MAX_RHO = epsilon_to_rho(EPSILON) * (1 + 1e-9)

N_SUMS = 44
"""The sums of a gradient-trained model: the budget, the ranges, two for the scales, 40 steps."""


def train(task, rows, spent=0.0):
    """Return the totals and the costs of one attempt on a single device."""
    algorithm = run_training_job(task, rows, TrainingPlan(CohortInfo(1, 0), b"", spent), {})
    totals = [next(algorithm).values]
    costs = [0.0]
    random = Random(0)
    with suppress(StopIteration, StepFailed):
        while True:
            step = algorithm.send(totals[-1])
            totals.append(
                GaussianMechanism(step.rho, 1, 0).add_noise(step.values, random.randbytes)
            )
            costs.append(step.rho)
    return totals, costs


def finish(task, rows, totals):
    plan = TrainingPlan(CohortInfo(1, 0), b"", 0.0, is_interrupted=True)
    with pytest.raises(StopIteration) as stop:  # No further sum is requested.
        next(run_training_job(task, rows, plan, {TOTALS: join_totals(totals)}))
    return stop.value.value


@pytest.mark.parametrize("model", ["logistic", "boosted-classifier"])
def test_every_step_leaves_a_restart_or_a_model_that_depends_only_on_paid_totals(model):
    task, rows = make_problem(model, n_rows=300, epsilon=EPSILON)
    if model.startswith("boosted"):
        task = replace_task(task, settings=Settings(size=30, depth=2))
    totals, costs = train(task, rows)
    n_salvaged = 0
    for step in range(len(totals)):
        spent = sum(costs[: step + 1])
        restart_cost = sum(train(task, rows, spent)[1])
        assert spent + restart_cost <= MAX_RHO
        if not restart_cost:
            without_rows = finish(task, rows.take(np.arange(0)), totals[:step])
            np.testing.assert_equal(finish(task, rows, totals[:step]), without_rows)
            n_salvaged += 1
    assert n_salvaged > 0


def check_interruptions(monkeypatch, steps):
    """Switch a device off at the given sums of successive attempts, and return a's status."""
    released = []
    add_noise = GaussianMechanism.add_noise

    def record_release(mechanism, *arguments):
        released.append(mechanism.rho)
        return add_noise(mechanism, *arguments)

    monkeypatch.setattr(GaussianMechanism, "add_noise", record_release)
    # A private task has no minimum of rows.
    monkeypatch.setattr("scenarios.upkeep.secagg_test_network.MIN_ROWS", 1)
    world = Consortium(3)
    a, b, c = world.devices
    for device in world.devices:
        world.edit(device, add=200)
    task = world.create_task(world.devices, model="linear-sgd", epsilon=EPSILON)
    participation = a.node.participations[task]
    for n_sums in np.cumsum(steps):
        world.queue.run(world.queue.now + 60, lambda n=n_sums: participation.exchanges >= n)
        c.power_off(is_silent=False)
        world.run(1)
        world.wake(c)
    world.run(40)
    spent = [PrivacyBudgets(device.disk).get_spent(task) for device in world.devices]
    assert max(spent) <= MAX_RHO
    assert sum(spent) == pytest.approx(sum(released))
    assert a.get_status(task)["peers"] == b.get_status(task)["peers"] == 3
    return a.get_status(task)


@pytest.mark.parametrize(("steps", "is_unfinished"), [([8], False), ([38], True), ([25, 6], True)])
def test_unfinished_model_is_served_only_if_no_attempt_finishes(monkeypatch, steps, is_unfinished):
    coverage = check_interruptions(monkeypatch, steps)["coverage"]
    assert coverage["is_unfinished"] == is_unfinished
    assert not is_unfinished or any(f"after {steps[0] + k} " in coverage["summary"] for k in (0, 1))


@pytest.mark.parametrize("step", range(1, N_SUMS))
def test_accountant_charges_every_release_whichever_sum_is_interrupted(monkeypatch, step):
    assert check_interruptions(monkeypatch, [step])["contributors"] == ["a", "b", "c"]
