"""The request that revises a task, and the construction of the revised task definition."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Literal

import msgspec

from protocol.cards.open_revisions import find_gossip_obstacle, make_open
from protocol.cards.task_drafts import replace_task
from protocol.cards.task_revisions import extend_task, list_categories, list_extra_classes
from protocol.cards.tasks import Settings, Task
from protocol.model_registry import KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import may_store_statistics
from protocol.wire import OutOfBounds

from ..local_api.request_model import RequestModel
from .options import DraftError, TaskOptions, UpdatePolicy
from .rules import apply_rules
from .task_request import DEFAULT_UPDATES


class Revision(RequestModel, frozen=True):
    """A request to change a task definition. Omitted fields are unchanged, and with `is_preview`
    nothing is published.

    `drop` names input columns to remove. `classes` and `categories` are added to the existing ones.
    `privacy` continues a secure task by gossip ("open"), or withdraws that proposal ("sums").
    `auto_tune` switches the automatic tuning of a neural network on or off. `has_gaps` allows
    missing values in every column.
    """

    about: str | None = None
    model: str | None = None
    alpha: float | None = None
    drop: tuple[str, ...] = ()
    classes: tuple[str, ...] = ()
    categories: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    min_rows: int | None = None
    min_peers: int | None = None
    updates: UpdatePolicy | None = None
    ends: int | None = None
    is_validated: bool | None = None
    is_preview: bool = False
    privacy: Literal["open", "sums"] | None = None
    auto_tune: bool | None = None
    has_gaps: bool = False

    def apply(
        self,
        task: Task,
        participants: tuple[bytes, ...],
        now: int,
        *,
        stores_statistics: bool = True,
        may_repeat: bool = False,
    ) -> Task:
        """Return the task definition with the requested changes. Raises WireError if the result is
        invalid or unchanged.

        `participants` holds the ids of the devices that the revised task should wait for before
        training starts. `stores_statistics` is false if there are too many for that. To return
        to secure aggregation, pass the last secure revision as `task`. `may_repeat` allows an
        unchanged task, which gives private training a new budget.
        """
        self._check(task, now)
        self._check_rules(task)
        extended = extend_task(task, self.classes, self.categories)
        if self.privacy == "open" and task.has_private_sums:
            extended = make_open(extended, stores_statistics=stores_statistics)
        local_columns = tuple(name for name in task.local_columns or () if name not in self.drop)
        changes: dict[str, Any] = {
            "local_columns": local_columns or None,
            "columns": tuple(
                column for column in extended.columns if column.origin not in self.drop
            ),
            "thresholds": replace(extended.thresholds, **self._select("min_rows", "min_peers")),
        }
        if self.has_gaps:
            # A one-hot column is never missing, because blanks form a category of their own.
            changes["columns"] = tuple(
                replace(column, is_gappy=not column.texts) for column in changes["columns"]
            )
            changes["optional_columns"] = task.optional_columns or None  # See `Task.refuses_gaps`.
        if self.model is not None and self.model != task.model:
            changes["alpha"] = KINDS[self.model].alpha
            if not may_store_statistics(
                self.model, task.protocol, has_submodels=task.has_submodels
            ):
                changes["stores_statistics"] = None
            changes["settings"] = self._choose_settings(task)
        if self.auto_tune is not None:
            settings = changes.get("settings", task.settings) or Settings()
            settings = replace(settings, auto_tune=self.auto_tune or None)
            changes["settings"] = None if settings == Settings() else settings
        if extended.lacks_update_policy:
            # Only a task without a policy needs ranges and a row limit.
            changes["updates"] = DEFAULT_UPDATES
            changes["wait_for_absent"] = DEFAULT_WAIT_FOR_ABSENT_S
            changes["columns"] = tuple(
                replace(column, low=None, high=None) for column in changes["columns"]
            )
            changes["target"] = replace(extended.target, low=None, high=None)
            changes["thresholds"] = replace(
                changes["thresholds"], min_peers=self.min_peers or task.quorum, max_rows=None
            )
            changes["is_extensible"] = True
        changes |= self._select("about", "model", "alpha", "updates", "ends")
        if self.is_validated is not None:
            changes["is_validated"] = self.is_validated or None
        revised = replace_task(extended, **changes)
        is_unchanged = revised == task and self.privacy != "sums" and not may_repeat
        if is_unchanged and (self.min_peers is None or task.expected is None):
            raise OutOfBounds("nothing would change")
        expected = participants if revised.uses_ledger and self.min_peers is None else None
        return replace(
            revised,
            created=max(now, task.created + 1),
            expected=expected,
            amends=None,
            cluster=None,
        )

    def _choose_settings(self, task: Task) -> Settings | None:
        """Return the hyperparameters that a new task would get for the requested model."""
        assert self.model is not None
        kind = KINDS[self.model]
        if task.epsilon is not None:
            return None
        if kind.is_boosted:
            return Settings(auto_bins=True, refine_tails=True)
        if "auto_tune" in kind.settings and self.alpha in (None, kind.alpha):
            return Settings(auto_tune=True)
        return None

    def _check_rules(self, task: Task) -> None:
        """Raise OutOfBounds if a change does not go with the task's other options, or would have no
        effect because of them.
        """
        options = replace(
            TaskOptions.from_task(task), **self._select("model", "updates", "min_rows", "privacy")
        )
        options = replace(options, settings=self._select("auto_tune"))
        try:
            problems = apply_rules(options).warnings
        except DraftError as error:
            problems = (str(error),)
        if problems:
            raise OutOfBounds(problems[0][0].lower() + problems[0][1:].removesuffix("."))

    def _check(self, task: Task, now: int) -> None:
        if self.privacy == "open" and (obstacle := find_gossip_obstacle(task)):
            raise OutOfBounds(obstacle)
        names = {*(column.origin for column in task.columns), *(task.local_columns or ())}
        if unknown := set(self.drop) - names:
            raise OutOfBounds(f"it has no column {min(unknown)[:128]!r}")
        if (
            unknown := self.categories.keys()
            - list_categories(task).keys()
            - list_extra_classes(task).keys()
        ):
            raise OutOfBounds(f"it has no categorical column {min(unknown)[:128]!r}")
        if (self.ends or task.ends or now + 1) <= now:
            raise OutOfBounds("it would be over before it begins")

    def _select(self, *names: str) -> dict[str, Any]:
        return {name: getattr(self, name) for name in names if getattr(self, name) is not None}
