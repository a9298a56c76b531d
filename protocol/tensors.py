"""Serialization and validation of named arrays (SPEC 5.3).

Names and shapes are never transmitted. Both peers derive the manifest from the task and compare its
digest. A payload contains only the concatenated values, little-endian and in C order, so its size
is known in advance. The encodings are:

    f64, f32, f16    IEEE 754 values
    int8             an f32 scale per array, then one stochastically rounded byte in -127..127 per
                     value; value = scale * byte

Values are float64 in memory. Both peers compute their updates from the transmitted values, so the
updates cancel in every encoding.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import accumulate
from typing import Any, Final

import msgpack
import numpy as np
from numpy.typing import NDArray

from .light_dataclasses import dataclass
from .messages import ENCODINGS, MAX_PAYLOAD_BYTES

Array = NDArray[np.float64]
Arrays = Mapping[str, Array]
"""One part of a task's state in memory, as float64 arrays by name."""

MAX_TENSORS: Final = 4096
"""Maximum arrays per state. The largest neural networks trained on one device have a few
hundred.
"""

MAX_DIMENSIONS: Final = 8
"""Maximum dimensions per array. NumPy allows 64, but models rarely use more than 5."""

MAX_NAME_BYTES: Final = 128
"""Maximum length of an array name in bytes. For comparison,
"encoder.layers.11.attention.out_proj.weight" has 43.
"""

MAX_CHUNK_BYTES: Final = 256 * 1024
"""Maximum data per chunk. Large writes block the event loop: 223 ms for 64 MiB at once, compared
with 2.3 ms at this size.
"""

MAX_F16: Final = 6e4
"""Maximum magnitude that can be sent as f16. It is below the format's limit of 65,504 so that
rounding cannot overflow.
"""

MAX_F32: Final = 3e38
"""Maximum magnitude that can be sent as f32, or as int8 with its f32 scale. The format's limit is
3.4e38.
"""

RULES: Final = ("mean", "min", "max", "union")
"""Names of the merge rules that `merge_rules.py` implements."""

_DTYPE: Final[Mapping[str, np.dtype[Any]]] = {
    "f64": np.dtype("<f8"),
    "f32": np.dtype("<f4"),
    "f16": np.dtype("<f2"),
    "int8": np.dtype("i1"),
}
_MAX_MAGNITUDE: Final = {
    "f64": np.finfo(np.float64).max,
    "f32": MAX_F32,
    "f16": MAX_F16,
    "int8": MAX_F32,
}
_SCALE: Final = np.dtype("<f4")


class BadTensor(ValueError):
    """Base class of errors for invalid manifests, arrays and payloads."""


class BadManifest(BadTensor):
    """An array layout has invalid names, shapes or merge rules, or exceeds the size limit."""


class WrongSize(BadTensor):
    """A payload length or array shape does not match the declared array layout."""


class NotFiniteValue(BadTensor):
    """A value is NaN, infinite or outside the range of the encoding."""


class BadScale(BadTensor):
    """An int8 payload has a negative or non-finite scale, or contains the reserved value -128."""


@dataclass(frozen=True, slots=True)
class TensorSpec:
    """The name and shape of one array, and how two peers merge it: by mean, minimum, maximum or set
    union.

    The shape () denotes a scalar.
    """

    name: str
    shape: tuple[int, ...]
    rule: str = "mean"

    @property
    def count(self) -> int:
        return math.prod(self.shape)


