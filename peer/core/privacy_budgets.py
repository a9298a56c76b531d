"""The differential privacy budget of each local dataset, shared by all tasks and studies.

A budget has the id that the dataset registry gives it, so it survives changes of the file and the
erasure of a task. A charge must be durable before the noisy sum that it pays for leaves the device,
and is never refunded. Reservations are not stored: they only keep a computation from starting that
could not be finished.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Final, TypedDict

from ..privacy.accounting import DELTA, epsilon_to_rho, rho_to_epsilon
from .persisted_records import Saved, StoreValue

NAMESPACE: Final = "budgets"
ALIAS_NAMESPACE: Final = "budget-aliases"

DEFAULT_CAP: Final = 10.0
"""The total epsilon that a dataset may spend until its owner sets another cap."""

ROUNDING: Final = 1e-12
"""The relative tolerance for a sum of charges that should equal its limit."""


class BudgetExceeded(Exception):
    """Raised when a computation would exceed a differential privacy budget. `next` is the CLI
    command that raises the limit.
    """

    def __init__(self, sentence: str, next: str) -> None:
        super().__init__(sentence)
        self.next = next


@dataclass(slots=True)
class _Budget:
    cap: float = DEFAULT_CAP
    label: str = ""
    has_exact_release: bool = False
    charges: dict[str, tuple[str, float]] = field(default_factory=dict)
    """The name and the total rho of each task or study, by its hexadecimal id."""

    @property
    def spent(self) -> float:
        return math.fsum(rho for _, rho in self.charges.values())

    def absorb(self, other: _Budget) -> None:
        """Add the spending of another budget for the same rows, and keep the lower cap."""
        self.cap = min(self.cap, other.cap)
        self.has_exact_release = self.has_exact_release or other.has_exact_release
        for holder, (name, rho) in other.charges.items():
            _, earlier = self.charges.get(holder, (name, 0.0))
            self.charges[holder] = name, earlier + rho


class BudgetFields(TypedDict):
    """A dataset's budget in terms of epsilon, as JSON values."""

    dataset: str
    label: str
    cap: float
    delta: float
    spent: float
    left: float
    has_exact_release: bool
    charges: list[dict[str, str | float]]


