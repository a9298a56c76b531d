"""The check of `chinwag doctor` that names the datasets which are uploaded copies."""

from __future__ import annotations

import shlex
from pathlib import Path

from ..home.datasets import DatasetRegistry
from ..home.uploads import is_upload
from ..local_api.api_client import ControlError
from .check_result import Check


def check_datasets(home: Path) -> list[Check]:
    """Return one check for each uploaded copy, or a failed check if the registry is unreadable.

    A copy passes, because it is all that a table which never changes needs.
    """
    try:
        datasets = DatasetRegistry(home).list_current()
    except ControlError as error:
        return [Check("datasets", False, error.sentence, error.next)]
    checks = []
    for dataset in datasets:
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
