"""The parts of a task's status that come from secure training: its progress, and a warning about units."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...learning.stats.unit_mismatch import describe_unit_mismatch
from ...status.waits import Progress, Wait, WaitCause
from ..tasks.participation import Participation
from .statistics import SecureStatistics
from .training_run import TaskRun


def find_training_wait(participation: Participation, run: TaskRun | None) -> Wait | None:
    """Return the progress of a task's secure training, or None if none is under way."""
    part = participation.statistics
    if run is None or not run.has_total or not isinstance(part, SecureStatistics) or not part.is_aggregating:
        return None
    progress = Progress(run.progress["sums"])
    if "round" in run.progress:
        progress = Progress(run.progress["round"], run.progress["rounds"])
    return Wait(WaitCause.TRAINING, progress=progress, n_devices=run.remaining_devices)


def describe_training(participation: Participation, status: Mapping[str, Any]) -> dict[str, Any]:
    """Return status fields with any warning that local units differ from other devices' units."""
    task = participation.task
    part = participation.statistics
    if not isinstance(part, SecureStatistics):
        return {}
    if part.own is not None and part.result is not None and part.is_counted and task.epsilon is None:
        mismatch = describe_unit_mismatch(task, part.own, part.result.arrays)
        if mismatch and task.hides_device_totals:
            mismatch += " (these rows are already aggregated, so a correction may need an approval that exposes their statistics)"
        return {"notice": "; ".join(filter(None, (status["notice"], mismatch))) or None}
    return {}
