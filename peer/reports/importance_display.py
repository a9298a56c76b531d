"""The table of a model's important columns, for the terminal and the model card."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

HEADER: Final = ("column", "importance", "95 % interval")


def list_importance_rows(
    shares: Mapping[str, float], intervals: Mapping[str, Sequence[float]]
) -> list[tuple[str, str, str]]:
    """Return a row for each column that clearly matters, the most important one first."""
    rows = []
    for name in sorted(shares, key=shares.__getitem__, reverse=True):
        low, high = intervals[name]
        if shares[name]:
            rows.append((name, _format(shares[name]), f"{_format(low)} to {_format(high)}"))
    return rows


def _format(share: float) -> str:
    return "< 1 %" if share < 0.01 else f"{100 * share:.0f} %"
