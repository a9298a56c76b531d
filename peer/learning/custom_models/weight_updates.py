"""Flattened weights and fixed-point updates.

An update holds one integer per value and one scale per tensor. With 16-bit words it takes half the
memory of the model. All functions work in blocks, so their temporary arrays stay in the cache
however large the model is.

The training script quantizes its own update, which halves the transfer to the daemon.

Running statistics are also kept in single precision. The variances of raw columns can differ by
twelve orders of magnitude within one tensor, so a common scale would erase the small ones.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.custom_models.messages import MAX_MAGNITUDE
from protocol.custom_models.task_definition import SharedTensor

Weights = NDArray[np.float32]

BLOCK: Final = 1 << 15
"""The number of values processed at a time. Three blocks of 128 KiB in single precision fit into a
small level 2 cache.
"""

MAX_WIDE_TENSOR: Final = 4096
MAX_WIDE_VALUES: Final = 16_384
"""The most values of one running statistic, and of all, that a masked round sums without rounding.
Each takes 56 bytes. ResNet-18 has 9,600.
"""


class Layout:
    """The positions of a model's tensors in one flat vector."""

    def __init__(self, tensors: Sequence[SharedTensor]) -> None:
        self.tensors = tensors
        self._offsets = [0, *itertools.accumulate(tensor.size for tensor in tensors)]
        self.size = self._offsets[-1]

    def split(self, vector: NDArray[Any]) -> dict[str, NDArray[Any]]:
        """Split a flat weight vector into the model's named tensors, without copying."""
        spans = itertools.pairwise(self._offsets)
        return {
            tensor.name: vector[start:stop].reshape(tensor.shape)
            for tensor, (start, stop) in zip(self.tensors, spans, strict=True)
        }

    def iterate_blocks(
        self, start: int = 0, stop: int | None = None
    ) -> Iterator[tuple[int, slice]]:
        """Split a range of the flat weight vector into blocks that each lie within one tensor, and
        yield (tensor index, slice) pairs.
        """
        stop = self.size if stop is None else stop
        while start < stop:
            index = bisect.bisect_right(self._offsets, start) - 1
            end = min(start + BLOCK, self._offsets[index + 1], stop)
            yield index, slice(start, end)
            start = end

    @cached_property
    def statistic_blocks(self) -> list[tuple[int, slice]]:
        """The tensor indices and blocks of the running statistics."""
        return [
            (index, block) for index, block in self.iterate_blocks() if self.tensors[index].role
        ]

    @cached_property
    def wide_blocks(self) -> list[tuple[int, slice]]:
        """The running statistics that a masked round sums without rounding (SPEC 14.3.9). Each is
        one block.
        """
        blocks = []
        n_values = 0
        for index, block in sorted(self.statistic_blocks, key=lambda at: self.tensors[at[0]].size):
            size = self.tensors[index].size
            n_values += size
            if size > MAX_WIDE_TENSOR or n_values > MAX_WIDE_VALUES:
                break
            blocks.append((index, block))
        return blocks

    def measure_peaks(self, vector: NDArray[Any]) -> NDArray[np.float64]:
        """Return the largest magnitude in each tensor. Raises ValueError, naming the tensor, if one
        is not finite or too large.
        """
        peaks = np.array(
            [
                max(float(values.max()), -float(values.min()))
                for values in self.split(vector).values()
            ]
        )
        for tensor, peak in zip(self.tensors, peaks, strict=True):
            if not peak <= MAX_MAGNITUDE:
                problem = (
                    f"values beyond {MAX_MAGNITUDE:g}" if np.isfinite(peak) else "NaN or infinity"
                )
                raise ValueError(f"The tensor {tensor.name!r} contains {problem}")
        return peaks


