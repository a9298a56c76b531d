"""Conversion between the contents of Flower messages and the inputs and outcomes of steps."""

from __future__ import annotations

import hashlib
import io
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, MetricRecord, RecordDict
from flwr.common.constant import SType
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as RecordDictProto
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit
from protocol.custom_models.messages import MAX_MAGNITUDE
from protocol.custom_models.reply_descriptions import (
    MAX_OPEN_METRICS_BYTES,
    Description,
    MetricEntry,
    TensorEntry,
)

Tensor = NDArray[Any]

LEGACY_WEIGHT_KEY: Final = "num_examples"
DEFAULT_WEIGHT_KEY: Final = "num-examples"

CHECKSUM_BLOCK_BYTES: Final = 4096


def encode_content(content: Any) -> bytes:
    return bytes(recorddict_to_proto(content).SerializeToString())


def decode_content(data: bytes) -> Any:
    return recorddict_from_proto(RecordDictProto.FromString(data))


def hash_messages(messages: Sequence[Any]) -> bytes:
    """Return a digest of a step's messages, with which the copies of a ServerApp confirm that they
    agree.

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
    """Hash the sums of the 64-bit words in each block of `data`. This is ten times as fast as
    CRC-32.
    """
    n_blocks = len(data) // CHECKSUM_BLOCK_BYTES
    blocks = np.frombuffer(data, "<u8", n_blocks * CHECKSUM_BLOCK_BYTES // 8).reshape(
        n_blocks, CHECKSUM_BLOCK_BYTES // 8
    )
    sums = blocks.sum(axis=1).astype("<u8")
    return hashlib.sha256(sums.tobytes() + data[blocks.nbytes :]).digest()


def build_array(tensor: Tensor) -> Any:
    """Return a Flower array with the same bytes as `Array(tensor)`, which would copy the values
    three times.
    """
    tensor = np.asarray(tensor, order="C")
    header = io.BytesIO()
    np.lib.format.write_array_header_1_0(header, np.lib.format.header_data_from_array_1_0(tensor))
    data = b"".join((header.getvalue(), tensor.ravel().data))
    return Array(str(tensor.dtype), tensor.shape, SType.NUMPY, data)


def view_array(array: Any) -> Tensor:
    """Return a read-only view of a Flower array, which avoids the copy that `Array.numpy` makes.
    Raises ValueError.
    """
    stream = io.BytesIO(array.data)
    if np.lib.format.read_magic(stream) != (1, 0):
        return np.asarray(np.load(io.BytesIO(array.data)))
    shape, is_fortran, dtype = np.lib.format.read_array_header_1_0(stream)
    return np.frombuffer(array.data, dtype, offset=stream.tell()).reshape(
        shape, order="F" if is_fortran else "C"
    )


def list_arrays(content: Any) -> list[tuple[str, Any]]:
    """Return the key and the Flower array of each entry in a message's array records."""
    return [entry for record in content.array_records.values() for entry in record.items()]


def read_tensors(content: Any) -> dict[str, Tensor]:
    """Return views of the arrays in a message's first array record."""
    record: Any = next(iter(content.array_records.values()), {})
    return {key: view_array(array) for key, array in record.items() if array.data}


def has_failed(content: Any) -> bool:
    """Return True if a reply of the older API carries a status other than OK."""
    return any(
        record.get("code")
        for name, record in content.config_records.items()
        if name.endswith("res.status")
    )


def list_numbers(content: Any) -> list[tuple[str, str, Any]]:
    """Return the record name, key and value of each metric that is a number or a list of
    numbers.
    """
    numbers = []
    for name, record in sorted(content.items()):
        if isinstance(record, MetricRecord) or name.endswith("res.metrics"):
            numbers += [
                (name, key, value)
                for key, value in record.items()
                if not isinstance(value, bool | str | bytes)
            ]
    return numbers


def find_weight(content: Any, weight_key: str | None) -> tuple[MetricEntry | None, float]:
    """Return the location and value of a reply's number of examples. Raises ModelError if it lacks
    `weight_key`.

    Without a strategy there is no `weight_key`. The usual names are then tried, and a reply that
    has none of them gets the weight 1.
    """
    keys = (DEFAULT_WEIGHT_KEY, LEGACY_WEIGHT_KEY) if weight_key is None else (weight_key,)
    for name, key, value in list_numbers(content):
        if key in keys and name in content.metric_records and not isinstance(value, list):
            return MetricEntry(name, key, None), float(value)
    if weight_key is not None:
        raise ModelError(
            f"The app's reply has no metric {weight_key!r}, which is needed to weight it."
        )
    return None, 1.0


