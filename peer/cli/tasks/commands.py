"""The `chinwag task` commands. One member creates a learning task, all members see it, and each owner decides whether to accept it."""

from __future__ import annotations

import shlex
from typing import Final

import click

from ..output import align_columns, get_output
from ..root_command import Command, Group
from ..vertical.commands import answer, extend, vertical_show
from ..vertical.display import format_vertical_status
from .accept import accept
from .decline import decline
from .display import find_task, format_task_card
from .lifecycle import close, delete_copy, revise, start
from .new import new

DECLINED: Final = {"later": "not now", "forever": "author blocked"}
"""Labels for declined tasks in `chinwag task list`."""


@click.group(cls=Group)
def task() -> None:
    """Create, accept and manage learning tasks."""


for _command in (new, accept, decline, start, revise, close, delete_copy, extend, answer):
    task.add_command(_command)


@task.command("list", cls=Command)
def list_tasks() -> None:
    """List the network's tasks and their local state."""
    from ...api_client import Control

    out = get_output()
    control = Control.of(out.home)
    response = control.get("/tasks")
    status = control.get("/status")
    states = {t["id"]: t for t in status["tasks"]}
    rows = [["task", "id", "learns", "model", "by", "here"]]
    for card in response["tasks"]:
        state = states.get(card["id"], {}).get("state", card["decision"])
        request_state = DECLINED.get(card.get("declined"), "awaiting your approval")
        local_state = "closed" if card.get("is_closed") else card.get("obstacle") or (request_state if state == "offered" else state)
        rows.append(
            [
                out.strong(card["name"]),
                card["id"][:8],
                card["target"] or "–",
                card["model"],
                card["author_name"] or card["author"][:8],
                local_state,
            ]
        )
    lines = [*(align_columns(rows) if response["tasks"] else []), *format_vertical_status(out, status)]
    out.print_result(response | ({"vertical": status["vertical"]} if "vertical" in status else {}), *(lines or ["There is no task yet."]))
    waiting = [
        card["name"]
        for card in response["tasks"]
        if card["decision"] == "offered" and not any(map(card.get, ("obstacle", "declined", "is_closed")))
    ]
    out.next(f"chinwag task accept {shlex.quote(waiting[0])}" if waiting else None if lines else "chinwag task new NAME --model lda")


@task.command(cls=Command)
@click.argument("name", metavar="TASK")
@vertical_show
def show(name: str) -> None:
    """Show a task card. It lists the model, the columns and the data that this device would share."""
    from ...api_client import Control

    out = get_output()
    card = find_task(Control.of(out.home).get("/tasks")["tasks"], name)
    if obstacle := card.get("obstacle"):
        lines = [f"task {out.strong(card['name'])} by {card['author_name']}", *([f"  {card['about']}"] if card["about"] else [])]
        out.print_result(card, *lines, f"  {obstacle}", f"  this version does not know: {', '.join(card['unknown'])}")
        return
    out.print_result(card, *format_task_card(out, card), f"  here      {card['decision']}")
    if card["decision"] == "offered" and not card.get("is_closed"):
        out.next(f"chinwag task accept {shlex.quote(name)}")
