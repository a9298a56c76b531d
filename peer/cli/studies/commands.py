"""The `chinwag study` commands, which create, accept and manage studies."""

from __future__ import annotations

import csv
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ...client import routes
from ...client.own_columns import name_own_columns
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import Control
from ...tabular.mapping.column_names import ABSENT
from ...terminal.output import CommandOutput, align_columns, format_time, get_output
from ...terminal.short_form import format_request
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ...text.unmatched_labels import format_unmatched
from ..consent.own_columns import list_named_columns
from ..consent.repeated_options import repeat_typed_options
from ..consent.standing_consent import offer_standing_consent, offer_to_end_standing_consent
from ..datasets.doubts import ask_about_doubts, send_with_answers
from ..datasets.options import (
    ColumnValueParam,
    data_option,
    resolve_table,
    sheet_option,
)
from ..datasets.withheld import warn_of_readers
from ..repeated_creation import record_creation, report_repetition
from ..root_command import Group, yes_option
from ..tasks.display import confirm_withdrawal, require_consent
from .analysis import ANALYSIS_COMMANDS
from .display import (
    connect,
    fetch_study,
    format_budget,
    format_columns,
    format_terms,
    output_option,
    print_answer,
    timeout_option,
    wait_for_answer,
)
from .plans import PLAN_COMMANDS, PLAN_FILE, apply_plan_terms
from .spellings import advise_recoding, ask_for_meanings, suggest_mapping

if TYPE_CHECKING:
    from ...schemas.study_schemas import StudyProposal, StudySummary


Pairs = tuple[tuple[str, str], ...]

DECISIONS = {
    "offered": "has not accepted",
    "accepted": "accepted",
    "optional": "accepted as optional",
    "left": "declined or left",
}
PRESENCE = {True: "online", False: "offline", None: ""}

name_argument = click.argument("name", required=False)
partial_option = click.option(
    "--partial",
    is_flag=True,
    help="Go on without absent sites and unapproved changes, if the policy allows it.",
)


@click.group(cls=Group, short_help="Create, accept and manage studies.")
def study() -> None:
    """Manage studies. In a study, one consent lets an analyst ask many statistical questions over
    all sites with `chinwag ask`.
    """


