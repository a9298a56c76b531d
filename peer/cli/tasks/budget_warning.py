"""The warning, before an owner consents, that a task exceeds the remaining privacy budget."""

from pathlib import Path

from ...core.privacy_budgets import BudgetExceeded, PrivacyBudgets
from ...home.store import read_saved
from ...learning.errors import DataError
from ...privacy.accounting import epsilon_to_rho
from ...worker.dataset_registration import predict_budget


def warn_of_budget(home: Path, source: str, epsilon: float, task: bytes = b"") -> list[str]:
    """Return a warning if the budget of a data source does not cover the rest of a task.

    `task` is the id of a task that exists already, and may have spent a part of its `epsilon`.
    """
    budgets = PrivacyBudgets(read_saved(home))
    unspent = max(epsilon_to_rho(epsilon) - budgets.get_spent(task), 0.0)
    try:
        budgets.check(predict_budget(str(home), source), task, unspent)
    except DataError:
        pass  # Accepting the task reports the problem, together with its remedy.
    except BudgetExceeded as error:
        return [
            f"The task exceeds the remaining privacy budget, so this device will not train. {error} "
            f"To raise the cap, run: {error.next}"
        ]
    return []
