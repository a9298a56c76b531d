"""The response schemas of a differential privacy budget."""

from __future__ import annotations

from ...local_api.response_model import ResponseModel


class BudgetCharge(ResponseModel, frozen=True):
    """The differential privacy loss (epsilon) that one task or study has incurred on a dataset."""

    name: str
    epsilon: float


class Budget(ResponseModel, frozen=True):
    """A dataset's differential privacy budget: the epsilon allowed, spent and remaining.

    `has_exact_release` is true if the dataset is also used without noise, which the budget does not
    cover.
    """

    dataset: str
    label: str
    cap: float
    delta: float
    spent: float
    left: float
    has_exact_release: bool
    charges: list[BudgetCharge]
