"""Resolution of the file or dataset that a user names."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

import click

from ..terminal.output import get_output

FEED_URL: Final = re.compile(
    r"\s*([a-z][\w+:-]*\w://|jdbc:|[a-z][\w+]+:\S*@|(.*[;?& ])?(password|pwd)=)", re.IGNORECASE
)
"""The start of the address of a database or a broker, or of any connection string that may hold a
password.

A Windows drive has only one letter.
"""


def resolve_dataset_name(reference: str, home: Path | None = None) -> str:
    """Return the source of the dataset with this name or id. Any other text is returned unchanged.

    An existing file or folder takes precedence, so that a new dataset never changes what a path
    means. Raise ControlError for an address, and for a dataset whose feed has recorded nothing yet.
    """
    from ..home.config import Home
    from ..home.datasets import DatasetRegistry
    from ..text.errors import ControlError, Exit

    if FEED_URL.match(reference):
        # The message must not repeat the address, which may hold a password.
        problem = "This needs a file or a dataset's name, not an address."
        raise ControlError(
            problem,
            "chinwag data add ADDRESS --name NAME   for a database or an MQTT broker",
            Exit.USAGE,
        )
    if os.sep in reference or os.path.lexists(reference):
        return reference
    if home is None:
        context = click.get_current_context(silent=True)
        home = Home.find().path if context is None else get_output().home
    source = DatasetRegistry(home).resolve(reference)
    if is_empty_feed(home, source):
        raise ControlError(
            f"The feed of {reference} has recorded no reading yet.",
            "chinwag status   to see its state",
            Exit.USAGE,
        )
    return source


def is_empty_feed(home: Path, source: str) -> bool:
    """Return True if `source` is the file of a feed that has recorded no reading yet."""
    if not is_feed_table(home, source):
        return False
    try:
        with Path(source).open("rb") as file:
            file.readline()
            return not file.read(1)
    except OSError:  # The reader of the table explains this.
        return False


def resolve_source(source: str, home: Path | None = None) -> str:
    """Return the absolute path of a data file, because the daemon has a different working
    directory.

    The name of a dataset is replaced by its source. Names of built-in datasets (`sklearn:NAME`) are
    returned unchanged.
    """
    source = resolve_dataset_name(source, home)
    return source if source.startswith("sklearn:") else str(Path(source).expanduser().absolute())


def resolve_storable_source(source: str, home: Path | None = None) -> str:
    """Return a data file's absolute path in a form that can be saved in config.toml.

    Raise ControlError if the path is not valid UTF-8, so that the command fails before it changes
    anything.
    """
    from ..text.errors import ControlError, Exit

    path = resolve_source(source, home)
    try:
        path.encode()
    except UnicodeEncodeError:
        sentence = f"The path {path} is not valid UTF-8, so it cannot be saved in config.toml."
        raise ControlError(
            sentence, "rename the file or its folder, then run the command again", Exit.USAGE
        ) from None
    return path


def is_feed_table(home: Path, source: str) -> bool:
    """Return True if `source` is the file that a feed writes."""
    from ..home.datasets import FEEDS_FOLDER

    return Path(source).parent.parent == home / FEEDS_FOLDER
