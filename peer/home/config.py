"""The settings in `config.toml`.

Each setting is declared once below. Parsing, validation, error messages and the comments in a new
file derive from the declarations. An unknown key is an error with a spelling suggestion, so a
misspelt limit is never silently ignored.

The home folder's layout and identity functions can be imported from here too, as in earlier
releases.
"""

from __future__ import annotations

import tomllib
from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, Final, Literal

import msgspec
from msgspec import Meta

from protocol.wire import Text, WireError

from ..text.user_messages import NO_PEER
from . import toml
from .atomic_files import make_private_folder, write_atomic
from .default_variants import load_auto_tasks, save_auto_tasks
from .identity_files import KEY as KEY
from .identity_files import ROOT as ROOT
from .identity_files import install_staged_identity as install_staged_identity
from .identity_files import load_identity as load_identity
from .identity_files import save_identity as save_identity
from .identity_files import save_leaf as save_leaf
from .layout import INIT
from .layout import ConfigError as ConfigError
from .layout import Home as Home
from .layout import IdentityDamaged as IdentityDamaged
from .layout import NoPeerHere as NoPeerHere

DEFAULT_PORT: Final = 8786
"""Default port for peer connections. It is above 1023, so it needs no privileges."""

DEFAULT_PAGE_PORT: Final = 8787
"""Default port for remote access to the web page."""

UpdatePolicy = Literal["batched", "per-site", "immediate"]


class PeerTable(toml.Table, frozen=True):
    """The [peer] table: this device's name, addresses, discovery methods and timing."""

    name: Annotated[str, Meta(description="device name shown to other peers")]
    port: Annotated[
        int, Meta(ge=0, le=65535, description="TCP port that peers dial; 0 takes any free one")
    ] = DEFAULT_PORT
    discovery: Annotated[
        tuple[Literal["mdns", "static"], ...], Meta(description="how neighbours are found")
    ] = ("mdns", "static")
    static: Annotated[
        tuple[str, ...], Meta(description='peers to dial without discovery: "host:port"')
    ] = ()
    listen: Annotated[
        tuple[str, ...], Meta(description='additional addresses to listen on: "host:port"')
    ] = ()
    interfaces: Annotated[
        Literal["auto"] | tuple[str, ...],
        Meta(
            description='"auto", or a list of network interfaces; the port then answers only there and on loopback'
        ),
    ] = "auto"
    forward: Annotated[
        bool,
        Meta(description="pass on encrypted traffic between members that cannot reach each other"),
    ] = True
    lost_after_s: Annotated[
        float,
        Meta(ge=1, le=86_400, description="seconds of silence after which a peer is shown as lost"),
    ] = 60.0
    period_s: Annotated[
        Annotated[float, Meta(ge=0.01, le=3600)] | None,
        Meta(description="seconds between exchanges; as fast as possible if not set"),
    ] = None
    trainer_memory_mb: Annotated[
        Annotated[int, Meta(ge=128, le=2**30)] | None,
        Meta(description="memory limit of the trainer process in MB; enforced on Linux"),
    ] = None
    trainer_threads: Annotated[
        int,
        Meta(
            ge=1, le=256, description="number of threads that the trainer uses for linear algebra"
        ),
    ] = 1
    pace_updates: Annotated[
        bool,
        Meta(
            description="let rows that are appended to a large table wait for 1 % of growth or a day"
        ),
    ] = True

    notices: Annotated[
        bool, Meta(description="show desktop notifications for requests from other devices")
    ] = False
    tree_min_leaf: Annotated[
        int, Meta(ge=1, description="refuse boosted trees that allow fewer rows per leaf")
    ] = 1
    tree_max_bins: Annotated[
        int, Meta(ge=2, description="refuse boosted trees with more bins per column")
    ] = 255
    tree_max_depth: Annotated[int, Meta(ge=1, description="refuse deeper boosted trees")] = 16
    default_privacy: Annotated[
        Literal["open", "sums"] | None,
        Meta(description="privacy mode of new tasks; --privacy overrides it"),
    ] = None
    default_updates: Annotated[
        UpdatePolicy | None,
        Meta(
            description="update policy of new tasks and studies; CHINWAG_DEFAULT_UPDATES and --updates override it"
        ),
    ] = None

    def __post_init__(self) -> None:
        try:
            Text(64).check(self.name, "name")
        except WireError as error:
            raise ValueError(str(error)) from None


