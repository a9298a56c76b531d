"""REST endpoints that start, revise, close and take over a task, and propose classes and categories
for it.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.local_columns import list_local_columns
from protocol.cards.task_record import MAX_EXPECTED
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.cards.tasks import TASK, Task
from protocol.signed_envelopes import card_id, sign_card
from protocol.stored_statistics import MAX_CONTRIBUTORS
from protocol.wire import WireError

from ...core.events import AddTask, TaskId
from ...core.tasks.lifecycle import TaskLifecycle
from ...core.tasks.owner_decision import OwnerDecision
from ...core.tasks.participation import Participation
from ...core.tasks.reporting.summary import check_size, describe
from ...core.tasks.serving.contributor_wait import changes_only_description
from ...daemon.process_lifecycle import Daemon
from ...drafting.network_view import Member, is_abandoned_by
from ...drafting.planning import warn_of_lacking_members
from ...drafting.revision import Revision
from ...learning.local_statistics import uses_stored_statistics
from ...local_api.api_client import check_task_supported
from ...operations.acceptance.joining import find_proposal
from ...operations.acceptance.planning import plan_acceptance
from ...operations.commands import explain_task_limit, send_notice, submit_command
from ...schemas.grant_schemas import AcceptanceOnTerms
from ...schemas.requests import Caller, Proposal, RequestModel
from ...schemas.responses import ResponseModel, TaskNamed
from ...schemas.responses.tasks import ProposedValues
from ...status.waits import WaitCause
from ...text.errors import ControlError, Exit
from ..routing import json_route, resolve_task
from .boosting_privacy_limits import enforce_tree_limits
from .datasets import Preview

FINAL_ROWS_WAIT_S: Final = 10.0
"""Seconds for which closing waits for the trainer. A command waits 15 seconds for its response."""

DESCRIPTION_WARNING: Final = (
    "The present model stays in use until its devices have accepted, for at most three days. If the rows of a device that has accepted "
    "change meanwhile, even by new ones, the model lacks each device that sleeps or has not accepted, until it joins."
)

OPEN_REVISION_WARNING: Final = (
    "Gossip lets members work out from an earlier total the statistics of a device that stays out. It therefore begins only when the owner "
    "of every device in those totals has accepted it, or has given a waiver, now or earlier. The others can give up a device after 30 days of absence. "
    "Until then, the last secure model stays as it is. Once gossip has begun, the task cannot return to secure aggregation."
)


class Revised(ResponseModel, frozen=True):
    """The id and definition of a revised task. `keeps_consent` is true if the other participants
    need not accept it again.
    """

    id: str
    task: dict[str, Any]
    keeps_consent: bool
    warnings: list[str]


class ProposalQuery(RequestModel, frozen=True):
    """A request to find the classes and categories in a local file that a task definition lacks.

    `is_forced` also includes labels that look like alternative spellings of existing classes.
    `classes` names the labels to include although fewer than five rows have them.
    """

    source: str | None = None
    map: dict[str, str] | None = None
    is_forced: bool = False
    with_preview: bool = False
    classes: tuple[str, ...] = ()
    caller: Caller = "owner"
    share: tuple[str, ...] = ()


class FoundProposal(ProposedValues, frozen=True, kw_only=True):
    """The values that this device could propose for a task, and a preview of its rows under the
    extended task.
    """

    preview: Preview | None


def routes(daemon: Daemon) -> list[Route]:
    tasks = LifecycleEndpoints(daemon)
    return [
        json_route("POST", "/tasks/{id}/start", tasks.start, command="chinwag task start"),
        json_route(
            "POST", "/tasks/{id}/permit", tasks.permit, command="chinwag task accept --without-rows"
        ),
        json_route("POST", "/tasks/{id}/read", tasks.read, command="chinwag task wait"),
        json_route("POST", "/tasks/{id}/close", tasks.close, command="chinwag task close"),
        json_route(
            "POST", "/tasks/{id}/take-over", tasks.take_over, command="chinwag task take-over"
        ),
        json_route("POST", "/tasks/{id}/revise", tasks.revise, command="chinwag task revise"),
        json_route(
            "POST",
            "/tasks/{id}/compare",
            tasks.compare,
            FoundProposal,
            command="chinwag task accept",
        ),
        json_route(
            "POST", "/tasks/{id}/propose", tasks.propose, command="chinwag task accept --propose"
        ),
    ]


def reject_revised(request: Request, task: Mapping[str, Any]) -> None:
    """Raise ControlError if a request names an outdated revision of a task that this device has not
    joined yet.
    """
    chain, reference = [task["id"], *task["former_ids"]], request.path_params["id"]
    is_current = any(
        id.startswith(reference.lower()) for id in chain[: chain.index(task["original_id"]) + 1]
    )
    if not is_current and reference != task["name"] and task["decision"] != OwnerDecision.ACCEPTED:
        raise ControlError(
            f"Its author has revised {task['name']}.",
            f"chinwag task accept {task['id'][:8]}",
            Exit.REFUSED,
        )


def require_extensible(summary: Mapping[str, Any]) -> None:
    """Raise ControlError unless this device may add classes or categories to a task."""
    remedy = f"ask {summary['maintainer_name'] or 'a member that takes it over'} to run chinwag task revise with --class or --category"
    if not summary["accepts_proposals"]:
        raise ControlError(
            f"Only its author can add classes or categories to {summary['name']}.",
            remedy,
            Exit.REFUSED,
        )


async def close_abandoned(daemon: Daemon, task: Task) -> None:
    """Close the tasks that the author of a new one has left under the same name. Their models stay
    under their ids.
    """
    for old in daemon.tasks():
        is_open_namesake = old["name"] == task.name and not old["is_closed"]
        if is_open_namesake and is_abandoned_by(old, task.author.hex()):
            await send_notice(daemon, "close", bytes.fromhex(old["id"]))


ENDED_BY_START: Final = (
    WaitCause.REMOVAL,
    WaitCause.ROLLING_LOG,
    WaitCause.RESTORED_RUN,
    WaitCause.NEW_DEVICE,
    WaitCause.EARLIER_MODEL,
    WaitCause.EARLIER_ROWS,
    WaitCause.STALLED,
)


def _awaits_absent_devices(status: Mapping[str, Any]) -> bool:
    """Return True if a task's update, or its fresh fit, waits for devices or for its owner."""
    blocked = status.get("blocked")
    if blocked is not None:
        return bool(blocked["cause"] == "absent")
    waits = [status.get("wait"), *(each["wait"] for each in status.get("other_waits", ()))]
    return any(wait is not None and wait["cause"] in ENDED_BY_START for wait in waits)


