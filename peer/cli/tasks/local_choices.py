"""The choices that concern only this device when it joins a task: its cluster, its rare columns and
the model that it serves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ...terminal.output import CommandOutput
from .time_split import offer_time_split

if TYPE_CHECKING:
    from ...web.responses import Task
    from .option_records import JoinOptions


def add_local_choices(
    out: CommandOutput,
    card: Task,
    fields: dict[str, Any],
    chosen: JoinOptions,
    *,
    is_dry_run: bool = False,
) -> None:
    """Add the command's local options to `fields`, the body of the request that accepts a task, and
    explain their effects.
    """
    is_prompted = out.is_terminal and not chosen.is_sure
    if is_prompted and card.target and card.decision != "accepted" and "use" not in fields:
        fields["use"] = "best"
        out.print_info(
            "This device will predict with the best of the shared, personalized and local models (change this with --use)."
        )
    is_joining = card.decision in (None, "offered") and not is_dry_run
    # A validated task trains on all rows, unless the owner chooses a split.
    if is_prompted and is_joining and not _is_validated(out, card, chosen):
        offer_time_split(out, card, fields)
    if chosen.cluster is not None:
        fields["cluster"] = chosen.cluster
        out.print_info(*describe_cluster_choice(card, chosen.cluster))
    if chosen.share_rare_columns is not None:
        fields["share_rare_columns"] = chosen.share_rare_columns


def _is_validated(out: CommandOutput, card: Task, chosen: JoinOptions) -> bool:
    """Return True if a task is validated by site, which its description does not say."""
    from ...client.task_lookup import load_saved_task
    from ...local_api.api_client import ControlError
    from .option_records import NewOptions

    if isinstance(chosen, NewOptions):
        return chosen.is_validated
    try:
        _, task, _ = load_saved_task(out.home, card.id)
    except ControlError:
        return False  # The daemon has not stored the task yet.
    return bool(task.is_validated)


def describe_cluster_choice(card: Task, cluster: str) -> list[str]:
    """Return sentences on the consequences of declaring `cluster` for a task. An empty name removes
    the declaration.
    """
    sentences = []
    if cluster:
        sentences.append(
            f"This device will train only with cluster {cluster}. Every member sees that name, and any member may join it."
        )
    has_taken_part = card.decision not in (None, "offered")
    if card.epsilon and has_taken_part and cluster != (card.cluster or ""):
        sentences.append(
            f"Training in another cluster spends epsilon {card.epsilon:g} again from this dataset's privacy budget."
        )
    return sentences
