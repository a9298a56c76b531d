"""Daemon logging as human-readable text or JSON Lines.

Each notification from the core becomes one line, formatted with `EVENT_TEMPLATES`. An event without
a template is logged with its raw fields, so new events are never lost. Names and reasons come from
other peers, so they are never used as format strings, and terminal control characters are escaped.
"""

from __future__ import annotations

import json
import logging
import os
import shutil
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, TextIO

from ..home.atomic_files import inherit_owner
from ..text.formatting import escape_unprintable
from ..text.shell_quoting import adapt_commands, adapt_message_fields

EVENTS: Final = logging.getLogger("peer.happened")
"""The logger for events. Other messages use their module's logger."""

EVENT_TEMPLATES: Final[Mapping[str, str]] = {
    "peer.started": "{name} is running at {addresses}",
    "peer.stopped": "{name} has stopped; its state is saved",
    "peer.reloaded": "{name} reloaded its settings and is listening at {addresses}",
    "peer.connected": "{name} connected",
    "peer.disconnected": "{name} disconnected: {reason}",
    "peer.lost": "{name} has been unreachable for too long; its data leaves the model in the next epoch",
    "peer.revoked": "a member was revoked",
    "revocation.pending": "a revocation of {name} waits for your decision; run chinwag inbox",
    "revocation.dismissed": "{name} stays a member; its revocation was dismissed",
    "invites.closed": "the open invites were closed, because they come from a backup or a copied disk",
    "clock.corrected": "the clock was set back by {seconds} s; reconnecting",
    "join.changed": "the request to join another network has changed",
    "member.joined": "{name} has used an invite; its screen shows: {words}",
    "peer.named": "a device was renamed to {name}",
    "guest.welcome": "{name} was confirmed: the verification words matched",
    "join.refused": "a join request was refused: {reason}",
    "card.refused": "a neighbour sent a card that is not valid: {reason}",
    "frame.refused": "a frame from {name} was refused: {reason}",
    "network.joined": "this device is a member of another network now",
    "network.recovered": "this device has moved to the recovered network, whose founder is {founder}",
    "member.recovered": "{name} has moved to the recovered network",
    "identity.promoted": "this device can invite devices and renew memberships now",
    "identity.renewed": "the membership of this device was renewed",
    "identity.revoked": "this device's membership was revoked",
    "identity.copied": "another device is using this device's identity: {name} at {addresses}; was its disk copied?",
    "identity.restored": "this device was restored to an older state; its statistics start over",
    "discovery.failed": "{why}",
    "store.damaged": "{why}",
    "update.changed": "{message}",
    "dial.failed": "{address} does not answer: {reason}",
    "task.offered": "{author} offers the task {task}; see it with: chinwag task list",
    "task.accepted": "this device takes part in {task}",
    "study.offered": "{analyst} offers the study {study}; see it with: chinwag study list",
    "study.changed": "the study {study} has changed",
    "study.asked": "{study}: question {number} was asked",
    "study.interrupted": "{study}: question {number} was interrupted: {reason}",
    "task.reading": "{task}: {per_cent} % of the data file read",
    "data.reading": "{per_cent} % of the data file read",
    "data.read": "finished reading the data file",
    "withheld.changed": "the withheld columns were changed",
    "task.opened": "{task}: {train_rows} training rows, {test_rows} held out",
    "task.failed": "{task}: {error}",
    "task.forgotten": "{task}: the other devices rebuilt their model without this device's rows",
    "questions.changed": "the list of declined tasks changed",
    "standing.changed": "the standing consent for {name} has changed",
    "standing.accepted": "{task} from {author} was accepted under your standing consent for {dataset}",
    "model.compared": "{task}: the served model was measured again; see chinwag status",
    "model.switched": "{task}: another version of the model is served ({reason}); see chinwag status",
    "standing.reviewed": "requests that no standing consent covers: {waiting}",
    "task.left": "this device has left {task}",
    "grant.changed": "the terms for {task} have changed",
    "sharing.paused": "sharing is paused; nothing derived from this device's rows is sent",
    "sharing.resumed": "sharing resumed",
    "training.restarted": "{task}: training afresh (run {run})",
    "epoch.began": "{task}: epoch {epoch} began",
    "round.started": "{task}: training round {round}",
    "round.completed": "{task}: round {round} completed with {devices} devices",
    "step.completed": "{task}: step {step} of the app completed with {devices} devices",
    "step.refused": "{task}: {reason}",
    "round.aborted": "{task}: round {round} starts again: {reason}",
    "round.missed": "{task}: the round closed without this device, which now catches up",
    "run.finished": "{task}: finished after round {round}",
    "groups.called": "{task}: called all groups of devices to train",
    "groups.finished": "{task}: the groups finished a model of {devices} devices",
    "exchange.committed": "exchange with {name} committed ({task}, {part}, {seconds} s)",
    "exchange.dropped": "an exchange of {task} was dropped: {reason}",
    "result.published": "{task}: agreed on a result of epoch {epoch}, {peers} peers",
    "result.fetched": "{task}: fetched a neighbour's {part} of epoch {epoch}",
    "score": "{task}: score {now} (alone {alone}) after {exchanges} exchanges",
    "command.refused": "refused: {reason}",
}
"""Log message template for each event type. Placeholders name event fields."""

