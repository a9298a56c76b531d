"""The home folder layout, `config.toml`, and the keys and certificates in `identity/`.

Each setting is declared once below. Parsing, validation, error messages and the comments in a new file derive from the declarations. An
unknown key is an error with a spelling suggestion, so a misspelt limit is never silently ignored.

An identity is replaced by renaming a folder, and a leaf certificate shares one file with its issuer. A crash therefore cannot leave a
peer with the leaf of one network and the root of another.
"""

from __future__ import annotations

import os
import shutil
import ssl
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta

from protocol.wire import Text, WireError

from . import toml
from .atomic_files import make_private_folder, restrict_permissions, sync_folder, write_atomic

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    from protocol.identity import Identity

DEFAULT_PORT: Final = 8786
"""Default port for peer connections. It is above 1023, so it needs no privileges."""

DEFAULT_PAGE_PORT: Final = 8787
"""Default port for remote access to the web page."""

INIT: Final = "chinwag init"

UpdatePolicy = Literal["batched", "per-site", "immediate"]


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


# Home folder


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


# Settings


class PeerTable(toml.Table, frozen=True):
    """The [peer] table: this device's name, addresses, discovery methods and timing."""

    name: Annotated[str, Meta(description="device name shown to other peers")]
    port: Annotated[int, Meta(ge=0, le=65535, description="TCP port that peers dial; 0 takes any free one")] = DEFAULT_PORT
    discovery: Annotated[tuple[Literal["mdns", "static"], ...], Meta(description="how neighbours are found")] = ("mdns", "static")
    static: Annotated[tuple[str, ...], Meta(description='peers to dial without discovery: "host:port"')] = ()
    listen: Annotated[tuple[str, ...], Meta(description='additional addresses to listen on: "host:port"')] = ()
    interfaces: Annotated[Literal["auto"] | tuple[str, ...], Meta(description='"auto", or a list of network interfaces')] = "auto"
    lost_after_s: Annotated[float, Meta(ge=1, le=86_400, description="seconds of silence after which a peer is shown as lost")] = 60.0
    period_s: Annotated[
        Annotated[float, Meta(ge=0.01, le=3600)] | None,
        Meta(description="seconds between exchanges; as fast as possible if not set"),
    ] = None
    trainer_memory_mb: Annotated[
        Annotated[int, Meta(ge=128, le=2**30)] | None, Meta(description="memory limit of the trainer process in MB; enforced on Linux")
    ] = None
    trainer_threads: Annotated[int, Meta(ge=1, le=256, description="number of threads that the trainer uses for linear algebra")] = 1

    notices: Annotated[bool, Meta(description="show desktop notifications for requests from other devices")] = False
    tree_min_leaf: Annotated[int, Meta(ge=1, description="refuse boosted trees that allow fewer rows per leaf")] = 1
    tree_max_bins: Annotated[int, Meta(ge=2, description="refuse boosted trees with more bins per column")] = 255
    tree_max_depth: Annotated[int, Meta(ge=1, description="refuse deeper boosted trees")] = 16
    default_privacy: Annotated[
        Literal["open", "sums"] | None, Meta(description="privacy mode of new tasks; CHINWAG_DEFAULT_PRIVACY and --privacy override it")
    ] = None
    default_updates: Annotated[
        UpdatePolicy | None, Meta(description="update policy of new tasks and studies; CHINWAG_DEFAULT_UPDATES and --updates override it")
    ] = None

    def __post_init__(self) -> None:
        try:
            Text(64).check(self.name, "name")
        except WireError as error:
            raise ValueError(str(error)) from None


class RowsTable(toml.Table, frozen=True):
    """The [rows] section of `config.toml`, which names the default training data file and target column."""

    source: Annotated[str | None, Meta(description="file with this device's rows")] = None
    target: Annotated[str | None, Meta(description="the column that is predicted")] = None


class TaskTable(toml.Table, frozen=True):
    """A [task."name"] section of `config.toml`: this device's data file, test split and prediction settings for one task.

    `map` maps the task's column names to the file's.
    """

    source: Annotated[str | None, Meta(description="data file for this task; overrides [rows]")] = None
    map: Annotated[
        dict[str, str],
        Meta(
            description='column, label and unit mapping: { "theirs" = "ours", "target:our label" = "their label", "theirs: unit" = "°F" }'
        ),
    ] = msgspec.field(default_factory=dict)
    test: Annotated[str | None, Meta(description="file of rows to score on, never trained on")] = None
    holdout: Annotated[float, Meta(ge=0, lt=1, description="fraction of rows held out for scoring")] = 0.2
    split: Annotated[Literal["task", "dataset"], Meta(description="whether test rows are drawn per task or per dataset")] = "task"
    split_by: Annotated[str | None, Meta(description="column whose equal values stay on one side of the split")] = None
    split_time: Annotated[str | None, Meta(description="column by which the latest rows are held out")] = None
    sample_weight: Annotated[str | None, Meta(description="column that weights the training rows of boosted trees")] = None
    use: Annotated[Literal["shared", "personalized", "local", "best"], Meta(description="model that this device serves")] = "shared"
    class_weight: Annotated[Literal["none", "balanced"], Meta(description="weighting of classes in this device's predictions")] = "none"
    threshold: Annotated[float, Meta(gt=0, lt=1, description="probability above which the positive class is predicted")] = 0.5

    share_rare_columns: Annotated[str | None, Meta(description="id of the task that may sum columns held by less than a quorum")] = None

    @property
    def serving(self) -> dict[str, Any]:
        """The prediction settings of the task: which model to use, its class weighting and its decision threshold."""
        return {"use": self.use, "class_weight": self.class_weight, "threshold": self.threshold}


