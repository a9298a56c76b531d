"""The examples that an owner has uploaded or named in the web page.

    examples/DATASET/LABEL/KEY.SUFFIX

They stay in the home folder, so the owner's own folders are never changed. A dataset consists of
its source and these examples. One that was uploaded has no other source. The key is a hash of the
content, so an example that is taught twice exists once, with its latest label.

If the owner renames or deletes a class of the source, `examples/DATASET/labels.json` records that.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import msgspec

from ..home.atomic_files import make_private_folder, replace_file, sync_folder, write_atomic
from ..home.datasets import FEEDS_FOLDER
from ..learning.errors import DataError, describe_os_error
from ..media.examples import Example, Listing, Skipped
from ..tabular.io.cells.label_text import fold_separators
from ..text.errors import ControlError
from .storage import Feed, MediaSettings, list_feeds

FOLDER: Final = "examples"
LABELS_FILE: Final = "labels.json"

MAX_EXAMPLE_BYTES: Final = 32 * 2**20
"""The largest example. A phone's photo of 48 megapixels takes about 20 MiB."""

MAX_EXAMPLES: Final = 5_000
MAX_TOTAL_BYTES: Final = 4 * 2**30
"""The limits for all datasets together, so that a browser cannot fill a small device's disk."""

KEY_DIGITS: Final = 24

UPLOAD_ID: Final = "uploads-[0-9a-f]{8}"
"""The pattern of the names of uploaded datasets."""

ABANDONED_AFTER_S: Final = 86_400
"""The age from which uploads that never became a dataset are deleted."""

_ESCAPED: Final = re.compile(r'[\x00-\x1f\x7f<>:"/\\|?*%]|^[. ]|[. ]$')
"""The characters of a label that some file system forbids or drops in the name of a folder."""


