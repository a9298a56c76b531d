"""Running an analysis plan on a study or on its rehearsal. This module does not import NumPy."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from ...expressions.errors import StudyError
from ...local_api.api_client import match_tasks
from ...text.errors import ControlError, Exit
from ...text.user_messages import (
    UserMessage,
    get_error_message,
    get_options,
    get_plain_text,
    restore_message,
)
from ..queries.request_schemas import QuestionRequest
from ..study_api_client import StudyClient
from .plan_file import Mistake, Plan, PlanError, PlanItem

Entry = Mapping[str, Any]

MAX_PASSES: Final = 3
"""A plan starts over if the study is refreshed while it runs. Only its analyst can do that, so more
passes would indicate a loop.
"""


class PlanTarget(Protocol):
    """A study, or a rehearsal of one. Its methods return the JSON descriptions of the REST API."""

    def describe(self) -> Mapping[str, Any]:
        """Return the name, purpose, columns and terms of the study."""

    def check(self, requests: Sequence[QuestionRequest]) -> Sequence[str | None]:
        """Return the reason why each request is not valid, or None, without asking any."""

    def ask(self, request: QuestionRequest) -> Entry:
        """Ask a question and return its entry with the answer. Raises StudyError if it is
        refused.
        """

    def find_task(self, name: str) -> str | None:
        """Return the id of a task, or None in a rehearsal. Raises StudyError if there is no such
        task.
        """

    def fetch_validation(self, task: str | None) -> Entry:
        """Return the finished validation of a task. Raises StudyError if it has none."""


class Outcome(NamedTuple):
    """An item of a plan with its entry, or with the reason why it has none."""

    item: PlanItem
    entry: Entry | None
    error: str | None = None


@dataclass(frozen=True, slots=True)
class PlanRun:
    """The outcomes of all items of a plan, from one snapshot of a study."""

    plan: Plan
    study: Mapping[str, Any]
    outcomes: Sequence[Outcome]

    @property
    def failures(self) -> list[Mistake]:
        return [
            Mistake(min(item.lines), error) for item, _, error in self.outcomes if error is not None
        ]

    @property
    def warnings(self) -> dict[str, list[str]]:
        """The titles of the items to which each warning about the data applies."""
        titles: dict[str, list[str]] = {}
        for item, entry, _ in self.outcomes:
            if entry is not None and item.request is not None:
                for warning in entry["answer"].get("warnings", ()):
                    titles.setdefault(warning, []).append(item.title)
        return titles


def check_plan(plan: Plan, target: PlanTarget) -> None:
    """Raise PlanError with every mistake that can be found without asking a question."""
    questions = [item for item in plan.items if item.request is not None]
    errors = target.check([item.request for item in questions if item.request is not None])
    mistakes = list(_check_labels(plan, target.describe()))
    invalid_names = set()
    for item, error in zip(questions, errors, strict=True):
        if error is None:
            continue
        # A name whose own definition is wrong is unknown wherever it is used, which is no further
        # mistake.
        if _find_unknown_name(error) not in invalid_names:
            mistakes.append(item.locate(_translate_advice(error)))
        if item.kind in ("define", "flow"):
            invalid_names.add(item.title)
    for item in plan.items:
        try:
            if item.task is not None:
                target.find_task(item.task)
        except StudyError as problem:
            mistakes.append(item.locate(str(problem)))
    if mistakes:
        raise PlanError(plan.source, mistakes)


def _find_unknown_name(error: str) -> str | None:
    if isinstance(error, UserMessage) and error.cause == "unknown-column":
        return error.column
    return None


def _translate_advice(message: str) -> str:
    """Word a message with the keys of a plan instead of the options of `chinwag ask`."""
    entries = [f'{key} = "{value or "…"}"' for key, value in get_options(message).items()]
    if not entries:
        return str(message)
    return f"{get_plain_text(message)} Do that with {', '.join(entries)}."


def _check_labels(plan: Plan, study: Mapping[str, Any]) -> Iterator[Mistake]:
    levels = {column["name"]: column["levels"] for column in study["columns"]}
    names = {
        "site",
        *levels,
        *(item.title for item in plan.items if item.kind in ("define", "flow")),
    }
    for name, line in plan.label_lines.items():
        if name not in names and "(" not in name:
            yield Mistake(
                line, f"{name!r} has a label, but it is no column, definition or population."
            )
        known = {level.casefold() for level in levels.get(name, ())}
        # A category that is too rare to be listed now may still appear after a refresh.
        if known and "(other)" not in known:
            for level in plan.labels.levels.get(name, ()):
                if level.casefold() not in known:
                    yield Mistake(
                        line,
                        f"{name} has no category {level!r}. Its categories are {', '.join(levels[name])}.",
                    )


def run_plan(
    plan: Plan,
    target: PlanTarget,
    on_item: Callable[[int, PlanItem], None] = lambda index, item: None,
) -> PlanRun:
    """Check a plan, and answer all its items from one snapshot. `on_item` is called before each.
    Raises PlanError or StudyError.

    A question that the disclosure rules refuse does not stop the others.
    """
    for _ in range(MAX_PASSES):
        check_plan(plan, target)
        outcomes = []
        for index, item in enumerate(plan.items):
            on_item(index, item)
            outcomes.append(_run_item(item, target))
        snapshots = {
            entry["snapshot"]["number"]
            for _, entry, _ in outcomes
            if entry is not None and entry.get("snapshot")
        }
        if len(snapshots) <= 1:
            return PlanRun(plan, target.describe(), outcomes)
    raise StudyError(
        "The study was refreshed each time the plan ran. Run it again once the refreshes have ended."
    )


def _run_item(item: PlanItem, target: PlanTarget) -> Outcome:
    try:
        if item.request is not None:
            return Outcome(item, target.ask(item.request))
        assert item.task is not None
        return Outcome(item, target.fetch_validation(target.find_task(item.task)))
    except StudyError as error:
        # The check has found every name, so one that is unknown now belongs to a refused definition
        # or population.
        message = get_error_message(error)
        name = _find_unknown_name(message)
        return Outcome(
            item,
            None,
            _translate_advice(message) if name is None else f"It uses {name}, which was refused.",
        )


@dataclass(frozen=True, slots=True)
class RunningStudy:
    """A study on the daemon as the target of a plan. `wait` returns a submitted question's entry
    once it has its answer.
    """

    client: StudyClient
    wait: Callable[[dict[str, Any]], Entry]
    is_partial: bool = False

    def describe(self) -> Mapping[str, Any]:
        return self.client.get()

    def check(self, requests: Sequence[QuestionRequest]) -> Sequence[str | None]:
        questions = [
            msgspec.structs.replace(request, partial=self.is_partial) for request in requests
        ]
        response = self.client.post(
            "/questions/check", {"questions": msgspec.to_builtins(questions)}
        )
        return [
            restore_message(error, fields)
            for error, fields in zip_longest(response["errors"], response.get("details", ()))
        ]

    def ask(self, request: QuestionRequest) -> Entry:
        try:
            return self.wait(
                self.client.submit(msgspec.structs.replace(request, partial=self.is_partial))
            )
        except ControlError as error:
            if error.exit not in (Exit.REFUSED, Exit.USAGE):
                raise
            raise StudyError(error.sentence) from None

    def find_task(self, name: str) -> str | None:
        matches = match_tasks(self.client.control.get("/tasks")["tasks"], name)
        if len(matches) != 1:
            raise StudyError(
                f"There {'are several tasks' if matches else 'is no task'} called {name!r} on this device."
            )
        return str(matches[0]["id"])

    def fetch_validation(self, task: str | None) -> Entry:
        status = self.client.control.get(f"/models/{task}/validation")
        if status["state"] == "available":
            raise StudyError(
                f"{status['name']} has not been validated. Request that with: chinwag validate {shlex.quote(status['name'])}"
            )
        if status["state"] != "done":
            raise StudyError(f"The validation has no result. {status['why']}")
        return status
