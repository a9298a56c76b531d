"""JSON descriptions of a federated analytics study and its queries, including the reasons for any
delay.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from protocol.membership.identity import PeerId
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import MAX_DEVICES, MAX_SITES, Question, Site, StudyCard

from ...analytics.display import format_display
from ...analytics.queries.query_results import Answer
from ...analytics.study_api_client import SUCCESSOR_ADVICE
from ...analytics.third_codes import describe_third_code, find_third_codes
from ...analytics.titles import format_title
from ...consent.short_forms import ShortForm, build_question_form, build_study_form
from ...consent.study_disclosures import OPTIONAL_WARNING, derive_study_record
from ...core.events import Seconds
from ...core.forwarding.missing_links import LinkDiagnosis
from ...core.studies.analyst import Wait as QuestionWait
from ...core.studies.coordinator import Studies
from ...expressions.local_table import OTHER
from ...expressions.query_text import format_filter, format_query
from ...home.config import UpdatePolicy
from ...privacy.accounting import epsilon_to_rho, rho_to_epsilon
from ...schemas.study_schemas import (
    AnswerDisplay,
    Decision,
    QuestionState,
    StudyAnswerTable,
    StudyColumnSummary,
    StudyDevice,
    StudyQuestion,
    StudyState,
    StudySummary,
)
from ...status.status_fields import WaitStatus
from ...status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause, choose_wait
from ...status.wording import Subject, describe_wait
from ...tabular.mapping.column_names import UNIT_KEY_SUFFIX
from ...text.user_messages import add_hint
from .study_provenance import add_provenance

if TYPE_CHECKING:
    from ...analytics.queries.query_builder import Asked

PATIENCE_S: Final = 5.0
"""Seconds without progress after which a question names the devices that it waits for."""

SITE_WAITS: Final = {
    "slow": (WaitCause.SITE_SLOW, RemedyKind.DIAGNOSE),
    "loading": (WaitCause.SITE_LOADING, RemedyKind.CHECK_STATUS),
    "offline": (WaitCause.SITE_OFFLINE, RemedyKind.START_DAEMON),
    "paused": (WaitCause.SITE_PAUSED, RemedyKind.RESUME),
    "held": (WaitCause.SITE_REVIEW, RemedyKind.REVIEW_QUESTIONS),
    "unreadable": (WaitCause.SITE_UNREADABLE, RemedyKind.CHECK_STUDY),
    "left": (WaitCause.SITE_LEFT, RemedyKind.REFRESH),
    "unapproved": (WaitCause.SITE_APPROVAL, RemedyKind.APPROVE),
    "permit": (WaitCause.SITE_PERMIT, RemedyKind.CHECK_STUDY),
    "quorum": (WaitCause.FEW_SITES, RemedyKind.ACCEPT_STUDY),
}
"""The cause and the action for each reason why the analyst holds back a question."""


class _Advice(NamedTuple):
    """The reason why a study or a question waits, as a record and as text, and the next step."""

    wait: WaitStatus | None
    why: str | None
    next: str | None


class StudyReporter:
    """Builder of the REST responses that describe one federated analytics study and its queries."""

    def __init__(
        self,
        studies: Studies,
        study: bytes,
        now: Seconds,
        list_relays: Callable[[], Sequence[Mapping[str, Any]]] = list,
    ) -> None:
        """`list_relays` returns the status of this device's brokers, which can explain why other
        devices seem to be offline.
        """
        self._list_relays = list_relays
        self.member = studies.members[study]
        self.analyst = studies.analysts.get(study)
        self._now = now
        self.log, self._context = self.member.log, studies.context
        name = self.log.card.name
        is_ambiguous = (
            sum(
                m.log.card.name == name and not m.log.record.is_closed
                for m in studies.members.values()
            )
            > 1
        )
        if is_ambiguous or name.startswith("-") or "/" in name:
            self.reference = study.hex()[:16]
        else:
            self.reference = shlex.quote(name)

    @property
    def disclosure(self) -> list[str]:
        return derive_study_record(
            self.log.card, self._context.view.name(self.log.analyst)
        ).list_details()

    @property
    def form(self) -> ShortForm:
        view = self._context.view
        analyst = view.name(self.log.analyst)
        members = [view.name(peer) for peer in view.neighbours]
        return build_study_form(
            self.log.card, analyst, derive_study_record(self.log.card, analyst), members
        )

    def get_answer(self, number: int) -> Answer | None:
        """Return the stored result of the study's query with this sequence number, or None if it is
        missing or malformed.
        """
        try:
            return msgspec.json.decode(self.log.entries[number].answer or b"", type=Answer)
        except ValueError, RecursionError:
            return None

    def get_schema(self) -> list[StudyColumn]:
        """Return the analytics study's column definitions, including any categories discovered in
        the participants' data.
        """
        from ...analytics.queries.category_discovery import read_schema

        answers = (
            self.get_answer(number)
            for number in reversed(self.log.entries)
            if self.log.is_discovery(number)
        )
        answer = next(filter(None, answers), None)
        return read_schema(self.log.card.columns, answer) if answer else list(self.log.card.columns)

    def list_sites(self) -> list[Site]:
        """Return the devices of the cohort with the values of the variable `site`. A name that is
        not unique gets part of the id.
        """
        names = {peer: self._context.view.name(PeerId(peer)) for peer in self.log.cohort}
        counts = Counter(name.casefold() for name in names.values())
        sites = [
            Site(peer, name if counts[name.casefold()] == 1 else f"{name}-{peer.hex()[:6]}")
            for peer, name in names.items()
        ]
        return sorted(sites, key=lambda site: site.name)

    def list_participants(self) -> list[str]:
        """Return the names of the other devices that take part."""
        peers = {*self.log.cohort, *(self.analyst.enrolled if self.analyst else ())}
        return sorted(self._context.view.name(PeerId(peer)) for peer in peers - {self._context.me})

    def list_asked(self) -> list[Asked]:
        """Return the questions that were not refused."""
        from ...analytics.queries.query_builder import Asked

        numbers = [number for number, entry in self.log.entries.items() if entry.error is None]
        return [
            Asked(number, self.log.questions[number].query, partial(self.get_answer, number))
            for number in numbers
        ]

    def get_unclaimed_share(self) -> float:
        """Return the fraction of the privacy budget that is neither spent nor needed by a queued
        question.
        """
        queued = sum(self.log.questions[number].share or 0.0 for number in self.log.unfinished)
        return max(1 - self.get_spent_share() - queued, 0.0)

    def get_spent_share(self) -> float:
        """Return the fraction of the study's differential privacy budget that has been spent, from
        0 to 1.
        """
        log = self.log
        charged = self._context.gate.budgets.get_spent(log.id) / epsilon_to_rho(
            log.card.epsilon or 1.0
        )
        answered = sum(
            log.questions[number].share or 0.0
            for number, entry in log.entries.items()
            if entry.answer
        )
        return min(max(charged, answered) if self.analyst else charged, 1.0)

    def describe(self) -> StudySummary:
        log = self.log
        card = log.card
        record = log.record
        enrolment = record.enrolment
        state: StudyState = "enrolling"
        if record.is_closed:
            state = "closed"
        elif record.version:
            state = "running"
        columns = self.get_schema() if self.analyst and not record.is_closed else card.columns
        may_waive = not (card.epsilon or card.is_per_site or card.is_large)
        epsilon_spent = None
        budget_left = None
        if card.epsilon:
            spent = self.get_spent_share()
            epsilon_spent = round(rho_to_epsilon(spent * epsilon_to_rho(card.epsilon)), 4)
            budget_left = round(1 - spent, 9)
        held = self._list_held()
        advice = self._advise()
        third_codes = find_third_codes(columns, record.binary_columns, card.columns)
        return StudySummary(
            id=log.id.hex(),
            name=card.name,
            about=card.about,
            analyst=self._context.view.name(log.analyst),
            is_analyst=self.analyst is not None,
            state=state,
            decision=msgspec.convert(record.decision, Decision),
            source=enrolment.source if enrolment else None,
            former_source=None,
            doubts=[],
            has_plan=card.plan is not None,
            is_reviewed=enrolment is not None and enrolment.is_reviewed,
            until=enrolment.until if enrolment else None,
            columns=describe_columns(columns),
            disclosure=self.disclosure,
            form=self.form,
            held_forms=[self._build_question_form(number) for number in held],
            updates=msgspec.convert(card.update_policy, UpdatePolicy),
            notes=[],
            warnings=[*map(describe_third_code, third_codes), *self.describe_withdrawn()],
            optional_warning=OPTIONAL_WARNING if may_waive else None,
            devices=self._list_devices(),
            unreadable=self._list_unreadable(),
            asked=log.asked,
            questions=card.questions,
            min_cell=card.min_cell,
            exact_times=card.has_exact_times,
            conversions={
                key.removesuffix(UNIT_KEY_SUFFIX): unit
                for key, unit in (enrolment.mapping if enrolment else {}).items()
                if key.endswith(UNIT_KEY_SUFFIX)
            },
            held=held,
            epsilon=card.epsilon,
            privacy_unit=card.person,
            epsilon_spent=epsilon_spent,
            budget_left=budget_left,
            approval=self._describe_approval(),
            wait=advice.wait,
            why=advice.why,
            next=advice.next,
        )

    def describe_withdrawn(self) -> list[str]:
        """Return the warning that this device refuses questions until the next refresh, if so."""
        withdrawn = self.member.list_withdrawn()
        if not withdrawn or self._context.me not in self.log.cohort:
            return []
        subject = f"questions on {', '.join(withdrawn)}"
        if len(withdrawn) == len(self.log.card.columns):
            subject = "all questions"
        return [
            f"Until the study's next refresh, this device refuses {subject}, because the rows that it has frozen predate your change."
        ]

    def describe_question(self, number: int, *, with_answer: bool = True) -> StudyQuestion:
        number = self.log.follow_replacements(number)
        question = self.log.questions[number]
        entry = self.log.entries[number]
        attempt = self.member.state.attempt
        answer = self.get_answer(number) if with_answer else None
        error = entry.error
        if with_answer and entry.answer and answer is None:
            error = "The answer that the analyst sent cannot be read."
        state: QuestionState = "waiting"
        if error:
            state = "refused"
        elif entry.answer:
            state = "answered"
        elif attempt and attempt.number == number:
            state = "running"
        advice = self._advise_on_question(number)
        described = replace(
            describe_answer(question, answer),
            title=format_title(question.query, _read_event(entry.answer or b"")),
            at=entry.at,
            state=state,
            wait=advice.wait,
            why=advice.why,
            next=advice.next,
            error=error,
            devices=self._list_names(entry.members),
        )
        if error is not None and self._was_missed(number):
            # This device knows only when it received the question, and not how the question ended.
            miss = self._explain_miss(number)
            described = replace(described, at=None, state="missed", error=miss)
        return add_provenance(described, self.log, number, self._list_names)

    def _advise_on_question(self, number: int) -> _Advice:
        """Return why a question waits. One that follows a refresh waits for the same sites."""
        if self.log.entries[number].is_finished:
            return self._describe_wait(None)
        refresh = self.log.find_awaited_refresh(number)
        if refresh is None:
            return self._describe_wait(self._explain_wait(number))
        wait = self._explain_wait(refresh)
        if wait is None:
            return self._describe_wait(None)
        advice = self._describe_wait(wait._replace(can_skip=None))
        why = f"This question follows a refresh. {advice.why}"
        if self.analyst is not None:
            why += f" To use the earlier rows: chinwag study cancel {self.reference} {refresh}"
        return advice._replace(why=why)

    def _was_missed(self, number: int) -> bool:
        members = self.log.entries[number].members
        return self.analyst is None and bool(members) and self._context.me not in members

    def _explain_miss(self, number: int) -> str:
        has_taken_part = any(
            self._context.me in self.log.entries[earlier].members for earlier in range(1, number)
        )
        occasion = "while this device was absent" if has_taken_part else "before this device joined"
        return f"Asked {occasion}. The sites that took part hold the answer."

    def _list_names(self, peers: Iterable[bytes]) -> list[str]:
        return sorted(self._context.view.name(PeerId(peer)) for peer in peers)

    def _build_question_form(self, number: int) -> ShortForm:
        query = self.log.questions[number].query
        form = self.form
        title = format_title(query)
        if query.where:
            title += f", where {format_filter(query.where)}"
        # The noise of a private study also depends on the column that identifies a person.
        columns = {*query.column_names, self.log.card.person or ""}
        if query.kind == "discover":
            columns.update(form.columns)
        return build_question_form(form, number, title, format_query(query), columns)

    def _list_held(self) -> list[int]:
        return [
            k
            for k in self.member.state.queue
            if k in self.log.unfinished and self.member.get_readiness(k) == "held"
        ]

    def _describe_approval(self) -> dict[str, Any] | None:
        if not self.log.record.grant_name:
            return None
        report = self.member.ledger.describe(self.log.id, self._now)
        approval = report["approval"]
        return None if approval is None else approval.to_dict()

    def _list_unreadable(self) -> list[str]:
        """Return the names of the devices for whose data file a start or refresh waits."""
        devices = set(self.member.state.unreadable or ())
        if self.member.read_error:
            devices.add(self._context.me)
        return self._list_names(devices)

    def _list_devices(self) -> list[StudyDevice]:
        log, view, me = self.log, self._context.view, self._context.me
        decisions: dict[bytes, str]
        if self.analyst:
            decisions = dict.fromkeys(self.analyst.reports, "offered")
        else:
            decisions = dict.fromkeys(log.cohort, "accepted")
        decisions |= log.record.decisions | {me: log.record.decision}
        devices = [
            StudyDevice(
                name=view.name(PeerId(peer)),
                decision=msgspec.convert(decision, Decision),
                is_online=self._is_online(PeerId(peer)),
                is_in_cohort=decision == "accepted" if log.card.epsilon else peer in log.cohort,
            )
            for peer, decision in decisions.items()
        ]
        return sorted(devices, key=lambda device: device.name)

    def _is_online(self, peer: PeerId) -> bool | None:
        """Return whether a device can be reached, or None if only the analyst of a large study can
        tell.
        """
        if peer == self._context.me or self._context.view.is_linked(peer):
            return True
        if not self.log.card.is_large:
            return False
        if self.analyst is None or self.log.record.is_closed:
            return None
        return peer in self.analyst.reports

    def _advise(self) -> _Advice:
        """Return the fields that describe the study's wait. Without a wait, `next` suggests a way
        to use the study.
        """
        record = self.log.record
        if record.is_closed or (self.analyst is None and record.decision == "left"):
            return self._describe_wait(None)
        wait = self._find_study_wait()
        advice = self._describe_wait(wait)
        if wait is not None:
            return advice
        if self.analyst is not None:
            step = f"chinwag ask describe --study {self.reference}"
        elif self.member.has_data:
            step = f"chinwag study log {self.reference}"
        else:
            step = f"chinwag study accept {self.reference} --data FILE"
        return advice._replace(next=step)

    def _describe_wait(self, wait: Wait | None) -> _Advice:
        subject = Subject(self.log.card.name, self.log.id, noun="study", reference=self.reference)
        context = self._context
        wait = LinkDiagnosis(context.me, context.view, context.links).explain(wait)
        as_sentence = wait is not None and wait.cause != WaitCause.ERROR
        fields = describe_wait(wait, subject, self._now, as_sentence=as_sentence)
        return _Advice(fields["wait"], fields["why"], fields["next"])

    def _find_study_wait(self) -> Wait | None:
        log = self.log
        member = self.member
        if self._context.membership.is_barred(log.analyst):
            action = Remedy(
                RemedyKind.NEW_STUDY, argument=SUCCESSOR_ADVICE.format(study=self.reference)
            )
            return Wait(WaitCause.ANALYST_REVOKED, self._list_names([log.analyst]), action=action)
        if member.read_error:
            return Wait(
                WaitCause.ERROR, action=Remedy(RemedyKind.ACCEPT_STUDY), detail=member.read_error
            )
        if self.analyst is None and not member.has_data:
            return None
        if self._list_held():
            return Wait(WaitCause.OWN_REVIEW, action=Remedy(RemedyKind.REVIEW_QUESTIONS))
        waits = [self._explain_wait(number) for number in sorted(log.unfinished)]
        if (
            member.session is not None
            and member.session.failure
            and not log.entries[member.session.attempt.number].answer
        ):
            waits.append(Wait(WaitCause.ATTEMPT_FAILED, detail=member.session.failure.rstrip(".")))
        if self._describe_approval() is not None:
            waits.append(Wait(WaitCause.OWN_CHANGE, action=Remedy(RemedyKind.APPROVE)))
        wait = choose_wait(waits) or self._find_cohort_wait()
        return wait or member.ledger.find_waiting_rows(log.id, self._now)

    def _find_cohort_wait(self) -> Wait | None:
        """Return why the study has no cohort, or one that lacks the current rows of some sites."""
        log = self.log
        if self.analyst is None:
            is_included = log.record.version and (log.cohort or log.card.epsilon)
            return None if is_included else Wait(WaitCause.ANALYST, self._list_names([log.analyst]))
        n_enrolled = len(self.analyst.enrolled)
        if n_enrolled < log.card.quorum:
            return self._convert_wait(QuestionWait("quorum"))
        if n_enrolled > log.card.site_limit:
            action = None
            if log.card.site_limit < MAX_SITES:
                action = Remedy(
                    RemedyKind.NEW_STUDY,
                    argument=f"to include all of them: chinwag study new NAME --max-sites {MAX_SITES}",
                )
            return Wait(
                WaitCause.MANY_SITES,
                progress=Progress(n_enrolled, log.card.site_limit),
                action=action,
            )
        if log.record.version is None:
            cause = WaitCause.ENROLLING_PER_SITE if log.card.is_per_site else WaitCause.ENROLLING
            return Wait(cause, action=Remedy(RemedyKind.START_STUDY))
        outdated = self._list_names(peer for peer in self._list_held_back() if peer in log.cohort)
        if outdated:
            return Wait(
                WaitCause.HELD_BACK,
                outdated,
                action=Remedy(RemedyKind.APPROVE_AND_REFRESH, outdated),
            )
        if log.card.epsilon or tuple(self.analyst.enrolled) == log.cohort:
            return None
        omitted = self._list_names(self._list_held_back())
        if omitted:
            return Wait(
                WaitCause.SITE_OMITTED,
                omitted,
                action=Remedy(RemedyKind.APPROVE_AND_REFRESH, omitted),
            )
        return Wait(WaitCause.COHORT_CHANGED, action=Remedy(RemedyKind.REFRESH))

    def _list_held_back(self) -> tuple[bytes, ...]:
        """Return the devices whose new or changed rows the last refresh could not use."""
        snapshot = self.log.snapshot
        return () if snapshot is None else self.log.entries[snapshot].held_back

    def _find_wait(self, number: int) -> QuestionWait | None:
        """Return the reason why a question waits. Of the other devices' states, a member learns
        only whose file is unreadable.
        """
        if self.analyst is not None:
            return self.analyst.waits.get(number)
        unreadable = self.member.state.unreadable
        if unreadable is not None and self.log.is_discovery(number):
            return QuestionWait("unreadable", unreadable)
        return None

    def _explain_wait(self, number: int) -> Wait | None:
        session = self.member.session
        held = self._find_wait(number)
        if session is not None and not session.is_over:
            if self._now > session.progress_at + PATIENCE_S:
                missing = self.member.sums.get_missing(session.id)
            else:
                missing = []
            if missing:
                return self._convert_wait(QuestionWait("slow", tuple(missing)))
            if session.attempt.number == number:
                return None
        if held is not None and held.cause == "loading":
            # A sleeping device stays in this state until its connection times out.
            if self._now > self.log.entries[number].at + PATIENCE_S:
                return self._convert_wait(held)
            return None
        wait: Wait | None = None
        if held is not None and held.cause in SITE_WAITS:
            wait = self._convert_wait(held)
        elif number in self._list_held():
            return Wait(WaitCause.OWN_REVIEW, action=Remedy(RemedyKind.REVIEW_QUESTIONS))
        elif held is not None and held.cause == "release" and held.peers:
            wait = self._convert_wait(QuestionWait("permit", held.peers))
        elif self.log.is_discovery(number) and self.member.state.is_forming:
            wait = self._explain_release()
        if (
            wait is None
            or held is None
            or self.analyst is None
            or self.log.questions[number].is_partial
        ):
            return wait
        may_skip = self.log.is_discovery(number) or self.member.may_omit(held.peers)
        if not may_skip or held.cause in ("quorum", "unapproved"):
            return wait
        return wait._replace(can_skip="always" if self.log.card.is_per_site else "if-safe")

    def _explain_release(self) -> Wait | None:
        if self.member.has_data:
            return self.member.ledger.find_wait(self.log.id, self._now)
        return Wait(WaitCause.COHORT_CHECK, action=Remedy(RemedyKind.CHECK_STUDY, None))

    def _convert_wait(self, held: QuestionWait) -> Wait:
        names = self._list_names(held.peers)
        relays = self._list_relays() if held.cause in ("offline", "loading", "slow") else ()
        if relays and not any(relay["is_connected"] for relay in relays):
            detail = f"{relays[0]['url']}: {relays[0]['trouble'] or 'still trying'}"
            return Wait(
                WaitCause.BROKER, names, action=Remedy(RemedyKind.CHECK_RELAY), detail=detail
            )
        cause, kind = SITE_WAITS[held.cause]
        action = Remedy(kind, names or None)
        if kind == RemedyKind.REFRESH:
            action = Remedy(kind)
        return Wait(cause, names, action=action, n_devices=self.log.card.quorum)


def describe_size(card: StudyCard, n_known: int) -> list[str]:
    """Return what the analyst should know about the size of a new study in a network of `n_known`
    devices.
    """
    if card.has_release_groups:
        return [
            "With batched updates, new rows wait until several sites of the same group have some, and no site can be left out of a "
            "question. Organisations usually need per-site updates."
        ]
    if not card.is_large and n_known > MAX_DEVICES:
        statement = f"The network has {n_known} devices, but this study takes only {MAX_DEVICES}."
        return [add_hint(statement, f"With --max-sites, up to {MAX_SITES} can join.")]
    return []


def describe_columns(columns: Iterable[StudyColumn]) -> list[StudyColumnSummary]:
    return [
        StudyColumnSummary(
            name=column.name,
            is_numeric=column.is_numeric,
            unit=column.unit,
            levels=[*(column.levels or ()), *[OTHER] * bool(column.levels and column.has_other)],
            low=column.low,
            high=column.high,
        )
        for column in columns
    ]


class _Event(msgspec.Struct):
    """The only field of a stored answer that its title needs. Decoding skips the tables."""

    event: str | None = None


def _read_event(answer: bytes) -> str | None:
    try:
        return msgspec.json.decode(answer, type=_Event).event
    except ValueError, RecursionError:
        return None


def describe_answer(question: Question, answer: Answer | None) -> StudyQuestion:
    """Describe a statistical query and its result, both as raw values and as text for display."""
    table = None
    display = None
    if answer is not None:
        table = StudyAnswerTable(**asdict(answer))
        display = msgspec.convert(format_display(answer, question.share), AnswerDisplay)
    return StudyQuestion(
        number=question.number,
        title=format_title(question.query, answer.event if answer else None),
        text=format_query(question.query),
        at=None,
        state="answered",
        wait=None,
        why=None,
        next=None,
        error=None,
        devices=[],
        absent=[],
        outdated=[],
        snapshot=None,
        share=question.share,
        answer=table,
        display=display,
    )