class LifecycleEndpoints:
    """The endpoints that change a task after its creation."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def permit(self, request: Request) -> TaskNamed:
        """Consent to a task without giving it rows. `chinwag.accept` can then join it, even if it
        was refused, or discloses more than the last task of its name.
        """
        task, summary = resolve_task(self._daemon, request)
        reject_revised(request, summary)
        self._daemon.history.note_permission(task)
        return TaskNamed(id=task.hex())

    async def read(self, request: Request) -> TaskNamed:
        """Update the task's feed, and start reading all that its source holds. From the answer on,
        the `served` record of the status accounts for those rows.
        """
        task, _ = resolve_task(self._daemon, request)
        await self._daemon.read_source(task)
        return TaskNamed(id=task.hex())

    async def start(self, request: Request) -> TaskNamed:
        """Let a task go on without the devices that it waits for. Only its author may end the wait
        for the expected ones.
        """
        task, summary = resolve_task(self._daemon, request)
        is_waiting_for_absent = any(
            status["id"] == summary["id"] and _awaits_absent_devices(status)
            for status in self._daemon.status()["tasks"]
        )
        if not summary["expected"] and not is_waiting_for_absent:
            if summary["is_closed"]:
                message = f"{summary['name']} is closed, so it waits for no device."
                raise ControlError(message, "chinwag task list", Exit.REFUSED)
            message = f"{summary['name']} expects no particular devices; it starts when {summary['thresholds']['min_peers']} take part."
            raise ControlError(
                message, f"chinwag task revise {task.hex()[:8]} --min-peers N", Exit.REFUSED
            )
        await send_notice(self._daemon, "start", task)
        return TaskNamed(id=task.hex())

    async def close(self, request: Request) -> TaskNamed:
        """End a task on all devices, which keep their models. Only its author may do this."""
        task, _ = resolve_task(self._daemon, request)
        await send_notice(self._daemon, "close", task)
        # This stores the final rows, so that a file which the owner changes next is not among them.
        renewal = self._daemon.served_models.refresh(task, is_asked=False)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(renewal), FINAL_ROWS_WAIT_S)
        return TaskNamed(id=task.hex())

    async def take_over(self, request: Request) -> TaskNamed:
        """Take over the task of a revoked author, so that this device can start, revise and close
        it, and new members receive it.
        """
        task, summary = resolve_task(self._daemon, request)
        if summary["author"] == self._daemon.identity.peer.hex():
            raise ControlError(
                f"This device is the author of {summary['name']} already.", None, Exit.REFUSED
            )
        if summary["maintainer"] == summary["author"]:
            message = (
                f"{summary['author_name']}, the author of {summary['name']}, is still a member."
            )
            remedy = f"if it is lost, on the network's founder: {shlex.join(['chinwag', 'revoke', summary['author_name']])}"
            raise ControlError(message, remedy, Exit.REFUSED)
        await send_notice(self._daemon, "take-over", task)
        return TaskNamed(id=task.hex())

    async def revise(self, request: Request, params: Revision) -> Revised:
        """Supersede a task by a revision of the same name. Only its author may do this, and must
        then accept the revision.
        """
        identity = self._daemon.identity
        task_id, summary = resolve_task(self._daemon, request)
        check_task_supported(summary)
        task = self._daemon.node.built_in_tasks.get(task_id)
        if task is None:
            raise ControlError(
                "A custom model's task cannot be revised.",
                f"chinwag task close {task_id.hex()[:8]}",
                Exit.REFUSED,
            )
        if summary["maintainer"] not in (identity.peer.hex(), summary["author"]):
            raise ControlError(
                f"The author of {task.name} was revoked.",
                f"chinwag task take-over {task_id.hex()[:8]}",
                Exit.REFUSED,
            )
        if summary["maintainer"] != identity.peer.hex():
            raise ControlError(
                f"Only {summary['author_name']}, the author of {task.name}, can revise it.",
                None,
                Exit.REFUSED,
            )
        now = self._daemon.clock.now()
        lifecycle = self._daemon.node.extensions.get(TaskLifecycle)
        participants = lifecycle.list_participants(task_id, now)
        basis = task
        if params.privacy == "sums":
            secure = self._find_frozen_revision(task_id, task.name)
            basis = replace(secure.task, created=task.created)
            # A contributor that has refused gossip must get the chance to take part again.
            _, contributors = self._daemon.node.ledger.state.get_latest(secure.task_id)
            participants = tuple(sorted({*participants, *contributors})[:MAX_EXPECTED])
        local_columns = list_local_columns(basis, self._daemon.node.built_in_tasks)
        basis = replace(basis, local_columns=local_columns or None)
        stores_statistics = len(lifecycle.versions.describe()) < MAX_CONTRIBUTORS
        latest_aggregate, _ = self._daemon.node.ledger.state.get_latest(task_id)
        try:
            revised = params.apply(
                basis,
                participants,
                int(now),
                stores_statistics=stores_statistics,
                may_repeat=task.epsilon is not None and not latest_aggregate,
            )
            if revised.author != identity.peer:
                revised = replace(revised, author=identity.peer, network=identity.network)
            check_size(revised)
            card = sign_card(TASK, revised.encode(), identity.key)
        except WireError as error:
            raise ControlError(
                f"{task.name} cannot be revised: {error}.", "chinwag task revise --help", Exit.USAGE
            ) from None
        if summary["decision"] == OwnerDecision.ACCEPTED:
            enforce_tree_limits(self._daemon, revised)
        revision = TaskId(card_id(card))
        if not params.is_preview:
            await submit_command(self._daemon, AddTask(card))
            if all(known["id"] != revision.hex() for known in self._daemon.tasks()):
                raise explain_task_limit(self._daemon)
            await send_notice(self._daemon, "close", task_id, successor=revision)
        members = msgspec.convert(lifecycle.versions.describe(), list[Member])
        warnings = warn_of_lacking_members(revised.needs or (), revised.updates, members)
        if task.hides_device_totals and not revised.has_private_sums:
            warnings.append(OPEN_REVISION_WARNING)
        has_exact_model = uses_stored_statistics(task) and "weights" not in task.parts
        if has_exact_model and changes_only_description(task, revised):
            warnings.append(DESCRIPTION_WARNING)
        keeps_consent = is_covered_by_consent(task, revised)
        return Revised(revision.hex(), describe(revision, revised), keeps_consent, warnings)

    def _find_frozen_revision(self, task_id: TaskId, name: str) -> Participation:
        secure = self._daemon.node.ledger.open_revisions.find_frozen_revision(task_id)
        if secure is None:
            raise ControlError(
                f"{name} has no waiting proposal to go on by gossip, so there is none to withdraw. "
                "An open task must be closed and created again to become secure.",
                shlex.join(["chinwag", "task", "show", name]),
                Exit.REFUSED,
            )
        return secure

    async def compare(self, request: Request, params: ProposalQuery) -> Mapping[str, Any]:
        """List the local classes and frequent categories that a task definition lacks. Nothing
        leaves this device.
        """
        task, _ = self.resolve_extensible(request)
        acceptance = AcceptanceOnTerms(
            source=params.source, map=params.map, caller=params.caller, share=params.share
        )
        plan = await plan_acceptance(self._daemon, task, acceptance)
        proposal = await find_proposal(
            self._daemon,
            plan,
            is_forced=params.is_forced,
            with_preview=params.with_preview,
            named=params.classes,
        )
        return proposal.to_json()

    async def propose(self, request: Request, params: Proposal) -> TaskNamed:
        """Add classes and categories to a task definition on all devices, and return the id of the
        extended task.
        """
        task, _ = self.resolve_extensible(request)
        await send_notice(
            self._daemon, "propose", task, classes=params.classes, categories=params.categories
        )
        return TaskNamed(id=resolve_task(self._daemon, request)[0].hex())

    def resolve_extensible(self, request: Request) -> tuple[TaskId, Mapping[str, Any]]:
        """Return the id and summary of the task to which a request would add classes or categories.

        Raises ControlError if the task does not allow this.
        """
        task, summary = resolve_task(self._daemon, request)
        reject_revised(request, summary)
        require_extensible(summary)
        return task, summary
