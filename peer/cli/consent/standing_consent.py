"""The `chinwag allow` and `disallow` commands, which give and revoke standing consent, and its
offer after a first acceptance.
"""

from __future__ import annotations

import shlex
from datetime import datetime
from typing import TYPE_CHECKING, Any

import click

from ...client import routes
from ...client.models import VARIANTS
from ...client.responses import unwrap_response
from ...client.sources import resolve_storable_source
from ...client.standing_grants import (
    GrantLimits,
    allow_device,
    describe_uncovered_work,
    fetch_standing_grants,
    find_grants,
    post_grant,
    revoke_grants,
)
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, format_time, get_output
from ...terminal.short_form import format_request
from ...text.errors import ControlError
from ...text.formatting import escape_unprintable
from ..root_command import Command, yes_option
from ..tasks.display import require_consent
from .deadline_option import DeadlineOption

if TYPE_CHECKING:
    from ...consent.standing_consent import StandingTerms
    from ...schemas.responses.standing_grants import StandingGrantSummary, UncoveredWork

use_option = click.option(
    "--use",
    type=click.Choice(VARIANTS),
    help="Model that this device serves for the tasks accepted this way (default: auto, or shared for a task with noise).",
)


@click.command(cls=Command, short_help="Accept a device's requests in advance.")
@click.argument("device")
@click.option(
    "--data",
    "source",
    metavar="DATASET",
    help="The dataset or file that its requests may read (default: the default dataset).",
)
@click.option(
    "--columns",
    metavar="A,B,…",
    multiple=True,
    help="The columns that they may read (default: all present ones).",
)
@click.option(
    "--topics",
    is_flag=True,
    help="For an MQTT feed, also cover the sensors that first report on its topics later.",
)
@click.option(
    "--updates",
    type=click.Choice(["batched", "per-site", "immediate"]),
    help="The least protective update policy to accept (default: this device's default).",
)
@click.option(
    "--trees",
    is_flag=True,
    help="Also accept boosted trees and k-means without noise, which often reveal single rows.",
)
@click.option(
    "--exact-answers",
    is_flag=True,
    help="Also accept exact studies and tasks with formulas, which can reveal single rows.",
)
@click.option(
    "--exact-times",
    is_flag=True,
    help="With --exact-answers, also accept studies that show the time of each event.",
)
@click.option(
    "--epsilon",
    type=click.FloatRange(0.1, 100),
    help="Also accept differentially private requests up to this cost each.",
)
@click.option("--noisy-only", is_flag=True, help="With --epsilon, accept nothing without noise.")
@click.option(
    "--until",
    type=DeadlineOption(["%Y-%m-%d"]),
    help="The last day of the consent (default: in 90 days).",
)
@click.option("--no-end", is_flag=True, help="Keep the consent until you revoke it.")
@click.option(
    "--mine",
    "is_mine",
    is_flag=True,
    help="DEVICE is yours: also accept open tasks and later columns, by default without an end date.",
)
@use_option
@click.option(
    "--dry-run", "is_dry_run", is_flag=True, help="Show the terms in full, but allow nothing."
)
@yes_option
def allow(
    device: str,
    source: str | None,
    columns: tuple[str, ...],
    until: datetime | None,
    is_mine: bool,
    is_dry_run: bool,
    is_sure: bool,
    **choices: Any,
) -> None:
    """Give DEVICE standing consent: accept its tasks and studies on one dataset without asking,
    within the given limits.

    Each acceptance is announced and logged. A request beyond the limits, and every waiver, still
    asks. Repeating the command changes nothing. Other limits, or another --until, replace the
    consent for that dataset. Running work that they cover moves to the new end date, and work
    beyond them is named.

    \b
    Example:
      chinwag allow north --data patients --updates per-site --exact-answers
    """
    out = get_output()
    limits = GrantLimits(**choices)
    if limits.noisy_only and limits.updates is not None:
        raise click.UsageError(
            "--noisy-only excludes --updates, which applies to requests without noise."
        )
    if until is not None and limits.no_end:
        raise click.UsageError("--no-end excludes --until.")
    if is_mine and limits.noisy_only:
        raise click.UsageError("--mine excludes --noisy-only.")
    if is_mine:
        limits = limits._replace(
            open_tasks=True,
            later_columns=not columns,
            no_end=until is None,
            updates=limits.updates or "immediate",
        )
    if source is not None:
        limits = limits._replace(source=resolve_storable_source(source))
    if columns:
        limits = limits._replace(
            columns=[name.strip() for text in columns for name in text.split(",") if name.strip()]
        )
    if until is not None:
        limits = limits._replace(until=until.timestamp())

    control = Control.of(out.home)
    draft = allow_device(control, device, limits, is_dry_run=True)
    if is_dry_run:
        form = format_request(out, draft.form, dataset=draft.terms.dataset_name)
        form += map(describe_uncovered_work, draft.uncovered or ())
        out.print_result(
            unwrap_response(draft), *form, "", *draft.form.details, "Dry run: nothing was allowed."
        )
        return
    if draft.changed is False:
        lines = [*_format_outcome(out, draft), "It had that already, so nothing was changed."]
        out.print_result(unwrap_response(draft), *lines)
        if draft.terms.until is not None:
            out.note(f"It ends {format_time(draft.terms.until)}. To extend it, add --until DATE.")
        for work in draft.uncovered or ():
            _offer_to_leave(out, control, work, is_sure=is_sure)
        return
    print_draft(out, draft, details="add --dry-run")
    if draft.feed_topics and not limits.topics and not columns:
        out.print_info(
            "Sensors that first report later are not covered. To include them, add --topics.", ""
        )
    require_consent(out, is_sure, "Give this standing consent?")
    grant = allow_device(control, device, limits.restrict_to(draft))
    out.print_result(unwrap_response(grant), *_format_outcome(out, grant))
    for work in grant.uncovered or ():
        _offer_to_leave(out, control, work, is_sure=is_sure)
    out.next("chinwag grants", "to see what it accepts")