class RowsTable(toml.Table, frozen=True):
    """The [rows] section of `config.toml`, which names the default training data file and target
    column.
    """

    source: Annotated[str | None, Meta(description="file with this device's rows")] = None
    target: Annotated[str | None, Meta(description="the column that is predicted")] = None


DEFAULT_HOLDOUT: Final = 0.2
"""The fraction of a task's rows that a device holds out for scoring, unless its owner chooses
another.
"""


class TaskTable(toml.Table, frozen=True):
    """A [task."name"] section of `config.toml`: this device's data file, test split and prediction
    settings for one task.

    `map` maps the task's column names to the file's.
    """

    stored_elsewhere: ClassVar[tuple[str, ...]] = ("default_use",)

    source: Annotated[str | None, Meta(description="data file for this task; overrides [rows]")] = (
        None
    )
    map: Annotated[
        dict[str, str],
        Meta(
            description='column, label and unit mapping: { "theirs" = "ours", "target:our label" = "their label", "theirs: unit" = "°F" }'
        ),
    ] = msgspec.field(default_factory=dict)
    test: Annotated[str | None, Meta(description="file of rows to score on, never trained on")] = (
        None
    )
    holdout: Annotated[
        float, Meta(ge=0, lt=1, description="fraction of rows held out for scoring")
    ] = DEFAULT_HOLDOUT
    keeps_holdout: Annotated[
        bool,
        Meta(
            description="whether the default holdout also applies if the task is validated by site"
        ),
    ] = False
    split: Annotated[
        Literal["task", "dataset"],
        Meta(description="whether test rows are drawn per task or per dataset"),
    ] = "task"
    split_by: Annotated[
        str | None, Meta(description="column whose equal values stay on one side of the split")
    ] = None
    split_time: Annotated[
        str | None, Meta(description="column by which the latest rows are held out")
    ] = None
    sample_weight: Annotated[
        str | None, Meta(description="column that weights the training rows")
    ] = None
    use: Annotated[
        Literal["shared", "personalized", "local", "best", "auto"] | None,
        Meta(description="model that this device serves and exports"),
    ] = None
    default_use: Literal["shared", "auto"] = "shared"
    """The model that is served if `use` is not set. `default_variants.py` stores it."""
    serves_mixture: Annotated[
        bool, Meta(description="whether a forecast task of version 0.5 serves the mixture here")
    ] = False
    class_weight: Annotated[
        Literal["none", "balanced"],
        Meta(description="weighting of classes in this device's predictions"),
    ] = "none"
    threshold: Annotated[
        float,
        Meta(gt=0, lt=1, description="probability above which the positive class is predicted"),
    ] = 0.5
    positive: Annotated[str | None, Meta(description="class to which the threshold applies")] = None

    share_rare_columns: Annotated[
        str | None,
        Meta(description="id of the task that may sum columns held by less than a quorum"),
    ] = None

    @property
    def variant(self) -> str:
        """The model that this device serves."""
        return self.use or self.default_use

    @property
    def is_variant_private(self) -> bool:
        """True if this device serves a model of its own rows that its owner has not chosen by name.
        Exports, and answers to other people's rows, then come from the shared model.
        """
        return self.use is None and self.default_use != "shared"

    @property
    def serving(self) -> dict[str, Any]:
        """The prediction settings of the task: which model to use, its class weighting and its
        decision threshold, with the threshold's class if there is one.
        """
        serving = {
            "use": self.variant,
            "class_weight": self.class_weight,
            "threshold": self.threshold,
        }
        return serving if self.positive is None else serving | {"positive": self.positive}


