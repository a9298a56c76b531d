"""Forecast of a differentially private task's error and privacy cost, shown to the user before they
accept the task.
"""

from __future__ import annotations

import msgspec

from protocol.cards.tasks import Task

from ...core.privacy_budgets import DEFAULT_CAP, BudgetExceeded, PrivacyBudgets
from ...privacy.accounting import DELTA, epsilon_to_rho
from ...schemas.responses import ResponseModel
from ...schemas.responses.budgets import Budget


class NoiseForecast(ResponseModel, frozen=True):
    """The expected error from a task's differential privacy noise, and the privacy budget of the
    local dataset.

    `shortfall` is an error message if the task needs more budget than remains.
    """

    errors: list[str]
    budget: Budget
    shortfall: str | None


def forecast_noise(
    task: Task, budgets: PrivacyBudgets, *, dataset: str, label: str, n_rows: int, holdout: float
) -> NoiseForecast:
    """Estimate a task's error from differential privacy noise, and check whether the local privacy
    budget covers the task.

    The estimate assumes that every device has as many rows as this one. `dataset` is the id of the
    local file's budget, and `holdout` is the fraction of its `n_rows` rows set aside for testing.
    """
    from ...learning.differential_privacy.error_forecast import (
        describe_expected_error,
        describe_row_shortage,
    )

    assert task.epsilon is not None
    rows = round(n_rows * (1 - holdout))
    unused = Budget(
        dataset=dataset,
        label=label,
        cap=DEFAULT_CAP,
        delta=DELTA,
        spent=0.0,
        left=DEFAULT_CAP,
        has_exact_release=False,
        charges=[],
    )
    known = msgspec.convert(budgets.describe(), list[Budget])
    budget = next((each for each in known if each.dataset == dataset), unused)
    shortfall = None
    try:
        budgets.check(dataset, b"", epsilon_to_rho(task.epsilon))
    except BudgetExceeded as error:
        shortfall = str(error)
    errors = describe_expected_error(task, rows) if rows else []
    if rows and (shortage := describe_row_shortage(task, rows)):
        errors.insert(0, shortage)
    return NoiseForecast(errors=errors, budget=budget, shortfall=shortfall)
