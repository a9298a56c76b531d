"""The choice of rows for a task or study: the current ones, earlier ones while a few new rows wait, or none (SPEC 10.6)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from protocol.release_rule.plans import Terms

from .ledger import Dataset, ScopeRecord


@dataclass(frozen=True, slots=True)
class RowChoice:
    """The outcome of comparing a scope's current rows with its dataset's releases.

    Attributes
    ----------
    view
        The rows that the device would contribute without a new version, or None if it must sit out.
    waiting_rows
        The number of added rows that wait for more. Nobody is asked about them.
    change
        The `RowCounts` that approving the current rows would expose, if they need an approval.
    is_local
        True if the per-site rule made the choice, rather than the rule for batched updates.
    """

    view: str | None
    waiting_rows: int = 0
    change: Mapping[str, int] | None = None
    is_local: bool = False

    @property
    def asks_owner(self) -> bool:
        """True if the per-site rule holds back the current rows until the owner approves them."""
        return self.is_local and self.change is not None and not self.waiting_rows


def choose_rows(terms: Terms, dataset: Dataset, record: ScopeRecord, view: str, report: Mapping[str, Any]) -> RowChoice:
    """Interpret the `report` of the comparison of the rows `view`."""
    if dataset.policy == "per-site" and "site" in report:
        site = report["site"]
        is_approved = record.correctable_view == view or (record.waiver_since is not None and not record.is_eager)
        if is_approved or site["view"] == view:
            return RowChoice(view, is_local=True)
        return RowChoice(site["view"], site["waiting_rows"], site["change"], is_local=True)
    offered = [key for name in ("unchanged", "copies", "correctable") for key in report.get(name, ()) if key in dataset.versions]
    if dataset.record.stage == "waived" or not offered:
        return RowChoice(view)
    newest = max(offered, key=lambda key: dataset.versions[key].number)
    change = report["correctable"].get(newest)
    added = report["appended"].get(newest, 0)
    if not added or not terms.is_batched or record.correctable_view == view or record.waiver_since is not None:
        return RowChoice(view, change=change)
    if added < terms.min_rows and not report["is_fresh"]:
        return RowChoice(report["copies"][newest], added, change)
    # A task lets even a full batch wait for the other devices' batches. An analyst who refreshes a study wants those rows now.
    return RowChoice(view, added if terms.noun == "task" and not terms.sums_subsets else 0, change)
