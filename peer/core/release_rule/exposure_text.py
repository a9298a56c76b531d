"""The sentences that tell an owner what an approval would let other members work out."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

CORRECTION_EXPOSURE: Final = "By comparing two totals, other members could work out the statistics of these rows, and their values if few."

WAIVER_EXPOSURE: Final = (
    "By comparing totals, other members could work out the statistics of this dataset and every later change to it, "
    "down to one row. This applies to all tasks and studies on the dataset and cannot be undone."
)

PER_SITE_EXPOSURE: Final = (
    "Other members could work out this site's totals, including those of small groups and of earlier updates, but not a single later "
    "edit. This applies to all tasks and studies on the dataset and cannot be undone."
)

_CAUSES: Final = {
    # key in RowCounts: (for one row, for several)
    "changed": ("was changed", "were changed"),
    "removed": ("was removed", "were removed"),
    # The examples of a renamed class also count as added.
    "added": ("was added or changed", "were added or changed"),
    "reselected": (
        "is in only one of this and an earlier analysis",
        "are in only one of this and an earlier analysis",
    ),
    "altered": ("is read differently than before", "are read differently than before"),
}


def count_exposed_rows(change: Mapping[str, int]) -> int:
    return sum(change[cause] for cause in _CAUSES)


def count_smallest_group(change: Mapping[str, int]) -> int:
    """Return the size of the smallest group of rows whose totals a correction can expose, or 0 if
    that is unknown.
    """
    return min(filter(None, change.values()), default=0)


def describe_change(change: Mapping[str, int]) -> str:
    """Return a phrase such as "3 rows were changed and 1 row was removed"."""
    phrases = []
    for cause, (singular, plural) in _CAUSES.items():
        if change[cause] == 1:
            phrases.append(f"1 row {singular}")
        elif change[cause]:
            phrases.append(f"{change[cause]:,} rows {plural}")
    return " and ".join(phrases) or "the rows differ from those shared before"


def describe_correction(change: Mapping[str, int] | None) -> str:
    """Say how many rows a correction affects, and what approving it exposes."""
    if change is None:
        return f"Some rows were changed, added or removed. {CORRECTION_EXPOSURE}"
    phrase = describe_change(change)
    sentences = [f"{phrase[0].upper()}{phrase[1:]}.", CORRECTION_EXPOSURE]
    if change["left_alone"]:
        sentences.append(
            f"The same holds for the {change['left_alone']} that were shared together with them."
        )
    if isolable := change.get("isolable"):
        sentences.append(
            f"With older totals, they could also single out as few as {isolable} of the rows shared so far."
        )
    if in_class := change.get("in_class"):
        sentences.append(f"Each class has its own sums, which can expose a group of {in_class}.")
    sentences.append("Categories and products of values can single out still fewer rows.")
    return " ".join(sentences)
