"""The options for pictures, sounds and text. `chinwag --help` loads this module."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final

import click

MEDIA_HEADING: Final = "Pictures, sounds and text"

text_option: Final = click.option(
    "--text", metavar="COLUMN", help="Column of the table that holds the text to learn from."
)

encoder_option: Final = click.option(
    "--encoder",
    metavar="NAME|FOLDER",
    help="Pretrained encoder, on the Hugging Face Hub or in a folder (default: the task's, or a small one).",
)


def reject_media_options(task: str, text: str | None, encoder: str | None) -> None:
    """Raise UsageError if an option was given although `task` uses no encoder."""
    for option, value in (("--text", text), ("--encoder", encoder)):
        if value is not None:
            raise click.UsageError(
                f"{option} does not apply to {task}, which does not learn from pictures, sounds or text."
            )


def describe_unread_media(source: str) -> list[str]:
    """Return a note if `source` was read as a table, but is a folder of pictures or sounds.

    Such a folder often has a table beside its subfolders, such as metadata.csv.
    """
    from ...media.examples import detect_medium

    if detect_medium(Path(source)) not in ("image", "sound"):
        return []
    command = shlex.join(["chinwag", "task", "new", "NAME", "--data", source])
    return [f"Only the folder's tables are read. To learn from its subfolders, run: {command}"]
