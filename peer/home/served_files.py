"""The files in which a device stores the models that it serves.

`served/<task id>.safetensors` is an exported model with one more metadata entry, the index. The
index says what the model was made from, and has a checksum of the whole file. The daemon reads only
the index, so this module imports no model code. `peer/worker/served_model.py` writes the rest.

The file can always be made again from the store and the rows, so a damaged one counts as missing.
"""

from __future__ import annotations

import hashlib
import io
import json
import zipfile
from collections.abc import Callable, Container, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from protocol.tensors import Array, Arrays

from ..core.events import TaskId
from ..core.model_jobs import Serving
from ..learning.score_fields import Importance, TreeGain
from ..tabular.io.source_spec import FileStamp, stat_source
from .atomic_files import make_private_folder, write_atomic
from .config import TaskTable

FOLDER: Final = "served"

INDEX: Final = "chinwag.index.1"
"""Key of the index in a file's metadata. A release with another layout must use another key."""

FINAL_ROWS: Final = "rows"
"""The suffix of the file that identifies the training rows with which a task ended."""

BLANK_CHECKSUM: Final = "?" * 64
"""The text that takes the checksum's place while the file is hashed."""


class RowsVersion(msgspec.Struct, frozen=True):
    """A task's data file, a digest of the settings that read it, and the state of its files."""

    source: str
    settings: str
    stamp: FileStamp | None
    test_stamp: FileStamp | None

    @classmethod
    def observe(cls, table: TaskTable) -> RowsVersion:
        """Return the present version of the rows that `table` names, without reading them."""
        defaults = TaskTable().serving | {"use": None, "default_use": "shared", "positive": None}
        reading = msgspec.structs.replace(table, **defaults)
        digest = hashlib.sha256(msgspec.json.encode(reading, order="sorted")).hexdigest()
        stamp = stat_source(table.source) if table.source else None
        test_stamp = stat_source(table.test) if table.test else None
        return cls(table.source or "", digest, stamp, test_stamp)

    @property
    def size_bytes(self) -> int:
        """The size of the data file, which is 0 while it is missing."""
        return 0 if self.stamp is None else self.stamp[1]


class Basis(msgspec.Struct, frozen=True):
    """The inputs of a served model: the owner's choice, the rows and the shared model's digest.

    `version` names that shared model if it is a kept one.
    """

    serving: Serving
    rows: RowsVersion
    model: str
    version: int | None = None

    def has_choice_of(self, other: Basis) -> bool:
        """Return True if both have the same variant, and the same kept model or none."""
        return self.serving == other.serving and self.version == other.version

    def has_settings_of(self, other: Basis) -> bool:
        """Return True if both have the same choice of model, file, mapping and split."""
        return self.has_choice_of(other) and self.rows.settings == other.rows.settings


class ServedIndex(msgspec.Struct, frozen=True):
    """The description of a stored model. `variant` names the one that the first target serves.

    `problem` says why the data file could not be used for `basis`, so that the model is older.
    `gain` is the last comparison with the variant `auto`. `epoch` is that of the shared model on
    which it builds. `importance` is unset in a file of release 0.16.0 or earlier.
    """

    basis: Basis
    variant: str
    problem: str | None = None
    gain: TreeGain | None = None
    checksum: str = BLANK_CHECKSUM
    epoch: int | None = None
    importance: Importance | msgspec.UnsetType | None = msgspec.UNSET
    local_columns: list[str] = []
    """The local columns from which the model has learned."""


def hash_shared_model(arrays: Arrays) -> str:
    """Return a digest of the arrays `statistics/…` and `weights/…`."""
    digest = hashlib.sha256()
    for name in sorted(arrays):
        if name.startswith(("statistics/", "weights/")):
            digest.update(np.ascontiguousarray(arrays[name], dtype=np.float64).tobytes())
    return digest.hexdigest()


def describe_fallback(variant: str, problem: str) -> str:
    """Return the note on a prediction that is made while the training file cannot be used."""
    return f"The training file cannot be used, so the stored {variant} model is served. {problem}"


