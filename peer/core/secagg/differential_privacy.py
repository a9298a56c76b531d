"""Budget checks and noise for the steps of differentially private tasks (SPEC 16)."""

from __future__ import annotations

from dataclasses import replace

from protocol.model_registry import KINDS
from protocol.secagg.input_collection import DECISIVE_ROUND_TIMEOUT_S, NOISY_ROUND_TIMEOUT_S

from ...learning.secagg.multi_step_algorithm import Step
from ...privacy.accounting import BUDGET_USED_UP, MIN_PERCENT_LEFT, epsilon_to_rho
from ...privacy.mechanism import GaussianMechanism
from ...privacy.sampler import RandomBytes
from ...status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..events import TaskId
from ..persisted_records import StoreValue
from ..privacy_budgets import BudgetExceeded, PrivacyBudgets
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from .statistics import SecureStatistics
from .trainer_jobs import Failed
from .training_run import TaskRun


class NoisyTasks:
    """Adds differential privacy noise to this device's aggregation inputs, and charges the cost to
    the dataset's privacy budget.
    """

    def __init__(self, budgets: PrivacyBudgets, random_bytes: RandomBytes) -> None:
        self._budgets, self._random_bytes = budgets, random_bytes
        self.failures: dict[TaskId, str] = {}
        """The reason why each task's training failed. It is not retried automatically, because
        every attempt costs budget.
        """
        self.furthest_runs: dict[TaskId, TaskRun] = {}
        """The interrupted attempt of each task that has completed the most steps. Its totals are
        paid for, so the model that they yield costs no further budget.
        """

    def record_interruption(self, task: TaskId, run: TaskRun) -> None:
        """Keep an interrupted attempt, unless an earlier one got further."""
        if len(run.transcript) >= len(self.furthest_runs.get(task, run).transcript):
            self.furthest_runs[task] = run

    def choose_timeout(self, participation: Participation, run: TaskRun) -> float:
        """Return the seconds for which a run's current sum, once charged, waits for its members."""
        is_spent = self._get_remaining(participation) < _compute_restart_cost(participation)
        if is_spent and run.has_total and KINDS[participation.task.model].is_one_sum:
            return DECISIVE_ROUND_TIMEOUT_S
        return NOISY_ROUND_TIMEOUT_S

    def find_block(self, participation: Participation, *, is_idle: bool = False) -> Wait | None:
        """Return the wait of a differentially private task that lacks budget or has failed, or else
        None.

        If the task `is_idle`, with neither a session nor a finished model, it has also failed once
        its stored charges rule out another attempt. Only the status uses that, because the other
        members learn of those charges in a further session.
        """
        task = participation.task
        dataset = participation.rows.origin
        if (
            task.epsilon is None
            or dataset is None
            or participation.decision != OwnerDecision.ACCEPTED
        ):
            return None

        reason = self.failures.get(participation.task_id)
        if is_idle and self._get_remaining(participation) < _compute_restart_cost(participation):
            reason = reason or BUDGET_USED_UP
        if reason is not None:
            return Wait(
                WaitCause.NOISY_RUN_FAILED,
                action=Remedy(RemedyKind.TRAIN_AGAIN),
                detail=reason,
                is_kept=participation.statistics.is_shared,
            )
        try:
            if (remaining := self._get_remaining(participation)) > 1e-9:
                self._budgets.check(dataset, participation.task_id, remaining)
        except BudgetExceeded as error:
            return Wait(
                WaitCause.BUDGET,
                action=Remedy(RemedyKind.RAISE_BUDGET, argument=error.next),
                detail=str(error),
            )
        return None

    def add_noise(
        self, participation: Participation, run: TaskRun, step: Step
    ) -> tuple[Step | Failed, tuple[StoreValue, ...]]:
        """Add Gaussian noise to a training step's input, and return it with the budget charge to
        persist before sending.

        Return a failure and no charge if the budget does not cover the step.
        """
        task = participation.task
        opened = participation.rows.opened
        assert opened is not None
        assert opened.origin is not None
        remaining = max(self._get_remaining(participation), 0.0)
        if step.rho is None and run.has_total:
            # Only the first sum, which compares the members' spending, is independent of the rows.
            return Failed("a step has no privacy cost"), ()
        if (step.rho or 0.0) > remaining * (1 + 1e-9):
            return Failed("the task's privacy budget is used up"), ()
        try:
            if step.rho is None:
                # Without a reservation, a study could exhaust the cap halfway through training and
                # waste what the task has spent.
                self._budgets.reserve(opened.origin, participation.task_id, remaining)
                return step, ()
            mechanism = GaussianMechanism(step.rho, len(run.cohort.members), task.colluders)
            charge = self._budgets.charge(
                opened.origin,
                participation.task_id,
                task.name,
                step.rho,
                opened.origin_label or "",
            )
        except (BudgetExceeded, ValueError) as error:
            return Failed(str(error)), ()
        return replace(step, values=mechanism.add_noise(step.values, self._random_bytes)), (charge,)

    def _get_remaining(self, participation: Participation) -> float:
        """Return the task's unspent privacy budget as a zCDP rho."""
        return epsilon_to_rho(participation.task.epsilon) - self._budgets.get_spent(
            participation.task_id
        )


def lacks_finished_model(participation: Participation) -> bool:
    """Return True if a secure task has no joint model, or only that of an interrupted run."""
    part = participation.statistics
    return isinstance(part, SecureStatistics) and (part.is_unfinished or not part.is_shared)


def _compute_restart_cost(participation: Participation) -> float:
    """Return the smallest budget (zCDP rho) with which a task's training starts again."""
    return epsilon_to_rho(participation.task.epsilon) * MIN_PERCENT_LEFT / 100
