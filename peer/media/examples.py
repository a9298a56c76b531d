"""The examples in a folder with one subfolder per class, or in the text column of a table."""

from __future__ import annotations

import os
import shlex
import unicodedata
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ..learning.embeddings import NOUNS, Medium
from ..learning.errors import DataError, describe_os_error
from ..text.formatting import format_list, plural

if TYPE_CHECKING:
    from ..tabular.io.table import Table

RAW_SUFFIXES: Final = "dng cr2 cr3 nef arw raf orf rw2"
"""The suffixes of a camera's raw files. Pillow would read only the thumbnail in such a file, which
is a near copy of the JPEG file beside it.
"""

SUFFIXES: Final[dict[Medium, str]] = {
    "image": f"jpg jpeg jpe jfif png webp heic heif hif avif bmp gif tif tiff {RAW_SUFFIXES}",
    "sound": "wav wave flac ogg oga opus mp3 aif aiff caf m4a aac wma amr",
    "text": "txt md",
}
"""The file suffixes of each medium. Formats that cannot be decoded, such as M4A, are listed too, so
that their files are reported instead of being ignored like sidecar files.
"""

MEDIUM_OF_SUFFIX: Final = {
    f".{suffix}": medium for medium, suffixes in SUFFIXES.items() for suffix in suffixes.split()
}

SYSTEM_FOLDERS: Final = frozenset({"@eadir", "__macosx", "$recycle.bin", "#recycle", "lost+found"})
"""Folders in which file servers and archivers keep thumbnails, metadata and deleted files."""

SPLIT_FOLDERS: Final = frozenset(
    {"train", "training", "test", "testing", "val", "valid", "validation", "dev", "eval"}
)

MAX_EXCERPT_CHARACTERS: Final = 200

Content = Path | bytes | str
"""An input of an encoder: a file, the bytes of a file, or a text."""


@dataclass(frozen=True, slots=True)
class Example:
    """A labelled file or text. `name` is the path within the folder, or the start of the text."""

    name: str
    label: str
    content: Path | str


@dataclass(frozen=True, slots=True)
class Skipped:
    """A file or row that cannot be used. `reason` completes a sentence that begins with `name`."""

    name: str
    reason: str

    def __str__(self) -> str:
        return f"{self.name} {self.reason}"


@dataclass(frozen=True, slots=True)
class Listing:
    """The usable and the skipped examples of a folder or table."""

    examples: list[Example]
    skipped: list[Skipped]


def get_medium(path: Path) -> Medium | None:
    """Return the medium that a file's suffix indicates, in any letter case."""
    return MEDIUM_OF_SUFFIX.get(path.suffix.lower())


def walk_files(folder: Path, skipped: list[Skipped] | None = None) -> Iterator[Path]:
    """Yield the visible media files below a folder, ordered by name. Raises DataError.

    Links are followed, unless they lead back to a folder above them. Subfolders that cannot be
    read are appended to `skipped`.
    """

    def walk(current: Path, ancestors: tuple[str, ...]) -> Iterator[Path]:
        location = os.path.realpath(current)
        if location in ancestors:
            return
        try:
            entries = sorted(os.scandir(current), key=lambda entry: entry.name)
        except OSError as error:
            reason = f"cannot be read: {describe_os_error(error)}"
            if not ancestors:
                raise DataError(f"{folder} {reason}.") from None
            if skipped is not None:
                skipped.append(Skipped(format_path(current.relative_to(folder)), reason))
            return
        for entry in entries:
            if entry.name.startswith(".") or entry.name.lower() in SYSTEM_FOLDERS:
                continue
            path = Path(entry.path)
            if os.path.isdir(path):
                yield from walk(path, (*ancestors, location))
            elif get_medium(path) is not None:
                yield path

    return walk(folder, ())


def detect_medium(folder: Path) -> Medium | None:
    """Return the medium of most files in a folder's subfolders, or None. Raises DataError.

    Text files count only if there is nothing else, because they often annotate pictures and clips.
    """
    if not folder.is_dir():
        return None
    counts = Counter(get_medium(path) for path in walk_files(folder) if path.parent != folder)
    if len(counts) > 1:
        del counts["text"]
    return max(counts, key=counts.__getitem__, default=None)