@dataclass(frozen=True)
class Manifest:
    """The names, shapes and merge rules of arrays that are sent together, such as a model's
    weights, in wire order.
    """

    tensors: tuple[TensorSpec, ...]

    def __post_init__(self) -> None:
        names = [spec.name for spec in self.tensors]
        if not 1 <= len(names) <= MAX_TENSORS or len(set(names)) < len(names):
            raise BadManifest(f"1 to {MAX_TENSORS} arrays with different names are needed")
        for spec in self.tensors:
            if not (
                1 <= len(spec.name) <= MAX_NAME_BYTES
                and spec.name.isascii()
                and spec.name.isprintable()
            ):
                raise BadManifest(
                    f"{spec.name[:40]!r}: a name has 1 to {MAX_NAME_BYTES} bytes of printable ASCII"
                )
            if spec.rule not in RULES or (spec.rule == "union" and len(spec.shape) < 2):
                raise BadManifest(
                    f"{spec.name}: arrays are merged by {', '.join(RULES)}; a union has rows and columns"
                )
            if len(spec.shape) > MAX_DIMENSIONS or any(
                type(n) is not int or n < 1 for n in spec.shape
            ):
                raise BadManifest(f"{spec.name}: at most {MAX_DIMENSIONS} dimensions, none empty")
        if self.size("f64") > MAX_PAYLOAD_BYTES:
            raise BadManifest(f"a state of more than {MAX_PAYLOAD_BYTES >> 20} MiB")

    @cached_property
    def pieces(self) -> tuple[tuple[TensorSpec, int, int], ...]:
        """The location of each array in the concatenated flat vector, as (array description, start
        index, exclusive end index).
        """
        ends = list(accumulate(spec.count for spec in self.tensors))
        return tuple(
            (spec, end - spec.count, end) for spec, end in zip(self.tensors, ends, strict=True)
        )

    @cached_property
    def names(self) -> frozenset[str]:
        return frozenset(spec.name for spec in self.tensors)

    @cached_property
    def _packed(self) -> bytes:
        """The msgpack encoding of the arrays' names, shapes and merge rules, used for hashing. The
        default rule, "mean", is omitted.
        """
        entries = []
        for spec in self.tensors:
            rule = [spec.rule] if spec.rule != "mean" else []
            entries.append([spec.name, list(spec.shape), *rule])
        packed: bytes = msgpack.packb(entries)
        return packed

    def digest(self, task: bytes, part: str) -> bytes:
        """Return a SHA-256 hash with which two peers confirm that they use the same array layout.

        It covers the task id, the state component's name (`part`), and the array names, shapes and
        merge rules.
        """
        return hashlib.sha256(
            b"chinwag schema\0" + task + part.encode() + b"\0" + self._packed
        ).digest()

    def size(self, encoding: str) -> int:
        """Return the size in bytes of these arrays when serialized in `encoding`, such as "f32" or
        "int8".
        """
        assert encoding in ENCODINGS
        scales = _SCALE.itemsize * len(self.tensors) if encoding == "int8" else 0
        return scales + _DTYPE[encoding].itemsize * self.pieces[-1][2]


def encode(manifest: Manifest, arrays: Arrays, encoding: str, seed: int | None) -> bytes:
    """Serialize arrays into a payload in manifest order.

    `seed` makes stochastic rounding reproducible and is required only for int8. Raises WrongSize if
    names or shapes differ from the manifest, and NotFiniteValue if a value cannot be encoded.
    """
    if arrays.keys() != manifest.names:
        raise WrongSize("the array names do not match the manifest")
    for spec in manifest.tensors:
        if arrays[spec.name].shape != spec.shape:
            raise WrongSize(f"{spec.name}: an array of shape {spec.shape} is needed")
    values = np.concatenate([arrays[spec.name].ravel() for spec in manifest.tensors]).astype(
        np.float64, copy=False
    )
    if not _max_magnitude(values) <= _MAX_MAGNITUDE[encoding]:
        spec, largest = next(
            (s, magnitude)
            for s, a, z in manifest.pieces
            if not (magnitude := _max_magnitude(values[a:z])) <= _MAX_MAGNITUDE[encoding]
        )
        raise NotFiniteValue(f"{spec.name}: a value of {largest} cannot be sent as {encoding}")
    if encoding != "int8":
        return values.astype(_DTYPE[encoding], copy=False).tobytes()
    assert seed is not None, "without a seed numpy draws one from the system"
    generator = np.random.Generator(np.random.PCG64(seed))
    return b"".join(
        _quantize_int8(values[start:end], generator) for _, start, end in manifest.pieces
    )


