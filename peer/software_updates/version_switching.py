"""Testing (probation), activation and rollback of an installed software update.

The candidate is tested on a disposable copy of the home folder, and nothing here changes the peer's
state. No failure can therefore rewind the audit log, the ledger or a privacy budget. The only
commit point is the atomic replacement of selection.json, and an interrupted switch starts again
from request.json.
"""

from __future__ import annotations

import json
import math
import shutil
import tempfile
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from ..home.database import DATABASE, LOCK, acquire_writer_lock, open_for_reading
from .device_faults import has_room
from .installation import Installation, Selection, UpdateError, build_command
from .subprocesses import run_checked

PROBATION_TIMEOUT_S: Final = 300.0
"""Time after which a candidate counts as hung."""

PROBATION_MODULE: Final = "peer.cli.update_self_test"


def switch_if_requested(installation: Installation) -> None:
    """If a software update awaits activation, test it and make it the active version if it passes.

    Unused update files are then deleted. If the disk has no room for the test, the request is kept
    and marked as postponed. Raises StoreBusy if a daemon is running.
    """
    with closing(acquire_writer_lock(installation.home)):
        if not installation.read("request"):
            shutil.rmtree(installation.path / "probation", ignore_errors=True)
            return
        with installation.lock("environments"):
            request, selection = installation.read("request"), installation.load_selection()
            if (
                request
                and request["version"] != selection.current
                and time.time() < request["expires"]
                and installation.load_trust()
            ):
                decision = _decide(installation, selection, request["version"])
                if decision is None:
                    installation.write("request", request | {"postponed_at": time.time()})
                    return
                installation.write("selection", decision)
            _delete_unused(installation)
            installation.delete("request")


def roll_back(installation: Installation, reason: str) -> None:
    """Reactivate the previous software version and record `reason` as the current version's
    failure. No data is reverted.

    Raises UpdateError if the database schema has changed since the update.
    """
    selection = installation.load_selection()
    assert selection.current is not None
    if _read_store_format(installation.home) != selection.previous_format:
        problem = f"Chinwag {selection.current} has stopped: {reason}. It cannot be rolled back, because it has changed the store format."
        raise UpdateError(problem, "import a corrected release, then run chinwag update apply")
    installation.write(
        "selection",
        Selection(selection.previous, failures=selection.failures | {selection.current: reason}),
    )


def _decide(installation: Installation, selection: Selection, version: str) -> Selection | None:
    """Test a newly installed software version, and return the updated record of which version is
    active for the caller to save.

    If the test fails, the current version stays active and the record includes the error. Return
    None if the disk may be to blame. The test needs no address and no fixed port.
    """
    try:
        _run_probation(installation, version)
    except (UpdateError, OSError, ValueError) as error:
        if not has_room(installation.path):
            return None
        return replace(
            selection, failures=selection.failures | {version: str(error)[:400].rstrip(".")}
        )
    finally:
        # The copy may have filled the disk.
        shutil.rmtree(installation.path / "probation", ignore_errors=True)
    if not installation.read("request"):  # The owner has turned updates off in the meantime.
        return selection
    return Selection(version, selection.current, _read_store_format(installation.home))


def _run_probation(installation: Installation, version: str) -> None:
    """Test a new software version by starting it on a disposable copy of the peer's home folder.

    Raises UpdateError if it fails to start, or reports a different peer state than the active
    version does.
    """
    shutil.rmtree(folder := installation.path / "probation", ignore_errors=True)
    folder.mkdir(exist_ok=True)
    # The name is unique, because the child of a killed launcher may still be running.
    copy = tempfile.mkdtemp(dir=folder)
    ignore = shutil.ignore_patterns(LOCK + "*", "control.json", "daemon.log*", "lost+found")
    shutil.copytree(
        installation.home, copy, ignore=ignore, ignore_dangling_symlinks=True, dirs_exist_ok=True
    )
    expected = _request_report(
        "reading the current state", installation.select_python(), "report", copy
    ) | {"version": version}
    actual = _request_report("probation", installation.get_python(version), "start", copy)
    if changed := [
        name for name, value in expected.items() if not _is_close(value, actual.get(name))
    ]:
        raise UpdateError(f"probation found differences in: {', '.join(changed)}")


def _request_report(name: str, python: str, *arguments: str) -> dict[str, Any]:
    output = run_checked(
        name, build_command(python, PROBATION_MODULE, *arguments), PROBATION_TIMEOUT_S
    )
    return dict(json.loads(output.strip().rpartition("\n")[2]))


def _is_close(expected: Any, actual: Any) -> bool:
    """Return True if two JSON values are recursively equal, ignoring floating-point rounding and
    extra keys in `actual`.
    """
    if isinstance(expected, list) and isinstance(actual, list):
        return len(expected) == len(actual) and all(map(_is_close, expected, actual, strict=True))
    if isinstance(expected, dict) and isinstance(actual, dict):
        return all(_is_close(value, actual.get(name)) for name, value in expected.items())
    if isinstance(expected, float) and isinstance(actual, float):
        return math.isclose(expected, actual, rel_tol=1e-6, abs_tol=1e-9)
    return bool(expected == actual)


def _read_store_format(home: Path) -> int:
    """Return the schema version of the peer's database, or 1 if there is no database yet."""
    if not (home / DATABASE).exists():
        return 1
    with open_for_reading(home / DATABASE) as database:
        return int(database.execute("PRAGMA user_version").fetchone()[0]) or 1


def _delete_unused(installation: Installation) -> None:
    selection = installation.load_selection()
    for folder in [installation.path / "probation", *installation.environments.glob("*")]:
        if folder.name not in (selection.current, selection.previous):
            shutil.rmtree(folder, ignore_errors=True)
