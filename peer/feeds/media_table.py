"""The table of vectors that mirrors a folder of files or the text column of a table.

A database beside the table keeps each vector under the hash of its content, and each file's hash
under its path. Only new content is therefore encoded, also after a move or an interruption. The
table has one row for each distinct content, so copies cannot fall on both sides of the test split.
It holds no file names, so that renaming files does not make their rows look new. Two columns after
the label give the subfolder and the burst of each file, by which the test examples are chosen.
"""

from __future__ import annotations

import csv
import hashlib
import math
import os
import secrets
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import astuple, dataclass, replace
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

import numpy as np
from numpy.typing import NDArray

from ..home.atomic_files import TEMPORARY_SUFFIX, make_private_file
from ..learning.embeddings import NOUNS, VECTOR_UNITS
from ..learning.errors import DataError, describe_os_error
from ..media.examples import Example, Listing, Skipped, find_subfolder
from ..media.groups import Fingerprint, Member, assign_groups, parse_time
from ..media.limits import UnreadableError, open_example, stamp_file
from ..media.losses import describe_indistinct, describe_losses
from ..tabular.io.cells.label_text import fold_separators
from ..worker.media_split import BURST_PREFIX, FOLDER_COLUMN, TAUGHT_COLUMN
from .encoder_requests import EncodedContent
from .media_sources import compute_stamp, list_source
from .storage import Feed, FeedState, MediaSettings
from .table_update import TableUpdate, format_lines
from .taught_examples import TaughtExamples

if TYPE_CHECKING:
    from ..media.encoders import Encoder

DATABASE_FILE: Final = "vectors.db"

SCHEMA: Final = """
PRAGMA secure_delete = ON;
CREATE TABLE IF NOT EXISTS files (path BLOB PRIMARY KEY, stamp TEXT, hash BLOB);
CREATE TABLE IF NOT EXISTS vectors (hash BLOB UNIQUE, vector BLOB, problem TEXT);
CREATE TABLE IF NOT EXISTS prints (hash BLOB UNIQUE, taken_at REAL, camera TEXT, sketch BLOB);
CREATE TABLE IF NOT EXISTS groups (hash BLOB UNIQUE, first_hash BLOB);
CREATE TABLE IF NOT EXISTS taught (hash BLOB UNIQUE);
"""

STORED_TYPE: Final = "<i2"

COMMIT_INTERVAL_S: Final = 2.0
"""The most work that is lost if the process is killed."""

MAX_VALUES: Final = 30_000_000
"""The limit on examples times the width of a vector. The table then stays below the 256 MiB that
the reader accepts.
"""

Copies = dict[bytes, list[Example]]
"""The examples that have each content, by its hash."""


@dataclass(frozen=True, slots=True)
class MediaUpdate:
    """The outcome of an update. `classes` counts the rows of each label, and `n_groups` the bursts
    and the examples that belong to none.
    """

    state: FeedState
    classes: Counter[str]
    n_encoded: int
    n_copies: int
    skipped: list[Skipped]
    n_groups: int


@dataclass(frozen=True, slots=True)
class _Row:
    """A usable content. `loss` says what its vector lacks, if anything."""

    key: bytes
    example: Example
    label: str
    vector: NDArray[np.int16]
    loss: str


class OutOfTimeError(Exception):
    """An update has used up its time. The next one goes on where it stopped."""


