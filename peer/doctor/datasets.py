"""The check of `chinwag doctor` that names the datasets which are unusable or uploaded copies."""

from __future__ import annotations

import shlex
from pathlib import Path

from ..home.config import Home, load_config
from ..home.datasets import DatasetRegistry
from ..home.moved_files import suggest_relocation
from ..home.uploads import is_upload
from ..local_api.api_client import Control
from ..status.waits import WaitCause
from ..text.errors import ControlError
from .check_result import WARNING, Check


def check_datasets(home: Path) -> list[Check]:
    """Return one check for each missing file, uploaded copy, and task that cannot use its file.

    A copy passes, because it is all that a table which never changes needs.
    """
    try:
        datasets = DatasetRegistry(home).list_current()
    except ControlError as error:
        return [Check("datasets", False, error.sentence, error.next)]
    checks = _check_tasks(home)
    for dataset in datasets:
        repair = suggest_relocation(home, dataset.source)
        if repair is not None and all(check.next != repair for check in checks):
            message = f"The file of the dataset {dataset.name} is missing: {dataset.source}"
            is_ok = not _is_configured(home, dataset.source)
            checks.append(
                Check(WARNING if is_ok else f"dataset {dataset.name}", is_ok, message, repair)
            )
        if not is_upload(home, dataset.source):
            continue
        command = shlex.join(
            ["chinwag", "data", "add", "FILE", "--name", dataset.name, "--replace"]
        )
        message = (
            "It is an uploaded copy, which gets no new rows. "
            f"To follow the original, run: {command}"
        )
        checks.append(Check(f"dataset {dataset.name}", True, message, command))
    return checks


def _is_configured(home: Path, source: str) -> bool:
    """Return True if a source is the default dataset, or that of a task."""
    try:
        config = load_config(Home(home))
    except ControlError:
        return False  # Another check reports this.
    return source in (config.rows.source, *(table.source for table in config.tasks.values()))


def _check_tasks(home: Path) -> list[Check]:
    """Return a failed check for each error or stalled training that a running daemon reports."""
    try:
        tasks = Control.of(home).get("/status", timeout_s=3.0)["tasks"]
    except ControlError:
        return []
    return [
        Check(f"task {task['name']}", False, entry["why"], entry["next"])
        for task in tasks
        for entry in (task, *task.get("other_waits", ()))
        if entry.get("wait") and entry["wait"]["cause"] in (WaitCause.ERROR, WaitCause.STALLED)
    ]