class ControlTable(toml.Table, frozen=True):
    """The [control] table: the REST API and web page. They listen on loopback; remote access requires TLS and a password."""

    port: Annotated[int, Meta(ge=0, le=65535, description="TCP port on 127.0.0.1; 0 takes any free one")] = 0
    address: Annotated[str | None, Meta(description='address for remote access to the page: "192.168.1.20"')] = None
    certificate: Annotated[str | None, Meta(description="file with the certificate for that address, in PEM")] = None
    key: Annotated[str | None, Meta(description="file with the certificate's key")] = None
    password_file: Annotated[str | None, Meta(description="file with the password that other devices are asked for")] = None

    def __post_init__(self) -> None:
        if self.address is None:
            return
        from protocol.peer_records import parse_address

        try:
            parse_address(self.address, DEFAULT_PAGE_PORT)
        except WireError as error:
            raise ValueError(f"address: {error}") from None
        if missing := [name for name in ("certificate", "key", "password_file") if not getattr(self, name)]:
            raise ValueError(f"address: the page is open to other devices only with TLS and a password; missing: {', '.join(missing)}")


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The parsed contents of `config.toml`."""

    peer: PeerTable
    rows: RowsTable = RowsTable()
    tasks: dict[str, TaskTable] = msgspec.field(default_factory=dict)
    control: ControlTable = ControlTable()


TABLES: Final = ("peer", "rows", "task", "control")


def load_config(home: Home) -> Config:
    """Load and validate `config.toml`. Raises ConfigError with a message that names the file, line and key."""
    try:
        text = home.config.read_bytes().decode("utf-8-sig")  # Some editors write a byte order mark.
    except FileNotFoundError:
        raise NoPeerHere(f"There is no peer in {home.path} yet.", INIT) from None
    except UnicodeDecodeError:
        raise ConfigError(f"{home.config} is not text in UTF-8.") from None
    except OSError as error:
        raise ConfigError(f"{home.config} cannot be read: {error.strerror}.") from None
    try:
        return _parse_config(tomllib.loads(text))
    except tomllib.TOMLDecodeError as error:
        hint = r" Put a path with \ in it between 'single quotes'." if "\\" in text else ""
        raise ConfigError(f"{home.config} is not valid TOML: {error}.{hint}") from None
    except toml.SettingError as mistake:
        line = toml.find_line(text, mistake.path, mistake.key)
        raise ConfigError(f"{home.config}{f', line {line}' if line else ''}: {mistake}") from None


def load_default_privacy(home: Home) -> str | None:
    """Return the configured default for new tasks: "sums" (secure aggregation), "open" (plain averaging) or None if unset.

    The environment overrides `config.toml`. Raises ConfigError.
    """
    mode = os.environ.get("CHINWAG_DEFAULT_PRIVACY") or load_config(home).peer.default_privacy
    if mode not in (None, "open", "sums"):
        raise ConfigError(f"CHINWAG_DEFAULT_PRIVACY is {mode!r}.", "set it to open or sums, or unset it")
    return mode


def save_config(home: Home, config: Config) -> None:
    """Write `config.toml`, preserving the owner's comments and formatting. A file that cannot be edited is regenerated."""
    make_private_folder(home.path)
    tables: dict[toml.Path, toml.Table] = {("peer",): config.peer, ("rows",): config.rows, ("control",): config.control}
    tables |= {("task", name): table for name, table in config.tasks.items()}
    try:
        text = toml.edit_document(home.config.read_bytes().decode("utf-8-sig"), tables)
        round_trips = _parse_config(tomllib.loads(text)) == config
    except (OSError, ValueError, KeyError, toml.SettingError):
        round_trips = False
    write_atomic(home.config, (text if round_trips else toml.render_document(tables)).encode())


def _parse_config(document: Mapping[str, Any]) -> Config:
    for name in document:
        if name not in TABLES:
            raise toml.SettingError((), name, f"there is no [{name}].{toml.suggest_spelling(name, TABLES)}")
    tasks = document.get("task", {})
    if not isinstance(tasks, dict):
        raise toml.SettingError((), "task", 'task: every task has a table of its own: [task."name"].')
    return Config(
        peer=toml.parse_table(("peer",), document.get("peer", {}), PeerTable),
        rows=toml.parse_table(("rows",), document.get("rows", {}), RowsTable),
        tasks={name: toml.parse_table(("task", name), table, TaskTable) for name, table in tasks.items()},
        control=toml.parse_table(("control",), document.get("control", {}), ControlTable),
    )


