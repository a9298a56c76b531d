"""Noticing that training has changed a frozen parameter, which no other device would learn of.

Reading a large frozen backbone in every round would cost more than training its adapters. A round
therefore compares only a sample of each tensor. A whole tensor is read if its framework reports a
write, and once when training ends.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Iterable, Mapping
from typing import Final

import numpy as np

from protocol.custom_models.messages import MAX_MAGNITUDE

from .frameworks.interface import Array, Framework, ModelTensor

SAMPLE_SIZE: Final = 1024
"""The approximate number of values of each tensor that are compared in every round."""

ROUNDING_TOLERANCE: Final = 1e-5
"""The change, as a share of a sample's largest value, that counts as rounding. Merging a LoRA
adapter into its layer and taking it out again leaves such a change.
"""

HALF_PRECISION_TOLERANCES: Final = {"float16": 2.0**-7, "bfloat16": 2.0**-4}
"""The same share for coarser types, which is eight times their machine epsilon. Thirty merges left
a change of up to three times that epsilon.
"""


def compute_checksum(values: Array) -> int:
    return zlib.crc32(np.ascontiguousarray(values, "<f4").data)


def read_rounded(framework: Framework, tensor: ModelTensor) -> Array:
    """Return a tensor's values. Those in float32 are rounded to bfloat16, with ties to even."""
    values = framework.read(tensor)
    if tensor.type_name != "float32":
        return values
    bits = np.ascontiguousarray(values, "<f4").view("<u4")
    rounded = (bits >> 16) & 1
    rounded += bits
    rounded += 0x7FFF
    rounded &= 0xFFFF0000
    return rounded.view("<f4")


def compute_fingerprints(
    framework: Framework, tensors: Mapping[str, ModelTensor], names: Iterable[str]
) -> dict[str, int]:
    """Return a CRC-32 for each of the tensors `names`, which is exact for integers.

    For other values, it covers five digits of a weighted sum, because processors differ in the last
    bits of a computed table such as a positional encoding.
    """
    fingerprints = {}
    for name in names:
        tensor = tensors[name]
        is_array = isinstance(tensor.handle, np.ndarray)
        values = tensor.handle if is_array else framework.read(tensor)
        if tensor.is_integer:
            fingerprints[name] = zlib.crc32(np.ascontiguousarray(values, "<i8").data)
            continue
        real = values.real.astype(np.float64).ravel() + 2.0 * values.imag.ravel()
        # The compression keeps a column with large values from hiding the others.
        compressed = np.arcsinh(np.nan_to_num(real).clip(-MAX_MAGNITUDE, MAX_MAGNITUDE))
        total = compressed @ (2.0 + np.cos(np.arange(len(compressed))))
        fingerprints[name] = zlib.crc32(f"{total:.5g}".encode())
    return fingerprints


class FrozenValues:
    """The checksum and a sample of one frozen tensor, from before training."""

    def __init__(self, framework: Framework, tensor: ModelTensor) -> None:
        self._framework = framework
        self._record(tensor)

    def _record(self, tensor: ModelTensor) -> None:
        self.checksum = compute_checksum(self._framework.read(tensor))
        self._type_name = tensor.type_name
        self._shape = tensor.shape
        self._writes = _count_writes(tensor)
        self._sample = self._read_sample(tensor)

    def _read_sample(self, tensor: ModelTensor) -> Array:
        # An odd step does not stay in one column of a matrix whose width is a power of two.
        step = (math.prod(tensor.shape) // SAMPLE_SIZE) | 1
        sample = self._framework.read_sample(tensor, step)
        return np.nan_to_num(sample.astype(np.float32), posinf=0.0, neginf=0.0)

    def has_changed(self, tensor: ModelTensor, *, is_thorough: bool) -> bool:
        """Return True if the tensor differs from its record. With `is_thorough`, read all of it."""
        if tensor.shape != self._shape:
            return True
        if tensor.type_name != self._type_name:
            # The script has converted the model to another precision, which rounds every value.
            self._record(tensor)
            return False
        drift = np.abs(self._read_sample(tensor) - self._sample).max(initial=0.0)
        tolerance = HALF_PRECISION_TOLERANCES.get(tensor.type_name, ROUNDING_TOLERANCE)
        if drift > tolerance * np.abs(self._sample).max(initial=0.0):
            return True
        is_written = tensor.treatment != "frozen" or _count_writes(tensor) != self._writes
        if not is_written and (drift > 0.0 or not is_thorough):
            return False
        if compute_checksum(self._framework.read(tensor)) != self.checksum:
            return True
        self._writes = _count_writes(tensor)
        return False


def _count_writes(tensor: ModelTensor) -> int:
    """Return PyTorch's count of in-place changes, which omits those through `.data`."""
    return int(getattr(tensor.handle, "_version", 0))
