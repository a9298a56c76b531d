"""The choices that concern only this device when it joins a task: its cluster, its rare columns,
its test rows and the model that it serves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from ...core.tasks.owner_decision import OwnerDecision
from ...terminal.output import CommandOutput
from ...text.errors import ControlError

if TYPE_CHECKING:
    from ...schemas.responses import Task
    from .option_records import JoinOptions

SPLIT_FIELDS: Final = frozenset({"test", "holdout", "split_by", "split_time"})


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
    is_joining = card.decision in (None, OwnerDecision.OFFERED) and not is_dry_run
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
    has_taken_part = card.decision not in (None, OwnerDecision.OFFERED)
    if card.epsilon and has_taken_part and cluster != (card.cluster or ""):
        sentences.append(
            f"Training in another cluster spends epsilon {card.epsilon:g} again from this dataset's privacy budget."
        )
    return sentences


def offer_time_split(out: CommandOutput, card: Task, fields: dict[str, Any]) -> None:
    """Ask whether a log is split by time, as it is by default. Add the answer to the request
    `fields` that accepts a task.
    """
    from ...home.config import DEFAULT_HOLDOUT
    from ...tabular.train_test_split_keys import find_time_split

    if not card.target or card.epsilon:
        return
    config = out.load_config()
    source = fields.get("source") or config.rows.source
    used_sources = [table.source or config.rows.source for table in config.tasks.values()]
    if source is None or source in used_sources or not SPLIT_FIELDS.isdisjoint(fields):
        return
    column = find_time_split(source, card.target)
    if column is None:
        return
    out.print_info(f"The rows form a time series in {column}, so random test rows flatter a model.")
    if click.confirm("Test on the latest rows instead?", default=True, err=True):
        fields["split_time"] = column
    else:
        fields["holdout"] = DEFAULT_HOLDOUT
