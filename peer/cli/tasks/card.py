"""The draft of a new task from the options of `chinwag task new`, with the notes that its author
reads before publishing it.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click
import msgspec

from protocol.cards.forecasts import FORECAST_MODEL
from protocol.cards.tasks import Settings, Task
from protocol.membership.identity import PeerId, format_short_id
from protocol.versions import parse_version

from ...client.network_view import fetch_network_view
from ...client.responses import view_response
from ...core.tasks.reporting.summary import describe
from ...drafting.builder import Draft, build_task
from ...drafting.model_choice import draft_network
from ...drafting.network_view import NetworkView
from ...drafting.options import DraftError, TaskOptions, normalize_settings, parse_clusters
from ...drafting.planning import MasksRuledOut
from ...drafting.private_schema import UndeclaredValues
from ...drafting.rules import FLAGS, apply_rules
from ...drafting.task_request import NewColumn, NewTarget, NewTask
from ...local_api.api_client import Control
from ...tabular.new_task_request import propose_card, warn_of_lost_gaps
from ...tabular.profiling.column_types import CATEGORY
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ...text.formatting import join_names
from ..models.forecast_answer import format_kind_advice
from ..root_command import is_given
from .column_question import ask_for_columns
from .draft_doubts import settle_draft
from .evaluation_options import get_evaluation_fields
from .forecast_options import check_forecast_options, infer_forecast_schema
from .model_question import choose_network, prepare_question
from .rare_classes import settle_rare_classes
from .schema import (
    TableSchema,
    add_saved_choices,
    group_values,
    infer_extra_target,
    infer_schema,
    list_named_classes,
    list_targets,
    parse_ranges,
    split_values,
)
from .tree_options import check_own_tree_limits

if TYPE_CHECKING:
    from ...schemas.responses import Task as TaskSummary
    from .option_records import NewOptions

PRIVACY_OF_PROTOCOL: Final = {"gossip": "open", "synchronous": "sums"}
"""The values of --protocol that are older spellings of --privacy."""

SIZE_OPTIONS: Final = {
    "rounds": ("boosted-classifier", "boosted-regressor"),
    "components": ("pca", "truncated-svd"),
}
"""The options that set the hyperparameter `size` under its usual name, and the models that they
apply to.
"""


@dataclass(frozen=True, slots=True)
class CardDraft:
    """A task definition that has not been published yet, with the summary and warnings that its
    author reviews first.
    """

    request: dict[str, Any]
    summary: TaskSummary
    mapping: dict[str, str]
    notes: list[str]
    warnings: list[str]


def draft_card(
    out: CommandOutput, control: Control, name: str, source: str, chosen: NewOptions
) -> CardDraft:
    """Build and validate a task definition from the command options in `chosen` and the columns of
    the data file `source`.
    """
    check_forecast_options(chosen)
    with _convert_draft_errors(out):
        options = _read_options(chosen)
        apply_rules(options, FLAGS)  # Report contradictions before a large file is read.
    chosen = add_saved_choices(out, source, chosen)
    forecast = None
    if chosen.forecast is not None:
        table, forecast, questions = infer_forecast_schema(out, source, chosen)
        warnings = [f"{each.warning} {format_kind_advice(name, each.series)}" for each in questions]
    else:
        table = infer_schema(out, source, chosen)
        named = list_named_classes(table.profile, chosen)
        fields, warnings = settle_rare_classes(
            out, name, table.profile, table.fields, named, chosen
        )
        table = replace(table, fields=fields)
    if options.model is None or table.definitions is not None:
        out.print_info(*table.profile.notes)
    out.print_info(*table.fields.notes)
    if options.has_gaps is None:
        warnings += warn_of_lost_gaps(table.fields, table.profile)

    network = fetch_network_view(control, out.home)
    extra_targets = []
    for target in options.extra_targets:
        inferred, omissions = infer_extra_target(
            out, name, source, target.name, chosen, table.definitions
        )
        extra_targets.append(inferred)
        warnings += omissions
    options = replace(options, extra_targets=tuple(extra_targets))
    if chosen.expect:
        options = replace(
            options,
            expected=tuple(_find_device(network, reference) for reference in chosen.expect),
        )
    schema = {"name": name, **propose_card(table.fields, units=dict(chosen.units))}
    if forecast is not None:
        schema["forecast"] = asdict(forecast)
    if table.definitions is not None:
        schema["definitions"] = asdict(table.definitions)
    build = partial(build_task, network=network, now=int(time.time()), names=FLAGS)
    try:
        with _convert_draft_errors(out):
            proposed = msgspec.convert(schema, NewTask)
            draft = build(proposed, options)
    except ControlError as error:
        if len(table.fields.target.classes) == 1:
            remedy = out.settings.extend_command("--class", "CLASS")
            sentence = (
                f"{error.sentence} The file holds only the class {table.fields.target.classes[0]}."
            )
            raise ControlError(sentence, remedy, Exit.SCHEMA) from None
        raise
    answers = None
    if not chosen.is_dry_run:
        answers = settle_draft(out, draft.task, table, has_questions=bool(forecast and questions))
    if answers is not None:
        # The answers can change the columns, their ranges and the step of a forecast.
        meanings = tuple((table.mapping | answers).items())
        return draft_card(out, control, name, source, replace(chosen, meanings=meanings))
    can_ask = out.is_terminal and not chosen.is_sure and not chosen.is_dry_run
    if options.model is None:
        asks = can_ask and not chosen.is_auto_model
        neural = draft_network(draft.task, proposed, options, network, build, allows_gossip=asks)
        if neural is not None:
            question = prepare_question(draft.task, neural.draft.task, source, table, network)
            if choose_network(out, question, asks=asks, is_auto=chosen.is_auto_model):
                proposed = neural.schema
                options = neural.options
                draft = neural.draft
    if can_ask and (kept := ask_for_columns(out, draft.task, table, options, network)):
        kinds = (*chosen.kinds, *((column, CATEGORY) for column in kept))
        table = infer_schema(out, source, replace(chosen, kinds=kinds))
        with _convert_draft_errors(out):
            widened = propose_card(table.fields, units=dict(chosen.units))
            columns = msgspec.convert(widened["columns"], tuple[NewColumn, ...])
            proposed = msgspec.structs.replace(proposed, columns=columns)
            draft = build(proposed, options)
    if can_ask and not _confirm_wait(out, draft, options, network):
        options = replace(options, waits_for_offline=False)
        with _convert_draft_errors(out):
            draft = build(proposed, options)

    check_own_tree_limits(out, draft.task)
    request = draft.request.to_json()
    if draft.task.epsilon is not None:
        from ...learning.differential_privacy.error_forecast import (
            describe_expected_error,
            describe_row_shortage,
        )
        from .budget_warning import warn_of_budget

        warnings += warn_of_budget(out.home, source, draft.task.epsilon)
        shortage = describe_row_shortage(draft.task, table.profile.rows)
        if shortage and not chosen.allows_few_rows:
            remedy = "add --range COLUMN=LOW:HIGH, or --allow-few-rows if the others have more rows"
            raise ControlError(shortage, remedy, Exit.USAGE)
        out.print_info(*describe_expected_error(draft.task, table.profile.rows))
    out.print_info(*_describe_unused_columns(draft.task, table))
    summary: dict[str, Any] = describe(bytes(32), draft.task) | {"author": "", "created": None}
    return CardDraft(
        request,
        view_response(summary),
        table.mapping,
        _describe_privacy(draft, network),
        [*warnings, *draft.warnings],
    )


@contextmanager
def _convert_draft_errors(out: CommandOutput) -> Iterator[None]:
    try:
        yield
    except UndeclaredValues as error:
        arguments = []
        if error.classes:
            arguments += ["--class", ",".join(error.classes)]
        for column, categories in error.categories.items():
            arguments += ["--category", f"{column}={','.join(categories)}"]
        raise ControlError(
            str(error), out.settings.extend_command(*arguments), Exit.USAGE
        ) from None
    except MasksRuledOut as error:
        remedy = out.settings.extend_command("--privacy", "open")
        raise ControlError(str(error), remedy, Exit.USAGE) from None
    except DraftError as error:
        raise ControlError(str(error), "chinwag task new --help", Exit.USAGE) from None


# Options


def _read_options(chosen: NewOptions) -> TaskOptions:
    """Convert the values of the click options. The further targets and the expected devices are not
    looked up yet.
    """
    if chosen.ends is not None and chosen.ends <= time.time():
        raise click.UsageError("The task would be over before it begins.")
    if chosen.min_version is not None and not parse_version(chosen.min_version):
        raise click.UsageError("--min-version takes a version with three numbers, such as 1.2.3.")
    clusters = parse_clusters(chosen.clusters)
    if clusters.names is not None and chosen.cluster not in (None, *clusters.names):
        raise click.UsageError(
            "--cluster must be one of the names given to --clusters, as in --clusters north,south --cluster north."
        )
    evaluation = get_evaluation_fields()
    return TaskOptions(
        model=FORECAST_MODEL if chosen.forecast is not None else chosen.model,
        alpha=chosen.alpha,
        settings=normalize_settings(_read_settings(chosen)),
        is_robust=chosen.protocol == "robust",
        is_evaluated=chosen.is_evaluated,
        is_validated=chosen.is_validated,
        encoding=chosen.encoding,
        has_gaps=chosen.has_gaps,
        propose=chosen.propose,
        ranges=parse_ranges(chosen.ranges),
        classes=tuple(split_values(chosen.classes)),
        categories={column: tuple(values) for column, values in group_values(chosen.texts).items()},
        privacy=_read_privacy(chosen),
        updates=chosen.updates,
        epsilon=chosen.epsilon,
        colluders=chosen.colluders,
        about=chosen.about,
        min_rows=chosen.min_rows if is_given("min_rows") else None,
        max_rows=chosen.max_rows,
        min_peers=chosen.min_peers,
        expected=chosen.expect or None,
        wait_for_absent=chosen.wait_for_absent,
        min_version=chosen.min_version,
        ends=chosen.ends,
        clusters=clusters,
        extra_targets=tuple(NewTarget(name) for name in list_targets(chosen)[1:]),
        optional_columns=chosen.optional_columns,
        has_sample_weights=bool(evaluation.get("sample_weight")),
        is_split_by_time=bool(evaluation.get("split_time")),
        is_reshaped=any(f"#{option}=" in (chosen.sheet or "") for option in ("pivot", "carry")),
        is_personalized=evaluation.get("use", "shared") != "shared",
        balances_predictions=evaluation.get("class_weight") == "balanced",
    )


def _read_privacy(chosen: NewOptions) -> str | None:
    privacy = chosen.privacy
    implied = PRIVACY_OF_PROTOCOL.get(chosen.protocol or "")
    if implied is not None and privacy not in (None, implied):
        raise click.UsageError(
            f"--protocol {chosen.protocol} contradicts --privacy. Give only --privacy."
        )
    return privacy or implied


def _read_settings(chosen: NewOptions) -> dict[str, Any]:
    """Return the hyperparameters that the options set. Each is set by the option of the same name,
    unless noted here.
    """
    settings = {}
    for name in Settings.__dataclass_fields__:
        value = getattr(chosen, name, None)
        if value is not None:
            settings[name] = value
    if chosen.balance_classes:
        settings["class_weight"] = "balanced"
    for option, models in SIZE_OPTIONS.items():
        size = getattr(chosen, option)
        if size is None:
            continue
        if chosen.model not in models:
            raise click.UsageError(f"--{option} applies only to --model {' or '.join(models)}.")
        if settings.setdefault("size", size) != size:
            raise click.UsageError(f"--size contradicts --{option}.")
    return settings


# The network


def _find_device(network: NetworkView, reference: str) -> str:
    """Resolve a device's name, short id or full id to its full id. Raise ControlError unless
    exactly one device matches.
    """
    names = {network.id: network.name} | {
        member.id: member.name for member in network.members if member.id
    }
    matches = [
        device
        for device, name in names.items()
        if reference in (name, device, format_short_id(PeerId(bytes.fromhex(device))))
    ]
    if not matches:
        raise ControlError(f"No device is called {reference!r}.", "chinwag peers", Exit.USAGE)
    if len(matches) > 1:
        raise ControlError(
            f"{len(matches)} devices are called {reference!r}; name one by its id.",
            "chinwag peers",
            Exit.USAGE,
        )
    return matches[0]


def _confirm_wait(
    out: CommandOutput, draft: Draft, options: TaskOptions, network: NetworkView
) -> bool:
    """Return False if the first model would wait for offline members, and the author objects."""
    awaited = [member for member in network.members if member.id in (draft.request.expected or ())]
    offline = [member.name for member in awaited if not member.is_online]
    if not offline or options.expected is not None:
        return True
    out.print_info(f"Offline now: {join_names(offline)}.")
    return click.confirm("Should the first model wait for them, for up to 24 hours?", default=True)


# Notes


def _describe_unused_columns(task: Task, table: TableSchema) -> list[str]:
    """Return messages that name the columns which were automatically excluded from a supervised
    task's features.
    """
    used = {*table.dropped, task.target.name, *(column.origin for column in task.columns)}
    used.update(task.local_columns or ())
    unused = [column for column in table.profile.columns if column.name not in used]
    if not task.has_target or not unused:
        return []
    names = ", ".join(column.name for column in unused)
    return [f"Not used: {names}. `chinwag data check` gives the reasons."]


def _describe_privacy(draft: Draft, network: NetworkView) -> list[str]:
    """Return sentences that say whether a new task uses secure aggregation and when training
    starts.
    """
    task = draft.task
    if draft.open_reason is not None:
        return [
            f"The task is open, so others see a single device's statistics: {draft.open_reason}."
        ]
    if not task.has_private_sums:
        return []
    sentences = ["The task uses secure aggregation."]
    if task.updates is not None and task.epsilon is None:
        sentences.append(f"Its update policy is {task.updates} (change this with --updates).")
    expected = _name_expected_members(draft, network)
    if expected:
        sentences.append(
            f"Learning needs {task.thresholds.min_peers} devices, and waits for an answer from {join_names(expected)} for 24 hours or "
            f"until you run {shlex.join(['chinwag', 'task', 'start', task.name])}."
        )
        if task.wake_deadline < task.start_deadline:
            sentences.append(
                "A device that is offline is awaited for 5 minutes, and can join later."
            )
    else:
        sentences.append(
            f"Learning begins once {task.thresholds.min_peers} devices take part; change this with --min-peers."
        )
    return [" ".join(sentences)]


def _name_expected_members(draft: Draft, network: NetworkView) -> list[str]:
    """Name the members for which a task waits, with the id of each that has a namesake."""
    all_names = [network.name, *(member.name for member in network.members)]
    names = []
    for member in network.members:
        if member.id not in (draft.request.expected or ()):
            continue
        name = member.name
        if all_names.count(name) > 1:
            name += f" ({format_short_id(PeerId(bytes.fromhex(member.id)))})"
        names.append(name)
    return names
