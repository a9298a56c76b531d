"""A fast path that parses plain numbers in bulk without creating a string per cell.

Other cells, including possible codes such as 01067, are handled by `number_formats.py`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, overload

import msgspec
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from ....learning.stats.sufficient_statistics import Floats
from ..formats.conversion_to_csv import format_value

NUMBERS: Final = msgspec.json.Decoder(list[float])
"""The JSON decoder is several times faster than float() and rejects leading zeros, empty cells and
digit separators.
"""

NULLABLE_NUMBERS: Final = msgspec.json.Decoder(list[float | None])

AS_JSON: Final = bytes.maketrans(b"\n,", b",.")
"""Translation of newlines to JSON commas and of decimal commas to points."""

MAX_EXACT_DIGITS: Final = 15
"""Integers of this many digits and powers of ten are exact in float64, so their quotient is rounded
exactly as by float().
"""

MIN_VECTOR_CELLS: Final = 500
"""Number of cells from which array operations outweigh their overhead."""

POWERS_OF_TEN: Final = np.array([10**k for k in range(MAX_EXACT_DIGITS)], np.float64)

MAX_KEY_CHARACTERS: Final = 40
"""Length up to which cells are compared as padded arrays. It covers timestamps with an offset."""


class Factors(NamedTuple):
    """The distinct cells of a column in order of appearance, and each row's index among them."""

    distinct: list[str]
    indices: NDArray[np.intp]


