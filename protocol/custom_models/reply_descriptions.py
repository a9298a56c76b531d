"""The unmasked description that accompanies each masked reply of a replicated app (SPEC 14.7.7).

The numbers of a masked reply are its weight, its number of examples, one product for each metric
value, and one flag for each metric value. Devices may report different metrics, so the description
names them, and a step sums only those that all contributors have.

With `--open-metrics`, the description also carries the device's metrics. The others already
download it through the egress gate, so that mode needs no message of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from ..wire import OutOfBounds, WrongType
from .messages import MAX_STEP_NUMBERS

_N_LEADING_NUMBERS: Final = 2
"""The weight and the number of examples, which precede the metrics."""

MAX_OPEN_METRICS_BYTES: Final = 16 * 1024
"""Maximum size of one reply's open metrics. About 2,000 scores fit, but not the weights of a neural
network.
"""


class TensorEntry(msgspec.Struct, frozen=True, array_like=True):
    """The location, type and shape of an array in a reply."""

    record: str
    key: str
    dtype: str
    shape: tuple[int, ...]


class MetricEntry(msgspec.Struct, frozen=True, array_like=True):
    """The location of a metric. `length` is None for a single number."""

    record: str
    key: str
    length: Annotated[int, msgspec.Meta(ge=0, le=MAX_STEP_NUMBERS)] | None

    @property
    def n_values(self) -> int:
        return 1 if self.length is None else self.length


class Description(msgspec.Struct, frozen=True, array_like=True):
    """The structure of a masked reply, or of the sum of several.

    `weight` locates the number of examples, and is None if the reply has none. `open_metrics` is
    empty unless the task has open metrics. It then holds everything but the arrays of each reply,
    in the order of the contributors.
    """

    tensors: list[TensorEntry]
    metrics: list[MetricEntry]
    weight: MetricEntry | None
    open_metrics: tuple[bytes, ...] = ()

    @classmethod
    def decode(cls, data: bytes | memoryview) -> Description:
        """Decode a description. Raises WireError."""
        try:
            return msgspec.json.decode(data, type=cls)
        except msgspec.DecodeError as error:
            raise WrongType(f"a reply's description is malformed: {error}") from None

    def encode(self) -> bytes:
        if self.open_metrics:
            return msgspec.json.encode(self)
        # Only replies with identical descriptions are summed, so the default is never written.
        return msgspec.json.encode([self.tensors, self.metrics, self.weight])

    @property
    def n_metric_values(self) -> int:
        return sum(metric.n_values for metric in self.metrics)

    @property
    def n_numbers(self) -> int:
        return _N_LEADING_NUMBERS + 2 * self.n_metric_values

    def locate_numbers(self, metrics: Sequence[MetricEntry]) -> list[int]:
        """Return the indices of the numbers that remain if the reply is reduced to `metrics`."""
        starts = {}
        position = _N_LEADING_NUMBERS
        for metric in self.metrics:
            starts[metric] = position
            position += metric.n_values
        products: list[int] = []
        for metric in metrics:
            products.extend(range(starts[metric], starts[metric] + metric.n_values))
        n_values = self.n_metric_values
        flags = [index + n_values for index in products]
        return [*range(_N_LEADING_NUMBERS), *products, *flags]


def merge_descriptions(descriptions: Sequence[Description]) -> Description:
    """Return the description of the sum of several replies. Raises WireError if they cannot be
    summed.

    A metric that only some replies have is left out, because its sum would cover fewer devices than
    the quorum.
    """
    first = descriptions[0]
    common_metrics = set(first.metrics)
    open_metrics: list[bytes] = []
    for description in descriptions:
        if description.tensors != first.tensors or description.weight != first.weight:
            raise OutOfBounds("the replies have different tensors")
        if len(set(description.metrics)) < len(description.metrics):
            raise OutOfBounds("a reply names a metric twice")
        common_metrics.intersection_update(description.metrics)
        open_metrics.extend(description.open_metrics)
    metrics = [metric for metric in first.metrics if metric in common_metrics]
    return Description(first.tensors, metrics, first.weight, tuple(open_metrics))
