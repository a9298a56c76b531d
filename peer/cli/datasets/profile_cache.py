"""Cache of the column statistics (profile) of a large data file, so that successive commands scan
the file only once.

The profile contains column minima and maxima, so it is stored with the peer's private files. It is
valid until the file changes.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ... import __version__
from ...tabular.io.source_spec import stat_source
from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from protocol.cards.task_definitions import TaskDefinitions

    from ...tabular.profiling.dataset_profile import DataReport

LARGE_BYTES: Final = 16 * 1024 * 1024
"""File size from which profiles are cached and progress is shown. Reading this much takes about ten
seconds on a small device.
"""

CACHE_FILE: Final = "rows.json"


def load_profile(
    out: CommandOutput,
    source: str,
    target: str | None,
    kinds: Mapping[str, str] | None = None,
    value_map: Mapping[str, str] | None = None,
    definitions: TaskDefinitions | None = None,
) -> DataReport:
    """Return the column types and statistics of a data file, from the cache if possible. Raise
    DataError if it cannot be read.
    """
    from ...tabular.io.file_validation import source_label
    from ...tabular.profiling.dataset_profile import profile_source
    from ...worker.remembered_headers import restore_header

    source = restore_header(out.home, source)
    if not is_large(source):
        return profile_source(source, target, kinds, overrides=value_map, definitions=definitions)
    if (
        not kinds
        and not value_map
        and definitions is None
        and (cached := _read_cache(out.home, source, target)) is not None
    ):
        return cached
    with out.progress(f"reading {source_label(source)}") as on_progress:
        return profile_source(source, target, kinds, on_progress, value_map, definitions)


def is_large(source: str) -> bool:
    """Return True if `source` is a file of at least `LARGE_BYTES`."""
    return (stat_source(source) or (0, 0))[1] >= LARGE_BYTES


def cache_profile(home: Path, profile: DataReport) -> None:
    """Cache the column statistics of a data file if the file is large, replacing any previous
    entry.
    """
    import msgspec

    from ...home.atomic_files import write_atomic

    if is_large(profile.source):
        write_atomic(
            home / CACHE_FILE,
            msgspec.json.encode([__version__, stat_source(profile.source), profile], enc_hook=str),
        )


def _read_cache(home: Path, source: str, target: str | None) -> DataReport | None:
    import msgspec

    from ...tabular.profiling.dataset_profile import DataReport

    try:
        version, stamp, profile = msgspec.json.decode(
            (home / CACHE_FILE).read_bytes(), type=tuple[str, tuple[int, int, int], DataReport]
        )
    except OSError, msgspec.DecodeError:
        return None
    is_same = (version, stamp, profile.source, profile.target) == (
        __version__,
        stat_source(source),
        source,
        target,
    )
    return profile if is_same else None
