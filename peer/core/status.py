"""Read-only reports on a node's state for the CLI and the REST API."""

from __future__ import annotations

import shlex
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from protocol.cards.task_drafts import replace_task
from protocol.cards.task_revisions import list_categories
from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId, format_short_id
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS
from protocol.wire import WireError

from ..consent.short_forms import describe_participants
from ..learning.local_statistics import uses_stored_statistics
from ..learning.stats.unit_mismatch import describe_distant_devices, describe_unit_mismatch
from ..status.status_fields import OtherWait
from ..status.task_messages import TaskMessage, add_messages, make_doubt, make_message
from ..status.task_records import Contributor, Coverage, Served
from ..status.waits import (
    BLOCKED_CAUSES,
    ROUTINE_CAUSES,
    Remedy,
    RemedyKind,
    Wait,
    WaitCause,
    choose_wait,
)
from ..status.wording import (
    Subject,
    describe_block,
    describe_task_wait,
    describe_wait,
    explain_wait,
)
from ..text.formatting import format_duration, join_names
from ..text.user_messages import UserMessage, add_hint
from .connections import ConnectionManager
from .events import Seconds, TaskId
from .exchange_coordinator import ExchangeCoordinator
from .forwarding.coordinator import Forwarding
from .forwarding.missing_links import LinkDiagnosis
from .gossip.state.stored_statistics import StoredStatistics
from .overlay.member_fields import NeighbourFields
from .overlay.partial_view import View
from .protocol_extension import NodeContext
from .release_rule.task_adapter import NO_LEDGER_STATUS
from .secagg.sessions import supports_secagg
from .secagg.statistics import SecureStatistics
from .tasks.lifecycle import TaskLifecycle
from .tasks.owner_decision import OwnerDecision
from .tasks.participation import Participation
from .tasks.removal.withdrawal import WithdrawalReporter, WithdrawalState
from .tasks.reporting.cell_warnings import (
    describe_questions,
    describe_suspect_cells,
    has_worsened,
    list_file_messages,
    list_ignored_columns,
)
from .tasks.reporting.consent_text import FROZEN_REMOVAL, describe_removal
from .tasks.reporting.data_waits import find_file_wait, find_label_wait, is_file_unusable
from .tasks.reporting.departure_advice import DepartureAdvisor
from .tasks.reporting.participation_status import (
    describe_status,
    find_earlier_model_wait,
    find_earlier_rows_wait,
    find_stall,
    find_state,
    list_refit_waits,
)
from .tasks.reporting.shortage_advice import ShortageAdvisor
from .tasks.reporting.status_fields import TaskStatus
from .tasks.reporting.summary import add_local_columns, build_empty_status
from .tasks.serving.history_status import describe_history, list_history_messages
from .tasks.serving.served_record import Origin
from .tasks.serving.served_recorder import ServedRecorder


