"""The construction of a new task from the columns of a table, the author's options and the state of
the network.

The CLI and the REST API both call `build_task`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from protocol.cards.local_columns import list_local_columns
from protocol.cards.multi_model_tasks import get_min_cluster_size
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.signed_envelopes import MAX_BODY_BYTES
from protocol.wire import OutOfBounds, WireError

from ..core.tasks.reporting.summary import check_size
from ..expressions.errors import StudyError
from ..expressions.task_definitions import select_task_definitions
from ..learning.embeddings import parse_embedding
from ..learning.multi_model_tasks.consent_text import warn_of_lacking_targets
from ..tabular.new_task_request import MAX_NULLABLE_COLUMNS
from .network_view import NetworkView
from .options import NO_CLUSTERS, DraftError, TaskOptions
from .planning import plan_task
from .private_schema import declare_public_definitions, declare_public_values
from .rules import TITLES, apply_rules
from .task_request import NewColumn, NewSettings, NewTarget, NewTask

PER_COLUMN_MODELS: Final = (
    "gaussian-nb",
    "multinomial-nb",
    "bernoulli-nb",
    "standard-scaling",
    "min-max-scaling",
    "imputation",
    "categories",
)
"""The exact models whose statistics have no products of two columns."""


@dataclass(frozen=True, slots=True)
class Draft:
    """A valid task that has not been published yet.

    `request` is the body of `POST /tasks`, and `task` the card that it yields, without an author or
    a network. If the task is open although the author did not ask for that, `open_reason` says why
    secure aggregation is unavailable.
    """

    request: NewTask
    task: Task
    warnings: tuple[str, ...]
    open_reason: str | None


def build_task(
    schema: NewTask,
    options: TaskOptions,
    network: NetworkView,
    now: int,
    *,
    names: Mapping[str, str] = TITLES,
) -> Draft:
    """Build and validate a new task.

    Parameters
    ----------
    schema : NewTask
        The task's name, and the columns, target and model that were inferred from the author's
        table.
    options : TaskOptions
        The author's choices, which take precedence over the other fields of `schema`.
    network : NetworkView
        The members and the owner's defaults.
    now : int
        The Unix time in seconds.
    names : mapping
        The names that the calling interface has for the features in `rules.py`.

    Raises
    ------
    DraftError
        If the options contradict each other or do not yield a valid task.
    """
    resolved = apply_rules(options.with_schema(schema), names)
    options = resolved.options
    try:
        request = _set_options(schema, options)
        request = _set_columns(request, options)
        plan = plan_task(request, options, network)
        request = plan.request
        request, range_warnings = _set_target_range(request, options)
        if request.local_columns is not None:
            named = replace(request, local_columns=request.local_columns or None)
            local_columns = list_local_columns(_validate(named, now), {})
            request = replace(request, local_columns=local_columns or None)
        task = _validate(request, now)
        if network.is_mine and _is_evaluation_free(task):
            request = replace(request, is_evaluated=True)
            task = _validate(request, now)
    except (WireError, StudyError, msgspec.ValidationError) as error:
        # The class in "Settings.depth" means nothing to the author.
        problem = re.sub(r"^[A-Z]\w+\.(?=\w+:)", "", str(error))
        raise DraftError(f"The task cannot be created: {problem.rstrip('.')}.") from None
    warnings = (*resolved.warnings, *range_warnings, *plan.warnings)
    if earlier := network.abandoned.get(task.name):
        warnings += (
            f"The earlier task {task.name} ({earlier[:8]}) ends, and its name passes to this one. "
            "Every device keeps its model under that id.",
        )
    return Draft(request, task, (*warnings, *_warn_of_submodels(task, network)), plan.open_reason)


def _is_evaluation_free(task: Task) -> bool:
    """Return True if a task can share its test scores without giving up anything else.

    A secure model of one sum would no longer keep the rows of sleeping devices.
    """
    if not task.has_target or task.forecast or task.has_submodels or task.is_validated:
        return False
    return task.epsilon is None and not (task.has_private_sums and KINDS[task.model].is_one_sum)


def _warn_of_submodels(task: Task, network: NetworkView) -> list[str]:
    """Return warnings about targets that the update policy may withhold, and about clusters that
    would only cost traffic.
    """
    warnings: list[str] = []
    if task.extra_targets and task.hides_device_totals:
        warnings.append(warn_of_lacking_targets(task, "Every device should record every target."))
    required = 2 * get_min_cluster_size(task)
    if task.clusters and not task.has_private_sums and len(network.members) + 1 < required:
        warnings.append(
            f"Two clusters need {required} devices. Until the network has them, the task trains one model, but its messages are about "
            f"{4 * task.clusters} times as large as those of a task without clusters."
        )
    return warnings


def _set_options(schema: NewTask, options: TaskOptions) -> NewTask:
    """Copy the options that the card holds as they are."""
    thresholds = _replace_given(
        schema.thresholds,
        min_rows=options.min_rows,
        max_rows=options.max_rows,
        colluders=options.colluders,
    )
    request = _replace_given(
        schema,
        about=options.about,
        alpha=options.alpha,
        encoding=options.encoding,
        thresholds=thresholds,
        ends=options.ends,
        is_evaluated=options.is_evaluated or None,
        is_validated=options.is_validated or None,
        epsilon=options.epsilon,
        min_version=options.min_version,
        wait_for_absent=options.wait_for_absent,
        extra_targets=options.extra_targets or None,
        optional_columns=options.optional_columns or None,
    )
    if options.settings:
        request = replace(request, settings=NewSettings(**options.settings))
    if options.is_robust:
        request = replace(request, protocol="robust")
    clusters = options.clusters
    if clusters != NO_CLUSTERS:
        request = replace(
            request,
            clusters=clusters.count,
            prunes_clusters=clusters.is_pruned or None,
            cluster_names=clusters.names,
        )
    return request


def _replace_given[S: msgspec.Struct](record: S, **values: Any) -> S:
    """Return a copy of `record` with those of the values that are not None."""
    return replace(record, **{name: value for name, value in values.items() if value is not None})


def _set_columns(request: NewTask, options: TaskOptions) -> NewTask:
    """Apply the options that change the features: further targets, ranges, missing values and the
    declared categories.

    Definitions that no feature or target needs are removed, because they would only widen the
    owners' consent.
    """
    targets = {target.name for target in options.extra_targets}
    columns = [
        _set_range(column, options.ranges)
        for column in request.columns
        if column.origin not in targets
    ]
    has_gaps = options.has_gaps
    if has_gaps is False:
        request = replace(request, optional_columns=False)  # See `Task.refuses_gaps`.
    elif _are_gaps_cheap(request, columns):
        has_gaps = True
    if has_gaps is not None:
        # An indicator of a category has no missing values, because they form a category of their
        # own.
        columns = [replace(column, is_gappy=has_gaps and not column.texts) for column in columns]
    used = [*(column.origin for column in columns), request.target.name, *targets]
    definitions = select_task_definitions(request.definitions, used, has_population=True)
    request = replace(request, columns=tuple(columns), definitions=definitions)
    if options.epsilon is not None:
        request = declare_public_definitions(declare_public_values(request, options), options)
    return request


def _are_gaps_cheap(request: NewTask, columns: Sequence[NewColumn]) -> bool:
    """Return True if missing values should be allowed in every column, because that costs little.

    They quadruple the pairwise products of an exact model, which also finds the clusters.
    """
    kind = KINDS[request.model]
    is_embedding = parse_embedding([column.name for column in columns]) is not None
    if not kind.has_gaps or request.forecast or request.epsilon is not None or is_embedding:
        return False
    has_few_sums = kind.is_trained or kind.is_boosted or request.model in PER_COLUMN_MODELS
    return len(columns) <= MAX_NULLABLE_COLUMNS or (has_few_sums and not request.clusters)


def _set_range[Bounded: (NewColumn, NewTarget)](
    value: Bounded, ranges: Mapping[str, tuple[float, float]]
) -> Bounded:
    if value.name not in ranges:
        return value
    low, high = ranges[value.name]
    return replace(value, low=low, high=high)


def _set_target_range(request: NewTask, options: TaskOptions) -> tuple[NewTask, list[str]]:
    """Apply the author's range for the target. Return the request, and a warning if the task has no
    use for that range.
    """
    if request.target.name not in options.ranges:
        return request, []
    if request.privacy != "sums" or KINDS[request.model].does != "estimates":
        return request, [
            f"The range of {request.target.name} has no effect: only secure aggregation bounds a numeric target."
        ]
    return replace(request, target=_set_range(request.target, options.ranges)), []


def _validate(request: NewTask, now: int) -> Task:
    """Validate a request as the daemon will, and return its card. Raises WireError or
    msgspec.ValidationError.
    """
    decoded = msgspec.convert(msgspec.to_builtins(request), NewTask)
    task = decoded.build_card(bytes(32), bytes(32), now)
    check_size(task)
    size = len(task.encode())
    if size > MAX_BODY_BYTES:
        raise OutOfBounds(
            f"its card would be {size:,} bytes long, and {MAX_BODY_BYTES:,} is the maximum; "
            "leave out columns, or shorten the names of columns and categories"
        )
    return task