def _offer_to_leave(
    out: CommandOutput, control: Control, work: UncoveredWork, *, is_sure: bool
) -> None:
    """Ask an owner at a prompt whether to leave work beyond the new limits, or else warn of it."""
    warning = f"{out.bad('warning')}: {describe_uncovered_work(work)}"
    click.echo(escape_unprintable(out.settings.adapt_message(warning)), err=True)
    name = escape_unprintable(work.name, is_one_line=True)
    if is_sure or not out.is_terminal or not click.confirm(f"Leave {name} now?", default=False):
        return
    control.post(f"/{work.collection}/{work.id}/leave")
    out.print_info(f"Left {work.name}.")


@click.command(cls=Command, short_help="Revoke a device's standing consent.")
@click.argument("device")
@click.option(
    "--data", "dataset", metavar="DATASET", help="Revoke it only for the dataset with this name."
)
@click.option("--leave", is_flag=True, help="Also leave the tasks and studies that it accepted.")
def disallow(device: str, dataset: str | None, leave: bool) -> None:
    """Revoke the standing consent of DEVICE, so that its requests ask again."""
    out = get_output()
    _print_revocation(
        out, device, revoke_grants(Control.of(out.home), device, dataset, leave=leave)
    )


def _print_revocation(out: CommandOutput, device: str, revoked: list[StandingGrantSummary]) -> None:
    lines = [f"Requests from {revoked[0].terms.device_name} ask again."]
    running = [name for grant in revoked for name in grant.running]
    if running:
        lines.append(f"This device still takes part in: {', '.join(running)}.")
    out.print_result({"grants": [unwrap_response(grant) for grant in revoked]}, *lines)
    if running:
        out.next(shlex.join(["chinwag", "disallow", device, "--leave"]), "to leave these too")


def offer_to_end_standing_consent(out: CommandOutput, author: str, *, is_sure: bool) -> None:
    """Tell an owner who has left a request that its author still has standing consent, and offer to
    revoke that at a prompt.
    """
    control = Control.of(out.home)
    active = [grant for grant in find_grants(control, author) if grant.state == "active"]
    if not active:
        return
    datasets = ", ".join(grant.terms.dataset_name for grant in active)
    out.print_info(
        f"{author} still has your standing consent for {datasets}, so its other requests are accepted without asking."
    )
    if (
        is_sure
        or not out.is_terminal
        or not click.confirm("End that standing consent too?", default=False)
    ):
        out.next(shlex.join(["chinwag", "disallow", author]), "to end it")
        return
    _print_revocation(out, author, revoke_grants(control, author, None, leave=False))


def offer_standing_consent(out: CommandOutput, request_id: str, *, is_sure: bool) -> None:
    """Offer standing consent to an owner who has just accepted a device's first request at a
    prompt.
    """
    if is_sure or not out.is_terminal:
        return
    control = Control.of(out.home)
    try:
        suggestion = routes.SUGGEST_STANDING_GRANT.call(control, body={"id": request_id})
    except ControlError:
        return  # The daemon is older than this command.
    draft = suggestion.draft
    if draft is None:
        return
    terms = draft.terms
    if not _is_first_request(control, terms):
        return
    name = escape_unprintable(terms.device_name, is_one_line=True)
    out.print_info("")
    if not click.confirm(
        f"Accept similar requests from {name} in future without asking?", default=False
    ):
        return
    body: dict[str, Any] = {"like": request_id}
    if terms.updates is not None and not terms.trees:
        body["trees"] = click.confirm(
            "Also boosted trees and k-means, which often reveal single rows?", default=False
        )
    draft = post_grant(control, body, is_dry_run=True)
    print_draft(out, draft)
    if click.confirm("Give this standing consent?", default=False):
        out.print_info(*_format_outcome(out, post_grant(control, body)))


def print_draft(
    out: CommandOutput,
    draft: StandingGrantSummary,
    details: str = "afterwards, chinwag grants --details",
) -> None:
    """Print the form of a standing grant. `details` says where to find its full terms."""
    form = format_request(out, draft.form, dataset=draft.terms.dataset_name, details=details)
    out.print_info(*form, "")


def _is_first_request(control: Control, terms: StandingTerms) -> bool:
    if any(grant.terms.device == terms.device for grant in fetch_standing_grants(control)):
        return False
    activities = routes.ACTIVITIES.call(control).activities
    return (
        sum(each.author == terms.device_name and each.decision != "offered" for each in activities)
        <= 1
    )


def _format_outcome(out: CommandOutput, grant: StandingGrantSummary) -> list[str]:
    terms = grant.terms
    return [
        f"{out.strong(terms.device_name)} has standing consent for {terms.dataset_name}.",
        *(f"  {'moved':<8}{name}, to this consent and its end" for name in grant.moved or ()),
        *(f"  {'kept':<8}{name}, on its own terms" for name in grant.kept or ()),
        *format_standing_requests(grant),
    ]


def format_standing_requests(grant: StandingGrantSummary) -> list[str]:
    """List the requests that a standing grant has accepted, and those that wait for the owner."""
    lines = [
        f"  {'joined':<8}{request.name} ({request.kind}), {format_time(request.at)}"
        for request in grant.accepted
    ]
    return lines + [
        f"  {'asks':<8}{request.name} is not covered. {request.why}" for request in grant.waiting
    ]
