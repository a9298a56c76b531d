"""The notice in a task's status that a device's values lie far from the others'. It uses only the
statistics that this device holds.
"""

from __future__ import annotations

from protocol.tensors import decode

from ..learning.stats.unit_mismatch import describe_distant_devices, describe_unit_mismatch
from .model_state.stored_statistics import StoredStatistics
from .overlay.partial_view import View
from .secagg.statistics import SecureStatistics
from .tasks.cell_warnings import has_worsened
from .tasks.participation import Participation
from .tasks.status_fields import TaskStatus


def describe_scales(participation: Participation, status: TaskStatus, view: View) -> TaskStatus:
    """Return the status field `notice` with a warning about units added to it, or {} if there is
    none.
    """
    part = participation.statistics
    # The device with the wrong cell names it. The others would only send their owners searching.
    ignores_spread = has_worsened(participation)
    if isinstance(part, StoredStatistics) and part.uses_cards:
        devices = []
        for peer, content in part.contributions.items():
            devices.append(
                (view.name(peer), decode(part.manifest, content.values or b"", part.encoding))
            )
        warning = describe_distant_devices(
            participation.task, devices, ignores_spread=ignores_spread
        )
    else:
        warning = _compare_with_total(participation, ignores_spread=ignores_spread)
    if warning is None:
        return {}
    return {"notice": "; ".join(filter(None, (status["notice"], warning)))}


def _compare_with_total(participation: Participation, *, ignores_spread: bool) -> str | None:
    task = participation.task
    part = participation.statistics
    if part.own is None or part.result is None or not part.is_counted or task.epsilon is not None:
        return None
    is_secure = isinstance(part, SecureStatistics)
    # This device's statistics can be subtracted only from an average that has converged and
    # includes them.
    if not is_secure and not (part.is_shared and part.result.facts["exchanges"]):
        return None
    warning = describe_unit_mismatch(
        task, part.own, part.result.arrays, ignores_spread=ignores_spread
    )
    if warning is not None and is_secure and task.hides_device_totals:
        warning += " (these rows are already aggregated, so a correction may need an approval that exposes their statistics)"
    return warning
