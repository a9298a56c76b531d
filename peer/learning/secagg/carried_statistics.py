"""The update of a carried total, for models that are fitted from one sum (SPEC 20.1).

A device's *snapshot* is an integer vector: the wide column sums, followed by its sufficient
statistics. A total is the sum of one snapshot per device. Each member contributes its new snapshot
minus its standing one, and the holder also adds the previous total. The arithmetic is exact, so a
replaced snapshot leaves no trace, however many updates follow.

Statistics are additive only in common units. A total therefore keeps the scaling of the session
that started it from zero.

Later rows may lie far outside that scaling, so an update sends three 64-bit limbs per statistic. In
a total from zero the scaling fits the rows, and one word suffices (SPEC 20.1.6). Snapshots and
totals are stored as limbs in both cases. Not every peer knows the short encoding, so the members
vote on it in the first step of the sum. A capability would reach only a peer's neighbours, and a
requirement on the card would exclude the peers that lack it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.secagg.masking import FixedPointVector, fractional_bits, hash_arrays
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..local_statistics import StateRefused, compute_statistics, secagg_layout, validate
from ..stats.standardization import convert_units, decode_column_sums, encode_column_sums
from ..stats.sufficient_statistics import MOMENTS, Floats
from ..variants.unsent_statistics import label_counted
from .multi_step_algorithm import Algorithm, Step, StepFailed
from .total_checks import check_total
from .training_plan import CarryPlan

TOTAL: Final = "carried/total"
"""The name of a carried total among a job's arrays. The bits of its scaling precede the sum of the
snapshots.
"""

SNAPSHOT: Final = "carried/snapshot"
"""The name of this device's snapshot: the standing one in a job's input, and the new one in its
output.
"""

LIMB_UNITS: Final = (2.0**32, 2.0**-24, 2.0**-80)
"""The value of 1 in each limb of a statistic. The range covers rows that lie 1e9 deviations outside
the scaling, or 1e6 times closer.
"""

MAX_LIMB: Final = 2.0**55

TOO_LARGE: Final = "a sum over this device's rows is too large for secure aggregation"


def update_carried_total(
    task: Task, rows: Rows, plan: CarryPlan, arrays: Arrays
) -> Algorithm[Arrays]:
    """Replace the members' snapshots in a carried total, and return the model's statistics together
    with the new total.

    `arrays` holds `TOTAL` if this device is the holder, and `SNAPSHOT` if the previous total lists
    this device.
    """
    manifest = secagg_layout(task, "statistics")
    column_sums = encode_column_sums(task, rows)
    scaling_size = _count_scaling_words(task)
    first_size = scaling_size + len(column_sums)
    offset = _build_offset(first_size + _count_limbs(task), scaling_size, arrays)

    first_input = np.concatenate([np.zeros(scaling_size, np.int64), column_sums])
    if plan.is_from_zero:
        # Without a previous total, the words of its scaling are free. The first one counts the
        # members that support single words. Any other member leaves it at zero.
        # All members see the same count, so they choose the same encoding.
        first_input[0] = 1
    first_total = yield Step(first_input + offset[:first_size])
    total_weight, moments = decode_column_sums(task, first_total[scaling_size:])
    if plan.is_from_zero:
        scaling = moments
    else:
        scaling = first_total[:scaling_size].view(np.float64).reshape(moments.shape)
    if not np.isfinite(scaling).all():
        raise StepFailed("the scaling of the carried total is not finite")

    local = compute_statistics(task, rows, {MOMENTS: scaling})
    values = np.concatenate([np.ravel(local[spec.name]) for spec in manifest.tensors])
    point = hash_arrays({MOMENTS: scaling})
    counted = label_counted(task, local)
    if plan.is_from_zero and first_total[0] == plan.devices:
        second_total = yield from _sum_single_words(
            values, total_weight, column_sums, point, counted
        )
    else:
        limbs = encode_limbs(values)
        snapshot = np.concatenate([column_sums, limbs])
        keep = {SNAPSHOT: snapshot, **counted}
        second_total = yield Step(limbs + offset[first_size:], point, keep=keep)

    mean = decode_limbs(second_total) / plan.devices
    statistics: Arrays = {
        **local,
        **{spec.name: mean[start:end].reshape(spec.shape) for spec, start, end in manifest.pieces},
        "starter": np.array(1.0 / plan.devices),
    }
    try:
        # The check comes first, because a change of units can magnify rounding errors.
        check_total(task, statistics, moments)
        if task.may_have_groups and not plan.is_from_zero:
            # The models that can have groups are those whose statistics can change units. The
            # others are defined by their scaling.
            statistics = convert_units(task, statistics, moments)
        validate(task, "statistics", statistics)
    except StateRefused as error:
        raise StepFailed(str(error)) from None
    total = np.concatenate(
        [scaling.ravel().view(np.int64), first_total[scaling_size:], second_total]
    )
    return {TOTAL: total, **{f"statistics/{name}": array for name, array in statistics.items()}}


def _sum_single_words(
    values: Floats,
    total_weight: float,
    column_sums: FixedPointVector,
    point: bytes,
    counted: Arrays,
) -> Algorithm[FixedPointVector]:
    """Sum the statistics of a total from zero with one word per value, and return the total as
    limbs. The core retains the arrays `counted` with the snapshot.
    """
    n_bits = fractional_bits("statistics", 1, max(math.ceil(total_weight), 1))
    scaled = np.rint(values * 2.0**n_bits)
    if not np.abs(scaled).max() < 2.0**62:
        raise StepFailed(TOO_LARGE)
    words = scaled.astype(np.int64)

    # The snapshot holds the rounded values, because a later update must subtract exactly what this
    # sum has added.
    snapshot = np.concatenate([column_sums, convert_to_limbs(words, n_bits)])
    total = yield Step(words, point, keep={SNAPSHOT: snapshot, **counted})
    return convert_to_limbs(total, n_bits)


def subtract_snapshot(task: Task, arrays: Mapping[str, NDArray[Any]]) -> Algorithm[None]:
    """Take part in an update of a carried total with an empty snapshot, which removes this device
    from it. This needs no rows.

    `arrays` holds `SNAPSHOT`, and `TOTAL` if this device is the holder.
    """
    scaling_size = _count_scaling_words(task)
    offset = _build_offset(scaling_size + len(arrays[SNAPSHOT]), scaling_size, arrays)
    first_size = len(offset) - _count_limbs(task)
    first_total = yield Step(offset[:first_size])
    scaling = first_total[:scaling_size].view(np.float64)
    yield Step(offset[first_size:], hash_arrays({MOMENTS: scaling.reshape(3, -1)}))


def _count_scaling_words(task: Task) -> int:
    """Count the values of a task's moments: three for each column and for the target."""
    return 3 * (len(task.columns) + 1)


