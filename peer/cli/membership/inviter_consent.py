"""The option `--allow` of `chinwag setup` and `recover`, which gives the device that made the link
standing consent without an end date.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.standing_grants import GrantLimits, allow_device
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ..consent.standing_consent import print_draft
from ..tasks.display import require_consent

if TYPE_CHECKING:
    from ...schemas.responses.standing_grants import StandingGrantSummary

CONNECT_TIMEOUT_S: Final = 30.0
"""Seconds to wait for the first connection to the inviter, which supplies its name for the consent
form.
"""

_LIMITS: Final = (
    "until",
    "updates",
    "trees",
    "exact_answers",
    "exact_times",
    "epsilon",
    "open_tasks",
    "later_columns",
)
"""The terms by which a repeated command recognizes the consent that it gave earlier."""

allow_option = click.option(
    "--allow",
    is_flag=True,
    help="Accept the inviter's tasks on the default dataset without asking, until you run `chinwag disallow`.",
)
trees_option = click.option(
    "--trees",
    is_flag=True,
    help="With standing consent, also accept boosted trees and k-means, which can reveal rows.",
)
exact_answers_option = click.option(
    "--exact-answers",
    is_flag=True,
    help="With standing consent, also accept exact studies and tasks with formulas, which can reveal rows.",
)


def check_consent_options(
    out: CommandOutput, limits: GrantLimits, *, allow: bool, will_ask: bool
) -> None:
    """Refuse options that would fail only after the device has joined. `will_ask` is true if the
    consent needs a confirmation.
    """
    if limits.trees and not allow:
        raise click.UsageError("--trees needs --allow.")
    if limits.exact_answers and not allow:
        raise click.UsageError("--exact-answers needs --allow.")
    if limits.exact_times and not limits.exact_answers:
        raise click.UsageError("--exact-times needs --allow and --exact-answers.")
    if allow and will_ask and not out.is_terminal:
        # Without a terminal, this raises the error that names --yes.
        require_consent(out, False, "")


def allow_inviter(
    out: CommandOutput,
    control: Control,
    inviter: str,
    limits: GrantLimits,
    *,
    is_sure: bool,
    is_mine: bool = False,
    is_agreed: bool = False,
) -> StandingGrantSummary:
    """Show the terms, give the device with the id `inviter` standing consent without an end date,
    and return the grant. If the owner `is_agreed` through `--mine`, nothing is shown or asked.
    """

    with out.busy("connecting …"):
        wait_for_name(control, inviter)
    limits = limits._replace(no_end=True, open_tasks=is_mine, later_columns=is_mine)
    draft = allow_device(control, inviter, limits, is_dry_run=True)
    if draft.feed_topics:
        # A new feed has only the columns of its first messages, and the consent is meant for the
        # whole dataset.
        limits = limits._replace(topics=draft.feed_topics)
        draft = allow_device(control, inviter, limits, is_dry_run=True)
    if draft.changed is False:
        return draft
    if is_sure or is_agreed:
        changed = _find_later_change(routes.STANDING_GRANTS.call(control).grants, draft)
        if changed is not None:
            command = shlex.join(["chinwag", "allow", changed.terms.device_name])
            out.note(f"You have since changed this standing consent. To widen it again: {command}")
            return changed
    if is_agreed:
        return allow_device(control, inviter, limits.restrict_to(draft))
    print_draft(out, draft)
    require_consent(out, is_sure, "Give this standing consent?")
    return allow_device(control, inviter, limits.restrict_to(draft))


def _find_later_change(
    grants: Sequence[StandingGrantSummary], draft: StandingGrantSummary
) -> StandingGrantSummary | None:
    """Return the latest grant if the drafted one was given before, and the owner has replaced or
    revoked it since. A provisioning script that runs again must not undo that.
    """
    subject = (draft.terms.device, draft.terms.dataset)
    related = [grant for grant in grants if (grant.terms.device, grant.terms.dataset) == subject]
    given = [grant for grant in related if _get_limits(grant) == _get_limits(draft)]
    if not given or related[-1].state == "damaged":
        return None
    latest = related[-1]
    given_columns = {column for grant in given for column in grant.terms.columns}
    has_all_columns = given_columns <= set(latest.terms.columns)
    is_unchanged = latest.state == "active" and latest.id == given[-1].id and has_all_columns
    return None if is_unchanged else latest


def _get_limits(grant: StandingGrantSummary) -> list[object]:
    """Return the terms that depend on the options alone, and not on the dataset's growth."""
    return [bool(grant.terms.topics), *(getattr(grant.terms, name) for name in _LIMITS)]


def format_grant(grant: StandingGrantSummary) -> str:
    """Say what a standing consent allows after `allow_inviter`."""
    device = grant.terms.device_name
    if grant.state != "active":
        return f"Every request from {device} asks you first."
    command = shlex.join(["chinwag", "disallow", device])
    if grant.terms.until is not None:
        return f"Your earlier consent for {device} stays in force."
    return f"The tasks of {device} may use {grant.terms.dataset_name} without asking, until you run: {command}"


def wait_for_name(control: Control, peer_id: str) -> None:
    """Wait until the device that made a link has announced its name. Raises ControlError on
    timeout.
    """
    deadline = time.monotonic() + CONNECT_TIMEOUT_S
    while not any(
        peer.id == peer_id and peer.own_name for peer in routes.PEERS.call(control).peers
    ):
        if time.monotonic() > deadline:
            message = "This device is a member, but has not reached the inviter since, so no consent was given."
            raise ControlError(
                message, "repeat the command when the inviter is online", Exit.TIMEOUT
            )
        time.sleep(0.1)
