"""The `chinwag task new` command, which defines a learning task from a local data file and
publishes it to the network.
"""

from __future__ import annotations

import gc
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.task_lookup import match_entries
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...terminal.short_form import format_columns, format_request
from ...text.errors import ControlError, Exit
from ...text.formatting import format_list, join_names
from ..consent.own_columns import list_named_columns
from ..consent.term_options import TermOptions
from ..datasets.media_options import MEDIA_HEADING, encoder_option, text_option
from ..datasets.options import (
    LAYOUT_OPTIONS,
    accept_task,
    add_dataset_options,
    build_dataset_fields,
    select_sheet,
)
from ..models.daemon_forecast import print_first_answer
from ..sectioned_help import SectionedCommand, add_section
from ..vertical.handlers import create_vertical_task
from ..vertical.options import VERTICAL_NEW_OPTIONS, reject_vertical_options
from .accept import require_source
from .display import (
    format_acceptance,
    format_model_summary,
    format_task_card,
    get_secagg_ranges,
    require_consent,
)
from .forecast_options import FORECAST_OPTIONS
from .local_choices import add_local_choices
from .options import (
    COLUMN_OPTIONS,
    DEVICE_OPTIONS,
    GENERAL_OPTIONS,
    MODEL_OPTIONS,
    PRIVACY_OPTIONS,
    SITE_OPTIONS,
    TREE_OPTIONS,
)

if TYPE_CHECKING:
    from ...schemas.responses import Task
    from .option_records import NewOptions

MODEL_GUIDE: Final = """\
Models:
  for              classes                          numbers
  a quick start    lda, ridge-classifier, qda,      ridge
                   gaussian-nb
  coefficients     logistic, svm                    linear-sgd, poisson
  accuracy         boosted-classifier               boosted-regressor
  smooth curves    mlp-classifier,                  mlp-regressor,
                   rff-ridge-classifier             rff-ridge
  count features   multinomial-nb, bernoulli-nb
  no target        pca, truncated-svd, k-means, imputation, categories,
                   standard-scaling, min-max-scaling"""


no_terms_option = click.option(
    "--no-terms", is_flag=True, help="Drop the limits that you set for the last task of this name."
)


@click.command(cls=SectionedCommand, epilog=MODEL_GUIDE)
@click.argument("name")
@add_section("General", *GENERAL_OPTIONS, moving=["--yes"])
@add_section("Data", *COLUMN_OPTIONS, moving=["--data", *(f"--{name}" for name in LAYOUT_OPTIONS)])
@add_section("Model", *MODEL_OPTIONS)
@add_section(MEDIA_HEADING, text_option, encoder_option)
@add_section("Forecasts", *FORECAST_OPTIONS)
@add_section("Boosted trees", *TREE_OPTIONS)
@add_section("Privacy", *PRIVACY_OPTIONS)
@add_section("Sites", *SITE_OPTIONS)
@add_section("This device", add_dataset_options, *DEVICE_OPTIONS, no_terms_option)
@add_section("Vertical tasks", *VERTICAL_NEW_OPTIONS)
def new(name: str, no_terms: bool, **values: Any) -> None:
    """Create a task from the local data file and take part in it.

    All members see the task's columns, units, target and classes, but no rows. If the members and
    this device's open invites make three devices, the task uses secure aggregation, so that the
    others see totals, which can still expose a rare row. Otherwise it is open.

    While the task runs, repeating the command with the same options changes nothing.

    \b
    Examples:
      chinwag task new load --forecast kwh --horizon 24h
      chinwag task new risk --target died --model logistic --drop patient_id
      chinwag task new old --define "elderly = age >= 80" --target elderly
      chinwag task new birds --data photos/
    """
    from ..repeated_creation import report_repetition
    from .option_records import NewOptions

    out = get_output()
    is_auto_model = values["model"] == "auto"
    if is_auto_model:
        values["model"] = None
    chosen = NewOptions(**values, is_auto_model=is_auto_model)
    if not chosen.is_dry_run and report_repetition(out, name, "task"):
        return
    if chosen.join_on or chosen.partners:
        create_vertical_task(out, name, chosen)
    else:
        reject_vertical_options()
        _create_task(out, name, chosen, keeps_terms=not no_terms)


