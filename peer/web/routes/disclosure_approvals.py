"""REST endpoints that approve aggregates at risk of differencing attacks, and delete the stored
copy of contributed rows.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.task_record import PER_SITE
from protocol.release_rule.plans import Cause
from protocol.release_rule.statements import Status

from ...consent.approval_forms import ApprovalRequest, build_approval_form, build_per_site_form
from ...consent.short_forms import ShortForm
from ...core.events import Approve, DeleteSnapshots, ExtensionCommand, Seconds, TaskId
from ...core.release_rule.blocking_reasons import LedgerReporter
from ...core.release_rule.scope_state import SETTLE_S
from ...core.studies.coordinator import Studies
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import match_tasks
from ...operations.commands import submit_command
from ...schemas.requests import RequestModel
from ...schemas.responses import PendingApproval, ResponseModel, TaskNamed
from ...text.errors import ControlError, Exit, NotFound
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

MAX_READ_S: Final = 500.0
READ_POLL_S: Final = 0.1
"""Seconds for which a request waits for a large table to be read, and between its checks. The
client waits longer.
"""


class OpenApproval(ResponseModel, frozen=True):
    """A request for the owner's permission to release an aggregate that could expose data through a
    differencing attack.

    `name` is the task or study, and `exposes` says what other members could infer. `devices` names
    the other devices that must approve, or those that were lost. If this device takes part, `why`
    explains why the aggregate is blocked. `rows` counts the rows of a correction. `per_site`
    describes the milder risk of answering a waiver request with the per-site policy, and
    `per_site_form` is the short form of that answer. `dataset` names the dataset that the task or
    study reads here.
    """

    id: str
    name: str
    kind: Literal["correction", "waiver", "lost-device"]
    exposes: str
    rows: int | None
    smallest_group: int | None
    """The size of the smallest group of rows that a correction exposes."""
    per_site: str | None
    form: ShortForm
    per_site_form: ShortForm | None
    dataset: str | None
    devices: list[str]
    why: str | None
    next: str

    key_order = "id name why form per_site_form dataset"


class OpenApprovals(ResponseModel, frozen=True):
    """The aggregations that are blocked until this device's owner accepts their privacy risk.

    `optional` lists the approvals that nobody is asked for: of added rows that wait for more, and
    of an open revision in which this device takes no part.
    """

    approvals: list[OpenApproval]
    optional: list[OpenApproval]


class GivenApproval(RequestModel, frozen=True):
    """The owner's permission to release an aggregate despite the risk of a differencing attack.

    `exposes` optionally repeats the risk description that the owner saw. The approval is rejected
    if that description has since changed. `per_site` answers a waiver request by moving the dataset
    to the per-site policy, which keeps single edits hidden. A request with neither approves only
    a correction, unless it sets `waive`.
    """

    exposes: str | None = None
    waive: bool = False
    per_site: bool = False


def routes(daemon: Daemon) -> list[Route]:
    async def get_approvals(request: Request) -> OpenApprovals:
        """List the aggregates that need the owner's approval because they could expose data through
        a differencing attack.
        """
        return OpenApprovals(
            approvals=_list_approvals(daemon),
            optional=_list_approvals(daemon, is_requested=False),
        )

    async def refresh_approvals(request: Request) -> OpenApprovals:
        """Read the appended rows that wait for more, so that they can be released early, and then
        list the approvals.
        """
        await _compare_appended_rows(daemon)
        return await get_approvals(request)

    async def approve(request: Request, params: GivenApproval) -> OpenApproval:
        """Allow a blocked aggregate despite the risk of a differencing attack. The approval is
        signed and logged, and cannot be undone.
        """
        reference = request.path_params["id"]
        if params.exposes is None and not _match_approvals(_list_approvals(daemon), reference):
            await _compare_appended_rows(daemon)
        matches = await _find_approvals(daemon, reference)
        if len(matches) != 1:
            raise NotFound(
                f"{len(matches)} approval requests match {reference[:64]!r}.", "chinwag approve"
            )
        [approval] = matches
        # An owner who is asked for a waiver may instead approve the form for their waiting rows.
        optional = _match_approvals(_list_approvals(daemon, is_requested=False), approval.id)
        approval = next((each for each in optional if each.exposes == params.exposes), approval)
        if params.exposes is None and not (params.waive or params.per_site):
            approval = _require_correction([approval, *optional])
        if params.per_site and approval.per_site is None:
            raise ControlError(
                "Only a request for a waiver can be answered with the per-site policy.",
                approval.next,
                Exit.REFUSED,
            )
        if params.exposes not in (
            None,
            approval.exposes,
            approval.per_site if params.per_site else None,
        ):
            raise ControlError(
                "The request has changed since it was shown.", approval.next, Exit.REFUSED
            )
        scope = TaskId(bytes.fromhex(approval.id))
        if params.per_site:
            await submit_command(
                daemon, ExtensionCommand(daemon.node.ledger.name, PER_SITE, {"scope": scope})
            )
        elif approval.kind == "correction" and approval not in matches:
            command = ExtensionCommand(daemon.node.ledger.name, approval.kind, {"scope": scope})
            await submit_command(daemon, command)
        else:
            await submit_command(daemon, Approve(scope))
        return approval

    async def delete_copy(request: Request) -> TaskNamed:
        """Delete this device's stored copy of the rows that it last contributed to secure
        aggregation from a task's dataset.
        """
        task, summary = resolve_task(daemon, request)
        snapshot = daemon.node.ledger.describe(task, daemon.clock.now())["snapshot"]
        if snapshot is None:
            raise ControlError(
                f"This device keeps no copy of rows for {summary['name']}.", None, Exit.REFUSED
            )
        await submit_command(daemon, DeleteSnapshots(task))
        return TaskNamed(id=task.hex())

    return [
        json_route("GET", "/approvals", get_approvals, command="chinwag approve"),
        json_route("POST", "/approvals", refresh_approvals, command="chinwag approve"),
        json_route("POST", "/approvals/{id}", approve, command="chinwag approve"),
        json_route(
            "POST", "/tasks/{id}/delete-copy", delete_copy, command="chinwag task delete-copy"
        ),
    ]


def _require_correction(approvals: list[OpenApproval]) -> OpenApproval:
    """Return the correction among one task's approvals. Raises ControlError if there is none."""
    for approval in approvals:
        if approval.kind == "correction":
            return approval
    problem = (
        f'This approval for {approvals[0].name} is permanent, so the request must set "waive".'
    )
    raise ControlError(problem, f"{approvals[0].next} --waive", Exit.USAGE)


