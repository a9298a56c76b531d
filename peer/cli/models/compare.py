"""The `chinwag compare` command, which tabulates the test scores of each task's local, federated
and personalized models.
"""

from __future__ import annotations

from pathlib import Path
from shlex import quote
from typing import Any, Final

import click

from ...client.responses import view_response
from ...core.tasks.owner_decision import OwnerDecision
from ...reports.metric_display import (
    METRIC_NAMES,
    describe_untested_classes,
    format_estimate,
    format_number,
    list_advice,
)
from ...schemas.task_headline import Headline, is_training, summarize_report
from ...terminal.output import CommandOutput, align_columns, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..root_command import Command

NO_MODEL: Final = (
    "There is no predictive model to compare among the accepted tasks. For a task that was left or "
    "has an unaccepted revision, give its name."
)

LEGEND: Final = (
    "* marks the served model, and brackets hold 95 % intervals. The baseline always predicts the mean or the most frequent class. "
    "Alone is the local model, with its own trees if auto is served."
)


@click.command(cls=Command, short_help="Compare local, shared and personalized models.")
@click.argument("names", metavar="[TASK]...", nargs=-1)
@click.option("--data", "source", metavar="FILE", help="Show only the tasks that use this file.")
@click.option(
    "--metric",
    type=click.Choice([*METRIC_NAMES, "all"]),
    help="Metric to show (default: AUC, accuracy or R²).",
)
def compare(names: tuple[str, ...], source: str | None, metric: str | None) -> None:
    """Show the baseline, local, shared, personalized and auto scores of all accepted tasks, with
    one table per dataset.

    Tasks in one table have the same test rows. A model is called better or worse than alone
    only if a paired test supports it, or if one RMSE is over three times the other. Nothing is
    sent, and the daemon need not run.
    """
    from ...learning.errors import DataError
    from ...tabular.train_test_split_keys import format_split_advice

    out, reports, skipped = get_output(), [], {}
    for reference, name in (
        {name: name for name in names} or _list_predictive_tasks(out.home)
    ).items():
        try:
            reports += _build_reports(out.home, reference, source)
        except (ControlError, DataError) as error:
            if names:
                raise
            skipped[name] = error.sentence
    if not reports:
        raise ControlError(
            " ".join([NO_MODEL, *skipped.values()]),
            "chinwag status",
            Exit.FAILED,
        )
    splits = dict.fromkeys(report["split"] for report in reports)
    lines = [
        line
        for split in splits
        for line in _format_table(out, split, [r for r in reports if r["split"] == split], metric)
    ]
    advice = [line for report in reports for line in _advise(report)]
    advice += [
        f"{report['name']} has {untested}, so its scores cover only the other classes. "
        "To test every class on another file, run: chinwag evaluate FILE"
        for report in reports
        if (untested := describe_untested_classes(report))
    ]
    advice += [
        line
        for report in reports
        for line in format_split_advice(report["name"], report["suggested_split"])
    ]
    out.print_result(
        {"tasks": reports, "skipped": skipped},
        *(_format_summary(out, report) for report in reports),
        "",
        *lines,
        LEGEND,
        *advice,
        *(f"{name}: {why}" for name, why in skipped.items()),
    )


def _summarize(report: dict[str, Any]) -> Headline:
    """Return the comparison with which `chinwag status` leads, if the test rows allow one."""
    if round(report["peers"] or 2) == 1:
        return Headline("", "no other device yet")
    if report["untested_classes"]:
        return Headline("", "a class is untested")
    return summarize_report(view_response(report), is_training=report["is_training"])


def _format_summary(out: CommandOutput, report: dict[str, Any]) -> str:
    headline = _summarize(report)
    subject = f"{report['name']} ({report['target']})"
    return f"{subject}   {out.strong(headline.outcome)}   {headline.own_score}".rstrip()


