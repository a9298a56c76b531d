"""The input file of a command that applies a model."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

from ...tabular.io.source_spec import Source
from ...terminal.output import CommandOutput

MIN_PROGRESS_BYTES: Final = 5_000_000
"""File size from which progress is shown. Predicting it takes about a second."""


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


def check_output(out: CommandOutput, target: str, *inputs: str | Path | None) -> None:
    """Raise OutputRefused if the value of --out is a protected file or one of the `inputs`."""
    if target != "-":
        from ...client.output_files import OutputWriter  # It loads NumPy.

        files = [name_input(str(each), target) for each in inputs if each is not None]
        # Whether an added dataset loses rows is decided when the output is opened.
        OutputWriter(out.home, files, is_in_place=True).check(Path(target))


def name_input(source: str, target: str) -> str:
    """Return `target` if standard input is the source and comes from that file, else `source`."""
    if source == "-" and os.path.isfile(target):
        with suppress(OSError, ValueError):
            if os.path.samestat(os.fstat(sys.stdin.fileno()), os.stat(target)):
                return target
    return source


def show_progress(
    out: CommandOutput, verb: str, source: str
) -> AbstractContextManager[Callable[[float], None] | None]:
    """Return a context with a callback for the fraction read, or with None for a short file."""
    parsed = Source.parse(source)
    stamp = parsed.stat()
    if stamp is None or stamp[1] < MIN_PROGRESS_BYTES:
        return nullcontext()
    return out.progress(f"{verb} {parsed.label}")
