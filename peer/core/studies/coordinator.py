"""The node extension that holds all studies and keeps each analyst and its members in step."""

from __future__ import annotations

import unicodedata
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

from protocol.membership.identity import PeerId
from protocol.messages import MAX_TASK_CARD_BYTES, Message
from protocol.signed_envelopes import card_id, open_card
from protocol.studies.circuits import PIECE_BYTES, Cells, StudyPiece
from protocol.studies.messages import (
    CIRCUIT_ID_PREFIX,
    STUDIES,
    ColumnSpellings,
    StudyAnswer,
    StudyAsk,
    StudyOffer,
    StudyReport,
    StudySpellings,
    StudyState,
)
from protocol.studies.star_sum import StudyKeys, StudySum
from protocol.studies.study_definition import LATEST_REVISION, QUESTION, STUDY, Question, StudyCard
from protocol.wire import WireError, decode

from ...text.formatting import escape_unprintable
from ..events import Action, ExtensionCommand, LinkId, Persist, Seconds, Trained
from ..notifications import CommandRejected, StudyChanged, StudyOffered
from ..overlay.connection_table import Link
from ..persisted_records import Saved, StoreValue
from ..protocol_extension import Extension, NodeContext
from ..release_rule.coordinator import LedgerCoordinator
from .analyst import Analyst
from .circuit_router import Channel, Circuit, CircuitRouter
from .commands import COMMANDS, CommandRefused, replan_outdated
from .jobs import AnswerQuestion, DeleteStudyRows, ReadStudyRows
from .member import Member
from .star_sum_runner import StarSumRunner
from .stored_state import NAMESPACE, TAKING_PART, StudyLog, StudyRecord

MAX_OPEN_STUDIES: Final = 16
"""The number of open studies per analyst that a device keeps."""

CATCH_UP_S: Final = 0.02
"""The interval between old log entries on one link, which keeps both sides within the message rate
limit.
"""

MAX_INVITED: Final = 48
"""The number of known devices that an analyst dials to offer them a study."""

MAINTAIN_S: Final = 2.0
"""The interval at which the analyst of a large study opens the circuits that it lacks."""