class ControlTable(toml.Table, frozen=True):
    """The [control] table: the REST API and web page. They listen on loopback; remote access
    requires TLS and a password.
    """

    port: Annotated[
        int, Meta(ge=0, le=65535, description="TCP port on 127.0.0.1; 0 takes any free one")
    ] = 0
    address: Annotated[
        str | None, Meta(description='address for remote access to the page: "192.168.1.20"')
    ] = None
    certificate: Annotated[
        str | None, Meta(description="file with the certificate for that address, in PEM")
    ] = None
    key: Annotated[str | None, Meta(description="file with the certificate's key")] = None
    password_file: Annotated[
        str | None, Meta(description="file with the password that other devices are asked for")
    ] = None

    def __post_init__(self) -> None:
        if self.address is None:
            return
        from protocol.membership.peer_records import parse_address

        try:
            parse_address(self.address, DEFAULT_PAGE_PORT)
        except WireError as error:
            raise ValueError(f"address: {error}") from None
        if missing := [
            name for name in ("certificate", "key", "password_file") if not getattr(self, name)
        ]:
            raise ValueError(
                f"address: the page is open to other devices only with TLS and a password; missing: {', '.join(missing)}"
            )


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The parsed contents of `config.toml`."""

    peer: PeerTable
    rows: RowsTable = RowsTable()
    tasks: dict[str, TaskTable] = msgspec.field(default_factory=dict)
    control: ControlTable = ControlTable()


TABLES: Final = ("peer", "rows", "task", "control")


def load_config(home: Home) -> Config:
    """Load and validate `config.toml`. Raises ConfigError with a message that names the file, line
    and key.
    """
    try:
        text = home.config.read_bytes().decode("utf-8-sig")  # Some editors write a byte order mark.
    except FileNotFoundError:
        raise NoPeerHere(NO_PEER.format(home=home.path), INIT) from None
    except UnicodeDecodeError:
        raise ConfigError(f"{home.config} is not text in UTF-8.") from None
    except OSError as error:
        raise ConfigError(f"{home.config} cannot be read: {error.strerror}.") from None
    try:
        return _set_default_use(_parse_config(tomllib.loads(text)), load_auto_tasks(home.path))
    except tomllib.TOMLDecodeError as error:
        hint = r" Put a path with \ in it between 'single quotes'." if "\\" in text else ""
        raise ConfigError(f"{home.config} is not valid TOML: {error}.{hint}") from None
    except toml.SettingError as mistake:
        line = toml.find_line(text, mistake.path, mistake.key)
        raise ConfigError(f"{home.config}{f', line {line}' if line else ''}: {mistake}") from None


def load_default_privacy(home: Home) -> str | None:
    """Return the configured default for new tasks: "sums" (secure aggregation), "open" (plain
    averaging) or None if unset.

    Raises ConfigError.
    """
    return load_config(home).peer.default_privacy


def save_config(home: Home, config: Config) -> None:
    """Write `config.toml`, preserving the owner's comments and formatting. A file that cannot be
    edited is regenerated.
    """
    make_private_folder(home.path)
    auto_tasks = {key for key, table in config.tasks.items() if table.default_use == "auto"}
    save_auto_tasks(home.path, auto_tasks)
    config = _set_default_use(config, set())
    tables: dict[toml.Path, toml.Table] = {
        ("peer",): config.peer,
        ("rows",): config.rows,
        ("control",): config.control,
    }
    tables |= {("task", name): table for name, table in config.tasks.items()}
    try:
        text = toml.edit_document(home.config.read_bytes().decode("utf-8-sig"), tables)
        round_trips = _parse_config(tomllib.loads(text)) == config
    except OSError, ValueError, KeyError, toml.SettingError:
        round_trips = False
    # The owner may keep the file elsewhere, behind a symbolic link.
    path = home.config.resolve()
    write_atomic(path, (text if round_trips else toml.render_document(tables)).encode())


def _set_default_use(config: Config, auto_tasks: set[str]) -> Config:
    tasks = {
        key: msgspec.structs.replace(table, default_use="auto" if key in auto_tasks else "shared")
        for key, table in config.tasks.items()
    }
    return msgspec.structs.replace(config, tasks=tasks)


def _parse_config(document: Mapping[str, Any]) -> Config:
    for name in document:
        if name not in TABLES:
            raise toml.SettingError(
                (), name, f"there is no [{name}].{toml.suggest_spelling(name, TABLES)}"
            )
    tasks = document.get("task", {})
    if not isinstance(tasks, dict):
        raise toml.SettingError(
            (), "task", 'task: every task has a table of its own: [task."name"].'
        )
    return Config(
        peer=toml.parse_table(("peer",), document.get("peer", {}), PeerTable),
        rows=toml.parse_table(("rows",), document.get("rows", {}), RowsTable),
        tasks={
            name: toml.parse_table(("task", name), table, TaskTable)
            for name, table in tasks.items()
        },
        control=toml.parse_table(("control",), document.get("control", {}), ControlTable),
    )
