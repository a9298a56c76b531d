"""An owner in `approval_histories.py`. The production code reads and compares the dataset, words
the forms, and checks and records each release.
"""

from __future__ import annotations

import re
from random import Random
from typing import Final, NamedTuple
from unittest.mock import patch

import msgspec

from peer.consent.approval_forms import ApprovalRequest, build_approval_form
from peer.core.release_rule.checked_release import check_and_record
from peer.core.release_rule.exposure_text import (
    count_exposed_rows,
    count_smallest_group,
    describe_correction,
)
from peer.core.release_rule.ledger import DatasetTable
from peer.core.release_rule.scope_state import ComparisonKey, ScopeState
from peer.worker.release_rule import history_checkpoints
from peer.worker.release_rule.jobs import compare_rows
from protocol.membership.identity import PeerId
from protocol.release_rule.plans import Permit, Terms
from protocol.release_rule.statements import Stage, Status
from protocol.release_rule.waivers import WaiverGraph

from ..peer.worker.job_builders import build_comparison
from .edited_datasets import LABELS, MIN_ROWS, CsvTable, MemoryTable, Values
from .total_observer import SummedRow, Total

FIRST_ROWS: Final = 4 * MIN_ROWS


class Scope(NamedTuple):
    """A task or study, and the fraction of the rows that it holds out."""

    terms: Terms
    holdout: float


class Standing(NamedTuple):
    """Whether an owner has rows that need no approval, and whether an approval waits."""

    has_rows: bool
    is_approved: bool


