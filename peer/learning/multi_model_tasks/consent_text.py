"""The additional consent text of a task with clusters, several targets or optional columns."""

from __future__ import annotations

from protocol.model_registry import KINDS
from protocol.tasks import Task


def edit_submodel_disclosures(task: Task, sentences: list[str]) -> list[str]:
    """Return the privacy notice shown before joining a task, extended with the risks of aggregating over subsets of the devices.

    The notice is unchanged for a task that trains one model on all devices.
    """
    if not task.has_submodels:
        return sentences
    names = ", ".join(target.name for target in (task.target, *(task.extra_targets or ())))
    targets = [f"The targets are {names}."] if task.extra_targets else []
    if not task.has_private_sums:
        return [*sentences, *targets, *_list_open_risks(task)]
    options = {"cluster": task.clusters, "target": task.extra_targets, "column": task.optional_columns}
    subsets = " and ".join(name for name, value in options.items() if value)
    totals = f"Masked sums over its rows. Others see how many devices share each {subsets} and, if {task.quorum} or more do, their totals."
    return [totals, *targets, *_list_secure_risks(task), *sentences[1:]]


def _list_open_risks(task: Task) -> list[str]:
    risks = {
        "The sums show this device's cluster, and how its averages and errors differ from the others'.": task.clusters,
        "They include weights trained on its rows.": KINDS[task.model].is_trained,
        "All members see the sums of a target or column that only this device has.": task.extra_targets or task.optional_columns,
    }
    return [sentence for sentence, applies in risks.items() if applies]


def _list_secure_risks(task: Task) -> list[str]:
    risks = []
    if task.clusters:
        risks.append("They also see, without names, roughly how each device's averages and errors differ from the rest.")
    if task.updates == "batched":
        risks.append("A total is left out if it would single out fewer devices.")
        if task.extra_targets or task.optional_columns:
            risks.append("Rows that lack a label or value are not protected as a group: comparing tasks or updates can reveal their sums.")
        return risks
    if task.clusters:
        risks.append("If this device changes cluster between two updates, they can derive its sums.")
    if task.extra_targets:
        risks.append("By comparing targets, tasks or updates, they may derive its sums over rows with or without a label, even one row.")
    if task.optional_columns:
        risks.append("If no other device has the same set of columns, they may derive some of this device's own sums.")
    return risks


def describe_structure(task: Task) -> list[str]:
    """Return sentences that describe a task's clusters, additional targets and optional columns to the user."""
    sentences = [f"It also predicts {target.name}: {', '.join(target.classes) or 'a number'}." for target in task.extra_targets or ()]
    if task.cluster_names:
        sentences.append(f"Each owner chooses a cluster: {', '.join(task.cluster_names)}.")
    if task.clusters:
        condition = " if that helps" if task.prunes_clusters else ""
        sentences.append(f"Similar devices share a model, in up to {task.clusters} clusters{condition}.")
    if task.optional_columns:
        sentences.append("A device may take part without some of the columns.")
    return sentences