class StatusReporter:
    """Builds JSON-compatible descriptions of a node, its neighbours and its tasks."""

    def __init__(
        self,
        context: NodeContext,
        connections: ConnectionManager,
        exchanges: ExchangeCoordinator,
        forwarding: Forwarding,
        lifecycle: TaskLifecycle,
    ) -> None:
        self._membership = context.membership
        self._view = context.view
        self._links = context.links
        self._table = context.table
        self._gate = context.gate
        self._connections = connections
        self._exchanges = exchanges
        self._forwarding = forwarding
        self._lifecycle = lifecycle
        self._name = context.config.name
        self._me = context.me

    def describe_node(self, now: Seconds) -> dict[str, Any]:
        """Return the peer and task status shown by `chinwag status`, as a dictionary of records."""
        diagnosis = LinkDiagnosis(
            self._me, self._view, self._links, is_forwarding=self._forwarding.state == "on"
        )
        tasks = []
        for p in self._table.supported.values():
            if self._table.lineage.is_superseded(p.task_id):
                continue
            try:
                tasks.append(self._describe_task(p, now, diagnosis))
            except Exception as error:
                # A fault in one description must not hide the other tasks, or this one's name.
                tasks.append(describe_fault(p.task_id, p.task, error))
        empty_fields: TaskStatus = {**NO_LEDGER_STATUS, "unreadable": []}
        tasks += [
            empty_fields | run.status(diagnosis.explain) for run in self._table.custom.values()
        ]
        tasks += [empty_fields | offer.status() for offer in self._table.unsupported.values()]
        last = self._exchanges.gossip.last
        is_alone = self._connections.alone_since is not None
        return {
            "name": self._name,
            "peer": self._me.hex(),
            "short": format_short_id(self._me),
            "network": self._membership.identity.network.hex(),
            "alone_since": self._connections.alone_since,
            "why_alone": self._connections.last_error if is_alone else None,
            "lost_forwarders": self._describe_lost_forwarders(diagnosis),
            "live_peers": len({k.peer for k in self._links.get_established()}),
            "summing_peers": len(
                {k.peer for k in self._links.get_established() if supports_secagg(k)}
            ),
            "known_peers": len(self._view.neighbours),
            "paused_since": self._gate.paused_since,
            "is_revoked": self._membership.is_self_revoked,
            "last_exchange": {"at": last[0], "name": self._view.name(last[1])} if last else None,
            "tasks": tasks,
            **self._membership.status(now),
        }

    def _describe_task(
        self, p: Participation, now: Seconds, diagnosis: LinkDiagnosis
    ) -> TaskStatus:
        in_doubt = self._exchanges.gossip.in_doubt(p.task_id)
        task_status = describe_status(p, in_doubt)
        task_status = self._exchanges.secagg.describe(p, task_status, now)
        task_status |= self._describe_state(
            p, now, diagnosis, needs_approval=task_status["approval"] is not None
        )
        if p.decision == OwnerDecision.LEFT or p.sharing.is_suspended:
            task_status |= self._describe_withdrawal(p, task_status, now)
        former = self._table.lineage.list_former(p.task_id)
        answering = self._table.supported[p.contributor_wait.served_revision or p.task_id]
        task_status |= describe_stored_coverage(answering, former, self._me, self._view, now)
        if answering is not p:
            task_status["evaluation"] = None  # It scores a model that does not answer yet.
        task_status |= describe_unreadable_files(p, task_status, self._me, self._view)
        scales = list_scale_messages(p, self._view)
        ignored = list_ignored_columns(p, self._gate.get_restrictions(p.task_id))
        task_status |= add_messages(task_status, [*scales, *list_file_messages(p), *ignored])
        task_status |= add_messages(task_status, list_storage_messages(p.task))
        task_status |= describe_suspect_cells(p, task_status, scales_differ=bool(scales))
        task_status |= describe_questions(p)
        task_status |= self._describe_versions(p, task_status, now)
        record = ServedRecorder(self._exchanges.secagg, p, task_status, now).build()
        task_status |= describe_record(p, record)
        return task_status

    def _describe_versions(
        self, participation: Participation, status: TaskStatus, now: Seconds
    ) -> TaskStatus:
        """Return the status field `model_history`, and the messages that follow from it."""
        history = participation.versions.history
        if not history.index.models and history.index.end is None and not history.lost:
            return {}
        task = participation.task
        statistics = participation.statistics.result
        versions = describe_history(history, task, statistics, self._view.name, now)
        fields: TaskStatus = add_messages(status, list_history_messages(versions, task.name))
        return {**fields, "model_history": versions}

    def _describe_state(
        self,
        participation: Participation,
        now: Seconds,
        diagnosis: LinkDiagnosis,
        *,
        needs_approval: bool,
    ) -> TaskStatus:
        """Return a task's state, the most important of its waits, and those that accompany it."""
        task = participation.task
        secagg = self._exchanges.secagg
        state, own_wait = find_state(
            participation, self._view.count_present(participation.task_id), now
        )
        waits = secagg.list_waits(
            participation, now, is_running=state == "running", needs_approval=needs_approval
        )
        waits += list_refit_waits(participation, self._view, now)
        if not participation.sharing.has_ended(now):
            waits.append(secagg.ledger.open_revisions.find_wait(participation))
        if state == "ended" and own_wait is not None:
            own_wait = own_wait._replace(
                is_kept=self._holds_deleted_rows(participation),
                is_final=not participation.follows_signed_withdrawals,
            )
        wait = choose_wait([own_wait, *waits])
        if own_wait is not None and own_wait.cause == WaitCause.FEW_ROWS and not needs_approval:
            # This device's own rows are what the aggregate lacks.
            wait = own_wait._replace(is_kept=secagg.ledger.state.is_included(participation.task_id))
        wait = diagnosis.explain(wait, set(self._view.list_participants(participation.task_id)))

        is_contributing = (
            participation.decision == OwnerDecision.ACCEPTED and participation.rows.are_enough
        )
        is_stopped = (
            wait is not None and wait.cause in BLOCKED_CAUSES and wait.cause not in ROUTINE_CAUSES
        )
        follows_rule = task.uses_ledger or secagg.ledger.open_revisions.is_held(
            participation.task_id
        )
        if follows_rule and is_contributing and is_stopped:
            state = "blocked"
        subject = Subject(task.name, participation.task_id, self._view.name(self._me))
        other_waits: list[Wait] = []
        if not participation.sharing.has_ended(now):
            wait, other_waits = self._add_advice(participation, wait, now)
        elif (file_wait := find_file_wait(participation)) is not None:
            other_waits = [file_wait]
        if wait is not None and wait.cause == WaitCause.NO_POLICY:
            maintainer = self._lifecycle.find_maintainer(participation.task_id)
            advisor = ShortageAdvisor(secagg.ledger.state, participation, maintainer)
            wait = advisor.choose_action(wait)
        blocked = describe_block(wait, subject, now)
        if other_waits and _is_displaced(wait, other_waits[0]):
            wait = other_waits.pop(0)
        explanation = describe_task_wait(wait, subject, now, is_contributing=is_contributing)
        status: TaskStatus = {
            "state": state,
            "wait": explanation["wait"],
            "why": explanation["why"],
            "next": explanation["next"],
            "blocked": blocked,
        }
        if other_waits:
            status["other_waits"] = [explain_wait(each, subject, now) for each in other_waits]
        return status

    def _describe_withdrawal(
        self, participation: Participation, status: TaskStatus, now: Seconds
    ) -> TaskStatus:
        """Return the status field `withdrawal`, and the fields that follow from it."""
        ledger = self._exchanges.secagg.ledger
        is_frozen = ledger.open_revisions.keeps_own_rows(participation.task_id)
        removal = FROZEN_REMOVAL if is_frozen else describe_removal(participation.task)
        reporter = WithdrawalReporter(ledger.state, participation, status, now)
        withdrawal = reporter.describe(removal, is_frozen=is_frozen)
        changes: TaskStatus = {"withdrawal": withdrawal}
        if participation.decision != OwnerDecision.LEFT:
            return changes
        if withdrawal.state == WithdrawalState.REMOVED.value:
            subject = Subject(participation.task.name, participation.task_id)
            explanation = describe_wait(Wait(WaitCause.FORGOTTEN), subject)
            return {**changes, **explanation, "is_forgotten": True}
        if status["is_forgotten"]:
            changes["is_forgotten"] = withdrawal.state == WithdrawalState.NEVER_SENT.value
        return changes

    def _add_advice(
        self, participation: Participation, wait: Wait | None, now: Seconds
    ) -> tuple[Wait | None, list[Wait]]:
        """Return a task's wait with an action that can work, and the waits that accompany it."""
        ledger = self._exchanges.secagg.ledger.state
        open_revisions = self._exchanges.secagg.ledger.open_revisions
        maintainer = self._lifecycle.find_maintainer(participation.task_id)
        shortage = ShortageAdvisor(ledger, participation, maintainer)
        departures = DepartureAdvisor(ledger, participation, self._lifecycle.versions, now)
        wait = shortage.choose_action(wait)
        others = [
            *departures.list_waits(wait, maintainer),
            find_file_wait(participation),
            find_stall(participation, self._view, shortage.name_maintainer()),
            find_earlier_model_wait(participation, self._view),
            find_earlier_rows_wait(participation, now),
            find_label_wait(participation, shortage.name_maintainer()),
            shortage.find_alternative(wait, self._lifecycle.versions, now),
            open_revisions.find_alternative(participation, wait),
            shortage.find_overload(now),
            shortage.find_missing(wait, self._lifecycle.versions, now),
        ]
        return wait, list(filter(None, others))

    def _holds_deleted_rows(self, participation: Participation) -> bool:
        """Return True if a task's model holds rows that this device has deleted or edited."""
        ledger = self._exchanges.secagg.ledger.state
        return participation.refit.holds_deleted_rows or ledger.holds_deleted_rows(
            participation.task_id
        )

    def _describe_lost_forwarders(self, diagnosis: LinkDiagnosis) -> list[OtherWait]:
        subject = Subject("", b"", self._name)
        waits = map(diagnosis.make_forwarder_wait, diagnosis.list_lost_forwarders())
        return [explain_wait(wait, subject) for wait in waits]

    def describe_peers(self) -> list[NeighbourFields]:
        """Return the neighbour list shown by `chinwag peers`, as JSON values."""
        return self._view.describe(
            {known.task_id: known.task.name for known in self._table.list_all()},
            self._membership.register.list_barred(),
        )

    def describe_tasks(self) -> list[dict[str, Any]]:
        """Return each known task's definition and consent terms as JSON values, for
        `chinwag task list` and `chinwag task show`.
        """
        descriptions = []
        participants = describe_participants(
            [self._view.name(peer) for peer in self._view.neighbours]
        )
        for known in self._table.list_newest():
            description = known.describe()
            if description["form"] is not None:
                description["form"]["who"] = participants
            runnable = self._table.get_runnable(known.task_id)
            grant = None if runnable is None else self._gate.describe_grant(runnable)
            description["author_name"] = self._view.name(PeerId(known.task.author))
            description["grant"] = grant
            former = self._table.lineage.list_former(known.task_id)
            description["former_ids"] = [task.hex() for task in former]
            description["is_closed"] = known.task_id in self._table.closed
            if self._exchanges.secagg.ledger.open_revisions.keeps_own_rows(known.task_id):
                description |= {"removal": FROZEN_REMOVAL, "has_frozen_rows": True}
            original = self._table.get(TaskId(bytes.fromhex(description["original_id"])))
            if original is not None and original is not known:
                # An amended card lacks the local columns of the author's card, which still apply.
                add_local_columns(description, original.describe().get("local_columns", ()))
            descriptions.append(description)
        return descriptions


