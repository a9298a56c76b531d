"""The check that the header option of a dataset still fits its files, however they have changed.

The option overrides detection, so the reader cannot tell that it has become wrong. The dataset
therefore stores the headers that its files had when the option was first used. It keeps only
checksums of their cells, because a supposed header may be a person's row.

Appended rows leave a header as it was. Added, dropped and renamed columns raise no question either,
because tasks match columns by name.
"""

from __future__ import annotations

import contextlib
import shlex
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from ..home.datasets import Dataset, DatasetRegistry, find_by_reference
from ..learning.errors import DataError
from ..tabular.io.file_listing import list_files
from ..tabular.io.source_spec import Source, split_names
from ..tabular.io.table import MissingHeader, read_table
from ..text.formatting import join_names
from ..text.user_messages import UserMessage, suggest_options


def check_declared_header(home: Path, dataset: Dataset, source: Source) -> None:
    """Raise DataError if a source's header option no longer fits one of its files. At the first use
    of the option, store what they have.
    """
    option = source.layout.get("header")
    if option is None or source.is_bundled:
        return
    files = [source]
    with contextlib.suppress(OSError, ValueError):  # The job that reads the rows reports this.
        paths = list_files(source.path) or [source.path]
        files = [replace(source, location=str(path)) for path in paths]
    if option not in dataset.headers:
        _store_headers(home, dataset, option, files)
        return
    known = dataset.headers[option]
    for file in files:
        if option.isdecimal():
            problem = _check_line(file, option, known)
        else:
            problem = _check_names(file, option, known, is_alone=len(files) == 1)
        if problem is not None:
            raise DataError(problem, _suggest_answer(dataset, source))


def _store_headers(home: Path, dataset: Dataset, option: str, files: Sequence[Source]) -> None:
    """Store the files' headers. A file without one adds an empty header and its first line, which
    detection may take for a header once there are more rows.
    """
    headers = set()
    for file in files:
        names = _read_names(file, option if option.isdecimal() else "")
        headers.add(names)
        if names == ():
            headers.add(_read_names(file, "1"))
    checksums = sorted(_hash_names(names) for names in headers if names is not None)
    with DatasetRegistry(home).edit() as datasets:
        current = find_by_reference(datasets, dataset.id)
        if current is not None and checksums:
            current.headers[option] = checksums


def _check_line(file: Source, line: str, known: Sequence[list[int]]) -> str | None:
    """Return the problem if a line has lost most of its names, and is not the evident header."""
    names = _read_names(file, line)
    if not names:
        return None
    found = set(_hash_names(names))
    is_known = any(2 * len(found.intersection(header)) > len(header) for header in known)
    if is_known or names == _read_names(file, ""):
        return None
    return f"Line {line} of {file.label} was its header, but now holds {join_names(names)}."


def _check_names(
    file: Source, option: str, known: Sequence[list[int]], *, is_alone: bool
) -> str | None:
    """Return the problem if columns that are named by position may have another order now.

    The signs are a name that has moved, and a header in a file that had none. In a folder, only
    the first counts, because a new file is how rows are appended there.
    """
    names = _read_names(file, "")
    found = _hash_names(names or ())
    declared = _hash_names(split_names(option))
    if not names or found in (declared, *known):
        return None
    has_moved = any(
        name in header and header[position : position + 1] != [name]
        for header in (declared, *known)
        for position, name in enumerate(found)
    )
    if not has_moved and not (is_alone and [] in known):
        return None
    statement = f"{file.label} now has the header {join_names(names)}"
    return f"{statement}, so the setting “{option}” may no longer fit."


def _read_names(file: Source, header: str) -> tuple[str, ...] | None:
    """Return the names that a header option finds, () without a header, and None if the file cannot
    be read.
    """
    layout = {**file.layout, "header": header}
    layout = {name: layout[name] for name in ("encoding", "header", "newest") if layout.get(name)}
    try:
        return tuple(read_table(replace(file, layout=layout)).names)
    except MissingHeader:
        return ()
    except DataError:
        return None


def _hash_names(names: Iterable[str]) -> list[int]:
    return [zlib.crc32(name.casefold().encode(errors="replace")) for name in names]


def _suggest_answer(dataset: Dataset, source: Source) -> UserMessage:
    plain = replace(source, layout={**source.layout, "header": ""})
    command = shlex.join(
        ["chinwag", "data", "add", str(plain), "--name", dataset.name, "--replace"]
    )
    text = f"{command}   (with --header, to keep or change the setting)"
    if Source.parse(dataset.source).layout.get("header") != source.layout["header"]:
        text += "; a study keeps its own, until you accept it again with --data"
    return suggest_options(text, "confirm, change or clear the header", "header")
