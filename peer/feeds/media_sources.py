"""The folders of media feeds, the changes to their sources, and their encoders."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from ..home.datasets import FEEDS_FOLDER
from ..learning.embeddings import Embedding
from ..learning.errors import DataError
from ..local_api.api_client import ControlError
from ..media.encoder_files import check_digest, find_encoder, require_media_extra
from ..media.examples import walk_files
from ..media.limits import stamp_file
from ..tabular.io.source_spec import Source
from .storage import Feed, MediaSettings, find_feed, list_feeds


def name_source(source: str) -> str:
    """Return a name for the dataset of a folder or table."""
    stem = Source.parse(source).path.name.partition(".")[0]
    return "-".join(re.findall(r"[a-z0-9]+", stem.lower()))[:40] or "media"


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
    for path in walk_files(Path(settings.source)):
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
