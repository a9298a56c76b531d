"""Rounding of a study's answers for publication, a common form of statistical disclosure control.

It makes it harder for a reader to subtract two published figures and find one person. It does not protect against the study's members, who
see the exact answers, and it is no formal guarantee.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from .display import MISSING_COUNT_WARNING, format_display, list_footnotes
from .query_results import Answer, Cell, Plot, Section

COUNT_BASE: Final = 5
"""Counts are rounded to a multiple of this number, so that a difference of one or two rows usually disappears."""

SIGNIFICANT_DIGITS: Final = 3
"""The precision of estimates. Papers rarely print more, and a sum can then no longer be recovered exactly from a mean."""

DESCRIPTION: Final = (
    f"Counts are rounded to the nearest {COUNT_BASE}, so they may not add up, and percentages are computed from rounded counts. Other "
    f"figures are rounded to {SIGNIFICANT_DIGITS} significant digits. Questions without an answer are not listed."
)

_COUNT_NAMES: Final = frozenset({"n", "at_risk", "events", "effective_n"})
"""Names of counts that noise or weights can make fractional. Every integer is a count too, except for the degrees of freedom of a test."""

# A number after "than" or "least" is a threshold of the method, not a count from the data.
_COUNT_IN_NOTE: Final = re.compile(r"(?<!than )(?<!least )(?<!\S)\(?(\d+)(?=(?: of \d+)? (?:events|rows|clusters)\b)")
_TIME_IN_NOTE: Final = re.compile(r"(?<=events after )\d+(?:\.\d+)?(?:e[-+]\d+)?")


def round_entry(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON description of an answered question with its answer and all of its text rounded."""
    exact = msgspec.convert(entry["answer"], Answer)
    rounded = round_answer(exact)
    display = format_display(rounded, entry["share"])
    display["footnotes"] = [note for note in display["footnotes"] if note != MISSING_COUNT_WARNING]
    # The daemon appends footnotes about sites and snapshots to those of the answer itself.
    n_own_footnotes = len(list_footnotes(exact, entry["share"]))
    display["footnotes"] += entry["display"]["footnotes"][n_own_footnotes:]
    return {**entry, "answer": msgspec.to_builtins(rounded), "display": display}


def round_answer(answer: Answer) -> Answer:
    """Return a copy of an answer in which every figure that derives from the data is rounded."""
    table = _round_table(answer.columns, answer.keys, answer.table)
    if answer.kind == "km" and not answer.has_stated_times:
        # The last label of each row is the time of an event or the end of an interval, and so comes from the data.
        for row in table:
            row[answer.keys - 1] = _round_cell("time", row[answer.keys - 1])
    return replace(
        answer,
        table=table,
        statistics={name: _round_cell(name, value) for name, value in answer.statistics.items()},
        notes=[_round_note(note) for note in answer.notes],
        plot=None if answer.plot is None else _round_plot(answer.plot),
        rows=None if answer.rows is None else round_count(answer.rows),
        used=_round_cell("n", answer.used),
        missing=_round_counts(answer.missing),
        left_out=_round_counts(answer.left_out),
        undecided=_round_counts(answer.undecided),
        withheld=[_round_note(note) for note in answer.withheld],
        covariance=None,
        sections=[_round_section(section) for section in answer.sections],
    )


def round_count(count: float) -> int:
    """Round a count to the nearest multiple of `COUNT_BASE`."""
    return COUNT_BASE * math.floor(count / COUNT_BASE + 0.5)


def round_estimate(value: float) -> float:
    """Round a number to `SIGNIFICANT_DIGITS` significant digits."""
    return float(f"{value:.{SIGNIFICANT_DIGITS}g}")


def _round_cell(name: str, cell: Cell) -> Cell:
    if cell is None or isinstance(cell, str):
        return cell
    quantity = name.partition("[")[0]  # The statistics of one group have names such as "median[F]".
    if quantity == "df" and isinstance(cell, int):
        return cell
    if isinstance(cell, float) and quantity not in _COUNT_NAMES:
        return round_estimate(cell)
    if cell > 0 and round_count(cell) == 0:
        return f"<{COUNT_BASE}"  # A zero would wrongly say that there is no such row.
    return round_count(cell)


def _round_counts(counts: Mapping[str, Cell]) -> dict[str, Cell]:
    return {name: _round_cell("n", count) for name, count in counts.items()}


def _round_table(columns: Sequence[str], keys: int, table: Sequence[Sequence[Cell]]) -> list[list[Cell]]:
    names = list(columns[keys:])
    rounded_table = []
    for row in table:
        exact = dict(zip(names, row[keys:], strict=True))
        rounded = {name: _round_cell(name, cell) for name, cell in exact.items()}
        if "percent" in exact:
            rounded["percent"] = _recompute_percentage(exact["n"], exact["percent"])
        rounded_table.append([*row[:keys], *rounded.values()])
    return rounded_table


def _recompute_percentage(count: Cell, percent: Cell) -> float | None:
    """Return a percentage as a ratio of rounded counts. The exact percentage would give the exact count away."""
    if not isinstance(count, int | float) or not isinstance(percent, int | float) or percent <= 0:
        return None
    total = round_count(100 * count / percent)
    if total <= 0 or round_count(count) <= 0:
        return None
    return round_estimate(100 * round_count(count) / total)


def _round_section(section: Section) -> Section:
    return replace(section, table=_round_table(section.columns, section.keys, section.table))


def _round_plot(plot: Plot) -> Plot:
    all_series = []
    for series in plot.series:
        points = [_round_point(plot.kind, point) for point in series.points]
        band = [(round_estimate(low), round_estimate(high)) for low, high in series.band]
        at_risk = [_round_cell("n", count) for count in series.at_risk]
        weight = None if series.weight is None else round_estimate(series.weight)
        all_series.append(replace(series, points=points, band=band, at_risk=at_risk, weight=weight))
    panels = [_round_plot(panel) for panel in plot.panels]
    return replace(plot, series=all_series, panels=panels, notes=[_round_note(note) for note in plot.notes])


def _round_point(kind: str, point: Sequence[float]) -> list[float]:
    if kind in ("counts", "bars"):
        *bin_edges, count = point
        return [*bin_edges, round_count(count)]
    return [round_estimate(value) for value in point]


def _round_note(note: str) -> str:
    def replace_count(match: re.Match[str]) -> str:
        return match[0].replace(match[1], str(_round_cell("n", int(match[1]))))

    def replace_time(match: re.Match[str]) -> str:
        return f"{round_estimate(float(match[0])):g}"

    note = _COUNT_IN_NOTE.sub(replace_count, note)
    return _TIME_IN_NOTE.sub(replace_time, note)