class MediaTable:
    """The vectors of one media feed. All methods raise DataError."""

    def __init__(self, feed: Feed, settings: MediaSettings) -> None:
        self._feed = feed
        self._settings = settings
        self._taught = TaughtExamples.of_feed(feed, settings)

    def update(
        self,
        load_encoder: Callable[[], Encoder],
        on_progress: Callable[[int, int], None] = lambda done, total: None,
        *,
        time_limit_s: float = math.inf,
        encoded: Mapping[bytes, EncodedContent] | None = None,
        is_in_use: bool = False,
    ) -> MediaUpdate:
        """Encode the new examples and write the table.

        `load_encoder` is called only if `encoded` lacks the hash of any. `on_progress` receives the
        numbers of encoded and of new examples. Raises OutOfTimeError once hashing or encoding has
        taken `time_limit_s`. If a task already reads the table (`is_in_use`), new examples from the
        page are marked as taught.
        """
        stamp = compute_stamp(self._settings)
        listing = self._list_examples()
        with self._connect() as database:
            copies = self._hash_examples(database, listing, time_limit_s)
            self._drop_training_copies(copies, listing.skipped)
            known = {key for (key,) in database.execute("SELECT hash FROM vectors")}
            new = [key for key in copies if key not in known]
            if is_in_use and known:
                taught = [[key] for key in new if all(map(self._taught.holds, copies[key]))]
                with database:
                    database.executemany("INSERT OR IGNORE INTO taught VALUES (?)", taught)
            new = _store_encoded(database, new, encoded or {})
            changed: list[Skipped] = []
            if new:
                encoder = load_encoder()
                changed = self._encode(database, encoder, copies, new, on_progress, time_limit_s)
                listing.skipped.extend(changed)
            rows = self._collect_rows(database, copies, listing.skipped)
            groups = self._group_rows(database, rows)
            marked = {key for (key,) in database.execute("SELECT hash FROM taught")}
            self._write_table(rows, groups, marked)
            self._forget_deleted(database, listing, known - copies.keys())
        state = FeedState(rows=len(rows), updated_at=time.time(), stamp=stamp)
        state.warning = self._describe_losses(rows)
        if changed:
            state.stamp = None  # Update again, even if the folder comes back as it was.
        if listing.skipped:
            state.record_skip(str(listing.skipped[-1]), len(listing.skipped))
        n_copies = sum(len(examples) - 1 for examples in copies.values())
        classes = Counter(row.label for row in rows)
        n_groups = len(rows) if groups is None else len(set(groups))
        return MediaUpdate(state, classes, len(new), n_copies, listing.skipped, n_groups)

    def find_examples(self, vectors: Sequence[Sequence[int]]) -> list[Example | None]:
        """Return the example from which each vector was made, or None if it no longer exists."""
        with self._connect() as database:
            copies = self._hash_examples(database, self._list_examples(), math.inf)
            examples: list[Example | None] = []
            for vector in vectors:
                stored = np.array(vector, STORED_TYPE).tobytes()
                rows = database.execute("SELECT hash FROM vectors WHERE vector = ?", [stored])
                examples.append(next((copies[key][0] for (key,) in rows if key in copies), None))
        return examples

    def forget_failures(self) -> None:
        """Make the next update try the unreadable files again."""
        with self._connect() as database:
            database.execute("DELETE FROM vectors WHERE vector IS NULL")

    @contextmanager
    def _connect(self) -> Iterator[sqlite3.Connection]:
        """Open the database. The work that was done is committed even after an interruption."""
        path = self._feed.folder / DATABASE_FILE
        try:
            make_private_file(path)
            with closing(sqlite3.connect(path, timeout=60.0)) as database:
                database.executescript(SCHEMA)
                try:
                    yield database
                finally:
                    database.commit()
        except (OSError, sqlite3.Error) as error:
            raise DataError(
                f"{self._feed.folder} cannot be written: {describe_os_error(error)}.",
                f"free some disk space; if {DATABASE_FILE} is damaged, delete it",
            ) from None

    def _list_examples(self) -> Listing:
        listing = Listing([], []) if self._taught.is_source else list_source(self._settings)
        listing = self._taught.apply_renamed_labels(listing)
        listing.examples.extend(self._taught.list_examples())
        return listing

    def _hash_examples(
        self, database: sqlite3.Connection, listing: Listing, time_limit_s: float
    ) -> Copies:
        """Group the examples by their content, and add the unreadable ones to `listing.skipped`."""
        stored = {row[:2]: row[2] for row in database.execute("SELECT * FROM files")}
        deadline = time.monotonic() + time_limit_s
        copies: Copies = {}
        with _StoredRows(database) as new_files:
            for example in listing.examples:
                if isinstance(example.content, str):
                    key = hashlib.sha256(example.content.encode(errors="replace")).digest()
                    copies.setdefault(key, []).append(example)
                    continue
                version = (os.fsencode(example.content), stamp_file(example.content))
                if version not in stored:
                    try:
                        stored[version] = self._hash_file(example.content)
                    except UnreadableError as error:
                        listing.skipped.append(Skipped(example.name, str(error)))
                        continue
                    new_files.add("files", *version, stored[version])
                    if time.monotonic() > deadline:
                        raise OutOfTimeError
                copies.setdefault(stored[version], []).append(example)
        return copies

    def _hash_file(self, path: Path) -> bytes:
        digest = hashlib.sha256()
        with open_example(path, self._settings.embedding.medium) as file:
            try:
                while block := file.read(2**20):
                    digest.update(block)
            except OSError as error:
                raise UnreadableError(f"cannot be read: {describe_os_error(error)}") from None
        return digest.digest()

    def _drop_training_copies(self, copies: Copies, skipped: list[Skipped]) -> None:
        """Remove the test examples that are among the training examples too."""
        if self._settings.training_feed is None:
            return
        training = Feed(self._feed.folder.with_name(self._settings.training_feed))
        if not training.folder.exists():
            return
        with MediaTable(training, self._settings)._connect() as database:
            keys = [key for (key,) in database.execute("SELECT hash FROM vectors")]
        for key in keys:
            for example in copies.pop(key, ()):
                skipped.append(Skipped(example.name, "is also a training example"))

    def _encode(
        self,
        database: sqlite3.Connection,
        encoder: Encoder,
        copies: Copies,
        new: list[bytes],
        on_progress: Callable[[int, int], None],
        time_limit_s: float,
    ) -> list[Skipped]:
        """Store the vectors of the `new` contents, and return the files that have changed since
        they were hashed. Their results would stay under the hash of other content for good.
        """
        if len(copies) * encoder.width > MAX_VALUES:
            raise DataError(
                f"{self._settings.source} has {len(copies):,} distinct examples, and the limit for "
                f"this encoder is {MAX_VALUES // encoder.width:,}.",
                "use a part of them",
            )
        deadline = time.monotonic() + time_limit_s
        results = encoder.encode([copies[key][0].content for key in new])
        changed = []
        with _StoredRows(database) as new_rows:
            for done, result in enumerate(results, start=1):
                vector = None
                if result.vector is not None:
                    vector = result.vector.astype(STORED_TYPE).tobytes()
                key = new[result.index]
                example = copies[key][0]
                if _still_has_hash(database, example, key):
                    new_rows.add("vectors", key, vector, result.problem)
                    if result.fingerprint is not None:
                        new_rows.add("prints", key, *astuple(result.fingerprint))
                else:
                    changed.append(Skipped(example.name, "changed while it was being read"))
                on_progress(done, len(new))
                # Stopping within a batch would discard vectors that are already computed.
                can_stop = done < len(new) and done % encoder.batch_size == 0
                if can_stop and time.monotonic() > deadline:
                    raise OutOfTimeError
        return changed

    def _collect_rows(
        self, database: sqlite3.Connection, copies: Copies, skipped: list[Skipped]
    ) -> list[_Row]:
        """Return the rows in the order of their encoding, so that new ones are appended."""
        settings = self._settings
        rows = []
        spellings: dict[str, str] = {}
        for key, stored, problem in database.execute("SELECT * FROM vectors ORDER BY rowid"):
            if key not in copies:
                continue
            # A label that the owner gave in the page corrects that of the folder.
            label = _choose_label(list(filter(self._taught.holds, copies[key])) or copies[key])
            if stored is None or label is None:
                reason = problem if stored is None else "has a copy with another label"
                skipped += [Skipped(example.name, reason) for example in copies[key]]
                continue
            if settings.layout > 1:
                label = spellings.setdefault(fold_separators(label), label)
            vector = np.frombuffer(stored, STORED_TYPE)
            rows.append(_Row(key, copies[key][0], label, vector, problem))
        if not rows:
            example = f": {skipped[0]}" if skipped else ""
            noun = NOUNS[settings.embedding.medium]
            raise DataError(f"{settings.source} has no usable {noun}{example}.")
        return rows

    def _group_rows(self, database: sqlite3.Connection, rows: list[_Row]) -> list[bytes] | None:
        """Return the burst of each row, or None if the table has no groups."""
        if self._settings.layout == 1 or self._settings.text_column is not None:
            return None
        groups = dict(database.execute("SELECT * FROM groups").fetchall())
        if any(row.key not in groups for row in rows):
            stored = database.execute("SELECT * FROM prints")
            prints = {key: Fingerprint(*fields) for key, *fields in stored}
            members = []
            for row in rows:
                fingerprint = prints.get(row.key, Fingerprint())
                if fingerprint.taken_at is None and not self._taught.holds(row.example):
                    taken_at = parse_time(row.example.name.rpartition("/")[2])
                    fingerprint = replace(fingerprint, taken_at=taken_at)
                members.append(
                    Member(row.key, row.label, row.vector, fingerprint, groups.get(row.key))
                )
            assign_groups(members)
            assigned = [(each.key, each.group) for each in members if each.key not in groups]
            # Another process may have grouped the same rows meanwhile, and its choice stands.
            with database:
                database.executemany("INSERT OR IGNORE INTO groups VALUES (?, ?)", assigned)
            groups = dict(database.execute("SELECT * FROM groups").fetchall())
        return self._join_displaced_bursts(database, rows, [groups[row.key] for row in rows])

    def _join_displaced_bursts(
        self, database: sqlite3.Connection, rows: list[_Row], groups: list[bytes]
    ) -> list[bytes]:
        """Join each burst that is no longer the first of a class to the first burst of the table.

        Only first bursts are sure to be trained on. A merge or a corrected label could otherwise
        turn examples that the model has learned into test examples.
        """
        firsts: dict[str, bytes] = {}
        for row, group in zip(rows, groups, strict=True):
            firsts.setdefault(row.label, group)
        former = self._read_first_bursts(label_index=len(rows[0].vector))
        others = set(groups).difference(firsts.values())
        displaced = {group for group in others if _name_burst(group) in former}
        changes = [(groups[0], group) for group in displaced]
        with database:
            database.executemany("UPDATE groups SET first_hash = ? WHERE first_hash = ?", changes)
        return [groups[0] if group in displaced else group for group in groups]

    def _read_first_bursts(self, label_index: int) -> set[str]:
        """Return the name of each class's first burst in the table as it was last written."""
        firsts: dict[str, str] = {}
        with (
            suppress(FileNotFoundError, csv.Error),  # A damaged table is about to be replaced.
            self._feed.table.open(encoding="utf-8", errors="replace", newline="") as file,
        ):
            for cells in islice(csv.reader(file), 1, None):
                if len(cells) > label_index:
                    firsts.setdefault(cells[label_index], cells[-1])
        return set(firsts.values())

    def _write_table(
        self, rows: list[_Row], groups: list[bytes] | None, taught: set[bytes]
    ) -> None:
        settings = self._settings
        units = range(-VECTOR_UNITS, VECTOR_UNITS + 1)
        cells = np.array([f"{value / VECTOR_UNITS:.4f}," for value in units], dtype=object)
        names = [*settings.embedding.name_columns(len(rows[0].vector)), settings.target]
        if taught:
            names.append(TAUGHT_COLUMN)
        if groups is not None:
            names += self.name_group_columns()
        temporary = self._feed.folder / f"{secrets.token_hex(4)}{TEMPORARY_SUFFIX}"
        with closing(TableUpdate(self._feed.table, temporary)) as table:
            table.write(format_lines([names]))
            for index, row in enumerate(rows):
                others = [row.label]
                if taught:
                    others.append("yes" if row.key in taught else "no")
                if groups is not None:
                    others += [self._identify_subfolder(row.example), _name_burst(groups[index])]
                table.write(
                    "".join(cells[row.vector + VECTOR_UNITS]).encode() + format_lines([others])
                )
            table.commit()

    def name_group_columns(self) -> list[str]:
        """Return the names of the columns that follow the label, in a table with groups."""
        is_taken = self._settings.target.casefold() == FOLDER_COLUMN
        folder = f"sub{FOLDER_COLUMN}" if is_taken else FOLDER_COLUMN
        return [folder, f"{BURST_PREFIX}{self._feed.folder.name}"]

    def _identify_subfolder(self, example: Example) -> str:
        name = find_subfolder(example, is_in_class=self._settings.file_column is None)
        return f"g{hashlib.sha256(name.encode()).hexdigest()[:16]}"

    def _describe_losses(self, rows: list[_Row]) -> str | None:
        medium = self._settings.embedding.medium
        losses = [Skipped(row.example.name, row.loss) for row in rows if row.loss]
        warnings = describe_losses(losses, medium)
        if 2 * len(losses) < len(rows):
            labels = [row.label for row in rows]
            warnings += describe_indistinct([row.vector for row in rows], labels, medium)
        return " ".join(warnings) or None

    def _forget_deleted(
        self, database: sqlite3.Connection, listing: Listing, deleted: set[bytes]
    ) -> None:
        contents = (example.content for example in listing.examples)
        current = {os.fsencode(content) for content in contents if isinstance(content, Path)}
        gone = [row for row in database.execute("SELECT path FROM files") if row[0] not in current]
        database.executemany("DELETE FROM files WHERE path = ?", gone)
        for table in ("vectors", "prints", "groups", "taught"):
            database.executemany(f"DELETE FROM {table} WHERE hash = ?", [[key] for key in deleted])


