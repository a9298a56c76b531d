"""Defaults for a new task: whether it uses secure aggregation, when it retrains and which devices it waits for."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from protocol.model_registry import KINDS
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.stored_statistics import MAX_CONTRIBUTORS, STORED_STATISTICS, may_store_statistics
from protocol.tasks import DEFAULT_COLLUDERS, MAX_EXPECTED
from protocol.versions import parse_version

from .multi_model_task_options import count_required_clusters, has_submodels
from .tasks.consent_text import join_names

DEFAULT_UPDATES: Final = "batched"

Member = Mapping[str, Any]
"""Another member, as `MemberVersions.describe` reports it."""


@dataclass(frozen=True, slots=True)
class TaskChoices:
    """The options that a user chose for a new task, with None for defaults. `expected` holds the ids of the members to wait for."""

    privacy: str | None = None
    updates: str | None = None
    min_peers: int | None = None
    expected: Collection[str] | None = None
    propose: bool | None = None
    default_privacy: str | None = None
    """The mode from the environment or config.toml. Options that need secure aggregation override it."""


@dataclass(frozen=True, slots=True)
class TaskPlan:
    """A task definition that is ready to submit, with warnings for its author.

    `open_reason` explains why secure aggregation is unavailable for the task, or is None.
    """

    card: dict[str, Any]
    open_reason: str | None
    warnings: list[str]

    @property
    def needs_ranges(self) -> bool:
        """True if the task uses the secure aggregation format of version 0.2.0, which requires a minimum and maximum for every column."""
        return self.card.get("privacy") == "sums" and self.card.get("updates") is None


def plan_task(card: Mapping[str, Any], choices: TaskChoices, status: Mapping[str, Any]) -> TaskPlan:
    """Fill in the privacy mode, update policy and start condition of a draft task definition, and return it with any warnings.

    The default privacy mode considers offline members too, so a sleeping device never makes a task less private. `status` is the
    daemon's status, optionally with the definitions of the known tasks under "cards".
    """
    thresholds, members = dict(card.get("thresholds") or {}), status["members"]
    is_secure = choices.updates or choices.expected is not None or thresholds.get("max_rows") or thresholds.get("colluders")
    privacy, reason = choices.privacy or ("sums" if is_secure else choices.default_privacy), None
    if privacy is None:
        capable = [member for member in members if member["is_capable"]]
        online = 1 + sum(member["is_online"] for member in capable)
        devices = max(online, min(len(capable) + 1, MAX_COHORT_SIZE))
        reason = find_secagg_blocker(card["model"], devices, choices.min_peers, None, is_evaluated=bool(card.get("is_evaluated")))
    planned = {**card, "thresholds": thresholds}
    if card.get("extra_targets") and choices.propose is None:
        choices = replace(choices, propose=False)
    outdated = [member for member in members if _is_outdated(member, card.get("min_version"))]
    members, names = [member for member in members if member not in outdated], [member["name"] for member in outdated]
    warnings = [f"These devices need Chinwag {card['min_version']} or newer to take part: {join_names(names)}."] if outdated else []
    if privacy == "open" or reason is not None:
        return TaskPlan(planned, reason, warnings + _plan_open_task(planned, choices, members))
    warnings += _plan_secure_task(planned, choices, status["peer"], members)
    if not planned.get("is_extensible"):
        _drop_single_categories(planned)
    return TaskPlan(planned, None, warnings + _warn_of_earlier_cohorts(planned, status))


def _drop_single_categories(card: dict[str, Any]) -> None:
    """Remove categorical columns with only one known category from a draft task definition, in place."""
    card["columns"] = [column for column in card["columns"] if not column.get("is_other") or len(column.get("texts") or ()) != 1]


def _is_outdated(member: Member, minimum: str | None) -> bool:
    """Return True if a member is known to run a software version older than `minimum`."""
    return minimum is not None and (not member["is_current"] or parse_version(member.get("version") or minimum) < parse_version(minimum))


def _has_similar_columns(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Return True if two task definitions share at least half of the smaller one's columns, which suggests the same dataset."""
    ours, theirs = ({column.get("source") or column["name"] for column in card.get("columns") or ()} for card in (first, second))
    return 2 * len(ours & theirs) >= min(len(ours), len(theirs))


def _warn_of_earlier_cohorts(card: Mapping[str, Any], status: Mapping[str, Any]) -> list[str]:
    """Return a warning if a new task's participants differ from those of this device's earlier tasks on similar columns.

    Aggregating the same rows in different groups allows a differencing attack, so the task may have to wait for approval.
    """
    if card.get("updates") != "batched" or not card.get("expected"):
        return []
    expected = {status["name"], *(member["name"] for member in status["members"] if member["id"] in card["expected"])}
    unrelated = {other["id"] for other in status.get("cards", ()) if not _has_similar_columns(card, other)}
    earlier = [task for task in status["tasks"] if task.get("is_included") and task.get("id") not in unrelated]
    cohorts = {task["name"]: set(task["contributors"]) for task in earlier}
    if not cohorts or expected in cohorts.values():
        return []
    name, cohort = cohorts.popitem()
    return [
        f"The earlier task {name} had other participants. If it used the same rows, this task will wait for approval from the owners "
        f"whom the difference would expose: {join_names(sorted(expected ^ cohort))}."
    ]


