"""The reuse of a dataset's stored reading and encoding, and of its header for files that have lost
it, such as a log that was truncated in place.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path

from ..home.datasets import Dataset, DatasetRegistry
from ..learning.errors import DataError
from ..tabular.io.source_spec import Source, join_option_names
from ..tabular.io.table import MissingHeader, read_table
from ..text.errors import ControlError
from .declared_headers import check_declared_header
from .stored_encodings import restore_encoding
from .stored_readings import restore_reading


def restore_header(
    home: Path | str | None,
    source: str,
    dataset_name: str | None = None,
    *,
    may_extend: bool = True,
    is_used: bool = False,
) -> str:
    """Return `source` with the reading and the encoding of its dataset, and with the column names
    that the dataset last had if one of its files has no header. Raises DataError, also if a header
    option no longer fits.

    They become part of the source, so that a snapshot of the files can be read again without the
    registry. Pass `dataset_name` if the dataset is about to be pointed at `source`, and therefore
    does not read it yet. `restore_reading` explains the other arguments.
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
        if "like" in parsed.layout:
            parsed = replace(parsed, layout={**parsed.layout, "like": ""})
        parsed = _add_names(parsed, dataset if dataset_name is None else registry.get(dataset_name))
        if dataset is not None and not parsed.is_bundled:
            parsed = restore_reading(
                Path(home), dataset, parsed, may_extend=may_extend, is_used=is_used
            )
    except ControlError as error:
        raise DataError(error.sentence, error.next) from None
    return source if parsed == Source.parse(source) else str(parsed)


def _add_names(source: Source, dataset: Dataset | None) -> Source:
    # The registry holds the columns of a pivoted table, not those of its file.
    has_own_names = "header" in source.layout or "pivot" in source.layout
    if dataset is None or not dataset.columns or has_own_names or not _lacks_header(source):
        return source
    return replace(source, layout={**source.layout, "names": join_option_names(dataset.columns)})


def _lacks_header(source: Source) -> bool:
    with contextlib.suppress(DataError):  # The job that reads the rows reports any other problem.
        try:
            read_table(source)
        except MissingHeader:
            return True
    return False
