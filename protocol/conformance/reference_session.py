"""The unmasked inputs of a default secure session that starts a total from zero (SPEC 11.2, 11.3
and 20.1).
"""

from __future__ import annotations

from collections.abc import Iterable
from fractions import Fraction
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from .reference_statistics import Floats, compute_power_sums
from .sample_tables import Table

DIGIT_BITS: Final = 56
WIDE_DIGITS: Final = 7
WIDE_UNIT: Final = Fraction(1, 2**160)
LIMBS: Final = 3
LIMB_UNIT: Final = Fraction(1, 2**80)


def encode_first_input(task: Task, table: Table, *, has_single_words: bool) -> FixedPointVector:
    """Return a member's input to step 0: a place for the bits of `moments`, and then its power sums
    as wide values.
    """
    words = [0] * _count_moments(task)
    words[0] = int(has_single_words)
    return np.array(words + encode_wide(compute_power_sums(task, table)), dtype=np.int64)


def encode_row_count(task: Task, n_rows: int) -> FixedPointVector:
    """Return a member's input to step 0 of a task in which every column has a range."""
    words = [0] * _count_moments(task)
    if task.carries_totals:
        words[0] = 1  # The member supports single words.
    return np.array(words + encode_wide([Fraction(n_rows)]), dtype=np.int64)


def encode_wide(values: Iterable[Fraction]) -> list[int]:
    """Return the words of wide values (SPEC 11.2.1)."""
    words = []
    for value in values:
        words += _split_digits(round(value / WIDE_UNIT), WIDE_DIGITS)
    return words


def decode_wide(words: FixedPointVector) -> list[Fraction]:
    wide_values = words.reshape(-1, WIDE_DIGITS)
    return [_join_digits(digits) * WIDE_UNIT for digits in wide_values.tolist()]


def decode_power_sums(task: Task, words: FixedPointVector) -> list[Fraction]:
    """Return the wide values in an input or total of step 0."""
    return decode_wide(words[_count_moments(task) :])


def select_summed(statistics: Arrays) -> dict[str, Floats]:
    return {name: array for name, array in statistics.items() if name not in ("starter", "moments")}


def encode_second_input(statistics: Arrays, fractional_bits: int | None) -> FixedPointVector:
    """Return a member's input to step 1: single words with these fractional bits, or limbs if that
    is None.
    """
    values = np.concatenate([np.ravel(array) for array in select_summed(statistics).values()])
    if fractional_bits is not None:
        return np.asarray(np.rint(values * 2.0**fractional_bits), dtype=np.int64)
    digits = [_split_digits(round(Fraction(value) / LIMB_UNIT), LIMBS) for value in values]
    return np.array(digits, dtype=np.int64).T[::-1].ravel()


def decode_second_input(words: FixedPointVector, fractional_bits: int | None) -> Floats:
    """Return the flat statistics in an input or total of step 1."""
    if fractional_bits is not None:
        return np.asarray(words / 2.0**fractional_bits)
    by_value = words.reshape(LIMBS, -1)[::-1].T
    return np.array([float(_join_digits(digits) * LIMB_UNIT) for digits in by_value.tolist()])


def _count_moments(task: Task) -> int:
    return 3 * (len(task.columns) + 1) if task.carries_totals else 0


def _split_digits(number: int, count: int) -> list[int]:
    """Return signed digits, the least significant first."""
    half = 2 ** (DIGIT_BITS - 1)
    digits = []
    for _ in range(count):
        number, digit = divmod(number + half, 2**DIGIT_BITS)
        digits.append(digit - half)
    assert number == 0
    return digits


def _join_digits(digits: list[int]) -> int:
    return sum(digit << (DIGIT_BITS * place) for place, digit in enumerate(digits))
