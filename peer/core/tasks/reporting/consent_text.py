"""Descriptions of a task for its owner: what its card publishes, and whether leaving it removes the
device's data from the model.

What a task discloses is derived in `peer/consent/task_disclosures.py`.
"""

from __future__ import annotations

from typing import Any, Final

from protocol.cards.task_revisions import list_categories
from protocol.cards.tasks import Task

from ....consent.disclosures import spell_number
from ....consent.task_disclosures import count_values, derive_task_record, has_pairwise_products
from ....expressions.definition_text import list_definition_lines
from ....learning.local_statistics import layout, uses_stored_statistics
from ....learning.models import kind_of

FROZEN_REMOVAL: Final = (
    "Gossip has not begun, so the others use the last secure model, and this device's rows stay in it without a time limit. "
    "That model is replaced once every contributor has accepted or approved gossip, which exposes this device's totals, "
    "or once the author has returned to secure aggregation and enough other devices have new rows."
)

WAIVER_SCOPE: Final = "If this takes a waiver, it also exposes every later change to these rows, in all tasks, and cannot be undone."
"""The consequence of approving in advance in a task that uses the ledger."""


def has_exact_unlearning(task: Task) -> bool:
    """Return True if the task unlearns departed peers exactly, because each model is refitted
    without a warm start.
    """
    return task.has_private_sums or "weights" not in task.parts


def disclosure_summary(task: Task) -> dict[str, Any]:
    """Return a JSON summary of what a task discloses, including how many statistics, weights and
    scores each device sends.
    """
    counts = {part: count_values(task, part) for part in task.parts}
    texts = None
    if any(column.texts is not None for column in task.columns):
        texts = "pair" if has_pairwise_products(task) else "each"
    return {
        "sums": counts["statistics"],
        "bytes": layout(task, "statistics").size("f64"),
        "weights": counts.get("weights", 0),
        "scores": counts.get("evaluation", 0),
        "texts": texts,
        "shows": kind_of(task).shows(task),
        "is_own_seen": task.privacy == "open",
        "is_exact": has_exact_unlearning(task),
    }


def describe_disclosure(task: Task) -> str:
    """Return the task's disclosures as one paragraph."""
    return " ".join(derive_task_record(task).list_details())


def describe_withdrawal(task: Task) -> str:
    """Return the consent text that explains what happens to a device's data after it leaves the
    task.
    """
    removal = describe_removal(task)
    effect = "nothing more leaves this device."
    if task.has_private_sums and task.carries_totals:
        effect = "no new data leaves this device. If others are offline, it sends one more masked sum, which subtracts its earlier sums."
    deletion = "So has deleting rows from the file."
    if _has_training_runs(task) or (task.is_stepwise and not task.has_private_sums):
        deletion = (
            "Rows that you delete from the file stay until all contributors are online, for up to three days while this device is on. "
            "You can end that wait."
        )
    if has_exact_unlearning(task) and uses_stored_statistics(task):
        deletion += (
            " After the task's description has changed, deleted rows can stay for up to three days."
        )
    if _has_training_runs(task):
        deletion += " If you only change a row's label, training goes on and the old label fades."
    if task.has_private_sums and task.epsilon is None:
        deletion = "Rows that you delete from the file are removed with the next update that the update policy allows."
    return (
        f"You can stop at any time, and {effect} {removal} A pause, an expired grant or a revocation has the same effect. {deletion} "
        "A file that is emptied, deleted or left with too few rows withdraws nothing, so leave the task instead. "
        "Rows that are still in the model when the task is closed or expires stay in it. "
        f"Copies of the model that others made stay. {describe_absence(task)}"
    )


def describe_absence(task: Task) -> str:
    """Return user-facing text on what happens to a device's rows while it is only away."""
    away = "Outside your sharing hours, or while a battery or metered term forbids sharing, this device counts as switched off"
    if _has_training_runs(task):
        return (
            f"{away}: it sends nothing, and its rows stay in the model. Until it is back, the model can fit them worse if the others "
            "add rows, and lacks them if it is trained afresh because another device has left, or has deleted rows and stopped waiting."
        )
    if task.epsilon is not None or task.carries_totals or uses_stored_statistics(task):
        return f"{away}: it sends nothing, and its rows stay in the model."
    if task.uses_ledger or task.is_stepwise:
        return f"{away}: it sends nothing, and the others keep the model with its rows for a limited time."
    return f"{away}: it sends nothing, and the others' model may lack its rows until it is back."


def _has_training_runs(task: Task) -> bool:
    return "weights" in task.parts and task.protocol == "gossip" and not task.has_private_sums


def describe_removal(task: Task) -> str:
    """Return user-facing text on whether and when the federated model unlearns the data of a device
    that leaves the task.
    """
    if task.epsilon is not None:
        return "The model is trained only once, so its rows stay in it, protected by the noise."
    if not task.has_private_sums:
        if task.is_stepwise:
            return (
                "The others fit their model afresh without its rows, as soon as they hear of this."
            )
        if has_exact_unlearning(task) and uses_stored_statistics(task):
            return "Each of the others rebuilds its model without its rows as soon as it hears of this, directly or through another device."
        if has_exact_unlearning(task):
            return "The others then rebuild their model without its rows, within two hours at the latest."
        if task.protocol == "robust":
            return "What the others' model has learned from its rows fades as they go on training, and some of it may stay."
        return "The others train their model afresh without its rows as soon as they hear of this, and use the old one until then."
    when = f"as soon as {spell_number(task.quorum)} of them have new data, or sooner if you let them compute this device's sums"
    if task.has_submodels:
        when = "as soon as all of them have new data, or sooner if every owner gives up protection against the comparison of totals"
    if task.updates in ("immediate", "per-site"):
        when = "right away, which lets them compute this device's sums"
    return (
        f"The others' next model is made without its rows, {when}. If fewer than {spell_number(task.thresholds.min_peers)} devices "
        "remain, they cannot make one, and its rows stay in their model."
    )


def list_published(task: Task) -> list[str]:
    """Return sentences that list the column names, classes, categories and ranges that a task
    definition reveals to all members.
    """
    names = {c.origin: f"{c.origin} ({c.unit})" if c.unit else c.origin for c in task.columns}
    categories = sorted(
        {text for texts in list_categories(task).values() for text in texts if text}
    )
    sources = task.definitions.columns if task.definitions is not None else ()
    names |= {
        column.name: column.name
        for column in sources
        if column.name not in (*names, task.target.name)
    }
    categories = sorted(
        {*categories, *(level for column in sources for level in column.levels or ())}
    )
    bounds = [
        *((c.name, c.low, c.high) for c in task.columns),
        (task.target.name, task.target.low, task.target.high),
    ]
    listed = {
        "The columns": [*names.values(), *filter(None, [task.target.name])],
        "The definitions": ["; ".join(list_definition_lines(task.definitions))] if sources else [],
        "The classes": list(task.target.classes),
        "The categories": categories,
        "The ranges": [
            f"{name} from {low:g} to {high:g}"
            for name, low, high in bounds
            if low is not None and high is not None
        ],
    }
    return [f"{label}: {', '.join(items)}." for label, items in listed.items() if items]
