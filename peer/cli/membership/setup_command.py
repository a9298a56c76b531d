"""The `chinwag setup` command line that an inviter prints for the other devices."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from ...client.sources import is_feed_table
from ...terminal.output import CommandOutput


def format_setup_command(
    out: CommandOutput, link: str, flags: list[str], *, is_portable: bool = False
) -> str:
    """Return the command that sets up another device like this one.

    If it `is_portable`, a file below the working directory is named by its relative path.
    """
    from ...home.datasets import DatasetRegistry

    config = out.load_config()
    source = config.rows.source
    if source is not None and is_feed_table(out.home, source):
        # The path of a feed's table depends on the home folder, whereas its name can be the same on
        # all devices.
        dataset = DatasetRegistry(out.home).find(source)
        if dataset is not None:
            source = dataset.name
    elif source is not None and is_portable:
        source = source.removeprefix(f"{Path.cwd()}{os.sep}")
    words = ["chinwag", "setup", link]
    options = {
        "--data": source,
        "--target": config.rows.target,
        "--updates": config.peer.default_updates,
    }
    if "--mine" in flags:
        del options["--updates"]
    for option, value in options.items():
        if value is not None:
            words += [option, value]
    return shlex.join([*words, *flags])