@study.command(short_help="Create a study with this device as its analyst.")
@name_argument
@click.option(
    "--plan",
    type=PLAN_FILE,
    help="Show this analysis plan to the owners, and take the options from its [study] table.",
)
@data_option
@sheet_option
@click.option(
    "--columns",
    metavar="A,B,…",
    multiple=True,
    help="Columns to analyse (default: all numbers and categories).",
)
@click.option("--about", default="", help="The purpose, shown to every owner.")
@click.option(
    "--min-cell",
    type=click.IntRange(3, 30),
    default=5,
    show_default=True,
    help="Suppress cells with fewer rows.",
)
@click.option(
    "--questions",
    type=click.IntRange(1, 5000),
    default=500,
    show_default=True,
    help="Maximum number of questions.",
)
@click.option(
    "--colluders",
    type=click.IntRange(1, 30),
    default=1,
    show_default=True,
    help="Colluding devices to tolerate.",
)
@click.option(
    "--updates",
    type=click.Choice(["batched", "per-site", "immediate"]),
    help="per-site reveals each site's totals, and lets sites join, leave and sit out freely (default: as given to init, or batched).",
)
@click.option(
    "--max-sites",
    type=click.IntRange(33, 128),
    help="Allow more than 32 sites.",
)
@click.option(
    "--exact-times", is_flag=True, help="Allow survival curves that reveal each event time."
)
@click.option(
    "--epsilon",
    type=click.FloatRange(0.1, 100),
    help="Make all answers together differentially private.",
)
@click.option(
    "--category",
    "categories",
    type=ColumnValueParam("COLUMN=A,B"),
    multiple=True,
    help="Declare a column's values.",
)
@click.option(
    "--range",
    "ranges",
    type=ColumnValueParam("COLUMN=LOW:HIGH"),
    multiple=True,
    help="With --epsilon, declare a range.",
)
@click.option(
    "--units",
    type=ColumnValueParam("COLUMN=UNIT"),
    multiple=True,
    help="State a column's unit, such as albumin=g/L.",
)
@click.option(
    "--person-column",
    metavar="COLUMN",
    help="With --epsilon, protect all rows of the person that this column identifies.",
)
@click.option("--unit", hidden=True)
@click.option(
    "--map",
    "meanings",
    type=ColumnValueParam("COLUMN:CELL=VALUE"),
    multiple=True,
    help="Say what a value of this device's file means. NA means a missing value.",
)
@click.option(
    "--no-contribute",
    is_flag=True,
    help="Use the file only for the column types, and contribute no rows.",
)
@yes_option
def new(
    source: str | None,
    sheet: str | None,
    columns: tuple[str, ...],
    categories: Pairs,
    ranges: Pairs,
    meanings: Pairs,
    no_contribute: bool,
    is_sure: bool,
    updates: str | None,
    person_column: str | None,
    plan: Path | None,
    **terms: Any,
) -> None:
    """Create the study NAME, offer it to every device, and contribute this device's rows.

    While the study is open, repeating the command with the same options changes nothing.
    """
    from ...home.config import Home
    from ...home.datasets import DatasetRegistry
    from ...home.default_updates import ENVIRONMENT_VARIABLE, load_default_updates

    out = get_output()
    terms["columns"] = [name for text in columns for name in _split_list(text)]
    terms["categories"] = {
        name: [v for key, text in categories if key == name for v in _split_list(text)]
        for name, _ in categories
    }
    terms["ranges"] = {name: _parse_range(text) for name, text in ranges}
    terms["unit"] = person_column or terms["unit"]
    units = dict(terms.pop("units"))
    if units:
        terms["units"] = units
    if updates is not None:
        terms["updates"] = updates
    if plan is not None:
        terms = apply_plan_terms(plan, terms)
    if terms["name"] is None:
        raise click.UsageError("Give the study a NAME, or a --plan whose [study] table has one.")
    if report_repetition(out, terms["name"], "study"):
        return
    control = Control.of(out.home)
    body: dict[str, Any] = {"terms": terms, "source": resolve_table(out, source, sheet)}
    if "updates" not in terms and os.environ.get(ENVIRONMENT_VARIABLE):
        # The daemon applies its own default, but it does not see this command's environment.
        body["default_updates"] = load_default_updates(Home(out.home))
    mapping = dict(meanings)

    def propose(entries: dict[str, str]) -> StudyProposal:
        trial = {"dry_run": True, "map": None if no_contribute else entries}
        return routes.NEW_STUDY.call(control, body=body | trial)

    proposal = send_with_answers(out, propose, mapping, is_repeatable=True)
    out.print_info(*format_columns(proposal))
    for note in proposal.notes or ():
        out.note(note)
    share = list_named_columns(mapping)
    withheld = DatasetRegistry(out.home).load_withheld().select(proposal.form.columns)
    unread = {name: ABSENT for name in withheld if name not in share}
    out.print_info("", *_format_request(out, proposal, body["source"], unread, is_own=True))
    require_consent(
        out,
        is_sure,
        "Create this study?" if no_contribute else "Create this study and contribute your rows?",
    )
    study_id = routes.NEW_STUDY.call(control, body=body).id
    record_creation(out, study_id)
    n_rows = 0
    try:
        if no_contribute:
            result = routes.STUDY.call(control, study_id)
        else:
            file = {"source": body["source"], "map": mapping, "share": share}
            result = routes.ACCEPT_STUDY.call(control, study_id, body=file)
            n_rows = result.rows
    except ControlError as error:
        raise ControlError(
            f"The study was created, but without this device's rows. {error.sentence}",
            error.next,
            error.exit,
        ) from None
    _print_acceptance(out, result, "Created", n_rows)
    out.next(shlex.join(["chinwag", "study", "start", result.name]), "once every site has accepted")


