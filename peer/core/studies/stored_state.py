"""The durable state of a study on one device: the owner's decision, the frozen versions and the log
of questions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from protocol.membership.identity import PeerId
from protocol.signed_envelopes import Signed, card_id
from protocol.studies.study_definition import Question, StudyCard
from protocol.wire import decode

from ...consent.consent_changes import ConsentRecord
from ...consent.grants import Grant
from ...text.reading_doubt import ReadingDoubt
from ..events import Action, Persist, TaskId
from ..notifications import StudyChanged
from ..persisted_records import StoreValue

NAMESPACE: Final = "studies"

ABSENT: Final = "NA"
"""The mapping of a column that is not read."""

TAKING_PART: Final = ("accepted", "optional")


class Enrolment(msgspec.Struct, frozen=True):
    """The local data file and column mapping that a device contributes to a federated analytics
    study.

    `origin` is the id of the privacy budget. With `is_reviewed`, each query needs the owner's
    approval.
    """

    source: str
    mapping: dict[str, str]
    origin: str
    label: str
    is_reviewed: bool = False
    dataset: str = ""
    until: float | None = None
    standing: str = ""
    """The id of the standing grant that accepted the study, which ends at the Unix time `until`."""
    few_rows: int = 0
    """The number of rows, if the owner accepted after a warning that they are too few for the
    per-site rule.
    """
    settles: bool = False
    """True if accepting again may complete the mapping with what the file proves. A study that was
    first accepted with release 0.13 or an earlier one keeps its reading instead.
    """
    accepted_at: float = 0.0
    """The Unix time of the acceptance, or 0 if release 0.16.0 or an earlier one has stored it."""

    @property
    def grant(self) -> Grant:
        return Grant(standing=self.standing, standing_until=self.until)

    @property
    def consent(self) -> ConsentRecord:
        return ConsentRecord(grant=self.grant, is_reviewed=self.is_reviewed)

    def with_consent(self, record: ConsentRecord) -> Enrolment:
        """Return a copy with the review, the standing grant and the end of a consent record."""
        return msgspec.structs.replace(
            self,
            is_reviewed=record.is_reviewed,
            until=record.grant.end,
            standing=record.grant.standing,
        )

    @property
    def dataset_id(self) -> str:
        """The id of the dataset in the registry. Releases up to 0.3.0 stored only `origin`, which
        their datasets take as their id.
        """
        return self.dataset or self.origin

    def list_withdrawn(self, frozen: Enrolment, names: Iterable[str]) -> list[str]:
        """Return the columns that rows hold which were `frozen` under an earlier enrolment, but
        which this one would not read.
        """
        if frozen.dataset_id != self.dataset_id and frozen.source != self.source:
            return list(names)
        withdrawn = []
        for name in names:
            before = frozen.mapping.get(name, name)
            if before != ABSENT and before.casefold() != self.mapping.get(name, name).casefold():
                withdrawn.append(name)
        return withdrawn


class StudyRecord(msgspec.Struct):
    """The persisted definition of a federated analytics study, and whether this device's owner has
    accepted it.

    `versions` maps the id of each snapshot of the study's data to the devices that contributed to
    it. `spellings` holds the frequent labels in the analyst's file, by column.
    """

    card: bytes
    decision: str = "offered"
    enrolment: Enrolment | None = None
    grant_name: str = ""
    is_closed: bool = False
    version: bytes | None = None
    versions: dict[bytes, tuple[bytes, ...]] = {}
    decisions: dict[bytes, str] = {}
    spellings: dict[str, list[str]] = {}
    binary_columns: list[str] = []
    """On the analyst's device, the columns that have two frequent values in its own file."""
    uninformed: set[bytes] = set()
    """The devices that the analyst of a closed large study has yet to tell, and to which it
    therefore still opens circuits.
    """
    former_enrolment: Enrolment | None = None
    """The enrolment that the owner had left under release 0.15.0. It is only read, for the record
    of the study's name.
    """
    frozen_under: dict[bytes, Enrolment] = {}
    """For each version whose enrolment the owner has since changed or left, that enrolment."""


class Checkpoint(msgspec.Struct, frozen=True):
    """The completed sums of an unfinished differentially private query, from which it resumes after
    an interruption.

    `members` and `version` identify the rows that were summed. `totals` holds each noisy total as
    little-endian int64 values, and `rho` is their combined privacy cost.
    """

    members: tuple[bytes, ...] = ()
    version: bytes | None = None
    totals: tuple[bytes, ...] = ()
    rho: float = 0.0


class LogEntry(msgspec.Struct):
    """One statistical query in a study's log, with whether this device's owner approved it and its
    JSON answer or error.

    `snapshot` is the number of the discovery whose rows the answer used. While the question waits,
    it is the one for which the analyst planned it. `absent` lists the members of that snapshot that
    did not answer. `replaced_by` is the number under which the analyst asked the question again,
    after a refresh had changed its categories. `held_back` is the field of a discovery's `Attempt`.
    `doubts` are those about this device's units for which the question was refused.
    """

    signed: bytes
    at: float
    is_approved: bool | None = None
    answer: bytes | None = None
    error: str | None = None
    members: tuple[bytes, ...] = ()
    version: bytes | None = None
    checkpoint: Checkpoint = Checkpoint()
    snapshot: int | None = None
    absent: tuple[bytes, ...] = ()
    replaced_by: int | None = None
    held_back: tuple[bytes, ...] = ()
    doubts: tuple[ReadingDoubt, ...] = ()

    @property
    def is_finished(self) -> bool:
        return self.answer is not None or self.error is not None