# Identity

ROOT: Final = "root.pem"
LEAF: Final = "leaf.pem"
"""File with the leaf certificate followed by its issuer, in TLS order. One file lets both be replaced atomically."""

KEY: Final = "key.pem"
AUTHORITY: Final = "authority.pem"
AUTHORITY_KEY: Final = "authority.key"
ROOT_KEY: Final = "root.key"


def save_identity(home: Home, identity: Identity) -> None:
    """Atomically replace the peer's keys and certificates on disk, keeping the previous ones in `identity.old`. Raises OSError."""
    make_private_folder(home.path)
    install_staged_identity(home)
    staging = home.path / "identity.tmp"
    shutil.rmtree(staging, ignore_errors=True)
    make_private_folder(staging)
    files = {
        ROOT: _encode_certificates(identity.root),
        LEAF: _encode_certificates(identity.leaf, identity.inviter),
        KEY: _encode_key(identity.key),
    }
    if identity.authority is not None and identity.authority_key is not None:
        files |= {AUTHORITY: _encode_certificates(identity.authority), AUTHORITY_KEY: _encode_key(identity.authority_key)}
    if identity.root_key is not None:
        files |= {ROOT_KEY: _encode_key(identity.root_key)}
    for name, content in files.items():
        write_atomic(staging / name, content)
    os.rename(staging, _staged_identity(home))
    sync_folder(home.path)
    install_staged_identity(home)


def save_leaf(home: Home, leaf: bytes, inviter: bytes) -> None:
    """Atomically replace this device's stored certificate and its issuer's certificate (both DER). On OSError, the old ones remain."""
    install_staged_identity(home)
    write_atomic(home.identity / LEAF, _encode_certificates(leaf, inviter))


def load_identity(home: Home) -> Identity:
    """Load the peer's keys and certificates without checking their validity periods. Raises NoPeerHere or IdentityDamaged."""
    from protocol.identity import BadCertificate, Identity

    folder = _staged_identity(home) if _staged_identity(home).is_dir() else home.identity
    if not folder.is_dir():
        raise NoPeerHere(f"There is no peer in {home.path} yet.", INIT)
    [root], [leaf, inviter] = _read_certificates(folder / ROOT, 1), _read_certificates(folder / LEAF, 2)
    authority = _read_certificates(folder / AUTHORITY, 1)[0] if (folder / AUTHORITY).exists() else None
    authority_key = _read_key(folder / AUTHORITY_KEY) if authority is not None else None
    root_key = _read_key(folder / ROOT_KEY) if (folder / ROOT_KEY).exists() else None
    try:
        return Identity(_read_key(folder / KEY), root, inviter, leaf, authority_key, authority, root_key)
    except BadCertificate as error:
        raise _identity_error(f"The files in {folder} do not belong together: {error}.") from None


def _staged_identity(home: Home) -> Path:
    """Return the path of `identity.new`, the staging folder used to replace the peer's keys and certificates atomically."""
    return home.path / "identity.new"


def install_staged_identity(home: Home) -> None:
    """Finish replacing the peer's keys and certificates by renaming the staging folder `identity.new`, if present, to `identity`.

    This is safe to repeat after a crash.
    """
    if not _staged_identity(home).is_dir():
        return
    if home.identity.exists():
        shutil.rmtree(home.path / "identity.old", ignore_errors=True)
        os.rename(home.identity, home.path / "identity.old")
    os.rename(_staged_identity(home), home.identity)
    sync_folder(home.path)


def _encode_certificates(*ders: bytes) -> bytes:
    return "".join(ssl.DER_cert_to_PEM_cert(der) for der in ders).encode()


def _encode_key(key: Ed25519PrivateKey) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _read_certificates(path: Path, count: int) -> list[bytes]:
    blocks = _read(path).split(ssl.PEM_FOOTER)[:-1]
    try:
        certificates = [ssl.PEM_cert_to_DER_cert(block.strip() + "\n" + ssl.PEM_FOOTER) for block in blocks]
    except ValueError:
        certificates = []
    if len(certificates) != count:
        raise _identity_error(f"{path} does not hold {'a certificate' if count == 1 else f'{count} certificates'}.")
    return certificates


def _read_key(path: Path) -> Ed25519PrivateKey:
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    try:
        key = load_pem_private_key(_read(path).encode(), None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, Ed25519PrivateKey):
        raise _identity_error(f"{path} does not hold an Ed25519 key without a passphrase.")
    restrict_permissions(path, 0o600)
    return key


def _read(path: Path) -> str:
    try:
        return path.read_bytes().decode("ascii", errors="replace")
    except FileNotFoundError:
        raise _identity_error(f"{path} is missing.") from None
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}.") from None


def _identity_error(sentence: str) -> IdentityDamaged:
    return IdentityDamaged(sentence, "put the file back from a copy, or take a new identity: chinwag join LINK")