class _StoredRows:
    """Inserts rows in short transactions, so that a command and the daemon can both write."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._pending: list[tuple[str, tuple[object, ...]]] = []
        self._committed_at = time.monotonic()

    def __enter__(self) -> _StoredRows:
        return self

    def __exit__(self, *exception: object) -> None:
        self._commit()

    def add(self, table: str, *row: object) -> None:
        self._pending.append((table, row))
        if time.monotonic() - self._committed_at > COMMIT_INTERVAL_S:
            self._commit()

    def _commit(self) -> None:
        with self._database:
            for table, row in self._pending:
                marks = ", ".join("?" * len(row))
                self._database.execute(f"INSERT OR REPLACE INTO {table} VALUES ({marks})", row)
        self._pending.clear()
        self._committed_at = time.monotonic()


def _name_burst(group: bytes) -> str:
    return f"g{group[:8].hex()}"


def _store_encoded(
    database: sqlite3.Connection, new: list[bytes], encoded: Mapping[bytes, EncodedContent]
) -> list[bytes]:
    """Store the vectors that are known already, and return the other `new` hashes."""
    with _StoredRows(database) as new_rows:
        for key in filter(encoded.__contains__, new):
            content = encoded[key]
            vector = np.array(content.vector, STORED_TYPE).tobytes()
            new_rows.add("vectors", key, vector, content.loss)
            if content.fingerprint is not None:
                new_rows.add("prints", key, *content.fingerprint)
    return [key for key in new if key not in encoded]


def _still_has_hash(database: sqlite3.Connection, example: Example, key: bytes) -> bool:
    """Return False if an example's file was moved or changed after it got the hash `key`."""
    if isinstance(example.content, str):
        return True
    version = [os.fsencode(example.content), stamp_file(example.content)]
    rows = database.execute("SELECT hash FROM files WHERE path = ? AND stamp = ?", version)
    return (key,) in rows.fetchall()


def _choose_label(copies: Sequence[Example]) -> str | None:
    """Return the most frequent label of the copies of one example, or None if there is a tie."""
    (label, count), *others = Counter(example.label for example in copies).most_common(2)
    if others and others[0][1] == count:
        return None
    return label
