"""The line of JSON with which the daemon answers a training script or a replicated app."""

from __future__ import annotations

from msgspec import Struct


class Instruction(Struct, frozen=True):
    """An instruction from the daemon to a training script. After an upload, it may have no action.

    Attributes
    ----------
    action
        "train", "seed", "wait" or "stop" for a training script, and "read", "submit", "wait",
        "conflict" or "stop" for an app. "attach" asks either one to register again.
    state, why, next
        The task's state, its explanation and a suggested command.
    base
        The digest of the weights or of the step on which the script's next input must build.
    has_weights, is_buffered
        Whether weights accompany the line, and whether they are in the shared memory.
    version
        The name of those weights, which the script quotes so that they are not sent again.
    warning
        The participants whose updates the final model lacks, and the remedy.
    round
        The number of completed rounds.
    devices, examples, metrics
        The summary of the last completed round.
    candidate, best
        The names of these weights, if their round can become the best, and of the best weights.
    """

    action: str = ""
    state: str = ""
    why: str | None = None
    next: str | None = None
    base: str | None = None
    has_weights: bool = False
    is_buffered: bool = False
    version: str = ""
    notice: str | None = None
    warning: str | None = None
    round: int = 0
    devices: int = 0
    examples: int = 0
    metrics: dict[str, float] = {}
    candidate: str | None = None
    best: str | None = None