def describe_record(participation: Participation, record: Served) -> TaskStatus:
    """Return the status field `served`, and the older fields that follow from it."""
    status: TaskStatus = {"served": record}
    is_changing = record.progress is not None or participation.refit.is_pending
    is_newest = record.revision == participation.task_id.hex()
    is_carried = is_newest and record.origin == Origin.EARLIER_REVISION.value
    is_finished = participation.task.has_private_sums or participation.statistics.is_finished
    has_result = participation.statistics.result is not None
    status["is_settled"] = has_result and is_finished and not (is_changing or is_carried)
    if record.origin == Origin.LOCAL.value:
        status["evaluation"] = None  # The last joint score is that of a model that is gone.
    if record.progress is not None:
        status["training_progress"] = record.progress
    if not is_newest:
        status["served_id"] = record.revision
    return status


def _is_displaced(wait: Wait | None, other: Wait) -> bool:
    """Return True if an accompanying wait is shown in the place of a task's main one."""
    if wait is None:
        return other.cause in (
            WaitCause.REPLACED,
            WaitCause.ERROR,
            WaitCause.STALLED,
            WaitCause.UNKNOWN_LABELS,
            WaitCause.EARLIER_MODEL,
        )
    # A waiver cannot be undone, and would keep a replaced device in the model for 30 days.
    asks_approval = wait.action is not None and wait.action.kind == RemedyKind.APPROVE
    return other.cause == WaitCause.REPLACED and (asks_approval or wait.cause in BLOCKED_CAUSES)


