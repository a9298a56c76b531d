"""Tables that name files and give their labels, such as Hugging Face's metadata.csv.

A cell may hold a file's path, the end of its path, or its name without the suffix.
"""

from __future__ import annotations

import os
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ..learning.embeddings import NOUNS, Medium
from ..learning.errors import DataError
from ..tabular.io.file_listing import select_table_names
from ..tabular.io.source_spec import Source
from ..text.formatting import format_list
from .examples import (
    MEDIUM_OF_SUFFIX,
    Example,
    Listing,
    Skipped,
    format_path,
    get_medium,
    locate_column,
    walk_files,
)

if TYPE_CHECKING:
    from ..tabular.io.table import Table

LIKELY_NAME: Final = re.compile(r"meta|train|label|annotation", re.IGNORECASE)
"""Part of the usual names of such a table, and of a folder that holds only such tables."""

LABEL_COLUMNS: Final = ("label", "labels", "class", "category", "target")

N_SAMPLED_ROWS: Final = 200

MAX_TABLES: Final = 4
"""The number of a folder's tables that are tried. It may hold one for each day of a log."""


@dataclass(frozen=True, slots=True)
class LabelTable:
    """A table whose `file_column` names files of one medium.

    `n_folders` counts the top-level subfolders in which a sample of those files lies.
    """

    source: str
    medium: Medium
    file_column: str
    other_columns: tuple[str, ...]
    n_folders: int

    def find_column(self, name: str) -> str | None:
        """Return the table's spelling of a column other than that of the files, or None."""
        folded = {column.casefold(): column for column in self.other_columns}
        return name if name in self.other_columns else folded.get(name.casefold())

    def gives_labels(self, source: str, target: str) -> bool:
        """Return False if the table is a sidecar file of the folder `source`, whose subfolders are
        the classes.
        """
        return self.n_folders < 2 or not os.path.isdir(source) or bool(self.find_column(target))

    def guess_target(self, advice: str) -> str:
        """Return the only other column, or one with a usual name for labels. Raises DataError."""
        if len(self.other_columns) == 1:
            return self.other_columns[0]
        usual = list(filter(None, map(self.find_column, LABEL_COLUMNS)))
        if len(usual) == 1:
            return usual[0]
        raise DataError(
            f"{self.source} names {NOUNS[self.medium]}s. Specify which column holds their labels: "
            f"{format_list(self.other_columns)}.",
            advice,
        )


def find_root(source: str) -> Path:
    """Return the folder below which the files of a table are looked for."""
    folder = Path(source) if os.path.isdir(source) else Source.parse(source).path.parent
    is_for_tables = LIKELY_NAME.match(folder.name) and next(walk_files(folder), None) is None
    return folder.parent if is_for_tables else folder


class _FileIndex:
    """Finds the files that the cells of one table name."""

    def __init__(self, source: str) -> None:
        self.root = find_root(source)
        self._table = Source.parse(source).path

    @cached_property
    def _by_name(self) -> dict[str, list[Path]]:
        files = defaultdict(list)
        for path in walk_files(self.root):
            files[_fold_name(path.name)].append(path)
            if get_medium(path) != "text":
                files[_fold_name(path.stem)].append(path)
        return files

    def find(self, cell: str) -> list[Path]:
        """Return the files that fit a cell best. There are several if it is ambiguous."""
        written = Path(cell.strip().replace("\\", "/"))
        exact = self._table.parent / written
        if get_medium(written) is not None and os.path.isfile(exact):
            return [exact]
        fits = self._by_name.get(_fold_name(written.name), [])
        for depth, folder in enumerate(reversed(written.parent.parts)):
            fits = [path for path in fits if path.parts[-2 - depth :][0] == folder] or fits
        # Kaggle's train.csv describes train_images/, and test_images/ may reuse the names.
        prefix = re.split(r"[\W_]", self._table.name)[0]
        return [path for path in fits if self.name(path).startswith(prefix)] or fits

    def name(self, path: Path) -> str:
        return format_path(path.relative_to(self.root) if path.is_relative_to(self.root) else path)


def _fold_name(name: str) -> str:
    return unicodedata.normalize("NFC", name).casefold()


