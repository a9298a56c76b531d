"""Detection of expectations whose bounds include every possible value of their measure.

The table of results prints accuracies in percent, whereas bounds are fractions. A bound that was
copied from the table, such as -2 for "within two points", would hold whatever happens.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from protocol.cards.forecasts import FORECAST_MODEL
from protocol.model_registry import KINDS

from .cells import Cell
from .reporting.results import ERROR_METRICS, SCORE_RANGES
from .settings import Expectation


class Range(NamedTuple):
    """The smallest and largest possible values of a measure, and a sentence about its unit."""

    low: float
    high: float
    unit: str


SHARE: Final = Range(0.0, 1.0, "Shares are fractions: write 0.9 for 90 %.")

OTHER_MEASURES: Final = {
    "agreeing": SHARE,
    "devices": SHARE,
    "rows": SHARE,
    "exchanges": Range(0.0, math.inf, "The unit is exchanges per peer."),
    "kilobytes": Range(0.0, math.inf, "The unit is kilobytes per peer."),
    "seconds_to_target": Range(0.0, math.inf, "The unit is seconds."),
    "kilobytes_to_target": Range(0.0, math.inf, "The unit is kilobytes per peer."),
    "spread": Range(0.0, math.inf, "The spread is a fraction of the mean model's norm."),
}
"""The ranges of the measures that are not scores."""

SCORE_UNITS: Final = {
    "accuracy": "Accuracies are fractions: write 0.9 for 90 %, and 0.02 for two points.",
    "r2": "R² is a fraction: write 0.9 for 90 %.",
    "skill": "Skill is a fraction: write 0.2 for 20 %.",
    "score": "The unit is that of the model's score.",
}


def describe_vacuous_expectations(cells: Sequence[Cell]) -> Iterator[str]:
    """Yield a message for each expectation whose bounds no cell of a scenario can violate."""
    for expectation in cells[0].findings:
        ranges = [
            _find_range(expectation, cell) for cell in cells if cell.is_subject_to(expectation)
        ]
        low = min(each.low for each in ranges)
        high = max(each.high for each in ranges)
        if _is_vacuous(expectation, low, high):
            yield (
                f'[[finding]] "{expectation.says}" has bounds that cannot be violated: '
                f"{expectation.quantity} lies from {low:g} to {high:g}. {ranges[0].unit}"
            )


def _is_vacuous(expectation: Expectation, low: float, high: float) -> bool:
    """Return True if an expectation holds for all values from `low` to `high`, to no purpose."""
    at_least = low if expectation.at_least is None else expectation.at_least
    at_most = high if expectation.at_most is None else expectation.at_most
    names_moment = expectation.at_s is not None or expectation.after_exchanges is not None
    if (at_least, at_most) == (low, high) and (names_moment or expectation.peers != "all"):
        return False  # It asserts that the moment came, or that there were such peers.
    return at_least <= low and high <= at_most


def find_score_range(cell: Cell) -> Range:
    """Return the range of a cell's scores."""
    metric = _predict_metric(cell)
    return Range(*SCORE_RANGES[metric], SCORE_UNITS.get(metric, f"The metric is {metric}."))


def _find_range(expectation: Expectation, cell: Cell) -> Range:
    """Return the range of an expectation's measure, less the score that it subtracts."""
    score = find_score_range(cell)
    measure = OTHER_MEASURES.get(expectation.measure, score)
    if expectation.minus is None:
        return measure
    low = measure.low - score.high
    high = measure.high - score.low
    first: str = expectation.measure
    second: str = expectation.minus
    if cell.metric in ERROR_METRICS:
        first, second = second, first
    if _is_never_above(second, first):
        low = 0.0
    if _is_never_above(first, second):
        high = 0.0
    return Range(low, high, measure.unit)


def _is_never_above(first: str, second: str) -> bool:
    return first == second or (first == "worst" and second in ("mean", "median"))


def _predict_metric(cell: Cell) -> str:
    """Return the metric of a cell's scores, or "score" if nothing is known about their range."""
    if cell.metric is not None:
        return cell.metric
    if cell.model.score is not None:
        return "score"
    if cell.protocol.model == FORECAST_MODEL:
        return "skill"
    metric = KINDS[cell.protocol.model].metric
    return metric if metric in SCORE_RANGES else "score"
