"""The analyst's warning that a column of two values has more of them in the whole study.

It compares the analyst's own rows with the discovered levels, so no site sends anything for it.
This module does not import NumPy, because the daemon uses it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from protocol.studies.queries import StudyColumn

from ..text.formatting import format_list

MAX_LISTED_LEVELS: Final = 6


def describe_third_codes(columns: Iterable[StudyColumn], binary: Collection[str]) -> list[str]:
    """Return a warning for each of the analyst's `binary` columns that has more than two levels."""
    warnings = []
    for column in columns:
        levels = column.levels or ()
        if column.name in binary and len(levels) > 2:
            warnings.append(
                f"{column.name} has two values in the analyst's file, but {len(levels)} in the study: "
                f"{format_list(levels, MAX_LISTED_LEVELS)}. Check that every site uses the same codes."
            )
    return warnings