def find_label_table(source: str) -> LabelTable | None:
    """Return the table that names existing files, if `source` is one or is a folder with one."""
    from ..tabular.io.table import process_table
    from ..tabular.io.text_table import MissingHeader

    candidates = [source]
    is_folder = os.path.isdir(source)
    if is_folder:
        if next(walk_files(Path(source)), None) is None:
            return None
        names = sorted(select_table_names(os.listdir(source)))
        names = [name for name in names if get_medium(Path(name)) is None]
        names.sort(key=lambda name: ("train" not in name.lower(), not LIKELY_NAME.search(name)))
        candidates = [os.path.join(source, name) for name in names if "submission" not in name]
    inspect = partial(_inspect, is_folder=is_folder)
    for candidate in candidates[:MAX_TABLES]:
        with suppress(DataError):
            try:
                found = process_table(candidate, inspect)
            except MissingHeader:
                found = process_table(f"{candidate}#header=none", inspect) if is_folder else None
            if found is not None:
                return found
    return None


def _inspect(table: Table, *, is_folder: bool) -> LabelTable | None:
    block = next(iter(table.blocks()), None)
    if block is None or len(table.names) < 2:
        return None
    source = str(table.source)
    index = _FileIndex(source)
    samples = {
        name: [cell for cell in column[:: len(column) // N_SAMPLED_ROWS + 1] if cell]
        for name, column in zip(table.names, block.columns, strict=True)
    }
    named = [name for name, cells in samples.items() if _have_suffixes(cells)]
    # Any column could hold names without a suffix, so an ordinary table must not start a search.
    is_likely = len(table.names) <= 3 and LIKELY_NAME.search(table.source.path.name)
    keys = []
    if is_folder or (is_likely and _has_media_nearby(index.root)):
        keys = [name for name, cells in samples.items() if len(set(cells)) == len(cells) > 1]
    for name in named or keys:
        paths = [fits[0] for fits in map(index.find, samples[name]) if fits]
        if not named and 2 * len(paths) <= len(samples[name]):
            continue
        if is_folder and not paths:
            continue
        # The names of missing files must not be learned from either.
        media = Counter(filter(None, map(get_medium, paths or map(Path, samples[name]))))
        folders = {index.name(path).split("/")[0] for path in paths if path.parent != index.root}
        others = tuple(other for other in table.names if other != name)
        if paths or "text" not in media:
            return LabelTable(source, media.most_common(1)[0][0], name, others, len(folders))
    return None


def _have_suffixes(cells: Sequence[str]) -> bool:
    names = [cell for cell in cells if "://" not in cell]
    count = sum(os.path.splitext(name)[1].lower() in MEDIUM_OF_SUFFIX for name in names)
    return 2 * count > len(cells)


def _has_media_nearby(folder: Path) -> bool:
    paths = chain(folder.glob("*"), folder.glob("*/*"))
    return any(get_medium(path) in ("image", "sound") for path in paths)


def list_labelled_files(source: str, file_column: str, target: str, medium: Medium) -> Listing:
    """List the files that a table names, with their labels. Raises DataError."""
    from ..tabular.io.table import process_table

    index = _FileIndex(source)

    def read(table: Table) -> Listing:
        listing = Listing([], [])
        named: set[Path] = set()
        files = locate_column(table, file_column, "restore the column that names the files")
        labels = locate_column(table, target, "name the column of labels with --target")
        for block in table.blocks():
            rows = zip(block.lines, block.columns[files], block.columns[labels], strict=True)
            for line, cell, label in rows:
                fits = [path for path in index.find(cell) if get_medium(path) == medium]
                named.update(fits)
                if len(fits) == 1 and label:
                    listing.examples.append(Example(index.name(fits[0]), label, fits[0]))
                else:
                    reason = _explain_row(cell, fits, target, medium)
                    listing.skipped.append(Skipped(table.describe_line(line), reason))
        if listing.skipped and not listing.examples:
            raise DataError(
                f"{source} names no usable {NOUNS[medium]}: {listing.skipped[0]}.",
                "put the table into the folder that holds the files or their subfolders",
            )
        for path in _find_unnamed_neighbours(named, medium):
            reason = f"is not named in {table.source.path.name}"
            listing.skipped.append(Skipped(index.name(path), reason))
        return listing

    return process_table(source, read)


def _find_unnamed_neighbours(named: set[Path], medium: Medium) -> list[Path]:
    """Return the other files of the folders that hold named ones. Further folders, such as that of
    a test set, are not the table's subject.
    """
    if medium == "text":
        return []  # A README or a licence would count as an example.
    folders = {path.parent for path in named}
    paths = (path for folder in folders for path in folder.glob("[!.]*"))
    return sorted(path for path in paths if path not in named and get_medium(path) == medium)


def _explain_row(cell: str, fits: Sequence[Path], target: str, medium: Medium) -> str:
    if not fits:
        return f"names {cell!r}, which is not a {NOUNS[medium]} near the table"
    if len(fits) > 1:
        return f"names {cell!r}, which could be any of {len(fits)} files"
    return f"has no {target}"
