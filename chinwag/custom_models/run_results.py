"""The dictionaries in which training scripts and `chinwag run` receive their results."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class RoundReport(TypedDict):
    """A completed round, with the metrics averaged over its devices."""

    round: int
    devices: int
    examples: int
    metrics: dict[str, float]


class FlowerResult(TypedDict):
    """The rounds of a Flower app, and this device's evaluation of the final model. Only a whole app
    has a `mode`.
    """

    history: list[RoundReport]
    evaluation: dict[str, float]
    mode: NotRequired[str]
