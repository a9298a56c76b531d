"""The replies in an app's first step, with which the devices compare their copies of the app and
receive the initial arrays.

Flower sends one bundle to all nodes, whereas each owner copies the app here. Copies may differ on
purpose, for example in how they load their data, so a difference is only reported.
"""

from __future__ import annotations

import hashlib
import os
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final

import msgspec

from .project import Project

NAME_DIGEST_BYTES: Final = 6
CONTENT_DIGEST_BYTES: Final = 2
"""A checksum this short misses one change in 65,536. A longer one would let others confirm a guess
at a path or password in the file.
"""

MAX_VISITED_FOLDERS: Final = 500
MAX_FILES: Final = 1000
"""Limits that keep the comparison below a second if the project's folder also holds a data set or
other projects.
"""

MAX_LISTED_FILES: Final = 8
MAX_VERSION_LENGTH: Final = 40

SERVER_ENTRY: Final = "the server's name or arguments"


class RollCallReply(msgspec.Struct, frozen=True):
    """A device's version of the project, a checksum of each Python file by the digest of its name,
    and the author's initial arrays.
    """

    version: Annotated[str, msgspec.Meta(max_length=MAX_VERSION_LENGTH)]
    checksums: dict[bytes, bytes]
    initial_arrays: bytes = b""


def decode_reply(data: bytes | memoryview) -> RollCallReply | None:
    """Decode another device's reply. Malformed data counts as no reply."""
    try:
        return msgspec.msgpack.decode(data, type=RollCallReply)
    except msgspec.DecodeError:
        return None


class Manifest:
    """The version and the source files of this device's copy of a project. `task_id` salts the
    digests.
    """

    def __init__(self, project: Project, task_id: bytes) -> None:
        self._salt = task_id
        self._version = _read_version(project.folder)
        self._names: dict[bytes, str] = {}
        self._checksums: dict[bytes, bytes] = {}
        self._add(SERVER_ENTRY, str(project.server).encode())
        for path in _list_sources(project.folder):
            try:
                source = path.read_bytes()
            except OSError:
                continue
            # Git on Windows changes the line endings.
            self._add(path.relative_to(project.folder).as_posix(), source.replace(b"\r\n", b"\n"))

    def encode_reply(self, initial_arrays: bytes) -> bytes:
        return msgspec.msgpack.encode(RollCallReply(self._version, self._checksums, initial_arrays))

    def list_differences(self, other: RollCallReply) -> list[str]:
        """Name everything in which another copy differs. A file that only one copy has cannot be in
        use by identical code.
        """
        differences = []
        if other.version != self._version:
            differences.append(
                f"version {self._version or 'unset'} here and {other.version or 'unset'} there"
            )
        names = [
            name
            for key, name in self._names.items()
            if other.checksums.get(key) not in (None, self._checksums[key])
        ]
        differences += names[:MAX_LISTED_FILES]
        if len(names) > MAX_LISTED_FILES:
            differences.append(f"{len(names) - MAX_LISTED_FILES} more files")
        return differences

    def _add(self, name: str, content: bytes) -> None:
        key = hashlib.sha256(self._salt + os.fsencode(name)).digest()[:NAME_DIGEST_BYTES]
        self._names[key] = name
        self._checksums[key] = hashlib.sha256(self._salt + content).digest()[:CONTENT_DIGEST_BYTES]


def _read_version(folder: Path) -> str:
    try:
        document = tomllib.loads((folder / "pyproject.toml").read_text("utf-8"))
    except OSError, ValueError:
        return ""
    return str(document.get("project", {}).get("version", ""))[:MAX_VERSION_LENGTH]


def _list_sources(folder: Path) -> Iterator[Path]:
    """Yield the project's Python files, the shallowest first. Hidden folders and virtual
    environments are left out.
    """
    pending = [folder]
    n_files = 0
    for current in pending:
        try:
            entries = sorted(os.scandir(current), key=lambda entry: entry.name)
        except OSError:
            continue
        names = {entry.name for entry in entries}
        if current != folder and names & {"pyvenv.cfg", "conda-meta"}:
            continue
        for entry in entries:
            if entry.name.startswith("."):
                continue
            if entry.is_dir() and len(pending) < MAX_VISITED_FOLDERS:
                pending.append(Path(entry.path))
            elif entry.is_file() and entry.name.endswith(".py") and n_files < MAX_FILES:
                n_files += 1
                yield Path(entry.path)
