"""The behaviour of `status`, `grants`, `leave`, `task show` and `task accept` for each kind of
activity.

These commands resolve their argument to an `Activity` and call that activity's handler. Vertical
tasks are the exception: `resolve_activity`, `predict`, `task decline` and `watch` look for one
first, and `task new` recognizes one by its options. The code that only one command needs is
imported on use, which keeps `status` fast.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, ClassVar, Final, NoReturn

import click

from ..client import routes
from ..client.responses import unwrap_response, view_response
from ..core.tasks.activity import Activity, ActivityKind
from ..core.tasks.owner_decision import OwnerDecision
from ..local_api.api_client import CALL_TIMEOUT_S, Control, check_task_supported, lacks_package
from ..status.references import format_reference
from ..terminal.output import CommandOutput, UserText
from ..terminal.status_blocks import StatusBlock, format_block, format_commands
from ..terminal.vertical_tasks import (
    build_vertical_block,
    format_vertical_card,
    format_vertical_grant,
    format_vertical_task,
)
from ..text.errors import ControlError, Exit
from .consent.grant_display import format_study_grant
from .consent.own_columns import fetch_mappings
from .studies.display import format_budget
from .tasks.display import (
    confirm_withdrawal,
    describe_at_once,
    format_custom_card,
    format_task_card,
    is_own_task,
)
from .tasks.removal import Removal, describe_removal, warn_of_sleepers
from .tasks.served_scores import fetch_served_scores
from .tasks.status import build_task_block, list_task_details
from .vertical.options import reject_horizontal_options, reject_vertical_options

if TYPE_CHECKING:
    from ..schemas.responses import Task, TaskStatus, VerticalTaskStatus
    from ..schemas.study_schemas import StudySummary
    from .tasks.option_records import AcceptOptions


class ActivityHandler(ABC):
    """The commands that apply to every kind of activity. `reference` is the name or id that the
    user typed.
    """

    replacement_note: ClassVar[str | None] = None
    """The sentence that says when activities of this kind use a dataset's new file, unless they do
    so at once.
    """

    def __init__(self, out: CommandOutput, control: Control, activity: Activity) -> None:
        self._out = out
        self._control = control
        self._activity = activity

    @abstractmethod
    def format_status(self) -> list[str]:
        """Format the activity's block in `chinwag status`."""

    @abstractmethod
    def format_grant(self, *, has_details: bool) -> list[str]:
        """Format the owner's consent for `chinwag grants`, unless `GET /grants` lists it."""

    @abstractmethod
    def format_card(self) -> list[str]:
        """Format the activity's definition and everything that it discloses."""

    @abstractmethod
    def show(self, reference: str) -> None:
        """Print the activity's definition and disclosures."""

    @abstractmethod
    def accept(self, chosen: AcceptOptions) -> None:
        """Ask the owner for consent and join the activity. `chosen` holds the options of
        `chinwag task accept`.
        """

    @abstractmethod
    def leave(self, reference: str, *, erase: bool, at_once: bool, is_sure: bool) -> None:
        """Withdraw this device, and print what becomes of its earlier contributions."""

    def permit(self, *, is_sure: bool) -> None:
        """Ask the owner for consent, and let `chinwag.accept` give the rows later."""
        raise click.UsageError("--without-rows needs a task with a built-in model.")

    def require_transferable(self) -> None:
        """Raise ControlError, with the way to replace the activity, if no member can take it over
        from a lost author.
        """
        return None


