"""The sentences of a consent form that say what an acceptance has carried over."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from protocol.membership.identity import PeerId

from ...consent.grants import Grant, format_time_of_day
from ...home.dataset_mappings import describe_saved_mapping
from ...tabular.io.source_spec import Source
from ...text.formatting import format_duration
from ...text.user_messages import add_hint
from .planning import AcceptancePlan

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


def describe_carried_choices(daemon: Daemon, plan: AcceptancePlan) -> list[str]:
    """Return notes on all that a plan holds although its request does not name it."""
    work = plan.work
    data = plan.data
    given = plan.request.map or {}
    notes = []
    if daemon.history.is_refused(plan.earlier):
        notes.append(f"You last declined or left {work.name}.")
    if plan.earlier.id and not work.is_accepted:
        choices = list_terms(daemon, plan.consent.grant)
        if plan.consent.is_reviewed and plan.earlier.is_reviewed:
            choices.append("your review of each question")
        if data.source is not None and plan.request.source is None:
            choices.insert(0, f"the file {Source.parse(data.source).label}")
        if choices:
            notes.append(f"Kept from your last acceptance of {work.name}: {'; '.join(choices)}.")
    if work.study is not None:
        notes += describe_saved_mapping(data.mapping, [*given, *data.withheld])
    kept = [name for name in data.withheld if name not in given]
    if kept:
        advice = f"To share one with this {work.kind}, add --map COLUMN=LOCAL."
        notes.append(add_hint(f"Still withheld: {', '.join(kept)}.", advice))
    return notes


def list_terms(daemon: Daemon, grant: Grant) -> list[str]:
    """Return a phrase for each restriction of a grant."""
    terms = []
    if grant.end is not None:
        terms.append(f"the end on {time.strftime('%Y-%m-%d at %H:%M', time.localtime(grant.end))}")
    if grant.hours is not None:
        terms.append(f"the hours {'-'.join(map(format_time_of_day, grant.hours))}")
    if grant.every_s:
        terms.append(f"an interval of {format_duration(grant.every_s)}")
    if grant.only is not None:
        names = [daemon.node.get_name(PeerId(peer)) for peer in grant.only]
        terms.append(f"sharing only with {', '.join(names)}")
    if grant.not_on_battery:
        terms.append("no sharing on battery")
    if grant.not_metered:
        terms.append("no sharing on a metered network")
    return terms
