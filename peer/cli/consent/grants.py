"""The `chinwag grants` and `grant` commands, which show and restrict the owner's consent for each
task.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.own_columns import label_columns
from ...client.responses import unwrap_response, view_response
from ...client.standing_grants import fetch_standing_grants
from ...client.task_lookup import match_entries
from ...consent.grants import SESSION_REASONS
from ...core.tasks.activity import list_sharing
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, format_time, get_output
from ...terminal.short_form import format_columns
from ...text.errors import ControlError, Exit
from ...text.formatting import format_duration
from ..activity_handlers import create_handler
from ..root_command import Command
from ..tasks.resolve import fetch_activities
from .grant_display import describe_disclosure, format_fields
from .own_columns import fetch_mappings
from .standing_consent import format_standing_requests
from .term_options import TermOptions, add_term_options

if TYPE_CHECKING:
    from ...consent.short_forms import ShortForm
    from ...core.sharing_report import ActivitySharing, DeviceSharing
    from ...schemas.responses import Allowed, GrantTold
    from ...schemas.responses.standing_grants import StandingGrantSummary

AWAY_EFFECT: Final = (
    "at other times this device counts as switched off: nothing leaves it, and its rows are not "
    "withdrawn from the model"
)


@click.command(cls=Command, short_help="List what this device has agreed to share.")
@click.option("--details", is_flag=True, help="Show every disclosure in full.")
def grants(details: bool) -> None:
    """List every task and study that this device takes part in, with what it shares and on which
    terms, and the standing consent.
    """
    out = get_output()
    control = Control.of(out.home)
    response = routes.GRANTS.call(control)
    result = unwrap_response(response)
    known = fetch_activities(control)
    closed = {each.id for each in known if each.is_closed}
    activities = list_sharing(known)
    forms = {each.id: view_response(each.description.get("form")) for each in activities}
    mappings = fetch_mappings(control)
    lines = []
    names = [grant.name for grant in response.grants]
    records = {record.id: record for record in response.sharing or ()}
    for grant in response.grants:
        title = grant.name if names.count(grant.name) == 1 else f"{grant.name} ({grant.id[:8]})"
        if grant.id in closed:
            title += ", closed"
        form = forms.get(grant.id)
        mapping = mappings.get(grant.id)
        lines += _format_grant(out, grant, form, mapping, title=title, has_details=details)
        lines += _format_sharing(records.get(grant.id), grant)
    for activity in activities:
        if activity.collection != "tasks":  # The grants of tasks are in the response already.
            result.setdefault(activity.collection, []).append(activity.description)
        lines += create_handler(out, control, activity).format_grant(has_details=details)
        if activity.collection != "tasks":
            lines += _format_sharing(records.get(activity.id))
    if not lines:
        lines.append(
            "This device takes part in no task or study, so it shares nothing derived from its rows."
        )
    for standing in fetch_standing_grants(control):
        result.setdefault("standing", []).append(unwrap_response(standing))
        if standing.state in ("active", "damaged", "resting") or standing.running:
            lines += _format_standing_grant(out, standing, has_details=details)
    out.print_result(result, *lines)
    if response.grants:
        out.next(
            "chinwag grant TASK --hours 22:00-06:00",
            "to restrict a grant; chinwag leave TASK to end it",
        )


def _format_standing_grant(
    out: CommandOutput, grant: StandingGrantSummary, *, has_details: bool
) -> list[str]:
    terms = grant.terms
    form = grant.form
    fields = {
        "for": form.purpose,
        "reads": f"{terms.dataset_name}: {format_columns(form)}",
        "leaves": form.sends,
    }
    if form.also_reads:
        fields["reads"] += f", and {form.also_reads}"
    fields["risk"] = form.risk
    if grant.state == "damaged":
        fields["now"] = (
            "nothing is accepted: this device did not sign the stored terms; give them again with chinwag allow"
        )
    elif grant.state == "resting":
        fields["now"] = "nothing is accepted: it comes from a backup; repeat chinwag allow"
    elif grant.state != "active":
        fields["now"] = f"{grant.state}; still taking part in {', '.join(grant.running)}"
    lines = format_fields(out, f"standing consent {grant.id[:8]} for {terms.device_name}", fields)
    if has_details:
        lines += [f"  {'':<8}{sentence}" for sentence in form.details]
    return lines + format_standing_requests(grant)


def _format_grant(
    out: CommandOutput,
    grant: GrantTold,
    form: ShortForm | None = None,
    mapping: Mapping[str, str] | None = None,
    *,
    title: str | None = None,
    has_details: bool = False,
) -> list[str]:
    names = [*(grant.targets or ()), *grant.columns]
    if form is not None:
        names = [*form.targets, *form.columns]
    columns = ", ".join(label_columns(names, mapping or {})) or "your script's data"
    fields = {
        "for": grant.about or "(no description)",
        "reads": columns,
        **describe_disclosure(grant.leaves, None if has_details else form),
        "terms": describe_terms(grant),
    }
    if not grant.is_whole:
        command = shlex.join(["chinwag", "grant", grant.name, "--no-terms"])
        fields["terms"] = (
            f"nothing leaves: the stored grant differs from the one you approved; renew it: {command}"
        )
    if grant.hours or grant.not_on_battery or grant.not_metered:
        fields["away"] = AWAY_EFFECT
    return format_fields(out, title or grant.name, fields) + _format_warnings(out, grant)


def _format_sharing(record: ActivitySharing | None, grant: GrantTold | None = None) -> list[str]:
    """Format the daemon's record of what a task or study shares now."""
    if record is None:
        return []
    if record.obstacle is None:
        clauses = list(map(_describe_recipient, record.devices)) or ["no other device takes part"]
    elif grant and grant.publish and grant.shut in {reason.value for reason in SESSION_REASONS}:
        clauses = [f"only predictions leave: {record.obstacle.why}"]
    else:
        clauses = [f"nothing leaves: {record.obstacle.why}"]
    return [f"  {'now':<8}{'; '.join(clauses)}"]


