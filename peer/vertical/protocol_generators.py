"""Types and helpers for writing vertical learning protocols as generators that pause to call
another party or report progress.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.wire import WireError

DAY_S: Final = 86_400

CURRENT_DAY: Final = 2**16 - 1
"""The date of a score that is not outdated. Other dates are UTC days since 1970."""

WITHHELD_LEVEL: Final = 255
"""The level that replaces a score beyond the partner's quota."""


class Call(NamedTuple):
    """A request that another party run a protocol step. `party` is its index in the task's list of
    parties.

    The generator that yields it resumes with the reply's payload or with a StepError.
    """

    party: int
    step: str
    batch: int = 0
    number: int = 0
    payload: bytes = b""


class Progress(NamedTuple):
    """A progress report yielded by a long computation. Yielding it pauses the computation, so the
    worker can run other jobs.
    """

    stage: str
    fraction: float = 0.0


type Steps[T] = Generator[Call | Progress, bytes, T]


class StepError(Exception):
    """A vertical learning step was refused or interrupted.

    Only `status` is sent to the coordinating party; the message and remedy are for the local owner.
    """

    def __init__(self, status: str, message: str = "", remedy: str | None = None) -> None:
        super().__init__(message or status)
        self.status, self.message, self.remedy = status, message, remedy


def require_state[T](state: T | None) -> T:
    """Return `state`, a value kept in memory between protocol steps. Raises StepError if it is
    None, as it is after a restart.
    """
    if state is None:
        raise StepError("interrupted")
    return state


def decode_matrix(payload: bytes, dtype: str, rows: int, columns: int) -> NDArray[Any]:
    """Decode a row-major matrix from another party. Raises WireError unless it has the given shape
    and is finite.
    """
    if len(payload) != rows * columns * np.dtype(dtype).itemsize:
        raise WireError(f"{len(payload)} bytes are not a matrix of {rows} by {columns}")
    matrix = np.frombuffer(payload, dtype).reshape(rows, columns)
    if not (np.abs(matrix.astype(np.float64)) < 1e100).all():
        raise WireError("a matrix has values out of range")
    return matrix


def split_items(payload: bytes, size: int) -> list[bytes]:
    """Split a payload into items of equal size. Raises WireError if bytes are left over."""
    if len(payload) % size:
        raise WireError(f"{len(payload)} bytes are not a list of {size}-byte items")
    return [payload[start : start + size] for start in range(0, len(payload), size)]
