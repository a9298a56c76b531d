"""REST endpoints that decline invitations to tasks and report how much data this device sent each
day.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Final, Literal

from msgspec import Meta
from starlette.requests import Request
from starlette.routing import Route

from ...core.tasks.owner_decision import OwnerDecision
from ...home.daily_audit_totals import DEFAULT_REPORT_DAYS, DailyAuditTotals, format_daily_totals
from ...home.database import StoreError
from ...local_api.api_client import match_tasks
from ...operations.commands import send_notice
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

MAX_DAYS: Final = 100_000


class Refusal(RequestModel, frozen=True):
    """A request to decline a task. With `forever`, all current and future tasks from its author are
    declined too.
    """

    forever: bool = False


class NewestDays(RequestModel, frozen=True):
    """Query parameters of the daily report of sent data. `last` is the number of most recent active
    days to include.
    """

    last: Annotated[int, Meta(ge=1, le=MAX_DAYS)] = DEFAULT_REPORT_DAYS


class Declined(ResponseModel, frozen=True):
    """The result of declining a task: "later" if only this task was declined, or "forever" if its
    author was blocked.
    """

    id: str
    declined: Literal["later", "forever"]


class PutAside(ResponseModel, frozen=True):
    """A task that the owner declined at the Unix time `at` and can still accept later."""

    id: str
    name: str
    about: str
    author_name: str
    at: float


class Refused(ResponseModel, frozen=True):
    """A device that the owner blocked at the Unix time `at`, so that all tasks it creates are
    declined.
    """

    id: str
    name: str
    at: float


class AllDeclined(ResponseModel, frozen=True):
    """The tasks that the owner has declined and the devices whose tasks are always declined."""

    tasks: list[PutAside]
    devices: list[Refused]


class AskedAgain(ResponseModel, frozen=True):
    """The result of undoing a decline: the ids of the restored tasks and unblocked devices."""

    ids: list[str]


class DayTold(ResponseModel, frozen=True):
    """The amount of data sent to one peer for one task on the local calendar day that starts at the
    Unix time `day`.

    `peer` is the recipient's name, or "everybody" with a null `id`. `own_sums` counts transfers of
    this device's statistics before they were averaged with any others. `contents` describes what
    was sent, for as long as the log keeps single entries. `columns` are the local columns that the
    task read on that day, or null if they were not recorded. `first_time` and `last_time` are the
    device's times of the first and the last message, as in "09:30".
    """

    day: int
    peer: str
    id: str | None
    task: str
    exchanges: int
    bytes: int
    own_sums: int
    contents: list[str]
    has_row_scores: bool
    columns: list[str] | None
    first_time: str
    last_time: str


class DaysTold(ResponseModel, frozen=True):
    """The amount of data that this device sent, by day, recipient and task."""

    days: list[DayTold]


def routes(daemon: Daemon) -> list[Route]:
    sharing = SharingEndpoints(daemon)
    return [
        json_route("POST", "/tasks/{id}/decline", sharing.decline, command="chinwag task decline"),
        json_route("GET", "/declined", sharing.declined, command="chinwag task decline"),
        json_route(
            "POST", "/declined/{id}/undo", sharing.undo, command="chinwag task decline --undo"
        ),
        json_route("GET", "/sent/days", sharing.days, command="chinwag sent --days"),
    ]


async def announce_declined(daemon: Daemon) -> None:
    """Tell the other devices which tasks the owner has declined, so that training can start without
    waiting for this device.
    """
    for task in daemon.tasks():
        if task["decision"] == OwnerDecision.OFFERED and (task["expected"] or task["former_ids"]):
            await send_notice(
                daemon, "excuse", bytes.fromhex(task["id"]), is_excused=bool(task["declined"])
            )


class SharingEndpoints:
    """The REST endpoints that decline tasks, undo that decision and report the data sent per
    day.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon, self._days = daemon, DailyAuditTotals(daemon.home.path)

    async def decline(self, request: Request, params: Refusal) -> Declined:
        """Decline a task for now, or decline all current and future tasks from its author."""
        _, task = resolve_task(self._daemon, request)
        name, author = task["name"], task["author"]
        if task["decision"] != OwnerDecision.OFFERED:
            has_left = task["decision"] == OwnerDecision.LEFT
            if has_left:
                message = f"This device has left {name} already."
            else:
                message = f"This device takes part in {name}."
            raise ControlError(
                message, None if has_left else f"chinwag leave {shlex.quote(name)}", Exit.REFUSED
            )
        if params.forever and author == self._daemon.identity.peer.hex():
            raise ControlError(
                f"{name} was created by this device.",
                f"chinwag task decline {shlex.quote(name)}",
                Exit.REFUSED,
            )
        now, declined = self._daemon.clock.now(), self._daemon.declined
        with self._update_declined():
            if params.forever:
                declined.block_author(author, task["author_name"], now)
            else:
                declined.postpone(task["original_id"], now)
        self._daemon.history.note_refusal(bytes.fromhex(task["id"]))
        await announce_declined(self._daemon)
        return Declined(id=task["id"], declined="forever" if params.forever else "later")

    async def declined(self, request: Request) -> AllDeclined:
        """List declined tasks and blocked devices, most recent first."""
        declined = self._daemon.declined
        names = {peer["id"]: peer["name"] for peer in self._daemon.peers()}
        tasks = [
            PutAside(
                id=task["id"],
                name=task["name"],
                about=task["about"],
                author_name=task["author_name"],
                at=declined.tasks[entry],
            )
            for task in self._daemon.tasks()
            if task["decision"] == OwnerDecision.OFFERED
            and (entry := declined.find_entry(task["original_id"]))
        ]
        devices = [
            Refused(id=peer, name=names.get(peer) or about["name"], at=about["at"])
            for peer, about in declined.authors.items()
        ]
        tasks.sort(key=lambda task: -task.at)
        devices.sort(key=lambda device: -device.at)
        return AllDeclined(tasks=tasks, devices=devices)

    async def undo(self, request: Request) -> AskedAgain:
        """Restore a declined task or unblock a device, given its name or id."""
        reference = request.path_params["id"]
        declined = await self.declined(request)
        entries: list[PutAside | Refused] = [*declined.tasks, *declined.devices]
        matched_ids = {
            task[key]
            for task in match_tasks(self._daemon.tasks(), reference)
            for key in ("id", "author")
        }
        ids = [
            entry.id
            for entry in entries
            if reference in (entry.id, entry.name) or entry.id in matched_ids
        ]
        if not ids:
            raise NotFound(
                f"No task or device called {reference[:64]!r} was declined.", "chinwag task decline"
            )
        with self._update_declined():
            self._daemon.declined.forget(
                *ids, *(task["original_id"] for task in self._daemon.tasks() if task["id"] in ids)
            )
        await announce_declined(self._daemon)
        return AskedAgain(ids=ids)

    async def days(self, request: Request, query: NewestDays) -> DaysTold:
        """Summarize outgoing data by day, partner and task, oldest first."""
        try:
            entries = await asyncio.to_thread(self._days.read, query.last)
        except StoreError as error:
            raise ControlError(error.sentence, error.next, error.exit) from None
        names = {peer["id"]: peer["name"] for peer in self._daemon.peers()}
        return DaysTold(days=[DayTold(**day) for day in format_daily_totals(entries, names)])

    @contextmanager
    def _update_declined(self) -> Iterator[None]:
        """Notify open web pages after the `with` block saves the list of declined tasks. Raises
        ControlError if saving fails.
        """
        try:
            yield
        except OSError as error:
            raise ControlError(
                f"The decision cannot be saved: {error.strerror}.",
                "free some disk space",
                Exit.FAILED,
            ) from None
        self._daemon.publish("questions.changed", {})
