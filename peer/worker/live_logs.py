"""The full read of a log that a logger is still writing, and the transfer of its tail from the
trainer to the daemon.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta, timezone, tzinfo
from pathlib import Path
from typing import Any, Final, get_origin

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..tabular.dates.time_zones import load_zone
from ..tabular.io.file_listing import list_files, measure_text_size
from ..tabular.io.formats.conversion_to_csv import MAX_FILE_BYTES
from ..tabular.io.source_spec import Source
from ..tabular.series.log_tail import LogTail, open_log
from ..tabular.settled_source import SettledSource
from ..text.user_messages import UserMessage
from .remembered_headers import restore_header

NEWEST_PART_BYTES: Final = 64 * 1024 * 1024
"""The part that is read of a log beyond the size limit. It holds the two months that a forecast
uses, at up to 750 bytes a minute.
"""


def open_live_log(
    task: Task, home: Path | str | None, source: str, mapping: Mapping[str, str]
) -> tuple[SettledSource, LogTail | None]:
    """Open a log like `open_log`, even if it has lost its header or outgrown the size limit. Raises
    DataError.
    """
    limited = limit_to_newest_part(source)
    # The task's own reads extend the dataset's reading. Another pass would delay the prediction.
    restored = restore_header(home, limited, may_extend=False)
    settled, tail = open_log(task, Source.parse(restored), mapping)
    if limited == source:
        return settled, tail
    label = Source.parse(source).label
    note = f"{label} exceeds the limit of {MAX_FILE_BYTES >> 20} MiB, so its newest {NEWEST_PART_BYTES >> 20} MiB are used."
    return replace(settled, table=replace(settled.table, notes=(note, *settled.table.notes))), tail


def limit_to_newest_part(source: str) -> str:
    """Return the newest part of a source that exceeds the size limit, and any other source as it
    is.
    """
    parsed = Source.parse(source)
    if _measure_source(parsed) <= MAX_FILE_BYTES:
        return source
    return str(parsed.select(f"#newest={NEWEST_PART_BYTES}"))


def _measure_source(source: Source) -> int:
    try:
        files = list_files(source.path) or [source.path]
        return sum(measure_text_size(file) for file in files if file.is_file())
    except OSError, ValueError:
        return 0  # The read reports the problem.


def encode_state(state: object) -> NDArray[np.uint8]:
    """Serialize a tail and its readings as an array for the trainer's pipe."""
    return np.frombuffer(msgspec.msgpack.encode(state, enc_hook=_encode_value), np.uint8)


def decode_state[T](encoded: NDArray[Any], kind: type[T]) -> T:
    """Restore the result of `encode_state`."""
    return msgspec.msgpack.decode(encoded.data, type=kind, dec_hook=_decode_value)


def _encode_value(value: object) -> object:
    if isinstance(value, UserMessage):
        return str(value)
    if isinstance(value, np.ndarray):
        return value.dtype.str, value.tobytes()
    if isinstance(value, np.generic):
        return value.item()
    if isinstance(value, timezone):
        return value.utcoffset(None).total_seconds()
    assert isinstance(value, tzinfo), type(value)
    return str(value)


def _decode_value(kind: type, value: Any) -> object:
    if kind is tzinfo and isinstance(value, str):
        return load_zone(value)
    if kind is tzinfo:
        return timezone(timedelta(seconds=value))
    if get_origin(kind) is Counter:
        return Counter(value)
    dtype, content = value
    return np.frombuffer(content, dtype)