class LazyCells(Sequence[str]):
    """A column of CSV cells stored as offsets into one character array, so that numbers can be
    parsed without creating a string per cell.
    """

    def __init__(
        self, codes: NDArray[Any], starts: NDArray[np.intp], ends: NDArray[np.intp]
    ) -> None:
        self._codes, self._starts, self._ends = codes, starts, ends
        self._parsed: dict[str, Floats | None] = {}

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> LazyCells: ...
    def __getitem__(self, at: int | slice) -> str | LazyCells:
        if isinstance(at, slice):
            return LazyCells(self._codes, self._starts[at], self._ends[at])
        return self._texts[at]

    def __len__(self) -> int:
        return len(self._ends)

    def __iter__(self) -> Iterator[str]:
        return iter(self._texts)

    @staticmethod
    def join_columns(parts: Sequence[Sequence[LazyCells]]) -> tuple[LazyCells, ...]:
        """Concatenate several parts of a table. The columns of each share one character array."""
        arrays = [columns[0]._codes for columns in parts]
        codes = np.concatenate(arrays)
        first_codes = np.cumsum([0, *map(len, arrays[:-1])])
        offsets = np.repeat(first_codes, [len(columns[0]) for columns in parts])
        joined = []
        for pieces in zip(*parts, strict=True):
            starts = np.concatenate([cells._starts for cells in pieces])
            ends = np.concatenate([cells._ends for cells in pieces])
            joined.append(LazyCells(codes, starts + offsets, ends + offsets))
        return tuple(joined)

    @cached_property
    def _texts(self) -> tuple[str, ...]:
        return tuple(map(str.strip, self.text.split("\n")[:-1]))

    @cached_property
    def text(self) -> str:
        """The cells as one string, each followed by a newline."""
        widths = self._ends - self._starts + 1
        offsets = np.cumsum(widths)
        characters = self._codes.take(
            np.arange(widths.sum()) + np.repeat(self._ends + 1 - offsets, widths)
        )
        characters[offsets - 1] = ord("\n")
        return str(characters.tobytes(), "ascii" if characters.itemsize == 1 else "utf-32-le")

    @cached_property
    def _aligned(self) -> NDArray[Any] | None:
        """The cells' characters as a right-aligned, zero-padded array of shape (width, n_cells),
        for vectorized parsing.

        This is None if the cells are too few to benefit or too long to parse exactly.
        """
        ends = np.ascontiguousarray(self._ends)
        widths = ends - self._starts
        if len(self) < MIN_VECTOR_CELLS or not 0 < (width := int(widths.max())) <= MAX_EXACT_DIGITS:
            return None
        widths = widths.astype(np.uint8)
        aligned = np.empty((width, len(self)), self._codes.dtype)
        positions = ends - width
        for distance, characters in zip(range(width, 0, -1), aligned, strict=True):
            self._codes.take(positions, mode="clip", out=characters)
            characters *= widths >= distance
            positions += 1
        return aligned

    @cached_property
    def factors(self) -> Factors:
        """The result of `factorize`, for which only the distinct cells become strings."""
        widths = self._ends - self._starts
        if len(self) < MIN_VECTOR_CELLS or widths.max() > MAX_KEY_CHARACTERS:
            return factorize(self._texts)
        # No cell holds a zero, so padded cells are equal only if the cells are.
        width = max(int(widths.max()), 8)
        codes = np.concatenate([self._codes, np.zeros(width, self._codes.dtype)])
        padded = sliding_window_view(codes, width)[self._starts]
        padded *= np.arange(width, dtype=np.uint8) < widths.astype(np.uint8)[:, None]
        size_bytes = width * padded.itemsize
        keys = padded.view(np.uint64 if size_bytes == 8 else f"S{size_bytes}")[:, 0]
        _, first_rows, inverse = np.unique(keys, return_index=True, return_inverse=True)
        rows = np.sort(first_rows)
        # Cells that differ only in the spaces around them are merged here.
        merged = factorize(LazyCells(self._codes, self._starts[rows], self._ends[rows])._texts)
        return Factors(merged.distinct, merged.indices[rows.searchsorted(first_rows)][inverse])

    def mark_empty(self) -> NDArray[np.bool_]:
        """Return a mask of the empty cells. Strings are created only if some cells may consist of
        padding.
        """
        is_empty: NDArray[np.bool_] = self._starts == self._ends
        if (is_empty | (self._codes[self._ends - 1] > ord(" "))).all():
            return is_empty
        return mark_empty_cells(self._texts)

    def parse(self, mark: str) -> Floats | None:
        """Return the cells as a float array, or None unless all are plain numbers or empty. `mark`
        is the decimal separator.

        The result is cached, because format inference and profiling both need it.
        """
        if mark not in self._parsed:
            values = None if self._aligned is None else _parse_aligned(self._aligned, mark)
            if values is None and (len(self) < MIN_VECTOR_CELLS or self._starts_with_number(mark)):
                values = _parse_lines(self.text, len(self), mark)
            self._parsed[mark] = values
        return None if (values := self._parsed[mark]) is None else values.copy()

    def _starts_with_number(self, mark: str) -> bool:
        """Return False if the first cell rules out plain numbers, as a word or a date does."""
        first = self[:1]
        is_word = first.text[:1].isalpha()
        return not is_word and _parse_lines(first.text, len(first), mark) is not None


class NumberCells(Sequence[str]):
    """A column of floats, with NaN for missing values, that behaves like their cells in a file but
    is parsed without any text.
    """

    def __init__(self, values: Floats) -> None:
        self.values = values

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> NumberCells: ...
    def __getitem__(self, at: int | slice) -> str | NumberCells:
        if isinstance(at, slice):
            return NumberCells(self.values[at])
        return format_value(float(self.values[at]))

    def __len__(self) -> int:
        return len(self.values)

    def __iter__(self) -> Iterator[str]:
        return map(format_value, self.values.tolist())


def mark_empty_cells(cells: Sequence[str]) -> NDArray[np.bool_]:
    """Return a mask of a column's empty cells."""
    if isinstance(cells, LazyCells):
        return cells.mark_empty()
    return np.array([not cell for cell in cells], dtype=np.bool_)


def factorize(cells: Sequence[str]) -> Factors:
    """Return the distinct cells of a column, so that each needs to be interpreted only once."""
    if isinstance(cells, LazyCells):
        return cells.factors
    places = {cell: place for place, cell in enumerate(dict.fromkeys(cells))}
    return Factors(list(places), np.fromiter(map(places.__getitem__, cells), np.intp, len(cells)))


