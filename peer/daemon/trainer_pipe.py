"""The messages on the pipe between the daemon and the trainer process.

    message     u32 header length | u64 body length | header | body (little-endian)
    header      msgpack: [record, [[name, shape], ...]]
    body        the arrays, concatenated in C order. They are little-endian float64, unless an
                integer dtype follows their shape.

Both processes come from one installation, so a record is written as the name of its class and the
values of its fields. Only Chinwag's own structs, dataclasses and named tuples can be restored.
"""

from __future__ import annotations

import dataclasses
import math
import struct
from importlib import import_module
from typing import Any, Final

import msgpack
import msgspec
import numpy as np

from protocol.tensors import Array, Arrays

from ..core.jobs import Job, JobResult
from ..text.user_messages import UserMessage, describe_message, restore_message

LENGTHS: Final = struct.Struct("<IQ")

MAX_HEADER_BYTES: Final = 4 * 1024 * 1024
"""Header size limit. It fits a 64 KiB task card with a mapping of 1,024 columns, or a response with
notes.
"""

MAX_BODY_BYTES: Final = 256 * 1024 * 1024
"""Body size limit. It fits the statistics, weights and control variate of one job, at up to 64 MiB
each.
"""

MESSAGE_CODE: Final = 0
RECORD_CODE: Final = 1
TUPLE_CODE: Final = 2
"""The msgpack extension types of a `UserMessage`, a record and a tuple in a record's field."""

RECORD_PACKAGES: Final = ("peer.", "protocol.")


class PipeError(Exception):
    """A message on the worker's pipe is malformed or too large."""


class JobHeader(msgspec.Struct, frozen=True):
    """The record that the daemon sends. The trainer answers it with a `JobResult`."""

    task: bytes
    job: Job[JobResult]


class ReadProgress(msgspec.Struct, frozen=True):
    """The fraction of a large file that the trainer has read so far."""

    fraction: float


def pack(record: object, arrays: Arrays) -> bytes:
    """Serialize a record and arrays into one pipe message. Raises PipeError if it is too large."""
    values = {
        name: np.asarray(a, dtype=None if np.asarray(a).dtype.kind in "iu" else "<f8")
        for name, a in arrays.items()
    }
    shapes = [
        [name, list(a.shape), *([] if a.dtype.kind == "f" else [a.dtype.str])]
        for name, a in values.items()
    ]
    head: bytes = msgpack.packb([_encode(record), shapes])
    body = b"".join(a.tobytes() for a in values.values())
    if len(head) > MAX_HEADER_BYTES or len(body) > MAX_BODY_BYTES:
        raise PipeError(f"a message of {len(head)} + {len(body)} bytes is too large")
    return LENGTHS.pack(len(head), len(body)) + head + body


def parse_lengths(prefix: bytes) -> tuple[int, int]:
    """Parse the header and body sizes from a length prefix. Raises PipeError if either exceeds its
    limit.
    """
    head, body = LENGTHS.unpack(prefix)
    if head > MAX_HEADER_BYTES or body > MAX_BODY_BYTES:
        raise PipeError(f"a message of {head} + {body} bytes is too large")
    return head, body


def unpack(head: bytes, body: bytes) -> tuple[object, dict[str, Array]]:
    """Deserialize a pipe message into its record and writable arrays."""
    record, shapes = _decode(head)
    arrays = {}
    start = 0
    for name, shape, *integer_type in shapes:
        dtype = np.dtype(integer_type[0] if integer_type else "<f8")
        end = start + dtype.itemsize * math.prod(shape)
        if end > len(body):
            raise PipeError("the body ends before the arrays do")
        arrays[name] = np.frombuffer(body[start:end], dtype).reshape(shape).astype(dtype.type)
        start = end
    if start != len(body):
        raise PipeError("bytes follow the arrays")
    return record, arrays


def _list_fields(kind: type) -> tuple[str, ...] | None:
    """Return the names of a record class's fields, or None for any other class."""
    if not kind.__module__.startswith(RECORD_PACKAGES):
        return None
    if issubclass(kind, msgspec.Struct):
        return kind.__struct_fields__
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    return getattr(kind, "_fields", None)


def _encode(value: object) -> object:
    """Replace the values whose types msgpack would lose by extension values."""
    if isinstance(value, UserMessage):
        return msgpack.ExtType(MESSAGE_CODE, msgpack.packb([value, describe_message(value)]))
    kind = type(value)
    names = _list_fields(kind)
    if names is not None:
        values = {name: getattr(value, name) for name in names}
        fields = {
            name: _encode_field(item) for name, item in values.items() if item is not msgspec.UNSET
        }
        return msgpack.ExtType(RECORD_CODE, msgpack.packb([kind.__module__, kind.__name__, fields]))
    if isinstance(value, dict):
        return {key: _encode(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_encode(item) for item in value]
    return value


def _encode_field(value: object) -> object:
    """Keep a field's tuple a tuple, so that the restored record is equal to the original."""
    if type(value) is tuple:
        return msgpack.ExtType(TUPLE_CODE, msgpack.packb([_encode_field(item) for item in value]))
    return _encode(value)


def _decode(data: bytes) -> Any:
    return msgpack.unpackb(data, strict_map_key=False, ext_hook=_decode_extension)


def _decode_extension(code: int, data: bytes) -> object:
    content = _decode(data)
    if code == MESSAGE_CODE:
        return restore_message(*content)
    if code == TUPLE_CODE:
        return tuple(content)
    module, name, fields = content
    kind = None
    if module.startswith(RECORD_PACKAGES):
        kind = getattr(import_module(module), name, None)
    if not isinstance(kind, type) or _list_fields(kind) is None:
        raise PipeError(f"{module}.{name} is not a record")
    return kind(**fields)
