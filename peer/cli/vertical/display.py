"""Terminal output for vertical federated learning: the task summary that an owner reads before consenting, and the training status."""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote
from typing import Any

from ...formatting import format_bytes
from ..output import CommandOutput, format_duration, plural


def format_offer(offer: Mapping[str, Any], to: str, *, is_dry_run: bool = False) -> list[str]:
    """Format the columns that this device offers to the device `to`, and the disclosure, as lines of text."""
    action = "Would offer" if is_dry_run else "Offered"
    summary = f"{action} {plural(len(offer['columns']), 'column')} to {to}: {', '.join(offer['columns'])}."
    return [summary, offer["disclosure"], f"The table has {plural(offer['rows'], 'identifier')}.", *offer["notes"]]


def format_vertical_card(out: CommandOutput, task: Mapping[str, Any], *, reuses_identifiers: bool = False) -> list[str]:
    """Format a vertical federated learning task's purpose, columns, estimated time and traffic, and disclosures as lines of text."""
    rule = f"in buckets of {task['bucket_s'] / 60:g} min" if task["bucket_s"] else f"compared as {task['id_kind']}"
    return [
        f"vertical task {out.strong(task['name'])} by {task['parties'][0]['name']}",
        *([f"  {task['about']}"] if task["about"] else []),
        f"  model     {task['model']}{' with splines' if task['splines'] else ''}{' for ' if task['target'] else ''}{task['target']}",
        f"  table     {task['source']}, joined on {task['join_on']} ({rule})",
        *(f"  columns   {party['name']}: {', '.join(party['columns']) or 'only the target'}" for party in task["parties"]),
        f"  cost      about {format_duration(task['estimated_s'])} on laptops, and {format_bytes(task['estimated_bytes'])} of traffic",
        *(f"  {sentence}" for sentence in (*task.get("notes", ()), *task["disclosures"])),
        f"  {out.bad('warning')}: {task['warning']}",
        *([f"  {task['reuse_warning']}"] if reuses_identifiers else []),
    ]


def format_vertical_grant(out: CommandOutput, task: Mapping[str, Any]) -> list[str]:
    """Return display lines that describe a vertical federated learning task and which prediction requests this device will answer."""
    return format_vertical_card(out, task) + ([] if task["is_lead"] else [f"  scores    allowed: {task['predictions']}"])


def format_vertical_status(out: CommandOutput, status: Mapping[str, Any]) -> list[str]:
    """Return status lines that list the vertical federated learning tasks and any unused feature columns offered by other devices."""
    vertical = status.get("vertical", {"tasks": [], "offers": []})
    tasks = [task for task in vertical["tasks"] if task["state"] != "left" or task["report"].get("batches")]
    lines = [line for task in tasks for line in format_vertical_task(out, task)]
    for offer in vertical["offers"]:
        if not any({"name": offer["name"], "columns": offer["columns"]} in task["parties"] for task in tasks):
            lines.append(f"{offer['name']} offers these columns: {', '.join(offer['columns'])}")
            lines.append(_format_next(out, f"chinwag task new NAME --join-on COLUMN --with {quote(offer['name'])} --target COLUMN"))
    return lines


def format_vertical_task(out: CommandOutput, task: Mapping[str, Any]) -> list[str]:
    """Format a vertical federated learning task's training progress or test scores as lines of text."""
    report, names = task["report"], [party["name"] for party in task["parties"]]
    role = f"with {', '.join(names[1:])}" if task["is_lead"] else f"led by {names[0]}"
    state = task["state"] + (f", {100 * task['progress']:.0f} %: {task['stage']}" if task["stage"] else "")
    lines = [f"{out.strong(task['name'])}  vertical {task['model']} {role} ({task['id'][:8]}): {state}"]
    if report.get("batches"):
        batches = plural(report["batches"], "batch", "batches")
        lines.append(f"  matched   {plural(report['matched_rows'], 'row')} in {batches}, of which {report['train_rows']:,} for training")
    if report.get("alone") is not None:
        metric, joint = {"auc": "AUC", "r2": "R²"}.get(report["metric"], report["metric"]), out.strong(f"{report['joint']:.3f}")
        lines.append(f"  {metric:9} {report['alone']:.3f} alone, {joint} joint, on {report['test_rows']:,} held-out rows")
    elif report.get("joint") is not None:
        lines.append(f"  explains  {100 * report['joint']:.1f} % of the variance of the scaled features")
    if report.get("dropped"):
        lines.append(f"  dropped   as too rare to stay hidden (add rows or merge categories): {'; '.join(report['dropped'])}")
    if report.get("replaced_rows"):
        lines.append(f"  replaced  {plural(report['replaced_rows'], 'row')} that stood out from all others")
    if not task["is_lead"] and task["state"] not in ("offered", "left"):
        lines.append(f"  scores    allowed: {task['predictions']}; {plural(report.get('answered_rows', 0), 'row')} answered on request")
    lines += [f"  {text}" for text in (report.get("note"), task["why"]) if text]
    if "request" in report:
        lines += [f"  {describe_request(task)}", _format_next(out, f"chinwag task answer {quote(task['name'])}")]
    return lines + ([_format_next(out, task["next"])] if task["next"] else [])


def describe_request(task: Mapping[str, Any]) -> str:
    """Describe a pending prediction request in a vertical task: which device asks, for how many rows, and some of their identifiers."""
    request = task["report"]["request"]
    examples = ", ".join(request["examples"]) + (", …" if request["rows"] > len(request["examples"]) else "")
    return f"{task['parties'][0]['name']} asks for the scores of {plural(request['rows'], 'row')}: {examples}"


def _format_next(out: CommandOutput, command: str) -> str:
    return f"  next: {out.settings.add_home_option(command) if command.startswith('chinwag ') else command}"
