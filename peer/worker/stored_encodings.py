"""The character encoding that a dataset keeps, so that appended rows cannot change how the earlier
ones are read.

It applies for as long as the file holds one of the cells from which it was chosen. A file that
holds none has been replaced, and its encoding is guessed again. An ASCII file stores no encoding.
Neither does a folder, whose files may differ, unless its owner names one.
"""

from __future__ import annotations

import shlex
import zlib
from dataclasses import replace
from pathlib import Path
from typing import Final

from ..home.datasets import Dataset, DatasetRegistry, StoredEncoding, find_by_reference
from ..learning.errors import DataError
from ..tabular.io.file_listing import list_files
from ..tabular.io.file_validation import sample_source
from ..tabular.io.reading import Reading, attach_reading, get_reading
from ..tabular.io.source_spec import Source
from ..tabular.io.text_encodings import (
    UTF_8,
    WESTERN,
    find_codec,
    guess_encoding,
    is_unicode,
    quote_cells,
)

N_CHECKSUMS: Final = 16
"""Number of cells by which a file is recognized. Any one of them suffices."""


def restore_encoding(home: Path, dataset: Dataset, source: Source) -> Source:
    """Return a source with the encoding of its dataset, and store that encoding if it is new.

    Raises DataError if the owner has yet to confirm it, and ControlError if it cannot be stored.
    """
    if source.is_bundled:
        return source
    if get_reading(source).is_encoding_guessed:
        layout = {name: value for name, value in source.layout.items() if name != "encoding"}
        source = replace(source, layout=layout, reading="")
    named = source.layout.get("encoding") or Source.parse(dataset.source).layout.get("encoding")
    try:
        files = list_files(source.path)
        cells = () if files else sample_source(source)
        samples = [cells]
        if files and dataset.encoding is None:
            samples = [sample_source(replace(source, location=str(file))) for file in files]
    except DataError, OSError, ValueError:
        return _select(source, named)  # The job that reads the rows reports the problem.
    if dataset.encoding is None and not named:
        for sample in samples:
            _require_unicode(dataset, source, sample)

    stored = _settle_encoding(dataset.encoding, cells, named)
    if stored != dataset.encoding:
        with DatasetRegistry(home).edit() as datasets:
            current = find_by_reference(datasets, dataset.id)
            if current is not None:
                current.encoding = stored
    if not named and stored.name == guess_encoding(cells).codec == UTF_8:
        return source  # Messages and commands quote the source, so it stays as it was written.
    if named or stored.name is None:
        return _select(source, named)
    return attach_reading(_select(source, stored.name), Reading(is_encoding_guessed=True))


def _settle_encoding(
    stored: StoredEncoding | None, cells: tuple[bytes, ...], named: str | None
) -> StoredEncoding:
    """Return what a dataset stores for a file with these cells. `named` is the owner's choice."""
    if not cells:
        # A log may be empty for a moment after its rotation.
        return stored or StoredEncoding()
    checksums = [zlib.crc32(cell) for cell in cells]
    name = find_codec(named) if named else None
    if stored is not None and name in (None, stored.name):
        remaining = set(stored.checksums).intersection(checksums)
        if remaining and 2 * len(remaining) >= len(stored.checksums):
            return stored
        if remaining:
            name = stored.name
    return StoredEncoding(name or guess_encoding(cells).likely, checksums[:N_CHECKSUMS])


def _require_unicode(dataset: Dataset, source: Source, cells: tuple[bytes, ...]) -> None:
    """Raise DataError for a legacy code page in a dataset that release 0.15.0 has registered.

    That release guessed by other rules and stored no encoding. A new guess could change labels.
    """
    guess = guess_encoding(cells).codec
    if guess is None or is_unicode(guess):
        return
    readings = [
        f"as {encoding}, it holds {quote_cells(cells, encoding)}"
        for encoding in dict.fromkeys([WESTERN, guess])
    ]
    confirmed = _select(Source.parse(dataset.source), guess)
    advice = "Name the one that reads it rightly, or utf-8 if those are stray bytes."
    raise DataError(
        f"{source.label} is not UTF-8, so confirm its encoding once: {'; '.join(readings)}. {advice}",
        shlex.join(["chinwag", "data", "add", str(confirmed)]),
    )


def _select(source: Source, encoding: str | None) -> Source:
    if not encoding:
        return source
    return replace(source, layout={**source.layout, "encoding": encoding})