class TaskHandler(ActivityHandler):
    """The commands for a task with a built-in model, or for one that needs a newer release."""

    def __init__(self, out: CommandOutput, control: Control, activity: Activity) -> None:
        super().__init__(out, control, activity)
        # `chinwag status` describes a task by its progress, and the other commands by its card.
        description = view_response(activity.description)
        self._card: Task = description
        self._status: TaskStatus = description

    def format_status(self) -> list[str]:
        scores = fetch_served_scores(self._control, self._status)
        is_author = False
        if self._status.network_advice:  # Only this advice is worth another request.
            cards = routes.TASKS.call(self._control).tasks
            is_author = any(
                is_own_task(self._out, card) for card in cards if card.id == self._status.id
            )
        block = build_task_block(self._out, self._status, scores, is_author=is_author)
        return format_block(self._out, block)

    def format_grant(self, *, has_details: bool) -> list[str]:
        return []

    def format_card(self) -> list[str]:
        return format_task_card(self._out, self._card)

    def show(self, reference: str) -> None:
        out = self._out
        card = self._card
        if card.obstacle:
            lines = [f"task {out.strong(card.name)} by {card.author_name}"]
            lines += [UserText(f"  {card.about}")] if card.about else []
            lines.append(f"  {card.obstacle}")
            if not lacks_package(unwrap_response(card)):
                lines.append(f"  this version does not know: {', '.join(card.unknown)}")
            out.print_result(unwrap_response(card), *lines)
            return
        out.print_result(unwrap_response(card), *self.format_card(), f"  here      {card.decision}")
        if card.decision == OwnerDecision.ACCEPTED and not card.custom and not out.is_json:
            self._print_progress()
        if self._activity.decision == OwnerDecision.OFFERED and not self._activity.is_closed:
            out.next(f"chinwag task accept {format_reference(reference, self._activity.id)}")

    def accept(self, chosen: AcceptOptions) -> None:
        from .tasks.accept import accept_built_in

        self._check_acceptable()
        accept_built_in(self._out, self._control, self._card, chosen)

    def permit(self, *, is_sure: bool) -> None:
        from .tasks.accept import consent_without_rows

        self._check_acceptable()
        consent_without_rows(self._out, self._control, self._card, is_sure=is_sure)

    def leave(self, reference: str, *, erase: bool, at_once: bool, is_sure: bool) -> None:
        tasks = [
            task for task in routes.STATUS.call(self._control).tasks if task.id == self._card.id
        ]
        warn_of_sleepers(self._out, tasks)
        request = {"erase": erase}
        if at_once:
            self._confirm_waiver(is_sure)
            request["at_once"] = True
        answer = routes.LEAVE_TASK.call(self._control, reference, body=request)
        if erase:
            outcome = "its model and state were deleted from this device"
        else:
            outcome = "its model stays here for predictions"
        removal = self._describe_removal(at_once)
        notes = answer.notes or ()
        result = unwrap_response(answer) | {"left": True, "erased": erase}
        if removal.why is not None:
            result["is_removed"] = removal.is_removed
            result["why"] = removal.why
        if removal.next is not None:
            result["next"] = removal.next
        self._out.print_result(result, f"Left {reference}; {outcome}.", *notes, *removal.lines)
        self._out.next(removal.next)

    def _print_progress(self) -> None:
        for task in routes.STATUS.call(self._control).tasks:
            if task.id == self._card.id:
                lines = list_task_details(task, fetch_served_scores(self._control, task))
                self._out.print_info(*(f"{'':12}{line}" for line in lines))

    def _check_acceptable(self) -> None:
        card = self._card
        reject_vertical_options()
        check_task_supported(unwrap_response(card))
        if self._activity.is_closed:
            raise ControlError(
                f"{card.author_name} has closed {card.name}.",
                "chinwag task list",
                Exit.REFUSED,
            )

    def _confirm_waiver(self, is_sure: bool) -> None:
        if self._card.privacy == "sums":
            self._out.print_info(describe_at_once(self._card))
            confirm_withdrawal(self._out, is_sure, "Leave anyway?")

    def _describe_removal(self, at_once: bool) -> Removal:
        return describe_removal(self._control, self._card, at_once=at_once)


class CustomHandler(TaskHandler):
    """The commands for a task whose model the owner's own script trains."""

    def format_status(self) -> list[str]:
        from .tasks.custom_models import format_custom_status

        return format_custom_status(self._status) + format_commands(self._out, [self._status.next])

    def format_card(self) -> list[str]:
        return format_custom_card(self._out, self._card)

    def accept(self, chosen: AcceptOptions) -> None:
        from .tasks.custom_models import accept_custom

        self._check_acceptable()
        accept_custom(self._out, self._control, self._card, chosen)

    permit = ActivityHandler.permit

    def _confirm_waiver(self, is_sure: bool) -> None:
        """Ask nothing, because the release rule does not govern custom models."""

    def _describe_removal(self, at_once: bool) -> Removal:
        return Removal([self._card.removal])


