"""The entries of a peer's home folder, and the errors that an unusable folder raises.

`ENTRIES` declares every file and folder at the top level of the home folder. Code that adds one
must declare it there, and thereby decide whether `chinwag identity move` takes it to another
device.
"""

from __future__ import annotations

import os
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from protocol.light_dataclasses import dataclass

INIT: Final = "chinwag init"


@dataclass(frozen=True, slots=True)
class HomeEntry:
    """A file or folder at the top level of the home folder.

    Attributes
    ----------
    pattern
        The name, or a glob pattern for several related names.
    content
        A description for the reference manual.
    is_moved
        True if `chinwag identity move` takes the entry. This must hold for every decision of the
        owner and every record of a disclosure, because the peer would otherwise forget what it has
        agreed to or released.
    """

    pattern: str
    content: str
    is_moved: bool


ENTRIES: Final = (
    # A name belongs to the first entry that matches it, so the temporary files come first.
    HomeEntry("*.tmp", "files that are still being written", is_moved=False),
    HomeEntry(".doctor-*", "the write test of `chinwag doctor`", is_moved=False),
    # The identity and the owner's decisions
    HomeEntry("identity", "this device's keys and certificates", is_moved=True),
    HomeEntry("identity.moving", "the identity during a move", is_moved=True),
    HomeEntry("identity.new", "an identity that is being installed", is_moved=False),
    HomeEntry("identity.old", "the identity before the last change of network", is_moved=False),
    HomeEntry("config.toml", "settings", is_moved=True),
    HomeEntry("declined.json", "declined requests", is_moved=True),
    HomeEntry(
        "decisions.json", "the last decision under each name of a task or study", is_moved=True
    ),
    HomeEntry("withheld-columns.json", "the columns that this device withholds", is_moved=True),
    HomeEntry(
        "pending-join.json", "a request to join that waits for its confirmation", is_moved=False
    ),
    HomeEntry("dismissed.json", "dismissed doubts about data", is_moved=True),
    HomeEntry("threshold-classes.json", "the inferred classes of thresholds", is_moved=True),
    HomeEntry("auto-tasks.json", "the tasks that serve auto by default", is_moved=True),
    HomeEntry("standing-grants.json", "standing consent", is_moved=True),
    HomeEntry("own-devices", "the network in which all devices have one owner", is_moved=True),
    HomeEntry(
        "setup-invite.json", "the nonce from which `setup` derives its invite", is_moved=True
    ),
    HomeEntry(
        "typed-options", "digests of the options of `task new` and `study new`", is_moved=True
    ),
    # Tasks, studies and the records of released rows
    HomeEntry(
        "state.db*",
        "tasks, members, grants, spent privacy budgets and the audit log",
        is_moved=True,
    ),
    HomeEntry("tensors", "the statistics and weights of tasks", is_moved=True),
    HomeEntry("checkpoints", "the weights and stored steps of custom models", is_moved=True),
    HomeEntry(
        "datasets.json",
        "named datasets, their column mappings, and the column types chosen in the page",
        is_moved=True,
    ),
    HomeEntry("readings", "how each dataset is read", is_moved=True),
    HomeEntry(
        "row-hashes",
        "hashes by which datasets with the same rows share a privacy budget",
        is_moved=True,
    ),
    HomeEntry("splits.json", "the choice of held-out rows", is_moved=True),
    HomeEntry("snapshots", "copies and hashes of contributed rows", is_moved=True),
    HomeEntry("studies", "the frozen rows of studies", is_moved=True),
    HomeEntry("vertical", "the tables and models of vertical tasks", is_moved=True),
    # Data files. The settings name them by their absolute paths, so they stay in place like any
    # other data file.
    HomeEntry("dropped", "data files that were uploaded on the web page", is_moved=False),
    HomeEntry(
        "examples",
        "pictures, clips and texts that were uploaded or taught on the web page",
        is_moved=False,
    ),
    HomeEntry(
        "feeds",
        "the tables that SQL, MQTT and media feeds write, with their settings and passwords",
        is_moved=False,
    ),
    HomeEntry("rows", "data files that estimators wrote", is_moved=False),
    # Relay settings depend on the local network and name certificate files outside the home folder.
    HomeEntry("relay.json", "MQTT brokers and their passwords", is_moved=False),
    HomeEntry("retained.json", "the MQTT topics that hold published predictions", is_moved=False),
    HomeEntry("broker", "the key and settings of a broker that this device runs", is_moved=False),
    # Entries that belong to this installation or to a running process
    HomeEntry(
        "served",
        "the served and the local models, the statistics of a large table's last read, and the hashes of an ended task's rows, which can reveal rows",
        is_moved=False,
    ),
    HomeEntry("rows.json", "a cached profile of the data file", is_moved=False),
    HomeEntry("control.json", "the address of the running daemon", is_moved=False),
    HomeEntry("token", "the bearer token of the REST API", is_moved=False),
    HomeEntry(
        "metrics-token", "the lasting bearer token that can only read `/metrics`", is_moved=False
    ),
    HomeEntry(
        "prediction-tokens", "the lasting bearer tokens that can only predict", is_moved=False
    ),
    HomeEntry("page.json", "the sessions of the web page", is_moved=False),
    HomeEntry("phones.*", "the sessions of phones, and their TLS key", is_moved=False),
    HomeEntry("state.lock*", "the lock of the database", is_moved=False),
    HomeEntry("datasets.lock*", "the lock under which settings change", is_moved=False),
    HomeEntry("daemon.log*", "the log of a background daemon", is_moved=False),
    HomeEntry("service.xml", "the definition of the Windows service", is_moved=False),
    HomeEntry("updates", "software updates, in a container", is_moved=False),
)


def find_entry(name: str) -> HomeEntry | None:
    """Return the declaration of a file or folder at the top level of the home folder, or None if
    there is none.
    """
    for entry in ENTRIES:
        if fnmatchcase(name, entry.pattern):
            return entry
    return None


class ConfigError(Exception):
    """The configuration or home folder is unusable. `sentence` states the problem, and `next`
    optionally suggests a fix.
    """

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
        """Locate the peer's state folder: the `chosen` path if given, else $CHINWAG_HOME, else the
        platform's user data folder.
        """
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