def _create_task(out: CommandOutput, name: str, chosen: NewOptions, *, keeps_terms: bool) -> None:
    from ...tabular.io.table import read_table
    from ...worker.free_memory import release_free_memory
    from ..repeated_creation import record_creation
    from .card import draft_card
    from .media import prepare_new_task

    control = Control.of(out.home)
    inherited = _describe_inherited_terms(out, control, name) if keeps_terms else []
    source = require_source(out, select_sheet(out, chosen.source, chosen.sheet))
    media = prepare_new_task(out, source, chosen)
    if media.datasets:
        chosen = media.options
        assert chosen.source is not None
        source = chosen.source
    fields = build_dataset_fields(source, chosen.test, chosen.holdout)
    if "test" in fields:
        # The daemon reads this file only after the task has been published.
        read_table(fields["test"])
    draft = draft_card(out, control, name, source, chosen)
    summary = draft.summary
    ranges = get_secagg_ranges(summary)
    is_agreed = not chosen.is_dry_run and is_agreed_already(out, unwrap_response(summary))
    if chosen.is_dry_run:
        out.print_info(*format_task_card(out, summary), "")
    else:
        out.print_info(*format_model_summary(out, summary))
    if not is_agreed:
        has_observed_ranges = bool(ranges.keys() - dict(chosen.ranges).keys())
        publication = _describe_publication(draft.request, has_observed_ranges=has_observed_ranges)
        out.print_info(publication, *draft.notes)
    add_local_choices(out, summary, fields, chosen, is_dry_run=chosen.is_dry_run)
    out.print_info(*(f"{out.bad('warning')}: {warning}" for warning in draft.warnings))
    _warn_of_namesakes(out, control, name)
    if chosen.is_dry_run:
        out.print_result(
            {"card": unwrap_response(summary), "notes": draft.notes, "warnings": draft.warnings},
            "Dry run: nothing was created or sent.",
        )
        return
    dataset = Path(source).name
    if is_agreed:
        form = format_reminder(control, summary, dataset)
    else:
        assert summary.form
        form = format_request(
            out, summary.form, dataset=dataset, is_own=True, details="add --dry-run"
        )
    out.print_info("", *form, *inherited, "")
    require_consent(out, chosen.is_sure, "Create this task and take part in it?")
    media.register(out, control)
    # This process waits while the trainer reads the same table.
    gc.collect()
    release_free_memory()
    created = routes.NEW_TASK.call(control, body=draft.request)
    record_creation(out, created.id)
    share = list_named_columns(draft.mapping)
    terms = None if keeps_terms else TermOptions(no_terms=True)
    answer = accept_task(out, control, created.id, name, fields, draft.mapping, terms, share=share)
    result = unwrap_response(created) | unwrap_response(answer) | {"changed": True}
    result["privacy"] = summary.privacy
    result["min_peers"] = summary.thresholds.min_peers
    if summary.privacy == "sums":
        result["ranges"] = ranges
        result["updates"] = summary.updates
    if draft.warnings:
        result["warnings"] = draft.warnings
    reference = _choose_reference(control, name, created.id)
    lines = [f"Created {out.strong(name)} ({created.id[:8]})."]
    if answer.report and summary.forecast:
        lines += answer.report.notes or ()
    if summary.forecast:
        out.print_result(result, *lines)
        print_first_answer(out, control, created.id)
        command = shlex.join(["chinwag", "forecast", name])
    else:
        out.print_result(result, *lines, *format_acceptance(answer))
        command = shlex.join(["chinwag", "task", "wait", reference])
    out.next(command, _advise_others(out, reference, is_agreed=is_agreed))


