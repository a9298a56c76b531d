"""User-facing reports of why a task or study cannot aggregate, what an approval would expose, and
which command to run.
"""

from __future__ import annotations

from protocol.release_rule.statements import Stage, Status, get_owner

from ...status import task_records
from ...status.references import format_reference
from ...status.waits import Remedy, RemedyKind, Wait
from ...status.wording import Subject, describe_block
from ...text.formatting import join_names
from ..events import TaskId
from ..tasks.reporting.status_fields import LedgerStatus
from .exposure_text import (
    PER_SITE_EXPOSURE,
    WAIVER_EXPOSURE,
    count_exposed_rows,
    count_smallest_group,
    describe_correction,
)
from .ledger import DatasetLedger
from .ledger_state import LedgerState
from .ledger_waits import WaitFinder
from .owner_approvals import ApprovalKind, PendingApproval
from .scope_state import ScopeState


class LedgerReporter:
    """Explains blocked aggregates and approval requests, as JSON values for `chinwag status`, the
    web page and notebooks.
    """

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger = ledger
        self._context = ledger.context

    def get_name(self, scope: bytes) -> str:
        if scope in self._ledger.scopes:
            return self._ledger.scopes[scope].terms.name
        table = self._context.table
        known = table.get(TaskId(scope)) or next(
            (each for each in table.supported.values() if scope in each.other_clusters), None
        )
        if known is None:
            return scope.hex()[:8]
        return known.task.name

    def describe(self, scope: bytes, now: float) -> LedgerStatus:
        state = self._ledger.scopes.get(scope)
        dataset = self._ledger.datasets.by_scope.get(scope)
        number, members = self._ledger.get_latest(scope)
        approval = self._describe_approval(scope)
        is_included = self._context.me in members
        blocked = None
        if state is not None:
            subject = Subject(
                state.terms.name, scope, self._context.view.name(self._context.me), state.terms.noun
            )
            blocked = describe_block(self.find_wait(scope, now), subject, now)
        return {
            "blocked": blocked,
            "approval": approval,
            "contributors": self._context.view.list_names(members),
            "is_included": is_included,
            "is_current": state is not None and state.is_current and state.record.number == number,
            "snapshot": self._describe_snapshot(dataset, state) if dataset is not None else None,
        }

    def _describe_snapshot(
        self, dataset: DatasetLedger, state: ScopeState | None
    ) -> task_records.SnapshotStatus:
        has_copy = dataset.record.has_copy or (state is not None and state.has_current_copy)
        waiting_rows = 0
        if state is not None and state.status != Status.LEFT:
            waiting_rows = state.choice.waiting_rows
        is_waived = dataset.record.stage == Stage.WAIVED and dataset.policy.reveals_edits
        return task_records.SnapshotStatus(
            has_copy=has_copy,
            is_waived=is_waived,
            policy=dataset.policy.name,
            waiting_rows=waiting_rows,
        )

    def describe_exposure(self, pending: PendingApproval) -> str:
        """Return the warning that tells the owner what other members could work out after an
        approval.
        """
        sentences = []
        if pending.waivers:
            sentences.append(WAIVER_EXPOSURE)
        elif pending.is_correction:
            sentences.append(describe_correction(pending.change))
        if pending.lost:
            names = join_names(
                self._context.view.list_names({get_owner(lost) for _, lost in pending.lost})
            )
            sentences.append(
                f"Members could derive the earlier statistics of {names}, absent for 30 days or more."
            )
        return " ".join(sentences)

    def _describe_approval(self, scope: bytes) -> task_records.PendingApproval | None:
        pending = self._ledger.pending.get(self._ledger.find_requester(scope))
        if pending is None or pending.kind is None:
            return None
        return self.describe_request(scope, pending)

    def describe_request(
        self, scope: bytes, pending: PendingApproval
    ) -> task_records.PendingApproval:
        """Describe an approval that the owner can give. `per_site` says what a waiver would expose
        in its milder form.
        """
        assert pending.kind is not None
        devices = pending.others
        if pending.kind == ApprovalKind.LOST_DEVICE:
            devices = {get_owner(lost) for _, lost in pending.lost}
        rows = None
        smallest_group = None
        if pending.kind == ApprovalKind.CORRECTION and pending.change is not None:
            rows = count_exposed_rows(pending.change)
            smallest_group = count_smallest_group(pending.change)
        return task_records.PendingApproval(
            kind=pending.kind.value,
            exposes=self.describe_exposure(pending),
            rows=rows,
            smallest_group=smallest_group,
            per_site=PER_SITE_EXPOSURE if pending.waivers else None,
            devices=self._context.view.list_names(devices),
            next=f"chinwag approve {format_reference(self.get_name(scope), scope)}",
        )

    def find_wait(self, scope: bytes, now: float) -> Wait | None:
        """Return why a scope's next aggregate cannot run, or None if it can or does not concern
        this device.
        """
        state = self._ledger.scopes.get(scope)
        if state is None:
            return None
        awaits_removal = state.status == Status.LEFT and self._ledger.is_included(scope)
        if state.status != Status.READY and not awaits_removal:
            return None
        wait = WaitFinder(self._ledger, state, now).find()
        if wait is None:
            return None
        if self._describe_approval(scope) is not None:
            wait = wait._replace(action=Remedy(RemedyKind.APPROVE))
        # An earlier revision has the task's own name, which would read as another task.
        former = self._context.table.lineage.list_former(TaskId(scope))
        earlier = set(state.decision.earlier).difference(former)
        return wait._replace(tasks=sorted(set(map(self.get_name, earlier))))
