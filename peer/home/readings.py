"""Storage of each dataset's reading, in a file of its own.

Release 0.16.0 rewrites `datasets.json` without the fields that it does not know, so a rollback
would lose records that are stored there. The owner's answers about cells stay in that file, and in
the mappings of the work that follows them, where that release reads them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from ..tabular.io.reading import Reading
from ..text.errors import ControlError, Exit
from .atomic_files import make_private_folder, write_atomic
from .datasets import READINGS_FOLDER, DatasetRegistry

REPAIR_ADVICE: Final = "restore it from a backup, or delete it to infer the reading again"


class TableReading(msgspec.Struct, frozen=True):
    """A reading with the `state` of the files and answers that it covers, and the checksums of the
    table's first and last row.
    """

    reading: Reading
    state: str
    ends: tuple[int, ...]


class DatasetReading(msgspec.Struct, omit_defaults=True):
    """The owner's `answers` about a whole dataset, and its reading under each layout in use."""

    answers: dict[str, str] = {}
    layouts: dict[str, TableReading] = {}


def load_reading(home: Path, dataset_id: str) -> DatasetReading:
    """Return a dataset's record, which is empty until work uses it. Raises ControlError."""
    path = _locate(home, dataset_id)
    try:
        return msgspec.json.decode(path.read_bytes(), type=DatasetReading)
    except FileNotFoundError:
        return DatasetReading()
    except (OSError, msgspec.DecodeError) as error:
        raise ControlError(f"{path} cannot be read: {error}.", REPAIR_ADVICE, Exit.FAILED) from None


@contextmanager
def edit_reading(home: Path, dataset_id: str) -> Iterator[DatasetReading]:
    """Yield the latest state of a dataset's record for modification in place, and store it. Raises
    ControlError.
    """
    # The registry's lock covers all settings, and turns a failed write into a ControlError.
    with DatasetRegistry(home).edit():
        record = load_reading(home, dataset_id)
        yield record
        make_private_folder(home / READINGS_FOLDER)
        write_atomic(_locate(home, dataset_id), msgspec.json.encode(record))


def _locate(home: Path, dataset_id: str) -> Path:
    return home / READINGS_FOLDER / f"{dataset_id}.json"