@dataclass(frozen=True, slots=True)
class Delta:
    """A quantized model update. Each weight changes by its integer in `words` times its tensor's
    entry in `scales`.

    `exact` holds blocks in single precision, by their start. They take the place of their words.
    """

    words: NDArray[Any]
    scales: NDArray[np.float64]
    exact: Mapping[int, Weights] = field(default_factory=dict)

    def read_block(self, index: int, block: slice) -> Weights:
        """Return a copy of one of the blocks into which `Layout.iterate_blocks` divides a model."""
        if block.start in self.exact:
            return self.exact[block.start].copy()
        # Converting first is about twice as fast as multiplying mixed types, which NumPy does
        # through a small buffer.
        values = self.words[block].astype(np.float32)
        values *= np.float32(self.scales[index])
        return values

    def read_all(self, layout: Layout) -> Weights:
        values = np.empty(layout.size, np.float32)
        for index, block in layout.iterate_blocks():
            values[block] = self.read_block(index, block)
        return values

    def divide(self, divisor: int) -> Delta:
        exact = {start: values / np.float32(divisor) for start, values in self.exact.items()}
        return Delta(self.words, self.scales / divisor, exact)


def split_blocks(values: Weights, blocks: Sequence[tuple[int, slice]]) -> dict[int, Weights]:
    """Divide the concatenated values of some blocks, and return each block's by its start."""
    pieces = {}
    offset = 0
    for _, block in blocks:
        end = offset + block.stop - block.start
        pieces[block.start] = values[offset:end]
        offset = end
    return pieces


@dataclass(frozen=True, slots=True)
class Update:
    """The weight change from one round of local training, with the number of examples used.

    `base` is the digest of the starting checkpoint, and `metrics` maps each name to (value, example
    count). `is_retry` means that training resumed from the local weights after a failed round.
    """

    base: bytes
    delta: Delta
    examples: int
    metrics: Mapping[str, tuple[float, int]] = field(default_factory=dict)
    is_retry: bool = False


def encode_delta(layout: Layout, change: Weights, bits: int) -> Delta:
    """Quantize a flat model update to `bits`-bit integers with one scale per tensor. Raises
    ValueError if it is not finite.
    """
    words = np.empty(layout.size, f"<i{bits // 8}")
    # The floor keeps the reciprocal finite in single precision, and the margin absorbs its rounding
    # error.
    scales = np.maximum(layout.measure_peaks(change), 1e-25) / (0.999 * np.iinfo(words.dtype).max)
    for index, block in layout.iterate_blocks():
        values = change[block] * np.float32(1 / scales[index])
        words[block] = np.rint(values, out=values)
    exact = {block.start: change[block].copy() for _, block in layout.statistic_blocks}
    return Delta(words, scales, exact)


class Requantizer:
    """Converts a quantized update to a coarser scale per tensor, with stochastic rounding to keep
    the aggregate unbiased.

    `bits` is the size of the resulting words, by default that of `words`.
    """

    def __init__(
        self,
        layout: Layout,
        words: NDArray[Any],
        factors: NDArray[np.float64],
        seed: int,
        bits: int | None = None,
    ) -> None:
        self._word = words.dtype if bits is None else np.dtype(f"<i{bits // 8}")
        precision = np.float32 if words.itemsize == 2 else np.float64
        self._layout, self._words, self._factors = layout, words, factors.astype(precision)
        # All blocks share one dither. Each value is still unbiased, and drawing a million numbers
        # would cost as much as masking them.
        self._dither = np.random.default_rng(seed).random(min(BLOCK, layout.size), np.float32)

    def read(self, start: int, stop: int) -> NDArray[Any]:
        """Return elements `start` to `stop` of the quantized update, rescaled and stochastically
        rounded to integers.
        """
        result = np.empty(stop - start, self._word)
        for index, block in self._layout.iterate_blocks(start, stop):
            values = self._words[block].astype(self._factors.dtype)
            values *= self._factors[index]
            values += self._dither[: len(values)]
            result[block.start - start : block.stop - start] = np.floor(values, out=values)
        return result
