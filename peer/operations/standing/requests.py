"""The tasks and studies that standing consent can accept, with the steps that an owner would take
for each kind.

`acceptor.py` decides whether a standing grant covers a request.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, Final, Literal

import msgspec

from protocol.cards.task_revisions import accepts_proposals
from protocol.cards.tasks import Task
from protocol.studies.study_definition import StudyCard

from ...consent.consent_changes import ConsentChange, ConsentRecord, change_consent
from ...consent.grants import Grant
from ...core.events import AcceptTask, ExtensionCommand, LeaveTask, Seconds, SetGrant, TaskId
from ...core.studies.coordinator import Studies
from ...core.studies.jobs import PreviewStudy, RegisterStudyFile, StudyFile, UnitsUnknown
from ...core.studies.stored_state import TAKING_PART, Enrolment
from ...core.tasks.owner_decision import OwnerDecision
from ...daemon.dataset_catalog import list_study_columns
from ...home.standing_grants import StandingGrant, load_standing_grants
from ...text.errors import ControlError, Exit
from ...worker.requests import CategoriesProposed, ProposeCategories
from ..commands import submit_command

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

SPELLINGS_WAIT_S: Final = 30.0
"""Seconds for which a study waits for the analyst's spelling of its categories. An analyst that
contributes no rows never sends one.
"""

Confirm = Callable[["OwnerRequest", dict[str, str]], None]
"""Callback that raises ControlError unless the standing grant still covers a request with this
column mapping.
"""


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

    @property
    def original_id(self) -> bytes:
        """The id that the request had before members added classes or categories."""
        return self.id

    @property
    def known_ids(self) -> tuple[bytes, ...]:
        """The ids of the request and of its earlier revisions."""
        return self.id, self.original_id, *self.daemon.node.lineage.list_former(TaskId(self.id))

    def may_revise(self, other: OwnerRequest, datasets: Mapping[str, str]) -> bool:
        """Return True if this request may turn out to be a revision of another task, whose
        terms, dataset or mapping it lacks so far. `datasets` maps the id of each standing grant in
        force to that of its dataset.
        """
        return False

    def has_other_dataset(self, dataset_id: str) -> bool:
        """Return True if this request, or an earlier revision of it, was accepted with another
        dataset.
        """
        return False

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
    def get_mapping(self, source: str) -> dict[str, str]:
        """Return the column mapping with which the request reads, or would read, the file
        `source`.
        """

    @abstractmethod
    def get_grant(self) -> Grant | None:
        """Return the terms under which the request was accepted, or None."""

    @abstractmethod
    async def accept(self, standing: StandingGrant, source: str, confirm: Confirm) -> None:
        """Accept the request with the rows of `source`. Raises ControlError with the reason if the
        owner must decide.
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

    def may_revise(self, other: OwnerRequest, datasets: Mapping[str, str]) -> bool:
        is_namesake = (other.kind, other.card.name) == (self.kind, self.card.name)
        if not is_namesake or other.author != self.author or other.id == self.id:
            return False
        if other.decision == OwnerDecision.OFFERED:
            # A revision that waits for the owner still holds the choices for its predecessor.
            return bool(self.daemon.node.lineage.list_former(TaskId(other.id)))
        if other.decision != OwnerDecision.ACCEPTED:
            return False
        grant = self._separate_ends(other.get_grant() or Grant())
        own_terms = replace(grant, standing="", standing_until=None)
        # Work that the owner or an earlier standing grant accepted must not receive another end.
        if grant.standing not in datasets or own_terms != Grant() or other.has_expired():
            return True
        if other.has_other_dataset(datasets[grant.standing]):
            return True
        table = self.daemon.sources.table(TaskId(self.id), self.card.name)
        other_table = self.daemon.sources.table(TaskId(other.id), self.card.name)
        return table.map != other_table.map

    def has_other_dataset(self, dataset_id: str) -> bool:
        task_id = TaskId(self.id)
        sources = self.daemon.sources
        # A new task may find the settings of an unrelated one of the same name.
        is_new = self.decision == OwnerDecision.OFFERED and not sources.list_former(task_id)
        if is_new or not sources.has_table(task_id, self.card.name):
            return False
        source = sources.table(task_id, self.card.name).source
        dataset = self.daemon.datasets.registry.find(source) if source else None
        return dataset is None or dataset.id != dataset_id

    def get_mapping(self, source: str) -> dict[str, str]:
        return self.daemon.tables.resolve(TaskId(self.id), self.card.name, source).map

    def get_grant(self) -> Grant | None:
        return self._studies.context.gate.get_restrictions(TaskId(self.id))

    async def accept(self, standing: StandingGrant, source: str, confirm: Confirm) -> None:
        daemon = self.daemon
        task_id = TaskId(self.id)
        # Release 0.4.0 held out rows from validated tasks. Only the owner, who reads the form, ends
        # that in a later revision.
        may_end_holdout = not daemon.tables.has_joined_validation(task_id, self.card.name)
        table = daemon.tables.resolve(
            task_id, self.card.name, source, may_end_holdout=may_end_holdout
        )
        if table.test or table.sample_weight:
            raise refuse("this device has a test file or row weights for a task of this name")
        use = standing.statement.terms.use
        # An earlier choice for a task of this name takes precedence.
        is_new = not daemon.sources.has_table(task_id, self.card.name)
        if use is not None and is_new and self.card.has_target:
            table = msgspec.structs.replace(table, use=use)

        proposal = CategoriesProposed()
        if self._may_propose():
            # Standing consent does not cover the name of a rare class, so its rows are skipped.
            job = ProposeCategories(
                daemon.node.card(task_id), table.source or "", dict(table.map), with_rare=False
            )
            proposal = await daemon.read_file(job)
        if proposal.doubtful:
            raise refuse(
                f"the labels {', '.join(proposal.doubtful)} may be other names for its classes"
            )
        if proposal.classes or proposal.categories:
            from ..commands import send_notice

            confirm(self, table.map)
            await send_notice(
                daemon,
                "propose",
                task_id,
                classes=proposal.classes,
                categories=proposal.categories,
            )
            task_id = TaskId(self._find_extension().id)

        opened = await daemon.try_rows(task_id, table)
        if opened.is_partly_labelled:
            raise refuse(
                "it has several targets and your rows are only partly labelled, so it can reveal single rows"
            )
        extension = self._find_extension()
        task_id = TaskId(extension.id)
        confirm(extension, table.map)
        daemon.tables.save(task_id, self.card.name, table)
        grant = self._link(daemon.node.get_terms(task_id), standing)
        await submit_command(daemon, AcceptTask(task_id, grant=grant))

    async def move(self, standing: StandingGrant) -> None:
        grant = self.daemon.node.get_terms(TaskId(self.id))
        if not grant.standing:
            # Release 0.14.0 dropped the link, and such work moves only with the standing end.
            grant = replace(grant, until=None)
        await submit_command(self.daemon, SetGrant(TaskId(self.id), self._link(grant, standing)))

    async def leave(self) -> None:
        await submit_command(self.daemon, LeaveTask(TaskId(self.id), False))

    def _may_propose(self) -> bool:
        """Return True if the task accepts proposals, and every participant can follow them."""
        are_current = all(member["is_current"] for member in self.daemon.status()["members"])
        return accepts_proposals(self.card) and (self.card.uses_ledger or are_current)

    def _find_extension(self) -> TaskRequest:
        """Return this task with the classes and categories that members have added meanwhile."""
        for current in list_task_requests(self.daemon):
            if (
                current.decision == OwnerDecision.OFFERED
                and current.original_id == self.original_id
            ):
                return current
        raise refuse("it has changed")

    def _link(self, grant: Grant, standing: StandingGrant) -> Grant:
        """Return the owner's terms under a standing grant and its end."""
        record = ConsentRecord(grant=self._separate_ends(grant))
        change = ConsentChange(standing=standing.link)
        return change_consent(record, change, self.daemon.clock.now()).grant

    def _separate_ends(self, grant: Grant) -> Grant:
        """Return the terms with the owner's own end. Release 0.14.0 stored one date, which is the
        owner's unless it is that of the standing grant.
        """
        stored = load_standing_grants(self.daemon.home.path)
        ends = {standing.id: standing.link.until for standing in stored}
        if grant.standing_until in (None, ends.get(grant.standing)):
            return grant
        return replace(grant, until=grant.end)