def count_cells(cells: Sequence[str]) -> Counter[str]:
    """Return the number of occurrences of each cell, in order of appearance."""
    if not isinstance(cells, LazyCells):
        return Counter(cells)
    distinct, indices = cells.factors
    return Counter(dict(zip(distinct, np.bincount(indices).tolist(), strict=True)))


def parse_plain_numbers(cells: Sequence[str], mark: str) -> Floats | None:
    """Parse cells in bulk, or return None unless all are plain numbers or empty. `mark` is the
    decimal separator, if any.
    """
    if isinstance(cells, NumberCells):
        return cells.values.copy()
    if isinstance(cells, LazyCells):
        return cells.parse(mark)
    return _parse_lines("\n".join([*cells, ""]), len(cells), mark)


def _parse_aligned(codes: NDArray[Any], mark: str) -> Floats | None:
    """Parse n decimal numbers at once from a (width, n) array of their right-aligned characters.

    Return None if any has an exponent, a leading zero or other text.
    """
    digits = codes - codes.dtype.type(ord("0"))  # Smaller code points wrap around to large values.
    is_digit = digits < 10
    is_mark = codes == ord(mark or "\n")
    is_minus = codes == ord("-")
    is_padding = codes == 0
    if not (is_digit | is_mark | is_minus | is_padding).all():
        return None
    is_leading_zero = (digits[:-1] == 0) & is_digit[1:]
    is_leading_zero[1:] &= (is_padding | is_minus)[:-2]
    is_misplaced = (
        (is_minus[1:] & ~is_padding[:-1]) | (is_mark[1:] & ~is_digit[:-1]) | is_leading_zero
    )
    if (
        is_misplaced.any()
        or (is_mark[0] | is_mark[-1] | is_minus[-1]).any()
        or is_mark.sum(axis=0, dtype=np.uint8).max() > 1
    ):
        return None
    # Up to nine digits fit 32 bits, which are processed faster.
    integers: NDArray[Any] = np.zeros(codes.shape[1], np.uint32 if len(codes) <= 9 else np.uint64)
    places = np.zeros(codes.shape[1], np.uint8)
    for k, (digit, marks) in enumerate(zip(digits * is_digit, is_mark.view(np.uint8), strict=True)):
        integers *= 10 - 9 * marks
        integers += digit
        places += marks * (len(codes) - 1 - k)
    values: Floats = integers / POWERS_OF_TEN.take(places)
    values[is_minus.any(axis=0)] *= -1.0
    values[is_padding[-1]] = np.nan
    return values


def _parse_lines(text: str, count: int, mark: str) -> Floats | None:
    if "E" in text or any(other in text for other in ".," if other != mark):
        return None
    try:
        values = np.fromiter(NUMBERS.decode(_to_json_array(text)), np.float64)
    except msgspec.DecodeError:
        values = np.empty(0)
    if len(values) != count:
        text = f"\n{text}".replace("\n\n", "\nnull\n").replace("\n\n", "\nnull\n")[1:]
        try:
            values = np.array(NULLABLE_NUMBERS.decode(_to_json_array(text)), np.float64)
        except msgspec.DecodeError:
            return None
    return values if len(values) == count else None


def _to_json_array(text: str) -> bytes:
    return b"[%b]" % text[:-1].encode().translate(AS_JSON)


def to_code_points(text: str) -> NDArray[Any]:
    """Convert text to an array of Unicode code points."""
    if text.isascii():
        return np.frombuffer(text.encode(), np.uint8)
    return np.frombuffer(text.encode("utf-32-le"), np.uint32)


def starts_from_ends(ends: NDArray[np.intp]) -> NDArray[np.intp]:
    """Return the start offsets of consecutive cells, given their end offsets."""
    return np.concatenate(([0], ends[:-1] + 1))