class PrivacyBudgets:
    """Tracks each dataset's differential privacy spending (zCDP rho) against the epsilon limit that
    its owner has set.

    In all methods, `holder` is the id of the task or study that spends the budget.
    """

    def __init__(self, saved: Saved) -> None:
        self._budgets = {
            dataset: _Budget(**json.loads(value))
            for dataset, value in saved.values.get(NAMESPACE, {}).items()
        }
        self._reserved: dict[bytes, tuple[str, float]] = {}
        self._aliases = {
            dataset: value.decode()
            for dataset, value in saved.values.get(ALIAS_NAMESPACE, {}).items()
        }
        """The budget into which each merged budget went. Tasks and studies may still refer to the
        merged one.
        """

    def resolve(self, dataset: str) -> str:
        """Return the id of the budget that the id `dataset` stands for."""
        return self._aliases.get(dataset, dataset)

    def has_record(self, dataset: str) -> bool:
        """Return True if a cap, a charge or an exact release is stored under this very id."""
        return dataset in self._budgets

    def list_charged(self, holder: bytes, label: str) -> list[str]:
        """Return the ids of the budgets with the file name `label` that the task or study `holder`
        has spent from.
        """
        return [
            key
            for key, budget in self._budgets.items()
            if budget.label == label and holder.hex() in budget.charges
        ]

    def merge(self, aliases: Mapping[str, str]) -> tuple[StoreValue, ...]:
        """Merge each budget into the one that `aliases` maps it to, and return the records to
        persist in one transaction.

        The spending is added and the lower cap is kept. A repeated merge changes nothing.
        """
        records: dict[tuple[str, str], StoreValue] = {}
        for first, second in aliases.items():
            merged = self.resolve(first)
            kept = self.resolve(second)
            if merged == kept:
                continue
            earlier = [key for key, target in self._aliases.items() if target == merged]
            for key in [merged, *earlier]:
                self._aliases[key] = kept
                records[ALIAS_NAMESPACE, key] = StoreValue(ALIAS_NAMESPACE, key, kept.encode())
            if merged not in self._budgets:
                continue
            budget = self._budgets.pop(merged)
            if kept in self._budgets:
                self._budgets[kept].absorb(budget)
            else:
                self._budgets[kept] = budget
            records[NAMESPACE, merged] = StoreValue(NAMESPACE, merged, None)
            records[NAMESPACE, kept] = self._encode(kept)
        return tuple(records.values())

    def check(self, dataset: str, holder: bytes, rho: float) -> None:
        """Raise BudgetExceeded if a privacy cost of `rho` (zCDP) exceeds the dataset's remaining
        budget.

        Amounts reserved by tasks or studies other than `holder` count as spent.
        """
        assert rho >= 0.0
        dataset = self.resolve(dataset)
        budget = self._budgets.get(dataset, _Budget())
        reserved = sum(
            amount
            for other, (key, amount) in self._reserved.items()
            if self.resolve(key) == dataset and other != holder
        )
        if (total := budget.spent + reserved + rho) > epsilon_to_rho(budget.cap) * (1 + ROUNDING):
            needed = math.ceil(rho_to_epsilon(total) * 10) / 10
            raise BudgetExceeded(
                f"This would bring the privacy loss of {budget.label or 'the dataset'} to epsilon {needed:g}; its cap is {budget.cap:g}.",
                f"chinwag budget {dataset} --cap {needed:g}",
            )

    def reserve(self, dataset: str, holder: bytes, rho: float) -> None:
        """Reserve `rho` (zCDP) of a dataset's privacy budget for the task or study `holder`,
        replacing its earlier reservation.

        Raises BudgetExceeded if too little remains.
        """
        self.check(dataset, holder, rho)
        self._reserved[holder] = dataset, rho

    def release(self, holder: bytes) -> None:
        """Release the privacy budget that the task or study `holder` reserved but did not spend."""
        self._reserved.pop(holder, None)

    def charge(
        self, dataset: str, holder: bytes, name: str, rho: float, label: str = ""
    ) -> StoreValue:
        """Deduct `rho` (zCDP) from a dataset's privacy budget, and return the record to persist
        before the noisy data is sent.

        `holder` and `name` identify the task or study that spends it, and `label` is the dataset's
        display name. If too little remains, BudgetExceeded is raised and nothing is spent.
        """
        self.check(dataset, holder, rho)
        charges = self._open(dataset, label).charges
        charges[holder.hex()] = name, charges.get(holder.hex(), (name, 0.0))[1] + rho
        if holder in self._reserved:
            self._reserved[holder] = dataset, max(self._reserved[holder][1] - rho, 0.0)
        return self._encode(dataset)

    def get_cap(self, dataset: str) -> float:
        """Return the total epsilon that a dataset may spend."""
        return self._budgets.get(self.resolve(dataset), _Budget()).cap

    def get_spent(self, holder: bytes) -> float:
        """Return the privacy cost (zCDP rho) that the task or study `holder` has incurred across
        all datasets.
        """
        return sum(
            budget.charges.get(holder.hex(), ("", 0.0))[1] for budget in self._budgets.values()
        )

    def mark_exact(self, dataset: str, label: str = "") -> tuple[StoreValue, ...]:
        """Flag that a dataset's statistics were also shared without differential privacy noise, and
        return the records to persist.
        """
        budget = self._open(dataset, label)
        was_marked, budget.has_exact_release = budget.has_exact_release, True
        return () if was_marked else (self._encode(dataset),)

    def set_cap(self, dataset: str, epsilon: float, label: str = "") -> StoreValue:
        """Set the total epsilon that a dataset may spend, and return the record to persist."""
        self._open(dataset, label).cap = epsilon
        return self._encode(dataset)

    def describe(self) -> list[BudgetFields]:
        """Return all budgets in terms of epsilon as JSON values. `left` is the largest epsilon that
        one more task or study may have.
        """
        return [
            {
                "dataset": dataset,
                "label": budget.label,
                "cap": budget.cap,
                "delta": DELTA,
                "spent": round(rho_to_epsilon(budget.spent), 4),
                "left": round(rho_to_epsilon(epsilon_to_rho(budget.cap) - budget.spent), 4),
                "has_exact_release": budget.has_exact_release,
                "charges": [
                    {"name": name, "epsilon": round(rho_to_epsilon(rho), 4)}
                    for name, rho in budget.charges.values()
                ],
            }
            for dataset, budget in self._budgets.items()
        ]

    def _open(self, dataset: str, label: str) -> _Budget:
        budget = self._budgets.setdefault(self.resolve(dataset), _Budget())
        budget.label = label or budget.label
        return budget

    def _encode(self, dataset: str) -> StoreValue:
        dataset = self.resolve(dataset)
        return StoreValue(NAMESPACE, dataset, json.dumps(asdict(self._budgets[dataset])).encode())
