"""The tasks and studies that standing consent can accept, with the steps that an owner would take
for each kind.

`acceptor.py` decides whether a standing grant covers a request.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, Final, Literal

import msgspec

from protocol.cards.task_revisions import accepts_proposals
from protocol.cards.tasks import Task
from protocol.studies.study_definition import StudyCard

from ...consent.consent_changes import ConsentChange, ConsentRecord, change_consent
from ...consent.grants import Grant
from ...consent.standing_consent import StandingTerms
from ...core.events import ExtensionCommand, Seconds, SetGrant, TaskId
from ...core.studies.coordinator import Studies
from ...core.studies.jobs import PreviewStudy, UnitsUnknown
from ...core.studies.stored_state import TAKING_PART
from ...home.standing_grants import StandingGrant, separate_ends
from ...schemas.grant_schemas import AcceptanceOnTerms
from ...schemas.requests import Proposal
from ...text.errors import ControlError, Exit
from ..acceptance.joining import find_proposal
from ..acceptance.planning import AcceptancePlan, refuse
from ..commands import submit_command
from ..departures import leave_study, leave_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon
    from ...schemas.study_schemas import StudyAcceptance

SPELLINGS_WAIT_S: Final = 30.0
"""Seconds for which a study waits for the analyst's spelling of its categories. An analyst that
contributes no rows never sends one.
"""


LINK_WAIT_S: Final = 10.0
"""Seconds for which a task waits for the notice that makes it the revision of a namesake. Its
author sends that just after the card.
"""


@dataclass
class MessageWaits:
    """The requests that wait for a further message of their author. `is_pending` is true if the
    latest review found one.
    """

    deadlines: dict[bytes, float] = field(default_factory=dict)
    is_pending: bool = False

    def hold(self, request_id: bytes, now: float, wait_s: float, reason: str) -> None:
        """Raise ControlError with the reason until `wait_s` has passed since the first call."""
        if now < self.deadlines.setdefault(request_id, now + wait_s):
            self.is_pending = True
            raise refuse(reason)


@dataclass(frozen=True)
class OwnerRequest(ABC):
    """A task or study with the owner's decision on it. A declined task counts as left."""

    kind: ClassVar[Literal["task", "study"]]
    collection: ClassVar[str]
    """The part of the REST API that holds requests of this kind."""

    daemon: Daemon = field(compare=False, repr=False)
    id: bytes
    card: Task | StudyCard
    author: str
    decision: str
    waits: MessageWaits = field(compare=False, repr=False)

    @property
    def original_id(self) -> bytes:
        """The id that the request had before members added classes or categories."""
        return self.id

    @property
    def known_ids(self) -> tuple[bytes, ...]:
        """The ids of the request and of its earlier revisions."""
        return self.id, self.original_id, *self.daemon.node.lineage.list_former(TaskId(self.id))

    def has_expired(self) -> bool:
        grant = self.get_grant()
        return grant is not None and grant.has_expired(self.daemon.clock.now())

    def runs_under(self, standing: StandingGrant) -> bool:
        """Return True if the device takes part in this request because of a standing grant."""
        if self.decision not in TAKING_PART:
            return False
        grant = self.get_grant()
        if grant is not None and grant.standing:
            return grant.standing == standing.id
        # Release 0.14.0 dropped the link whenever the owner changed a term.
        return any(bytes.fromhex(each.id) in self.known_ids for each in standing.accepted)

    def ends_with(self, standing: StandingGrant) -> bool:
        """Return True if the end of a standing grant under which the request runs applies to it."""
        grant = self.get_grant()
        if grant is None or not grant.is_whole:
            return False
        has_its_date = grant.until is not None and grant.until == standing.link.until
        return bool(grant.standing) or has_its_date

    @property
    def _studies(self) -> Studies:
        return self.daemon.node.extensions.get(Studies)

    @abstractmethod
    def get_grant(self) -> Grant | None:
        """Return the terms under which the request was accepted, or None."""

    @abstractmethod
    def build_acceptance(
        self, terms: StandingTerms, source: str
    ) -> AcceptanceOnTerms | StudyAcceptance:
        """Return the request that an owner would make to accept with the rows of `source`."""

    @abstractmethod
    async def check_values(self, plan: AcceptancePlan) -> AcceptancePlan:
        """Compare the values of the file with the card, and return the plan with any proposal.

        Raises ControlError with the reason if the owner must decide.
        """

    @abstractmethod
    async def move(self, standing: StandingGrant) -> None:
        """Continue under a standing grant that replaces the earlier one."""

    @abstractmethod
    async def leave(self) -> None:
        """Stop taking part."""


