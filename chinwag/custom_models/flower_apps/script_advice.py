"""Recognizing a Flower project's scripts from their source, to suggest the command that runs them.
No script is imported.
"""

from __future__ import annotations

import ast
import os
import re
import shlex
import warnings
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

OPTIONS: Final = {
    "start_server": "--server",
    "start_client": "--client",
    "start_numpy_client": "--client",
    "start_simulation": "--simulation",
    "run_simulation": "--simulation",
}
"""The option that takes a script, for each of Flower's functions that a script can call."""

MAX_FILES: Final = 500
"""The number of Python files that are read. It keeps the advice fast in a folder that is not a
project.
"""

GENERAL_ADVICE: Final = "pass Flower scripts with --server and --client, or with --simulation"


@dataclass(frozen=True, slots=True)
class _Script:
    """A Python file.

    Attributes
    ----------
    options
        The options that belong to the functions of Flower that it calls.
    arguments
        The words that its command line needs.
    imported_names
        Every name in its import statements.
    imported_packages
        The first part of each module name that it imports. A relative import gives an empty string.
    is_program
        True if running it does more than define things.
    """

    path: Path
    options: frozenset[str]
    arguments: tuple[str, ...]
    imported_names: frozenset[str]
    imported_packages: frozenset[str]
    is_program: bool

    @property
    def module_name(self) -> str:
        return self.path.parent.name if self.path.stem == "__init__" else self.path.stem

    def format(self, option: str) -> str:
        """Return the option and its quoted command line."""
        path = Path(os.path.relpath(self.path))
        words = [str(path)]
        is_in_subfolder = len(path.parts) > 1 and path.parts[0] != ".."
        # A file that imports its own package runs only as a module of that package.
        if is_in_subfolder and self.imported_packages & {"", path.parts[0]}:
            words = ["-m", ".".join(path.with_suffix("").parts)]
        line = shlex.join([*words, *self.arguments]).replace("'{partition}'", "{partition}")
        return f"{option} {shlex.quote(line)}"


def is_flower_script(path: Path) -> bool:
    """Return True if the file starts one of Flower's servers, clients or simulations."""
    script = _read_script(path)
    return script is not None and bool(script.options)


def check_not_scripts(location: Path) -> None:
    """Raise ModelError with the right options if the value of --flower is a file, or a folder that
    holds scripts and no app.
    """
    if location.is_file():
        problem = f"--flower takes the folder of an app or MODULE:NAME, but {location} is a file."
        raise ModelError(problem, advise_scripts(location) or "pass the app's folder", Exit.USAGE)
    manifest = location / "pyproject.toml"
    if not location.is_dir() or (manifest.is_file() and b"serverapp" in manifest.read_bytes()):
        return
    advice = advise_scripts(location)
    if advice is not None:
        raise ModelError(
            f"{location.resolve()} holds Flower scripts, not an app.", advice, Exit.USAGE
        )


def advise_scripts(location: Path) -> str | None:
    """Return the advice for a user who has passed scripts to --flower, or None if there are no
    scripts at `location`.
    """
    options = suggest_options(location)
    return None if options is None else f"replace --flower with: {options}"


def suggest_options(location: Path) -> str | None:
    """Return the options that run the scripts in a folder, or the given script and its counterpart.
    Return None if there are none.
    """
    folder = location if location.is_dir() else location.parent
    paths = [
        path
        for pattern in ("*.py", "[!.]*/*.py", "[!.]*/[!.]*/*.py")
        for path in sorted(folder.glob(pattern))
    ]
    if location.is_file():
        paths.insert(0, location)
    files = [_read_script(path) for path in dict.fromkeys(paths[:MAX_FILES])]
    scripts = _find_programs([file for file in files if file is not None])
    servers = [script for script in scripts if "--server" in script.options]
    clients = [script for script in scripts if "--client" in script.options]
    simulations = [script for script in scripts if "--simulation" in script.options]
    is_simulation_named = bool(simulations) and simulations[0].path == location
    if simulations and (is_simulation_named or not (servers and clients)):
        return simulations[0].format("--simulation")
    if not clients:
        return None
    options = [server.format("--server") for server in servers[:1]]
    options += [client.format("--client") for client in _list_numbered_siblings(clients)]
    return " ".join(options)