async def _compare_appended_rows(daemon: Daemon) -> None:
    """Read the appended rows that wait for more, and wait until the release rule has compared them
    with the released ones.
    """
    scopes = daemon.node.ledger.state.scopes
    states = [scopes[task] for task in await daemon.read_appended_rows() if task in scopes]
    deadline = time.monotonic() + MAX_READ_S
    while time.monotonic() < deadline:
        ready = [state for state in states if state.status == Status.READY]
        if all(state.is_compared and not state.is_reading for state in ready):
            return
        await asyncio.sleep(READ_POLL_S)


async def _find_approvals(daemon: Daemon, reference: str) -> list[OpenApproval]:
    """Return the approvals that match a reference. A request is withdrawn while its task sums or
    compares rows, so this waits until it has had the time to return.
    """
    states = daemon.node.ledger.state.scopes.values()
    limit = time.monotonic() + MAX_READ_S
    deadline = 0.0
    while True:
        matches = _match_approvals(_list_approvals(daemon), reference) or _match_approvals(
            _list_approvals(daemon, is_requested=False), reference
        )
        busy = [
            {"id": state.terms.scope.hex(), "name": state.terms.name}
            for state in states
            if state.running is not None
            or (state.status == Status.READY and state.decision.cause == Cause.LOADING)
        ]
        if match_tasks(busy, reference):
            deadline = min(time.monotonic() + 2 * SETTLE_S, limit)
        if matches or time.monotonic() >= deadline:
            return matches
        await asyncio.sleep(READ_POLL_S)