def _plan_open_task(card: dict[str, Any], choices: TaskChoices, members: Sequence[Member]) -> list[str]:
    """Fill in the defaults of a task definition that does not use secure aggregation, in place, and return warnings for its author."""
    card["thresholds"]["min_peers"] = choices.min_peers or 2
    _drop_single_categories(card)
    has_categories = any(column.get("texts") for column in card["columns"])
    if choices.propose is not None or (has_categories and all(member["is_current"] for member in members)):
        card["is_extensible"] = choices.propose is not False
    if choices.updates is not None:
        card["updates"] = choices.updates  # Validation reports the contradiction.
    if _can_store_statistics(card, members):
        card["stores_statistics"] = True
    if has_submodels(card) and (older := [member["name"] for member in members if not member["is_current"]]):
        return [f"Too old to take part in this task until Chinwag is updated there: {join_names(older)}."]
    is_newer = card.get("is_extensible") is not None or any(column.get("source") for column in card["columns"])
    too_old = [member["name"] for member in members if is_newer and not member["is_capable"]]
    return [f"{join_names(too_old)} may run a Chinwag that is too old for categories and dates."] if too_old else []


def _can_store_statistics(card: Mapping[str, Any], members: Sequence[Member]) -> bool:
    """Return True if an open task's model and all known members allow stored statistics, which keep absent devices in the model."""
    if len(members) >= MAX_CONTRIBUTORS or not all(STORED_STATISTICS in member.get("capabilities", ()) for member in members):
        return False
    return bool(members) and may_store_statistics(card["model"], card.get("protocol") or "gossip", has_submodels=has_submodels(card))


def _plan_secure_task(card: dict[str, Any], choices: TaskChoices, me: str, members: Sequence[Member]) -> list[str]:
    """Fill in the defaults of a task definition that uses secure aggregation, in place, and return warnings for its author."""
    older = [member["name"] for member in members if member["is_capable"] and not member["is_current"]]
    is_requested = choices.updates is not None or choices.expected is not None or choices.propose or has_submodels(card)
    updates = (choices.updates or DEFAULT_UPDATES) if is_requested or not older else None
    able = [member for member in members if member["is_current" if updates else "is_capable"]]
    online = [member["id"] for member in able if member["is_online"]]
    quorum, warnings = min_secagg_peers(card["thresholds"].get("colluders")), []
    card["privacy"] = "sums"
    required = quorum * count_required_clusters(card)
    card["thresholds"]["min_peers"] = floor = choices.min_peers or max(required, 0 if updates else min(len(online) + 1, MAX_COHORT_SIZE))
    if updates:
        card |= {"updates": updates, "is_extensible": choices.propose is not False}
        if choices.expected is not None or choices.min_peers is None:
            card["expected"] = sorted({me, *(online[: MAX_EXPECTED - 1] if choices.expected is None else choices.expected)})
    elif older:
        warnings.append(
            f"The task uses the format of Chinwag 0.2.0 so that {join_names(older)} can take part: its ranges and categories come from "
            "your file alone, and it has no update policy. To use the current format without them, choose an update policy (--updates)."
        )
    if too_old := [member["name"] for member in members if member not in able]:
        warnings.append(f"Too old to take part in this task until Chinwag is updated there: {join_names(too_old)}.")
    absent = [member["name"] for member in able if not member["is_online"] and member["id"] not in (card.get("expected") or ())]
    if len(able) + 1 < floor:
        warnings.append(f"The task needs {floor} devices and only {len(able) + 1} can take part, so it will wait until more have joined.")
    elif len(online) + 1 < floor:
        offline = join_names([member["name"] for member in able if not member["is_online"]])
        warnings.append(f"The task needs {floor} devices, so it will wait until more are online. Offline now: {offline}.")
    elif absent and updates == "batched" and has_submodels(card):
        warnings.append(f"The task will not wait for {join_names(absent)} (offline). Joining later needs new rows or approval from all.")
    elif absent and updates == "batched":
        warnings.append(
            f"The task will not wait for {join_names(absent)} (offline). Joining later needs new rows on {quorum} devices, or an "
            "approval that exposes the late device's statistics."
        )
    return warnings


def find_secagg_blocker(
    model: str, devices: int, min_peers: int | None, colluders: int | None, *, is_evaluated: bool = False
) -> str | None:
    """Return the reason why a task cannot default to secure aggregation, as a sentence fragment, or None if it can.

    `devices` counts the capable members, including this one. `min_peers` and `colluders` are the author's options, or None.
    """
    minimum = min_secagg_peers(colluders)
    if not KINDS[model].is_summed:
        return f"{KINDS[model].title} does not support secure aggregation"
    if min_peers is not None and min_peers < minimum:
        return f"secure aggregation needs {minimum} devices or more, and --min-peers is {min_peers}"
    if devices < minimum:
        return f"secure aggregation needs {minimum} devices or more, and the network has {devices} that can take part"
    if devices > MAX_COHORT_SIZE and (is_evaluated or not KINDS[model].is_one_sum):
        condition = "with --evaluate" if is_evaluated else f"for {KINDS[model].title}"
        return f"secure aggregation {condition} supports at most {MAX_COHORT_SIZE} devices, and {devices} are here now"
    return None


def min_secagg_peers(colluders: int | None) -> int:
    """Return the minimum cohort size for secure aggregation. In a smaller cohort, colluders could recover another device's input."""
    return (colluders or DEFAULT_COLLUDERS) + 2