def _find_programs(files: list[_Script]) -> list[_Script]:
    """Return the files that are programs. One that makes no call itself takes those of the modules
    that it imports.
    """
    libraries = [file for file in files if not file.is_program]
    programs = [file for file in files if file.is_program]
    return [
        replace(program, options=program.options or _collect_options(program, libraries))
        for program in programs
    ]


def _collect_options(program: _Script, libraries: list[_Script]) -> frozenset[str]:
    """Return the options of the libraries that a program imports, directly or through one
    another.
    """
    options: set[str] = set()
    pending = [program]
    while pending:
        names = pending.pop().imported_names
        imported = [library for library in libraries if library.module_name in names]
        libraries = [library for library in libraries if library.module_name not in names]
        for library in imported:
            options |= library.options
        pending += imported
    return frozenset(options)


def _list_numbered_siblings(clients: list[_Script]) -> list[_Script]:
    """Return the first client script, together with those whose paths differ from it only in a
    number, such as client2.py.
    """

    def remove_digits(script: _Script) -> str:
        return "".join(character for character in str(script.path) if not character.isdigit())

    siblings = [client for client in clients if remove_digits(client) == remove_digits(clients[0])]
    return sorted(siblings, key=lambda client: (len(str(client.path)), client.path))


def _read_script(path: Path) -> _Script | None:
    try:
        source = path.read_bytes()
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except OSError, SyntaxError, ValueError:
        return None
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
    names: set[str] = set()
    flower_names: set[str] = set()
    for statement in imports:
        words = re.findall(r"\w+", ast.unparse(statement))
        names.update(words)
        if "flwr" in words:
            flower_names.update(words)
    packages = frozenset(
        ast.unparse(statement).split()[1].partition(".")[0] for statement in imports
    )
    options = set()
    arguments = []
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call):
            continue
        parts = ast.unparse(node.func).split(".")
        # A project may have a function of its own that is called, for example, run_simulation.
        if parts[-1] in OPTIONS and parts[0] in flower_names:
            options.add(OPTIONS[parts[-1]])
        elif parts[-1] == "add_argument":
            arguments += _suggest_argument(node)
    positions = [int(index) for index in re.findall(r"sys\.argv\[(\d)\]", ast.unparse(tree))]
    arguments += [f"ARGUMENT{position + 1}" for position in range(max(positions, default=0))]
    return _Script(
        path, frozenset(options), tuple(arguments), frozenset(names), packages, _is_program(tree)
    )


def _is_program(tree: ast.Module) -> bool:
    """Return True if a file has a main block, starts Flower at its top level, or ends with a call
    or a loop.
    """
    for statement in tree.body:
        if isinstance(statement, ast.FunctionDef | ast.ClassDef | ast.Import | ast.ImportFrom):
            continue
        text = ast.unparse(statement)
        if "'__main__'" in text or any(f"{name}(" in text for name in OPTIONS):
            return True
    if not tree.body:
        return False
    last = tree.body[-1]
    if isinstance(last, ast.Expr):
        return isinstance(last.value, ast.Call)
    return isinstance(last, ast.For | ast.While)


def _suggest_argument(call: ast.Call) -> list[str]:
    """Return the words for an argument of `argparse` that is required or that selects the client,
    and otherwise none.
    """
    names = [str(argument.value) for argument in call.args if isinstance(argument, ast.Constant)]
    if not names:
        return []
    name = max(names, key=len)
    keywords = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
    key = name.lstrip("-").replace("-", "_").lower()
    selects_client = key in ("cid", "id", "partition", "partition_id", "client_id", "node_id")
    value = "{partition}" if selects_client else key.upper()
    if not name.startswith("-"):
        return [value] if selects_client or "nargs" not in keywords else []
    if selects_client or keywords.get("required") == "True":
        return [name, value]
    return []
