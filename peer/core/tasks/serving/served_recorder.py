"""The derivation of a `Served` from the parts and the ledger that produce the model."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from protocol.membership.identity import PeerId
from protocol.release_rule.statements import Status

from ....status.task_records import Served
from ....status.waits import BLOCKED_CAUSES, WaitCause
from ....text.user_messages import get_cause
from ...gossip.state.served_weights import ServedPhase
from ...gossip.state.stored_statistics import StoredStatistics
from ...gossip.state.training_pace import CHECK_EXCHANGES
from ...jobs import NO_SOURCE
from ...release_rule import ledger_waits
from ...secagg.groups.group_readiness import TRANSIENT_CAUSES
from ...secagg.sessions import SecAggCoordinator
from ...secagg.statistics import SecureStatistics
from ..owner_decision import OwnerDecision
from ..participation import Participation
from ..removal.withdrawal import PROMPT_POLICIES
from ..reporting.participation_status import count_served_model, list_away, measure_progress
from ..reporting.status_fields import TaskStatus
from .history_status import list_changed_devices
from .model_history import KeptModel
from .served_record import Origin, OwnRows, Phase
from .serving_revision import find_serving_revision, list_live_revisions

SELF_ENDING_CAUSES: Final = (
    WaitCause.READING,
    WaitCause.LOADING,
    WaitCause.FORMING,
    WaitCause.TURN,
    WaitCause.TRAINING,
    WaitCause.GROUPS_FORMING,
    WaitCause.GROUPS_TRAINING,
)
"""The waits that stand for work under way."""

REFIT_CAUSES: Final = (WaitCause.REMOVAL, WaitCause.RESTORED_RUN, WaitCause.NEW_DEVICE)
"""The waits that begin with an epoch, which finds out whether all contributors are present."""

PATIENCE_S: Final = 30.0
"""Seconds without any exchange or job after which work that needs others counts as waiting. A
connected partner may refuse for hours, for example outside its sharing hours.
"""

WEIGHT_ORIGINS: Final = {
    ServedPhase.LOCAL: Origin.LOCAL,
    ServedPhase.PREVIOUS_RUN: Origin.PREVIOUS_RUN,
    ServedPhase.EARLIER_REVISION: Origin.EARLIER_REVISION,
}


class ServedRecorder:
    """Builds the record of one task. `status` is that task's status so far."""

    def __init__(
        self,
        secagg: SecAggCoordinator,
        participation: Participation,
        status: TaskStatus,
        now: float,
    ) -> None:
        ledger = secagg.ledger.state
        self._schedule = secagg.get_schedule(participation)
        self._run = secagg.get_run(participation.task_id)
        self._ledger = ledger
        self._context = ledger.context
        self._newest = participation
        self._status = status
        self._now = now
        revisions = list_live_revisions(ledger.context, participation.task_id)
        self._served = ledger.context.table.supported[find_serving_revision(revisions).task_id]

    def build(self) -> Served:
        served = self._served
        count = count_served_model(served)
        n_devices = None if count is None else count.peers
        origin = self._find_origin(n_devices)
        n_rows = None if count is None else round(count.rows)
        if origin is Origin.LOCAL and (n_devices or 0) > 1:
            # Before the first exchange of weights, the count is that of the statistics.
            n_devices = 1
            n_rows = served.rows.n_train
        own_rows = self._find_own_rows(origin)
        is_source_unusable = self._is_source_unusable()
        if is_source_unusable and own_rows is OwnRows.CURRENT:
            own_rows = OwnRows.OUTDATED
        weights = served.gossip_weights
        is_unfinished = not (served.statistics if weights is None else weights.served).is_finished
        causes = self._list_causes()
        is_incomplete = is_unfinished or own_rows is OwnRows.OUTDATED or served.refit.is_pending
        phase = self._find_phase(causes, is_incomplete=is_incomplete)
        is_at_rest = phase not in (Phase.WORKING, Phase.STALLED)
        record = Served(
            revision=served.task_id.hex(),
            run=None if weights is None else max(weights.served.run_number, 0),
            origin=origin.value,
            n_devices=n_devices,
            n_rows=n_rows,
            is_estimated=count is not None and count.is_peers_estimated,
            contributors=self._list_contributors(n_devices),
            own_rows=own_rows.value,
            is_source_unusable=is_source_unusable,
            may_hold_removed_rows=self._may_hold_removed_rows(origin),
            is_unfinished=is_unfinished,
            is_converged=origin is Origin.JOINT and is_at_rest and not is_unfinished,
            phase=phase.value,
            progress=measure_progress(self._newest),
            wait=causes[0].value if causes else None,
        )
        kept = served.versions.served
        return record if kept is None else self._describe_kept(record, kept)

    def _describe_kept(self, newest: Served, kept: KeptModel) -> Served:
        """Return the record of a kept model, given that of the `newest` model of its run."""
        changed = list_changed_devices(kept, self._served.statistics.result)
        own_rows = newest.own_rows
        if own_rows == "current" and changed is None:
            own_rows = "unknown"
        elif own_rows == "current" and self._context.me in (changed or ()):
            own_rows = "outdated"
        names = self._context.view.list_names(PeerId(bytes.fromhex(p)) for p in kept.contributors)
        return replace(
            newest,
            version=kept.version,
            n_devices=kept.count.peers,
            n_rows=round(kept.count.rows),
            is_estimated=kept.count.is_peers_estimated,
            contributors=names if len(names) == kept.count.peers else None,
            own_rows=own_rows,
        )

    def _list_causes(self) -> list[WaitCause]:
        others = [each.wait for each in self._status.get("other_waits", ())]
        return [WaitCause(wait.cause) for wait in (self._status["wait"], *others) if wait]

    # Which model, and whose rows

    def _find_origin(self, n_devices: int | None) -> Origin:
        weights = self._served.gossip_weights
        if self._served.get_model_arrays() is None:
            return Origin.NONE
        if self._served is not self._newest:
            return Origin.EARLIER_REVISION
        if weights is not None:
            return WEIGHT_ORIGINS.get(weights.served.phase, Origin.JOINT)
        return Origin.JOINT if (n_devices or 0) > 1 else Origin.LOCAL

    def _list_contributors(self, n_devices: int | None) -> list[str] | None:
        coverage = self._status["coverage"]
        if coverage is None or self._served is not self._newest:
            return None
        names = [each.name for each in coverage.devices]
        # The coverage may describe only this device's group, or a total that is not served yet.
        return names if len(names) == n_devices else None

    def _is_source_unusable(self) -> bool:
        """Return True if the last read has failed. A task that may not share, or has ended, does
        not notice a repair.
        """
        newest = self._newest
        if not newest.sharing.is_allowed or newest.sharing.has_ended(self._now):
            return False
        problem = newest.rows.file_problem
        return problem is not None and get_cause(problem) != NO_SOURCE

    def _find_own_rows(self, origin: Origin) -> OwnRows:
        served = self._served
        if origin is Origin.NONE:
            return OwnRows.ABSENT
        if origin is Origin.LOCAL:
            return OwnRows.CURRENT if served.sharing.is_allowed else OwnRows.UNKNOWN
        if served is not self._newest:
            return OwnRows.UNKNOWN
        if served.task.uses_ledger:
            if not self._status["is_included"]:
                return OwnRows.ABSENT
            # The ledger does not compare the rows of a task with noise.
            has_changed = served.task.epsilon is not None and not served.statistics.is_counted
            is_current = self._status["is_current"] and not has_changed
            return OwnRows.CURRENT if is_current else OwnRows.OUTDATED
        if not served.has_shared:
            return OwnRows.ABSENT
        if not (served.sharing.is_allowed and served.rows.are_enough):
            return OwnRows.UNKNOWN
        weights = served.gossip_weights
        part = served.statistics
        if weights is None and isinstance(part, StoredStatistics) and part.omits_own_card:
            return OwnRows.ABSENT
        is_behind = part.lacks_own_rows
        is_behind |= weights is not None and weights.state.pace.n_due > CHECK_EXCHANGES
        return OwnRows.OUTDATED if is_behind or served.refit.holds_deleted_rows else OwnRows.CURRENT

    def _may_hold_removed_rows(self, origin: Origin) -> bool:
        served = self._served
        if origin in (Origin.NONE, Origin.LOCAL):
            return False
        if not served.sharing.is_allowed or served.refit.holds_deleted_rows:
            return True  # A model that no longer learns does not follow withdrawals either.
        if served.sharing.has_ended(self._now):
            may_have_changed = served.rows.is_reading or served.statistics.lacks_own_rows
            return may_have_changed or not served.follows_signed_withdrawals
        if served.task.uses_ledger:
            # A model with noise is trained once.
            return served.task.epsilon is not None or self._holds_withdrawn_input()
        weights = served.gossip_weights
        if weights is not None and (weights.served.is_retraining or not weights.rule.may_rest):
            return True  # Without runs, removed rows only fade.
        return served.refit.is_pending

    def _holds_withdrawn_input(self) -> bool:
        scope = self._served.task_id
        _, members = self._ledger.get_latest(scope)
        offers = self._ledger.offers.get(scope, {})
        gone = {peer for peer, offer in offers.items() if offer.status == Status.LEFT}
        revoked = self._ledger.absences.revoked
        if not gone.union(revoked).isdisjoint(members) or self._ledger.holds_deleted_rows(scope):
            return True
        if self._served is not self._newest:
            return True
        return self._lacks_latest_total() or self._has_group_lost_member()

    def _has_group_lost_member(self) -> bool:
        """Return True if the model of a task with groups holds a device that no longer takes part.

        The ledger covers only this device's own group, so the peer records decide.
        """
        participants = self._context.view.list_participants(self._newest.task_id)
        participants.append(self._context.me)
        if self._schedule is not None:
            return self._schedule.holds_others_than(participants)
        part = self._newest.statistics
        assert isinstance(part, SecureStatistics)
        return part.has_groups and part.group_totals.outnumbers(participants)

    # What is still to change it

    def _find_phase(self, causes: Sequence[WaitCause], *, is_incomplete: bool) -> Phase:
        newest = self._newest
        if newest.decision == OwnerDecision.LEFT or newest.sharing.has_ended(self._now):
            return Phase.ENDED
        if WaitCause.STALLED in causes:
            return Phase.STALLED
        if newest.rows.is_reading or any(cause in SELF_ENDING_CAUSES for cause in causes):
            return Phase.WORKING
        if newest.versions.awaits_verdict and newest.sharing.is_allowed and newest.rows.are_usable:
            return Phase.WORKING
        is_secure = newest.task.has_private_sums
        if self._is_aggregating(causes) if is_secure else self._is_gossiping(causes):
            return Phase.WORKING
        return Phase.WAITING if causes or is_incomplete else Phase.CONVERGED

    def _is_gossiping(self, causes: Sequence[WaitCause]) -> bool:
        newest = self._newest
        view = self._context.view
        if not newest.sharing.is_allowed or newest.rows.problem or not newest.rows.are_enough:
            return False
        holds_departed = newest.refit.is_pending or newest.statistics.holds_departed
        is_leaving_alone = newest.is_alone and holds_departed
        if not is_leaving_alone and not any(each.links for each in view.partners(newest.task_id)):
            return False
        # Each signature of stored statistics can wait a second for every device.
        if self._now > newest.active_at + PATIENCE_S + len(newest.statistics.stored):
            return False
        if any(cause in REFIT_CAUSES for cause in causes) and not list_away(newest, view):
            return True
        has_work = any(part.has_work for part in newest.parts.values())
        return has_work or newest.refit.is_pending or newest.epochs.restart_at is not None

    def _is_aggregating(self, causes: Sequence[WaitCause]) -> bool:
        newest = self._newest
        part = newest.statistics
        assert isinstance(part, SecureStatistics)
        state = self._ledger.scopes.get(newest.task_id)
        if state is None or not newest.sharing.is_allowed:
            return part.is_aggregating and not causes
        if state.status == Status.READY and not state.is_compared and state.error is None:
            return True
        # A step that takes longer is reported as a wait.
        is_overdue = self._now >= state.decided_at + ledger_waits.PATIENCE_S
        if state.decision.cause in TRANSIENT_CAUSES and not is_overdue:
            return True
        if self._lacks_latest_total() and self._context.view.count_present(newest.task_id):
            return True
        if self._run is not None and part.result and part.result.epoch == self._run.epoch:
            return True  # The session that trained the model goes on to sum its joint score.
        if self._schedule is not None and self._schedule.is_called:
            return True
        # Another group does not report whether it can remove a member, so it is given some time.
        is_prompt = newest.task.updates in PROMPT_POLICIES and newest.task.epsilon is None
        is_recent = self._now < newest.active_at + PATIENCE_S
        if is_prompt and is_recent and self._has_group_lost_member():
            return True
        is_blocked = any(cause in BLOCKED_CAUSES for cause in causes)
        return not is_blocked and (state.running is not None or state.decision.plan is not None)

    def _lacks_latest_total(self) -> bool:
        """Return True if the others have a newer aggregate, which this device has yet to fetch."""
        part = self._newest.statistics
        assert isinstance(part, SecureStatistics)
        outcome = None if self._schedule is None else self._schedule.outcome
        if part.result is not None and outcome is not None:
            return outcome.epoch > part.result.epoch
        if part.result is None or part.group or part.has_groups:
            return False
        latest, _ = self._ledger.get_latest(self._newest.task_id)
        has_weights = self._newest.get_model_arrays() is not None
        return latest > part.result.epoch.number or (latest > 0 and not has_weights)
