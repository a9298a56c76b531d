"""The background task that accepts the tasks and studies which a standing grant covers.

It takes the same steps as an owner who accepts a request, and leaves every request that needs a decision to the owner. It runs only while
the device has standing grants.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from protocol.studies.study_definition import StudyCard
from protocol.task_notices import NOTICES
from protocol.tasks import Task

from ..api_client import ControlError, Exit
from ..consent.grants import Grant
from ..consent.standing_consent import StandingTerms, find_excess
from ..core.events import AcceptTask, ExtensionCommand, Seconds, TaskId
from ..core.studies.coordinator import Studies
from ..core.studies.stored_state import Enrolment
from ..daemon.dataset_catalog import list_study_columns
from ..home.standing_grants import AcceptedRequest, StandingGrant, load_standing_grants, save_standing_grants
from .routes.task_lifecycle import send_notice
from .routing import submit_command
from .study_reports import StudyReporter

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

log = logging.getLogger(__name__)

TRIGGERS: Final = (
    "task.offered", "task.revised", "task.left", "study.offered", "questions.changed", "sharing.resumed", "data.read", "standing.changed",
    "task.changed", "peer.connected", "gap",
)  # fmt: skip
"""The events after which a request may have arrived, or have become acceptable."""

MAX_WAIT_S: Final = 600.0
"""Seconds after which the requests are reviewed without an event, because a data file may have been repaired."""

SPELLINGS_WAIT_S: Final = 30.0
"""Seconds for which a study waits for the analyst's spelling of its categories. An analyst that contributes no rows never sends one."""

SPELLINGS_POLL_S: Final = 0.25
"""Seconds between reviews during that wait. The arrival of the spellings causes no event."""


class OwnerRequest(NamedTuple):
    """A task or study with the owner's decision on it. A declined task counts as left."""

    id: bytes
    kind: Literal["task", "study"]
    card: Task | StudyCard
    author: str
    decision: str


