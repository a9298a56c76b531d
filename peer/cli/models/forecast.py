"""The `chinwag forecast` command."""

from __future__ import annotations

import shlex
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client.models import load_model
from ...client.responses import unwrap_response, view_response
from ...terminal.output import get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..datasets.options import out_option, sheet_option
from ..root_command import FILE_PATH, Command
from .daemon_forecast import fetch_forecast
from .forecast_answer import describe_event, format_answers, format_step_table, format_warnings
from .forecast_display import describe_forecast

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...learning.forecasting.regression import FleetModel
    from ...learning.forecasting.report import ForecastReport

MAX_LISTED_EVENTS: Final = 5

NUMBER_COLUMNS: Final = ("forecast", "low", "high")


@click.command(cls=Command, short_help="Forecast this device's next readings.")
@click.argument("task", required=False)
@click.option(
    "--data",
    "file",
    metavar="FILE",
    help="Log of readings to continue (default: the task's data on this device).",
)
@out_option
@sheet_option
@click.option(
    "--model",
    "exported",
    metavar="FILE",
    type=FILE_PATH,
    help="Use an exported model file instead of a task. This needs --data.",
)
@click.option(
    "--details",
    "has_details",
    is_flag=True,
    help="Also show the method, its errors and the unusual readings.",
)
def forecast(
    task: str | None,
    file: str | None,
    target: str,
    sheet: str | None,
    exported: Path | None,
    has_details: bool,
) -> None:
    """Show the expected total or average of the next readings, beside yesterday's.

    A file or a pipe gets the columns time, forecast, low and high for each step. About 90 % of the
    readings fall between low and high. For a counter, the values are its increase per step. A task
    with several series has a first column, series.

    The forecast is a typical value. For a total, add up the last column, expected. A task of
    version 0.5 has that column after `chinwag model use TASK mixture`.

    The command needs neither a daemon nor a network. It warns if the readings are stale, or the
    latest ones unusual. Create such a task with `chinwag task new NAME --forecast COLUMN`.
    """
    from .input_source import check_output

    out = get_output()
    if sheet is not None and file is None:
        raise click.UsageError("The options that select a table need --data.")
    if exported is not None and (task is not None or file is None):
        raise click.UsageError("--model needs --data, and takes the place of TASK.")

    check_output(out, target, file, exported)

    report = None
    if exported is not None:
        report = _view_report(_forecast_with_file(out.home, exported, str(file), sheet))
    elif file is None:
        report = fetch_forecast(out.home, task)
    if report is None:
        report = _view_report(_forecast_with_task(out.home, task, file, sheet))

    if target == "-" and sys.stdout.isatty() and not out.is_json:
        _show_report(report, has_details=has_details)
    else:
        if file is None and target != "-":
            from ...client.forecast_tasks import load_forecast_task

            file = load_forecast_task(out.home, task).table.source
        _print_report(report, target, file)


def _view_report(report: ForecastReport) -> ForecastReport:
    """Return a report that was computed here in the form in which the daemon's arrives."""
    import msgspec

    view: ForecastReport = view_response(msgspec.to_builtins(report.as_of(time.time())))
    return view


def _build_result(report: ForecastReport) -> dict[str, Any]:
    """Return a report for --json, without the recent readings that only the page draws."""
    fields = unwrap_response(report)
    for each in (fields, *fields.get("series", ())):
        del each["recent"]
    return fields


def _show_report(report: ForecastReport, *, has_details: bool) -> None:
    """Print a report for a reader, beginning with its answer."""
    out = get_output()
    summary = report.summary
    lines = format_answers(summary)
    lines += format_warnings(out, report.task, summary)
    if not summary.series:
        lines[0] = out.strong(lines[0])
        lines += ["", *format_step_table(summary, report.steps)]
    if has_details:
        lines += ["", *_list_details(report)]
    elif report.notes:
        lines += ["", *report.notes]
    out.print_result(_build_result(report), *lines)
    if not has_details:
        command = out.settings.extend_command("--details")
        out.next(command, "or add -o FILE for every value")


def _list_details(report: ForecastReport) -> list[str]:
    """Describe how the log was read, the method with its errors, and the unusual readings."""
    lines = [*report.notes, *describe_forecast(report.summary)]
    for each in report.summary.series or [report.summary]:
        lines += [
            f"{each.column} was unusual: {describe_event(event, each.answer.unit)}"
            for event in each.events[-MAX_LISTED_EVENTS:]
        ]
    return lines


