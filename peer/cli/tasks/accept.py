"""Acceptance of a task with a built-in model, including the proposal of local classes and
categories.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.proposals import (
    ProposalQuery,
    describe_rare_label,
    describe_rare_labels,
    find_proposal,
    select_proposed,
)
from ...client.responses import unwrap_response, view_response
from ...client.sources import resolve_storable_source
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable
from ..consent.approve import offer_approval
from ..consent.own_columns import fetch_task_plan, list_named_columns
from ..consent.standing_consent import offer_standing_consent
from ..datasets.options import (
    accept_task,
    build_dataset_fields,
    parse_mapping,
    select_sheet,
)
from ..datasets.profile_cache import is_large
from ..models.daemon_forecast import print_first_answer
from ..root_command import is_given
from ..studies.spellings import ask_for_meanings
from .display import describe_at_once, format_acceptance, format_consent_request, require_consent
from .local_choices import add_local_choices

if TYPE_CHECKING:
    from ...core.tasks.activity import Activity
    from ...schemas.responses import Task
    from ...schemas.responses.tasks import ProposedValues
    from .option_records import AcceptOptions

MAX_ASKED_LABELS: Final = 5
"""More unknown labels than these suggest a wrong column, which no answer would repair."""


def accept_built_in(
    out: CommandOutput, control: Control, card: Task, chosen: AcceptOptions
) -> None:
    """Show the terms of a task with a built-in model, ask the owner for consent, and join the task
    with local data.
    """
    from ...learning.embeddings import parse_embedding

    media = None
    if parse_embedding([column.name for column in card.columns]) is not None:
        from .media import prepare_acceptance

        given = select_sheet(out, chosen.source, chosen.sheet)
        given = given or fetch_task_plan(control, card.id, {}, {}).source
        media = prepare_acceptance(out, card, given, chosen)
        chosen = media.options
    entries = parse_mapping(chosen.texts, card)
    source = select_sheet(out, chosen.source, chosen.sheet)
    fields = build_dataset_fields(source, chosen.test, chosen.holdout)
    fields |= {"at_once": True} if chosen.at_once else {}
    share = list_named_columns(entries)
    plan = fetch_task_plan(control, card.id, fields, entries, share)
    dataset = plan.source
    if dataset is None:
        message = " ".join([*plan.notes, f"This device has no rows for the task {card.name!r}."])
        raise ControlError(message, out.settings.extend_command("--data", "FILE"), Exit.SCHEMA)
    is_prompted = out.is_terminal and not chosen.is_sure
    if is_prompted:
        entries |= _ask_for_columns(card, dataset, plan.map)
    query = ProposalQuery(
        fields.get("source"), entries, chosen.propose, chosen.classes, share=share
    )
    if is_prompted:
        query = _ask_about_labels(out, control, card, query)
    proposal = find_proposal(control, card, query)
    entries = dict(query.mapping)
    plan = fetch_task_plan(control, card.id, fields, entries, share)
    if not chosen.is_sure and media is None:
        out.print_info(*_preview_rows(out, card, proposal, dataset, plan.map))
    out.print_info(
        *format_proposal(card, proposal), *([describe_at_once(card)] if chosen.at_once else [])
    )
    add_local_choices(out, card, fields, chosen)
    out.print_info(*plan.notes, *format_consent_request(out, card, dataset, plan.map), "")
    if card.epsilon:
        from .budget_warning import warn_of_budget

        for warning in warn_of_budget(out.home, dataset, card.epsilon, bytes.fromhex(card.id)):
            out.note(f"{out.bad('warning')}: {warning}")
    require_consent(out, chosen.is_sure, "Take part in this task?")
    if media is not None:
        media.register(out, control)
    may_need_approval = is_prompted and _changes_protected_total(control, card, proposal)
    proposed = select_proposed(proposal)
    answer = accept_task(
        out, control, card.id, card.name, fields, entries, chosen.terms, proposed, share
    )
    out.print_result(
        unwrap_response(answer) | ({"proposed": proposed} if proposed else {}),
        f"Joined {out.strong(card.name)}.",
        *format_acceptance(answer),
    )
    if card.forecast:
        print_first_answer(out, control, answer.id)
    if may_need_approval:
        offer_approval(out, control, answer.id)
    offer_standing_consent(out, answer.id, is_sure=chosen.is_sure)
    out.next("chinwag watch")


def consent_without_rows(
    out: CommandOutput, control: Control, activity: Activity, *, is_sure: bool
) -> None:
    """Show the form of a task, and let `chinwag.accept` join it if the owner agrees."""
    context = click.get_current_context()
    given = {name for name in context.params if is_given(name)}
    if given - {"name", "without_rows", "is_sure"} or activity.kind != "task":
        raise click.UsageError("--without-rows takes a task with a built-in model, and only --yes.")
    card: Task = view_response(activity.description)
    mapping: Mapping[str, str] = {}
    with suppress(ControlError):  # `chinwag.accept` reports a withheld column that is needed.
        plan = fetch_task_plan(control, card.id, {}, {})
        out.print_info(*plan.notes)
        mapping = plan.map
    out.print_info(*format_consent_request(out, card, None, mapping), "")
    require_consent(out, is_sure, "Let a script take part in this task?")
    result = routes.PERMIT_TASK.call(control, card.id)
    out.print_result(unwrap_response(result), f"{card.name} now waits for its rows.")
    out.next(f"chinwag.accept({card.name!r}, X, y)", "in Python")


def _ask_for_columns(card: Task, source: str, mapping: dict[str, str]) -> dict[str, str]:
    """Ask about each missing column that the file seems to have under another name."""
    from ...learning.errors import DataError
    from ...tabular.io.table import read_table
    from ...tabular.mapping.column_mapping import ColumnMismatch, locate_columns
    from ..datasets.row_preview import draft_from_card

    task = draft_from_card(card)
    try:
        locate_columns(task, read_table(source), mapping, needs_target=task.has_target)
    except ColumnMismatch as mismatch:
        return {
            theirs: ours
            for theirs, ours in mismatch.suggested.items()
            if ours in mismatch.found
            and click.confirm(f"Is the task's column {theirs!r} called {ours!r} in this file?")
        }
    except DataError:
        pass  # The preview reports it.
    return {}


def _ask_about_labels(
    out: CommandOutput, control: Control, card: Task, query: ProposalQuery
) -> ProposalQuery:
    """Ask which class each doubtful label stands for, and whether to add each rare one. Return the
    query with the answers.
    """
    proposal = find_proposal(control, card, query)
    doubtful = proposal.doubtful
    if 0 < len(doubtful) <= MAX_ASKED_LABELS and not card.extra_targets:
        values = [
            {"column": card.target, "value": text, "choices": card.classes} for text in doubtful
        ]
        meanings = ask_for_meanings(out, [view_response(value) for value in values])
        # The owner has called each label without a meaning a class of its own.
        classes = (*query.classes, *doubtful)
        query = query._replace(mapping={**query.mapping, **meanings}, propose=True, classes=classes)
        proposal = find_proposal(control, card, query)
    if len(proposal.rare) > MAX_ASKED_LABELS:
        return query
    for label, n_rows in proposal.rare.items():
        question = f"{describe_rare_label(label, n_rows)} Show it to every member as a new class?"
        if click.confirm(escape_unprintable(question), err=True):
            query = query._replace(classes=(*query.classes, label))
    return query


def _changes_protected_total(control: Control, card: Task, proposal: ProposedValues) -> bool:
    """Return True if accepting adds a device or a class to a batched task that has a model."""
    if card.updates != "batched" or card.epsilon:
        return False
    statuses = [task for task in routes.STATUS.call(control).tasks if task.id == card.id]
    return any(
        task.contributors and (proposal.classes or not task.is_included) for task in statuses
    )


def format_proposal(card: Task, proposal: ProposedValues) -> list[str]:
    """Return lines that tell the owner which local classes and categories will be added to a task's
    shared definition.

    A last line lists the labels that are held back, because they may be other names for classes.
    """
    added = ({card.target: proposal.classes} if proposal.classes else {}) | proposal.categories
    lines = [
        f"  {column}: {', '.join(filter(None, texts))}"
        for column, texts in added.items()
        if any(texts)
    ]
    heading = "This device will add these values to the card, where every member sees them (task accept --no-propose declines):"
    if lines:
        lines = [
            heading,
            *lines,
            "  If one is another name for a value on the card, map it instead: --map COLUMN:YOURS=THEIRS",
        ]
    lines += describe_rare_labels(card.name, proposal)
    if incomplete := ", ".join(column for column, texts in added.items() if "" in texts):
        lines.append(
            f"This device has missing values in {incomplete}. It will add a missing-value indicator to the card, where every member "
            "sees it (task accept --no-propose declines)."
        )
    if omitted := ", ".join(proposal.omitted):
        lines.append(
            f"The card has no room for this device's further values of {omitted}, so they count as other."
        )
    if doubtful := ", ".join(proposal.doubtful):
        lines.append(
            f"These labels may be other names for the card's classes: {doubtful}. If they are new classes, accept with --propose."
        )
    return lines


def _preview_rows(
    out: CommandOutput,
    card: Task,
    proposal: ProposedValues,
    source: str,
    mapping: dict[str, str],
) -> list[str]:
    """Return text lines that show a few local rows as a task will parse them, or say why the data
    does not fit the task.
    """
    from protocol.cards.task_revisions import extend_task

    from ...learning.errors import DataError
    from ...tabular.io.file_validation import source_label
    from ..datasets.row_preview import draft_from_card, format_row_preview

    task = extend_task(draft_from_card(card), proposal.classes, proposal.categories)
    try:
        label = f"reading {source_label(source)}"
        with out.progress(label) if is_large(source) else nullcontext() as on_progress:
            return [
                *format_row_preview(task, source, mapping, on_progress),
                "",
            ]
    except DataError as error:
        return [f"{out.bad('warning')}: the rows cannot be previewed. {error}", ""]


def require_source(out: CommandOutput, source: str | None) -> str:
    """Return the given or configured data file as an absolute source. Raise ControlError if there
    is none.
    """
    source = source or out.load_config().rows.source
    if source is None:
        raise ControlError(
            "Specify this device's data file.",
            out.settings.extend_command("--data", "FILE", "--target", "COLUMN"),
            Exit.USAGE,
        )
    return resolve_storable_source(source)