@study.command(short_help="Contribute this device's rows to a study.")
@click.argument("name")
@data_option
@sheet_option
@click.option(
    "--map",
    "mapping",
    metavar="THEIRS=OURS",
    multiple=True,
    help="Name the file's column, NA if it has none, or recode: COLUMN:CELL=VALUE.",
)
@click.option(
    "--unit",
    "units",
    type=ColumnValueParam("COLUMN=UNIT"),
    multiple=True,
    help="Declare the file's unit of a column, with a factor if Chinwag does not know the conversion: 'glucose=mmol/L*18.016'.",
)
@click.option(
    "--optional",
    is_flag=True,
    help="Let questions go on without this device. This waives the release rule.",
)
@click.option(
    "--review/--no-review",
    default=None,
    help="Hold each question until you approve it (default: as before, and at first no review).",
)
@yes_option
@repeat_typed_options()
def accept(
    name: str,
    source: str | None,
    sheet: str | None,
    mapping: tuple[str, ...],
    units: tuple[tuple[str, str], ...],
    optional: bool,
    review: bool | None,
    is_sure: bool,
) -> None:
    """Accept the study NAME. Accept it again to change the file or the options.

    The review and the withheld columns then stay until you change them, and so does an end date.
    The dataset keeps the mapping and the units, and later tasks and studies start from them.
    """
    from ...tabular.mapping.column_names import SCALE_KEY_SUFFIX, UNIT_KEY_SUFFIX
    from .units import ask_for_units

    out = get_output()
    if not all("=" in text for text in mapping):
        raise click.UsageError("--map takes THEIRS=OURS: the study's column, then this file's.")
    offer = fetch_study(out, name)
    control = Control.of(out.home)
    entries = dict(text.rsplit("=", 1) for text in mapping)
    source = resolve_table(out, source, sheet) or offer.source
    request = {"source": source, "share": list_named_columns(entries)}
    entries |= {column + UNIT_KEY_SUFFIX: unit for column, unit in units}
    check = routes.CHECK_STUDY.call(control, offer.id, body=request | {"map": entries})
    if check.unconfirmed_units and out.is_terminal and not is_sure:
        entries |= ask_for_units(out, check.unconfirmed_units, offer.analyst)
        check = routes.CHECK_STUDY.call(control, offer.id, body=request | {"map": entries})
    if check.doubts and out.is_terminal and not is_sure:
        entries |= ask_about_doubts(out, check.doubts)
        check = routes.CHECK_STUDY.call(control, offer.id, body=request | {"map": entries})
    if check.error:
        raise ControlError(check.error, check.next or None, Exit.SCHEMA)
    out.print_info(*check.notes)
    for unit in check.unconfirmed_units or ():
        out.note(unit.note)
    unmatched = check.unmatched
    for line in format_unmatched([unwrap_response(entry) for entry in unmatched]):
        out.note(line)
    is_frozen = (
        offer.state == "running"
        and offer.decision == "accepted"
        and offer.updates == "batched"
        and not offer.epsilon
    )
    has_recodes = any(":" in text and SCALE_KEY_SUFFIX not in text for text in mapping)
    if is_frozen and (unmatched or has_recodes):
        out.note(advise_recoding(offer.name))
    elif unmatched and out.is_terminal and not is_sure:
        entries |= ask_for_meanings(out, unmatched)
    elif unmatched:
        out.note(
            f"If one is another spelling, map it before the study first reads these rows: {suggest_mapping(out, unmatched)}"
        )
    if offer.has_plan:
        out.print_info(
            f"To read the analyst's plan first: {shlex.join(['chinwag', 'study', 'plan', offer.name])}",
            "",
        )
    own_mapping = check.map or {}
    out.print_info(*_format_request(out, offer, check.source, own_mapping))
    is_reviewed = offer.is_reviewed if review is None else review
    answering = "Each question waits." if is_reviewed else "No question waits."
    out.print_info(f"  Review   {answering}")
    if (optional or offer.decision == "optional") and offer.optional_warning:
        out.print_info(out.strong(offer.optional_warning))
    require_consent(out, is_sure, "Contribute your rows to this study?")
    body: dict[str, Any] = {**request, "map": entries, "optional": optional}
    if review is not None:
        body["review"] = review
    result = routes.ACCEPT_STUDY.call(control, offer.id, body=body)
    _print_acceptance(out, result, "Accepted", result.rows, shown=check.notes)
    warn_of_readers(out, entries)
    offer_standing_consent(out, result.id, is_sure=is_sure)


@study.command(short_help="Fix the cohort and freeze its rows.")
@name_argument
@partial_option
@timeout_option
@yes_option
def start(name: str | None, partial: bool, timeout_s: float | None, is_sure: bool) -> None:
    """Start the study with the devices that have accepted it."""
    out = get_output()
    summary = fetch_study(out, name)
    if summary.state == "running":
        out.print_result(
            unwrap_response(summary),
            f"{summary.name} has started already. Use chinwag study refresh to include new rows or devices.",
        )
        return
    undecided = [
        device.name
        for device in summary.devices
        if device.decision == "offered" and device.name != summary.analyst
    ]
    if undecided and (summary.updates or "batched") != "batched":
        out.note(
            f"Not accepted yet on {', '.join(undecided)}. Run chinwag study refresh to include them later."
        )
    elif undecided and summary.epsilon is None:
        out.note(
            f"Not accepted yet on {', '.join(undecided)}. Adding a device later may need its owner to waive the release rule."
        )
        require_consent(out, is_sure, "Start anyway?")
    _form_cohort(out, summary.id, partial, timeout_s, "Started")


