"""The description of a task with clusters, several targets or optional columns."""

from __future__ import annotations

import shlex

from protocol.cards.tasks import Task

from ...text.user_messages import UserMessage, add_hint


def describe_structure(task: Task) -> list[str]:
    """Return sentences that describe a task's clusters, additional targets and optional columns to
    the user.
    """
    sentences = [
        f"It also predicts {target.name}: {', '.join(target.classes) or 'a number'}."
        for target in task.extra_targets or ()
    ]
    if task.cluster_names:
        sentences.append(f"Each owner chooses a cluster: {', '.join(task.cluster_names)}.")
    if task.clusters:
        condition = " if that helps" if task.prunes_clusters else ""
        sentences.append(
            f"Similar devices share a model, in up to {task.clusters} clusters{condition}."
        )
    if task.optional_columns:
        sentences.append("A device may take part without some of the columns.")
    return sentences


def warn_of_lacking_targets(task: Task, fact: str) -> UserMessage:
    """Follow a `fact` about a batched task by what that policy does to devices that lack a target,
    and by the way to avoid it.
    """
    command = f"chinwag task revise {shlex.quote(task.name)} --updates per-site"
    return add_hint(
        f"{fact} If fewer than {task.quorum} devices lack a target, batched updates leave out their rows, or else withhold that target "
        "from everybody. Organisations should choose per-site updates, which use all rows but reveal each site's totals.",
        f"The author changes the policy with: {command}",
    )
