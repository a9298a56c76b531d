"""The `chinwag model token` command, which lets another program ask for one task's predictions."""

from __future__ import annotations

import shlex

import click

from ...client.task_lookup import load_saved_task
from ...terminal.output import get_output
from ..root_command import Command


@click.command(cls=Command, short_help="Get a token with which a program can only predict.")
@click.argument("task")
@click.option("--renew", is_flag=True, help="Replace the token, so that the old one is refused.")
@click.option("--revoke", is_flag=True, help="Delete the token.")
def token(task: str, renew: bool, revoke: bool) -> None:
    """Print a bearer token that allows only POST /api/v1/predict/TASK, and create it if there is
    none. It outlasts restarts and revisions of the task.

    Its answers come from the shared model, unless you have chosen another by name. With enough
    questions, its holder can copy that model.
    """
    from ...core.tasks.revisions import TaskLineage
    from ...home.prediction_tokens import create_token, get_token_path

    out = get_output()
    if renew and revoke:
        raise click.UsageError("Give either --renew or --revoke.")
    task_id, card, saved = load_saved_task(out.home, task)
    path = get_token_path(out.home, [task_id, *TaskLineage(saved).list_former(task_id)][-1])
    existed = path.exists()
    if revoke:
        path.unlink(missing_ok=True)
        result = {"task": card.name, "token": None, "changed": existed}
        out.print_result(result, f"{card.name} has no prediction token now.")
        return
    is_new = renew or not existed
    if is_new:
        create_token(path)
    text = path.read_text().strip()
    out.print_result({"task": card.name, "token": text, "file": str(path), "changed": is_new}, text)
    command = shlex.join(["chinwag", "model", "token", task, "--revoke"])
    out.note(f"Its holder can get predictions of {card.name}, until you run: {command}")