@dataclass(frozen=True, slots=True)
class SplitReply:
    """A reply as the parts that a masked step sums. Text, bytes and flags cannot be averaged, and
    travel only as open metrics.
    """

    description: Description
    examples: float
    tensors: list[Tensor]
    metrics: list[float]

    @classmethod
    def from_content(
        cls, content: Any, weight_key: str | None, *, has_open_metrics: bool = False
    ) -> SplitReply:
        """Split a reply. Raises ModelError if it has no weight, an array that cannot be averaged,
        or too many open metrics.
        """
        tensor_entries = []
        tensors = []
        for name, record in content.array_records.items():
            for key, array in record.items():
                if array.data:
                    tensors.append(_read_numeric(key, array))
                    tensor_entries.append(
                        TensorEntry(name, key, tensors[-1].dtype.str, tensors[-1].shape)
                    )
        weight, examples = find_weight(content, weight_key)
        if has_open_metrics:
            description = Description(tensor_entries, [], weight, (_encode_open_metrics(content),))
            return cls(description, examples, tensors, [])
        metric_entries = []
        values = []
        for name, key, value in list_numbers(content):
            entry = MetricEntry(name, key, len(value) if isinstance(value, list) else None)
            if entry != weight:
                metric_entries.append(entry)
                values += [float(number) for number in np.ravel(value)]
        return cls(Description(tensor_entries, metric_entries, weight), examples, tensors, values)

    def weigh_numbers(self) -> list[float]:
        """Return the numbers to be summed: the examples, each metric times the examples, and a flag
        for each metric that is not finite.
        """
        flags = [not abs(value) <= MAX_MAGNITUDE for value in self.metrics]
        products = [
            0.0 if flag else self.examples * value
            for value, flag in zip(self.metrics, flags, strict=True)
        ]
        return [self.examples, *products, *map(float, flags)]


def build_mean_replies(
    description: Description, sums: Tensor, tensors: Sequence[Tensor], count: int
) -> list[Any]:
    """Return `count` replies that all hold the mean `tensors`.

    With open metrics, each reply has the metrics of one contributor. Otherwise all have the mean
    metrics, and their examples add up to the true total. `sums` is the sum of
    `SplitReply.weigh_numbers` over the contributors.
    """
    if description.open_metrics:
        replies = [_decode_open_metrics(data) for data in description.open_metrics]
    else:
        replies = [_build_mean_metrics(description, sums, index, count) for index in range(count)]
    for tensor, entry in zip(tensors, description.tensors, strict=True):
        array = build_array(_restore_type(tensor, entry))
        for content in replies:
            content.setdefault(entry.record, ArrayRecord())[entry.key] = array
    return replies


def _encode_open_metrics(content: Any) -> bytes:
    """Encode everything in a reply except its arrays. Raises ModelError if that is too large to be
    metrics.
    """
    records = {
        name: ArrayRecord() if isinstance(record, ArrayRecord) else record
        for name, record in content.items()
    }
    encoded = encode_content(RecordDict(records))
    if len(encoded) > MAX_OPEN_METRICS_BYTES:
        raise ModelError(
            f"The metrics in the app's reply take {len(encoded):,} bytes, and the limit is {MAX_OPEN_METRICS_BYTES:,}."
        )
    return encoded


def _decode_open_metrics(data: bytes) -> Any:
    try:
        return decode_content(data)
    except DecodeError, ValueError, TypeError:
        raise ModelError("Another device has sent malformed metrics.", exit=Exit.FAILED) from None


def _build_mean_metrics(description: Description, sums: Tensor, index: int, count: int) -> Any:
    """Return the reply at `index` among `count` replies, without its arrays."""
    examples = float(sums[0])
    products, flags = np.split(sums[1:], 2)
    means = iter(np.where(flags > 0, math.nan, products / examples).tolist())
    content = _build_skeleton(description)
    for metric in description.metrics:
        values = [next(means) for _ in range(metric.n_values)]
        content.setdefault(metric.record, MetricRecord())[metric.key] = (
            values[0] if metric.length is None else values
        )
    if description.weight is not None:
        share = (int(examples) + index) // count if examples.is_integer() else examples / count
        content.setdefault(description.weight.record, MetricRecord())[description.weight.key] = (
            share
        )
    return content


def _build_skeleton(description: Description) -> Any:
    """Return the records that Flower's older API expects in every reply, or no records for the
    current API.
    """
    content = RecordDict()
    if description.weight is not None and description.weight.record.endswith(
        f"res.{LEGACY_WEIGHT_KEY}"
    ):
        prefix = description.weight.record.partition(".")[0]
        content[f"{prefix}.status"] = ConfigRecord({"code": 0, "message": "Success"})
        content[f"{prefix}.metrics"] = ConfigRecord()
        if prefix == "fitres":
            content["fitres.parameters"] = ArrayRecord()
    return content


def _restore_type(mean: Tensor, entry: TensorEntry) -> Tensor:
    """Convert a mean to the type that Flower's average has. Only its older API keeps integers."""
    dtype = np.dtype(entry.dtype)
    if dtype.kind == "f":
        return np.asarray(mean, dtype)
    if entry.record == "fitres.parameters":
        return np.asarray(np.rint(mean), dtype)
    return np.asarray(mean, np.float64)


def _read_numeric(key: str, array: Any) -> Tensor:
    try:
        tensor = view_array(array)
    except ValueError:
        tensor = None
    if tensor is None or tensor.dtype.kind not in "fiub":
        raise ModelError(
            f"The array {key!r} in the app's reply does not hold real numbers, so it cannot be averaged."
        )
    return tensor
