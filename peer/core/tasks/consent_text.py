"""The text that tells a device's owner which data a task discloses, and whether leaving it removes that data from the model.

The CLI, the web page and the signed consent record all show these sentences unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from protocol.secagg.cohort import min_group_size
from protocol.task_revisions import list_categories
from protocol.tasks import Task

from ...learning.local_statistics import layout
from ...learning.models import kind_of
from ...learning.multi_model_tasks.consent_text import edit_submodel_disclosures
from ...learning.secagg.leave_one_site_out import edit_validation_disclosures
from ...learning.trees.privacy_limits import edit_tree_disclosures
from ...privacy.accounting import DELTA
from ..model_state.stored_statistics import uses_stored_statistics

DISCLOSURE_EDITORS: Final[list[Callable[[Task, list[str]], list[str]]]] = [
    # Each function receives a task and the sentences so far, and returns them adapted to one optional feature.
    edit_tree_disclosures,
    edit_submodel_disclosures,
    edit_validation_disclosures,
]

WAIVER_SCOPE: Final = "If this takes a waiver, it also exposes every later change to these rows, in all tasks, and cannot be undone."
"""The consequence of approving in advance in a task that uses the ledger."""

STORED_STATISTICS_DISCLOSURES: Final = (
    "Open mode: every member can see this device's own sums, and by comparing them over time, each change to its rows.",
    "The other participants store and forward these sums, so its rows stay in the model while it is switched off. "
    "Limiting the recipients stops this for the whole task.",
)
"""The sentences that replace the last two of an open task if it stores each device's statistics."""

WHOLE_ROW_WARNING: Final = (
    "This rule counts whole rows. Rewriting one column in many rows does not hide an edit in another column, and two tasks whose ranges or "
    "weights affect only this device's rows differ by those rows alone."
)
"""The limits of the release rule, under both the batched and the per-site policy."""

MAX_NAMES: Final = 6
"""Number of device names in a sentence, beyond which the rest are counted."""


def has_exact_unlearning(task: Task) -> bool:
    """Return True if the task unlearns departed peers exactly, because each model is refitted without a warm start."""
    return task.has_private_sums or not {"weights", "centres"} & set(task.parts)