def list_scale_messages(participation: Participation, view: View) -> list[TaskMessage]:
    """Return the doubt about the devices' units, if there is one."""
    part = participation.statistics
    # The device with the wrong cell names it. The others would only send their owners searching.
    ignores_spread = has_worsened(participation)
    if isinstance(part, StoredStatistics) and part.uses_cards:
        devices = [(view.name(peer), arrays) for peer, arrays in part.stored.items()]
        warning = describe_distant_devices(
            participation.task, devices, ignores_spread=ignores_spread
        )
    else:
        warning = _compare_with_total(participation, ignores_spread=ignores_spread)
    if warning is None:
        return []
    return [make_doubt("notice", warning, "unit", warning.column or "")]


def _compare_with_total(
    participation: Participation, *, ignores_spread: bool
) -> UserMessage | None:
    task = participation.task
    part = participation.statistics
    if part.own is None or part.result is None or not part.is_counted or task.epsilon is not None:
        return None
    is_secure = isinstance(part, SecureStatistics)
    # This device's statistics can be subtracted only from an average that has converged and
    # includes them.
    if not is_secure and not (part.is_shared and part.result.facts["exchanges"]):
        return None
    remark = ""
    if is_secure and task.hides_device_totals:
        remark = " (these rows are already in a total, so a correction may need an approval that exposes their statistics)"
    own = _add_class_counts(task, part.own)
    pooled = _add_class_counts(task, part.result.arrays)
    return describe_unit_mismatch(task, own, pooled, ignores_spread=ignores_spread, remark=remark)


