"""The analyst's warning that a column of two values has more of them in the whole study.

It compares the analyst's own rows with the discovered levels, so no site sends anything for it.
This module does not import NumPy, because the daemon uses it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from protocol.studies.queries import StudyColumn

MAX_CODES: Final = 6
"""The levels of three notations. A column with more is a count, or really differs by site."""


def describe_third_codes(columns: Iterable[StudyColumn], binary: Collection[str]) -> list[str]:
    """Return a warning for each of the analyst's `binary` columns that has a few more levels."""
    warnings = []
    for column in columns:
        levels = column.levels or ()
        if column.name in binary and 2 < len(levels) <= MAX_CODES:
            warnings.append(
                f"{column.name} has two values in the analyst's file, but {len(levels)} in the study: "
                f"{', '.join(levels)}. Check that every site uses the same codes."
            )
    return warnings
