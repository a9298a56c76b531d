"""Presentation of answers as text tables and CSV. This module does not import NumPy, so that
commands start quickly.
"""

from __future__ import annotations

import csv
import io
import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import compress, groupby
from typing import Any, Final, TypedDict

from ..text.user_messages import UserMessage
from .disclosure.noise_notes import restore_note
from .interval_precision import extend_precision, format_inference
from .labels import Labels
from .private_intervals import MEANS_TITLE, append_intervals
from .queries.query_results import (
    EVENTS,
    HIDDEN,
    MISSING_VALUES,
    OVERALL,
    Answer,
    Cell,
    Section,
    is_drawable,
)
from .titles import format_header

BLANK: Final = "–"

DIGITS: Final = 4
"""The significant digits of a displayed number."""

ROW_PERCENT_NOTE: Final = "Percentages are of each row's total."

MAX_DECIMALS: Final = 7
"""Estimates that need more are written with an exponent."""

MAX_CURVE_ROWS: Final = 10
MAX_LISTED_LEVELS: Final = 8
"""The number of rows displayed for each survival curve, and of categories for each column. Exports
hold all of them.
"""

MISSING_COUNT_WARNING: Final = "The counts and percentages in this table reveal a number of missing values that it shows as small. Round the report to publish it."


def format_cell(cell: Cell) -> str:
    """Format a table cell for display. Floats get four significant digits, except that those from
    1e4 to 1e12 are shown as integers.
    """
    if cell is None or isinstance(cell, str):
        return BLANK if cell is None else cell
    return (
        f"{cell:.0f}" if isinstance(cell, int) or 1e4 <= abs(cell) < 1e12 else f"{cell:.{DIGITS}g}"
    )


