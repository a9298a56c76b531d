"""REST endpoints for federated analytics studies. The statistics package is imported only once a
study is created or queried.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import UNSET, UnsetType
from starlette.requests import Request
from starlette.responses import Response

from protocol.signed_envelopes import card_id, sign_card
from protocol.studies.messages import STUDIES_4, STUDY_UNITS
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import STUDY, Question, StudyCard
from protocol.wire import decode

from ...analytics.display import format_csv
from ...analytics.labels import Labels, label_plot
from ...analytics.queries.query_results import Answer, is_drawable
from ...consent.short_forms import build_study_form
from ...consent.study_disclosures import derive_study_record
from ...core.events import ExtensionCommand, Seconds
from ...core.studies.commands import find_repeat
from ...core.studies.coordinator import Studies
from ...core.studies.jobs import (
    InferStudyColumns,
    PreviewStudy,
    StudyFile,
    UnitsUnknown,
)
from ...daemon.dataset_catalog import list_study_columns
from ...expressions.errors import StudyError, require_per_site
from ...home.config import UpdatePolicy, load_config
from ...home.dataset_mappings import complete_mapping
from ...local_api.api_client import match_tasks
from ...operations.acceptance.joining import apply_acceptance
from ...operations.acceptance.notes import describe_carried_choices
from ...operations.acceptance.planning import plan_acceptance
from ...operations.acceptance.study_joining import (
    SPELLINGS_NOTE,
    StudyJoined,
    plan_study_file,
    warn_of_few_rows,
)
from ...operations.commands import submit_command
from ...operations.departures import leave_study
from ...operations.descriptions.study_file_reviews import FileReviews, describe_doubts
from ...operations.descriptions.study_reports import (
    StudyReporter,
    describe_answer,
    describe_columns,
    describe_size,
)
from ...reports.plots import render_svg
from ...schemas import study_schemas as schemas
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...schemas.responses.base import MessageDetails
from ...tabular.mapping.column_names import ABSENT
from ...text.errors import ControlError, Exit, NotFound
from ...text.reading_doubt import ReadingDoubt, require_answers
from ...text.user_messages import (
    UserMessage,
    add_hint,
    describe_message,
    get_error_message,
    suggest_options,
)
from ..routing import ApiRoute, json_route, parse_query
from ..static import HEADERS
from . import study_plans
from .datasets import UnitQuestion, UnmatchedValue
from .default_updates import read_default_updates

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon
    from ...operations.standing.acceptor import StandingAcceptor

POLL_S: Final = 0.02


MIN_SHOWN_SHARE: Final = 0.0005
"""The smallest share of a privacy budget that a message does not round to 0.0%."""

ACCEPTANCE_WAIT_S: Final = 3.0
"""Seconds for which a request to start a study waits for acceptances that may still be in
transit.
"""


class StudyCheckRequest(RequestModel, frozen=True):
    """A request to read a dataset as a study would, without accepting the study."""

    source: str | None = None
    map: dict[str, str] = msgspec.field(default_factory=dict)
    share: tuple[str, ...] = ()


class UnconfirmedUnit(ResponseModel, frozen=True):
    """A column whose unit only the dataset (`given`) or only the study (`wanted`) states. It is
    used as it is unless a unit is declared.
    """

    column: str
    given: str
    wanted: str
    note: str


class StudyCheck(ResponseModel, frozen=True):
    """How a study would read a dataset. `map` includes the dataset's saved entries, and `unmatched`
    lists values that the study lacks. `withheld` holds the study's columns that this device keeps
    from it.

    If the dataset is in other units than the study, `units` lists those that need confirming, and
    `error` and `next` say so in words.
    """

    source: str
    rows: int
    notes: list[str]
    map: dict[str, str]
    unmatched: list[UnmatchedValue]
    withheld: list[str]
    units: list[UnitQuestion] | UnsetType = UNSET
    unconfirmed_units: list[UnconfirmedUnit] | UnsetType = UNSET
    doubts: list[ReadingDoubt] | UnsetType = UNSET
    error: str | UnsetType = UNSET
    next: str | UnsetType = UNSET


def routes(daemon: Daemon, acceptor: StandingAcceptor) -> list[ApiRoute]:
    api = StudyApi(daemon, acceptor)
    path = "/studies/{id}/questions"
    one = path + "/{number}"
    return [
        json_route("GET", "/studies", api.list_studies, command="chinwag study list"),
        json_route("POST", "/studies", api.create, command="chinwag study new"),
        json_route("GET", "/studies/{id}", api.describe, command="chinwag study status"),
        json_route(
            "POST", "/studies/{id}/check", api.check, StudyCheck, command="chinwag study accept"
        ),
        json_route("POST", "/studies/{id}/accept", api.accept, command="chinwag study accept"),
        json_route("POST", "/studies/{id}/leave", api.leave, command="chinwag study leave"),
        json_route("POST", "/studies/{id}/start", api.start, command="chinwag study start"),
        json_route("POST", "/studies/{id}/close", api.close, command="chinwag study close"),
        json_route("GET", path, api.list_questions, command="chinwag study log"),
        json_route("POST", path, api.ask, command="chinwag ask"),
        json_route("POST", path + "/check", api.check_questions, command="chinwag study run"),
        json_route("GET", "/studies/{id}/plan", api.get_plans, command="chinwag study plan"),
        json_route("GET", one, api.get_question, command="chinwag study log"),
        json_route("POST", one + "/review", api.review, command="chinwag study review"),
        json_route("POST", one + "/cancel", api.cancel, command="chinwag study cancel"),
        json_route(
            "GET",
            "/studies/{id}/report",
            api.export_report,
            "text/html",
            query=schemas.ReportOptions,
            command="chinwag study report",
        ),
        json_route(
            "GET",
            one + "/table",
            api.export_table,
            "text/csv",
            command="chinwag study log --output",
        ),
        json_route(
            "GET",
            one + "/plot",
            api.export_plot,
            "image/svg+xml",
            command="chinwag study log --output",
        ),
        *study_plans.routes(daemon, api.find_study, api.find_started_study),
    ]


@contextmanager
def _convert_study_errors() -> Iterator[None]:
    try:
        yield
    except StudyError as error:
        raise ControlError(get_error_message(error), None, Exit.USAGE) from None


async def _require_quorum(study: StudyReporter) -> None:
    """Raise ControlError if too few devices have accepted a study.

    A queued start would fix the cohort as soon as the minimum was reached, and every later device
    would need a waiver to join.
    """
    assert study.analyst is not None
    deadline, quorum = time.monotonic() + ACCEPTANCE_WAIT_S, study.log.card.quorum
    while (accepted := len(study.analyst.enrolled)) < quorum:
        if time.monotonic() >= deadline:
            message = f"The study needs at least {quorum} devices with data, but has {accepted}. Start it once every site has accepted."
            if accepted == 2 and quorum == 3 and not study.log.card.epsilon:
                message = require_per_site(f"{message} A study for two sites needs")
            raise ControlError(
                message,
                UserMessage(
                    f"on another device: chinwag study accept {study.reference} --data FILE",
                    "on another device, answer the request under Studies",
                ),
                Exit.REFUSED,
            )
        await asyncio.sleep(POLL_S)


class StudyApi:
    """The REST endpoints for federated analytics studies, in which one device runs statistical
    queries over the participants' data.
    """

    def __init__(self, daemon: Daemon, acceptor: StandingAcceptor) -> None:
        self._daemon = daemon
        self._acceptor = acceptor
        self._reviews = FileReviews(daemon)

    # Studies

    async def list_studies(self, request: Request) -> schemas.StudyList:
        """List the federated analytics studies that this device knows."""
        reporters = [self._make_reporter(study) for study in self._studies.members]
        return schemas.StudyList(studies=await asyncio.gather(*map(self._describe, reporters)))

    async def describe(self, request: Request) -> schemas.StudySummary:
        """Return an analytics study's terms, participants and privacy budget, and the reason for
        any delay.
        """
        return await self._describe(self.find_study(request))

    async def create(self, request: Request, params: schemas.NewStudy) -> schemas.StudyProposal:
        """Create an analytics study that this device will query, and invite the other devices. This
        contributes no local data.
        """
        from ...analytics.queries.query_builder import build_card, convert_wire_errors

        identity = self._daemon.identity
        terms = params.terms
        if terms.updates is None and terms.epsilon is None:
            terms = msgspec.structs.replace(
                terms, updates=params.default_updates or read_default_updates(self._daemon)
            )
        notes = []
        if "/" in terms.name or any(
            m.log.card.name == terms.name and not m.log.record.is_closed
            for m in self._studies.members.values()
        ):
            raise ControlError(
                "The name is in use by an open study or contains a slash.",
                "choose another name",
                Exit.USAGE,
            )
        job = InferStudyColumns(self._choose_source(params.source), terms.columns, terms.unit)
        inferred = await self._daemon.read_file(job)
        columns = [decode(StudyColumn, column) for column in inferred.columns]
        with _convert_study_errors(), convert_wire_errors("study"):
            card = build_card(terms, columns, identity.network, identity.peer, os.urandom(16))
            signed = sign_card(STUDY, card.encode(), identity.key)
        if params.map is not None:
            await self._check_own_file(card, job.source, params.map)
        if not params.dry_run:
            await submit_command(
                self._daemon, ExtensionCommand(Studies.name, "create", {"card": signed})
            )
            # An analyst who contributes no rows is warned of a third code too.
            file = StudyFile(job.source, {}, settles=True)
            await self._reviews.read(self._make_reporter(card_id(signed)), file)
        if card.epsilon is None and any(
            not column.is_numeric and column.levels is None for column in card.columns
        ):
            notes.append(SPELLINGS_NOTE.format(min_cell=card.min_cell))
        notes += self._warn_of_outdated_members(card)
        notes += describe_size(card, 1 + len(self._studies.context.view.neighbours))
        view = self._studies.context.view
        analyst = view.name(identity.peer)
        record = derive_study_record(card, analyst)
        form = build_study_form(
            card, analyst, record, [view.name(peer) for peer in view.neighbours]
        )
        return schemas.StudyProposal(
            id=card_id(signed).hex(),
            name=card.name,
            about=card.about,
            updates=msgspec.convert(card.update_policy, UpdatePolicy),
            notes=notes,
            columns=describe_columns(card.columns),
            disclosure=record.list_details(),
            form=form,
        )

    async def _check_own_file(self, card: StudyCard, source: str, given: dict[str, str]) -> None:
        """Raise ControlError if the file that the analyst will contribute leaves a doubt open."""
        registry = self._daemon.datasets.registry
        withheld = registry.load_withheld().select(column.name for column in card.columns)
        mapping = dict.fromkeys(withheld, ABSENT) | given
        dataset = registry.find(source)
        if dataset is not None:
            wanted = list_study_columns(card)
            mapping = complete_mapping(dataset.mapping, dataset.columns, wanted, mapping)
        file = StudyFile(source, mapping, settles=True)
        preview = await self._daemon.read_file(PreviewStudy(card.encode(), file, {}))
        if not isinstance(preview, UnitsUnknown):
            words = ["chinwag", "study", "new", card.name, "--data", source]
            require_answers(preview.doubts, shlex.join(words))

    async def check(self, request: Request, params: StudyCheckRequest) -> Mapping[str, Any]:
        """Read a dataset as a study would, and list the values that the analyst spells differently.
        This shares nothing.
        """
        study = self._find_open_study(request)
        acceptance = schemas.StudyAcceptance(params.source, params.map, share=params.share)
        plan = await plan_acceptance(self._daemon, study.log.id, acceptance)
        file = plan_study_file(self._daemon, plan)
        source = file.source
        mapping = file.mapping
        spellings = study.log.record.spellings if study.analyst is None else {}
        job = PreviewStudy(study.log.card.encode(), file, spellings)
        report = await self._daemon.read_file(job)
        if isinstance(report, UnitsUnknown):
            return {
                "source": source,
                "rows": 0,
                "notes": [],
                "map": mapping,
                "unmatched": [],
                "withheld": plan.data.withheld,
                **report.to_json(),
            }
        unit_doubts = [
            doubt
            for doubt in study.log.list_unit_doubts(mapping)
            if doubt.if_no.keys().isdisjoint(params.map)
        ]
        notes = [
            *describe_carried_choices(self._daemon, plan),
            *report.notes,
            *warn_of_few_rows(study.log.card, report.rows),
        ]
        return {
            "source": source,
            "rows": report.rows,
            "notes": notes,
            "map": mapping,
            "unmatched": report.unmatched,
            "withheld": plan.data.withheld,
            "unconfirmed_units": report.unconfirmed_units,
            "doubts": msgspec.to_builtins([*report.doubts, *unit_doubts]),
        }

    async def accept(
        self, request: Request, params: schemas.StudyAcceptance
    ) -> schemas.StudyAccepted:
        """Contribute a dataset to a study, after checking that it has the study's columns."""
        study = self._find_open_study(request)
        async with self._daemon.history.get_lock(study.log.id):
            plan = await plan_acceptance(self._daemon, study.log.id, params)
            notes = describe_carried_choices(self._daemon, plan)
            joined = await apply_acceptance(self._daemon, plan)
        assert isinstance(joined, StudyJoined)
        report = joined.rows
        notes += [*report.notes, *joined.warnings]
        notes += [*describe_doubts(study, report.doubts), *study.describe_withdrawn()]
        problem = study.member.find_budget_problem(study.member.get_unspent())
        if problem:
            statement = f"The dataset's budget does not cover the whole study. {problem}"
            notes.append(add_hint(statement, f"To raise it: {problem.next}"))
        summary = msgspec.structs.replace(study.describe(), notes=notes)
        return schemas.StudyAccepted(**msgspec.structs.asdict(summary), rows=report.rows)

    async def leave(self, request: Request) -> schemas.StudySummary:
        """Decline or leave an analytics study, and delete the snapshot of local data that was taken
        for it.
        """
        study = self.find_study(request)
        await leave_study(self._daemon, study.log.id)
        return study.describe()

    async def start(self, request: Request, params: schemas.StudyStart) -> schemas.StudyQuestion:
        """Start or refresh an analytics study.

        This queues a query that fixes the participants, snapshots their data and finds its
        categories.
        """
        from ...analytics.queries.query_builder import build_discovery

        study = self._find_own_study(request)
        if study.log.record.version is None and not study.log.card.epsilon:
            await _require_quorum(study)
        return await self._queue(
            study,
            build_discovery(
                study.log.id, study.log.card, study.get_schema(), is_partial=params.partial
            ),
        )

    async def close(self, request: Request) -> schemas.StudySummary:
        """Close an analytics study on all devices. Its past queries and results remain
        available.
        """
        await self._submit(study := self.find_study(request), "close")
        return study.describe()

    # Questions

    async def ask(self, request: Request, params: schemas.NewQuestion) -> schemas.StudyQuestion:
        """Queue a statistical query in a study, or return an identical earlier query. A dry run
        only estimates the error of the result.
        """
        from ...analytics.queries.query_builder import build_question, predict_error

        study = self.find_started_study(request)
        log = study.log
        snapshot = log.snapshot
        arguments = (
            log.id,
            log.card,
            study.get_schema(),
            params.question,
            study.list_asked(),
            study.list_sites(),
            log.record.binary_columns,
        )
        with _convert_study_errors():
            question = await asyncio.to_thread(build_question, *arguments)
            if params.dry_run:
                return describe_answer(
                    question,
                    await asyncio.to_thread(predict_error, log.card, question, len(log.cohort)),
                )
        return await self._queue(study, question, snapshot)

    async def check_questions(
        self, request: Request, params: schemas.QuestionSeries
    ) -> schemas.QuestionErrors:
        """Check the questions of an analysis plan in their order, without asking any."""
        from ...analytics.plans.plan_check import Allowance, check_requests

        study = self.find_started_study(request)
        log = study.log
        # The check runs in a thread, so it must not read the log, which the core may change
        # meanwhile.
        numbers = [
            number
            for number, question in log.questions.items()
            if find_repeat(study.member, question) is not None
        ]
        repeats = {(log.questions[number].query, log.questions[number].share) for number in numbers}
        allowance = Allowance(
            log.card.questions - log.asked,
            study.get_unclaimed_share(),
            lambda new: (new.query, new.share) in repeats,
        )
        context = (
            study.list_asked(),
            study.list_sites(),
            allowance,
            log.record.binary_columns,
        )
        errors = await asyncio.to_thread(
            check_requests, log.id, log.card, study.get_schema(), params.questions, *context
        )
        messages = [describe_message(error) for error in errors]
        details = [None if each is None else MessageDetails(**each) for each in messages]
        return schemas.QuestionErrors(errors=errors, details=details)

    async def get_plans(self, request: Request) -> schemas.StudyPlans:
        """Return the analysis plan that the analyst attached to a study, and a plan that repeats
        the study's answered questions.
        """
        from ...analytics.plans.log_export import write_plan

        log = self.find_study(request).log
        queries = [
            log.questions[number].query
            for number, entry in log.entries.items()
            if entry.answer is not None
        ]
        attached = None if log.card.plan is None else log.card.plan.decode(errors="replace")
        return schemas.StudyPlans(attached=attached, from_log=write_plan(log.card, queries))

    async def list_questions(self, request: Request) -> schemas.StudyQuestions:
        """List all statistical queries of a study, without their results."""
        study = self.find_study(request)
        numbers = [
            number for number, entry in study.log.entries.items() if entry.replaced_by is None
        ]
        questions = [study.describe_question(number, with_answer=False) for number in numbers]
        return schemas.StudyQuestions(questions=questions)

    async def get_question(
        self, request: Request, query: schemas.AnswerWait
    ) -> schemas.StudyQuestion:
        """Return a study's statistical query with its result, waiting up to `wait_s` seconds for it
        to finish.
        """
        deadline = time.monotonic() + query.wait_s
        (study, number) = self._find_question(request)
        while time.monotonic() < deadline:
            if study.log.follow_replacements(number) not in study.log.unfinished:
                break
            await asyncio.sleep(POLL_S)
        return study.describe_question(number)

    async def review(
        self, request: Request, params: schemas.QuestionReview
    ) -> schemas.StudyQuestion:
        """Approve or decline the use of this device's data for a pending statistical query."""
        (study, number) = self._find_question(request)
        await self._submit(study, "review", number=number, is_approved=params.approve)
        return study.describe_question(number)

    async def cancel(self, request: Request) -> schemas.StudyQuestion:
        """Cancel a statistical query that is waiting in a study's queue."""
        study, number = self._find_question(request)
        await self._submit(study, "cancel", number=number)
        return study.describe_question(number)

    async def export_table(self, request: Request) -> Response:
        """Return the result of a statistical query as CSV."""
        return Response(
            format_csv(self._find_answer(request)).encode("utf-8-sig"),
            media_type="text/csv",
            headers=HEADERS,
        )

    async def export_report(self, request: Request) -> Response:
        """Return a self-contained HTML report of a study's definitions and answers."""
        from ...reports.study_report import render_report

        study = self.find_study(request)
        entries = [study.describe_question(number).to_dict() for number in study.log.entries]
        options = parse_query(request, schemas.ReportOptions)
        page = await asyncio.to_thread(
            render_report, study.describe().to_dict(), entries, is_rounded=options.rounded
        )
        name = "report-rounded.html" if options.rounded else "report.html"
        headers = {**HEADERS, "Content-Disposition": f'attachment; filename="{name}"'}
        return Response(page, media_type="text/html", headers=headers)

    async def export_plot(self, request: Request) -> Response:
        """Return the plot of a statistical query's result."""
        if (plot := label_plot(self._find_answer(request), Labels())) is None or not is_drawable(
            plot
        ):
            raise NotFound("This answer has no plot.")
        return Response(render_svg(plot), media_type="image/svg+xml", headers=HEADERS)

    # Look-ups

    @property
    def _studies(self) -> Studies:
        return self._daemon.node.extensions.get(Studies)

    def _make_reporter(self, study: bytes) -> StudyReporter:
        return StudyReporter(
            self._studies,
            study,
            Seconds(self._daemon.clock.now()),
            lambda: self._daemon.status()["relays"],
        )

    async def _describe(self, study: StudyReporter) -> schemas.StudySummary:
        """Describe a study, with the reason why standing consent has not accepted it if its analyst
        has such consent.
        """
        summary = await self._reviews.describe(study)
        if summary.is_analyst and summary.state == "enrolling":
            warnings = [*summary.warnings, *self._warn_of_outdated_members(study.log.card)]
            summary = msgspec.structs.replace(summary, warnings=warnings)
        if summary.source is None and summary.state != "closed":
            history = self._daemon.history
            earlier = history.find_record(history.find_work(study.log.id))
            summary = msgspec.structs.replace(
                summary, is_reviewed=earlier.is_reviewed, former_source=earlier.source
            )
        reason = self._acceptor.reasons.get(study.log.id)
        if reason is not None and summary.decision == "offered" and summary.why is None:
            why = f"Your standing consent does not cover this study. {reason}"
            return msgspec.structs.replace(summary, why=why)
        return summary

    def find_study(self, request: Request) -> StudyReporter:
        reference = request.path_params["id"]
        logs = [member.log for member in self._studies.members.values()]
        matches = match_tasks(
            [
                {"id": log.id.hex(), "name": log.card.name, "is_closed": log.record.is_closed}
                for log in logs
            ],
            reference,
        )
        if len(matches) > 1:
            raise NotFound(
                f"Several studies are called {reference!r}; name one by its id.",
                "chinwag study list",
            )
        if not matches:
            message = f"There is no study {reference[:64]!r} here. A new one arrives once its analyst is connected."
            raise NotFound(message, "chinwag study list")
        return self._make_reporter(bytes.fromhex(matches[0]["id"]))

    def _find_open_study(self, request: Request) -> StudyReporter:
        if (study := self.find_study(request)).log.record.is_closed:
            raise ControlError(
                "The study is closed.", f"chinwag study log {study.reference}", Exit.REFUSED
            )
        return study

    def _find_own_study(self, request: Request) -> StudyReporter:
        if (study := self._find_open_study(request)).analyst is None:
            message = f"Only the analyst of the study, {self._studies.context.view.name(study.log.analyst)}, can do that."
            raise ControlError(message, "chinwag study new NAME --data FILE", Exit.REFUSED)
        return study

    def find_started_study(self, request: Request) -> StudyReporter:
        study = self._find_own_study(request)
        if study.log.record.version is None:
            raise ControlError(
                "The study has not started yet.",
                f"chinwag study start {study.reference}",
                Exit.REFUSED,
            )
        return study

    def _find_question(self, request: Request) -> tuple[StudyReporter, int]:
        study, text = self.find_study(request), request.path_params["number"][:16]
        if not text.isdecimal() or int(text) not in study.log.entries:
            raise NotFound(
                f"There is no question {text!r}.", f"chinwag study log {study.reference}"
            )
        return study, study.log.follow_replacements(int(text))

    def _find_answer(self, request: Request) -> Answer:
        study, number = self._find_question(request)
        if (answer := study.get_answer(number)) is None:
            raise NotFound(f"Question {number} has no answer.")
        return answer

    def _choose_source(self, source: str | None) -> str:
        if chosen := source or load_config(self._daemon.home).rows.source:
            return self._daemon.datasets.registry.resolve(chosen)
        raise ControlError(
            "This device has no data file yet.",
            "add --data FILE, or choose a file under My data",
            Exit.SCHEMA,
        )

    def _list_outdated_members(self, card: StudyCard) -> list[str]:
        """Return the names of the members that lack a capability which a study needs."""
        needed = {STUDIES_4, STUDY_UNITS} if card.checks_units else {STUDIES_4}
        return sorted(
            member["name"]
            for member in self._daemon.status()["members"]
            if member.get("capabilities") and not needed.issubset(member["capabilities"])
        )

    def _warn_of_outdated_members(self, card: StudyCard) -> list[str]:
        outdated = self._list_outdated_members(card)
        if not outdated:
            return []
        return [f"Too old to take part in this study: {', '.join(outdated)}. Update Chinwag there."]

    async def _submit(self, study: StudyReporter, verb: str, **arguments: Any) -> None:
        await submit_command(
            self._daemon, ExtensionCommand(Studies.name, verb, {"study": study.log.id, **arguments})
        )

    async def _queue(
        self, study: StudyReporter, question: Question, snapshot: int | None = None
    ) -> schemas.StudyQuestion:
        log = study.log
        if (number := find_repeat(study.member, question)) is not None:
            return study.describe_question(number)
        left = study.get_unclaimed_share()
        if question.share and question.share > left + 1e-9:
            message = f"The question needs {question.share:.1%} of the study's privacy budget, but only {left:.1%} is left."
            step = suggest_options(
                "lower --spend, or create a new study",
                "spend a smaller percentage, or create a new study",
                "spend",
            )
            is_used_up = left < MIN_SHOWN_SHARE
            raise ControlError(
                message, "chinwag study new NAME" if is_used_up else step, Exit.REFUSED
            )
        await self._submit(study, "ask", question=question, snapshot=snapshot)
        return study.describe_question(
            max(number for number, asked in log.questions.items() if asked.query == question.query)
        )
