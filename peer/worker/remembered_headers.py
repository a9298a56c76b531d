"""The reuse of a dataset's accepted encoding, and of its header for files that have lost it, such
as a log that was truncated in place.
"""

from __future__ import annotations

import contextlib
import csv
import io
from dataclasses import replace
from pathlib import Path

from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError
from ..tabular.io.source_spec import Source
from ..tabular.io.table import MissingHeader, read_table
from ..text.errors import ControlError
from .declared_headers import check_declared_header
from .stored_encodings import restore_encoding


def restore_header(home: Path | str | None, source: str, dataset_name: str | None = None) -> str:
    """Return `source` with the encoding of its dataset, and with the column names that the dataset
    last had if one of its files has no header. Raises DataError, also if a header option no longer
    fits.

    Both become options of the source, so that a snapshot of the files can be read again without the
    registry. Pass `dataset_name` if the dataset is about to be pointed at `source`, and therefore
    does not read it yet.
    """
    parsed = Source.parse(source)
    if home is None:
        return source
    registry = DatasetRegistry(Path(home))
    try:
        dataset = registry.find(source)
        if dataset is not None:
            parsed = restore_encoding(Path(home), dataset, parsed)
        if earlier := registry.get(parsed.layout.get("like", "")) or dataset:
            check_declared_header(Path(home), earlier, parsed)
        if dataset_name is not None:
            dataset = registry.get(dataset_name)
    except ControlError as error:
        raise DataError(error.sentence, error.next) from None
    if "like" in parsed.layout:
        parsed = replace(parsed, layout={**parsed.layout, "like": ""})
    if parsed != Source.parse(source):
        source = str(parsed)
    # The registry holds the columns of a pivoted table, not those of its file.
    has_own_names = "header" in parsed.layout or "pivot" in parsed.layout
    if dataset is None or not dataset.columns or has_own_names or not _lacks_header(parsed):
        return source
    names = io.StringIO()
    csv.writer(names, lineterminator="").writerow(dataset.columns)
    return str(replace(parsed, layout={**parsed.layout, "names": names.getvalue()}))


def _lacks_header(source: Source) -> bool:
    with contextlib.suppress(DataError):  # The job that reads the rows reports any other problem.
        try:
            read_table(source)
        except MissingHeader:
            return True
    return False
