"""The repair of a dataset whose file has been moved or renamed."""

from __future__ import annotations

import shlex
from pathlib import Path

from ..tabular.io.source_spec import Source
from .datasets import FEEDS_FOLDER, DatasetRegistry


def suggest_relocation(home: Path, source: str) -> str | None:
    """Return the command that points all users of a missing file at its new place.

    Return None if the file exists, belongs to no dataset, or is one that Chinwag writes itself.
    """
    parsed = Source.parse(source)
    if (
        parsed.is_bundled
        or parsed.stat() is not None
        or parsed.path.is_relative_to(home / FEEDS_FOLDER)
    ):
        return None
    dataset = DatasetRegistry(home).find(source)
    if dataset is None:
        return None
    return shlex.join(["chinwag", "data", "add", "FILE", "--name", dataset.name, "--replace"])
