"""Resumption of an interrupted multi-step algorithm from the totals of its completed steps
(SPEC 20.4).

An algorithm is a deterministic function of the local rows and the totals, so replaying the totals
restores its state. The members of the interrupted run have already received those totals. Passing
them on through a further sum therefore discloses nothing new and needs no message of its own.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from protocol.secagg.masking import WORD_DTYPE, FixedPointVector
from protocol.tensors import Arrays

from ..models.base import CohortInfo
from .multi_step_algorithm import Algorithm, Interrupted, Step, StepFailed
from .training_plan import ResumePoint

TOTALS: Final = "resume/totals"
"""The name of the completed totals among a job's arrays, in the format of `join_totals`."""

BEGAN: Final = "resume/began"
"""The name of the number of the session in which the replayed totals began. It is 0 if nothing was
replayed.
"""

MAX_TRANSCRIPT_WORDS: Final = 4 * 2**20
"""The number of words of totals that a device keeps per task, which take 32 MiB. A resumed run
repeats the steps beyond them.
"""


class _Claim(NamedTuple):
    """A member's statement in the first sum of a run.

    The member has had the same partners and rows in all its sessions from number `since` on. It
    holds `steps` totals of a run that began in session `began`.
    """

    since: int
    began: int
    steps: int
    size_bytes: int


def join_totals(totals: Sequence[FixedPointVector]) -> FixedPointVector:
    """Concatenate totals, each preceded by its length."""
    pieces = [np.zeros(0, np.int64)]
    for total in totals:
        pieces += [np.array([len(total)], np.int64), total]
    return np.concatenate(pieces)


def split_totals(joined: FixedPointVector) -> list[FixedPointVector]:
    """Reverse `join_totals`. Raises StepFailed if the lengths do not add up."""
    totals = []
    position = 0
    while position < len(joined):
        end = position + 1 + int(joined[position])
        if not position < end <= len(joined):
            raise StepFailed("the totals of the interrupted run are damaged")
        totals.append(joined[position + 1 : end])
        position = end
    return totals


def resume[R](
    algorithm: Algorithm[R], cohort: CohortInfo, point: ResumePoint, arrays: Arrays
) -> Algorithm[R]:
    """Run an algorithm, skipping the steps whose totals a member still holds from a run on the same
    rows.

    `arrays[TOTALS]` holds this device's totals.
    """
    joined = np.asarray(arrays[TOTALS], np.int64)
    compressed = zlib.compress(joined.astype("<i8").tobytes())
    own = _Claim(point.since, point.began, len(split_totals(joined)), len(compressed))
    slots = np.zeros((cohort.size, len(own)), np.int64)
    slots[cohort.position] = own
    summed = yield Step(slots.ravel(), is_replayable=False)
    claims = [_Claim(*slot) for slot in summed.reshape(slots.shape).tolist()]

    best = _choose_claim(claims)
    if best is None:
        joined = joined[:0]
    elif any((claim.began, claim.steps) != (best.began, best.steps) for claim in claims):
        is_holder = claims.index(best) == cohort.position
        joined = yield from _distribute(compressed if is_holder else b"", best.size_bytes)

    try:
        step = _replay(algorithm, joined)
        began = np.array([best.began if best is not None else 0], np.int64)
        total = yield replace(step, keep={TOTALS: joined, BEGAN: began})
        while True:
            total = yield algorithm.send(total)
    except StopIteration as stop:
        result: R = stop.value
        return result


def finish_early[R](algorithm: Algorithm[R], arrays: Arrays) -> R:
    """Replay the totals of an interrupted run, and return the model that they yield. Raises
    StepFailed if there is none yet.
    """
    try:
        _replay(algorithm, np.asarray(arrays[TOTALS], np.int64))
        algorithm.throw(Interrupted("the run was interrupted before it had a model"))
    except StopIteration as stop:
        result: R = stop.value
        return result
    raise StepFailed("the model needs further sums")


def _choose_claim(claims: Sequence[_Claim]) -> _Claim | None:
    """Return the claim with the most totals that were computed from every member's present rows, or
    None if there is none.
    """
    unchanged_since = max(claim.since for claim in claims)
    valid = [claim for claim in claims if claim.steps > 0 and claim.began >= unchanged_since]
    return max(valid, key=lambda claim: claim.steps, default=None)


def _replay[R](algorithm: Algorithm[R], joined: FixedPointVector) -> Step:
    """Feed earlier totals to a new algorithm and return its next step. StopIteration propagates if
    they complete it.
    """
    step = next(algorithm)
    for total in split_totals(joined):
        if len(total) != len(step.values):
            raise StepFailed("the totals of the interrupted run do not fit this one")
        step = algorithm.send(total.copy())
    return step


def _distribute(compressed: bytes, size_bytes: int) -> Algorithm[FixedPointVector]:
    """Pass the holder's compressed totals to all members, as a sum to which the others add
    zeros.
    """
    max_bytes = MAX_TRANSCRIPT_WORDS * WORD_DTYPE.itemsize
    if not 0 < size_bytes <= 2 * max_bytes:
        raise StepFailed("the totals of the interrupted run are too large")
    padded_bytes = size_bytes + -size_bytes % WORD_DTYPE.itemsize
    words = np.frombuffer(compressed.ljust(padded_bytes, b"\0"), "<i8").astype(np.int64)
    total = yield Step(words, is_replayable=False)
    try:
        data = zlib.decompressobj().decompress(total.astype("<i8").tobytes(), max_bytes)
        return np.frombuffer(data, "<i8").astype(np.int64)
    except zlib.error, ValueError:
        raise StepFailed("the totals of the interrupted run are damaged") from None
