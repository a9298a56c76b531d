"""Grouping of the frames of a burst, and of copies, so that they share a side of the test split.

A new example joins the group of a related one with the same label, or else starts a group. It never
merges groups, so it cannot move an older example across the split.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

import numpy as np
from numpy.typing import NDArray

MAX_GAP_S: Final = 60.0
"""The longest pause within a burst. An animal that stays triggers a camera again within it."""

MAX_BURST_S: Final = 600.0
"""The longest burst, so that a camera that never pauses still yields test examples."""

MAX_FRAMES_PER_S: Final = 10
"""A time that more examples share comes from an export or a stopped clock, and is ignored."""

MAX_RELATIVE_DISTANCE: Final = 0.15
"""Two vectors are related if their squared distance is below this share of the median within
classes. A fixed limit would merge all frames of a camera that sees little variety.
"""

MAX_SKETCH_DIFFERENCE: Final = 8
"""Each pixel differs by fewer levels of brightness than this between the sketches of two copies."""

SKETCH_SIDE: Final = 12

_TIMESTAMP: Final = re.compile(
    r"(?<!\d)((?:19|20)\d\d)[-_:.]?(\d\d)[-_:.]?(\d\d)\D{0,2}(\d\d)[-_:.]?(\d\d)[-_:.]?(\d\d)"
)


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """The capture time of a picture in seconds, its camera, and a tiny grey copy of it.

    The default sketch is blank, and matches no other.
    """

    taken_at: float | None = None
    camera: str = ""
    sketch: bytes = bytes(SKETCH_SIDE**2)


@dataclass(slots=True)
class Member:
    """An example to be grouped. `group` is None until it has been assigned."""

    key: bytes
    label: str
    vector: NDArray[np.int16]
    fingerprint: Fingerprint
    group: bytes | None


def parse_time(text: str) -> float | None:
    """Return the time in an EXIF field or in a file name such as 20240501_063000.wav, or None."""
    match = _TIMESTAMP.search(text)
    if match is None:
        return None
    try:
        moment = datetime.strptime(" ".join(match.groups()), "%Y %m %d %H %M %S")
    except ValueError:
        return None
    return moment.replace(tzinfo=UTC).timestamp()


def assign_groups(members: Sequence[Member]) -> None:
    """Give each member without a group one, which is named by the key of its first member."""
    classes = defaultdict(list)
    for member in members:
        classes[member.label].append(member)
    limit = MAX_RELATIVE_DISTANCE * _measure_spread(list(classes.values()))
    for examples in classes.values():
        if any(member.group is None for member in examples):
            _assign_class(sorted(examples, key=_order_member), limit)


def _order_member(member: Member) -> tuple[bool, bool, float]:
    """Put the older examples first, and then the new ones in the order of their capture."""
    taken_at = member.fingerprint.taken_at
    return member.group is None, taken_at is None, taken_at or 0.0


def _stack_vectors(members: Sequence[Member]) -> NDArray[np.float32]:
    X = np.array([member.vector for member in members], np.float32)
    X /= np.linalg.norm(X, axis=1, keepdims=True).clip(1.0)
    return X


def _measure_spread(classes: Sequence[Sequence[Member]]) -> float:
    """Return the median cosine distance between a sample of the examples of one class."""
    distances = []
    for members in classes:
        X = _stack_vectors(members[:: len(members) // 100 + 1])
        distances.append(1 - (X @ X.T)[np.triu_indices(len(X), 1)])
    pairs = np.concatenate(distances)
    return float(np.median(pairs)) if len(pairs) else 0.0


def _assign_class(members: Sequence[Member], max_distance: float) -> None:
    X = _stack_vectors(members)
    prints = [member.fingerprint for member in members]
    times = np.array([each.taken_at for each in prints], float)
    values, counts = np.unique(times, return_counts=True)
    times[np.isin(times, values[counts > MAX_FRAMES_PER_S])] = np.nan
    cameras = np.unique([each.camera for each in prints], return_inverse=True)[1]
    sketches = np.array([list(each.sketch) for each in prints], np.int16)
    started_at: dict[bytes, float] = {}
    starts = np.empty(len(members))
    for index, member in enumerate(members):
        if member.group is None:
            distances = 1 - X[:index] @ X[index]
            in_burst = np.abs(times[:index] - times[index]) <= MAX_GAP_S
            in_burst &= ~(times[index] - starts[:index] > MAX_BURST_S)
            in_burst &= cameras[:index] == cameras[index]
            # A small or coarse copy can have a distant vector, but it looks the same.
            is_related = _mark_copies(sketches[:index], sketches[index])
            if not is_related.any():
                is_related = in_burst if in_burst.any() else distances <= max_distance
            member.group = member.key
            if is_related.any():
                nearest = int(np.where(is_related, distances, np.inf).argmin())
                member.group = members[nearest].group
        assert member.group is not None
        starts[index] = started_at.setdefault(member.group, times[index])


def _mark_copies(others: NDArray[np.int16], sketch: NDArray[np.int16]) -> NDArray[np.bool_]:
    # All pictures of a plain surface have similar sketches, so the contrast bounds the difference.
    limit = min(MAX_SKETCH_DIFFERENCE, np.ptp(sketch) / 8)
    is_copy: NDArray[np.bool_] = np.abs(others - sketch).max(axis=1) < limit
    return is_copy
