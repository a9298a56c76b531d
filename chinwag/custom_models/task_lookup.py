"""Finding and creating the task of a training script, and reporting its progress to the user."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from peer.client.model_adapters import ModelError
from peer.core.tasks.activity_kinds import group_tasks
from peer.core.tasks.owner_decision import OwnerDecision
from peer.drafting.network_view import MIN_MASKED_DEVICES
from peer.local_api.api_client import Control, check_task_supported
from peer.local_api.script_instructions import Instruction
from peer.text.errors import ControlError, Exit
from peer.text.formatting import escape_unprintable
from peer.text.shell_quoting import adapt_commands
from protocol.custom_models.task_builder import TaskSettings, check_settings
from protocol.wire import WireError

SETTINGS_VARIABLE: Final = "CHINWAG_SETTINGS"
"""Environment variable with a JSON object, through which `chinwag rehearse` overrides a script's
settings.
"""

MAX_TWIN_GAP_S: Final = 60
"""Seconds between the creation of two equal tasks within which a script may join either."""

RESTART_ADVICE: Final = (
    "To start a new run of this name, pass restart=True, or --restart to `chinwag run`."
)
CLOSED_ADVICE: Final = f"That task is closed. {RESTART_ADVICE}"

WAITING_FOR_MASKS_WARNING: Final = (
    "the updates are masked, so training waits for a third device. If none will join, close the "
    'task, and run the script with restart=True and protocol="gossip", or a whole Flower app with '
    "--restart --open"
)


@dataclass(frozen=True, slots=True)
class FoundTask:
    """The id and the round protocol of a custom task that the daemon knows."""

    id: str
    protocol: str
    is_closed: bool


class Reporter:
    """Writes a task's progress to standard error without repeating a line, and enforces the limit
    of `timeout` seconds on waiting.
    """

    def __init__(self, name: str, *, verbose: bool, timeout: float | None = None) -> None:
        self._name = name
        self._is_verbose = verbose
        self._timeout = timeout
        self._last_message = ""
        self._warnings: set[str] = set()
        self._waiting_since = time.monotonic()

    def report(self, message: str) -> None:
        if self._is_verbose and message != self._last_message:
            self._write(message)
        self._last_message = message

    def warn(self, message: str) -> None:
        """Write a message that affects the meaning of the result. It appears once, even if progress
        is not reported.
        """
        if message not in self._warnings:
            self._warnings.add(message)
            self._write(message)

    def start_waiting(self) -> None:
        self._waiting_since = time.monotonic()

    def wait(self, reason: str) -> None:
        """Report the reason for waiting. Raises ControlError if the timeout has passed since
        `start_waiting`.
        """
        if self._timeout is not None and time.monotonic() - self._waiting_since > self._timeout:
            raise ControlError(
                f"No round started within {self._timeout:g} s: {reason}.",
                "chinwag status",
                Exit.TIMEOUT,
            )
        self.report(reason)

    def wait_for_daemon(self, instruction: Instruction) -> None:
        """Report why the daemon has told the script to wait."""
        reason = instruction.why or "waiting for the other devices"
        if instruction.next:
            reason += f"; run: {instruction.next}"
        self.wait(reason)

    def _write(self, message: str) -> None:
        line = f"{self._name}: {adapt_commands(message)}"
        sys.stderr.write(escape_unprintable(line) + "\n")


def resolve_settings(settings: Mapping[str, Any], *, create: bool) -> tuple[TaskSettings, bool]:
    """Apply the overrides of `chinwag rehearse`. Return the validated settings, and whether this
    device may create the task.
    """
    merged = {**settings, **json.loads(os.environ.get(SETTINGS_VARIABLE, "{}"))}
    create = merged.pop("create", create)
    try:
        return check_settings(merged), create
    except WireError as error:
        raise ModelError(f"Invalid setting: {error}.") from None


def find_task(home: Path, name: str, *, with_closed: bool = False) -> FoundTask | None:
    """Return the open custom task with this name or id prefix, or None. Raises ModelError if it is
    ambiguous.

    With `with_closed`, a closed task keeps its name until an open one takes it.
    """
    cards = Control.of(home).get("/tasks")["tasks"]
    matches = [card for card in cards if card["name"] == name and not card["is_closed"]]
    matches = matches or [card for card in cards if len(name) >= 6 and card["id"].startswith(name)]
    matches = [card for card in matches if card["decision"] != OwnerDecision.LEFT] or matches
    # An author who extends a task closes the finished one a moment after creating its continuation.
    extended = {
        card["author"]: card["custom"]["earlier_rounds"]
        for card in matches
        if card.get("custom", {}).get("earlier_rounds")
    }
    matches = [
        card
        for card in matches
        if card.get("custom", {}).get("earlier_rounds", 0) >= extended.get(card["author"], 0)
    ]
    if matches and all(_may_be_twins(card, matches[0]) for card in matches):
        matches = [
            min(matches, key=lambda card: (card["decision"] != OwnerDecision.ACCEPTED, card["id"]))
        ]
    if len(matches) > 1:
        ids = ", ".join(f"{card['id'][:8]} by {card['author_name']}" for card in matches)
        raise ModelError(
            f"Several tasks are called {name!r}: {ids}. Pass an id, or run `chinwag leave ID` for the others."
        )
    if not matches and with_closed:
        matches = _list_last_closed(home, name, cards)
    if not matches:
        return None
    [card] = matches
    check_task_supported(card)
    if group_tasks(matches)["task"]:
        raise ModelError(
            f"The task {name!r} trains the built-in model {card['model']}. Choose another name."
        )
    return FoundTask(card["id"], card["custom"]["protocol"], card["is_closed"])


def _list_last_closed(home: Path, name: str, cards: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the newest closed custom task of this name, if there is one. A task without a round,
    such as an abandoned twin, yields to a trained one.
    """
    namesakes = [card for card in group_tasks(cards)["custom"] if card["name"] == name]

    def rank(card: Mapping[str, Any]) -> tuple[bool, int, int]:
        is_trained = bool(fetch_run_status(home, card["id"]).get("round"))
        return is_trained, card["created"], card["custom"]["earlier_rounds"] or 0

    return sorted(namesakes, key=rank)[-1:]