def _add_class_counts(task: Task, statistics: Arrays) -> Arrays:
    """Give the statistics of a secure task with several models the class counts of the first."""
    if not (task.has_submodels and task.has_private_sums and task.is_classification):
        return statistics
    from ..learning.multi_model_tasks.submodel_selection import unpack_submodels

    parts = unpack_submodels(task, statistics)[0].parts
    if parts is None:
        return statistics
    names = parts["statistics"].keys() & {"counts", "starter"}
    return {**statistics, **{name: parts["statistics"][name] for name in names}}


def describe_stored_coverage(
    participation: Participation, former: list[TaskId], me: PeerId, view: View, now: float
) -> TaskStatus:
    """Return the status field `coverage` if the model's contributors are known, or else {}."""
    contributors = _list_contributors(participation, me)
    if not contributors:
        return {}
    devices: list[Contributor] = []
    for peer, signed in contributors.items():
        is_online = peer == me or view.is_linked(peer)
        devices.append(Contributor(name=view.name(peer), as_of=signed, is_online=is_online))
    devices.sort(key=lambda device: device.name)
    # A device that sleeps through a revision still announces a `former` one.
    revisions = (participation.task_id, *former)
    partners = {peer for task in revisions for peer in view.list_participants(task)}
    # A sleeper's announcement expires after a week, but its stored statistics do not.
    partners.update(_list_stored_devices(participation))
    missing = view.list_names(peer for peer in partners if peer not in contributors)

    clauses = []
    offline = [device for device in devices if not device.is_online]
    if offline:
        names = join_names([device.name for device in offline])
        clause = f"the model holds the rows of {names} (not connected)"
        times = [device.as_of for device in offline if device.as_of is not None]
        if len(times) == len(offline):
            clause += f" as of up to {format_duration(now - min(times))} ago"
        clauses.append(clause)
    if missing:
        clauses.append(f"the model lacks the rows of {join_names(missing)}")
    if (
        participation.gossip_weights is not None
        and participation.gossip_weights.served.is_retraining
    ):
        limit = "" if participation.sharing.has_ended(now) else " until it has been trained afresh"
        clauses = [f"the model may hold deleted or withdrawn rows{limit}"]
    status: TaskStatus = {
        "coverage": Coverage(
            devices=devices,
            missing=missing,
            is_unfinished=False,
            summary="; ".join(clauses) or None,
        )
    }
    if sleepers := _list_sleepers(participation, view, now):
        status["withdrawal_warning"] = (
            f"Pausing or leaving makes the others train {participation.task.name} afresh. Their model then "
            f"loses what it has learned from {join_names(sleepers)} (away), for as long as the absence lasts."
        )
    return status


