"""The kept models in a task's status, and the messages about a pin, a hold and their end."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Final

from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId

from ....status.task_messages import TaskMessage, make_message
from ....status.task_records import KeptVersion, ModelVersions
from ....text.formatting import format_duration, format_score, join_names
from ....text.user_messages import add_hint
from ...persisted_records import KeepResult
from .model_history import KeptModel, ModelHistory, get_stamps

END_NOTICE_S: Final = 7 * 86_400
"""Seconds for which a history reports its end, so that a weekly visitor sees it."""

END_CAUSES: Final = {
    "run": "training began afresh, as it does when rows are withdrawn",
    "revision": "the task was revised",
}


def list_changed_devices(model: KeptModel, statistics: KeepResult | None) -> list[PeerId] | None:
    """Return the devices that have signed other statistics since a model was kept, or None if the
    task has no signed statistics.
    """
    stamps = get_stamps(statistics)
    if not stamps or not model.stamps:
        return None
    changed = [peer for peer, stamp in stamps.items() if model.stamps.get(peer) != stamp]
    return [PeerId(bytes.fromhex(peer)) for peer in changed]


def describe_history(
    history: ModelHistory,
    task: Task,
    statistics: KeepResult | None,
    name: Callable[[PeerId], str],
    now: float,
) -> ModelVersions:
    """Describe a task's kept models. `name` returns a device's display name."""
    index = history.index
    models = [
        KeptVersion(
            version=each.version,
            kept_at=each.kept_at,
            n_devices=each.count.peers,
            n_rows=round(each.count.rows),
            devices=sorted(name(PeerId(bytes.fromhex(peer))) for peer in each.contributors),
            score=index.scores.get(each.version),
        )
        for each in index.models
    ]
    sentences = [f"Version {each} of the model was damaged on disk." for each in history.lost]
    if index.pinned is not None:
        sentences.append(f"Version {index.pinned} of the model is pinned.")
    elif index.held is not None:
        sentences.append(f"The newest model is held back, and version {index.held} is served.")
    changed = None
    best = history.find(index.held)
    if index.hold is not None and best is not None:
        newest = format_score(index.hold.newest_score, task.metric)
        kept = format_score(index.hold.kept_score, task.metric)
        metric = "accuracy" if task.is_classification else "R²"
        sentences.append(
            f"On this device's rows, the newest model's {metric} is {newest}, against {kept} for version {best.version}."
        )
        peers = list_changed_devices(best, statistics)
        changed = None if peers is None else sorted(map(name, peers))
        sentences.append(_describe_changes(changed))
    if index.served is not None and task.is_evaluated:
        sentences.append("The joint score is that of the newest model.")
    ended = None
    if index.end is not None and now < index.end.at + END_NOTICE_S:
        ago = format_duration(now - index.end.at)
        ended = f"Earlier models were deleted {ago} ago, because {END_CAUSES[index.end.cause]}."
        if index.end.version is not None:
            sentences.append(
                f"Version {index.end.version} of the model is no longer served. {ended}"
            )
    return ModelVersions(
        models=models,
        pinned=index.pinned,
        held=None if index.pinned else index.held,
        changed_devices=changed,
        summary=" ".join(sentences) or ended,
        is_notable=bool(sentences),
    )


def _describe_changes(names: list[str] | None) -> str:
    if not names:
        return "This device cannot tell whose rows have changed since."
    return f"The rows of {join_names(names)} have changed since."


def list_history_messages(versions: ModelVersions, task_name: str) -> list[TaskMessage]:
    """Return the warning about a hold, or the notice about a pin or about the end of either."""
    if versions.summary is None or not versions.is_notable:
        return []
    if versions.held is None and versions.pinned is None:
        return [make_message("notice", versions.summary)]
    command = shlex.join(["chinwag", "model", "use", task_name, "--latest"])
    text = add_hint(versions.summary, f"To serve the newest: {command}")
    return [make_message("notice" if versions.held is None else "warning", text)]
