"""CLI support for tasks that train a user-defined model: display, acceptance and export."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from ...api_client import Control, ControlError, Exit
from ...formatting import format_bytes
from ..output import CommandOutput, plural, sparkline


def format_custom_card(out: CommandOutput, card: Mapping[str, Any]) -> list[str]:
    """Format the author, settings and disclosures of a task that trains a user-defined model as lines of text."""
    return [
        f"task {out.strong(card['name'])} by {card['author_name']}",
        *([f"  {card['about']}"] if card["about"] else []),
        *(f"  {label:9} {text}" for label, text in card["custom"]["terms"].items()),
        "  this device sends:",
        *(f"    {sentence}" for sentence in card["disclosure"]),
        f"  {card['stopping']}",
    ]


def format_custom_status(task: Mapping[str, Any]) -> list[str]:
    """Format the training progress of a user-defined model as lines of text, with a sparkline for each metric."""
    run = task["custom"]
    cluster = f"   cluster {run['cluster']}" if run["cluster"] else ""
    lines = [f"  task {task['name']} (custom)   {task['state']}   round {run['round']:,} of {run['rounds']:,}{cluster}"]
    lines += [f"    {text}" for text in (task["why"], task["notice"]) if text]
    for latest in run["history"][-1:]:
        lines.append(
            f"    {plural(latest['devices'], 'device')}, {plural(latest['examples'], 'example')}, {format_bytes(task['bytes_sent'])} sent"
        )
        for name, value in latest["metrics"].items():
            values = [entry["metrics"][name] for entry in run["history"] if name in entry["metrics"]]
            lines.append(f"    {name:{max(map(len, latest['metrics']))}}  {value:<9.4g} {sparkline(values, 24, None)}")
    return lines


def accept_custom(out: CommandOutput, control: Control, card: Mapping[str, Any], chosen: Mapping[str, Any]) -> None:
    """Show the terms of a task that trains a user-defined model, ask the owner for consent, and join the task."""
    from .display import require_consent

    if chosen["source"] or chosen["test"] or chosen["texts"]:
        raise click.UsageError(f"{card['name']} reads no table. Your training script loads its own data.")
    out.print_info(*format_custom_card(out, card), "")
    require_consent(out, chosen["is_sure"], "Take part in this task?")
    answer = control.post(f"/tasks/{card['id']}/accept", {"cluster": chosen["cluster"]})
    out.print_result(answer, f"This device takes part in {out.strong(card['name'])} while your training script runs.")
    out.next("chinwag watch", "after starting the script")


def export_custom(out: CommandOutput, name: str, target: Path, form: str, *, is_best: bool) -> bool:
    """Write the federated weights of a user-defined model to the safetensors file `target`.

    Return False if `name` is not the name or id of a task with such a model.
    """
    import safetensors.numpy

    from protocol.custom_models.task_definition import open_custom_task

    from ...home.atomic_files import write_atomic
    from ...home.model_checkpoints import read_checkpoint
    from ...home.store import read_saved
    from ...learning.custom_models.weight_updates import Layout

    tasks = {task_id: task for task_id, stored in read_saved(out.home).tasks.items() if (task := open_custom_task(stored.card))}
    matches = [task_id for task_id, task in tasks.items() if task.name == name or (len(name) >= 6 and task_id.hex().startswith(name))]
    if not matches and is_best:
        raise click.UsageError("--best applies only to custom models.")
    if not matches:
        return False
    if form != "safetensors":
        raise ControlError(
            "Chinwag knows only the tensors of a custom model, so it exports safetensors.", "-o FILE.safetensors", Exit.USAGE
        )
    task_id = max(matches, key=lambda match: tasks[match].created)
    checkpoint = read_checkpoint(out.home, task_id, "best" if is_best else "latest")
    if checkpoint is None:
        missing = "best checkpoint, which needs a monitored metric," if is_best else "checkpoint"
        raise ControlError(f"This device has no {missing} of {name} yet.", "chinwag status", Exit.FAILED)
    task, progress = tasks[task_id], checkpoint.progress
    facts = {"task": task.name, "id": task_id.hex(), "round": progress.round, "protocol": task.protocol}
    metadata = {"format": "pt", "chinwag.custom": json.dumps(facts)}
    write_atomic(target, safetensors.numpy.save(Layout(task.tensors).split(checkpoint.state[0]), metadata))
    summary = (
        f"Wrote {plural(len(task.tensors), 'shared tensor')} of {task.name} ({task_id.hex()[:8]}) after round {progress.round} to {target}."
    )
    out.print_result(facts | {"path": str(target)}, summary)
    return True