def _list_sleepers(participation: Participation, view: View, now: float) -> list[str]:
    """Return the devices whose rows a gossip-trained model would lose if this one withdrew."""
    weights = participation.gossip_weights
    if (
        weights is None
        or not participation.would_contribute
        or participation.sharing.has_ended(now)
    ):
        return []
    served = weights.served.contributors
    # With no third device, nobody trains before the sleeper is back.
    if len(served) < 3:
        return []
    return list(
        view.list_names(weights.sleepers.absent.intersection(served) | weights.served.awaited)
    )


def _list_stored_devices(participation: Participation) -> dict[PeerId, int | None]:
    """Return the devices whose statistics are stored, each with the time of their signature."""
    result = participation.statistics.result
    devices = {} if result is None else result.facts.get("devices", {})
    return {PeerId(bytes.fromhex(peer)): signed for peer, (_, signed) in devices.items()}


def _list_contributors(participation: Participation, me: PeerId) -> dict[PeerId, int | None]:
    """Return the devices in the model, each with the time of its stored statistics if it has
    any.
    """
    stored = _list_stored_devices(participation)
    weights = participation.gossip_weights
    if weights is None:
        return stored
    # Stored statistics only set the scaling of a trained model. A device is in it once it has
    # exchanged weights.
    contributors = weights.served.contributors
    is_left_alone = weights.served.is_local and weights.state.run.number > 0
    is_known = participation.refit.is_in_training_run or weights.served.is_frozen or is_left_alone
    if not is_known or len(contributors) > MAX_LISTED_CONTRIBUTORS:
        return {}
    return {peer: stored.get(peer) for peer in (me, *contributors)}


def list_storage_messages(task: Task) -> list[TaskMessage]:
    """Return a warning if a task's categories keep it from storing statistics, as its card asks."""
    categories = list_categories(task)
    if not categories or not task.stores_statistics or uses_stored_statistics(task):
        return []
    others = tuple(column for column in task.columns if column.origin not in categories)
    with suppress(WireError):  # The task may have no other columns.
        if not uses_stored_statistics(replace_task(task, columns=others)):
            return []
    name = max(categories, key=lambda column: len(categories[column]))
    statement = (
        f"With the {len(categories[name])} values of {name}, the statistics are too large to be stored, "
        "so the model can lose the rows of a device while it is off."
    )
    command = shlex.join(["chinwag", "task", "revise", task.name, "--drop", name])
    return [make_message("warning", add_hint(statement, f"The author can drop it: {command}"))]


def describe_fault(task_id: TaskId, task: Task, error: Exception) -> TaskStatus:
    """Return the status of a task whose own description has failed."""
    detail = f"This task cannot be described because of a fault: {type(error).__name__}: {error}."
    action = Remedy(RemedyKind.REPAIR, argument="chinwag stop, then chinwag start")
    wait = Wait(WaitCause.ERROR, action=action, detail=detail)
    empty = build_empty_status(task_id, task, "failed", wait)
    return {**NO_LEDGER_STATUS, "unreadable": [], **empty, "is_undescribed": True}


def describe_unreadable_files(
    participation: Participation, status: TaskStatus, me: PeerId, view: View
) -> TaskStatus:
    """Return the status fields that name the devices whose data file is short, missing or
    unreadable, or ends in rows that are left out (SPEC 12.1.3). `status` is the status so far.
    """
    if participation.decision != OwnerDecision.ACCEPTED or participation.is_closed:
        return {"unreadable": []}
    others = view.list_names(participation.unreadable - {me})
    names = list(others)
    if is_file_unusable(participation):
        names.append(view.name(me))
    changes: TaskStatus = {"unreadable": sorted(names)}
    if others:
        sentence = f"The data file on {join_names(others)} is short or unreadable, or its newest rows are left out, so no new rows come from there."
        changes |= add_messages(status, [make_message("warning", sentence)])
    coverage = status["coverage"]
    if coverage is not None:
        held = {device.name for device in coverage.devices}
        missing = sorted({*coverage.missing, *names} - held)
        changes["coverage"] = replace(coverage, missing=missing)
    return changes
