"""Folders of pictures, sounds or texts as the source of a scenario.

They are encoded as on a device. The vectors stay in the user's cache folder, so that each file is
encoded once for all cells, workers and runs.
"""

from __future__ import annotations

import csv
import warnings
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

import numpy as np
import platformdirs

from peer.feeds.media_datasets import report_write_errors
from peer.feeds.media_sources import CURRENT_LAYOUT, choose_media_feed, compute_stamp
from peer.feeds.media_table import MediaTable
from peer.feeds.storage import Feed, MediaSettings
from peer.learning.embeddings import Embedding, Medium
from peer.media import encoder_files
from peer.media.examples import describe_skipped, detect_medium
from peer.media.label_tables import find_label_table
from peer.tabular.io.file_listing import list_entries, list_files
from peer.worker.media_split import FOLDER_COLUMN

from ..cells import Cell, ScenarioError
from .array_sources import ExampleSet

FOLDER_TARGET: Final = "class"


@dataclass(frozen=True, slots=True)
class MediaFolder:
    """A folder with one subfolder per class, or a table that names files in `file_column`."""

    source: str
    medium: Medium
    target: str = FOLDER_TARGET
    file_column: str | None = None


def find_media(cell: Cell) -> list[MediaFolder]:
    """Return the folders that a cell's source names or matches, or [] if it holds no media."""
    if not cell.data.has_file_source:
        return []
    path = (Path(cell.folder) / Path(cell.data.source).expanduser()).resolve()
    matches = None if path.is_dir() else list_entries(path)
    paths = [path] if matches is None else matches.others
    found = [folder for each in paths if (folder := _inspect(cell, each)) is not None]
    if len({folder.medium for folder in found}) > 1:
        raise ScenarioError(f"[data] source: the folders of {cell.data.source} differ in medium.")
    return found


def _inspect(cell: Cell, path: Path) -> MediaFolder | None:
    """Return the media of a folder. Its tables are learned from instead, unless they only give
    labels or the scenario names an encoder.
    """
    is_meant = cell.data.encoder is not None
    if not (path.is_dir() or is_meant):
        return None
    table = find_label_table(str(path))
    if table is not None:
        is_meant |= len(table.other_columns) == 1 or table.file_column == "file_name"
        if is_meant and table.gives_labels(str(path), cell.data.target or ""):
            target = cell.data.target or table.guess_target('add target = "COLUMN" to [data]')
            return MediaFolder(table.source, table.medium, target, table.file_column)
    medium = detect_medium(path) if is_meant or not list_files(path) else None
    return None if medium is None else MediaFolder(str(path), medium)


def locate_encoder(cell: Cell) -> str | None:
    """Return `[data] encoder`, with the folder that it may name as an absolute path."""
    if cell.data.encoder is None:
        return None
    folder = Path(cell.folder) / Path(cell.data.encoder).expanduser()
    return str(folder.resolve()) if folder.is_dir() else cell.data.encoder


def prepare_feed(cell: Cell, media: MediaFolder) -> tuple[Feed, MediaSettings]:
    """Return the feed of a folder's vectors. Only an encoder that the cell names is downloaded."""
    encoder_files.require_media_extra()
    name = locate_encoder(cell) or encoder_files.DEFAULT_ENCODERS[media.medium]
    if Path(name).is_absolute():
        folder = Path(name)
        name = encoder_files.name_folder(folder)
    elif (cached := encoder_files.find_cached(name, media.medium)) is not None:
        folder = cached
    elif cell.data.encoder is None:
        raise ScenarioError(
            f"The encoder {name} has to be downloaded from the Hugging Face Hub.",
            f'to agree, add encoder = "{name}" to [data]',
        )
    else:
        encoder_files.plan_download(name, media.medium)  # This refuses an unsuitable one.
        folder = encoder_files.download_encoder(name, media.medium)
    settings = MediaSettings(
        source=media.source,
        target=media.target,
        embedding=Embedding(media.medium, name, encoder_files.compute_digest(folder, media.medium)),
        encoder_folder=str(folder),
        file_column=media.file_column,
        layout=CURRENT_LAYOUT,
    )
    feed = choose_media_feed(platformdirs.user_cache_path("chinwag") / "scenarios", settings)
    with report_write_errors(feed):
        feed.create_folder()
    return feed, settings


def read_media(cell: Cell, media: MediaFolder) -> ExampleSet:
    """Return the vectors of a folder, after encoding its new files. Raises DataError."""
    site = cell.data.site if cell.data.partition == "sites" else None
    if site not in (None, FOLDER_COLUMN):
        raise ScenarioError(
            f'[data] site: the sites of media are subfolders, so write site = "{FOLDER_COLUMN}".'
        )
    feed, settings = prepare_feed(cell, media)
    return _read_version(feed, settings, compute_stamp(settings), has_sites=site is not None)


@lru_cache(maxsize=64)
def _read_version(feed: Feed, settings: MediaSettings, stamp: str, has_sites: bool) -> ExampleSet:
    if feed.load_state().stamp != stamp or not feed.table.exists():
        from peer.media.encoders import load_encoder

        load = partial(load_encoder, Path(settings.encoder_folder), settings.embedding)
        update = MediaTable(feed, settings).update(load)
        feed.save_state(update.state)
        for note in filter(None, [*describe_skipped(update.skipped, 5), update.state.warning]):
            warnings.warn(note, stacklevel=1)
    with feed.table.open(encoding="utf-8", newline="") as file:
        reader = csv.reader(file)
        names = next(reader)[:-3]
        vectors = []
        cells = []
        for line in reader:
            vectors.append(np.array(line[:-3], np.float64))
            cells.append(line[-3:])
    # The order of the table depends on when each file was first encoded, and a seed must not.
    X = np.array(vectors)
    order = np.lexsort(X.T)
    labels, subfolders, bursts = np.array(cells)[order].T
    return ExampleSet(X[order], labels, subfolders if has_sites else None, bursts, tuple(names))
