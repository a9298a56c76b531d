"""The REST endpoint that dismisses the doubts about a task's data, and restores them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...status.doubt_kinds import DoubtKind
from ...status.task_messages import Doubt
from ...text.errors import ControlError, Exit
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class Dismissal(RequestModel, frozen=True):
    """A request to dismiss a task's present doubts of one `kind`, or all of them. With `undo`, the
    dismissed ones are shown again.
    """

    kind: DoubtKind | None = None
    undo: bool = False


class DoubtsChanged(ResponseModel, frozen=True):
    """The texts of the doubts that were dismissed, or that are shown again."""

    id: str
    name: str
    texts: list[str]


def routes(daemon: Daemon) -> list[Route]:
    dismiss = DoubtEndpoints(daemon).dismiss
    return [json_route("POST", "/tasks/{id}/dismiss", dismiss, command="chinwag task dismiss")]


class DoubtEndpoints:
    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def dismiss(self, request: Request, params: Dismissal) -> DoubtsChanged:
        """Hide doubts about this device's data until their cause changes. Nothing is sent."""
        _, task = resolve_task(self._daemon, request)
        entries = [each for each in self._daemon.status()["tasks"] if each["id"] == task["id"]]
        field = "dismissed" if params.undo else "messages"
        messages = [message for each in entries for message in each.get(field, ())]
        doubted = [each for each in messages if each["doubt"]]
        chosen = [each for each in doubted if params.kind in (None, each["doubt"]["kind"])]
        if not chosen and not params.undo:
            subject = f"of the kind {params.kind}" if params.kind else "about its data"
            raise ControlError(
                f"{task['name']} has no doubt {subject} to dismiss.", "chinwag status", Exit.REFUSED
            )
        try:
            if params.undo:
                self._daemon.dismissed.restore(task["original_id"], params.kind)
            else:
                doubts = [Doubt(**each["doubt"]) for each in chosen]
                self._daemon.dismissed.add(task["original_id"], doubts)
        except OSError as error:
            sentence = f"The decision cannot be saved: {error.strerror}."
            raise ControlError(sentence, "free some disk space", Exit.FAILED) from None
        self._daemon.publish("questions.changed", {})
        return DoubtsChanged(
            id=task["id"], name=task["name"], texts=[each["text"] for each in chosen]
        )
