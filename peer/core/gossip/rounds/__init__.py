"""Schedulers that decide when a peer averages and with whom. A task definition selects one from the
ROUNDS registry.
"""

from __future__ import annotations

from importlib import import_module
from random import Random

from protocol.cards.tasks import Task
from protocol.training_protocol_registry import ROUNDS

from .base import USUAL_PERIOD_S, Rounds


def create_rounds(task: Task, period_s: float | None, random: Random) -> Rounds:
    """Create the scheduler that picks the times and partners of a task's pairwise averaging.

    `period_s` is the interval between averaging steps in seconds, or None to adapt it to their
    duration.
    """
    module, _, name = ROUNDS[task.protocol].partition(":")
    rounds: Rounds = getattr(import_module(f"{__name__}.{module}"), name)(period_s, random)
    return rounds


__all__ = ["USUAL_PERIOD_S", "Rounds", "create_rounds"]