def disclosure_summary(task: Task) -> dict[str, Any]:
    """Return a JSON summary of what a task discloses, including how many statistics, weights and scores each device sends."""
    manifests = {part: layout(task, part) for part in task.parts}
    numbers = {part: manifest.size("f64") // 8 for part, manifest in manifests.items()}
    has_products = any(t.name == "second" for t in manifests["statistics"].tensors)
    has_categories = any(c.texts is not None for c in task.columns)  # a sum of products of 0 and 1 is a count
    return {
        "sums": numbers["statistics"],
        "bytes": manifests["statistics"].size("f64"),
        "weights": numbers.get("weights", 0),
        "scores": numbers.get("evaluation", 0),
        "texts": ("pair" if has_products else "each") if has_categories else None,
        "shows": kind_of(task).shows(task),
        "is_own_seen": task.privacy == "open",
        "is_exact": has_exact_unlearning(task),
    }


def list_disclosures(task: Task) -> list[str]:
    """Return the sentences that tell an owner which data the device sends and how far it is protected."""
    if task.epsilon is not None:
        return [*_list_noisy_disclosures(task), *_list_group_run_disclosures(task)]
    summary = disclosure_summary(task)
    sentences = _list_secure_disclosures(task, summary) if task.has_private_sums else _list_open_disclosures(summary)
    if uses_stored_statistics(task):
        sentences[-2:] = STORED_STATISTICS_DISCLOSURES
    if task.is_extensible and (task.is_classification or list_categories(task)):
        sentences.append(
            "Participants may add their own classes and frequent categories to the task. All members see these names and who added "
            "them. You are not asked again when that happens."
        )
    for edit in DISCLOSURE_EDITORS:
        sentences = edit(task, sentences)
    return [*sentences, *_list_group_run_disclosures(task)]


def _list_group_run_disclosures(task: Task) -> list[str]:
    if not task.has_group_runs:
        return []
    total = "total" if task.epsilon is None else "total, with the full noise,"
    return [
        f"With more than 32 devices, sums are formed in groups of {min_group_size(task.colluders)} or more, and participants see each "
        f"group's {total} at every training step. If some devices are offline, a group's total may cover as few as {task.quorum}."
    ]


def describe_disclosure(task: Task) -> str:
    """Return the task's disclosures as one paragraph."""
    return " ".join(list_disclosures(task))


def _describe_category_counts(summary: dict[str, Any]) -> str:
    which = "each pair" if summary["texts"] == "pair" else "each"
    return f"; among them how many of its rows have {which} of the task's categories" if summary["texts"] else ""


def _list_open_disclosures(summary: dict[str, Any]) -> list[str]:
    shows, weights = summary["shows"], summary["weights"]
    trained = f", {weights:,} weights trained on them, and as many gradient sums once per epoch" if weights else ""
    scored = f", and {summary['scores']:,} sums of how well the model does on held-out rows" if summary["scores"] else ""
    return [
        f"{summary['sums']:,} {'numbers' if shows else 'sums'} over this device's rows per exchange, never a row itself"
        f"{_describe_category_counts(summary)}{trained}{scored}.",
        *([shows] if shows else []),
        "Open mode: the first partner in an epoch sees this device's own sums; after that they are mixed with others'.",
        "If only two devices take part, the other can always work out yours.",
    ]


def _list_noisy_disclosures(task: Task) -> list[str]:
    return [
        "Sums over its rows, with random noise added and masked, so that others see only noisy totals of all devices.",
        f"The totals and the model are differentially private with epsilon {task.epsilon:g} and delta {DELTA:g}, which limits what "
        "they reveal about any single row. The model is trained once, and the cost is charged to this dataset's privacy budget.",
        "Not hidden: that this device takes part, approximate totals of its rows, and whatever other tasks reveal without noise. "
        f"Protection is weaker for a person with several rows, and can fail if {_spell_number(task.colluders + 1)} others work together.",
    ]


def _list_secure_disclosures(task: Task, summary: dict[str, Any]) -> list[str]:
    scored = f" and {summary['scores']:,} of how well the model does on held-out rows," if summary["scores"] else ""
    sentences = [f"{summary['sums']:,} sums over its rows,{scored} masked, so that others see only the total of all devices."]
    if task.may_have_groups:
        size = min_group_size(task.colluders)
        sentences.append(f"A large network is divided into groups of {size} or more devices. Participants see the total of each group.")
    if summary["weights"]:
        sentences.append("Every training step adds further sums over its rows, which are masked in the same way.")
    rarity = "class or category" if summary["texts"] else "class"
    sentences.append(f"A total does not hide what only this device has, such as the only rows of a {rarity}.")
    colluders = _spell_number(task.colluders + 1)
    sentences.append(f"If {colluders} other participants share what they know, they may be able to work out this device's own sums.")
    if task.thresholds.min_peers <= 3:
        sentences.append("With only three devices, a participant can subtract its own sums and get the total of the other two.")
    if task.updates is None:
        quorum = _spell_number(task.quorum)
        return [*sentences, f"New rows are added, and a departed device's rows are removed, when {quorum} devices have new data."]
    sentences.append(describe_update_policies(None if task.has_submodels else task.quorum)[task.updates])
    if task.updates != "immediate":
        sentences.append(WHOLE_ROW_WARNING)
    sentences.append("All members of the network see whether this device's rows are new or have changed, and which tasks share them.")
    if task.carries_totals:
        sentences.append("While this device is off, its last statistics stay in the model, until you leave or pause.")
    if task.updates == "batched":
        sentences.append("If this device is absent for 30 days, the others may agree to go on without it, which exposes its earlier sums.")
    return [*sentences, "A copy of the contributed rows stays on this device, so that new tasks can start from it. You can delete it."]


def describe_update_policies(quorum: int | None) -> dict[str, str]:
    """Return a user-facing explanation of each model update policy, including its privacy risks.

    `quorum` is the number of devices that need new rows for a batched update, or None if all do.
    """
    count = "all" if quorum is None else _spell_number(quorum)
    return {
        "batched": (
            f"Updates are batched: a join, edit or departure waits until {count} devices have new rows, or until the "
            "owners whom it would expose approve."
        ),
        "per-site": (
            "Updates are per site: members can work out this site's totals, including those of small groups within it, such as a rare "
            "category. They cannot work out a single edit, because a change is shared only when enough rows are new or you "
            "approve it. Taking part ends the protection of batched updates for these rows, for good. An immediate or open task on the "
            "same rows would expose single edits."
        ),
        "immediate": (
            "Updates are immediate: every join, edit and departure takes effect at once. A member who compares two totals can "
            "derive what one device added, changed or withdrew, down to a single row. Taking part gives up protection against this "
            "for these rows in every task."
        ),
    }


def describe_withdrawal(task: Task) -> str:
    """Return the consent text that explains what happens to a device's data after it leaves the task."""
    removal = describe_removal(task)
    effect = "nothing more leaves this device."
    if task.has_private_sums and task.carries_totals:
        effect = "no new data leaves this device. If others are offline, it sends one more masked sum, which subtracts its earlier sums."
    return f"You can stop at any time, and {effect} {removal} Copies of the model that others made stay."


def describe_removal(task: Task) -> str:
    """Return user-facing text on whether and when the federated model unlearns the data of a device that leaves the task."""
    if task.epsilon is not None:
        return "The model is trained only once, so its rows stay in it, protected by the noise."
    if not task.has_private_sums:
        if has_exact_unlearning(task) and uses_stored_statistics(task):
            return "Each of the others rebuilds its model without its rows as soon as it hears of this, directly or through another device."
        if has_exact_unlearning(task):
            return "The others then rebuild their model without its rows, within two hours at the latest."
        return "What the others' model has learned from its rows fades as they go on training, and some of it may stay."
    when = f"as soon as {_spell_number(task.quorum)} of them have new data, or sooner if you let them compute this device's sums"
    if task.has_submodels:
        when = "as soon as all of them have new data, or sooner if every owner gives up protection against the comparison of totals"
    if task.updates in ("immediate", "per-site"):
        when = "right away, which lets them compute this device's sums"
    return (
        f"The others' next model is made without its rows, {when}. If fewer than {_spell_number(task.thresholds.min_peers)} devices "
        "remain, they cannot make one, and its rows stay in their model."
    )


def list_published(task: Task) -> list[str]:
    """Return sentences that list the column names, classes, categories and ranges that a task definition reveals to all members."""
    names = {c.origin: f"{c.origin} ({c.unit})" if c.unit else c.origin for c in task.columns}
    categories = sorted({text for texts in list_categories(task).values() for text in texts if text})
    bounds = [*((c.name, c.low, c.high) for c in task.columns), (task.target.name, task.target.low, task.target.high)]
    listed = {
        "The columns": [*names.values(), *filter(None, [task.target.name])],
        "The classes": list(task.target.classes),
        "The categories": categories,
        "The ranges": [f"{name} from {low:g} to {high:g}" for name, low, high in bounds if low is not None and high is not None],
    }
    return [f"{label}: {', '.join(items)}." for label, items in listed.items() if items]


def join_names(names: Sequence[str]) -> str:
    """Join device names for use in a sentence."""
    if len(names) > MAX_NAMES:
        names = [*names[: MAX_NAMES - 1], f"{len(names) - MAX_NAMES + 1} more"]
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def _spell_number(number: int) -> str:
    return {2: "two", 3: "three", 4: "four", 5: "five"}.get(number, str(number))
