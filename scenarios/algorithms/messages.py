"""The messages of an algorithm, and the size at which they are charged.

Both ends run the same code, so the encoding needs no names. It consists of a header and, for each
array, a field number, the type, the shape and the values.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import ArrayLike

from ..experiments.local_training import Array

HEADER_BYTES: Final = 8
"""The size of a message's length and round."""

ARRAY_HEADER_BYTES: Final = 2
"""The size of an array's field number, type and number of dimensions."""

DIMENSION_BYTES: Final = 4


@dataclass(frozen=True, slots=True)
class Message:
    """The read-only arrays that the peer `sender` sent in its round `round`.

    `message["weights"]` is the array that was passed to `Peer.send` as `weights`.
    """

    sender: int
    round: int
    arrays: Mapping[str, Array]

    def __getitem__(self, name: str) -> Array:
        return self.arrays[name]

    def __contains__(self, name: str) -> bool:
        return name in self.arrays


def freeze_arrays(values: Mapping[str, ArrayLike]) -> dict[str, Array]:
    """Copy values into read-only arrays. Raise `TypeError` if one does not consist of numbers."""
    arrays = {}
    for name, value in values.items():
        array = np.array(value)
        if array.dtype.kind not in "biuf":
            raise TypeError(f"{name} must be a number or an array of numbers, not {value!r:.60}")
        array.flags.writeable = False
        arrays[name] = array
    return arrays


def compute_size_bytes(arrays: Mapping[str, Array]) -> int:
    """Return the encoded size of a message that holds `arrays`."""
    size_bytes = HEADER_BYTES
    for array in arrays.values():
        size_bytes += ARRAY_HEADER_BYTES + DIMENSION_BYTES * array.ndim + array.nbytes
    return size_bytes
