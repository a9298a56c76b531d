"""A terminal on a host of the virtual LAN, at which a person types Chinwag's commands.

Importing Chinwag costs far more than running most commands. They therefore run in this process if
they only print, and otherwise in a fork of it. The daemons are ordinary processes.
"""

from __future__ import annotations

import contextlib
import ctypes
import io
import os
import pty
import re
import select
import shlex
import signal
import sys
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import chinwag
from scenarios.lan import Host

MISSPELLINGS = {"normall": "normal"}

TIMEOUT_S = 180
CONFIRMATION = re.compile(r"\[[yY]/[nN]\]: $")
QUESTION = re.compile(r"\[[\w/-]+\]: $")
OPTIONAL_OFFER = re.compile(r"similar requests|standing consent too|computer starts")


@dataclass(frozen=True)
class Screen:
    text: str
    exit_code: int


@dataclass(frozen=True)
class Terminal:
    host: Host
    folder: Path

    def read(self, command: str) -> Screen:
        """Run a command that asks nothing and changes nothing."""
        output = io.StringIO()
        with self.enter(), contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            exit_code = chinwag.main(shlex.split(command))
        return Screen(output.getvalue(), exit_code)

    def type(self, command: str, unwanted_task: str | None = None) -> Screen:
        """Run a command. Confirm what it is for, decline extras, and otherwise take the default."""
        with self.enter():
            pid, descriptor = pty.fork()
            if pid == 0:
                _run_and_exit(command)
        text = _answer_prompts(pid, descriptor, unwanted_task)
        _, status = os.waitpid(pid, 0)
        os.close(descriptor)
        return Screen(text.replace("\r", ""), os.waitstatus_to_exitcode(status))

    @contextlib.contextmanager
    def enter(self) -> Iterator[None]:
        """Give this process the network, environment and folder of the terminal."""
        os.environ.update(HOME=str(self.folder), CHINWAG_HOME=str(self.folder / "home"))
        os.environ.update(NO_COLOR="1", TERM="dumb", COLUMNS="2000")
        namespace = Path(self.host.inside([])[1].removeprefix("--net="))
        with Path("/proc/self/ns/net").open() as outside, namespace.open() as inside:
            _set_namespace(inside.fileno())
            try:
                with contextlib.chdir(self.folder):
                    yield
            finally:
                _set_namespace(outside.fileno())


def _set_namespace(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter the network namespace")


def _run_and_exit(command: str) -> None:
    exit_code = 1
    try:
        sys.stdin = os.fdopen(0, closefd=False)
        sys.stdout = os.fdopen(1, "w", closefd=False)
        sys.stderr = sys.stdout
        sys.argv = ["chinwag", *shlex.split(command)]
        exit_code = chinwag.main()
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(exit_code)


def _answer_prompts(pid: int, descriptor: int, unwanted_task: str | None) -> str:
    text = ""
    while select.select([descriptor], [], [], TIMEOUT_S)[0]:
        try:
            text += os.read(descriptor, 65536).decode(errors="replace")
        except OSError:  # The command has closed its terminal.
            return text
        line = text.rpartition("\n")[2]
        if CONFIRMATION.search(line):
            os.write(descriptor, b"n\n" if OPTIONAL_OFFER.search(line) else b"y\n")
        elif re.search(rf"take part in the task {unwanted_task}\.\s+\(r\)eview.*: $", text):
            os.write(descriptor, b"skip\n")
        elif QUESTION.search(line):
            asked = re.search(r"What does '(\w+)' mean.*\nChoose.*$", text)
            answer = MISSPELLINGS.get(asked[1], "") if asked else ""
            os.write(descriptor, f"{answer}\n".encode())
    os.kill(pid, signal.SIGKILL)
    return text
