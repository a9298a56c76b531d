"""The `chinwag` command-line interface. Each command parses its arguments, calls the daemon or a
library, and prints the result.

Heavy modules are imported inside functions, because `chinwag --help`, `status` and `peers` must
finish within 250 ms and importing NumPy alone takes that long.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import nullcontext

from ..daemon.startup import permanent_imports


def main(arguments: Sequence[str] | None = None, more: Mapping[str, str] | None = None) -> int:
    """Run the CLI with `arguments` (default: `sys.argv`) and return the exit code.

    `more` lets higher-level packages register extra commands. It maps command names to
    "package.module:object".
    """
    # A program that passes its own arguments keeps its settings of the garbage collector.
    with permanent_imports() if arguments is None else nullcontext():
        from .root_command import run

    return run(arguments, more)