def describe_closed(task: FoundTask) -> str:
    """Return the message of a script that starts after its task was closed."""
    return (
        f"the task {task.id[:8]} is closed, so nothing is trained, and its final model stays in "
        f"use. {RESTART_ADVICE}"
    )


def fetch_run_status(home: Path, task_id: str) -> dict[str, Any]:
    """Return the rounds, history and devices of a custom task, or {} if the daemon lacks it."""
    tasks = Control.of(home).get("/status")["tasks"]
    return next((task["custom"] for task in tasks if task["id"] == task_id), {})


def _may_be_twins(card: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    """Return True if scripts seem to have created two tasks at once (`twin_tasks.py`)."""
    is_simultaneous = abs(card["created"] - other["created"]) <= MAX_TWIN_GAP_S
    return is_simultaneous and card.get("custom") == other.get("custom")


def fetch_peer_id(home: Path) -> bytes:
    """Return this device's id, as its daemon reports it."""
    return bytes.fromhex(Control.of(home).get("/status")["peer"])


def create_task(
    home: Path, request: Mapping[str, Any], cluster: str | None, reporter: Reporter
) -> str:
    """Create a custom task, accept it on this device, and return its id."""
    control = Control.of(home)
    task_id: str = control.post("/custom-tasks?newest=true&exact=true", dict(request))["id"]
    control.post(f"/tasks/{task_id}/accept", {"cluster": cluster})
    card = next(card for card in control.get("/tasks")["tasks"] if card["id"] == task_id)
    reporter.report(
        f"created the task with the {card['custom']['protocol']} protocol. This device sends: {card['leaves']}"
    )
    n_members = 1 + control.get("/status")["known_peers"]
    if card["privacy"] == "sums" and n_members < MIN_MASKED_DEVICES:
        reporter.warn(WAITING_FOR_MASKS_WARNING)
    reporter.report(f"the other owners take part with: chinwag task accept {task_id[:8]}")
    return task_id