def _describe_inherited_terms(out: CommandOutput, control: Control, name: str) -> list[str]:
    """Name the limits that a new task keeps. Raises ControlError if it could never run on them."""
    inherited = routes.INHERITED_TERMS.call(control, body={"name": name})
    if not inherited.terms:
        return []
    terms = "; ".join(inherited.terms)
    if inherited.has_expired:
        sentence = (
            f"A new {name} would keep the terms of the last one, which have expired: {terms}."
        )
        raise ControlError(sentence, out.settings.extend_command("--no-terms"), Exit.REFUSED)
    return [f"Kept from your last acceptance of {name}: {terms}. To drop that, add --no-terms."]


def _advise_others(out: CommandOutput, reference: str, *, is_agreed: bool) -> str:
    """Say how the other devices join, unless they are known to do so by themselves."""
    from ...home.config import Home
    from ...home.own_devices import owns_all_devices

    if is_agreed and is_first_device(out):
        return ""
    condition = "unless they join by themselves, " if owns_all_devices(Home(out.home)) else ""
    return f"{condition}others run: chinwag task accept {shlex.quote(reference)}"


def _warn_of_namesakes(out: CommandOutput, control: Control, name: str) -> None:
    for task in routes.TASKS.call(control).tasks:
        if task.name == name and task.decision != OwnerDecision.LEFT and not task.is_closed:
            out.print_info(
                f"{out.bad('warning')}: A task called {name} exists already ({task.id[:8]}), and this creates a second one. "
                "To change the first, its author can revise or close it."
            )


def _choose_reference(control: Control, name: str, task_id: str) -> str:
    """Return a task's name for a suggested command, or its id if the name could be ambiguous."""
    namesakes = match_entries(routes.TASKS.call(control).tasks, name)
    return task_id[:8] if len(namesakes) > 1 else name


def _describe_publication(card: dict[str, Any], *, has_observed_ranges: bool) -> str:
    """Return sentences on what a task definition reveals about the author's table."""
    texts = {text for column in card["columns"] for text in column.get("texts", ()) if text}
    parts = ["the task's column names"]
    if "definitions" in card:
        texts.update(
            level for column in card["definitions"]["columns"] for level in column.get("levels", ())
        )
        parts.append("its definitions")
    categories = sorted(texts)
    targets = [card["target"], *(card.get("extra_targets") or ())]
    if classes := [label for target in targets for label in target.get("classes", ())]:
        # The summary above lists the classes of the first target.
        parts.append(f"its classes ({format_list(classes)})" if targets[1:] else "classes")
    if categories:
        parts.append(f"these categories: {', '.join(categories)}")
    published = f"Every member sees {join_names(parts)}"
    if has_observed_ranges:
        return f"{published}. Its ranges reveal only the rough magnitude of your values."
    return f"{published}. It holds no measurements or counts."


def is_agreed_already(out: CommandOutput, card: Mapping[str, Any]) -> bool:
    """Return True if the owner of all devices need not read a task's own form.

    A task with noise, another update policy or a further risk shows it as usual. An open task, as
    between two devices, has no update policy and reveals no more than the form says.
    """
    from ...consent.disclosures import TRUST_WARNING
    from ...home.config import Home
    from ...home.own_devices import UPDATES, owns_all_devices

    has_usual_risk = card["form"]["risk"] == TRUST_WARNING
    shows_each_change = card.get("updates") == UPDATES or card["privacy"] == "open"
    has_usual_policy = shows_each_change and not card.get("epsilon")
    return has_usual_risk and has_usual_policy and owns_all_devices(Home(out.home))


def is_first_device(out: CommandOutput) -> bool:
    """Return True on the founder, whose tasks the owner's other devices accept without asking."""
    from ...home.config import Home, load_identity

    return load_identity(Home(out.home)).may_make_inviters


def format_reminder(control: Control, card: Task, dataset: str) -> list[str]:
    """Say what a task reads, and name the devices that can work it out."""
    form = card.form
    assert form
    columns = ", and ".join(filter(None, [format_columns(form), form.also_reads]))
    names = [member.name for member in routes.STATUS.call(control).members]
    audience = "Any device that you add later"
    if names:
        audience = f"Your other devices ({join_names(names)}), and any that you add later,"
    return [f"From {dataset}, the task reads {columns}. {audience} can work out these values."]
