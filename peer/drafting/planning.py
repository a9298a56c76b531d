"""The defaults of a new task that depend on the network: its privacy mode, its update policy and
the devices that it waits for.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from protocol.capabilities import FLAGGED_CAPABILITIES, NAMED_CAPABILITIES
from protocol.cards.task_record import DEFAULT_COLLUDERS, MAX_EXPECTED, PER_SITE
from protocol.model_registry import KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import MAX_CONTRIBUTORS, may_store_statistics
from protocol.versions import parse_version

from ..text.formatting import join_names
from ..text.user_messages import UserMessage, add_hint
from .network_view import MIN_MASKED_DEVICES, EarlierTask, Member, NetworkView
from .options import DraftError, TaskOptions
from .task_request import DEFAULT_UPDATES, NewSettings, NewTask

DEFAULT_OPEN_PEERS: Final = 2
"""Default minimum number of devices in an open task."""

INVITES_ARE_OPEN: Final = add_hint(
    "The task uses secure aggregation, because an invite is still open for more devices.",
    "If no others will join, give --privacy open to `chinwag task new` or `chinwag task revise`.",
)


class MasksRuledOut(DraftError):
    """Raised if a task cannot use secure aggregation, and its author has not chosen an open one."""

    def __init__(self, reason: str) -> None:
        problem = (
            f"The task cannot use secure aggregation, because {reason}. "
            "An open task shows each device's own statistics to the others."
        )
        super().__init__(
            UserMessage(
                f"{problem} To create one, add --privacy open.",
                f"{problem} To create one, choose readable sums.",
            )
        )


@dataclass(frozen=True, slots=True)
class TaskPlan:
    """A task request with its defaults, and warnings for its author.

    If the task is open although the author did not ask for that, `open_reason` says why secure
    aggregation is unavailable.
    """

    request: NewTask
    warnings: tuple[str, ...] = ()
    open_reason: str | None = None


def plan_task(request: NewTask, options: TaskOptions, network: NetworkView) -> TaskPlan:
    """Fill in the privacy mode, update policy and start condition of a task request.

    A task is open only if its author says so, or if the network has too few devices for masks.
    Raises MasksRuledOut if it would be open for another reason.
    """
    privacy = options.privacy or network.default_privacy
    open_reason = None
    if privacy is None and not network.can_mask:
        open_reason = f"secure aggregation needs {MIN_MASKED_DEVICES} devices or more, and the network has {len(network.members) + 1} and no invite for enough others"
    elif privacy is None and (blocker := find_secagg_blocker(request.model, options.min_peers)):
        raise MasksRuledOut(blocker)

    warnings = []
    outdated = [member for member in network.members if _is_outdated(member, request.min_version)]
    members = [member for member in network.members if member not in outdated]
    if outdated:
        warnings.append(
            f"These devices need Chinwag {request.min_version} or newer to take part: {_join(outdated)}."
        )

    request, tuning_warnings = _choose_tuning(request, options)
    warnings += tuning_warnings
    propose = options.propose
    if propose is None and request.extra_targets:
        propose = False
    if privacy == "open" or open_reason is not None:
        plan = _plan_open_task(request, options, propose, members)
    else:
        plan = _plan_secure_task(request, options, propose, network, members)
        if privacy is None and 1 + len(network.members) < MIN_MASKED_DEVICES:
            warnings.append(INVITES_ARE_OPEN)
    warnings += warn_of_lacking_members(plan.request.needs, plan.request.updates, members)
    return TaskPlan(plan.request, (*warnings, *plan.warnings), open_reason)


def find_secagg_blocker(model: str, min_peers: int | None) -> str | None:
    """Return the reason why a model or the author's minimum of devices rules out secure
    aggregation, as a sentence fragment, or None if neither does.
    """
    if not KINDS[model].is_summed:
        return f"the model {model} is not a sum over rows"
    if min_peers is not None and min_peers < MIN_MASKED_DEVICES:
        return f"it needs {MIN_MASKED_DEVICES} devices, and the task may start with {min_peers}"
    return None


def min_secagg_peers(colluders: int | None) -> int:
    """Return the minimum cohort size for secure aggregation. In a smaller cohort, colluders could
    recover another device's input.
    """
    return (colluders or DEFAULT_COLLUDERS) + 2


def drop_single_categories(request: NewTask) -> NewTask:
    """Remove the categorical columns that have only one known category. They are useful only if
    participants can add others.
    """
    return replace(
        request,
        columns=tuple(column for column in request.columns if not column.has_single_category),
    )


def _is_outdated(member: Member, minimum: str | None) -> bool:
    """Return True if a member is known to run a software version older than `minimum`."""
    if minimum is None:
        return False
    return parse_version(member.version or minimum) < parse_version(minimum)


def _plan_open_task(
    request: NewTask, options: TaskOptions, propose: bool | None, members: Sequence[Member]
) -> TaskPlan:
    if propose is False:
        request = drop_single_categories(request)
    request = replace(
        request,
        privacy="open",
        thresholds=replace(request.thresholds, min_peers=options.min_peers or DEFAULT_OPEN_PEERS),
    )
    has_categories = any(column.texts for column in request.columns)
    if propose is not None:
        request = replace(request, is_extensible=propose)
    elif has_categories:
        request = replace(request, is_extensible=True)
    if _can_store_statistics(request, members):
        request = replace(request, stores_statistics=True)
    return TaskPlan(request)


def _can_store_statistics(request: NewTask, members: Sequence[Member]) -> bool:
    """Return True if an open task's model and the network's size allow stored statistics, which
    keep absent devices in the model.
    """
    if len(members) >= MAX_CONTRIBUTORS:
        return False
    return may_store_statistics(
        request.model, request.protocol, has_submodels=request.has_submodels
    )


def _plan_secure_task(
    request: NewTask,
    options: TaskOptions,
    propose: bool | None,
    network: NetworkView,
    members: Sequence[Member],
) -> TaskPlan:
    request = replace(request, privacy="sums")
    updates = options.updates or network.default_updates or DEFAULT_UPDATES
    n_masking = 1 + sum(member.can_mask for member in members)
    warnings = []
    if updates == "batched" and options.min_peers is None:
        request, cluster_warnings = _drop_impossible_clusters(request, n_masking)
        warnings += cluster_warnings
    thresholds = replace(
        request.thresholds, min_peers=options.min_peers or _count_required_devices(request)
    )
    request = replace(
        request, updates=updates, is_extensible=propose is not False, thresholds=thresholds
    )
    if request.wait_for_absent is None:
        request = replace(request, wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S)
    if request.epsilon is not None:
        request = replace(request, has_adaptive_clipping=True)
    request = _choose_bins(request)
    able = _list_able_members(request.needs, updates, members)
    if options.expected is not None:
        request = replace(request, expected=tuple(sorted({network.id, *options.expected})))
    elif options.min_peers is None:
        awaited = _list_awaited_members(request, options, able)
        request = replace(request, expected=tuple(sorted({network.id, *awaited})))
    if not request.is_extensible:
        request = drop_single_categories(request)
    warnings += _warn_of_missing_members(request, able)
    warnings += _warn_of_earlier_cohorts(request, network)
    return TaskPlan(request, tuple(warnings))


def _list_awaited_members(
    request: NewTask, options: TaskOptions, members: Sequence[Member]
) -> list[str]:
    """Return the ids of the members that the first model waits for by default.

    Offline members are included if joining later would cost them something, unless a card cannot
    name them all.
    """
    is_late_join_costly = request.updates == "batched" or request.epsilon is not None
    if is_late_join_costly and options.waits_for_offline and len(members) < MAX_EXPECTED:
        return [member.id for member in members]
    online = [member.id for member in members if member.is_online]
    return online[: MAX_EXPECTED - 1]


def _drop_impossible_clusters(request: NewTask, devices: int) -> tuple[NewTask, list[str]]:
    """Remove automatic clusters, with a warning, from a batched task that would start with too few
    devices for any split.

    A batched task with clusters needs new rows or a permanent waiver on every device, which would
    buy nothing here.
    """
    quorum = min_secagg_peers(request.thresholds.colluders)
    if not request.prunes_clusters or not quorum <= devices < 2 * quorum:
        return request, []
    advice = (
        f"The task trains one model without clusters, because two clusters need {2 * quorum} devices and the network has {devices}. "
        f"To wait for more devices instead, require {2 * quorum}"
    )
    warning = UserMessage(f"{advice} (--min-peers).", f"{advice}.")
    return replace(request, clusters=None, prunes_clusters=None), [warning]


def _list_able_members(
    needs: Iterable[str], updates: str | None, members: Sequence[Member]
) -> list[Member]:
    """Return the members that have all requirements of a task which a HELLO can show."""
    required = set(needs).intersection((*NAMED_CAPABILITIES, *FLAGGED_CAPABILITIES))
    if updates == PER_SITE:
        required.add(PER_SITE)
    return [member for member in members if all(map(member.supports, required))]


def warn_of_lacking_members(
    needs: Iterable[str], updates: str | None, members: Sequence[Member]
) -> list[str]:
    """Return a warning if members cannot take part in a task with these requirements and this
    update policy.
    """
    able = _list_able_members(needs, updates, members)
    lacking = [member for member in members if member not in able]
    if not lacking:
        return []
    return [
        f"The software on {_join(lacking)} lacks a feature of this task. To take part, update Chinwag there."
    ]


def _choose_tuning(request: NewTask, options: TaskOptions) -> tuple[NewTask, list[str]]:
    """Tune a neural network automatically if the author asks for it, or has left its penalty
    alone.
    """
    kind = KINDS[request.model]
    settings = request.settings or NewSettings()
    is_wanted = settings.auto_tune
    if is_wanted is None:
        has_defaults = request.alpha in (None, kind.alpha) and request.epsilon is None
        is_wanted = has_defaults and "auto_tune" in kind.settings
    settings = replace(settings, auto_tune=is_wanted or None)
    warnings = []
    if settings.auto_tune and options.has_sample_weights:
        warnings.append(
            "Automatic tuning counts sample weights as rows, so scale them to a mean of about 1."
        )
    return replace(request, settings=None if settings == NewSettings() else settings), warnings


def _choose_bins(request: NewTask) -> NewTask:
    """Let boosted trees choose their number of bins and refine the tails, unless the author has
    chosen the bins.
    """
    settings = request.settings or NewSettings()
    has_choice = settings.bins is not None or settings.auto_bins is not None
    if KINDS[request.model].is_boosted and request.epsilon is None and not has_choice:
        settings = replace(settings, auto_bins=True, refine_tails=True)
    # A card has one encoding of each default, so it omits a switch that is off.
    settings = replace(settings, auto_bins=settings.auto_bins or None)
    return replace(request, settings=None if settings == NewSettings() else settings)


def _count_required_devices(request: NewTask) -> int:
    """Return the number of devices that gives each of a task's clusters a quorum. Pruned clusters
    may shrink to one.
    """
    quorum = min_secagg_peers(request.thresholds.colluders)
    if request.clusters is None or request.prunes_clusters:
        return quorum
    return quorum * request.clusters


def _warn_of_missing_members(request: NewTask, able: Sequence[Member]) -> list[str]:
    """Return warnings if too few members can take part in a secure task, or some are offline."""
    warnings = []
    required = request.thresholds.min_peers
    offline = [member for member in able if not member.is_online]
    unexpected = [member for member in offline if member.id not in (request.expected or ())]
    devices = len(able) + 1
    if devices < required:
        warnings.append(
            f"The task needs {required} devices and only {devices} can take part, so it will wait until more have joined."
        )
    elif devices - len(offline) < required:
        warnings.append(
            f"The task needs {required} devices, so it will wait until more are online. Offline now: {_join(offline)}."
        )
    elif unexpected and request.updates == "batched":
        quorum = min_secagg_peers(request.thresholds.colluders)
        condition = f"new rows on {quorum} devices, or an approval that exposes the late device's statistics"
        if request.has_submodels:
            condition = "new rows or approval from all"
        warnings.append(
            f"The task will not wait for {_join(unexpected)} (offline). Joining later needs {condition}."
        )
    return warnings


def _warn_of_earlier_cohorts(request: NewTask, network: NetworkView) -> list[str]:
    """Return a warning if a new task's participants differ from those of this device's earlier
    tasks on similar columns.

    Aggregating the same rows in different groups allows a differencing attack, so the task may have
    to wait for approval.
    """
    if request.updates != "batched" or not request.expected:
        return []
    expected = {
        network.name,
        *(member.name for member in network.members if member.id in request.expected),
    }
    related = [task for task in network.earlier_tasks if _may_share_rows(request, task)]
    if not related or any(task.contributors == expected for task in related):
        return []
    latest = related[-1]
    return [
        f"The earlier task {latest.name} had other participants. If it used the same rows, this task will wait for approval from the "
        f"owners whom the difference would expose: {join_names(sorted(expected ^ latest.contributors))}."
    ]


def _may_share_rows(request: NewTask, earlier: EarlierTask) -> bool:
    """Return True if two tasks share at least half of the smaller one's columns, which suggests the
    same dataset.
    """
    if earlier.columns is None:
        return True
    columns = {column.origin for column in request.columns}
    return 2 * len(columns & earlier.columns) >= min(len(columns), len(earlier.columns))


def _join(members: Iterable[Member]) -> str:
    return join_names([member.name for member in members])
