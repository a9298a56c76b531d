"""The one way in which a command or the Python API writes a file for the user.

docs/reference/output-files.md states the rules. This module decides what may be replaced, and
`file_replacement.py` does the writing.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from ..home.datasets import DatasetRegistry
from ..home.layout import ConfigError, Home, find_entry
from ..media.examples import get_medium
from ..tabular.io.file_listing import list_files
from ..tabular.io.source_spec import Source, SourceLike
from ..text.errors import ControlError, Exit
from .file_replacement import open_replacement, replace_files
from .training_files import is_training_path

PRIVATE_KEY: Final = r"(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----"

OUTPUT_COLUMNS: Final = frozenset({"prediction", "forecast"})
"""The columns by which an added dataset is recognized as an earlier output."""

SIGNATURE_BYTES: Final = 16 * 1024 * 1024
"""The part of a file that is searched for a signature. The card of a wide model takes megabytes."""

HOME_ERRORS: Final = (ConfigError, ControlError, OSError, RuntimeError)
"""The errors of an unusable home folder. An account without a home causes the last one."""


class OutputRefused(OSError):
    """Writing a file would destroy something that cannot be recovered, or change training data."""

    exit: Final = Exit.USAGE

    def __init__(
        self, sentence: str, next: str = "choose another name or folder for the output"
    ) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.next = next


@dataclass(frozen=True, slots=True)
class OutputWriter:
    """Checks and writes the outputs of one command.

    All methods raise OSError, or ConfigError or ControlError if the home folder is damaged.

    Attributes
    ----------
    home
        The home folder whose data is protected, or None for the default one if that is usable.
    inputs
        The files that the command reads, and that an output must therefore not replace.
    datasets
        Sources that count as training data besides those of `home`, as in a simulation.
    is_in_place
        True if the output repeats the whole content of the file that it replaces.
    origins
        The data that the output can reveal, with "-" for standard input. A new file is closed to
        the group or to other accounts if one of them is.
    """

    home: Path | str | None = None
    inputs: Sequence[SourceLike] = ()
    datasets: Sequence[SourceLike] = ()
    is_in_place: bool = False
    origins: Sequence[SourceLike | None] = ()

    def check(self, *paths: Path) -> None:
        """Raise OutputRefused unless all `paths` may be written. Call this before any long work."""
        for path in paths:
            if self._is_training_path(path):
                verb = "holds" if path.exists() else "would be read as"
                raise OutputRefused(f"{path} {verb} training or test rows, so it was not written.")
            content = self._describe_protected(path)
            if content is not None:
                raise OutputRefused(f"{path} is {content}, so it was not overwritten.")

    def check_unnamed(self, *paths: Path, is_own: bool) -> None:
        """Check files that the user did not name. They may exist only as Chinwag's own outputs."""
        for path in paths:
            if os.path.lexists(path) and not is_own:
                raise OutputRefused(
                    f"{path} already exists, so nothing was written.",
                    "move that file, or choose another name or folder for the output",
                )
        self.check(*paths)

    def write(self, files: Mapping[Path, bytes], *, is_private: bool = False) -> None:
        """Write all of the files, or none. With `is_private`, only the owner can read new ones."""
        self.check(*files)
        replace_files(files, 0o600 if is_private else self._choose_mode())

    def open(self, path: Path) -> AbstractContextManager[IO[bytes]]:
        """Return the context of a file for a large output, as `open_replacement` does."""
        self.check(path)
        return open_replacement(path, self._choose_mode())

    def _choose_mode(self) -> int:
        mode = 0o666
        for origin in filter(None, self.origins):
            for origin_mode in _list_modes(origin):
                if not origin_mode & stat.S_IRGRP:
                    mode &= ~stat.S_IRWXG
                if not origin_mode & stat.S_IROTH:
                    mode &= ~stat.S_IRWXO
        return mode

    def _is_training_path(self, path: Path) -> bool:
        if any(Source.parse(source).includes(path) for source in self.datasets):
            return True
        # A damaged home folder must not keep an unrelated command from writing a new file.
        tolerated = () if path.is_file() and self.home is not None else HOME_ERRORS
        with suppress(*tolerated):
            return is_training_path(Home.find(self.home).path, path)
        return False

    def _describe_protected(self, path: Path) -> str | None:
        """Return the kind of file that `path` is, if it must never be replaced."""
        if not path.is_file():
            return None
        if any(Source.parse(source).includes(path) for source in self.inputs):
            return "also an input"
        if has_signature(path, PRIVATE_KEY):
            return "a private key"
        if get_medium(path) in ("image", "sound"):
            return "a picture or a sound"
        with suppress(*HOME_ERRORS if self.home is None else ()):
            return self._describe_home_file(path)
        return None

    def _describe_home_file(self, path: Path) -> str | None:
        home = Home.find(self.home).path.resolve()
        for dataset in DatasetRegistry(home).list_current():
            is_kept = self.is_in_place or OUTPUT_COLUMNS.intersection(dataset.columns)
            if not is_kept and Source.parse(dataset.source).includes(path):
                return f"the dataset {dataset.name}"
        file = path.resolve()
        if home in file.parents and find_entry(file.relative_to(home).parts[0]):
            return "part of this device's home folder"
        return None


def _list_modes(origin: SourceLike) -> list[int]:
    """Return the modes of a source's files. A missing source counts as private.

    The mode of a pipe or a terminal says nothing about the data in it.
    """
    location = Source.parse(origin).path
    try:
        files = [0] if origin == "-" else list_files(location) or [location]
        modes = [os.stat(file).st_mode for file in files]
    except OSError, ValueError:
        return [0o600]
    return [mode for mode in modes if stat.S_ISREG(mode) or stat.S_ISDIR(mode)]


def has_signature(path: Path, pattern: str) -> bool:
    """Return True if `path` is a readable file that matches a regular expression."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return re.search(pattern.encode(), file.read(SIGNATURE_BYTES)) is not None
    return False
