"""The `chinwag approve` command, which lets a device's owner allow an aggregation that was blocked
because it could expose their data.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.own_columns import name_own_columns
from ...client.responses import unwrap_response
from ...client.task_lookup import find_task, match_entries
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...terminal.output import CommandOutput, get_output
from ...terminal.short_form import format_request
from ...text.errors import ControlError, Exit
from ...text.formatting import join_names
from ..activity_lists import describe_other_request, list_other_requests, review_other_request
from ..membership.departures import warn_of_departures
from ..root_command import Command, yes_option
from .own_columns import fetch_mappings

if TYPE_CHECKING:
    from ...web.routes.disclosure_approvals import OpenApproval, OpenApprovals


KIND_LABELS = {
    "correction": "a correction of this device's rows",
    "waiver": "a waiver of the release rule",
    "lost-device": "going on without a lost device",
}

MAX_WAIT_S: Final = 20.0
"""Seconds for which the command waits for the devices to compare a fresh change."""

DECIDED_CAUSES: Final = ("approval", "few-rows", "quorum", "revoked", "revoked-after-waiver")
"""The waits that show that the devices have compared their changes."""

POLL_S: Final = 0.25
"""Seconds between two checks during that wait."""


@click.command(cls=Command, short_help="Approve an update that waits for you.")
@click.argument("task", required=False)
@click.option(
    "--waive",
    is_flag=True,
    help="Also approve a waiver, or going on without a lost device. --yes alone never does.",
)
@click.option(
    "--per-site",
    "is_per_site",
    is_flag=True,
    help="Instead of a waiver, expose this site's totals, and keep mixing edits with new rows.",
)
@yes_option
def approve(task: str | None, waive: bool, is_per_site: bool, is_sure: bool) -> None:
    """Approve the update of TASK that waits for this device. Without TASK, list the requests.

    This also approves a study's held questions, like `study review`, and a vertical task's request
    for scores, like `task answer`.

    A change that others could isolate by comparing two totals waits for more new rows, or for the
    approval of the owners whom it would expose. Rows that were only added wait without a request,
    and this command releases them early. An approval is signed and logged, and cannot be undone.
    """
    from ..tasks.display import require_consent

    out = get_output()
    control = Control.of(out.home)
    response = routes.APPROVALS.call(control)
    requests = response.approvals
    if task is None:
        if waive or is_per_site:
            raise click.UsageError("--waive and --per-site need the name of a task or study.")
        lines = [line for request in requests for line in _summarize_request(out, request)]
        optional = response.optional or []
        others = list_other_requests(out.home)
        lines += [describe_other_request(*other) for other in others]
        out.print_result(
            unwrap_response(response), *(lines or ["Nothing is waiting for your approval."])
        )
        for request in requests:
            out.next(request.next)
        for request in optional:
            if not match_entries(requests, request.id):
                is_correction = request.kind == "correction"
                purpose = "share its waiting rows now" if is_correction else request.form.request
                out.next(request.next, f"to {purpose}")
        for _, other in others:
            out.next(other.command)
        return
    if not match_entries(requests, task):
        response = routes.REFRESH_APPROVALS.call(control)
    if not _find_candidates(response, task):
        response = _wait_for_request(out, control, task)
    requests = response.approvals
    candidates = _find_candidates(response, task)
    if not candidates and not is_per_site:
        others = list_other_requests(out.home, task)
        if len(others) == 1:
            review_other_request(*others[0], is_sure=is_sure)
            return
    if not candidates:
        reason = _explain_delay(control, task)
        raise ControlError(
            f"No update of {task} is waiting for this device's approval. {reason}",
            "chinwag status",
            Exit.REFUSED,
        )
    request = find_task(candidates, task)
    if is_per_site and not request.per_site:
        raise ControlError(
            f"{request.name} does not ask for a waiver, so --per-site does not apply.",
            request.next,
            Exit.REFUSED,
        )
    warn_of_departures(out, control)
    is_named = waive or is_per_site
    can_choose = out.is_terminal and not is_named and not is_sure
    if request.kind != "correction" and not is_named:
        request = _choose_narrow_approval(out, control, request, can_ask=can_choose)
    if can_choose and request.per_site:
        is_per_site = click.confirm(
            "Move this dataset to per-site updates instead of exposing every edit?", default=True
        )
    out.print_info(*_format_approval(out, request, is_per_site, is_requested=request in requests))
    require_consent(out, is_sure, "Approve this?")
    body = {"exposes": request.exposes} | ({"per_site": True} if is_per_site else {})
    answer = routes.APPROVE.call(control, request.id, body=body, timeout_s=READ_TIMEOUT_S)
    label = "per-site updates" if is_per_site else KIND_LABELS[request.kind]
    out.print_result(unwrap_response(answer), f"Approved {label} for {request.name}.")
    if request.kind == "waiver" and request.devices:
        out.print_info(f"The update also needs approval on {join_names(request.devices)}.")
    out.next("chinwag status")


def offer_approval(out: CommandOutput, control: Control, task: str) -> None:
    """Let an owner who has just joined a running task, or added a class, decide on its update."""
    if warn_of_departures(out, control):
        return
    if not _find_candidates(_wait_for_request(out, control, task), task):
        return
    out.print_info(_explain_delay(control, task))
    if click.confirm("Review that approval now?", default=False):
        click.get_current_context().invoke(approve, task=task, is_per_site=False, is_sure=False)


def _choose_narrow_approval(
    out: CommandOutput, control: Control, waiver: OpenApproval, *, can_ask: bool
) -> OpenApproval:
    """Return the approval of the task's waiting rows instead of a waiver that no option names.

    At a prompt, the owner may prefer the waiver. Without one, this raises ControlError if no rows
    wait.
    """
    offers = match_entries(routes.REFRESH_APPROVALS.call(control).optional or [], waiver.id)
    correction = next((offer for offer in offers if offer.kind == "correction"), None)
    out.print_info(*_summarize_request(out, waiver))
    if can_ask:
        question = "Share only this device's waiting rows, and leave the waiver unanswered?"
        if correction is not None and click.confirm(question, default=True):
            return correction
        return waiver
    command = out.settings.extend_command("--waive")
    if correction is not None:
        out.note(f"This shares only the waiting rows. To approve the request too, run: {command}")
        return correction
    problem = f"{waiver.name} needs {KIND_LABELS[waiver.kind]}, which is permanent. --yes alone does not approve it."
    if waiver.per_site:
        problem += (
            f" To expose only this site's totals, run: {out.settings.extend_command('--per-site')}"
        )
    raise ControlError(problem, command, Exit.USAGE)


def _find_candidates(response: OpenApprovals, task: str) -> list[OpenApproval]:
    """Return the task's requests, or else the approvals that the owner may give unasked."""
    return match_entries(response.approvals, task) or match_entries(response.optional or [], task)