@dataclass
class SpellingWaits:
    """The studies that wait for their analyst's spellings. `is_pending` is true if the latest
    review found one.
    """

    deadlines: dict[bytes, float] = field(default_factory=dict)
    is_pending: bool = False


@dataclass(frozen=True)
class StudyRequest(OwnerRequest):
    """An open study."""

    kind = "study"
    collection = "studies"

    card: StudyCard
    waits: SpellingWaits = field(compare=False)

    def get_mapping(self, source: str) -> dict[str, str]:
        return self.daemon.datasets.complete_mapping(source, list_study_columns(self.card), {})

    def get_grant(self) -> Grant | None:
        return self._studies.members[self.id].consent.grant

    async def accept(self, standing: StandingGrant, source: str, confirm: Confirm) -> None:
        self._require_spellings()
        mapping = self.get_mapping(source)
        card = self.card.encode()
        file = StudyFile(source, mapping, settles=True)
        report = await self.daemon.read_file(RegisterStudyFile(card, self.id, file))
        spellings = self._studies.members[self.id].log.record.spellings
        preview = await self.daemon.read_file(PreviewStudy(card, file, spellings))
        if isinstance(preview, UnitsUnknown):
            raise ControlError(preview.error, preview.next, Exit.SCHEMA)
        if preview.has_doubtful_labels:
            raise refuse("your file has values that may be other spellings of the analyst's")

        confirm(self, mapping)
        enrolment = Enrolment(
            source,
            mapping | report.settled,
            report.origin,
            report.label,
            dataset=report.dataset,
            settles=True,
        )
        change = ConsentChange(standing=standing.link)
        record = change_consent(enrolment.consent, change, self.daemon.clock.now())
        arguments = {
            "study": self.id,
            "enrolment": enrolment.with_consent(record),
            "is_optional": False,
            "disclosure": self._list_disclosures(),
        }
        await submit_command(self.daemon, ExtensionCommand(Studies.name, "accept", arguments))

    async def move(self, standing: StandingGrant) -> None:
        disclosure = self._list_disclosures()
        arguments = {"study": self.id, "standing": standing.link, "disclosure": disclosure}
        await submit_command(self.daemon, ExtensionCommand(Studies.name, "renew", arguments))

    def _list_disclosures(self) -> list[str]:
        from ..descriptions.study_reports import StudyReporter

        return StudyReporter(self._studies, self.id, Seconds(self.daemon.clock.now())).disclosure

    async def leave(self) -> None:
        await submit_command(
            self.daemon, ExtensionCommand(Studies.name, "leave", {"study": self.id})
        )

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
        now = self.daemon.clock.now()
        deadline = self.waits.deadlines.setdefault(self.id, now + SPELLINGS_WAIT_S)
        if now < deadline:
            self.waits.is_pending = True
            raise refuse(reason)


def list_task_requests(daemon: Daemon) -> list[TaskRequest]:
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
        requests.append(TaskRequest(daemon, task_id, card, author, decision))
    return requests


def list_study_requests(daemon: Daemon, waits: SpellingWaits) -> list[StudyRequest]:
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


def refuse(reason: str) -> ControlError:
    """Return the error that tells the owner why standing consent has not accepted a request."""
    return ControlError(f"{reason[:1].upper()}{reason[1:]}.", None, Exit.REFUSED)