LEVELS: Final[Mapping[str, int]] = {
    "dial.failed": logging.DEBUG,
    "study.changed": logging.DEBUG,
    "model.compared": logging.DEBUG,
    "round.started": logging.DEBUG,
    "task.reading": logging.DEBUG,
    "data.reading": logging.DEBUG,
    "data.read": logging.DEBUG,
    "exchange.dropped": logging.DEBUG,
    "result.published": logging.DEBUG,
    "peer.lost": logging.WARNING,
    "card.refused": logging.WARNING,
    "frame.refused": logging.WARNING,
    "join.refused": logging.WARNING,
    "discovery.failed": logging.WARNING,
    "store.damaged": logging.WARNING,
    "task.failed": logging.WARNING,
    "model.switched": logging.WARNING,
    "identity.revoked": logging.ERROR,
    "identity.copied": logging.ERROR,
    "identity.restored": logging.WARNING,
    "revocation.pending": logging.WARNING,
    "invites.closed": logging.WARNING,
    "clock.corrected": logging.WARNING,
}
"""Log levels of events that are not INFO.

Failed dials and dropped exchanges are routine in a network of laptops, and each result is followed
by its score, which is logged.
"""


MAX_LOG_BYTES: Final = 8 * 1024 * 1024
"""Size at which the log file is rotated. A busy daemon writes this much in an hour, so the one
backup covers at least that long.
"""


def configure_logging(
    *,
    is_json: bool,
    level: int = logging.INFO,
    stream: TextIO | None = None,
    file: Path | None = None,
) -> None:
    """Configure the root logger to write text or JSON Lines to `stream` (standard output by
    default).

    If `file` is given, it is the file behind the stream, and it is rotated when it grows too large.
    """
    if file is None:
        handler = logging.StreamHandler(stream or sys.stdout)
    else:
        handler = _CopyTruncateHandler(stream or sys.stdout, file)
    handler.setFormatter(JsonLinesFormatter() if is_json else TextFormatter())
    root = logging.getLogger()
    for old in root.handlers[:]:
        root.removeHandler(old)
    root.addHandler(handler)
    root.setLevel(level)
    for noisy in ("asyncio", "uvicorn", "zeroconf"):
        logging.getLogger(noisy).setLevel(max(level, logging.WARNING))
    logging.getLogger("asyncio").addFilter(_should_log)
    for silent in ("uvicorn.error", "uvicorn.access"):
        logging.getLogger(silent).setLevel(logging.CRITICAL)


class _CopyTruncateHandler(logging.StreamHandler[TextIO]):
    """A log handler that rotates its file by copying and truncating it.

    The file cannot be renamed, because the parent process opened it and Python's crash output goes
    to the same descriptor.
    """

    def __init__(self, stream: TextIO, file: Path) -> None:
        super().__init__(stream)
        self._file = file

    def emit(self, record: logging.LogRecord) -> None:
        super().emit(record)
        descriptor = self.stream.fileno()
        size = os.fstat(descriptor).st_size
        if size < MAX_LOG_BYTES:
            return
        try:
            with (
                self._file.open("rb") as full,
                self._file.with_suffix(".log.1").open("wb") as backup,
            ):
                inherit_owner(Path(backup.name), self._file)
                full.seek(size - MAX_LOG_BYTES)
                full.readline()  # Skip the partial first line.
                shutil.copyfileobj(full, backup)
        except OSError:
            pass  # The disk is full, so the old lines are lost.
        os.ftruncate(descriptor, 0)
        os.lseek(descriptor, 0, os.SEEK_SET)  # Windows would otherwise keep the old offset.


def _should_log(record: logging.LogRecord) -> bool:
    """Filter out asyncio's warning for each write to a closed connection, which a flooding peer
    could use to fill the disk.
    """
    return record.getMessage() not in (
        "socket.send() raised exception.",
        "SSL connection is closed",
    )


def log_event(kind: str, facts: Mapping[str, Any]) -> None:
    """Log an event at the level configured for its type."""
    level = LEVELS.get(kind, logging.INFO)
    if EVENTS.isEnabledFor(level):
        EVENTS.log(level, "%s", format_event(kind, facts), extra={"kind": kind, "facts": facts})


def format_event(kind: str, facts: Mapping[str, Any]) -> str:
    """Format an event as a human-readable message."""
    if template := EVENT_TEMPLATES.get(kind):
        return template.format_map(_TemplateFields(facts))
    return f"{kind}  " + "  ".join(f"{key} {_format_value(value)}" for key, value in facts.items())


class TextFormatter(logging.Formatter):
    """Formatter for human-readable lines such as `12:04:05  message`."""

    def format(self, record: logging.LogRecord) -> str:
        at = time.strftime("%H:%M:%S", time.localtime(record.created))
        urgency = "" if record.levelno < logging.WARNING else f"{record.levelname.lower()}: "
        message = adapt_commands(record.getMessage())
        line = f"{at}  {urgency}{escape_unprintable(message, is_one_line=True)}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class JsonLinesFormatter(logging.Formatter):
    """Formatter for JSON Lines with `at` (Unix time), `level`, `event` and either the event's
    fields or `message`.
    """

    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, Any] = {"at": round(record.created, 3), "level": record.levelname.lower()}
        if kind := getattr(record, "kind", None):
            line["event"] = kind
            line |= {
                key: value for key, value in record.__dict__["facts"].items() if key not in line
            }
        else:
            line |= {"event": "log", "logger": record.name, "message": record.getMessage()}
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(adapt_message_fields(line), default=str)


class _TemplateFields(dict[str, Any]):
    """Event fields formatted for a message template. A missing field appears as a question mark."""

    def __getitem__(self, key: str) -> str:
        return _format_value(super().__getitem__(key)) if key in self else "?"


def _format_value(value: Any) -> str:
    match value:
        case float():
            return f"{value:.3g}"
        case list() | tuple():
            return ", ".join(_format_value(v) for v in value) or "no address"
        case None:
            return "?"
        case _:
            return str(value)
