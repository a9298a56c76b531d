"""The folders of media feeds, the changes to their sources, and their encoders."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from ..home.datasets import FEEDS_FOLDER
from ..learning.embeddings import Embedding
from ..learning.errors import DataError
from ..media.encoder_files import check_digest, find_encoder, require_media_extra
from ..media.examples import Listing, list_folder, list_texts, walk_files
from ..media.label_tables import find_label_table, find_root, list_labelled_files
from ..media.limits import stamp_file
from ..tabular.io.source_spec import Source
from ..text.errors import ControlError
from .storage import Feed, MediaSettings, find_feed, list_feeds

CURRENT_LAYOUT: Final = 2


def name_source(source: str) -> str:
    """Return a name for the dataset of a folder or table."""
    stem = Source.parse(source).path.name.partition(".")[0]
    return "-".join(re.findall(r"[a-z0-9]+", stem.lower()))[:40] or "media"


def name_dataset(settings: MediaSettings) -> str:
    """Return the name under which a feed's table is listed."""
    if settings.text_column is not None:
        return f"{name_source(settings.source)}-text"
    return name_source(str(_find_folder(settings)))


def _find_folder(settings: MediaSettings) -> Path:
    return Path(settings.source) if settings.file_column is None else find_root(settings.source)


def list_source(settings: MediaSettings) -> Listing:
    """List the examples of a feed's folder or table. Raises DataError."""
    medium = settings.embedding.medium
    if settings.text_column is not None:
        return list_texts(settings.source, settings.text_column, settings.target)
    if settings.file_column is not None:
        return list_labelled_files(settings.source, settings.file_column, settings.target, medium)
    return list_folder(Path(settings.source), medium)


def attach_label_table(settings: MediaSettings) -> MediaSettings:
    """Return settings that read the labels from a table of file names, if their source has one
    with the target.
    """
    table = None if settings.text_column else find_label_table(settings.source)
    if table is None or not table.gives_labels(settings.source, settings.target):
        return settings
    if table.medium != settings.embedding.medium or not table.find_column(settings.target):
        return settings
    return msgspec.structs.replace(settings, source=table.source, file_column=table.file_column)


def choose_layout(home: Path, settings: MediaSettings) -> MediaSettings:
    """Return the settings with the current layout, unless a stored feed has the same examples."""
    first = msgspec.structs.replace(settings, layout=1)
    current = msgspec.structs.replace(settings, layout=CURRENT_LAYOUT)
    if choose_media_feed(home, first).is_active and not choose_media_feed(home, current).is_active:
        return first
    return current


def choose_media_feed(home: Path, settings: MediaSettings) -> Feed:
    """Return the feed for these settings. Equal settings get the same one, and so its vectors."""
    identity = msgspec.structs.replace(settings, encoder_folder="")
    digest = hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:6]
    return Feed(home / FEEDS_FOLDER / f"media-{name_source(settings.source)}-{digest}")


def find_media_settings(home: Path, source: str) -> MediaSettings | None:
    """Return the settings of the media feed that writes the table `source`, or None."""
    feed = find_feed(home, source)
    settings = None if feed is None else feed.load_settings()
    return settings if isinstance(settings, MediaSettings) else None


def compute_stamp(settings: MediaSettings) -> str:
    """Return a text that changes whenever the examples do. Raises DataError."""
    if settings.text_column is not None:
        return str(Source.parse(settings.source).stat())
    digest = hashlib.sha256()
    if settings.file_column is not None:
        digest.update(str(Source.parse(settings.source).stat()).encode())
    for path in walk_files(_find_folder(settings)):
        digest.update(os.fsencode(path) + b"\0" + stamp_file(path).encode() + b"\0")
    return digest.hexdigest()


def list_encoder_folders(home: Path) -> Iterator[Path]:
    """Yield the folders of the encoders that this device's datasets use."""
    for feed in list_feeds(home):
        with suppress(ControlError):
            settings = feed.load_settings()
            if isinstance(settings, MediaSettings):
                yield Path(settings.encoder_folder)


def require_encoder(home: Path, embedding: Embedding, folder: Path | None = None) -> Path:
    """Return the folder of an embedding's encoder, without a download. Raises DataError.

    `folder` is the owner's choice, which is checked and never replaced by another.
    """
    require_media_extra()
    if folder is not None:
        check_digest(folder, embedding)
        return folder
    found = find_encoder(embedding, list_encoder_folders(home))
    if found is None:
        raise DataError(
            f"The encoder {embedding.encoder} is not on this device, or has changed.",
            "chinwag task accept TASK --data FOLDER   downloads it, or takes --encoder FOLDER",
        )
    return found
