"""The `chinwag model token` command, which lets another program ask for one task's predictions."""

from __future__ import annotations

import shlex

import click

from ...client.task_lookup import decode_built_in_tasks, load_saved_task
from ...terminal.output import CommandOutput, format_time, get_output
from ..root_command import Command


@click.command(cls=Command, short_help="Get a token with which a program can only predict.")
@click.argument("task", required=False)
@click.option("--renew", is_flag=True, help="Replace every token of this name by a new one.")
@click.option("--revoke", is_flag=True, help="Delete every token of this name.")
@click.option("--list", "is_listing", is_flag=True, help="List the tasks that have a token.")
def token(task: str | None, renew: bool, revoke: bool, is_listing: bool) -> None:
    """Print a bearer token that allows only POST /api/v1/predict/TASK, and create it if there is
    none. It outlasts restarts and revisions of the task.

    Its answers come from the shared model, unless you have chosen another by name. With enough
    questions, its holder can copy that model. `chinwag sent` counts its answers, `chinwag pause`
    suspends it, and `chinwag leave --erase` ends it.
    """
    from ...core.tasks.revisions import TaskLineage
    from ...home.prediction_tokens import create_token, delete_tokens, get_token_path

    out = get_output()
    if renew + revoke + is_listing > 1 or is_listing == (task is not None):
        raise click.UsageError(
            "Give either --list, or TASK with at most one of --renew and --revoke."
        )
    if task is None:
        _list_tokens(out)
        return
    names = _load_task_names(out)
    name = task if task in names.values() else load_saved_task(out.home, task)[1].name
    namesakes = [task_id for task_id in names if names[task_id] == name]
    if revoke:
        result = {"task": name, "token": None, "changed": delete_tokens(out.home, namesakes)}
        out.print_result(result, f"{name} has no prediction token now.")
        return
    task_id, _, saved = load_saved_task(out.home, task)
    path = get_token_path(out.home, [task_id, *TaskLineage(saved).list_former(task_id)][-1])
    if renew:
        delete_tokens(out.home, namesakes)
    is_new = not path.exists()
    if is_new:
        create_token(path)
    text = path.read_text().strip()
    out.print_result({"task": name, "token": text, "file": str(path), "changed": is_new}, text)
    command = shlex.join(["chinwag", "model", "token", task, "--revoke"])
    out.note(f"Its holder can get predictions of {name}, until you run: {command}")


def _load_task_names(out: CommandOutput) -> dict[str, str]:
    """Return the name of each stored task and revision, by its hexadecimal id."""
    from ...home.store import read_saved

    out.load_config()
    tasks = decode_built_in_tasks(read_saved(out.home))
    return {task_id.hex(): card.name for task_id, card in tasks.items()}


def _list_tokens(out: CommandOutput) -> None:
    from ...home.prediction_tokens import list_token_paths

    names = _load_task_names(out)
    tokens = []
    rows = [["task", "id", "created"]]
    for path in list_token_paths(out.home):
        if path.name in names:  # The token of a forgotten task admits nobody.
            created = path.stat().st_mtime
            tokens.append({"task": names[path.name], "id": path.name, "created": created})
            rows.append([names[path.name], path.name[:8], format_time(created)])
    lines = out.table(rows) if tokens else ["No task has a prediction token."]
    out.print_result({"tokens": tokens}, *lines)
    if tokens:
        out.next("chinwag model token TASK --revoke", "to end those of one name")
