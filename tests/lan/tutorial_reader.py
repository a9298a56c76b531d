"""A reader that types the commands of a tutorial on real devices and compares their output with the
text.

A command is a line such as `biscoe$ chinwag status` in a code block, and the lines below it are an
excerpt of its output.
"""

import os
import re
import shlex
import sys
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path

from peer.client import subprocesses
from scenarios.testbed.devices import until

TUTORIALS = Path(__file__).parents[2] / "docs/tutorials"
CODE_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^(\w+)\$ +(.*)\n((?:(?!\w+\$ ).*\n)*)", re.MULTILINE)
INVITE_LINK = re.compile(r"chinwag:[a-z0-9]+…?")
NUMBER = re.compile(r"\d+(?:[.,]\d+)*")

ASKING_COMMANDS = (
    "task new",
    "task accept",
    "approve",
    "study new",
    "study accept",
    "study start",
    "study close",
)
"""Commands that ask for a confirmation, which the reader gives with --yes."""

REPEATABLE_COMMANDS = ("status", "study status", "task accept", "study accept")
"""Commands that a person would repeat until the news from another device has arrived."""

PATIENCE_S = 180


@dataclass(frozen=True)
class Step:
    device: str
    command: str
    excerpt: str

    def is_one_of(self, commands):
        return any(self.command.startswith(f"chinwag {command}") for command in commands)


class Tutorial:
    """The Python scripts and the commands of one tutorial."""

    def __init__(self, name):
        text = (TUTORIALS / name).read_text("utf-8")
        self.scripts = []
        self.steps = []
        for language, code in CODE_BLOCK.findall(text):
            if language == "python":
                self.scripts.append(code)
            else:
                self.steps.extend(Step(*found) for found in COMMAND.findall(code))

    def run_script(self, index, folder):
        with chdir(folder):
            exec(self.scripts[index], {})


def contains_excerpt(output, excerpt, has_exact_numbers=True):
    """Return True if the output has the excerpt's lines in order. Spacing is ignored, and an
    ellipsis stands for any text.
    """
    pieces = [" ".join(piece.split()) for piece in re.split(r"…|\n", excerpt)]
    remaining = " ".join(output.split())
    if not has_exact_numbers:
        pieces = [NUMBER.sub("0", piece) for piece in pieces]
        remaining = NUMBER.sub("0", remaining)
    for piece in filter(None, pieces):
        _, found, remaining = remaining.partition(piece)
        if not found:
            return False
    return True


class Reader:
    """Types commands on the named devices. `varying` matches the excerpts whose numbers depend on
    randomly chosen test rows.
    """

    def __init__(self, devices, folder, varying=None):
        self._devices = devices
        self._folder = folder
        self._varying = varying
        self._invite_link = ""
        self._last_output = ""

    def follow(self, steps):
        for step in steps:
            patience_s = PATIENCE_S if step.is_one_of(REPEATABLE_COMMANDS) else 0
            until(
                lambda step=step: self._type(step),
                lambda step=step: f"{step}\n{self._last_output}",
                patience_s,
                every_s=1,
            )

    def _type(self, step):
        """Run the step's command. Return True if it succeeds and prints the excerpt."""
        device = self._devices[step.device]
        words = shlex.split(INVITE_LINK.sub(self._invite_link, step.command))
        if words[0] == "chinwag":
            words = [sys.executable, "-m", "chinwag", *words[1:]]
        if step.is_one_of(ASKING_COMMANDS) or "--mine" in words:
            words.append("--yes")
        environment = {**subprocesses.environment(), "CHINWAG_HOME": os.fspath(device.home)}
        result = device.host.run(words, cwd=self._folder, env=environment, timeout=PATIENCE_S)
        self._last_output = result.stderr + result.stdout
        if step.command == "chinwag invite" or ("--devices" in words and "wait" not in words):
            [self._invite_link] = INVITE_LINK.findall(self._last_output)
        lines = step.excerpt.splitlines()
        return result.returncode == 0 and all(self._has_line(line) for line in lines)

    def _has_line(self, line):
        is_varying = self._varying is not None and re.search(self._varying, line) is not None
        return contains_excerpt(self._last_output, line, has_exact_numbers=not is_varying)