def _wait_for_request(out: CommandOutput, control: Control, task: str) -> OpenApprovals:
    """List the approvals once it is known whether the task's latest change needs one, or after
    `MAX_WAIT_S`. The time of a running sum does not count.
    """
    deadline = time.monotonic() + MAX_WAIT_S
    if _is_undecided(control, task):
        with out.busy("asking the other devices …"):
            while _is_undecided(control, task) and time.monotonic() < deadline:
                if _find_candidates(routes.APPROVALS.call(control), task):
                    break
                if _is_training(control, task):
                    deadline = time.monotonic() + MAX_WAIT_S
                time.sleep(POLL_S)
    return routes.APPROVALS.call(control)


def _is_undecided(control: Control, task: str) -> bool:
    """Return True if the model lacks a change for which no owner has been asked yet."""
    for status in match_entries(routes.STATUS.call(control).tasks, task):
        is_decided = status.wait is not None and status.wait.cause in DECIDED_CAUSES
        if status.is_current is False and not is_decided:
            return True
    return False


def _is_training(control: Control, task: str) -> bool:
    statuses = match_entries(routes.STATUS.call(control).tasks, task)
    return any(status.wait and status.wait.cause == "training" for status in statuses)


def _explain_delay(control: Control, task: str) -> str:
    """Say what the task waits for instead, such as an offline device."""
    for status in match_entries(routes.STATUS.call(control).tasks, task):
        if status.wait is not None:
            return status.wait.text
    return "Nothing was approved."


def _summarize_request(out: CommandOutput, request: OpenApproval) -> list[str]:
    lines = [f"{out.strong(request.name)} asks you to approve {KIND_LABELS[request.kind]}."]
    if request.per_site:
        lines.append(f"  With --per-site, which suits an organisation: {request.per_site}")
        lines.append(f"  Otherwise: {request.exposes}")
    else:
        lines.append(f"  {request.exposes}")
    return lines + _describe_context(request)


def _format_approval(
    out: CommandOutput, request: OpenApproval, is_per_site: bool, is_requested: bool
) -> list[str]:
    """Format what the owner is about to approve."""
    if not request.form:  # The daemon is older than this command.
        return _summarize_request(out, request)
    form = request.per_site_form if is_per_site else request.form
    assert form is not None
    # The list of requests gives the full exposure and its cause. An approval that nobody has asked
    # for is not listed there.
    details = out.settings.add_home_option("chinwag approve") if is_requested else None
    mapping = fetch_mappings(Control.of(out.home)).get(request.id, {})
    lines = format_request(
        out, name_own_columns(form, mapping), dataset=request.dataset, details=details
    )
    if not is_requested and request.kind == "correction":
        lines[0] = out.strong(f"You are about to share the waiting rows of {request.name}.")
    elif not is_requested:
        lines[0] = out.strong(f"For {request.name}, you are about to {form.request}.")
    return lines


def _describe_context(request: OpenApproval) -> list[str]:
    lines = []
    if request.devices and request.kind != "lost-device":
        lines.append(f"  Also asked: {', '.join(request.devices)}.")
    if request.why:
        lines.append(f"  Cause: {request.why}.")
    return lines