@dataclass(frozen=True, slots=True)
class TaughtExamples:
    """The examples of one dataset. `is_source` is True if the dataset has no others.

    Methods that write raise DataError.
    """

    folder: Path
    is_source: bool = False

    @classmethod
    def of_feed(cls, feed: Feed, settings: MediaSettings) -> TaughtExamples:
        """Return the examples that belong to a feed's source, whichever encoder reads it."""
        root = feed.folder.parent.parent.resolve() / FOLDER
        if Path(settings.source).parent.resolve() == root.resolve():
            return cls(root / Path(settings.source).name, is_source=True)
        identity = [settings.source, settings.embedding.medium]
        if settings.text_column is not None:
            identity += [settings.text_column, settings.target]
        digest = hashlib.sha256(repr(identity).encode()).hexdigest()
        return cls(root / f"taught-{digest[:16]}")

    @classmethod
    def of_upload(cls, home: Path, upload: str) -> TaughtExamples:
        """Return the examples of a dataset that has no other source."""
        assert re.fullmatch(UPLOAD_ID, upload)
        return cls(home.resolve() / FOLDER / upload, is_source=True)

    @classmethod
    def list_all(cls, home: Path) -> list[TaughtExamples]:
        """Return the examples of all datasets, and those of interrupted uploads."""
        folders = sorted((home.resolve() / FOLDER).glob("*/"))
        return [cls(folder, is_source=folder.name.startswith("uploads-")) for folder in folders]

    def list_examples(self) -> list[Example]:
        """Return the examples, ordered by their label."""
        paths = sorted(self.folder.glob("*/[0-9a-f]*"))
        labels = [unquote(path.parent.name) for path in paths]
        return [
            Example(f"{label}/{path.name}", label, path)
            for label, path in zip(labels, paths, strict=True)
        ]

    def compute_stamp(self) -> str:
        """Return a text that changes with the examples. It is empty if there never were any."""
        if not self.folder.exists():
            return ""
        names = [example.name for example in self.list_examples()]
        return hashlib.sha256(repr([names, self.load_renamed_labels()]).encode()).hexdigest()

    def holds(self, example: Example) -> bool:
        """Return True if an example of the dataset is one of these."""
        return isinstance(example.content, Path) and example.content.parent.parent == self.folder

    def find(self, key: str) -> Path | None:
        """Return the file of an example, or None. The key may come from a request."""
        if not re.fullmatch(rf"[0-9a-f]{{{KEY_DIGITS}}}", key):
            return None
        return next(self.folder.glob(f"*/{key}.*"), None)

    def check_room(self, upload: Path) -> None:
        """Raise DataError if the limits leave no room for a file."""
        sizes = [path.stat().st_size for path in self.folder.parent.glob("*/*/*")]
        if len(sizes) >= MAX_EXAMPLES or sum(sizes) + upload.stat().st_size > MAX_TOTAL_BYTES:
            raise DataError(
                f"A device keeps at most {MAX_EXAMPLES:,} uploaded examples, and "
                f"{MAX_TOTAL_BYTES >> 30} GiB of them. Delete some, or use a folder on the device."
            )

    def add(self, upload: Path, label: str, suffix: str) -> str:
        """Move a file of the home folder into the dataset, and return its key."""
        with upload.open("rb") as file:
            key = hashlib.file_digest(file, "sha256").hexdigest()[:KEY_DIGITS]
        existing = self.find(key)
        if existing is None:
            self.check_room(upload)
            self._move(upload, label, key + suffix)
        else:
            self.relabel(existing, label)
        return key

    def relabel(self, path: Path, label: str) -> None:
        """Give an example another label."""
        self._move(path, label, path.name)
        _remove_if_empty(path.parent)

    def delete(self, path: Path) -> None:
        """Delete one example."""
        with self._report_write_errors():
            path.unlink(missing_ok=True)
        _remove_if_empty(path.parent)

    def delete_all(self) -> None:
        """Delete all examples of the dataset. An upload also loses its tables of vectors."""
        shutil.rmtree(self.folder, ignore_errors=True)
        feeds = self.folder.parent.parent / FEEDS_FOLDER
        for folder in feeds.glob(f"media-{self.folder.name}-*"):
            Feed(folder).delete_folder()

    def relabel_class(self, formers: Iterable[str], label: str | None) -> list[str]:
        """Give a new label to the examples that have one of the `formers`, or delete them if it is
        None. Return their keys.
        """
        folded = set(map(fold_separators, formers))
        examples = [each for each in self.list_examples() if fold_separators(each.label) in folded]
        paths = [Path(example.content) for example in examples]
        for path in paths:
            if label is None:
                self.delete(path)
            else:
                self.relabel(path, label)
        return [path.stem for path in paths]

    def load_renamed_labels(self) -> dict[str, str | None]:
        """Return the new label for each folded label of the source. None marks a deleted class."""
        path = self.folder / LABELS_FILE
        if not path.exists():
            return {}
        try:
            return msgspec.json.decode(path.read_bytes(), type=dict[str, str | None])
        except OSError, msgspec.DecodeError:
            raise DataError(f"{path} cannot be read.", "repair or delete it") from None

    def rename_source_labels(
        self, source: Sequence[Example], formers: Iterable[str], label: str | None
    ) -> None:
        """Like `relabel_class`, for the examples of the `source`, which itself stays as it is."""
        folded = set(map(fold_separators, formers))
        renamed = self.load_renamed_labels()
        for original in {example.label for example in source}:
            current = renamed.get(fold_separators(original), original)
            if current is not None and fold_separators(current) in folded:
                renamed[fold_separators(original)] = label
        with self._report_write_errors():
            for folder in (self.folder.parent, self.folder):
                make_private_folder(folder)
            write_atomic(self.folder / LABELS_FILE, msgspec.json.encode(renamed))

    def apply_renamed_labels(self, source: Listing) -> Listing:
        """Return the listing of the source with the classes as the owner has changed them."""
        renamed = self.load_renamed_labels()
        if not renamed:
            return source
        listing = Listing([], source.skipped)
        for example in source.examples:
            label = renamed.get(fold_separators(example.label), example.label)
            if label is None:
                listing.skipped.append(Skipped(example.name, "has the label of a deleted class"))
            else:
                listing.examples.append(replace(example, label=label))
        return listing

    def _move(self, path: Path, label: str, name: str) -> None:
        subfolder = self.folder / _ESCAPED.sub(lambda match: f"%{ord(match[0]):02X}", label)
        with self._report_write_errors():
            for folder in (self.folder.parent, self.folder, subfolder):
                make_private_folder(folder)
            replace_file(path, subfolder / name)
            sync_folder(subfolder)

    @contextmanager
    def _report_write_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise DataError(f"The example cannot be stored: {describe_os_error(error)}.") from None


def find_taught_examples(feed: Feed) -> TaughtExamples | None:
    """Return the examples of a feed, or None if it is no media feed. Raises ControlError."""
    settings = feed.load_settings()
    return TaughtExamples.of_feed(feed, settings) if isinstance(settings, MediaSettings) else None


def delete_examples(home: Path, removed: Feed) -> None:
    """Delete the examples of a feed whose dataset is removed, unless another feed reads them."""
    with suppress(ControlError):
        examples = find_taught_examples(removed)
        others = [find_taught_examples(feed) for feed in list_feeds(home) if feed != removed]
        if examples is not None and examples not in others:
            examples.delete_all()


def delete_abandoned_uploads(home: Path) -> None:
    """Delete old uploads that never became a dataset."""
    with suppress(ControlError, OSError):
        used = {each.folder.name for each in map(find_taught_examples, list_feeds(home)) if each}
        for folder in (home / FOLDER).glob("uploads-*"):
            is_old = folder.stat().st_mtime < time.time() - ABANDONED_AFTER_S
            if is_old and folder.name not in used:
                TaughtExamples(folder).delete_all()


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()
