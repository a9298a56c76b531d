"""The tables of a plan's report, laid out as medical journals print them. This module does not
import NumPy.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from ..analytics.display import (
    choose_decimals,
    format_cell,
    format_estimate,
    format_fixed,
    format_table,
    is_table_one,
    list_missing_counts,
    mark_absent_summary,
)
from ..analytics.event_captions import list_event_captions, name_event_captions
from ..analytics.interval_precision import SIGNIFICANCE_LEVEL, extend_precision
from ..analytics.labels import Labels, describe_term_events, split_term
from ..analytics.queries.query_results import OVERALL, Answer, Cell, Section
from ..analytics.titles import format_header

Table = list[list[str]]
Record = Mapping[str, Cell]

FIXED_DECIMALS: Final = {"chi2": 2, "q": 2, "t": 2, "i2": 0, "smd": 3, "weighted_smd": 3, "r": 2}
"""The decimals of the statistics whose scale does not depend on the data."""

HETEROGENEITY: Final = "Heterogeneity"
"""The title of the section of a meta-analysis that its figure repeats."""

INDENT: Final = "\u2003"
"""The em space that begins the label of a row which belongs to the heading above it."""


def format_journal_table(answer: Answer, labels: Labels) -> Table:
    """Return an answer's main table as rows of text, header first. A whole survival curve has none,
    because its figure shows it.
    """
    if is_table_one(answer):
        return _format_table_one(answer, labels)
    if answer.kind in ("glm", "cox"):
        if answer.keys == 1:
            return _format_model(answer, labels)
        return _format_meta_analysis(answer, labels)
    if answer.kind == "km":
        return _format_survival(answer, labels) if answer.has_stated_times else []
    if answer.kind == "crosstab":
        header, *rows = format_table(answer)
        first, second = answer.columns[:2]
        levels = dict.fromkeys(str(row[1]) for row in answer.table)
        header = [
            labels.name_variable(first),
            *(labels.name_cell([second], [level]) for level in levels),
        ]
        return [header, *([labels.name_level(first, row[0]), *row[1:]] for row in rows)]
    return format_plain_table(answer, labels, answer.references)


def format_p(p: Cell) -> str:
    """Format a p-value with three decimals below 0.1 and two above, and as <0.001 or >0.99 at the
    ends.

    A value just below the significance level gets the decimals that show it.
    """
    if p is None or isinstance(p, str):
        return format_cell(p)
    if p < 0.001:
        return "<0.001"
    if p > 0.99:
        return ">0.99"
    if p < SIGNIFICANCE_LEVEL:
        return format_fixed(p, extend_precision(3, "f", [p], SIGNIFICANCE_LEVEL))
    return f"{p:.3f}" if p < 0.1 else f"{p:.2f}"


def format_p_clause(p: Cell) -> str:
    """Return a text such as "P = 0.039" or "P < 0.001"."""
    text = format_p(p)
    if text[0] in "<>":
        return f"P {text[0]} {text[1:]}"
    return f"P = {text}"


def format_count(count: Cell) -> str:
    return f"{count:,}" if isinstance(count, int) else format_cell(count)


def capitalize(text: str) -> str:
    return text[:1].upper() + text[1:]


def _list_records(table: Answer | Section) -> list[tuple[list[str], Record]]:
    """Return the labels of each row, and its values by the names of their columns."""
    keys = table.keys
    return [
        (
            list(map(format_cell, row[:keys])),
            dict(zip(table.columns[keys:], row[keys:], strict=True)),
        )
        for row in table.table
    ]


def format_interval(
    value: Cell, low: Cell, high: Cell, decimals: int, no_effect: float | None = None
) -> str:
    """Return an estimate, followed by its confidence interval in parentheses if it has one."""
    if not isinstance(low, int | float) or not isinstance(high, int | float):
        return format_fixed(value, decimals)
    return "{} ({} to {})".format(*format_estimate(value, low, high, decimals, no_effect))


def _format_median(record: Record, decimals: int) -> str:
    median, first, third = (format_fixed(record[name], decimals) for name in ("median", "q1", "q3"))
    if not isinstance(record["q1"], int | float) or not isinstance(record["q3"], int | float):
        return median
    return f"{median} ({first} to {third})"


def _list_numbers(records: Sequence[Record], name: str) -> list[float]:
    return [value for record in records if isinstance(value := record.get(name), int | float)]


def format_plain_table(
    table: Answer | Section, labels: Labels, references: Mapping[str, str]
) -> Table:
    """Format any table with readable labels, and with one number of decimals in each column."""
    names = table.columns[: table.keys]
    columns = [name for name in table.columns[table.keys :] if name not in ("low", "high")]
    records = _list_records(table)
    values = [record for _, record in records]
    decimals = {
        name: choose_decimals([max(map(abs, _list_numbers(values, name)), default=0) / 10])
        for name in columns
    }
    if "mean" in columns:
        decimals |= dict.fromkeys(
            ("mean", "sd", "ci_low", "ci_high"),
            choose_decimals([sd / 2 for sd in _list_numbers(values, "sd")]),
        )
    if "r" in columns:
        decimals |= dict.fromkeys(("ci_low", "ci_high"), FIXED_DECIMALS["r"])
    rows = [
        [capitalize(labels.name_variable(name)) for name in names]
        + [_format_heading(name) for name in columns]
    ]
    for keys, record in records:
        row = []
        for name, key in zip(names, keys, strict=True):
            if name in ("variable", "term", "x", "y"):
                row.append("All terms" if key == "all terms" else labels.name_term(key, references))
            elif name in ("criterion", "test"):
                row.append(capitalize(key) if key in ("all rows", "likelihood ratio") else key)
            else:
                row.append(labels.name_level(keys[0] if name == "level" else name, key))
        for name in columns:
            cell = record[name]
            if name == "p":
                row.append(format_p(cell))
            elif isinstance(cell, float):
                precision = FIXED_DECIMALS.get(name, decimals[name])
                if name in ("mean", "r", "ci_low", "ci_high"):
                    precision = extend_precision(
                        precision, "f", [record.get("ci_low"), record.get("ci_high")], 0.0
                    )
                row.append(format_fixed(cell, precision))
            else:
                row.append(format_count(cell))
        rows.append(row)
    return rows


def _format_heading(name: str) -> str:
    return {"p": "P value", "n": "n", "df": "df"}.get(name) or capitalize(format_header(name))


# Table 1


def _format_table_one(answer: Answer, labels: Labels) -> Table:
    grouping = answer.columns[2 : answer.keys]
    columns: dict[str, dict[tuple[str, str], Record]] = {}
    headings = {OVERALL: OVERALL}
    overall = answer.get_section(OVERALL)
    if overall is not None:
        columns[OVERALL] = {
            (variable, level): record for (variable, level), record in _list_records(overall)
        }
    for (variable, level, *group), record in _list_records(answer):
        name = ", ".join(group)
        columns.setdefault(name, {})[variable, level] = record
        headings[name] = labels.name_cell(grouping, group) or OVERALL
    for name, cells in columns.items():
        size = cells.pop(("rows", ""), {}).get("n")
        if size is not None:  # A private study does not count the groups.
            headings[name] += f" (n = {format_count(size)})"
    table = [["Characteristic", *(headings[name] for name in columns)]]
    keys = dict.fromkeys(key for cells in columns.values() for key in cells)
    missing = list_missing_counts(answer)
    for variable in dict.fromkeys(variable for variable, _ in keys):
        label = labels.name_variable(variable)
        levels = [level for name, level in keys if name == variable]
        by_level = {
            level: [cells.get((variable, level), {}) for cells in columns.values()]
            for level in levels
        }
        if levels == [""]:
            table += [[label, *[""] * len(columns)], *_format_measurement(by_level[""])]
        else:
            table.append([f"{label}, n (%)", *[""] * len(columns)])
            for level in levels:
                heading = INDENT + labels.name_level(variable, level)
                table.append([heading, *map(_format_frequency, by_level[level])])
        if variable in missing:
            counts = [format_count(missing[variable].get(name)) for name in columns]
            table.append([INDENT + "Missing, n", *counts])
    return table


def _format_measurement(records: Sequence[Record]) -> Table:
    deviations = _list_numbers(records, "sd")
    decimals = choose_decimals([sd / 2 for sd in deviations])
    if max(deviations, default=0) < 100:
        decimals = max(decimals, 1)  # Journals give ages and blood pressures with one decimal.
    means = [INDENT + "Mean (SD)"]
    medians = [INDENT + "Median (IQR)"]
    for record in records:
        if record.get("mean") is None:
            marker = mark_absent_summary(record.get("n"))
            means.append(marker)
            medians.append(marker)
            continue
        means.append(
            f"{format_fixed(record['mean'], decimals)} ({format_fixed(record['sd'], decimals)})"
        )
        medians.append(_format_median(record, decimals))
    return [means, medians]


def _format_frequency(record: Record) -> str:
    count = format_count(record.get("n"))
    if record.get("percent") is None:
        return count
    return f"{count} ({format_fixed(record['percent'], 1)})"


# Models


def _format_estimates(answer: Answer, records: Sequence[Record]) -> tuple[str, list[str]]:
    """Return the heading of a model's estimates, and each one with its interval. Ratios share their
    decimals.
    """
    if "ratio_low" not in answer.columns:
        heading = (
            "Risk difference" if answer.method.startswith("Linear probability") else "Coefficient"
        )
        names = ["coef", "ci_low", "ci_high"]
        no_effect = 0.0
    else:
        no_effect = 1.0
        names = answer.columns[-3:]
        heading = capitalize(format_header(names[0]))
    value, low, high = names
    margins = [
        (upper - lower) / 2
        for record in records
        for lower in _list_numbers([record], low)
        for upper in _list_numbers([record], high)
    ]
    decimals = choose_decimals(margins, is_ratio=value != "coef")
    return f"{heading} (95% CI)", [
        format_interval(record[value], record[low], record[high], decimals, no_effect)
        for record in records
    ]


def _list_effects(answer: Answer) -> list[tuple[list[str], Record]]:
    """Return the rows of a model. The intercept of a model of ratios is no ratio, and is omitted
    unless it is all there is.
    """
    records = _list_records(answer)
    if "ratio_low" not in answer.columns:
        return records
    return [(keys, record) for keys, record in records if keys[0] != "Intercept"] or records


class ModelRow(NamedTuple):
    """A line of a model's table. `term` names the coefficient, and is empty for a variable's
    heading and its reference category.
    """

    label: str
    estimate: str = ""
    p: str = ""
    term: str = ""
    events: str = ""


def list_model_rows(answer: Answer, labels: Labels) -> list[ModelRow]:
    """Return the coefficients of a model, with the categories and the reference of each categorical
    variable below its name.
    """
    effects = _list_effects(answer)
    _, estimates = _format_estimates(answer, [record for _, record in effects])
    no_effect = "1" if "ratio_low" in answer.columns else "0"
    rows = []
    previous = None
    for ((term,), record), estimate in zip(effects, estimates, strict=True):
        (variable, level), *others = split_term(term)
        p = format_p(record.get("p"))
        if others or level is None or variable not in answer.references or "[T." not in term:
            term_events = describe_term_events(answer, term)
            rows.append(ModelRow(labels.name_term(term, {}), estimate, p, term, term_events))
            continue
        events = list_event_captions(answer, variable)
        if variable != previous:
            rows.append(ModelRow(labels.name_variable(variable)))
            reference = answer.references[variable]
            label = INDENT + labels.name_level(variable, reference)
            rows.append(
                ModelRow(label, f"{no_effect} (reference)", events=events.get(reference, ""))
            )
        previous = variable
        level_label = INDENT + labels.name_level(variable, level)
        rows.append(ModelRow(level_label, estimate, p, term, events.get(level, "")))
    return rows


def _format_model(answer: Answer, labels: Labels) -> Table:
    heading, _ = _format_estimates(answer, [])
    rows = list_model_rows(answer, labels)
    table = [["Variable", heading, "P value"], *([row.label, row.estimate, row.p] for row in rows)]
    return _add_rate_column(answer, table, [row.events for row in rows])


def _add_rate_column(answer: Answer, table: Table, events: Sequence[str]) -> Table:
    """Return a table of rate ratios with the events and person-time of each row. Other models show
    their events in the forest plot.
    """
    if "rate_ratio" not in answer.columns or not any(events):
        return table
    column = [name_event_captions(answer), *events]
    return [[*row, cell] for row, cell in zip(table, column, strict=True)]


def format_heterogeneity(answer: Answer, term: str) -> str:
    """Return the heterogeneity of one coefficient of a meta-analysis as a line of text, or "" if it
    was not pooled.
    """
    section = answer.get_section(HETEROGENEITY)
    for keys, record in _list_records(section) if section is not None else ():
        if keys == [term]:
            variance = f"τ² = {format_fixed(record.get('tau2'), 3)}, I² = {format_fixed(record.get('i2'), 0)}%"
            test = f"Q = {format_fixed(record.get('q'), 2)}, df = {format_count(record.get('df'))}, {format_p_clause(record.get('p'))}"
            return f"Heterogeneity: {variance}; {test}"
    return ""


def _format_meta_analysis(answer: Answer, labels: Labels) -> Table:
    effects = _list_effects(answer)
    heading, estimates = _format_estimates(answer, [record for _, record in effects])
    grouping = answer.columns[1]
    table = [[capitalize(labels.name_variable(grouping)), "n", heading, "P value"]]
    events = []
    previous = None
    for ((term, group), record), estimate in zip(effects, estimates, strict=True):
        if term != previous:
            table.append([labels.name_term(term, answer.references), "", "", ""])
            events.append("")
        previous = term
        label = INDENT + labels.name_level(grouping, group)
        table.append([label, format_count(record["n"]), estimate, format_p(record["p"])])
        events.append(describe_term_events(answer, term, group))
    return _add_rate_column(answer, table, events)


def _format_survival(answer: Answer, labels: Labels) -> Table:
    grouping = answer.columns[: answer.keys - 1]
    time_name = labels.name_variable(answer.plot.axis) if answer.plot else "time"
    quantity = answer.columns[-3]
    table = [
        [capitalize(time_name), "At risk", "Events", f"{_format_heading(quantity)}, % (95% CI)"]
    ]
    previous: list[str] = []
    for (*group, time), record in _list_records(answer):
        if group != previous:
            table.append([labels.name_cell(grouping, group), "", "", ""])
        previous = group
        cells = [record[name] for name in (quantity, "ci_low", "ci_high")]
        value, low, high = (100 * cell if isinstance(cell, int | float) else cell for cell in cells)
        counts = [format_count(record["at_risk"]), format_count(record["events"])]
        table.append([INDENT * bool(group) + time, *counts, format_interval(value, low, high, 1)])
    return table


def format_journal_statistics(answer: Answer, labels: Labels) -> str:
    """Return the figures that describe a whole answer, such as "n = 1,541; events = 523"."""
    parts = []
    for name, value in answer.statistics.items():
        if name in ("df_resid", "deviance") or (answer.kind == "km" and name.startswith("median")):
            continue
        if name == "p":
            parts.append(format_p_clause(value))
        elif name in FIXED_DECIMALS:
            parts.append(f"{format_header(name)} = {format_fixed(value, FIXED_DECIMALS[name])}")
        else:
            parts.append(f"{format_header(name)} = {format_count(value)}")
    text = "; ".join(parts)
    if answer.kind != "km":
        return text
    if text and "log-rank" in answer.method:
        text = f"{name_log_rank_test(answer)} test: {text}."
    return f"{_format_medians(answer, labels)} {text}".strip()


def name_log_rank_test(answer: Answer) -> str:
    """Name the test of a curve. With competing events, it compares the hazards of the event and not
    the plotted incidences.
    """
    if "incidence" in answer.columns[answer.keys :]:
        return "Cause-specific log-rank"
    return "Log-rank"


def _format_medians(answer: Answer, labels: Labels) -> str:
    """Return a sentence with the median survival time of each curve, or "" if no curve reaches one
    half.
    """
    grouping = answer.columns[: answer.keys - 1]
    medians = {}
    for series in answer.plot.series if answer.plot is not None else ():
        suffix = f"[{series.name}]" if series.name else ""
        names = ("median", "median_low", "median_high")
        medians[series.name] = [answer.statistics.get(name + suffix) for name in names]
    reached = [value for value, _, _ in medians.values() if isinstance(value, int | float)]
    if not reached:
        return ""
    decimals = choose_decimals([value / 10 for value in reached])
    parts = []
    for group, cells in medians.items():
        texts = ["not reached" if cell is None else format_fixed(cell, decimals) for cell in cells]
        text, low, high = texts
        if cells[1] is not None:
            text += f" [95% CI {low} to {high}]"
        if len(grouping) == 1:
            group = labels.name_level(grouping[0], group)
        parts.append(f"{text} ({group})" if group else text)
    return f"Median survival time: {', '.join(parts)}."
