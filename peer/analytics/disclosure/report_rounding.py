"""Rounding of a study's answers for publication, a common form of statistical disclosure control.

It makes it harder for a reader to subtract two published figures and find one person. It does not
protect against the study's members, who see the exact answers, and it is no formal guarantee.

Every number is rounded once. `round_counts` leaves the estimates to the tables of a plan, which
choose their own decimals. The report of a whole study prints numbers as they are, so it uses
`round_answer`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from ..interval_precision import format_inference
from ..queries.query_results import Answer, Cell, Plot, Section, Series

COUNT_BASE: Final = 5
"""Counts are rounded to a multiple of this number, so that a difference of one or two rows usually
disappears.
"""

SIGNIFICANT_DIGITS: Final = 3
"""The precision of estimates. Papers rarely print more, and a sum can then no longer be recovered
exactly from a mean.
"""

COUNT_DESCRIPTION: Final = f"Counts are rounded to the nearest {COUNT_BASE}, so they may not add up, and percentages are computed from rounded counts."

DESCRIPTION: Final = (
    f"{COUNT_DESCRIPTION} Other figures in tables are rounded to {SIGNIFICANT_DIGITS} significant digits, or to more where an interval "
    "needs them. Questions without an answer are not listed."
)

_COUNT_NAMES: Final = frozenset({"n", "at_risk", "events", "effective_n"})
"""Names of counts that noise or weights can make fractional. Every integer is a count too, except
for the degrees of freedom of a test.
"""

# A number after "than" or "least" is a threshold of the method, not a count from the data.
_COUNT_IN_NOTE: Final = re.compile(
    r"(?<!than )(?<!least )(?<!\S)\(?(\d+)(?=(?: of \d+)? (?:events|rows|clusters)\b)"
)
_TIME_IN_NOTE: Final = re.compile(r"(?<=events after )\d+(?:\.\d+)?(?:e[-+]\d+)?")


def round_answer(answer: Answer) -> Answer:
    """Return a copy of an answer for display, in which the counts and the estimates in tables are
    rounded.
    """
    answer = round_counts(answer)
    tables: list[Answer | Section] = [answer, *answer.sections]
    for table in tables:
        for row in table.table:
            row[table.keys :] = _round_estimates(table.columns[table.keys :], row[table.keys :])
    if answer.kind == "km" and not answer.has_stated_times:
        # The last label of each row is the time of an event or the end of an interval, and so comes
        # from the data.
        position = slice(answer.keys - 1, answer.keys)
        for row in answer.table:
            row[position] = _round_estimates(["time"], row[position])
    names = list(answer.statistics)
    values = _round_estimates(names, list(answer.statistics.values()))
    answer.statistics = dict(zip(names, values, strict=True))
    return answer


def _round_estimates(names: Sequence[str], cells: Sequence[Cell]) -> list[Cell]:
    rounded = []
    for cell in format_inference(names, cells, SIGNIFICANT_DIGITS):
        if isinstance(cell, float):
            cell = round_estimate(cell)
        rounded.append(cell)
    return rounded


def round_counts(answer: Answer) -> Answer:
    """Return a copy of an answer in which the counts are rounded, together with the percentages and
    plots that would reveal them.
    """
    sections = [replace(section, table=_round_table(section)) for section in answer.sections]
    return replace(
        answer,
        table=_round_table(answer),
        statistics={name: _round_cell(name, value) for name, value in answer.statistics.items()},
        notes=[_round_note(note) for note in answer.notes],
        plot=None if answer.plot is None else _round_plot(answer.plot, answer),
        rows=None if answer.rows is None else round_count(answer.rows),
        used=_round_cell("n", answer.used),
        missing=_round_values(answer.missing),
        left_out=_round_values(answer.left_out),
        undecided=_round_values(answer.undecided),
        withheld=[_round_note(note) for note in answer.withheld],
        covariance=None,
        sections=sections,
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
        return cell
    if cell > 0 and round_count(cell) == 0:
        return f"<{COUNT_BASE}"  # A zero would wrongly say that there is no such row.
    return round_count(cell)


def _round_values(counts: Mapping[str, Cell]) -> dict[str, Cell]:
    return {name: _round_cell("n", count) for name, count in counts.items()}


def _round_table(table: Answer | Section) -> list[list[Cell]]:
    keys = table.keys
    names = table.columns[keys:]
    rounded_table = []
    for row in table.table:
        exact = dict(zip(names, row[keys:], strict=True))
        rounded = {name: _round_cell(name, cell) for name, cell in exact.items()}
        if "percent" in exact:
            rounded["percent"] = _recompute_percentage(exact["n"], exact["percent"])
        rounded_table.append([*row[:keys], *rounded.values()])
    return rounded_table


def _recompute_percentage(count: Cell, percent: Cell) -> float | None:
    """Return a percentage as a ratio of rounded counts. The exact percentage would give the exact
    count away.
    """
    if not isinstance(count, int | float) or not isinstance(percent, int | float) or percent <= 0:
        return None
    total = round_count(100 * count / percent)
    if total <= 0 or round_count(count) <= 0:
        return None
    return 100 * round_count(count) / total


def _round_plot(plot: Plot, answer: Answer) -> Plot:
    all_series = [_round_series(series, plot.kind, answer) for series in plot.series]
    return replace(plot, series=all_series, notes=[_round_note(note) for note in plot.notes])


def _round_series(series: Series, kind: str, answer: Answer) -> Series:
    if kind == "intervals":  # These estimates are rounded when they are printed.
        return series
    if kind == "counts":
        return replace(series, points=[[round_count(count)] for (count,) in series.points])
    if kind == "bars":
        return replace(series, points=_recompute_densities(series, answer))
    points = [[round_estimate(time), round_estimate(value)] for time, value in series.points]
    band = [(round_estimate(low), round_estimate(high)) for low, high in series.band]
    at_risk = [_round_cell("n", count) for count in series.at_risk]
    return replace(series, points=points, band=band, at_risk=at_risk)


def _recompute_densities(series: Series, answer: Answer) -> list[list[float]]:
    """Return the bars of one group's histogram with the heights that its rounded counts give."""
    counts = []
    for row in answer.table:
        group = ", ".join(map(str, row[: answer.keys - 1]))
        count = row[answer.columns.index("n", answer.keys)]
        if group == series.name and isinstance(count, int | float):
            counts.append(round_count(count))
    total = max(sum(counts), 1)
    return [
        [left, right, count / total / (right - left)]
        for (left, right, _), count in zip(series.points, counts, strict=False)
    ]


def _round_note(note: str) -> str:
    def replace_count(match: re.Match[str]) -> str:
        return match[0].replace(match[1], str(_round_cell("n", int(match[1]))))

    def replace_time(match: re.Match[str]) -> str:
        return f"{round_estimate(float(match[0])):g}"

    note = _COUNT_IN_NOTE.sub(replace_count, note)
    return _TIME_IN_NOTE.sub(replace_time, note)
