"""Whether the other devices' model still holds the rows of a device that has withdrawn them.

Leaving, a pause and an expired grant all withdraw. A removal is claimed only on evidence: once a
device has sent anything for any revision, its rows count as included until it knows of a served
model without them. Every command and screen reports the answer of `WithdrawalReporter`.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

from ....status.task_records import Withdrawal
from ...gossip.state.stored_statistics import StoredStatistics
from ...release_rule.ledger_state import LedgerState
from ...secagg.statistics import SecureStatistics
from ..owner_decision import OwnerDecision
from ..participation import Participation
from ..reporting.status_fields import TaskStatus

PROMPT_POLICIES: Final = ("immediate", "per-site")
"""The update policies under which a removal needs no new rows."""

NEVER_SENT: Final = "This device has sent nothing for this task, so no other model holds its rows."
REMOVED: Final = "The others' latest model does not contain this device's rows."
OLDER_COPIES: Final = "A device that is switched off drops them when it is back."
OLDER_REVISIONS: Final = "A device that has not joined this revision may keep an earlier model."
STILL_INCLUDED: Final = "The rows that this device contributed are still in the others' model."
MAYBE_INCLUDED: Final = "This device cannot tell whether the others' model still holds its rows."
EARLIER_MODEL: Final = (
    "The task has changed, by a revision or an added class or category. Rows that this device "
    "contributed before stay in the earlier model, which the others use until they have a new one."
)
ENDED: Final = "The task has ended, so its model no longer changes, and withdrawn rows may remain."
RESTORED_BY_RESUME: Final = (
    "The task has ended, so resuming restores the statistics that this device had shared last."
)
NO_PARTNERS: Final = (
    "No other device is known to take part in this task. Those that did keep the model they had."
)
UNHEARD: Final = (
    "No other participant has heard of this yet. Keep this device on until one has, or have it "
    "revoked."
)
HEARD: Final = "Another participant has received the withdrawal, so this device need not stay on."
UNFINISHED: Final = (
    "They entered a sum or a training whose end this device has not seen, and the others may "
    "build a model from that."
)
FEW_DEVICES: Final = "Too few devices remain for an update, so the model stays as it is."


class WithdrawalState(StrEnum):
    """How far a withdrawal has got."""

    NEVER_SENT = "never-sent"
    UNHEARD = "unheard"
    """No other participant knows of it."""
    HEARD = "heard"
    """The others know of it, but this device has seen no model without its rows."""
    REMOVED = "removed"
    KEPT = "kept"
    """The model that holds the rows no longer changes."""


class Holder(NamedTuple):
    """A revision whose model holds this device's rows, or may do so unless it `is_certain`."""

    revision: Participation
    is_certain: bool