def _describe_recipient(device: DeviceSharing) -> str:
    if device.obstacle is None:
        return f"shares with {device.name}"
    return f"not with {device.name}, because {device.obstacle.why}"


def _format_warnings(out: CommandOutput, grant: GrantTold) -> list[str]:
    return [f"  {out.bad('warning')}: {warning}" for warning in grant.warnings or ()]


def print_terms(out: CommandOutput, control: Control, task: str) -> None:
    """Print the terms of a task that the owner has just accepted on terms."""
    grant = fetch_grant(control, task)
    if grant is not None:
        out.print_info(f"It shares {describe_terms(grant)}.", *_format_warnings(out, grant))


def describe_terms(grant: Allowed) -> str:
    """Describe in one sentence with whom, when and for how long the owner allows a task to share
    data.
    """

    if grant.only:
        recipients = "with " + " and ".join(p.name or p.id[:8] for p in grant.only) + " only"
    else:
        recipients = "with all participants"
    when = "at any time" if grant.hours is None else "between {} and {}".format(*grant.hours)
    if grant.hours is not None:
        when += time.strftime(" (%Z)")
    limits = f", every {format_duration(grant.every_s)} at most" if grant.every_s else ""
    limits += ", not on battery" * bool(
        grant.not_on_battery
    ) + ", not over a metered connection" * bool(grant.not_metered)
    if (publisher := grant.publish) is not None:
        limits += f", and predictions are published at {publisher.broker} under {publisher.topic}"
    end = grant.until if grant.until is not None else grant.ends
    origin = f", under standing consent {grant.standing[:8]}" if grant.standing else ""
    return f"{recipients}, {when}{limits}, until {format_time(end) if end is not None else 'you leave the task'}{origin}"


@click.command(cls=Command, short_help="Restrict when and with whom a task shares.")
@click.argument("task")
@add_term_options
def grant(task: str, terms: TermOptions) -> None:
    """Set the terms under which this device shares data for TASK. Terms that you omit are
    unchanged.

    The terms apply from the next exchange. While --hours, --not-on-battery or --not-metered forbid
    sharing, this device counts as switched off: nothing leaves it, its rows are not withdrawn, and
    its model still makes predictions. In a secure task, the same holds while --every or --only
    forbid a session with all its devices. After --until, its rows are removed as after
    `chinwag leave TASK`.
    """
    out = get_output()
    control = Control.of(out.home)
    body = terms.to_body()
    if not body:
        raise ControlError(
            "Specify at least one term.",
            f"chinwag grant {shlex.quote(task)} --hours 22:00-06:00",
            Exit.USAGE,
        )
    before = fetch_grant(control, task)
    if terms.no_terms:
        body = {name: value for name, value in body.items() if value}
        if before is not None and before.publish:
            body["publish"] = unwrap_response(before.publish)
    elif before is not None:
        body = extract_terms(before) | body
    routes.SET_GRANT.call(control, task, body=body)
    updated = fetch_grant(control, task)
    assert updated is not None
    mapping = fetch_mappings(control).get(updated.id)
    out.print_result(unwrap_response(updated), *_format_grant(out, updated, mapping=mapping))


def extract_terms(grant: GrantTold) -> dict[str, Any]:
    """Convert a task's consent record, as returned by the REST API, to a request body that sets the
    same data-sharing limits.
    """
    fields = unwrap_response(grant)
    terms = {
        name: fields[name]
        for name in ("until", "hours", "every_s", "not_on_battery", "not_metered", "publish")
        if name in fields
    }
    return terms | {"only": [peer.id for peer in grant.only] if grant.only else None}


def fetch_grant(control: Control, task: str) -> GrantTold | None:
    """Fetch the owner's consent terms for a task, given its name or a current or former id. Return
    None if there are none.
    """
    # Resolve the task exactly as the daemon does, or an update could overwrite terms that were
    # never read.
    matches = match_entries(routes.TASKS.call(control).tasks, task)
    return find_grant(routes.GRANTS.call(control).grants, matches[0].id if matches else task)


def find_grant(candidates: list[GrantTold], task: str) -> GrantTold | None:
    """Return the consent record of the task with the given name, id or id prefix, or None if there
    is none.
    """
    return next(
        (
            g
            for g in candidates
            if task in (g.name, g.id) or (len(task) >= 6 and g.id.startswith(task))
        ),
        None,
    )