def _advise(report: dict[str, Any]) -> list[str]:
    name = report["name"]
    if report["is_training"]:
        return [f"{name} is still training. Compare again after: chinwag task wait {quote(name)}"]
    if step := _summarize(report).format_advice(name):
        return [f"{name}: {step}", *list_advice(name, report | {"better": None}, report["serving"])]
    return list_advice(name, report, report["serving"])


def _list_predictive_tasks(home: Path) -> dict[str, str]:
    """Return the names of the accepted supervised tasks, keyed by id.

    If members have added classes or categories to a task, only its most complete revision is
    listed.
    """
    from ...client.task_lookup import decode_built_in_tasks
    from ...home.config import Home, load_config
    from ...home.store import read_saved

    load_config(Home(home))
    saved = read_saved(home)
    tasks = {}
    for key, task in decode_built_in_tasks(saved).items():
        if saved.tasks[key].decision == OwnerDecision.ACCEPTED and task.has_target:
            tasks[key] = task
    latest = {
        task.amends or key: key
        for key, task in sorted(tasks.items(), key=lambda item: len(item[1].encode()))
    }
    return {
        key.hex(): tasks[key].name
        for key in sorted(latest.values(), key=lambda key: tasks[key].name)
    }


def _build_reports(home: Path, reference: str, source: str | None) -> list[dict[str, Any]]:
    """Evaluate a task's models on the local test rows, and return one report for each target that
    has such rows.

    Return an empty list if the file filter `source` is given and the task reads a different file.
    """
    from ...client.models import fetch_task_status, load_stored_model, open_model_servers
    from ...client.sources import resolve_source
    from ...worker.serving import require_test_rows

    stored = load_stored_model(home, reference, use=None)
    table, task = stored.table, stored.task
    if source is not None and resolve_source(source) not in (
        table.source,
        str(table.source).rpartition("#")[0],
    ):
        return []
    servers, reports = open_model_servers(home, stored, table.serving), []
    status = fetch_task_status(home, stored)
    rules = [
        f"{text} {column}"
        for text, column in (("grouped by", table.split_by), ("latest by", table.split_time))
        if column
    ]
    if table.test:
        rules = [f"from {table.test}"]
    else:
        rules = rules or ([] if table.split == "dataset" else [f"drawn for {task.name}"])
    for model, server, serving in [each for each in servers if each[1].split.test] or servers:
        report = require_test_rows(server, task.name).report(model, serving, with_auto=True)
        target = model.task.target.name
        count = plural(report["test_rows"], "test row") + (
            f" labelled for {target}" if task.extra_targets else ""
        )
        about = {
            "id": stored.task_id.hex(),
            "name": task.name,
            "model": model.task.model,
            "target": target,
            "source": table.source,
            "is_training": status is not None and is_training(status),
        }
        split = ", ".join([f"{table.source}: {count}", *rules])
        reports.append(
            {
                **about,
                "split": split,
                "peers": model.about.get("peers"),
                "serving": serving,
                **report,
            }
        )
    return reports


def _format_table(
    out: CommandOutput, title: str, reports: list[dict[str, Any]], wanted: str | None
) -> list[str]:
    rows = [["task", "model", "metric", "baseline", "local", "shared", "personalized", "auto"]]
    for report in reports:
        scores = report["scores"]
        metrics = [name for name in scores["shared"] if wanted in (name, "all")] or [
            report["metric"]
        ]
        for metric in metrics:
            cells = [
                format_estimate(scores[name][metric]) + "*" * (name == report["served"])
                for name in rows[0][4:8]
            ]
            labels = [report["name"], report["model"]] if metric == metrics[0] else ["", ""]
            baseline = format_number(scores["baseline"][metric]["value"])
            rows.append([*labels, METRIC_NAMES[metric], baseline, *cells])
    if out.is_too_wide(align_columns(rows)):
        rows = _stack_cells(rows[0], rows[1:])
    return [out.strong(title), *align_columns(rows), ""]


def _stack_cells(header: list[str], rows: list[list[str]]) -> list[list[str]]:
    """Give each filled cell a row of its own, beside the title of its column."""
    return [[title, cell] for row in rows for title, cell in zip(header, row, strict=True) if cell]