def read_metadata(content: bytes) -> dict[str, str]:
    """Return the metadata of a safetensors file, which starts with its JSON header's length."""
    length = int.from_bytes(content[:8], "little")
    return dict(json.loads(content[8 : 8 + length])["__metadata__"])


class ServedFile:
    """The stored model of one task. Only the owner can read it, because it can reveal rows."""

    def __init__(self, home: Path | str, task: bytes) -> None:
        self.task = TaskId(task)
        self.path = Path(home, FOLDER, f"{task.hex()}.safetensors")
        self._stamp: FileStamp | None = None
        self._index: ServedIndex | None = None

    def read(self) -> tuple[ServedIndex, bytes] | None:
        """Return the index and the content of the file, or None if it is missing or damaged."""
        try:
            content = self.path.read_bytes()
            index = msgspec.json.decode(read_metadata(content)[INDEX], type=ServedIndex)
        except OSError, ValueError, KeyError, TypeError, msgspec.DecodeError:
            return None
        blank = content.replace(index.checksum.encode(), BLANK_CHECKSUM.encode(), 1)
        if hashlib.sha256(blank).hexdigest() != index.checksum:
            return None
        return index, content

    def read_index(self) -> ServedIndex | None:
        """Return the index, which is read again only if the file has changed."""
        stamp = stat_source(self.path)
        if stamp != self._stamp:
            found = self.read()
            self._index = None if found is None else found[0]
            self._stamp = stamp
        return self._index

    def write(self, content: bytes) -> None:
        """Fill in the checksum of `content`, and replace the file. Raises OSError."""
        checksum = hashlib.sha256(content).hexdigest()
        make_private_folder(self.path.parent)
        write_atomic(self.path, content.replace(BLANK_CHECKSUM.encode(), checksum.encode(), 1))

    def has_arrays(self, suffix: str) -> bool:
        return self._locate(suffix).exists()

    def read_arrays(self, suffix: str) -> dict[str, Array]:
        """Return the arrays that are stored beside the model, or none if they are damaged."""
        try:
            with np.load(io.BytesIO(self._locate(suffix).read_bytes())) as archive:
                return dict(archive)
        except OSError, ValueError, EOFError, zipfile.BadZipFile:
            return {}

    def write_arrays(self, suffix: str, arrays: Mapping[str, Any]) -> None:
        """Store private arrays beside the model, until that is deleted. Raises OSError."""
        content = io.BytesIO()
        np.savez(content, **arrays)
        make_private_folder(self.path.parent)
        write_atomic(self._locate(suffix), content.getvalue())

    def delete_arrays(self, suffix: str) -> None:
        self._locate(suffix).unlink(missing_ok=True)

    def _locate(self, suffix: str) -> Path:
        return self.path.with_name(f"{self.path.name}.{suffix}")

    def delete(self) -> None:
        """Delete the file, the arrays beside it, and any temporary copy that a crash has left."""
        for path in self.path.parent.glob(f"{self.path.name}*"):
            path.unlink(missing_ok=True)


def list_served_tasks(home: Path) -> list[TaskId]:
    """Return the tasks that have a stored model, or arrays beside one."""
    paths = Path(home, FOLDER).glob("[0-9a-f]" * 64 + ".safetensors*")
    return list({TaskId(bytes.fromhex(path.name[:64])) for path in paths})


def delete_models_of_columns(home: Path, withheld: Container[str]) -> None:
    """Delete the stored models that have learned from a local column which is now `withheld`."""
    for task in list_served_tasks(home):
        file = ServedFile(home, task)
        index = file.read_index()
        if index is not None and any(name in withheld for name in index.local_columns):
            file.path.unlink(missing_ok=True)  # The arrays beside it have no such column.


def delete_served_files(home: Path, is_selected: Callable[[str], bool]) -> None:
    """Delete the stored models whose data file satisfies `is_selected`, and the damaged ones."""
    for task in list_served_tasks(home):
        file = ServedFile(home, task)
        index = file.read_index()
        if index is None or is_selected(index.basis.rows.source):
            file.delete()
