"""Compact records of what a ServerApp sends, saves and returns, and their comparison between two
runs.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from flwr.app import Array
from flwr.common import Parameters
from flwr.compat.common.recorddict_compat import parameters_to_arrayrecord

from protocol.custom_models.messages import MAX_ROSTER

from .replies import Tensor, view_array

MAX_SAMPLED_VALUES: Final = 512
"""The number of evenly spaced values that stand for a larger array. It keeps the trace of a large
model to a few megabytes.
"""

TOLERANCE: Final = 1e-4
HALF_PRECISION_TOLERANCE: Final = 1e-2
"""The relative difference that counts as rounding. Strategies such as FedAdam amplify the errors of
single precision.
"""

MAX_DEPTH: Final = 8

SENDS: Final = "sends"
SAVES: Final = "saves"
RETURNS: Final = "returns"

Values = dict[tuple[str, ...], Any]
"""The leaves of a nested value by their paths. A leaf is a number, text, or the sample of an
array.
"""


@dataclass(frozen=True, slots=True)
class Event:
    """Something that the app has done after `step` exchanges of messages. `action` is `SENDS`,
    `SAVES` or `RETURNS`.
    """

    step: int
    action: str
    values: Values

    @property
    def has_arrays(self) -> bool:
        return any(isinstance(value, np.ndarray) for value in self.values.values())


@dataclass(slots=True)
class Trace:
    """The events of one run in their order.

    `failure` describes the exception that ended the run, if any. `is_interrupted` means that it was
    stopped after its last loop.
    """

    events: list[Event] = field(default_factory=list)
    failure: str | None = None
    is_interrupted: bool = False

    def record(self, step: int, action: str, value: Any) -> None:
        values: Values = {}
        _flatten(value, (), values, {})
        self.events.append(Event(step, action, values))


def find_difference(expected: Trace, found: Trace, repeated: Trace | None = None) -> Event | None:
    """Return the first event in which two traces differ by more than rounding, or None.

    `repeated` is a second run with the same input as `expected`. Values that differ between those
    two, such as durations, are ignored, except for the arrays that the app sends or returns.
    """
    for index, (event, other) in enumerate(zip(expected.events, found.events, strict=False)):
        is_same_action = (event.step, event.action) == (other.step, other.action)
        if not is_same_action or event.values.keys() != other.values.keys():
            return event
        control = event.values
        if repeated is not None and index < len(repeated.events):
            control = repeated.events[index].values
        for path, value in event.values.items():
            if _agree(value, other.values[path]):
                continue
            is_model = isinstance(value, np.ndarray) and event.action != SAVES
            if is_model or _is_identical(value, control.get(path, value)):
                return event
    shorter, longer = sorted((expected, found), key=lambda trace: len(trace.events))
    if len(shorter.events) == len(longer.events) or shorter.is_interrupted:
        return None
    return longer.events[len(shorter.events)]


def have_equal_arrays(first: Trace, second: Trace) -> bool:
    """Return True if two traces agree in all arrays that both send or return at the same place."""
    for event, other in zip(first.events, second.events, strict=False):
        if event.action == SAVES:
            continue
        for path, value in event.values.items():
            if (
                isinstance(value, np.ndarray)
                and path in other.values
                and not _agree(value, other.values[path])
            ):
                return False
    return True


def _flatten(value: Any, path: tuple[str, ...], values: Values, samples: dict[int, Any]) -> None:
    """Add the leaves of `value` to `values`. `samples` lets the messages of one step share the
    samples of their arrays.
    """
    if isinstance(value, Parameters):
        value = parameters_to_arrayrecord(value, True)
    if isinstance(value, Array):
        if id(value.data) not in samples:
            samples[id(value.data)] = (value.data, _sample_serialized(value))
        values[path] = samples[id(value.data)][1]
    elif isinstance(value, np.ndarray) and value.dtype.kind in "fiub":
        values[path] = _sample(value)
    elif hasattr(value, "detach") and hasattr(value, "numpy"):
        tensor = value.detach().cpu()
        values[path] = _sample((tensor.float() if tensor.is_floating_point() else tensor).numpy())
    elif isinstance(value, int | float | str | bytes | np.number):
        values[path] = value
    elif len(path) < MAX_DEPTH:
        for key, item in _list_children(value):
            _flatten(item, (*path, str(key)), values, samples)


def _list_children(value: Any) -> list[tuple[Any, Any]]:
    if isinstance(value, Mapping):
        return list(value.items())
    if isinstance(value, np.ndarray):
        return list(enumerate(value.flat))
    if isinstance(value, list | tuple):
        return list(enumerate(value))
    if hasattr(value, "state_dict"):
        return list(value.state_dict().items())
    return []


def _sample_serialized(array: Any) -> Any:
    try:
        tensor = view_array(array)
    except ValueError:  # The app serializes the array in a format of its own.
        return hashlib.sha256(array.data).digest()
    return _sample(tensor) if tensor.dtype.kind in "fiub" else tensor.tobytes()


def _sample(tensor: Tensor) -> Tensor:
    flat = tensor.reshape(-1)
    indices = np.linspace(0, flat.size - 1, min(flat.size, MAX_SAMPLED_VALUES)).astype(np.intp)
    return np.array(flat[indices])


def _is_identical(left: Any, right: Any) -> bool:
    return np.asarray(left).tobytes() == np.asarray(right).tobytes()


def _agree(left: Any, right: Any) -> bool:
    if isinstance(left, str | bytes) or isinstance(right, str | bytes):
        return type(left) is type(right) and bool(left == right)
    if isinstance(left, int) and isinstance(right, int):
        return left == right
    left = np.asarray(left)
    right = np.asarray(right)
    if left.shape != right.shape or left.size == 0:
        return bool(left.shape == right.shape)
    if "f" not in (left.dtype.kind, right.dtype.kind):
        # Flower's older API truncates each node's share in the mean of an integer array.
        return bool(np.allclose(left.astype(np.float64), right, rtol=0, atol=MAX_ROSTER))
    tolerance = HALF_PRECISION_TOLERANCE if left.dtype == np.float16 else TOLERANCE
    magnitudes = np.abs(left[np.isfinite(left)], dtype=np.float64)
    scale = magnitudes.mean() if magnitudes.size else 0.0
    return bool(np.allclose(left, right, rtol=tolerance, atol=tolerance * scale, equal_nan=True))
