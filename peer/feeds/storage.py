"""The settings and the state of feeds, stored in one owner-only folder per feed.

feeds/KIND-NAME/feed.json     the settings, including the password
feeds/KIND-NAME/state.json    the outcome of the latest updates
feeds/KIND-NAME/NAME.csv      the table, which is registered as a dataset
"""

from __future__ import annotations

import re
import shutil
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any, Final

import msgspec

from ..home.atomic_files import make_private_folder, write_atomic
from ..home.datasets import FEEDS_FOLDER
from ..home.mqtt_settings import BrokerSettings
from ..learning.embeddings import Embedding
from ..text.errors import ControlError, Exit

SETTINGS_FILE: Final = "feed.json"
STATE_FILE: Final = "state.json"


class SqlSettings(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag="sql", tag_field="kind"
):
    """A table or query that is copied every `every_s` seconds. `url` is an SQLAlchemy URL without
    the password.
    """

    url: str
    password: str | None = None
    table: str | None = None
    query: str | None = None
    every_s: int
    timeout_s: int

    @property
    def address(self) -> str:
        """The URL without its options, which may hold further secrets."""
        return self.url.partition("?")[0]


class MqttSettings(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag="mqtt", tag_field="kind"
):
    """The topic filters whose messages are logged. With `every_s`, the messages of each such period
    are merged into one row.

    `earlier_topics` holds the filters that the feed had before, oldest first. They only decide the
    names of columns.
    """

    broker: BrokerSettings
    topics: tuple[str, ...]
    earlier_topics: tuple[tuple[str, ...], ...] = ()
    every_s: int | None = None
    max_bytes: int

    @property
    def address(self) -> str:
        return self.broker.url


class MediaSettings(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag="media", tag_field="kind"
):
    """Examples that are kept as vectors: a folder with one subfolder per class, or a table with
    texts in `text_column` or the names of files in `file_column`. `target` names the column of
    labels.

    With `layout` 2, the table also groups the examples for the test split, and spells each label
    in one way. A stored feed keeps its layout, so that its test examples stay the same.

    A feed of test examples leaves out those of `training_feed`, which is the name of a feed's
    folder.
    """

    source: str
    target: str
    embedding: Embedding
    encoder_folder: str
    text_column: str | None = None
    training_feed: str | None = None
    file_column: str | None = None
    layout: int = 1

    @property
    def address(self) -> str:
        return self.source

    @property
    def every_s(self) -> None:
        return None


Settings = SqlSettings | MqttSettings | MediaSettings