class VerticalHandler(ActivityHandler):
    """The commands for a vertical task."""

    replacement_note = (
        "These vertical tasks train on the new rows when their creator runs chinwag task extend"
    )

    def __init__(self, out: CommandOutput, control: Control, activity: Activity) -> None:
        super().__init__(out, control, activity)
        self._task: VerticalTaskStatus = view_response(activity.description)

    def require_transferable(self) -> None:
        activity = self._activity
        problem = f"{activity.name} is a vertical task, which cannot be taken over, because only {activity.author} holds its labels."
        advice = f"chinwag leave {format_reference(activity.name, activity.id)}; then create the task again on a device that has the labels"
        raise ControlError(problem, advice, Exit.REFUSED)

    def format_status(self) -> list[str]:
        return format_block(self._out, build_vertical_block(self._task))

    def format_grant(self, *, has_details: bool) -> list[str]:
        return format_vertical_grant(self._out, self._task)

    def format_card(self) -> list[str]:
        return format_vertical_card(self._out, self._task)

    def show(self, reference: str) -> None:
        lines = format_vertical_task(self._out, self._task)
        self._out.print_result(unwrap_response(self._task), *self.format_card(), "", *lines)

    def accept(self, chosen: AcceptOptions) -> None:
        from .vertical.handlers import accept_vertical_task

        accept_vertical_task(self._out, self._task, chosen)

    def leave(self, reference: str, *, erase: bool, at_once: bool, is_sure: bool) -> None:
        reject_horizontal_options(("erase", "is_sure"))
        answer = routes.LEAVE_VERTICAL_TASK.call(
            self._control, self._task.id, body={"erase": erase}
        )
        outcome = "Joint predictions stop, but results that other devices have received cannot be recalled."
        self._out.print_result(unwrap_response(answer), f"Left {self._activity.name}. {outcome}")


class StudyHandler(ActivityHandler):
    """The commands for a study. Those under `chinwag task` refer the user to `chinwag study`."""

    replacement_note = "These studies use the new rows after their next refresh"

    def __init__(self, out: CommandOutput, control: Control, activity: Activity) -> None:
        super().__init__(out, control, activity)
        self._study: StudySummary = view_response(activity.description)

    def format_status(self) -> list[str]:
        activity = self._activity
        study = self._study
        progress = format_budget(study).removesuffix(".")
        block = StatusBlock(
            "study",
            activity.name,
            f"by {activity.author}",
            activity.state,
            progress,
            [study.why, *(study.warnings or ())],
            [study.next],
        )
        return format_block(self._out, block)

    def format_grant(self, *, has_details: bool) -> list[str]:
        form = None if has_details else self._study.form
        mapping = fetch_mappings(self._control).get(self._activity.id, {})
        return format_study_grant(self._out, self._study, form, mapping)

    def format_card(self) -> list[str]:
        self._refer_to("status")

    def show(self, reference: str) -> None:
        self._refer_to("status")

    def accept(self, chosen: AcceptOptions) -> None:
        self._refer_to("accept")

    def leave(self, reference: str, *, erase: bool, at_once: bool, is_sure: bool) -> None:
        name = self._activity.name
        if erase or at_once:
            raise click.UsageError("--erase and --at-once do not apply to studies.")
        confirm_withdrawal(self._out, is_sure, f"Leave the study {name}?")
        answer = routes.LEAVE_STUDY.call(self._control, self._activity.id, timeout_s=CALL_TIMEOUT_S)
        self._out.print_result(
            unwrap_response(answer),
            f"This device answers no questions of {name}. Earlier answers cannot be recalled.",
        )

    def require_transferable(self) -> None:
        from ..analytics.study_api_client import SUCCESSOR_ADVICE

        activity = self._activity
        problem = f"{activity.name} is a study, whose owners agreed to questions from {activity.author} only, so it cannot be taken over."
        advice = SUCCESSOR_ADVICE.format(study=format_reference(activity.name, activity.id))
        raise ControlError(
            f"{problem} Its answers stay in the log, and a new study can repeat its questions.",
            advice,
            Exit.REFUSED,
        )

    def _refer_to(self, verb: str) -> NoReturn:
        name = self._activity.name
        command = f"chinwag study {verb} {format_reference(name, self._activity.id)}"
        raise ControlError(f"{name} is a study, not a task.", command, Exit.USAGE)


HANDLERS: Final[dict[ActivityKind, type[ActivityHandler]]] = {
    "task": TaskHandler,
    "custom": CustomHandler,
    "vertical": VerticalHandler,
    "study": StudyHandler,
}


def create_handler(out: CommandOutput, control: Control, activity: Activity) -> ActivityHandler:
    """Return the object that runs commands on an activity."""
    return HANDLERS[activity.kind](out, control, activity)