def _print_report(report: ForecastReport, target: str, source: str | None) -> None:
    out = get_output()
    steps = [unwrap_response(step) for step in report.steps]
    if report.series:
        steps = [
            unwrap_response(step) | {"series": each.summary.column}
            for each in report.series
            for step in each.steps
        ]
    if target != "-" or not out.is_json:
        _write_steps(steps, target, source)
    if target == "-":
        out.print_result(_build_result(report))
    else:
        out.print_result(
            _build_result(report) | {"out": str(Path(target).absolute())},
            f"{plural(len(steps), 'step')} forecast into {target}",
        )
    if out.is_json:
        return
    summary = report.summary
    warnings = format_warnings(out, report.task, summary)
    for line in (*format_answers(summary), *warnings, *_list_details(report)):
        out.note(line)
    if steps[0]["low"] is None:
        out.note("low and high are empty until the log is long enough to measure the errors.")


def _write_steps(steps: list[dict[str, Any]], target: str, source: str | None) -> None:
    from ...tabular.io.output_format import OutputFormat, print_table

    labels = [name for name in ("series", "time") if name in steps[0]]
    form = OutputFormat(is_safe=True)  # The names of series can come from a feed.
    numbers = list(NUMBER_COLUMNS)
    if steps[0].get("expected") is not None:
        numbers.append("expected")
    rows = []
    for step in steps:
        cells = [_format_cell(step[name]) for name in numbers]
        rows.append([*(form.text(step[name]) for name in labels), *cells])
    if target == "-":
        print_table((*labels, *numbers), rows, OutputFormat())
    else:
        from .input_stream import write_rows  # It loads NumPy.

        write_rows(
            get_output(), target, (*labels, *numbers), rows, OutputFormat(), origins=[source]
        )


def _format_cell(value: float | None) -> str:
    return "" if value is None else f"{value:.9g}"


def _forecast_with_task(
    home: Path, name: str | None, file: str | None, sheet: str | None
) -> ForecastReport:
    from ...client.forecast_tasks import load_forecast_task
    from ...home.uploads import is_upload
    from ...worker.forecast_reports import build_report, fit_fleet_model, read_live_log

    stored = load_forecast_task(home, name)
    if stored.caveat is not None:
        get_output().note(stored.caveat)
    model = fit_fleet_model(stored.task, stored.statistics)
    if file is not None:
        return _compute(stored.task, model, file, sheet, stored.table.map)
    if not stored.table.source:
        remedy = shlex.join(["chinwag", "forecast", stored.task.name, "--data", "FILE"])
        raise ControlError(
            f"This device has no readings for {stored.task.name}.", remedy, Exit.USAGE
        )
    is_copy = is_upload(home, stored.table.source)
    several = _forecast_several(
        stored.task, model, stored.table.source, stored.table.map, is_copy=is_copy
    )
    if several is not None:
        return several
    readings = read_live_log(stored.task, home, stored.table.source, stored.table.map)
    return build_report(stored.task, readings, model, is_copy=is_copy)


def _forecast_with_file(home: Path, exported: Path, file: str, sheet: str | None) -> ForecastReport:
    from ...learning.models.forecast import ForecastModel

    loaded = load_model(home, None, exported)
    if not isinstance(loaded.model, ForecastModel):
        raise ControlError(
            f"{exported} is not a forecast model.", "chinwag predict FILE --model MODEL", Exit.USAGE
        )
    return _compute(loaded.task, loaded.model.fleet_model, file, sheet, loaded.mapping)


def _compute(
    task: Task, model: FleetModel | None, file: str, sheet: str | None, mapping: dict[str, str]
) -> ForecastReport:
    from ...tabular.series.readings import read_timed_values, resample_for_task
    from ...worker.forecast_reports import build_report
    from ...worker.remembered_headers import restore_header
    from .input_source import open_source

    with open_source(file, sheet) as source:
        several = _forecast_several(task, model, source, mapping)
        if several is not None:
            return several
        timed = read_timed_values(task, restore_header(get_output().home, source), mapping)
    return build_report(task, resample_for_task(timed, task, time.time()), model)


def _forecast_several(
    task: Task,
    model: FleetModel | None,
    source: str,
    mapping: dict[str, str],
    *,
    is_copy: bool = False,
) -> ForecastReport | None:
    """Return the forecasts of all selected series, or None if the task reads a single column."""
    import msgspec

    from ...learning.forecasting.report import ForecastReport
    from ...worker.series_forecasts import forecast_all_series, open_several

    settled = open_several(task, get_output().home, source, mapping)
    if settled is None:
        return None
    encoded, _ = forecast_all_series(task, settled, mapping, model, is_copy=is_copy)
    return msgspec.json.decode(encoded, type=ForecastReport)