class StudyLog:
    """The persisted definition, questions and answers of one study. Mutating methods return the
    actions that store the change.
    """

    def __init__(self, record: StudyRecord, stored: Mapping[str, bytes]) -> None:
        self.record, self.id = record, TaskId(card_id(record.card))
        self.card = decode(StudyCard, decode(Signed, record.card).body)
        self.analyst = PeerId(self.card.analyst)
        self.entries: dict[int, LogEntry] = {}
        self.questions: dict[int, Question] = {}
        self.unfinished: set[int] = set()
        self.asked = 0
        """The number of questions that count towards the card's limit."""
        while (value := stored.get(f"{self.id.hex()}/{len(self.entries) + 1}")) is not None:
            self._index(msgspec.msgpack.decode(value, type=LogEntry))

    @classmethod
    def load_all(cls, stored: Mapping[str, bytes]) -> list[StudyLog]:
        return [
            cls(msgspec.msgpack.decode(value, type=StudyRecord), stored)
            for key, value in stored.items()
            if "/" not in key
        ]

    @property
    def cohort(self) -> tuple[bytes, ...]:
        """The ids of the devices whose data the study currently queries, or () if they are unknown
        to this device.
        """
        return self.record.versions.get(self.record.version or b"", ())

    @property
    def snapshot(self) -> int | None:
        """The number of the latest answered discovery, which fixed the current cohort, rows and
        categories.
        """
        for number in reversed(self.entries):
            if self.is_discovery(number) and self.entries[number].answer is not None:
                return number
        return None

    def find_awaited_refresh(self, number: int) -> int | None:
        """Return the unfinished discovery for which the question `number` must wait, because the
        analyst had asked for new rows before it. That request may since have been repeated.
        """
        refresh = next(filter(self.is_discovery, self.unfinished), None)
        if refresh is None or refresh == number:
            return None
        since_snapshot = range((self.snapshot or 0) + 1, number)
        return refresh if any(map(self.is_discovery, since_snapshot)) else None

    def list_unit_doubts(self, mapping: Mapping[str, str]) -> list[ReadingDoubt]:
        """Return the doubts about this device's units that the current rows have raised, unless
        the owner's `mapping` confirms the unit.
        """
        doubts = {
            doubt.statement: doubt
            for entry in self.entries.values()
            for doubt in entry.doubts
            if entry.version == self.record.version
        }
        return [doubt for doubt in doubts.values() if not doubt.if_yes.items() <= mapping.items()]

    def follow_replacements(self, number: int) -> int:
        """Return the number of the question that stands for the question `number`, which may have
        been asked again.
        """
        while (replacement := self.entries[number].replaced_by) is not None:
            number = replacement
        return number

    def is_discovery(self, number: int) -> bool:
        return number in self.questions and self.questions[number].query.kind == "discover"

    def has_room_for(self, question: Question) -> bool:
        return question.query.kind == "discover" or self.asked < self.card.questions

    def persist(self) -> list[Action]:
        return self._store(self.id.hex(), self.record)

    def persist_entry(self, number: int) -> list[Action]:
        return self._store(f"{self.id.hex()}/{number}", self.entries[number])

    def save_checkpoint(self, number: int, checkpoint: Checkpoint) -> list[Action]:
        entry = self.entries[number]
        if entry.checkpoint == checkpoint or entry.is_finished:
            return []
        entry.checkpoint = checkpoint
        return [action for action in self.persist_entry(number) if isinstance(action, Persist)]

    def append(self, signed: bytes, now: float, snapshot: int | None = None) -> list[Action]:
        self._index(LogEntry(signed, now, snapshot=snapshot))
        return self.persist_entry(len(self.entries))

    def finish(
        self,
        number: int,
        answer: bytes | None,
        error: str | None,
        members: tuple[bytes, ...] = (),
        *,
        is_computed: bool = False,
    ) -> list[Action]:
        """Store the outcome of a question. The snapshot is known only if the outcome `is_computed`
        on this device.
        """
        entry = self.entries[number]
        entry.snapshot = None
        if is_computed and self.is_discovery(number):
            entry.snapshot = number
        elif is_computed:
            entry.snapshot = self.snapshot
            entry.absent = tuple(peer for peer in self.cohort if peer not in members)
        entry.answer = answer
        entry.error = error
        entry.members = members
        entry.version = self.record.version
        entry.checkpoint = Checkpoint()
        self.unfinished.discard(number)
        return self.persist_entry(number)

    def _index(self, entry: LogEntry) -> None:
        number = len(self.entries) + 1
        self.questions[number] = decode(Question, decode(Signed, entry.signed).body)
        self.entries[number] = entry
        self.asked += not self.is_discovery(number)
        if not entry.is_finished:
            self.unfinished.add(number)

    def _store(self, key: str, value: msgspec.Struct) -> list[Action]:
        return [
            Persist((StoreValue(NAMESPACE, key, msgspec.msgpack.encode(value)),)),
            StudyChanged(self.card.name),
        ]