def list_folder(folder: Path, medium: Medium) -> Listing:
    """List the files of one medium, labelled by their top-level subfolder. Raises DataError."""
    listing = Listing([], [])
    for path in walk_files(folder, listing.skipped):
        relative = path.relative_to(folder)
        name = format_path(relative)
        is_labelled = len(relative.parts) > 1
        if get_medium(path) == "text" and not (medium == "text" and is_labelled):
            continue
        if get_medium(path) != medium:
            listing.skipped.append(Skipped(name, f"is not a {NOUNS[medium]}"))
        elif path.suffix[1:].lower() in RAW_SUFFIXES.split():
            listing.skipped.append(Skipped(name, "is a camera's raw file"))
        elif not is_labelled:
            listing.skipped.append(Skipped(name, "is not in the subfolder of a class"))
        else:
            # macOS stores accents as separate characters, and other systems do not.
            label = unicodedata.normalize("NFC", name.partition("/")[0])
            listing.examples.append(Example(name, label, path))
    _check_classes(folder, medium, listing.examples)
    return listing


def _check_classes(folder: Path, medium: Medium, examples: Sequence[Example]) -> None:
    if not examples:
        raise DataError(
            f"{folder} has no subfolder with {NOUNS[medium]}s.",
            "put the files of each class into a subfolder that has the name of the class",
        )
    labels = sorted({example.label for example in examples})
    training = next((label for label in labels if "train" in label.lower()), labels[0])
    # Test examples often have no labels, and so no subfolders.
    is_nested = all(each.name.count("/") > 1 for each in examples if each.label == training)
    has_table = any((folder / training).glob("metadata.*"))
    if (is_nested or has_table) and all(label.lower() in SPLIT_FOLDERS for label in labels):
        raise DataError(
            f"The subfolders of {folder} are not classes: {format_list(labels)}.",
            f"use --data {shlex.quote(str(folder / training))}, and --test for the test examples",
        )


def list_texts(source: str, text_column: str, target: str) -> Listing:
    """List the texts of a table with their labels. Raises DataError."""
    from ..tabular.io.table import process_table

    def read(table: Table) -> Listing:
        listing = Listing([], [])
        text_index = locate_column(table, text_column, "name the column with --text COLUMN")
        target_advice = f"name it with --target, or on accepting with --map {target}=COLUMN"
        target_index = locate_column(table, target, target_advice)
        for block in table.blocks():
            rows = zip(
                block.lines, block.columns[text_index], block.columns[target_index], strict=True
            )
            for line, text, label in rows:
                if text.strip() and label:
                    listing.examples.append(Example(text[:MAX_EXCERPT_CHARACTERS], label, text))
                else:
                    absent = text_column if label else target
                    listing.skipped.append(Skipped(table.describe_line(line), f"has no {absent}"))
        return listing

    return process_table(source, read)


def locate_column(table: Table, name: str, advice: str) -> int:
    """Return the index of a column, whose name may differ in case. Raises DataError."""
    if name in table.names:
        return table.names.index(name)
    folded = [each.casefold() for each in table.names]
    if folded.count(name.casefold()) == 1:
        return folded.index(name.casefold())
    raise DataError(
        f"{table.source.label} has no column {name!r}; it has {format_list(table.names)}.", advice
    )


def find_subfolder(example: Example, *, is_in_class: bool) -> str:
    """Return the visit or site of a file, or "" if it has none.

    That is the folder just below that of its class, or else the folder that holds the file.
    """
    folders = example.name.split("/")[:-1]
    return "/".join(folders[1:2] if is_in_class else folders)


def expand_folders(paths: Sequence[Path], medium: Medium) -> list[Path]:
    """Replace each folder by its files of one medium, at any depth. Raises DataError."""
    files = []
    for path in paths:
        if not path.is_dir():
            files.append(path)
            continue
        found = [file for file in walk_files(path) if get_medium(file) == medium]
        if not found:
            raise DataError(f"{path} contains no {NOUNS[medium]}s.")
        files += found
    return files


def format_path(path: Path) -> str:
    """Return a path with forward slashes, in which bytes that are not UTF-8 are escaped."""
    return os.fsencode(path.as_posix()).decode(errors="backslashreplace")


def describe_skipped(skipped: Sequence[Skipped], limit: int | None = None) -> list[str]:
    """Return lines that count the skipped examples and name the first `limit`, or all."""
    if not skipped:
        return []
    lines = [f"Skipped {plural(len(skipped), 'example')}:"]
    lines += [f"  {each}" for each in skipped[:limit]]
    if limit is not None and len(skipped) > limit:
        lines.append(f"  and {len(skipped) - limit:,} more")
    return lines