def choose_decimals(margins: Iterable[float], *, is_ratio: bool = False) -> int:
    """Return one number of decimals for several estimates, given the half-widths of their intervals
    or their standard deviations.

    Ratios get two. Other estimates get two significant digits of the median margin. Both get more
    if an interval would otherwise vanish.
    """
    ordered = sorted(margin for margin in margins if 0 < margin < math.inf)
    if not ordered:
        return 2
    typical = 2 if is_ratio else 1 - math.floor(math.log10(ordered[len(ordered) // 2]))
    needed = -math.floor(math.log10(ordered[0]))
    return min(max(typical, needed, 0), MAX_DECIMALS)


def format_fixed(cell: Cell, decimals: int) -> str:
    """Format a cell with a fixed number of decimals, unless it is no number or too large or small
    for that.
    """
    if cell is None or isinstance(cell, str):
        return format_cell(cell)
    if abs(cell) >= 1e9 or (decimals == MAX_DECIMALS and abs(cell) < 1e-5):
        return f"{cell:.3g}"
    return f"{cell:z.{decimals}f}"


def format_estimate(
    value: Cell, low: Cell, high: Cell, decimals: int, no_effect: float | None
) -> list[str]:
    """Format an estimate and its bounds with at least `decimals` decimals, and with more if the
    interval needs them.
    """
    decimals = extend_precision(decimals, "f", [low, high], no_effect)
    return [format_fixed(cell, decimals) for cell in (value, low, high)]


def _format_row(names: Sequence[str], cells: Sequence[Cell]) -> list[str]:
    return list(map(_format_named, names, format_inference(names, cells, DIGITS), strict=False))


def _format_named(name: str, cell: Cell) -> str:
    return (
        "<0.0001" if name == "p" and isinstance(cell, float) and cell < 1e-4 else format_cell(cell)
    )


def format_table(answer: Answer) -> list[list[str]]:
    """Format a query result as rows of strings, header first. Descriptive summaries and
    cross-tabulations get one column per group.
    """
    rows = [_format_row(answer.columns, row) for row in answer.table]
    if is_table_one(answer):
        return _pivot("variable", _list_table_one_cells(answer))
    if answer.kind in ("glm", "cox") and answer.columns[0] == "term":
        for row in rows:
            row[0] = Labels().name_term(row[0], answer.references)
    if answer.kind == "crosstab" and answer.keys == 2:
        return _pivot(answer.columns[0], _list_crosstab_cells(answer))
    if answer.kind == "discover" and len(answer.columns) == 4:
        return _summarize_schema(rows)
    is_curve = answer.kind == "km" and not answer.has_stated_times
    if is_curve:
        curves: dict[tuple[str, ...], list[list[str]]] = {}
        for row in rows:
            curves.setdefault(tuple(row[: answer.keys - 1]), []).append(row)
        rows = [
            row
            for curve in curves.values()
            for row in curve[:: -len(curve) // MAX_CURVE_ROWS][::-1]
        ]
    omitted = ["low", "high"] if answer.kind == "histogram" else ["events"] if is_curve else ["z"]
    if answer.kind == "glm":
        omitted.append("t")
    if "ratio_low" in answer.columns:
        omitted += ["ci_low", "ci_high"]
    if answer.kind in ("glm", "cox") and answer.keys == 2 and "ratio_low" in answer.columns:
        omitted += ["coef", "se"]
    shown = [
        index < answer.keys or name not in omitted for index, name in enumerate(answer.columns)
    ]
    return [list(compress(row, shown)) for row in [_format_headers(answer), *rows]]


def _list_crosstab_cells(answer: Answer) -> list[tuple[str, str, str]]:
    """Return the row, the column and the text of each cell. A row with a suppressed cell has no
    percentages, which would reveal it.
    """
    cells = []
    for label, group in groupby(answer.table, lambda row: format_cell(row[0])):
        rows = list(group)
        counts = [row[2] for row in rows if isinstance(row[2], int | float) and row[2] >= 0]
        has_total = len(counts) == len(rows) and sum(counts) > 0
        for index, row in enumerate(rows):
            text = format_cell(row[2])
            if has_total:
                text += f" ({counts[index] / sum(counts):.1%})"
            cells.append((label, _format_level(answer.columns[1], format_cell(row[1])), text))
    return cells


def is_table_one(answer: Answer) -> bool:
    return answer.kind == "describe" and len(answer.columns) - 7 == answer.keys >= 2


def _format_headers(table: Answer | Section) -> list[str]:
    return [*table.columns[: table.keys], *map(format_header, table.columns[table.keys :])]


class SectionText(TypedDict):
    title: str
    table: list[list[str]]


class AnswerText(TypedDict):
    """All text of an answer. A table is a list of rows, header first."""

    warnings: list[str]
    table: list[list[str]]
    statistics: str
    statistics_table: list[list[str]]
    sections: list[SectionText]
    footnotes: list[str]
    has_plot: bool


def format_sections(answer: Answer) -> list[SectionText]:
    """Format the further tables of an answer, each as its title and rows of strings, header
    first.
    """
    sections = []
    for section in answer.sections:
        if section.title in (OVERALL, MISSING_VALUES):
            continue
        rows = [_format_row(section.columns, row) for row in section.table]
        if section.title == "Heterogeneity":
            for row in rows:
                row[0] = Labels().name_term(row[0], answer.references)
        sections.append(SectionText(title=section.title, table=[_format_headers(section), *rows]))
    return sections


def format_display(answer: Answer, share: float | None) -> AnswerText:
    """Return all text of an answer, as the commands, the page and the report show it."""
    return {
        "warnings": list(map(restore_note, answer.warnings)),
        "table": format_table(answer),
        "statistics": format_statistics(answer),
        "statistics_table": _tabulate_statistics(answer),
        "sections": format_sections(answer),
        "footnotes": list_footnotes(answer, share),
        "has_plot": is_drawable(answer.plot),
    }


def _summarize_schema(rows: list[list[str]]) -> list[list[str]]:
    """Return a display table that lists each dataset column with its categories or range, given one
    input row per category.
    """
    table = [["column", "values"]]
    for (name, low, high), group in groupby(rows, lambda row: (row[0], *row[2:])):
        levels = [row[1] for row in group]
        if len(levels) > MAX_LISTED_LEVELS:
            rest = f" and {len(levels) - MAX_LISTED_LEVELS} more"
        else:
            rest = ""
        listed = ", ".join(levels[:MAX_LISTED_LEVELS]) + rest
        extent = BLANK if low == BLANK else f"{low} to {high}"
        if levels[0] == "" and len(levels) > 1:
            listed = f"{extent}, and a long tail"
        table.append([name, listed or extent])
    return table


def _format_level(variable: str, level: str) -> str:
    cut = re.fullmatch(r"cut\((.+?)(?:, [-+.e\d]+)+\)", variable)
    return f"{cut[1]} {level}" if cut else f"{variable} = {level}"


def _list_table_one_cells(answer: Answer) -> list[tuple[str, str, str]]:
    """Return the row, the column and the text of each cell of a Table 1. Each variable ends with
    its missing values, if it has any.
    """
    variables = answer.columns[2 : answer.keys]
    headings = {}
    by_variable: dict[str, list[tuple[str, str, str]]] = {}
    overall = answer.get_section(OVERALL)
    errors = answer.get_section(MEANS_TITLE)
    intervals = {tuple(row[: answer.keys]): row[-3:-1] for row in errors.table} if errors else {}
    for row in answer.table:
        group = list(map(format_cell, row[2 : answer.keys]))
        heading = ", ".join(map(_format_level, variables, group, strict=False)) or "all"
        headings[", ".join(group)] = heading
        by_variable.setdefault(format_cell(row[0]), []).extend(
            _format_summary(
                [*row[:2], *row[answer.keys :]], heading, intervals.get(tuple(row[: answer.keys]))
            )
        )
    for row in overall.table if overall and len(overall.columns) == 9 else ():
        by_variable.setdefault(format_cell(row[0]), []).extend(_format_summary(row, "overall"))
    for variable, counts in list_missing_counts(answer).items():
        cells = [
            (f"{variable}, missing", headings.get(group, "overall"), format_cell(count))
            for group, count in counts.items()
        ]
        by_variable.setdefault(variable, []).extend(cells)
    return [cell for cells in by_variable.values() for cell in cells]


def list_missing_counts(answer: Answer) -> dict[str, dict[str, Cell]]:
    """Return the numbers of missing values in a Table 1 by variable and group, for the variables
    that have any.
    """
    section = answer.get_section(MISSING_VALUES)
    counts: dict[str, dict[str, Cell]] = {}
    for row in section.table if section and len(section.columns) == 3 else ():
        counts.setdefault(format_cell(row[0]), {})[format_cell(row[1])] = row[2]
    return {
        name: own for name, own in counts.items() if name in answer.missing and any(own.values())
    }


def reveals_small_missing_count(answer: Answer) -> bool:
    """Return True if the frequencies of a Table 1 determine a number of missing values that it
    shows as small.

    That number is the column's size minus the denominator of its percentages. The counts of the
    levels add up to the same denominator, so only hiding or rounding them would protect it.
    """
    if not is_table_one(answer):
        return False
    missing = list_missing_counts(answer)
    for row in answer.table:
        percent = row[answer.keys + 1]
        group = ", ".join(map(format_cell, row[2 : answer.keys]))
        count = missing.get(format_cell(row[0]), {}).get(group)
        if percent is not None and isinstance(count, str) and count.startswith("<"):
            return True
    return False


def mark_absent_summary(count: Cell) -> str:
    """Return the text in place of a mean or median of `count` values. The marker of a small count
    would read like a measurement.
    """
    if isinstance(count, str):
        return HIDDEN
    return BLANK


def _format_summary(
    row: list[Cell], heading: str, interval: Sequence[Cell] | None = None
) -> Iterator[tuple[str, str, str]]:
    variable, level, n, percent, mean, sd, q1, median, q3 = map(format_cell, row)
    if level:
        yield (
            f"{_format_level(variable, level)}, n (%)",
            heading,
            n if percent == BLANK else f"{n} ({percent})",
        )
    elif variable == "rows" and mean == BLANK:
        yield variable, heading, n
    else:
        absent = mark_absent_summary(row[2])
        yield f"{variable}, mean (SD)", heading, absent if mean == BLANK else f"{mean} ({sd})"
        if interval is not None:  # A noisy mean misleads without its error beside it.
            text = " to ".join(map(format_cell, interval))
            yield f"{variable}, 95% interval of the mean", heading, BLANK if mean == BLANK else text
        yield (
            f"{variable}, median [Q1, Q3]",
            heading,
            absent if median == BLANK else f"{median} [{q1}, {q3}]",
        )


def _pivot(corner: str, cells: list[tuple[str, str, str]]) -> list[list[str]]:
    texts = {(row, column): text for row, column, text in cells}
    rows = dict.fromkeys(row for row, _ in texts)
    columns = dict.fromkeys(column for _, column in texts)
    return [
        [corner, *columns],
        *([row, *(texts.get((row, column), BLANK) for column in columns)] for row in rows),
    ]


def _tabulate_statistics(answer: Answer) -> list[list[str]]:
    """Return the name and the text of each of an answer's statistics."""
    texts = _format_row(list(answer.statistics), list(answer.statistics.values()))
    pairs = zip(answer.statistics, texts, strict=True)
    return [[format_header(name), text] for name, text in pairs]


def format_statistics(answer: Answer) -> str:
    parts = [f"{name} = {text}" for name, text in _tabulate_statistics(answer)]
    return ", ".join(part.replace("= <0.", "< 0.") for part in parts)


def _describe_rows(answer: Answer) -> str:
    """Return a phrase such as "600 rows (570 used; left out: 30 with a missing value)"."""
    if not answer.left_out:
        return f"{answer.rows:,} rows"
    return f"{answer.rows:,} rows ({answer.used} used; left out: {describe_left_out(answer)})"


def describe_left_out(answer: Answer) -> str:
    """Return a phrase such as "30 with a missing value, 6 with a weight of 0"."""
    parts = []
    for reason, count in answer.left_out.items():
        if count == HIDDEN:
            count = "those"
        parts.append(f"{count} {reason}")
    return ", ".join(parts)


def list_reading_notes(answer: Answer, labels: Labels) -> list[str]:
    """Return the sentences that say which outcomes a survival analysis has censored, and what
    percentages refer to.
    """
    notes = []
    if answer.kind == "crosstab":
        notes.append(ROW_PERCENT_NOTE)
    if answer.competing:
        notes.append(f"Competing events: {'; '.join(map(labels.name_outcome, answer.competing))}.")
    if answer.censored:
        notes.append(
            f"Treated as censored: {'; '.join(map(labels.name_outcome, answer.censored))}."
        )
    if may_censor_competing_events(answer):
        notes.append(
            "If one of these rules out the event, one minus the survival overstates its cumulative incidence."
        )
    return notes


def may_censor_competing_events(answer: Answer) -> bool:
    return "survival" in answer.columns[answer.keys :] and len(answer.censored) > 1


def _describe_missing(answer: Answer) -> str:
    """List the numbers of missing values, except for the totals that the answer's own Table 1
    hides.
    """
    in_table = list_missing_counts(answer)
    parts = []
    for name, count in answer.missing.items():
        if in_table.get(name, {}).get(OVERALL) == HIDDEN:
            count = HIDDEN
        parts.append(f"{name} ({count})")
    return ", ".join(parts)


def _count_suppressed(answer: Answer) -> int:
    """Count the suppressed cells of the main table and of a regression's event counts."""
    events = answer.get_section(EVENTS)
    if events is None:
        return answer.suppressed
    cells = [cell for row in events.table for cell in row[events.keys :]]
    return answer.suppressed + sum(isinstance(cell, str) for cell in cells)


def list_footnotes(answer: Answer, share: float | None) -> list[str]:
    """Return the footnotes of a query result: the method, the device and row counts, missing and
    suppressed values, and other notes.

    `share` is the fraction of the privacy budget that the query cost, if any.
    """
    facts = [f"{answer.devices} devices"] if answer.devices else []
    if answer.rows is not None:
        missing = _describe_missing(answer)
        if answer.undecided:
            missing = f"{missing}, and in the filter" if missing else "only in the filter"
        facts += [
            _describe_rows(answer),
            f"missing: {missing or 'none'}",
            f"suppressed cells: {_count_suppressed(answer) or 'none'}",
        ]
    if share is not None:
        facts.append(
            f"{'cost' if facts else 'Cost'}: {100 * share:.3g}% of the study's privacy budget"
        )
    is_abridged = answer.kind == "km" and len(format_table(answer)) <= len(answer.table)
    footnotes = [
        f"{answer.method}.",
        *([f"{'; '.join(facts)}."] if facts else []),
        *map(restore_note, answer.notes),
    ]
    footnotes += list_reading_notes(answer, Labels())
    if may_censor_competing_events(answer) and share is None:
        advice = "To estimate that, name the competing events"
        footnotes.append(
            UserMessage(f"{advice} with --competing.", f"{advice} under “Competing values”.")
        )
    if is_abridged:
        template = f"The table skips times. The export has all {len(answer.table):,} rows; {{}} gives estimates at stated times."
        footnotes.append(UserMessage(template.format("--at"), template.format("“Times”")))
    if reveals_small_missing_count(answer):
        footnotes.append(MISSING_COUNT_WARNING)
    return footnotes


def list_site_footnotes(entry: Mapping[str, Any], answer: Answer) -> list[str]:
    """Return the footnotes on sites and snapshots that the daemon has appended to those of an
    entry's unchanged `answer`.
    """
    n_own_footnotes = len(list_footnotes(answer, entry["share"]))
    return list(entry["display"]["footnotes"][n_own_footnotes:])


def format_csv(answer: Answer) -> str:
    """Format a query result as CSV at full precision, with spreadsheet formulas escaped.

    Its test statistics are extra columns, and so is the statement of what it withholds, if it
    withholds anything.
    """
    from ..tabular.io.output_format import OutputFormat

    answer = append_intervals(answer)
    statistics = {f"overall_{name}": value for name, value in answer.statistics.items()}
    if answer.withheld:
        statistics["withheld"] = " ".join(answer.withheld)
    header: list[Cell] = [*answer.columns, *statistics]
    table = answer.table
    if answer.withheld and not table:
        table = [[None] * len(answer.columns)]
    output, escape = io.StringIO(), OutputFormat(is_safe=True).text
    for row in [header, *([*row, *statistics.values()] for row in table)]:
        csv.writer(output).writerow(
            [escape(cell) if isinstance(cell, str) else cell for cell in row]
        )
    return output.getvalue()