def _count_limbs(task: Task) -> int:
    _, _, n_values = secagg_layout(task, "statistics").pieces[-1]
    return len(LIMB_UNITS) * n_values


def _build_offset(
    size: int, scaling_size: int, arrays: Mapping[str, NDArray[Any]]
) -> FixedPointVector:
    """Return the vector that a member adds to its new snapshot: the previous total if it is the
    holder, minus its standing snapshot.
    """
    offset = np.zeros(size, np.int64)
    if TOTAL in arrays:
        offset += np.asarray(arrays[TOTAL], np.int64)
    if SNAPSHOT in arrays:
        offset[scaling_size:] -= np.asarray(arrays[SNAPSHOT], np.int64)
    return offset


def encode_limbs(values: Floats) -> FixedPointVector:
    """Encode floats (n,) as signed limbs (3 n,), with all the most significant limbs first. Raises
    StepFailed if one is too large.
    """
    if not np.abs(values).max() < MAX_LIMB * LIMB_UNITS[0]:
        raise StepFailed(TOO_LARGE)
    limbs = []
    rest = values
    for unit in LIMB_UNITS:
        limb = np.rint(rest / unit)
        limbs.append(limb)
        rest = rest - limb * unit
    return np.concatenate(limbs).astype(np.int64)


def convert_to_limbs(words: FixedPointVector, n_fractional_bits: int) -> FixedPointVector:
    """Convert fixed-point integers (n,) to limbs (3 n,) of exactly the same value."""
    unit = 2.0**-n_fractional_bits
    # A float cannot hold 64 bits, but it holds each half exactly.
    upper = (words >> 32) * 2.0**32
    lower = words & 0xFFFFFFFF
    return encode_limbs(upper * unit) + encode_limbs(lower * unit)


def decode_limbs(total: FixedPointVector) -> Floats:
    """Convert a sum of `encode_limbs` vectors to floats."""
    high, middle, low = total.reshape(len(LIMB_UNITS), -1).astype(np.float64)
    return np.asarray(high * LIMB_UNITS[0] + middle * LIMB_UNITS[1] + low * LIMB_UNITS[2])
