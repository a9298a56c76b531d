"""Implementations that the kit starts, controls and kills itself. docs/development/conformance.md
defines what a program must do.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from queue import Empty, Queue
from threading import RLock, Thread
from typing import IO, Final, Protocol

from .transports import describe_error, write_accept_args
from .verdicts import SetupFailed

HOST: Final = "127.0.0.1"
SECOND_HOST: Final = "127.0.0.2"

REPLY_TIMEOUT_S: Final = 60.0
"""Time allowed for a program to start or to carry out a command, on a computer that may be busy."""

LOG_TAIL_CHARACTERS: Final = 2500
"""Length of the reported output. It holds an error message and a stack trace of about 20 lines."""

DRAIN_S: Final = 1.0
"""Time allowed for copying the last output of a process that has ended."""

TIME_ZONES: Final = (
    "Asia/Kolkata",
    "America/New_York",
    "Pacific/Auckland",
    "America/St_Johns",
    "Europe/Berlin",
    "Pacific/Honolulu",
)
"""Zones that are always at least an hour from UTC, to the east and the west in turn. A program that
confuses local time with UTC passes every test on a computer that runs in UTC.
"""


class Target(Protocol):
    """One peer of the implementation under test."""

    host: str
    port: int

    def start(self) -> None:
        """Start the peer, at `host` and `port` if it has run before, and wait until it listens."""

    def kill(self) -> None:
        """Kill the peer without warning, if it is running."""

    def take_crash(self) -> str | None:
        """Describe how the peer ended, if the kit did not end it. Each crash is returned once."""

    def owner(self, action: str, *arguments: str) -> str | None:
        """Perform an owner's action. Return None on success, and otherwise the reason why it is
        unsupported.
        """

    def invite(self, may_invite: bool) -> str | None:
        """Return a new invite link, or None if the peer cannot invite."""


class Implementation(Protocol):
    """A factory of targets, each of which keeps its state in a folder."""

    def create(self, folder: Path, dial: Sequence[str], time_zone: str | None = None) -> Target:
        """Return a peer that will dial the given addresses. The folder was filled by `Kit.files` or
        by the join command. Without a time zone, the peer inherits the kit's.
        """

    def build_join_command(self, folder: Path) -> list[str]:
        """Return a command that joins with the invite link that is appended to it, and then
        exits.
        """


def choose_time_zone(seed: int) -> str:
    return TIME_ZONES[seed % len(TIME_ZONES)]


def set_time_zone(environment: Mapping[str, str], time_zone: str | None) -> dict[str, str]:
    """Return a copy of an environment, with `TZ` replaced if a time zone is given."""
    return {**environment, "TZ": time_zone} if time_zone else dict(environment)


def find_free_port() -> int:
    with socket.create_server((HOST, 0)) as probe:
        return int(probe.getsockname()[1])


def find_second_host() -> str:
    """Return another loopback address. macOS has none by default, and then gets the usual one."""
    with suppress(OSError), socket.create_server((SECOND_HOST, 0)):
        return SECOND_HOST
    return HOST


def move_target(target: Target, host: str, port: int) -> None:
    """Kill a peer, and start it again at another address."""
    target.kill()
    target.host = host
    target.port = port
    target.start()


def read_log_tail(path: Path) -> str:
    """Return the last lines of a log."""
    text = path.read_text(encoding="utf-8", errors="replace").strip()
    if len(text) <= LOG_TAIL_CHARACTERS:
        return text
    tail = text[-LOG_TAIL_CHARACTERS:]
    _, _, whole_lines = tail.partition("\n")
    return whole_lines or tail


def describe_crash(name: str, exit_code: int, log: Path) -> str:
    """Say how a process ended and what it printed last. A negative code stands for a signal."""
    cause = f"exited with code {exit_code}"
    if exit_code < 0:
        cause = f"was ended by signal {-exit_code}"
    tail = read_log_tail(log)
    if not tail:
        return f"{name} crashed: it {cause} and printed nothing."
    return f"{name} crashed: it {cause}. Its last output was:\n{tail}"


@dataclass(frozen=True, slots=True)
class Program:
    """An implementation that is started by a command."""

    command: Sequence[str]

    def create(
        self, folder: Path, dial: Sequence[str], time_zone: str | None = None
    ) -> ProgramTarget:
        return ProgramTarget(self.command, folder, dial, time_zone)

    def build_join_command(self, folder: Path) -> list[str]:
        return [*self.command, str(folder), "--once", "--join"]


@dataclass(frozen=True, slots=True)
class _Event:
    """A line in which a program reports that it is listening, or has carried out a command."""

    name: str
    refusal: str | None
    link: str | None


class ProgramTarget:
    """A process that reads its owner's commands from standard input, and answers with lines of
    JSON.
    """

    def __init__(
        self,
        command: Sequence[str],
        folder: Path,
        dial: Sequence[str],
        time_zone: str | None = None,
    ) -> None:
        self.host = HOST
        self.port = find_free_port()
        self._folder = folder
        self._log = folder / "target.log"
        self._command = command
        self._dial = dial
        self._time_zone = time_zone
        self._process: subprocess.Popen[bytes] | None = None
        self._events: Queue[_Event | None] = Queue()
        self._reader: Thread | None = None
        self._crash: str | None = None
        self._lock = RLock()  # Cases that run in the background give commands too.

    def start(self) -> None:
        argv = [*self._command, str(self._folder), "--listen", f"{self.host}:{self.port}"]
        for address in self._dial:
            argv += ["--dial", address]
        with self._log.open("ab") as log:
            try:
                process = subprocess.Popen(
                    argv,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    env=set_time_zone(os.environ, self._time_zone),
                    start_new_session=True,
                )
            except OSError as error:
                raise SetupFailed(
                    f"the target cannot be started: {describe_error(error)}"
                ) from None
        self._process = process
        self._events = Queue()
        self._reader = Thread(
            target=self._read_output, args=(process.stdout, self._events), daemon=True
        )
        self._reader.start()
        self._await_event("listening", "starting")

    def take_crash(self) -> str | None:
        with self._lock:
            if self._has_exited():
                self.kill()
            crash = self._crash
            self._crash = None
            return crash

    def _has_exited(self) -> bool:
        process = self._process
        if process is None or self._reader is None or process.poll() is None:
            return False
        # A wrapper may exit normally and leave the actual peer running, with the output open.
        return process.returncode != 0 or not self._reader.is_alive()

    def kill(self) -> None:
        has_exited = self._has_exited()
        process = self._process
        if process is None:
            return
        self._process = None
        with suppress(OSError):
            if sys.platform == "win32":
                process.kill()
            else:
                # The command may be a wrapper around the actual peer.
                os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        assert process.stdin is not None
        with suppress(OSError):
            process.stdin.close()
        if has_exited and self._reader is not None:
            self._reader.join(DRAIN_S)
            self._crash = describe_crash("the target", process.returncode, self._log)

    def owner(self, action: str, *arguments: str) -> str | None:
        if action == "restart":
            self.kill()
            self.start()
            return None
        if action == "accept":
            task, path, share = write_accept_args(str(self._folder), *arguments)
            arguments = (task, Path(path).name, share)
        refusal = self._give_command(action, *arguments).refusal
        if refusal is None:
            return None
        # JSON can hold half of a surrogate pair, which no report could encode.
        return f"the target cannot {action}: {refusal}".encode(errors="replace").decode()

    def invite(self, may_invite: bool) -> str | None:
        link = self._give_command("inviter" if may_invite else "invite").link
        return None if link is None else str(link)

    def _give_command(self, *words: str) -> _Event:
        with self._lock:
            if self._process is None or self._process.stdin is None:
                raise SetupFailed("the target is not running")
            with suppress(OSError):  # The missing answer reports a crash, together with the log.
                self._process.stdin.write(" ".join(words).encode() + b"\n")
                self._process.stdin.flush()
            return self._await_event("done", f"handling {words[0]}")

    def _await_event(self, name: str, activity: str) -> _Event:
        deadline = time.monotonic() + REPLY_TIMEOUT_S
        while True:
            try:
                event = self._events.get(timeout=max(deadline - time.monotonic(), 0.0))
            except Empty:
                self.kill()  # A late answer would be taken for that of the next command.
                self._crash = f'the target printed no {{"event": "{name}"}} within {REPLY_TIMEOUT_S:g} s of {activity}'
                raise SetupFailed(self._crash) from None
            if event is None:
                self.kill()
                tail = read_log_tail(self._log)
                self._crash = f"the target exited while {activity}. {tail}".strip()
                raise SetupFailed(self._crash)
            if event.name == name:
                return event

    def _read_output(self, output: IO[bytes], events: Queue[_Event | None]) -> None:
        """Copy the target's output to its log, and queue its answers. None marks the end."""
        with output, self._log.open("ab", buffering=0) as log:
            for line in output:
                log.write(line)
                with suppress(ValueError):
                    event = json.loads(line)
                    if isinstance(event, dict) and event.get("event") in ("listening", "done"):
                        events.put(_Event(event["event"], event.get("but"), event.get("link")))
        events.put(None)
