"""The command lines of a Flower project's scripts, and running them as the interpreter would. This
module does not import Flower.
"""

from __future__ import annotations

import os
import re
import runpy
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, TextIO

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=")
INTERPRETER: Final = re.compile(r"(python[\d.]*|py)(\.exe)?")

PLACEHOLDERS: Final = {"{partition}": "partition-id", "{partitions}": "num-partitions"}
"""The key of the node configuration whose value replaces each placeholder in a command line."""


class ScriptExited(Exception):
    """A script has called `sys.exit` with a code that means failure."""


@dataclass(frozen=True, slots=True)
class ScriptCommand:
    """A command line of the form `[NAME=VALUE ...] [python] (SCRIPT | -m MODULE) [ARGUMENT
    ...]`.
    """

    target: str
    is_module: bool
    arguments: tuple[str, ...]
    variables: tuple[tuple[str, str], ...]

    @classmethod
    def parse(cls, line: str) -> ScriptCommand:
        """Split a command line as a shell would, without expanding anything. Raises ModelError."""
        words = _split_words(line)
        variables = []
        while words and ASSIGNMENT.match(words[0]):
            name, _, value = words.pop(0).partition("=")
            variables.append((name, value))
        if words and INTERPRETER.fullmatch(words[0]):
            del words[0]
        is_module = words[:1] == ["-m"]
        if is_module:
            del words[0]
        if not words or words[0].startswith("-"):
            problem = f"The command line {line!r} does not start with a Python script."
            raise ModelError(
                problem, "write it as 'SCRIPT ARGUMENTS' or '-m MODULE ARGUMENTS'", Exit.USAGE
            )
        return cls(words[0], is_module, tuple(words[1:]), tuple(variables))

    def __str__(self) -> str:
        words = [f"{name}={value}" for name, value in self.variables]
        if self.is_module:
            words.append("-m")
        return shlex.join([*words, self.target, *self.arguments])

    @property
    def folder(self) -> Path:
        """The folder from which the script imports the other modules of its project."""
        if self.is_module:
            return Path.cwd()
        return Path(self.target).resolve().parent

    def make_portable(self) -> ScriptCommand:
        """Return a command that also works in a copy of the working directory, where it runs the
        script's copy if there is one.
        """
        if self.is_module:
            return self
        path = Path(os.path.abspath(self.target))
        if path.is_relative_to(Path.cwd()):
            path = path.relative_to(Path.cwd())
        return replace(self, target=str(path))

    def run(self) -> None:
        """Run the script as `__main__` in this process. Raises ScriptExited, or any exception that
        the script raises.
        """
        original_arguments = sys.argv
        original_directory = Path.cwd()
        sys.argv = [self.target, *self.arguments]
        sys.path.insert(0, str(self.folder))
        os.environ.update(self.variables)
        errors: Any = _RecordingStream(sys.stderr)
        try:
            with redirect_stderr(errors):
                if self.is_module:
                    runpy.run_module(self.target, run_name="__main__", alter_sys=True)
                else:
                    runpy.run_path(os.path.abspath(self.target), run_name="__main__")
        except SystemExit as request:
            if isinstance(request.code, str):
                raise ScriptExited(f"{self.target} exited: {request.code}") from None
            if request.code:
                raise ScriptExited(
                    f"{self.target} exited with code {request.code}{errors.describe_last_line()}"
                ) from None
        finally:
            sys.argv = original_arguments
            os.chdir(original_directory)


class _RecordingStream:
    """Forwards text to a stream and keeps the last line. A dry run hides the stream, but must
    report an error of `argparse`.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._last_line = ""

    def write(self, text: str) -> int:
        if text.strip():
            self._last_line = text.strip().splitlines()[-1]
        return self._stream.write(text)

    def describe_last_line(self) -> str:
        return f" ({self._last_line})" if self._last_line else ""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@dataclass(frozen=True, slots=True)
class ScriptOptions:
    """The values of --server, --client and --simulation."""

    server: str | None = None
    clients: tuple[str, ...] = ()
    simulation: str | None = None

    def resolve(
        self, node_config: Mapping[str, Any]
    ) -> tuple[ScriptCommand | None, ScriptCommand | None]:
        """Return the commands of the server or simulation and of the client for one device. Raises
        ModelError.
        """
        server = None
        client = None
        server_line = self.server if self.simulation is None else self.simulation
        if server_line is not None:
            server = _resolve_command(server_line, node_config)
        if self.clients:
            client = _resolve_command(_select_client(self.clients, node_config), node_config)
        return server, client


def read_partition(node_config: Mapping[str, Any], count: int, subject: str) -> int:
    """Return the `partition-id` with which a device selects one of `count` clients. Raises
    ModelError, which starts with `subject`.
    """
    partition = str(node_config.get("partition-id", ""))
    if not partition.isdecimal() or int(partition) >= count:
        problem = f"{subject}, so this device needs a partition-id from 0 to {count - 1}."
        raise ModelError(
            problem, "add --node-config 'partition-id=N', with another N on each device", Exit.USAGE
        )
    return int(partition)


def _select_client(lines: Sequence[str], node_config: Mapping[str, Any]) -> str:
    if len(lines) == 1:
        return lines[0]
    return lines[read_partition(node_config, len(lines), f"--client is given {len(lines)} times")]


def _resolve_command(line: str, node_config: Mapping[str, Any]) -> ScriptCommand:
    for placeholder, key in PLACEHOLDERS.items():
        if placeholder not in line:
            continue
        if key not in node_config:
            advice = f"write the value in its place, or add --node-config '{key}=N'"
            raise ModelError(
                f"This device has no value for {placeholder} in {line!r}.", advice, Exit.USAGE
            )
        line = line.replace(placeholder, str(node_config[key]))
    command = ScriptCommand.parse(line)
    if command.is_module:
        return command
    if not Path(command.target).is_file():
        problem = f"There is no script {command.target}."
        advice = "give its path from the working directory"
    elif command.target.endswith(".ipynb"):
        problem = f"{command.target} is a notebook."
        advice = "convert it with: jupyter nbconvert --to script"
    elif command.target.endswith((".sh", ".bat", ".ps1")):
        problem = f"{command.target} is not a Python script."
        advice = "pass the command line that it starts"
    else:
        return command.make_portable()
    raise ModelError(problem, advice, Exit.USAGE)


def _split_words(line: str) -> list[str]:
    lexer = shlex.shlex(line, posix=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    if sys.platform == "win32":
        lexer.escape = ""  # A backslash separates folders there.
    try:
        return list(lexer)
    except ValueError as error:
        raise ModelError(
            f"Cannot read the command line {line!r}: {error}.", exit=Exit.USAGE
        ) from None