@study.command(short_help="Include changed files and new devices.")
@name_argument
@partial_option
@timeout_option
@yes_option
def refresh(name: str | None, partial: bool, timeout_s: float | None, is_sure: bool) -> None:
    """Read every file again and form a new cohort. Owners whom the change would expose are asked
    for approval.
    """
    _form_cohort(get_output(), name, partial, timeout_s, "Refreshed")


@study.command("list", short_help="List the studies.")
def list_studies() -> None:
    """List the studies that this device knows."""
    out = get_output()
    response = routes.STUDIES.call(Control.of(out.home))
    rows = [
        [
            s.name,
            s.analyst,
            s.state,
            DECISIONS[s.decision],
            str(s.asked),
            s.id[:8],
        ]
        for s in response.studies
    ]
    header = ["study", "analyst", "state", "this device", "questions", "id"]
    out.print_result(
        unwrap_response(response),
        *(out.table([header, *rows]) if rows else ["There are no studies."]),
    )


@study.command(short_help="Show a study's terms, devices and budget.")
@name_argument
def status(name: str | None) -> None:
    """Show the terms of a study, who takes part, and what it is waiting for."""
    out = get_output()
    summary = fetch_study(out, name)
    devices = [
        [
            f"  {d.name}",
            DECISIONS[d.decision],
            PRESENCE[d.is_online],
            "in the cohort" * d.is_in_cohort,
        ]
        for d in summary.devices
    ]
    lines = [
        *format_terms(out, summary),
        "",
        f"State: {summary.state}. {format_budget(summary)}",
        *align_columns(devices),
        *summary.notes,
        *_format_warnings(out, summary),
    ]
    out.print_result(unwrap_response(summary), *lines, *filter(None, [summary.why]))
    out.next(summary.next)


@study.command(short_help="Show every question and answer.")
@name_argument
@click.argument("number", type=click.IntRange(min=1), required=False)
@click.option("--answers", is_flag=True, help="Print every answer as well.")
@output_option
def log(name: str | None, number: int | None, answers: bool, outputs: tuple[Path, ...]) -> None:
    """List the questions of a study, or show the answer to question NUMBER."""
    out = get_output()
    client = connect(out, name)
    if number is not None:
        answered = client.wait(client.get(f"/questions/{number}"), 0)
        return print_answer(out, view_response(answered), outputs)
    if outputs:
        raise click.UsageError("Give the NUMBER of the question to save.")
    entries = routes.QUESTIONS.call(client.control, client.reference).questions
    if answers:
        entries = [
            routes.QUESTION.call(client.control, client.reference, entry.number)
            for entry in entries
        ]
    lines = []
    for entry in entries:
        asked = "    –" if entry.at is None else format_time(entry.at)
        lines.append(f"{entry.number:>3}  {asked}  {entry.state:8}  {entry.text}")
        if entry.display:
            table = [*align_columns(entry.display.table), entry.display.statistics]
        else:
            table = []
        lines += [f"     {line}" for line in (entry.error, entry.why, *table) if line]
    out.print_result(
        {"questions": [unwrap_response(entry) for entry in entries]},
        *(lines or ["No questions have been asked."]),
    )
    if entries and not answers:
        study = routes.STUDY.call(client.control, client.reference)
        command = shlex.join(["chinwag", "study", "log", study.name, str(entries[-1].number)])
        out.next(command, "to see one answer")


@study.command(short_help="Approve or decline held questions.")
@name_argument
@click.argument("numbers", type=click.IntRange(min=1), nargs=-1)
@click.option("--decline", is_flag=True, help="Decline the questions instead.")
@yes_option
def review(name: str | None, numbers: tuple[int, ...], decline: bool, is_sure: bool) -> None:
    """Approve the questions with these NUMBERS, by default all that wait for this device's
    review.
    """
    out = get_output()
    client = connect(out, name)
    summary = routes.STUDY.call(client.control, client.reference)
    forms = dict(zip(summary.held, summary.held_forms or (), strict=False))
    chosen = numbers or summary.held
    verb = "Decline" if decline else "Approve"
    for number in chosen:
        if number in forms and not decline:
            out.print_info(*format_request(out, forms[number]), "")
        else:
            question = routes.QUESTION.call(client.control, client.reference, number)
            out.print_info(f"{number:>3}  {question.text}")
    confirm = confirm_withdrawal if decline else require_consent
    confirm(out, is_sure or not chosen, f"{verb} {plural(len(chosen), 'question')}?")
    entries = [
        routes.REVIEW_QUESTION.call(
            client.control, client.reference, number, body={"approve": not decline}
        )
        for number in chosen
    ]
    if chosen:
        outcome = f"{verb}d {plural(len(chosen), 'question')}."
    else:
        outcome = "No question awaits your review."
    out.print_result({"questions": [unwrap_response(entry) for entry in entries]}, outcome)