class FeedState(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The outcome of a feed's latest updates. Times are Unix timestamps in seconds.

    Attributes
    ----------
    columns, numeric_columns
        The columns of the table, and those of them that hold numbers.
    last_seen
        For an MQTT feed, the time of the latest value in each numeric column.
    sources
        For an MQTT feed, the topic and the keys that fill each column, as a JSON list.
    skipped, skipped_example
        The number of messages and values that were not recorded, and a description of the latest.
    updated_at
        When the table was last known to be current: the end of a query, or the arrival of a
        reading.
    error, next
        Why the feed has failed since `failing_since`, and a command or advice that may repair it.
    warning
        A problem that does not stop the feed.
    stamp
        For a media feed, the version of the source that the table reflects.
    """

    rows: int = 0
    columns: list[str] = []
    numeric_columns: list[str] = []
    last_seen: dict[str, float] = {}
    sources: dict[str, str] = {}
    skipped: int = 0
    skipped_example: str | None = None
    updated_at: float | None = None
    attempted_at: float | None = None
    failing_since: float | None = None
    error: str | None = None
    next: str | None = None
    warning: str | None = None
    stamp: str | None = None

    def record_failure(self, error: str, advice: str | None, now: float) -> None:
        """Record why the feed fails. The time of the first failure is kept."""
        self.error = error
        self.next = advice
        if self.failing_since is None:
            self.failing_since = now

    def record_skip(self, example: str, count: int = 1) -> None:
        """Count messages or values that are not recorded."""
        self.skipped += count
        self.skipped_example = example

    def clear_failure(self) -> None:
        """Record that the feed works."""
        self.error = None
        self.next = None
        self.failing_since = None


@dataclass(frozen=True, slots=True)
class Feed:
    """The folder of one feed."""

    folder: Path

    @property
    def kind(self) -> str:
        """One of "sql", "mqtt" and "media"."""
        return self.folder.name.partition("-")[0]

    @property
    def table(self) -> Path:
        return self.folder / f"{self.folder.name.partition('-')[2]}.csv"

    @property
    def is_active(self) -> bool:
        return (self.folder / SETTINGS_FILE).exists()

    def load_settings(self) -> Settings:
        """Return the feed's settings. Raises ControlError."""
        path = self.folder / SETTINGS_FILE
        try:
            settings: Settings = msgspec.json.decode(path.read_bytes(), type=Settings)
        except OSError, msgspec.MsgspecError:
            raise ControlError(
                f"{path} cannot be read.", "chinwag data add URL --name NAME --replace", Exit.FAILED
            ) from None
        return settings

    def save_settings(self, settings: Settings) -> None:
        """Store the settings, which activates the feed. Raises OSError."""
        write_atomic(
            self.folder / SETTINGS_FILE, msgspec.json.format(msgspec.json.encode(settings))
        )

    def load_state(self) -> FeedState:
        """Return the stored state, or an empty one if there is none."""
        try:
            return msgspec.json.decode((self.folder / STATE_FILE).read_bytes(), type=FeedState)
        except OSError, msgspec.MsgspecError:
            return FeedState()

    def save_state(self, state: FeedState) -> None:
        """Store the state if possible. On a full disk, the failure to write the table is the one to
        report.
        """
        with suppress(OSError):
            write_atomic(self.folder / STATE_FILE, msgspec.json.encode(state, enc_hook=str))

    def create_folder(self) -> None:
        """Create the owner-only folder. Raises OSError."""
        for folder in (self.folder.parent.parent, self.folder.parent, self.folder):
            make_private_folder(folder)

    def delete_folder(self) -> None:
        """Delete the feed with its table, and the parent folder if no other feed remains."""
        shutil.rmtree(self.folder, ignore_errors=True)
        with suppress(OSError):
            self.folder.parent.rmdir()

    def deactivate(self) -> None:
        """Delete the settings with their password, and keep the table."""
        (self.folder / SETTINGS_FILE).unlink(missing_ok=True)


def list_feeds(home: Path) -> list[Feed]:
    """Return the active feeds of a home folder."""
    return [Feed(path.parent) for path in sorted((home / FEEDS_FOLDER).glob(f"*/{SETTINGS_FILE}"))]


def find_feed(home: Path, source: str) -> Feed | None:
    """Return the active feed whose table a dataset's `source` names, or None."""
    for feed in list_feeds(home):
        if source == str(feed.table) or source.startswith(f"{feed.table}#"):
            return feed
    return None


def choose_folder(home: Path, kind: str, name: str) -> Feed:
    """Return an unused folder for a new feed. One that is added again under its name gets its
    former path, and thus its privacy budget.
    """
    stem = "-".join(re.findall(r"[a-z0-9]+", name.lower())) or "feed"
    candidates = (
        Feed(home / FEEDS_FOLDER / (f"{kind}-{stem}" if number == 1 else f"{kind}-{stem}-{number}"))
        for number in count(1)
    )
    return next(feed for feed in candidates if not feed.is_active)


def describe_feed(
    feed: Feed, name: str, settings: Settings | None, state: FeedState
) -> dict[str, Any]:
    """Return the status of the feed of the dataset `name` as JSON values, without any secret."""
    return {
        "dataset": name,
        "kind": feed.kind,
        "address": "" if settings is None else settings.address,
        "source": str(feed.table),
        "every_s": None if settings is None else settings.every_s,
        "rows": state.rows,
        "updated_at": state.updated_at,
        "failing_since": state.failing_since,
        "error": state.error,
        "next": state.next,
        "warning": state.warning,
        "skipped": state.skipped,
        "skipped_example": state.skipped_example,
    }