class StandingAcceptor:
    """Applies the standing grants of one daemon."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._running: asyncio.Task[None] | None = None
        self._is_due = asyncio.Event()
        self._lock = asyncio.Lock()
        self._spelling_deadlines: dict[bytes, float] = {}
        self._is_awaiting_spellings = False
        self.reasons: dict[bytes, str] = {}
        """The reason why each waiting request of a device with standing consent was not accepted."""

    @property
    def studies(self) -> Studies:
        return self._daemon.node.extensions.get(Studies)

    def start(self) -> None:
        """Start reviewing requests in the background, if there are standing grants and this has not happened yet."""
        if self._running is not None:
            return
        try:
            if self.load():
                self._running = asyncio.create_task(self._run(), name="standing consent")
        except ControlError as error:
            log.error("%s", error.sentence)

    def stop(self) -> None:
        if self._running is not None:
            self._running.cancel()

    def load(self) -> list[StandingGrant]:
        return load_standing_grants(self._daemon.home.path)

    def save(self, grants: list[StandingGrant]) -> None:
        save_standing_grants(self._daemon.home.path, grants)

    def list_active(self) -> list[StandingGrant]:
        """Return the standing grants that are in force."""
        key = self._daemon.identity.key
        now = self._daemon.clock.now()
        return [grant for grant in self.load() if grant.get_state(key, now) == "active"]

    def list_requests(self) -> list[OwnerRequest]:
        """Return the open tasks with built-in models and the open studies."""
        requests = []
        for summary in self._daemon.tasks():
            task_id = TaskId(bytes.fromhex(summary["id"]))
            participation = self.studies.context.table.supported.get(task_id)
            if participation is not None and not summary["is_closed"]:
                decision = "left" if summary["declined"] else summary["decision"]
                author = summary["maintainer"] or summary["author"]
                card = participation.task
                if author != summary["author"]:
                    # A member that has taken the task over asks for no more than it could ask for with a task of its own.
                    card = replace(card, author=bytes.fromhex(author))
                requests.append(OwnerRequest(task_id, "task", card, author, decision))
        for study_id, member in self.studies.members.items():
            record = member.log.record
            if not record.is_closed:
                requests.append(OwnerRequest(study_id, "study", member.log.card, member.log.analyst.hex(), record.decision))
        return requests

    def add_reason(self, status: dict[str, Any]) -> dict[str, Any]:
        """Return a task's status, which also says why standing consent has not accepted the task if its author has such consent."""
        reason = self.reasons.get(bytes.fromhex(status["id"]))
        if reason is None or status["state"] != "offered":
            return status
        return status | {"why": f"{status['why']}. Your standing consent does not cover this task. {reason}"}

    def get_mapping(self, request: OwnerRequest, source: str | None) -> dict[str, str]:
        """Return the column mapping with which a request reads, or would read, the file `source`."""
        if isinstance(request.card, Task):
            return self._daemon.table_for(TaskId(request.id), request.card.name, source, None, None, None).map
        return self._daemon.datasets.complete_mapping(source, list_study_columns(request.card), {})

    async def review(self) -> None:
        """Accept every waiting request that exactly one standing grant covers. Raises ControlError."""
        async with self._lock:
            await self._leave_expired_studies()
            self._remember_refusals()
            reasons = {}
            self._is_awaiting_spellings = False
            for request in self.list_requests():
                if request.decision != "offered":
                    continue
                try:
                    await self._review_request(request)
                except ControlError as error:
                    reasons[request.id] = error.sentence
            if reasons != self.reasons:
                self.reasons = reasons
                self._daemon.publish("standing.reviewed", {"waiting": len(reasons)})

    async def _run(self) -> None:
        watching = asyncio.create_task(self._watch_events(self._daemon.ring.newest), name="standing consent events")
        try:
            while True:
                self._is_due.clear()
                wait_s = MAX_WAIT_S
                try:
                    await self.review()
                    now = self._daemon.clock.now()
                    ends = [grant.statement.terms.until for grant in self.list_active()]
                    wait_s = min([wait_s, *(end - now for end in ends if end is not None)])
                    if self._is_awaiting_spellings:
                        wait_s = min(wait_s, SPELLINGS_POLL_S)
                except ControlError as error:
                    log.error("standing consent was not applied: %s", error.sentence)
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._is_due.wait(), wait_s)
        finally:
            watching.cancel()

    async def _watch_events(self, after: int) -> None:
        lines = [f"\nevent: {kind}\n".encode() for kind in TRIGGERS]
        async for event in self._daemon.ring.follow(after):
            if any(line in event for line in lines):
                self._is_due.set()

    def _remember_refusals(self) -> None:
        grants = self.load()
        refused = [request for request in self.list_requests() if request.decision == "left"]
        has_changed = False
        for grant in grants:
            device = grant.statement.terms.device
            for request in refused:
                if request.author == device and request.card.name not in grant.refused_names:
                    grant.refused_names.append(request.card.name)
                    has_changed = True
        if has_changed:
            self.save(grants)

    async def _leave_expired_studies(self) -> None:
        """Leave the studies whose consent has ended. The egress gate already blocks them, but the analyst would wait for this device."""
        for study_id, member in list(self.studies.members.items()):
            enrolment = member.log.record.enrolment
            if enrolment is not None and enrolment.until is not None and enrolment.until <= self._daemon.clock.now():
                await submit_command(self._daemon, ExtensionCommand(Studies.name, "leave", {"study": study_id}))

    async def _review_request(self, request: OwnerRequest) -> None:
        """Accept a request, unless its author has no standing consent. Raises ControlError with the reason if it must ask."""
        grants = [grant for grant in self.list_active() if grant.statement.terms.device == request.author]
        if not grants:
            return
        excesses = [self._find_obstacle(grant, request) for grant in grants]
        covering = [grant for grant, excess in zip(grants, excesses, strict=True) if excess is None]
        if not covering:
            raise _refuse(str(excesses[-1]))
        if len(covering) > 1:
            raise _refuse("it fits several of your datasets")
        [grant] = covering
        if isinstance(request.card, Task):
            await self._accept_task(grant, request, request.card)
        else:
            self._require_spellings(request.id, request.card)
            await self._accept_study(grant, request)
        self._record(grant, request)

    def _find_obstacle(self, grant: StandingGrant, request: OwnerRequest) -> str | None:
        terms = grant.statement.terms
        if request.card.name in grant.refused_names or request.author in self._daemon.declined.authors:
            return "you have left or declined an earlier request of this name or device"
        if self.studies.context.gate.paused_since is not None:
            return "sharing is paused"
        mapping = self.get_mapping(request, self._get_source(terms))
        return find_excess(terms, request.card, mapping, self._daemon.clock.now())

    def _get_source(self, terms: StandingTerms) -> str:
        dataset = self._daemon.datasets.registry.get(terms.dataset)
        if dataset is None:
            raise _refuse(f"the dataset {terms.dataset_name} was removed")
        return dataset.source

    def _confirm(self, grant: StandingGrant, request: OwnerRequest, mapping: dict[str, str]) -> None:
        """Raise ControlError unless the request is still covered. Reading a file takes time, in which the owner may have decided."""
        if all(active.id != grant.id for active in self.list_active()):
            raise _refuse("the standing consent has ended")
        if request not in self.list_requests():
            raise _refuse("it has changed")
        excess = find_excess(grant.statement.terms, request.card, mapping, self._daemon.clock.now())
        if excess is not None:
            raise _refuse(excess)

    async def _accept_task(self, grant: StandingGrant, request: OwnerRequest, task: Task) -> None:
        daemon = self._daemon
        terms = grant.statement.terms
        task_id = TaskId(request.id)
        table = daemon.table_for(task_id, task.name, self._get_source(terms), None, None, None)
        if table.test or table.sample_weight:
            raise _refuse("this device has a test file or row weights for a task of this name")

        proposal: Mapping[str, Any] = {"classes": [], "categories": {}, "doubtful": []}
        if task.is_extensible:
            settings = {"card": daemon.node.card(task_id), "source": table.source, "map": dict(table.map), "is_forced": False}
            proposal = await daemon.read_file(f"{NOTICES}.compare", settings | {"with_preview": False})
        if proposal["doubtful"]:
            raise _refuse(f"the labels {', '.join(proposal['doubtful'])} may be other names for its classes")
        if proposal["classes"] or proposal["categories"]:
            self._confirm(grant, request, table.map)
            await send_notice(daemon, "propose", task_id, classes=proposal["classes"], categories=proposal["categories"])
            request = self._find_extension(request, task)
            task_id = TaskId(request.id)

        await daemon.try_rows(task_id, table)
        request = self._find_extension(request, task)
        task_id = TaskId(request.id)
        self._confirm(grant, request, table.map)
        daemon.keep_table(task_id, task.name, table)
        await submit_command(daemon, AcceptTask(task_id, grant=self._build_task_grant(grant, task_id)))

    def _find_extension(self, request: OwnerRequest, task: Task) -> OwnerRequest:
        """Return the task of `request` with the classes and categories that members have added meanwhile."""
        original = task.amends or request.id
        for current in self.list_requests():
            if isinstance(current.card, Task) and current.decision == "offered" and (current.card.amends or current.id) == original:
                return current
        raise _refuse("it has changed")

    def _build_task_grant(self, standing: StandingGrant, task_id: TaskId) -> Grant:
        """Return the terms of a task that ends with the standing grant, and keeps the restrictions of an earlier revision."""
        earlier = self.studies.context.gate.get_restrictions(task_id) or Grant()
        until = standing.statement.terms.until
        if earlier.until is not None and not earlier.standing:
            until = earlier.until if until is None else min(until, earlier.until)
        return replace(earlier, until=until, standing=standing.id)

    def _require_spellings(self, study_id: bytes, card: StudyCard) -> None:
        """Raise ControlError while the analyst's spelling of a study's categories may still arrive.

        The analyst sends it only after reading its own file, which is later than the invitation. Without it, the check for differing
        spellings would find nothing.
        """
        study = self.studies.members[study_id].log
        has_undeclared_categories = any(not column.is_numeric and column.levels is None for column in card.columns)
        if card.epsilon is not None or not has_undeclared_categories or study.record.spellings:
            return
        reason = "it waits for the analyst's spelling of the categories"
        if not self.studies.context.view.is_linked(study.analyst):
            self._spelling_deadlines.pop(study_id, None)
            raise _refuse(reason)
        now = self._daemon.clock.now()
        deadline = self._spelling_deadlines.setdefault(study_id, now + SPELLINGS_WAIT_S)
        if now < deadline:
            self._is_awaiting_spellings = True
            raise _refuse(reason)

    async def _accept_study(self, grant: StandingGrant, request: OwnerRequest) -> None:
        terms = grant.statement.terms
        source = self._get_source(terms)
        mapping = self.get_mapping(request, source)
        settings = {"card": request.card.encode(), "study": request.id, "source": source, "map": mapping}
        report = await self._daemon.read_file("studies.check", settings)
        spellings = self.studies.members[request.id].log.record.spellings
        preview = await self._daemon.read_file("studies.preview", settings | {"spellings": spellings})
        if preview["unmatched"]:
            raise _refuse("your file has values that may be other spellings of the analyst's")
        self._confirm(grant, request, mapping)
        enrolment = Enrolment(
            source, mapping, report["origin"], report["label"], dataset=report["dataset"], until=terms.until, standing=grant.id
        )
        disclosure = StudyReporter(self.studies, request.id, Seconds(self._daemon.clock.now())).disclosure
        arguments = {"study": request.id, "enrolment": enrolment, "is_optional": False, "disclosure": disclosure}
        await submit_command(self._daemon, ExtensionCommand(Studies.name, "accept", arguments))

    def _record(self, grant: StandingGrant, request: OwnerRequest) -> None:
        grants = self.load()
        accepted = AcceptedRequest(request.id.hex(), request.card.name, request.kind, self._daemon.clock.now())
        for stored in grants:
            if stored.id == grant.id:
                stored.accepted.append(accepted)
        self.save(grants)
        terms = grant.statement.terms
        self._daemon.publish("standing.accepted", {"task": accepted.name, "author": terms.device_name, "dataset": terms.dataset_name})


def _refuse(reason: str) -> ControlError:
    return ControlError(f"{reason[:1].upper()}{reason[1:]}.", None, Exit.REFUSED)
