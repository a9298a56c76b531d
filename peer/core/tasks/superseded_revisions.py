"""The deletion of open revisions whose model will not be served again.

Such a revision no longer follows deletions, departures or revocations, so its weights, anchors and
statistics would keep withdrawn rows for good. Its card and its epoch number stay, and so does the
fact that it has shared. Secure revisions stay whole, because the release rule needs their totals.
"""

from __future__ import annotations

from typing import Any

from ..persisted_records import EraseTask
from ..protocol_extension import NodeContext
from .participation import Participation
from .serving_revision import find_serving_revision, list_live_revisions


def list_replaced_revisions(context: NodeContext) -> list[Participation]:
    """Return the open revisions that still hold state, although a later one has taken over."""
    lineage = context.table.lineage
    replaced = []
    for task_id, revision in context.table.supported.items():
        if revision.is_erased or revision.task.has_private_sums:
            continue
        if not lineage.is_superseded(task_id):
            continue
        states = list_live_revisions(context, lineage.find_newest(task_id))
        later = states[: [state.task_id for state in states].index(task_id)]
        if not later:
            continue
        served = find_serving_revision(later)
        weights = context.table.supported[served.task_id].gossip_weights
        is_carried = weights is not None and weights.served.is_frozen
        if (served.has_joint_model or served.is_left_alone) and not is_carried:
            replaced.append(revision)
    return replaced


def erase_revision(revision: Participation) -> list[Any]:
    """Delete the state of a replaced revision, and return the records to persist."""
    records = [
        EraseTask(revision.task_id),
        revision.statistics.make_erasure_record(),
        *revision.remember_sharing(),
    ]
    revision.erase()
    return records