class Owner:
    """A device with one dataset and the production ledger."""

    def __init__(
        self,
        number: int,
        source: MemoryTable | CsvTable,
        random: Random,
        *,
        is_per_site: bool,
    ) -> None:
        self.number = number
        self.peer = PeerId(bytes([number + 1]) * 32)
        self.is_asleep = False
        self.states: dict[bytes, ScopeState] = {}
        self._random = random
        self._datasets = DatasetTable({})
        self.dataset = self._datasets.get(bytes(32))
        if is_per_site:
            self.dataset.record.stage = Stage.WAIVED
            self.dataset.record.is_per_site = True
        self._source = source
        self._revisions: list[dict[int, str]] = [{}]
        self._opened: dict[bytes, int] = {}
        self._loaded: dict[bytes, Values] = {}
        self._successors: dict[bytes, bytes] = {}
        self._n_drawn = 0
        self.add_rows(FIRST_ROWS)

    # Edits

    def add_rows(self, count: int, label: str | None = None) -> None:
        labels = dict(self._revisions[-1])
        classes = [label] if label else self._draw_classes()
        for _ in range(count):
            self._n_drawn += 1
            labels[self._n_drawn] = self._random.choice(classes)
        self.write(labels)

    def delete_rows(self, count: int) -> None:
        labels = dict(self._revisions[-1])
        if len(labels) - count >= 3 * MIN_ROWS:
            for number in self._choose_rows(count):
                del labels[number]
            self.write(labels)

    def relabel_rows(self, count: int) -> None:
        labels = dict(self._revisions[-1])
        for number in self._choose_rows(count):
            labels[number] = self._random.choice(
                [each for each in LABELS if each != labels[number]]
            )
        self.write(labels)

    def undo_edits(self) -> None:
        """Restore one of the last few revisions of the dataset."""
        self.write(self._random.choice(self._revisions[1:][-4:]))

    def _draw_classes(self) -> list[str]:
        """Return the classes of new rows. With all classes, most forms would name one row."""
        if not self._n_drawn:
            return list(LABELS)
        return self._random.sample(self._source.classes, self._random.choice((1, 1, 2, 3)))

    def _choose_rows(self, count: int) -> list[int]:
        """Return any rows, some of the newest ones, or a run of consecutive ones."""
        numbers = list(self._revisions[-1])
        match self._random.choice(("any", "newest", "newest", "run")):
            case "any":
                return self._random.sample(numbers, count)
            case "newest":
                return self._random.sample(numbers[-count - 2 :], count)
        start = self._random.randint(0, len(numbers) - count)
        return numbers[start : start + count]

    def write(self, labels: dict[int, str]) -> None:
        self._revisions.append(labels)
        self._source.write(labels)

    def sleep(self) -> None:
        """Go offline, and lose the history that the trainer holds in memory."""
        self.is_asleep = True
        with patch.object(history_checkpoints, "LARGE_HISTORY_ROWS", 0):
            history_checkpoints.unload_large_histories(self._source.store)

    # Releases

    def join(self, scope: Scope) -> None:
        key = scope.terms.scope
        if key not in self.states:
            self._datasets.merge([self.dataset.id, key])
            self.states[key] = ScopeState(self.peer, scope.terms, self._datasets)
        self.states[key].status = Status.READY

    def revise(self, old: Scope, new: Scope, label: str) -> None:
        """Replace a task with a revision that adds the class `label`."""
        self._source.classes += (label,)
        self.join(new)
        self.states[new.terms.scope].status = self.states.pop(old.terms.scope).status
        earlier = [key for key, newest in self._successors.items() if newest == old.terms.scope]
        self._successors |= dict.fromkeys([*earlier, old.terms.scope], new.terms.scope)

    def replace_model(self, old: Scope, new: Scope, *, accepts: bool) -> None:
        """Replace a task with a revision that has another model, and needs consent again."""
        self.join(new)
        del self.states[old.terms.scope]
        if not accepts:
            self.states[new.terms.scope].status = Status.LEFT

    def reveal(self, scope: Scope) -> Total:
        """Return the current training rows, whose sums an open task shows to every member."""
        values, _ = self._source.open(scope.terms.scope, scope.holdout)
        return frozenset(SummedRow(self.number, tuple(row)) for row in values.tolist())

    def find_standing(self, scope: Scope) -> Standing:
        state = self.compare(scope)
        comparison = state.comparison
        has_rows = bool(comparison.unchanged or comparison.copies)
        if comparison.site is not None:
            has_rows = comparison.site.view is not None
        is_approved = state.record.approves_correction(state.view) and not state.is_current
        return Standing(has_rows, is_approved)

    def compare(self, scope: Scope) -> ScopeState:
        """Read the dataset if it has changed, and compare its rows with the earlier releases."""
        key = scope.terms.scope
        state = self.states[key]
        if self._opened.get(key) != len(self._revisions):
            self._opened[key] = len(self._revisions)
            self._loaded[key], state.view = self._source.open(key, scope.holdout)
        if state.is_compared:
            return state
        job = build_comparison(
            state.view,
            list(self.dataset.record.scopes),
            [release.describe(self.peer) for release in self.dataset.releases],
            min_rows=MIN_ROWS,
            is_per_site=self.dataset.wants_local_rule,
        )
        job = msgspec.structs.replace(
            job,
            retired=list(self._successors),
            replaced=list(self._successors),
            successors=self._successors,
            approvers=self.dataset.list_approvers(key, self._successors),
        )
        result = compare_rows(self._source.store, job)
        self.dataset.inherit_approval(key, state.view, result.former_views)
        self._datasets.forget_releases(self.dataset, result.forgettable)
        state.comparison = result.comparison
        state.progress = result.progress
        state.compared = ComparisonKey(state.view, self.dataset.revision)
        if result.must_reload:
            del self._opened[key]
            return self.compare(scope)
        return state

    def approve(self, scope: Scope) -> int:
        """Approve the current rows, and return the smallest group that the form names."""
        state = self.states[scope.terms.scope]
        change = state.choice.change
        request = ApprovalRequest("correction", describe_correction(change), [])
        if change is not None:
            request = request._replace(
                rows=count_exposed_rows(change), smallest_group=count_smallest_group(change)
            )
        form = build_approval_form(scope.terms.name, request)
        state.record.correctable_view = state.view
        # A form that names no group warns of the values of single rows.
        named = re.search(r"(\d+) rows?\b", form.risk)
        return int(named[1]) if named else 1

    def contribute(self, scope: Scope, permit: Permit, graph: WaiverGraph) -> Total:
        """Check and record a release, and return the rows that enter the sum."""
        state = self.states[scope.terms.scope]
        values = self._loaded[scope.terms.scope]
        if permit.view != state.view:
            values = self._source.load(permit.view)
        check_and_record(state, permit, permit.members, graph, {})
        return frozenset(SummedRow(self.number, tuple(row)) for row in values.tolist())
