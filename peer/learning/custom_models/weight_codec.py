"""Quantization of a custom model's weights for gossip (SPEC 14.10).

The codec rounds the change since the initial weights, which all devices hold, so no neighbour needs
a reference model of its own. The error is a fraction of what has been learned, however small that
is beside pretrained weights. Rounding is stochastic, so the error has no bias. Two devices that use
the same seed round similar weights alike, so the error of their difference vanishes as they
converge.

Running statistics are sent exactly. A variance can fall to a thousandth of its initial value, which
is less than the rounding error of that change. So are small tensors, whose values often differ by
orders of magnitude and cost little traffic.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.custom_models.messages import MAX_MAGNITUDE
from protocol.wire import WireError

from .weight_updates import BLOCK, Layout, Weights

GROUP: Final = 256
"""The number of consecutive values that share a scale. The scales add 1.6 % to 8-bit words."""

SMALL_TENSOR_SIZE: Final = 4096
"""The size up to which a task with `exact_parts` sends a tensor exactly. It covers the biases and
normalization weights of most networks.
"""

SCALE_STEPS: Final = 32
"""The number of steps to which the mantissa of a scale is rounded up, so that similar weights get
the same scale. That makes it up to 6 % coarser.
"""

MIN_PEAK: Final = 1e-25
"""A floor that keeps the reciprocal of a scale finite in single precision."""


class WeightCodec:
    """Encodes weights as `bits`-bit changes from `reference`. Every payload has `size` bytes.

    Tensors with at most `exact_size` values are not rounded.
    """

    def __init__(self, layout: Layout, bits: int, reference: Weights, exact_size: int = 0) -> None:
        self.reference = reference
        self._word = np.dtype(f"<i{bits // 8}")
        self._blocks: list[tuple[slice, bool]] = []
        """The position of each block in the weights, and whether it is sent exactly."""
        self.size = 0
        for index, block in layout.iterate_blocks():
            tensor = layout.tensors[index]
            is_exact = bits == 32 or tensor.role is not None or tensor.size <= exact_size
            self._blocks.append((block, is_exact))
            count = block.stop - block.start
            if is_exact:
                self.size += 4 * count
            else:
                self.size += 4 * math.ceil(count / GROUP) + self._word.itemsize * count

    def encode(self, weights: Weights, seed: int) -> bytes:
        """Return the payload for `weights`. `seed` determines the rounding.

        Diverged weights are clipped, because the sender also decodes its own payload.
        """
        # All blocks share one dither, which leaves each value unbiased.
        dither = np.random.default_rng(seed).random(min(BLOCK, len(weights)), np.float32)
        largest = np.iinfo(self._word).max
        pieces = []
        for block, is_exact in self._blocks:
            if is_exact:
                values = np.clip(weights[block], -MAX_MAGNITUDE, MAX_MAGNITUDE)
                pieces.append(values.tobytes())
                continue
            change = weights[block] - self.reference[block]
            peaks = np.maximum.reduceat(np.abs(change), np.arange(0, len(change), GROUP))
            scales = np.maximum(peaks, np.float32(MIN_PEAK)) / np.float32(largest)
            mantissas, exponents = np.frexp(scales)
            scales = np.ldexp(np.ceil(mantissas * SCALE_STEPS) / SCALE_STEPS, exponents)
            np.minimum(scales, np.float32(MAX_MAGNITUDE), out=scales)
            change /= np.repeat(scales, GROUP)[: len(change)]
            change += dither[: len(change)]
            np.floor(change, out=change)
            np.clip(change, -largest, largest, out=change)
            pieces.append(scales.tobytes())
            pieces.append(change.astype(self._word).tobytes())
        return b"".join(pieces)

    def decode(self, payload: bytes | bytearray) -> Weights:
        """Return the weights in a payload of `size` bytes. They are identical on every device.

        Raises
        ------
        WireError
            If a value is not finite or is too large.
        """
        weights = np.empty_like(self.reference)
        offset = 0
        for block, is_exact in self._blocks:
            count = block.stop - block.start
            n_floats = count if is_exact else math.ceil(count / GROUP)
            floats = np.frombuffer(payload, "<f4", n_floats, offset)
            offset += floats.nbytes
            if not np.abs(floats).max() <= MAX_MAGNITUDE:
                raise WireError("a payload holds a value that is too large or not finite")
            if is_exact:
                weights[block] = floats
                continue
            words = np.frombuffer(payload, self._word, count, offset)
            offset += words.nbytes
            change = words.astype(np.float32)
            change *= np.repeat(floats, GROUP)[:count]
            np.add(self.reference[block], change, out=weights[block])
        return weights