class Studies(Extension):
    """The subprotocol for federated analytics studies, in which one device asks statistical queries
    over the other devices' data.

    It routes messages, user commands and job results to each study. The messages of a large study
    travel only over circuits, and those of any other study only over connections.
    """

    name = STUDIES
    jobs = (ReadStudyRows, AnswerQuestion, DeleteStudyRows)
    messages = (StudyOffer, StudyState, StudyReport, StudyAsk, StudyAnswer, StudySpellings, Cells)

    def __init__(self, context: NodeContext, saved: Saved, ledger: LedgerCoordinator) -> None:
        super().__init__(context, saved)
        self._ledger = ledger
        self.members: dict[bytes, Member] = {}
        self.analysts: dict[bytes, Analyst] = {}
        self.router = CircuitRouter(context, self)
        self._star_sums: dict[bytes, StarSumRunner] = {}
        self._sent: dict[bytes, dict[tuple[bytes, type[Message]], object]] = {}
        """The last message of each study and type, or its question number, that was sent to each
        connected peer.
        """
        self._incoming: dict[tuple[LinkId | bytes, bytes], tuple[StudyAnswer, bytearray]] = {}
        """The answers that are being received, by channel and transfer id."""
        self._maintain_at: float | None = 0.0
        self._n_revocations = len(context.membership.revocations)
        self._catch_up_at: dict[bytes, float] = {}
        self._due: float | None = None
        self._consent_state = self._get_consent_state()
        for log in StudyLog.load_all(saved.values.get(NAMESPACE, {})):
            self._register(log)

    # Handlers

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self.router.on_link_up(link, now)
        self._resend_state(link.peer, now, is_large=False)
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self.router.on_link_down(link, now)
        self._incoming = {
            key: transfer for key, transfer in self._incoming.items() if key[0] != link.id
        }
        self._resend_state(link.peer, now, is_large=False)
        return []

    def on_circuit_changed(self, circuit: Circuit, now: Seconds) -> None:
        self._incoming = {
            key: transfer for key, transfer in self._incoming.items() if key[0] != circuit.id
        }
        self._resend_state(circuit.peer, now, is_large=True)

    def _resend_state(self, peer: PeerId, now: Seconds, *, is_large: bool) -> None:
        """Schedule the state of the large or the other studies to be resent to a peer, since
        messages may have been lost.
        """
        studies = {
            study for study, member in self.members.items() if member.log.card.is_large == is_large
        }
        sent = {
            key: value
            for key, value in self._sent.pop(peer, {}).items()
            if key[0] in self.members and key[0] not in studies
        }
        if sent:
            self._sent[peer] = sent
        self._catch_up_at.pop(peer, None)
        for study in studies & self.analysts.keys():
            if self._find_channel(self.members[study].log, peer) is None:
                self.analysts[study].reports.pop(peer, None)
        if studies:
            self._due = now

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if isinstance(message, Cells):
            return self.router.receive(link, message, now)
        return self._receive(link, message, now)

    def on_circuit_message(self, circuit: Circuit, message: Message, now: Seconds) -> list[Action]:
        match message:
            case StudyKeys() | StudySum():
                return [
                    action
                    for runner in self._star_sums.values()
                    for action in runner.receive(circuit.peer, message, now)
                ]
            case StudyPiece(xid, data):
                return self.on_chunk(circuit, xid, data, now)
            case StudyState(is_closed=True):
                # A site cannot dial the analyst of a large study, so the analyst repeats this
                # message until it is acknowledged.
                self.router.send(circuit, StudyReport(message.study, "left", 0, (), False))
            case StudyReport() if (
                message.study in self.analysts and self.members[message.study].log.record.is_closed
            ):
                return self._note_informed(self.members[message.study].log, circuit.peer, message)
        return self._receive(circuit, message, now)

    def _note_informed(self, log: StudyLog, peer: PeerId, report: StudyReport) -> list[Action]:
        if report.decision != "left" or peer not in log.record.uninformed:
            return []
        log.record.uninformed.remove(peer)
        return log.persist()

    def _receive(self, link: Channel, message: Message, now: Seconds) -> list[Action]:
        assert link.peer is not None
        match message:
            case StudyOffer(card):
                return self._add_card(card, link.peer, link)
            case StudyAsk(signed):
                return self._add_question(signed, link, now)
            case StudySpellings() if member := self._find_study(message.study, link):
                spellings = {column.name: list(column.labels) for column in message.columns}
                if spellings != member.log.record.spellings:
                    member.log.record.spellings = spellings
                    return member.log.persist()
            case StudyReport() if message.study in self.analysts and _may_carry(
                link, self.members[message.study].log.card
            ):
                self.members[message.study].is_dirty = True
                return self.analysts[message.study].on_report(link.peer, message)
            case StudyState() if member := self._find_study(message.study, link):
                if message.is_closed and not member.log.record.grant_name:
                    return self._forget(member.log)
                return member.follow(message, now)
            case StudyAnswer() if (
                member := self._find_study(message.study, link)
            ) and message.number in member.log.unfinished:
                if message.error is not None:
                    return member.log.finish(message.number, None, message.error, message.members)
                if sum(key[0] == link.id for key in self._incoming) < MAX_OPEN_STUDIES:
                    self._incoming[link.id, message.xid] = message, bytearray()
                    self._expect_answer(link, message)
            case StudyAnswer() if (
                self._find_study(message.study, link)
                and len(self.expected_bytes) < MAX_OPEN_STUDIES
            ):
                self._expect_answer(link, message)  # A duplicate after a reconnection is discarded.
        return []

    def _expect_answer(self, channel: Channel, message: StudyAnswer) -> None:
        if isinstance(channel, Link):
            self.expect_chunks(channel, message.xid, message.size)

    def on_chunk(self, link: Channel, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        if (link.id, xid) not in self._incoming:
            return []
        message, content = self._incoming[link.id, xid]
        content += data
        if len(content) < message.size:
            return []
        del self._incoming[link.id, xid]
        member = self.members[message.study]
        member.is_dirty = True
        if message.number in member.log.unfinished:
            return member.log.finish(message.number, bytes(content), None, message.members)
        return []

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Execute the owner's command to create, accept, leave or close a study, or to ask, review
        or cancel a question.
        """
        arguments = dict(command.arguments)
        try:
            if command.verb == "create":
                if self.context.gate.paused_since is not None:
                    raise CommandRefused(
                        "sharing is paused, and a new study would be announced to all devices"
                    )
                if not (actions := self._add_card(arguments["card"], self.context.me, None)):
                    raise CommandRefused(
                        f"this device has {MAX_OPEN_STUDIES} open studies already; close one with chinwag study close"
                    )
                self._maintain_at = now
                return actions
            member = self.members.get(arguments.pop("study"))
            if member is None or member.log.record.is_closed:
                raise CommandRefused("the study is closed")
            member.is_dirty = True
            if (
                command.verb == "close"
                and member.log.card.is_large
                and member.log.id in self.analysts
            ):
                member.log.record.uninformed = {
                    *self.analysts[member.log.id].reports,
                    *member.log.record.decisions,
                } - {self.context.me}
            return COMMANDS[command.verb](member, now, **arguments)
        except CommandRefused as error:
            return [CommandRejected(str(error))]

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        return self.members[result.task].on_job_done(result, now)

    def advance(self, now: Seconds) -> list[Action]:
        self._maintain_circuits(now)
        actions = [action for runner in self._star_sums.values() for action in runner.tick(now)]
        consent_state = self._get_consent_state()
        is_due = consent_state != self._consent_state or (
            self._due is not None and self._due <= now
        )
        if is_due:
            self._due = None
            self._consent_state = consent_state
        for study, member in self.members.items():
            # The ledger and the budgets announce no changes, so waiting questions are reconsidered
            # after every event.
            if is_due or member.is_dirty or (member.state.queue and not member.is_running):
                if study in self.analysts:
                    actions += self._lead(member, self.analysts[study], now)
                else:
                    actions += self._report(member, now)
                member.is_dirty = False
        return actions + self.router.flush(now)

    def _get_consent_state(self) -> tuple[float | None, float]:
        """Return the facts about the whole device on which the readiness of each study depends."""
        return self.context.gate.paused_since, self.context.membership.consent_valid_from

    def next_deadline(self) -> float | None:
        deadlines = [self._due, self._maintain_at, self.router.next_deadline()]
        deadlines += [runner.deadline for runner in self._star_sums.values()]
        return min((deadline for deadline in deadlines if deadline is not None), default=None)

    @property
    def wanted(self) -> Collection[PeerId]:
        peers = self.router.wanted
        for study, member in self.members.items():
            if member.log.card.is_large:
                peers.update(member.partners)
                continue
            if member.has_data:
                peers.add(member.log.analyst)
            if study in self.analysts and not member.log.record.is_closed:
                invited = member.log.cohort or list(self.context.view.neighbours)[:MAX_INVITED]
                peers.update(map(PeerId, invited))
        return [
            peer
            for peer in peers
            if peer != self.context.me and not self.context.view.is_linked(peer)
        ]

    @property
    def pinned(self) -> Collection[PeerId]:
        return self.router.pinned.union(*(member.partners for member in self.members.values()))

    # Circuits

    def _maintain_circuits(self, now: Seconds) -> None:
        if self._n_revocations != len(self.context.membership.revocations):
            self._n_revocations = len(self.context.membership.revocations)
            self.router.close_barred(now)
        if self._maintain_at is None or now < self._maintain_at:
            return
        logs = [
            self.members[study].log
            for study in self.analysts
            if self.members[study].log.card.is_large
        ]
        sites = self._list_sites(logs)
        self.router.maintain(sites, now)
        is_active = bool(sites) or any(not log.record.is_closed for log in logs)
        self._maintain_at = now + MAINTAIN_S if is_active else None

    def _list_sites(self, logs: list[StudyLog]) -> list[PeerId]:
        """Return the devices to which this device's large studies need circuits, with those that
        have accepted first.
        """
        neighbours = self.context.view.neighbours
        accepted: list[bytes] = []
        others: list[bytes] = []
        for log in logs:
            if log.record.is_closed:
                others += sorted(peer for peer in log.record.uninformed if peer in neighbours)
            else:
                accepted += self.analysts[log.id].enrolled
                others += neighbours
        membership = self.context.membership
        sites = dict.fromkeys(map(PeerId, accepted + others))
        return [
            site
            for site in sites
            if site != self.context.me
            and site not in membership.guests
            and not membership.is_barred(site)
        ]

    def _find_channel(self, log: StudyLog, peer: PeerId) -> Channel | None:
        if log.card.is_large:
            return self.router.get_circuit(peer, is_analyst=log.id in self.analysts)
        return self.link_to(peer)

    def _list_channels(self, log: StudyLog) -> dict[PeerId, Channel]:
        """Return the channel to each device that the analyst of a study can reach."""
        channels: Iterable[Channel] = (
            self.router.list_site_circuits() if log.card.is_large else self.links.values()
        )
        return {channel.peer: channel for channel in channels if channel.peer is not None}

    # Receiving

    def _register(self, log: StudyLog) -> None:
        if log.card.is_large:
            self._star_sums[log.id] = StarSumRunner(self.context, self.router, log.analyst)
        self.members[log.id] = Member(
            self.context, self._ledger, log, self._star_sums.get(log.id, self.context.sums)
        )
        if log.analyst == self.context.me:
            self.analysts[log.id] = Analyst(self.members[log.id])

    def _forget(self, log: StudyLog) -> list[Action]:
        del self.members[log.id]
        self._star_sums.pop(log.id, None)
        self._sent.get(log.analyst, {}).pop((log.id, StudyReport), None)
        return [
            Persist((StoreValue(NAMESPACE, log.id.hex(), None),)),
            StudyChanged(log.card.name),
        ]

    def _find_study(self, study: bytes, channel: Channel) -> Member | None:
        """Return this device's side of a study, if its analyst is at the other end of the
        channel.
        """
        member = self.members.get(study)
        if (
            member is None
            or member.log.analyst != channel.peer
            or not _may_carry(channel, member.log.card)
        ):
            return None
        member.is_dirty = True
        return member

    def _add_card(self, signed: bytes, sender: PeerId, channel: Channel | None) -> list[Action]:
        """Verify and store a study definition signed by its analyst. Invalid, duplicate and excess
        definitions are ignored.
        """
        try:
            author, body = open_card(STUDY, signed)
            card = decode(StudyCard, body)
        except WireError:
            return []
        if (
            not author == sender == card.analyst
            or not self.context.membership.identity.belongs_to(card.network)
            or card_id(signed) in self.members
        ):
            return []
        if channel is not None and not _may_carry(channel, card):
            return []
        open_logs = [each.log for each in self.members.values() if not each.log.record.is_closed]
        if sum(each.analyst == author for each in open_logs) >= MAX_OPEN_STUDIES:
            return []
        self._register(log := StudyLog(StudyRecord(signed), {}))
        offered = StudyOffered(card.name, self.context.view.name(author))
        return log.persist() + ([] if author == self.context.me else [offered])

    def _add_question(self, signed: bytes, channel: Channel, now: Seconds) -> list[Action]:
        try:
            author, body = open_card(QUESTION, signed)
            question = decode(Question, body)
        except WireError:
            return []
        member = self._find_study(question.study, channel)
        if member is None or author != channel.peer or not member.has_data:
            return []
        is_next = question.number == len(member.log.entries) + 1 and member.log.has_room_for(
            question
        )
        return member.log.append(signed, now) if is_next else []

    # Sending

    def _is_new(self, peer: bytes, study: bytes, kind: type[Message], value: object) -> bool:
        """Return True if `value` differs from the last one sent to the peer for this study and
        message type, and record it as sent.
        """
        sent = self._sent.setdefault(peer, {})
        is_new, sent[study, kind] = sent.get((study, kind)) != value, value
        return is_new

    def _post(self, channel: Channel, message: Message) -> list[Action]:
        """Return the action that sends a message on a connection, or queue it on a circuit."""
        if isinstance(channel, Circuit):
            self.router.send(channel, message)
            return []
        return [self.send(channel, message)]

    def _wake_at(self, time: float) -> None:
        self._due = min(time, self._due or time)

    def _report(self, member: Member, now: Seconds) -> list[Action]:
        log = member.log
        actions = member.advance(now)
        link = None if log.record.is_closed else self._find_channel(log, log.analyst)
        if link is not None and self._is_new(
            log.analyst, log.id, StudyReport, report := member.make_report()
        ):
            # A circuit has no HELLO, so its id tells whether the analyst can decode this field.
            if isinstance(link, Circuit) and link.id.startswith(CIRCUIT_ID_PREFIX):
                report = replace(report, revision=LATEST_REVISION)
            actions += self._post(link, report)
        return actions

    def _lead(self, member: Member, analyst: Analyst, now: Seconds) -> list[Action]:
        """Advance the question queue of a study that this device created, and send each peer the
        state, questions and answers it lacks.
        """
        log, actions = member.log, list[Action]()
        while True:
            actions += replan_outdated(member, now) if log.unfinished else []
            actions += member.advance(now)
            actions += analyst.on_report(self.context.me, member.make_report())
            actions += analyst.advance(now)
            if (state := analyst.make_state()) == member.state or log.record.is_closed:
                break
            actions += member.follow(state, now)
        if analyst.retry_at is not None:
            self._wake_at(analyst.retry_at)
        if deadlines := [time for time in analyst.resume_by.values() if time > now]:
            self._wake_at(min(deadlines))
        for peer, link in self._list_channels(log).items():
            if peer in log.record.uninformed:
                closed = StudyState(log.id, True, False, ())
                if self._is_new(peer, log.id, StudyState, closed):
                    actions += self._post(link, closed)
                continue
            if not log.record.is_closed and self._is_new(peer, log.id, StudyOffer, True):
                actions += self._post(link, StudyOffer(log.record.card))
            actions += self._send_spellings(member, link, now)
            if (report := analyst.reports.get(peer)) is None:
                continue
            is_enrolled = report.decision in TAKING_PART
            if is_enrolled:
                shown = state
            else:
                shown = StudyState(log.id, state.is_closed, False, (), state.version)
            if self._is_new(peer, log.id, StudyState, shown):
                actions += self._post(link, shown)
            if is_enrolled and not log.record.is_closed:
                actions += self._send_log(member, link, report, now)
        return actions

    def _send_spellings(self, member: Member, link: Channel, now: Seconds) -> list[Action]:
        """Send a peer the frequent labels in the analyst's file, unless it has them or the owner's
        terms forbid it.
        """
        assert link.peer is not None
        log = member.log
        if not member.has_data or not log.record.spellings:
            return []
        if not self._is_new(link.peer, log.id, StudySpellings, log.record.spellings):
            return []
        columns = tuple(
            ColumnSpellings(name, tuple(labels)) for name, labels in log.record.spellings.items()
        )
        message = StudySpellings(log.id, columns)
        while len(message.encode()) > MAX_TASK_CARD_BYTES:
            message = StudySpellings(log.id, message.columns[:-1])
        gate = self.context.gate
        denial = gate.release_payload(
            member.consent, "categories", link.peer, message.encode(), now
        )
        if denial is not None:
            del self._sent[link.peer][log.id, StudySpellings]
            return []
        return self._post(link, message)

    def _send_log(
        self, member: Member, link: Channel, report: StudyReport, now: Seconds
    ) -> list[Action]:
        """Send a study participant the next query or answer that is missing from its copy of the
        study's log, according to its `report`.
        """
        assert link.peer is not None
        log, peer, attempt = member.log, link.peer, member.state.attempt
        is_answer = report.missing in log.entries and report.missing not in (
            *log.unfinished,
            attempt and attempt.number,
        )
        number = report.missing if is_answer else report.known + 1
        if number is None or number not in log.entries:
            return []
        if number not in log.unfinished and now < self._catch_up_at.get(peer, 0.0):
            self._wake_at(self._catch_up_at[peer])
            return []
        if not self._is_new(peer, log.id, StudyAnswer if is_answer else StudyAsk, number):
            return []
        self._catch_up_at[peer] = now + CATCH_UP_S
        if is_answer:
            return self._send_answer(member, link, number, now)
        return self._post(link, StudyAsk(log.entries[number].signed))

    def _send_answer(
        self, member: Member, link: Channel, number: int, now: Seconds
    ) -> list[Action]:
        assert link.peer is not None
        log, entry, xid = member.log, member.log.entries[number], self.context.random.randbytes(16)
        content, error = entry.answer or b"", entry.error
        if (
            entry.members
            and link.peer not in entry.members
            and (link.peer not in log.cohort or entry.version != log.record.version)
        ):
            content, error = b"", "This device was not in the cohort of this question."
        payload = content or str(error).encode()
        denial = self.context.gate.release_payload(
            member.consent, "answer", link.peer, payload, now
        )
        if denial is not None:
            del self._sent[link.peer][log.id, StudyAnswer]
            return []
        if error:
            error = unicodedata.normalize("NFC", escape_unprintable(error, is_one_line=True))[:1024]
        actions = self._post(
            link, StudyAnswer(log.id, number, entry.members, xid, len(content), error)
        )
        if isinstance(link, Link):
            return actions + self.send_chunks(link, xid, content)
        for start in range(0, len(content), PIECE_BYTES):
            actions += self._post(link, StudyPiece(xid, content[start : start + PIECE_BYTES]))
        return actions


def _may_carry(channel: Channel, card: StudyCard) -> bool:
    """Return True if a study's messages belong on this kind of channel."""
    return isinstance(channel, Circuit) == card.is_large
