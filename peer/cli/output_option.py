"""The parameter type of an output file."""

from __future__ import annotations

import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any, Final

import click


class OutputPath(click.Path):
    """A file that need not exist. If it is standard output under another name, such as /dev/stdout,
    the command's messages go to standard error, so that they do not end up in the file.
    """

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        from ..client.file_replacement import find_descriptor

        path = Path(value)
        if ctx is not None and find_descriptor(path) == 1 and not path.is_char_device():
            ctx.with_resource(redirect_stdout(sys.stderr))
        return super().convert(value, param, ctx)


OUTPUT_FILE: Final = OutputPath(dir_okay=False, readable=False, path_type=Path)
