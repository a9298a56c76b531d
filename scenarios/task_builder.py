"""The task of a scenario, which comes from the builder of `chinwag task new`. The simulator and
real daemons both run it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgspec
import numpy as np

from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import DraftError, TaskOptions
from peer.drafting.task_request import NewTask
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import uses_stored_statistics
from protocol.cards.task_drafts import replace_task
from protocol.cards.task_record import MAX_EXPECTED, PER_SITE
from protocol.cards.task_requirements import ABILITIES
from protocol.cards.tasks import Task
from protocol.stored_statistics import MAX_CONTRIBUTORS, MAX_STATISTICS_BYTES

from .cells import Cell, ScenarioError
from .datasets import concatenate_rows
from .settings import SETTING_NAMES
from .sim.host import START
from .sim.inputs_and_results import World
from .sim.simulator import make_member_identity


def build_card(cell: Cell, schema: Task, world: World) -> Task:
    """Build the task for a cell, whose dataset has the columns, target and model of `schema`.

    Raises
    ------
    ScenarioError
        If the settings conflict, such as a Byzantine attack with secure aggregation.
    """
    protocol = cell.protocol
    datasets = [plan.rows for plan in world.peers if plan.rows is not None]
    _check_settings(cell, schema, len(datasets))
    present = _list_present(world)
    options = replace(
        protocol.to_options(), encoding=protocol.encoding, min_peers=protocol.min_peers
    )
    if protocol.privacy == "sums" or any(column.texts for column in schema.columns):
        # The peers receive encoded rows, so they have no categories to add.
        options = replace(options, propose=False)
    if protocol.privacy == "sums":
        options = replace(
            options, min_peers=max(protocol.min_peers, schema.quorum), expected=present or None
        )
    if protocol.epsilon is not None:
        options = _declare_public_values(options, schema, concatenate_rows(datasets))
    try:
        task = build_task(
            to_request(schema),
            options,
            _describe_network(world, present),
            int(START),
            names=SETTING_NAMES,
        ).task
    except DraftError as error:
        raise ScenarioError(f"[protocol] {error}") from None
    # The builder may reorder the features or drop constant ones, but the rows are already encoded.
    built = {column.name: column for column in task.columns}
    # All rows are known too, so only the columns that have blanks need to allow them.
    columns = tuple(
        replace(built.get(column.name, column), is_gappy=column.is_gappy)
        for column in schema.columns
    )
    task = replace_task(task, columns=columns)
    return _apply_absence_setting(cell, task, world)


def to_request(task: Task) -> NewTask:
    """Return the body of the `POST /tasks` request from which a daemon builds `task`."""
    fields = {
        name: value
        for name, value in msgspec.to_builtins(task).items()
        if name in NewTask.__struct_fields__ and value is not None
    }
    if task.expected is not None:
        fields["expected"] = [peer.hex() for peer in task.expected]
    return msgspec.convert(fields, NewTask)


def list_initial_sleepers(world: World) -> set[int]:
    """Return the peers that are switched off when the run starts."""
    return {
        peer
        for fault in world.faults
        if fault.kind == "stop" and fault.at == 0.0
        for peer in fault.peers
    }


def _check_settings(cell: Cell, schema: Task, n_contributors: int) -> None:
    protocol = cell.protocol
    is_attacked = cell.attack.kind != "none"
    has_submodels = schema.has_submodels or protocol.clusters > 1
    if has_submodels and (
        is_attacked or protocol.rounds != "gossip" or protocol.epsilon is not None
    ):
        raise ScenarioError(
            "Clusters and several targets rule out [attack], epsilon and other rounds than gossip."
        )
    if protocol.privacy == "sums" and is_attacked:
        raise ScenarioError(
            "[attack] applies only to open tasks.", 'set privacy = "open" or remove [attack]'
        )
    if protocol.privacy == "sums" and n_contributors < schema.quorum:
        raise ScenarioError(f"Secure aggregation needs {schema.quorum} peers with data or more.")


def _list_present(world: World) -> tuple[str, ...]:
    """Return the ids of the peers that the first secure aggregate waits for: those with rows that
    are online at the start.
    """
    asleep = list_initial_sleepers(world)
    present = [
        k
        for k, plan in enumerate(world.peers)
        if plan.rows is not None and not plan.joins_at and k not in asleep
    ]
    return tuple(make_member_identity(k).peer.hex() for k in present[:MAX_EXPECTED])


def _describe_network(world: World, present: Sequence[str]) -> NetworkView:
    """Describe the peers as the task's author sees them. All of them run this version."""
    # No default of a task changes beyond this many members.
    count = min(len(world.peers), MAX_CONTRIBUTORS + 1)
    ids = [make_member_identity(k).peer.hex() for k in range(count)]
    author = (present or ids)[0]
    members = tuple(
        Member(peer, peer, capabilities=(*ABILITIES, PER_SITE)) for peer in ids if peer != author
    )
    return NetworkView(author, author, members)


def _apply_absence_setting(cell: Cell, task: Task, world: World) -> Task:
    """Switch stored statistics off where the scenario asks for pairwise averaging alone, and check
    that `kept` is possible.
    """
    absent = cell.protocol.absent
    # The attacks target pairwise exchanges. The control cell of a sweep over attacks must run the
    # same task as the other cells.
    is_control = absent == "auto" and any(axis.startswith("attack.") for axis in cell.axes)
    if absent == "forgotten" or any(plan.liar for plan in world.peers) or is_control:
        task = replace_task(task, stores_statistics=None)
    if absent == "kept" and not uses_stored_statistics(task):
        raise ScenarioError(
            f'[protocol] absent = "kept" needs at most {MAX_CONTRIBUTORS} peers and {MAX_STATISTICS_BYTES // 1024} KiB of statistics, '
            "and rules out [attack], k-means, robust rounds, clusters and several targets."
        )
    return task


def _declare_public_values(options: TaskOptions, schema: Task, rows: Rows) -> TaskOptions:
    """Declare the observed ranges, classes and categories, which stand in for the public ones that
    differential privacy requires.
    """
    numeric = {
        column.name: values
        for column, values in zip(schema.columns, rows.X.T, strict=True)
        if not column.source
    }
    if schema.does == "estimates":
        numeric[schema.target.name] = rows.y
    ranges = {}
    for name, values in numeric.items():
        known = values[~np.isnan(values)].tolist()
        low = min(known, default=0.0)
        high = max(known, default=0.0)
        if high == low:
            high += max(abs(low), 1.0)
        ranges[name] = (low, high)
    categories = {column.origin: column.texts or () for column in schema.columns if column.is_other}
    return replace(options, ranges=ranges, classes=schema.target.classes, categories=categories)
