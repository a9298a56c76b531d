"""Conversion between the contents of Flower messages and the inputs and outcomes of steps."""

from __future__ import annotations

import hashlib
import io
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, MetricRecord, RecordDict
from flwr.common.constant import SType
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as RecordDictProto
from numpy.typing import NDArray

from protocol.custom_models.messages import MAX_MAGNITUDE

from ..model_adapters import ModelError

Tensor = NDArray[Any]

LEGACY_WEIGHT_KEY: Final = "num_examples"
DEFAULT_WEIGHT_KEY: Final = "num-examples"

CHECKSUM_BLOCK_BYTES: Final = 4096


def encode_content(content: Any) -> bytes:
    return bytes(recorddict_to_proto(content).SerializeToString())


def decode_content(data: bytes) -> Any:
    return recorddict_from_proto(RecordDictProto.FromString(data))


def hash_messages(messages: Sequence[Any]) -> bytes:
    """Return a digest of a step's messages, with which the copies of a ServerApp confirm that they agree.

    It guards against accidents only, so arrays enter through a fast checksum.
    """
    hasher = hashlib.sha256()
    checksums: dict[int, bytes] = {}
    for message in messages:
        hasher.update(repr((message.metadata.dst_node_id, message.metadata.message_type)).encode())
        for name, record in sorted(message.content.items()):
            hasher.update(name.encode())
            if not isinstance(record, ArrayRecord):
                hasher.update(repr(sorted(record.items())).encode())
                continue
            for key, array in record.items():
                if id(array.data) not in checksums:
                    checksums[id(array.data)] = _compute_checksum(array.data)
                hasher.update(repr((key, checksums[id(array.data)])).encode())
    return hasher.digest()


