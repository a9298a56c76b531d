"""Starter files for `chinwag scenario new`.

A new scenario is a copy of an existing one that also names the release whose defaults apply. If
churn is requested, a `[churn]` table is appended and, for a trace, an example CSV file is created
next to it.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final

import tomlkit

from peer import __version__

from .experiments.user_code import list_files
from .scenario import BUILTIN_DIRECTORY, ScenarioError, ScenarioFile, expand_cells, parse

DEFAULT_PEERS: Final = 8
"""The number of peers in the example trace when the scenario does not set a count."""

PHONES: Final = """
[churn]
kind = "phones"                # mostly online at night, spread over a few time zones
online = 0.2                   # fraction of phones online, averaged over the day
day_s = 300                    # a simulated day lasts five minutes
session_s = 30                 # mean duration of an online session
"""

TRACE: Final = """
[churn]
kind = "trace"
trace = "{file}"  # columns peer, on_s, off_s; one line per online interval
"""


def render_files(source: ScenarioFile, path: Path, churn: str | None) -> dict[Path, str]:
    """Return {path: contents} for the files of a new scenario copied from `source`.

    If `churn` is given, add settings that take peers offline. Raise `ScenarioError` if `source`
    already has churn settings.
    """
    text = _add_release(source.text)
    code = _copy_bundled_code(source, path.parent)
    if churn is None:
        return {path: text, **code}
    if "churn" in source.tables:
        message = f"{source.name} already has a [churn] table; copy it without --churn and edit the table."
        raise ScenarioError(
            message,
            f"chinwag scenario new {shlex.quote(str(path))} --from {shlex.quote(source.name)}",
        )
    if churn == "phones":
        return {path: _validate(text + PHONES, path), **code}
    trace = path.with_name(f"{path.stem}-trace.csv")
    cell = expand_cells(source)[0]
    return {
        path: _validate(text + TRACE.format(file=trace.name), path),
        trace: make_example_trace(cell.peers.count or DEFAULT_PEERS, cell.stop.seconds),
        **code,
    }


def make_example_trace(peers: int, seconds: float) -> str:
    """Generate a CSV churn trace in which odd-numbered peers are offline during the middle third of
    the run.
    """
    lines = ["peer,on_s,off_s"]
    for peer in range(peers):
        if peer % 2:
            lines += [f"{peer},0,{seconds / 3:g}", f"{peer},{2 * seconds / 3:g},{seconds:g}"]
        else:
            lines.append(f"{peer},0,")
    return "\n".join(lines) + "\n"


def _copy_bundled_code(source: ScenarioFile, folder: Path) -> dict[Path, str]:
    """Return the Python files that a bundled scenario names, keyed by their paths in `folder`."""
    if Path(source.folder) != BUILTIN_DIRECTORY.absolute():
        return {}
    copies = {}
    for file in list_files(expand_cells(source)):
        copies[folder / file.relative_to(source.folder)] = file.read_text("utf-8")
    return copies


def _add_release(text: str) -> str:
    """Name the current release in a scenario's `[scenario]` table, unless it names one already."""
    document = tomlkit.parse(text)
    document.setdefault("scenario", tomlkit.table()).setdefault("release", __version__)
    return tomlkit.dumps(document)


def _validate(text: str, path: Path) -> str:
    parse(text, path.stem, str(path.parent))
    return text