class WithdrawalReporter:
    """Describes the withdrawal from one task. `status` is that task's status so far."""

    def __init__(
        self, ledger: LedgerState, participation: Participation, status: TaskStatus, now: float
    ) -> None:
        self._ledger = ledger
        self._context = ledger.context
        self._participation = participation
        self._status = status
        self._has_ended = participation.sharing.has_ended(now)
        self._revisions = ledger.context.table.list_revisions(participation.task_id)

    def describe(self, removal: str, *, is_frozen: bool) -> Withdrawal:
        """Return the report.

        `removal` is the task's consent text on leaving. `is_frozen` is True while an open revision
        waits, so that the last secure model stays in use.
        """
        holder = self._find_holder()
        if holder is None:
            return self._describe_absence()
        state, reasons = self._find_state(holder, removal, is_frozen=is_frozen)
        finding = STILL_INCLUDED if holder.is_certain else MAYBE_INCLUDED
        is_imminent = state == WithdrawalState.HEARD and self._is_prompt()
        is_unheard = (
            state == WithdrawalState.UNHEARD and self._participation.decision == OwnerDecision.LEFT
        )
        return Withdrawal(
            state=state.value,
            is_removed=False,
            is_imminent=is_imminent or is_unheard,
            finding=finding,
            why=" ".join(reasons),
        )

    def _describe_absence(self) -> Withdrawal:
        state = WithdrawalState.REMOVED
        is_removed: bool | None = True
        finding = REMOVED
        caveats = [OLDER_COPIES, OLDER_REVISIONS] if len(self._revisions) > 1 else [OLDER_COPIES]
        if not any(map(_has_sent, self._revisions)):
            state = WithdrawalState.NEVER_SENT
            finding = NEVER_SENT
            caveats = []
            # Only under secure aggregation do the others name the contributors of their model.
            is_removed = self._participation.task.uses_ledger or None
        return Withdrawal(
            state=state.value,
            is_removed=is_removed,
            is_imminent=False,
            finding=finding,
            why=" ".join(caveats),
        )

    def _find_holder(self) -> Holder | None:
        """Return the newest revision that the others may serve with this device's rows."""
        for revision in self._revisions:
            if not revision.task.uses_ledger:
                if revision.unlearning.is_unlearned:
                    return None
                if _has_sent(revision):
                    return Holder(revision, is_certain=False)
                continue
            number, members = self._ledger.get_latest(revision.task_id)
            is_included = self._context.me in members
            if revision is self._participation:
                is_included = bool(self._status["is_included"])  # This covers runs over groups.
            if is_included:
                return Holder(revision, is_certain=True)
            part = revision.statistics
            assert isinstance(part, SecureStatistics)
            # The ledger knows only finished aggregates, but an interrupted one can yield a model.
            if part.has_contributed and part.contributions.number >= number:
                return Holder(revision, is_certain=False)
            if number > 0:
                return None
        return None

    def _find_state(
        self, holder: Holder, removal: str, *, is_frozen: bool
    ) -> tuple[WithdrawalState, list[str]]:
        """Return the state of rows that are not known to be gone, and the sentences on it."""
        participation = self._participation
        task = participation.task
        if self._has_ended and not participation.follows_signed_withdrawals:
            return WithdrawalState.KEPT, [ENDED]
        if is_frozen:
            return WithdrawalState.KEPT, [removal]
        if holder.revision is not participation:
            return WithdrawalState.KEPT, [EARLIER_MODEL]
        if self._has_ended and _has_paused_copy(participation):
            return WithdrawalState.HEARD, [removal, RESTORED_BY_RESUME]
        if self._has_ended:
            return WithdrawalState.HEARD, [removal]
        if participation.is_alone:
            return WithdrawalState.KEPT, [NO_PARTNERS]
        if task.uses_ledger and not holder.is_certain:
            removal = f"{UNFINISHED} {removal}"
        if task.epsilon is not None:
            return WithdrawalState.KEPT, [removal]
        reasons = [removal]
        if len(self._revisions) > 1 and not task.uses_ledger:
            reasons.append(EARLIER_MODEL)
        if not self._is_heard():
            return WithdrawalState.UNHEARD, [UNHEARD, *reasons]
        if task.has_private_sums:
            reasons = [self._find_obstacle() or removal]
        elif participation.decision == OwnerDecision.LEFT:
            reasons.insert(0, HEARD)
        return WithdrawalState.HEARD, reasons

    def _is_heard(self) -> bool:
        if self._participation.decision == OwnerDecision.LEFT:
            return self._participation.unlearning.is_heard is not False
        partners = self._context.view.partners(self._participation.task_id)
        return any(partner.links for partner in partners)

    def _find_obstacle(self) -> str | None:
        """Return the reason why a secure update without this device cannot run now, if any."""
        task = self._participation.task
        blocked = self._status["blocked"]
        # Only batched updates depend on a particular device. The others await one that has just
        # disconnected for a few seconds, or lack the quorum that the consent text names.
        if blocked and not (blocked.cause == "offline" and task.updates in PROMPT_POLICIES):
            return f"The update is blocked: {blocked.why}."
        partners = self._context.view.partners(self._participation.task_id, with_lost=True)
        return FEW_DEVICES if len(partners) < task.thresholds.min_peers else None

    def _is_prompt(self) -> bool:
        """Return True if evidence of the removal can be expected within seconds."""
        task = self._participation.task
        if task.has_private_sums:
            return task.updates in PROMPT_POLICIES and self._find_obstacle() is None
        return self._participation.unlearning.is_unlearned is False


def _has_paused_copy(revision: Participation) -> bool:
    part = revision.statistics
    return isinstance(part, StoredStatistics) and part.paused_values is not None


def _has_sent(revision: Participation) -> bool:
    part = revision.statistics
    # An epoch begins only between two devices, and its number outlasts an erasure.
    has_met_a_partner = part.begins_epochs and part.number > 0
    return revision.has_shared or part.has_contributed or has_met_a_partner
