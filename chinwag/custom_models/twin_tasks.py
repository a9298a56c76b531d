"""Tasks that the scripts of several devices have created at the same moment.

Each script would wait for the others in its own task. All move to the twin with the lowest id that
their owner has accepted, so they agree without a message.
"""

from __future__ import annotations

from pathlib import Path

from peer.core.tasks.owner_decision import OwnerDecision
from peer.home.store import read_saved
from peer.local_api.api_client import Control
from protocol.custom_models.task_builder import list_settings
from protocol.custom_models.task_definition import CustomTask, open_custom_task


def list_twins(home: Path, task: CustomTask) -> list[str]:
    """Return the sorted ids of the open, accepted tasks with the name and settings of `task`."""
    cards = Control.of(home).get("/tasks")["tasks"]
    namesakes = [card for card in cards if card["name"] == task.name]
    ids = [
        card["id"]
        for card in namesakes
        if card["decision"] == OwnerDecision.ACCEPTED and not card["is_closed"]
    ]
    if len(namesakes) < 2:
        return ids
    stored = read_saved(home).tasks
    definitions = {key.hex(): open_custom_task(each.card) for key, each in stored.items()}
    return sorted(each for each in ids if _is_twin(task, definitions.get(each)))


def _is_twin(task: CustomTask, other: CustomTask | None) -> bool:
    if other is None or other.tensors != task.tensors or other.app != task.app:
        return False
    return list_settings(other) == list_settings(task)
