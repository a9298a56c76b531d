"""The advice in a linear task's status to move on to a neural network."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from ..home.config import Home
from ..home.own_devices import owns_all_devices

ADVICE: Final = "Local trees clearly help here, and a shared neural network could pass this on."


def advise_network(
    home: Home, list_cards: Callable[[], Sequence[Mapping[str, Any]]], task_id: str
) -> dict[str, Any] | None:
    """Return a task's `network_advice`, or None if it cannot be revised.

    As for a new task, the owner of all devices gets a network that is trained by gossip.
    """
    from ..drafting.model_choice import NEURAL_NETWORKS  # It loads the readers of tables.

    card = next((card for card in list_cards() if card["id"] == task_id), None)
    if card is None or card["is_closed"] or card["model"] not in NEURAL_NETWORKS:
        return None
    model = NEURAL_NETWORKS[card["model"]]
    words = ["chinwag", "task", "revise", card["name"], "--model", model, "--auto-tune"]
    privacy = None
    if card["privacy"] == "sums" and owns_all_devices(home):
        privacy = "open"
        words += ["--privacy", privacy]
    return {"text": ADVICE, "next": shlex.join(words), "model": model, "privacy": privacy}