def decode(manifest: Manifest, payload: bytes, encoding: str) -> dict[str, Array]:
    """Deserialize a payload into float64 arrays. Raises BadTensor if it does not match the manifest
    or is not finite.
    """
    if len(payload) != manifest.size(encoding):
        raise WrongSize(f"{len(payload)} bytes, not {manifest.size(encoding)}")
    if encoding == "int8":
        values = _dequantize_int8(manifest, payload)
    else:
        values = np.frombuffer(payload, _DTYPE[encoding]).astype(np.float64)
    if not np.isfinite(values).all():
        spec = next(
            s for s, start, end in manifest.pieces if not np.isfinite(values[start:end]).all()
        )
        raise NotFiniteValue(f"{spec.name}: NaN or infinity")
    return {
        spec.name: values[start:end].reshape(spec.shape) for spec, start, end in manifest.pieces
    }


def _max_magnitude(values: Array) -> float:
    return float(np.max(np.abs(values)))


def _dequantize_int8(manifest: Manifest, payload: bytes) -> Array:
    """Dequantize an int8 payload into one flat float64 array."""
    values = np.empty(manifest.pieces[-1][2])
    offset = 0
    for spec, start, end in manifest.pieces:
        scale = float(np.frombuffer(payload, _SCALE, 1, offset)[0])
        if not (math.isfinite(scale) and scale >= 0.0):
            raise BadScale(f"{spec.name}: a scale of {scale}")
        steps = np.frombuffer(payload, _DTYPE["int8"], spec.count, offset + _SCALE.itemsize)
        if bool(np.any(steps == -128)):
            raise BadScale(f"{spec.name}: -128 is not used")
        values[start:end] = steps
        values[start:end] *= scale
        offset += _SCALE.itemsize + spec.count
    return values


def _quantize_int8(values: Array, generator: np.random.Generator) -> bytes:
    """Quantize an array to an f32 scale followed by stochastically rounded int8 values.

    The scale is rounded up so that no value exceeds 127 steps. Rounding is then unbiased, and the
    network average does not drift.
    """
    largest = _max_magnitude(values)
    scale = np.float32(largest / 127.0)
    if float(scale) * 127.0 < largest:
        scale = np.nextafter(scale, np.float32(np.inf))
    if scale == 0.0:
        return scale.astype(_SCALE).tobytes() + bytes(values.size)
    steps = np.floor(values / float(scale) + generator.random(values.shape))
    return scale.astype(_SCALE).tobytes() + np.clip(steps, -127, 127).astype(np.int8).tobytes()


def digest(payload: bytes | memoryview) -> bytes:
    """Return the SHA-256 digest of a payload."""
    return hashlib.sha256(payload).digest()


def chunks(xid: bytes, payload: bytes) -> Iterator[bytes]:
    """Yield a payload in chunks of at most MAX_CHUNK_BYTES of data, each prefixed with the transfer
    id `xid`.
    """
    view = memoryview(payload)
    for start in range(0, len(payload), MAX_CHUNK_BYTES):
        yield b"".join((xid, view[start : start + MAX_CHUNK_BYTES]))


class ChunkAssembler:
    """Reassembles a payload from its chunks.

    Memory grows with the bytes received, never with the announced size. Hashing is incremental,
    because hashing 64 MiB at once would block the event loop for 50 ms.
    """

    def __init__(self, xid: bytes, size: int) -> None:
        if size > MAX_PAYLOAD_BYTES:
            raise WrongSize(f"a state of {size} bytes; {MAX_PAYLOAD_BYTES} at most")
        self.xid = xid
        self._size = size
        self._buffer = bytearray()
        self._hash = hashlib.sha256()

    def add(self, data: bytes) -> bool:
        """Append a chunk and return True if the payload is complete. Raises WrongSize if it exceeds
        the announced size.
        """
        if len(self._buffer) + len(data) > self._size:
            raise WrongSize("more bytes than were announced")
        self._buffer += data
        self._hash.update(data)
        return len(self._buffer) == self._size

    def payload(self) -> bytes:
        """Return the reassembled payload, which must be complete."""
        assert len(self._buffer) == self._size
        return bytes(self._buffer)

    def digest(self) -> bytes:
        """Return the SHA-256 digest of the bytes received so far."""
        return self._hash.digest()

    def __repr__(self) -> str:
        return f"<Assembly {len(self._buffer)} of {self._size} bytes>"