@study.command(short_help="Remove a question from the queue.")
@click.argument("name")
@click.argument("number", type=click.IntRange(min=1))
def cancel(name: str, number: int) -> None:
    """Cancel the waiting question NUMBER of the study NAME."""
    out = get_output()
    client = connect(out, name)
    entry = routes.CANCEL_QUESTION.call(client.control, client.reference, number)
    out.print_result(unwrap_response(entry), f"Cancelled question {number}.")


@study.command(short_help="Decline or leave a study.")
@click.argument("name")
@yes_option
def leave(name: str, is_sure: bool) -> None:
    """Answer no further questions of the study NAME, and delete its frozen copy of the rows.
    Earlier answers remain with the members.
    """
    out = get_output()
    confirm_withdrawal(out, is_sure, f"Leave {name}?")
    client = connect(out, name)
    summary = routes.LEAVE_STUDY.call(client.control, client.reference)
    out.print_result(
        unwrap_response(summary),
        f"This device answers no questions of {name}. Earlier answers cannot be recalled.",
    )
    offer_to_end_standing_consent(out, summary.analyst, is_sure=is_sure)


@study.command(short_help="End a study on all devices.")
@click.argument("name")
@yes_option
def close(name: str, is_sure: bool) -> None:
    """Close the study NAME. Every device deletes the study's frozen copy of its rows and keeps the
    log.
    """
    out = get_output()
    require_consent(out, is_sure, f"Close {name} for good?")
    client = connect(out, name)
    summary = routes.CLOSE_STUDY.call(client.control, client.reference)
    out.print_result(unwrap_response(summary), f"Closed {name}.")


for _command in (*ANALYSIS_COMMANDS, *PLAN_COMMANDS):
    study.add_command(_command)


def _form_cohort(
    out: CommandOutput, name: str | None, partial: bool, timeout_s: float | None, verb: str
) -> None:
    client = connect(out, name)
    entry = routes.START_STUDY.call(client.control, client.reference, body={"partial": partial})
    entry = wait_for_answer(out, client, entry, timeout_s)
    assert entry.answer is not None
    rows = entry.answer.rows
    summary = routes.STUDY.call(client.control, client.reference)
    out.print_result(
        unwrap_response(summary),
        f"{verb} {summary.name} with {', '.join(entry.devices)}"
        + (f": {rows:,} rows." if rows else "."),
    )
    out.print_info(
        *format_columns(summary), format_budget(summary), *_format_warnings(out, summary)
    )
    if entry.outdated or entry.absent:
        out.note(summary.why or f"Not included: {', '.join(entry.absent)}.")
    out.next(summary.next)


def _format_warnings(out: CommandOutput, summary: StudySummary) -> list[str]:
    return [f"{out.bad('Warning')}: {warning}" for warning in summary.warnings or ()]


def _format_request(
    out: CommandOutput,
    study: StudyProposal,
    source: str | None,
    mapping: dict[str, str],
    *,
    is_own: bool = False,
) -> list[str]:
    """Return the lines that an owner reads before agreeing to a study."""
    assert study.form
    form = name_own_columns(study.form, mapping)
    return format_request(out, form, dataset=Path(source).name if source else None, is_own=is_own)


def _print_acceptance(
    out: CommandOutput, result: StudySummary, verb: str, n_rows: int, shown: Sequence[str] = ()
) -> None:
    out.print_info("", *(note for note in result.notes or () if note not in shown))
    out.print_result(
        unwrap_response(result) | ({"changed": True} if verb == "Created" else {}),
        f"{verb} {result.name} with {plural(n_rows, 'row')} from this device.",
    )
    out.print_info(*filter(None, [result.why]))
    out.next(result.next)


def _split_list(text: str) -> list[str]:
    return [
        item.strip()
        for row in csv.reader(text.splitlines(), skipinitialspace=True)
        for item in row
        if item.strip()
    ]


def _parse_range(text: str) -> list[float]:
    try:
        low, high = map(float, text.replace("..", ":").split(":"))
    except ValueError:
        raise click.UsageError(f"{text!r} is not a range such as 18:100.") from None
    return [low, high]