@dataclass(frozen=True)
class TaskRequest(OwnerRequest):
    """An open task with a built-in model."""

    kind = "task"
    collection = "tasks"

    card: Task

    @property
    def original_id(self) -> bytes:
        return self.card.amends or self.id

    def get_grant(self) -> Grant | None:
        return self._studies.context.gate.get_restrictions(TaskId(self.id))

    def build_acceptance(self, terms: StandingTerms, source: str) -> AcceptanceOnTerms:
        # An earlier choice for a task of this name takes precedence.
        history = self.daemon.history
        work = history.find_work(self.id)
        is_new = history.find_record(work).id not in work.ids
        has_chosen = self.daemon.sources.table(TaskId(self.id), self.card.name).use is not None
        use = terms.use if is_new and not has_chosen and self.card.has_target else None
        return AcceptanceOnTerms(source=source, use=use)

    async def check_values(self, plan: AcceptancePlan) -> AcceptancePlan:
        # As a mere namesake, a revision would lose the publication and the standing link.
        for other in list_task_requests(self.daemon, self.waits):
            is_namesake = (other.card.name, other.author) == (self.card.name, self.author)
            if is_namesake and other.id != self.id:
                reason = "it may be the revision of a task of this name"
                self.waits.hold(self.id, self.daemon.clock.now(), LINK_WAIT_S, reason)
        if not accepts_proposals(self.card):
            return plan
        found = await find_proposal(self.daemon, plan)
        if found.doubtful:
            labels = ", ".join(found.doubtful)
            raise refuse(f"the labels {labels} may be other names for its classes")
        categories = {name: tuple(values) for name, values in found.categories.items()}
        proposal = Proposal(tuple(found.classes), categories)
        return replace(plan, request=msgspec.structs.replace(plan.request, proposal=proposal))

    async def move(self, standing: StandingGrant) -> None:
        grant = self.daemon.node.get_terms(TaskId(self.id))
        if not grant.standing:
            # Release 0.14.0 dropped the link, and such work moves only with the standing end.
            grant = replace(grant, until=None)
        record = ConsentRecord(grant=separate_ends(grant, self.daemon.home.path))
        change = ConsentChange(standing=standing.link)
        linked = change_consent(record, change, self.daemon.clock.now())
        await submit_command(self.daemon, SetGrant(TaskId(self.id), linked.grant))

    async def leave(self) -> None:
        await leave_task(self.daemon, TaskId(self.id))


@dataclass(frozen=True)
class StudyRequest(OwnerRequest):
    """An open study."""

    kind = "study"
    collection = "studies"

    card: StudyCard

    def get_grant(self) -> Grant | None:
        return self._studies.members[self.id].consent.grant

    def build_acceptance(self, terms: StandingTerms, source: str) -> StudyAcceptance:
        from ...schemas.study_schemas import StudyAcceptance

        return StudyAcceptance(source)

    async def check_values(self, plan: AcceptancePlan) -> AcceptancePlan:
        from ..acceptance.study_joining import plan_study_file

        self._require_spellings()
        file = plan_study_file(self.daemon, plan)
        spellings = self._studies.members[self.id].log.record.spellings
        preview = await self.daemon.read_file(PreviewStudy(self.card.encode(), file, spellings))
        if isinstance(preview, UnitsUnknown):
            raise ControlError(preview.error, preview.next, Exit.SCHEMA)
        if preview.has_doubtful_labels:
            raise refuse("your file has values that may be other spellings of the analyst's")
        return plan

    async def move(self, standing: StandingGrant) -> None:
        disclosure = self._list_disclosures()
        arguments = {"study": self.id, "standing": standing.link, "disclosure": disclosure}
        await submit_command(self.daemon, ExtensionCommand(Studies.name, "renew", arguments))
        self.daemon.history.synchronize()

    def _list_disclosures(self) -> list[str]:
        from ..descriptions.study_reports import StudyReporter

        return StudyReporter(self._studies, self.id, Seconds(self.daemon.clock.now())).disclosure

    async def leave(self) -> None:
        await leave_study(self.daemon, self.id)

    def _require_spellings(self) -> None:
        """Raise ControlError while the analyst's spelling of the categories may still arrive.

        The analyst sends it only after reading its own file, which is later than the invitation.
        Without it, the check for differing spellings would find nothing.
        """
        study = self._studies.members[self.id].log
        has_undeclared_categories = any(
            not column.is_numeric and column.levels is None for column in self.card.columns
        )
        if self.card.epsilon is not None or not has_undeclared_categories or study.record.spellings:
            return
        reason = "it waits for the analyst's spelling of the categories"
        if not self._studies.context.view.is_linked(study.analyst):
            self.waits.deadlines.pop(self.id, None)
            raise refuse(reason)
        self.waits.hold(self.id, self.daemon.clock.now(), SPELLINGS_WAIT_S, reason)


def list_task_requests(daemon: Daemon, waits: MessageWaits) -> list[TaskRequest]:
    """Return the open tasks with built-in models."""
    cards = daemon.node.built_in_tasks
    requests = []
    for summary in daemon.tasks():
        task_id = TaskId(bytes.fromhex(summary["id"]))
        card = cards.get(task_id)
        if card is None or summary["is_closed"]:
            continue
        decision = "left" if summary["declined"] else summary["decision"]
        author = summary["maintainer"] or summary["author"]
        if author != summary["author"]:
            # A member that has taken the task over asks for no more than it could ask for with a
            # task of its own.
            card = replace(card, author=bytes.fromhex(author))
        requests.append(TaskRequest(daemon, task_id, card, author, decision, waits))
    return requests


def list_study_requests(daemon: Daemon, waits: MessageWaits) -> list[StudyRequest]:
    """Return the open studies."""
    requests = []
    for study_id, member in daemon.node.extensions.get(Studies).members.items():
        log = member.log
        if not log.record.is_closed:
            requests.append(
                StudyRequest(
                    daemon, study_id, log.card, log.analyst.hex(), log.record.decision, waits
                )
            )
    return requests
