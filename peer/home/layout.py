"""The paths inside a peer's home folder, and the errors that an unusable folder raises."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

INIT: Final = "chinwag init"


class ConfigError(Exception):
    """The configuration or home folder is unusable. `sentence` states the problem, and `next` optionally suggests a fix."""

    exit: Final = 2

    def __init__(self, sentence: str, next: str | None = None) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.next = next


class NoPeerHere(ConfigError):
    """The home folder has not been initialized."""


class IdentityDamaged(ConfigError):
    """A key or certificate is unreadable, or the identity files do not match each other."""


@dataclass(frozen=True, slots=True)
class Home:
    """The paths inside one peer's home folder."""

    path: Path

    @classmethod
    def find(cls, chosen: Path | str | None = None) -> Home:
        """Locate the peer's state folder: the `chosen` path if given, else $CHINWAG_HOME, else the platform's user data folder."""
        if named := chosen or os.environ.get("CHINWAG_HOME"):
            return cls(Path(named).expanduser().absolute())
        import platformdirs

        return cls(platformdirs.user_data_path("chinwag", appauthor=False))

    @property
    def config(self) -> Path:
        return self.path / "config.toml"

    @property
    def identity(self) -> Path:
        return self.path / "identity"

    @property
    def database(self) -> Path:
        return self.path / "state.db"

    @property
    def tensors(self) -> Path:
        return self.path / "tensors"

    @property
    def control(self) -> Path:
        return self.path / "control.json"

    @property
    def log(self) -> Path:
        """The log file of a background daemon."""
        return self.path / "daemon.log"
