"""The input file of a command that applies a model."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def open_source(source: str, sheet: str | None = None) -> Iterator[str]:
    """Yield an absolute source for the table reader, qualified with `sheet` if given.

    The source `-` copies standard input to a temporary file, because tables are read twice.
    """
    import tempfile

    from ...client.sources import resolve_source
    from ...tabular.io.file_validation import join_sheet_source

    if source != "-":
        yield resolve_source(join_sheet_source(source, sheet))
        return
    with tempfile.TemporaryDirectory(prefix="chinwag-") as folder:
        path = Path(folder) / "standard input"
        with path.open("wb") as file:
            shutil.copyfileobj(sys.stdin.buffer, file)
        yield join_sheet_source(str(path), sheet)
