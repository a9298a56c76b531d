"""The wording of a forecast's method and scores in the terminal. `summary` is a `ForecastSummary`
as JSON values.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from protocol.cards.forecasts import DAY_S, format_span

from ...text.errors import ControlError, Exit
from ...text.formatting import plural

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...learning.forecasting.report import ForecastSummary, SeriesSummary


def reject_forecast(task: Task) -> None:
    """Raise ControlError for a forecast task, in a command that applies to independent rows."""
    if task.forecast is not None:
        problem = f"{task.name} forecasts a log of readings, so it neither predicts nor scores single rows."
        raise ControlError(problem, shlex.join(["chinwag", "forecast", task.name]), Exit.USAGE)


def format_errors(summary: ForecastSummary) -> str:
    """Format the mean absolute errors of the mixture, the model and the naive forecasts."""
    if summary.series:
        return _format_relative_error(summary.series)
    return _format_series_errors(summary)


def _format_series_errors(summary: SeriesSummary) -> str:
    errors = summary.errors
    if not errors:
        return "no score yet"
    cycle = "previous week" if summary.step_s == DAY_S else "previous day"
    labels = {
        "mixture": "mixture",
        "model": "model",
        "last_value": "last value",
        "previous_cycle": cycle,
    }
    unit = f" in {summary.unit}" if summary.unit else ""
    return f"mean error{unit}: " + ", ".join(
        f"{label} {errors[method]:,.4g}" for method, label in labels.items() if method in errors
    )


def _format_relative_error(series: list[SeriesSummary]) -> str:
    """Compare the served forecasts with the naive ones. The errors themselves cannot be averaged,
    because their units differ.
    """
    ratios = []
    for each in series:
        errors = each.errors
        naive_error = min(errors.get("last_value", 0.0), errors.get("previous_cycle", 0.0))
        if naive_error and each.method in errors:
            ratios.append(errors[each.method] / naive_error)
    if not ratios:
        return f"{len(series):,} series, no score yet"
    return f"{len(series):,} series, with {sum(ratios) / len(ratios):.2f} times the error of the better naive forecast on average"


def describe_forecast(summary: ForecastSummary) -> list[str]:
    """Return the served method and the scores."""
    if summary.series:
        return [
            f"{each.column}: serves the {each.method.replace('_', ' ')}; {_format_series_errors(each)}"
            for each in summary.series
        ]
    lines = [summary.explanation]
    if summary.errors:
        lines.append(f"{format_errors(summary)} ({describe_scoring(summary)})")
    if summary.is_counter:
        lines.append(
            f"The values are the increase of {summary.column} in the {format_span(summary.step_s)} up to each time."
        )
    elif summary.is_amount:
        lines.append(
            f"The values are the sum of {summary.column} in the {format_span(summary.step_s)} from each time."
        )
    return lines


def describe_scoring(summary: SeriesSummary) -> str:
    """Say on which readings the errors were measured."""
    horizon = format_span(summary.step_s * summary.horizon)
    return f"up to {horizon} ahead, on the latest {plural(summary.scored_steps, 'step')}, which are held out from training"


def offer_mixture(name: str, summary: SeriesSummary) -> list[str]:
    """Return the advice to switch the task `name` to the mixture, unless it serves that already."""
    if summary.method == "mixture":
        return []
    command = shlex.join(["chinwag", "model", "use", name, "mixture"])
    return [
        f"A mixture with simple forecasts is usually more accurate. To switch this device, run: {command}"
    ]
