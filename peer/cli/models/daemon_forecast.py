"""Retrieval of the forecast that a running daemon has already computed.

This module imports neither NumPy nor the local store. Importing them would take several times as
long as the request.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from ...client import routes
from ...client.responses import has_field
from ...client.task_lookup import describe_local_model, match_entries
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError
from .forecast_answer import MAX_STATUS_SERIES, format_answers

if TYPE_CHECKING:
    from ...learning.forecasting.report import ForecastReport, ForecastSummary
    from ...schemas.responses import TaskStatus

TIMEOUT_S: Final = 3.0
"""Seconds after which the command computes the forecast itself, because the daemon's trainer may be
busy with another task.
"""


def fetch_forecast(home: Path, name: str | None) -> ForecastReport | None:
    """Return the daemon's forecast, or None if the command must compute one.

    That is also the case if the name is wrong or the log is unusable, so that errors are worded in
    one place.
    """
    try:
        control = Control.of(home)
        status = _find_status(control, name)
        if status is None:
            return None
        is_joint = round(status.peers or 0) > 1
        if not is_joint and _is_revised(control, status.id):
            return None  # The store may still hold the joint model of an earlier revision.
        report = routes.FORECAST.call(control, status.id, timeout_s=TIMEOUT_S)
    except ControlError:
        return None
    if status.peers and not is_joint:
        get_output().note(describe_local_model(status.name))
    return report


def fetch_summary(control: Control, task_id: str) -> ForecastSummary | None:
    """Return the summary of a task's forecast, or None if the daemon cannot compute one yet."""
    try:
        report = routes.FORECAST.call(control, task_id, timeout_s=READ_TIMEOUT_S)
    except ControlError:
        return None
    return report.summary


def print_first_answer(out: CommandOutput, control: Control, task_id: str) -> None:
    """Print the answer of a forecast whose settings are new, so that a wrong one shows at once."""
    if out.is_json or out.settings.is_quiet:
        return
    summary = fetch_summary(control, task_id)
    if summary is not None:
        first, *others = format_answers(summary, MAX_STATUS_SERIES)
        out.print_info("", first if summary.series else out.strong(first), *others)


def _find_status(control: Control, name: str | None) -> TaskStatus | None:
    """Return the status of the named task, or of the only forecast task, provided that the daemon
    has a forecast for it.
    """
    statuses = routes.STATUS.call(control, timeout_s=TIMEOUT_S).tasks
    matches = [status for status in statuses if has_field(status, "forecast")]
    if name is not None:
        matches = match_entries(statuses, name)
    if len(matches) != 1:
        return None
    [status] = matches
    if not status.forecast:
        return None
    return status


def _is_revised(control: Control, task_id: str) -> bool:
    cards = routes.TASKS.call(control, timeout_s=TIMEOUT_S).tasks
    return any(card.id == task_id and card.former_ids for card in cards)