def _match_approvals(approvals: list[OpenApproval], reference: str) -> list[OpenApproval]:
    """Return the approvals of the tasks and studies that a name or an id prefix refers to."""
    subjects = [{"id": approval.id, "name": approval.name} for approval in approvals]
    ids = {subject["id"] for subject in match_tasks(subjects, reference)}
    return [approval for approval in approvals if approval.id in ids]


def _list_approvals(daemon: Daemon, *, is_requested: bool = True) -> list[OpenApproval]:
    """List the approvals that the owner is asked for, or else those that the owner may give without
    being asked.
    """
    ledger = daemon.node.ledger
    reporter = LedgerReporter(ledger.state)
    approvals = []
    revisions = filter(ledger.open_revisions.find_approval, daemon.node.built_in_tasks)
    for scope in (*ledger.state.pending, *revisions):
        # A revision has its own request, which includes the rows that waited in its predecessors.
        if daemon.node.lineage.is_superseded(TaskId(scope)):
            continue
        report = reporter.describe(scope, daemon.clock.now())
        approval = report["approval"]
        if not is_requested:
            pending = ledger.find_approval(scope)
            if approval is not None and approval.kind == "waiver":
                pending = ledger.find_early_release(scope)
                approval = None
            if approval is None and pending is not None:
                approval = reporter.describe_request(scope, pending)
            else:
                approval = None
        if approval is not None:
            name = reporter.get_name(scope)
            blocked = report["blocked"]
            why = None if blocked is None else blocked.why
            approvals.append(_describe_approval(daemon, scope, name, approval, why))
    return approvals


def _describe_approval(
    daemon: Daemon, scope: bytes, name: str, pending: PendingApproval, why: str | None
) -> OpenApproval:
    """Add the short forms and the name of the dataset to the ledger's description of a request."""
    subject = _find_subject(daemon, scope)
    dataset = _find_dataset_name(daemon, scope)
    request = ApprovalRequest(
        kind=pending.kind,
        exposes=pending.exposes,
        devices=pending.devices,
        rows=pending.rows,
        smallest_group=pending.smallest_group,
        per_site=pending.per_site,
        dataset=dataset,
    )
    return OpenApproval(
        id=scope.hex(),
        name=name,
        why=why,
        form=build_approval_form(name, request, subject),
        per_site_form=build_per_site_form(name, request, subject),
        dataset=dataset,
        **msgspec.structs.asdict(pending),
    )


def _find_subject(daemon: Daemon, scope: bytes) -> ShortForm | None:
    """Return the short form of the task or study with this id, or None if this device does not take
    part in it.
    """
    studies = daemon.node.extensions.get(Studies)
    if scope in studies.members and studies.members[scope].has_data:
        from ...operations.descriptions.study_reports import StudyReporter

        return StudyReporter(studies, scope, Seconds(daemon.clock.now())).form
    for task in daemon.tasks():
        if task["id"] == scope.hex() and task["decision"] == OwnerDecision.ACCEPTED:
            return msgspec.convert(task["form"], ShortForm)
    return None


def _find_dataset_name(daemon: Daemon, scope: bytes) -> str | None:
    """Return the dataset that a request concerns. For a task that the device takes no part in, it
    is the one asked to waive.
    """
    scopes = {scope.hex()}
    if (pending := daemon.node.ledger.find_approval(scope)) is not None:
        waived_ids = {own[32:] for own in pending.waivers}
        for history in daemon.node.ledger.state.datasets.all:
            if waived_ids.intersection(history.record.scopes):
                scopes.update(key.hex() for key in history.record.scopes)
    for dataset in daemon.datasets.describe():
        if any(use["id"] in scopes for use in dataset["used_by"]):
            return str(dataset["name"])
    return None