def _compute_checksum(data: bytes) -> bytes:
    """Hash the sums of the 64-bit words in each block of `data`. This is ten times as fast as CRC-32."""
    n_blocks = len(data) // CHECKSUM_BLOCK_BYTES
    blocks = np.frombuffer(data, "<u8", n_blocks * CHECKSUM_BLOCK_BYTES // 8).reshape(n_blocks, CHECKSUM_BLOCK_BYTES // 8)
    sums = blocks.sum(axis=1).astype("<u8")
    return hashlib.sha256(sums.tobytes() + data[blocks.nbytes :]).digest()


def build_array(tensor: Tensor) -> Any:
    """Return a Flower array with the same bytes as `Array(tensor)`, which would copy the values three times."""
    tensor = np.asarray(tensor, order="C")
    header = io.BytesIO()
    np.lib.format.write_array_header_1_0(header, np.lib.format.header_data_from_array_1_0(tensor))
    data = b"".join((header.getvalue(), tensor.ravel().data))
    return Array(str(tensor.dtype), tensor.shape, SType.NUMPY, data)


def view_array(array: Any) -> Tensor:
    """Return a read-only view of a Flower array, which avoids the copy that `Array.numpy` makes. Raises ValueError."""
    stream = io.BytesIO(array.data)
    if np.lib.format.read_magic(stream) != (1, 0):
        return np.asarray(np.load(io.BytesIO(array.data)))
    shape, is_fortran, dtype = np.lib.format.read_array_header_1_0(stream)
    return np.frombuffer(array.data, dtype, offset=stream.tell()).reshape(shape, order="F" if is_fortran else "C")


def read_tensors(content: Any) -> dict[str, Tensor]:
    """Return views of the arrays in a message's first array record."""
    record: Any = next(iter(content.array_records.values()), {})
    return {key: view_array(array) for key, array in record.items() if array.data}


def has_failed(content: Any) -> bool:
    """Return True if a reply of the older API carries a status other than OK."""
    return any(record.get("code") for name, record in content.config_records.items() if name.endswith("res.status"))


def list_numbers(content: Any) -> list[tuple[str, str, Any]]:
    """Return the record name, key and value of each metric that is a number or a list of numbers."""
    numbers = []
    for name, record in sorted(content.items()):
        if isinstance(record, MetricRecord) or name.endswith("res.metrics"):
            numbers += [(name, key, value) for key, value in record.items() if not isinstance(value, bool | str | bytes)]
    return numbers


class TensorEntry(msgspec.Struct, frozen=True, array_like=True):
    record: str
    key: str
    dtype: str
    shape: tuple[int, ...]


class MetricEntry(msgspec.Struct, frozen=True, array_like=True):
    """The location of a metric. `length` is None for a single number."""

    record: str
    key: str
    length: int | None


class Description(msgspec.Struct, frozen=True, array_like=True):
    """The structure of a masked reply without its values. It is equal on all contributors, and is sent unmasked."""

    tensors: list[TensorEntry]
    metrics: list[MetricEntry]
    weight: MetricEntry

    @property
    def is_legacy(self) -> bool:
        return self.weight.record.endswith(f"res.{LEGACY_WEIGHT_KEY}")


@dataclass(frozen=True, slots=True)
class SplitReply:
    """A reply as the parts that a masked step sums. Text, bytes and flags cannot be averaged, and are left out."""

    description: Description
    examples: float
    tensors: list[Tensor]
    metrics: list[float]

    @classmethod
    def from_content(cls, content: Any, weight_key: str) -> SplitReply:
        """Split a reply. Raises ModelError if it has no weight or an array that cannot be averaged."""
        tensor_entries = []
        tensors = []
        for name, record in content.array_records.items():
            for key, array in record.items():
                if array.data:
                    tensors.append(_read_numeric(key, array))
                    tensor_entries.append(TensorEntry(name, key, tensors[-1].dtype.str, tensors[-1].shape))
        numbers = list_numbers(content)
        weight = next((entry for entry in numbers if entry[0] in content.metric_records and entry[1] == weight_key), None)
        if weight is None or isinstance(weight[2], list):
            raise ModelError(f"The app's reply has no metric {weight_key!r}, which is needed to weight it.")
        numbers.remove(weight)
        entries = [MetricEntry(name, key, len(value) if isinstance(value, list) else None) for name, key, value in numbers]
        values = [float(number) for _, _, value in numbers for number in np.ravel(value)]
        return cls(Description(tensor_entries, entries, MetricEntry(weight[0], weight_key, None)), float(weight[2]), tensors, values)

    def weigh_numbers(self) -> list[float]:
        """Return the numbers to be summed: the examples, each metric times the examples, and a flag for each metric that is not finite."""
        flags = [not abs(value) <= MAX_MAGNITUDE for value in self.metrics]
        products = [0.0 if flag else self.examples * value for value, flag in zip(self.metrics, flags, strict=True)]
        return [self.examples, *products, *map(float, flags)]


def build_mean_replies(description: Description, sums: Tensor, tensors: Sequence[Tensor], count: int) -> list[Any]:
    """Return `count` replies that all hold the mean `tensors` and the mean metrics. Their examples add up to the true total.

    `sums` is the sum of `SplitReply.weigh_numbers` over the contributors.
    """
    examples = float(sums[0])
    products, flags = np.split(sums[1:], 2)
    means = np.where(flags > 0, math.nan, products / examples).tolist()
    arrays = [build_array(_restore_type(tensor, entry, description)) for tensor, entry in zip(tensors, description.tensors, strict=True)]
    replies = []
    for index in range(count):
        content = _build_skeleton(description)
        for entry, array in zip(description.tensors, arrays, strict=True):
            content.setdefault(entry.record, ArrayRecord())[entry.key] = array
        remaining = iter(means)
        for metric in description.metrics:
            value = next(remaining) if metric.length is None else [next(remaining) for _ in range(metric.length)]
            content.setdefault(metric.record, MetricRecord())[metric.key] = value
        share = (int(examples) + index) // count if examples.is_integer() else examples / count
        content.setdefault(description.weight.record, MetricRecord())[description.weight.key] = share
        replies.append(content)
    return replies


def _build_skeleton(description: Description) -> Any:
    content = RecordDict()
    if description.is_legacy:
        prefix = description.weight.record.partition(".")[0]
        content[f"{prefix}.status"] = ConfigRecord({"code": 0, "message": "Success"})
        content[f"{prefix}.metrics"] = ConfigRecord()
        if prefix == "fitres":
            content["fitres.parameters"] = ArrayRecord()
    return content


def _restore_type(mean: Tensor, entry: TensorEntry, description: Description) -> Tensor:
    """Convert a mean to the type that Flower's average has. Only its older API keeps integers."""
    dtype = np.dtype(entry.dtype)
    if dtype.kind == "f":
        return np.asarray(mean, dtype)
    return np.asarray(np.rint(mean), dtype) if description.is_legacy else np.asarray(mean, np.float64)


def _read_numeric(key: str, array: Any) -> Tensor:
    try:
        tensor = view_array(array)
    except ValueError:
        tensor = None
    if tensor is None or tensor.dtype.kind not in "fiub":
        raise ModelError(f"The array {key!r} in the app's reply does not hold real numbers, so it cannot be averaged.")
    return tensor
