"""Readable names for the variables, categories and coefficients of an answer. This module does not
import NumPy.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from .event_captions import compare_events, name_event_captions
from .queries.query_results import ALL_ROWS, EVENTS, OVERALL, Answer, Plot, Series

WRAPPED_NAME: Final = re.compile(r"C\((.+)\)|cut\((.+?)(?:, [-+.e\d]+)+\)")
"""A column inside a function that only groups its values."""


class Factor(NamedTuple):
    """A part of a coefficient's name: a variable, and for a categorical one its category."""

    variable: str
    level: str | None


@dataclass(frozen=True, slots=True)
class Labels:
    """The labels of variables by their names, and of categories by the names of their variable and
    themselves.
    """

    variables: Mapping[str, str] = field(default_factory=dict)
    levels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    def name_variable(self, name: str) -> str:
        column = _unwrap(name)
        return self.variables.get(name) or self.variables.get(column) or column

    def name_level(self, variable: str, level: str) -> str:
        known = {
            key.casefold(): label for key, label in self.levels.get(_unwrap(variable), {}).items()
        }
        return known.get(level.casefold(), level)

    def name_group(self, variables: Sequence[str], levels: Sequence[object]) -> str:
        return ", ".join(
            self.name_level(variable, str(level))
            for variable, level in zip(variables, levels, strict=True)
        )

    def name_cell(self, variables: Sequence[str], levels: Sequence[object]) -> str:
        """Return a name such as "Sex: female, Stage: II"."""
        pairs = zip(variables, levels, strict=True)
        return ", ".join(
            f"{self.name_variable(variable)}: {self.name_level(variable, str(level))}"
            for variable, level in pairs
        )

    def name_outcome(self, outcome: str) -> str:
        """Return an outcome such as "status = 2" with the labels of its variable and its category,
        if it has any.
        """
        variable, _, level = outcome.replace(" == ", " = ", 1).partition(" = ")
        if level and (variable in self.variables or variable in self.levels):
            level = level.strip("'")
            return f"“{self.name_cell([variable], [level])}”"
        return outcome

    def name_term(self, term: str, references: Mapping[str, str]) -> str:
        """Return a name such as "ER status: positive vs negative" for the coefficient
        "er[T.positive]".
        """
        factors = split_term(term)
        parts = []
        for variable, level in factors:
            text = self.name_variable(variable)
            if level is not None:
                text += f": {self.name_level(variable, level)}"
            if level is not None and len(factors) == 1 and variable in references and "[T." in term:
                text += f" vs {self.name_level(variable, references[variable])}"
            parts.append(text)
        return " × ".join(parts)


def _unwrap(name: str) -> str:
    wrapped = WRAPPED_NAME.fullmatch(name)
    return name if wrapped is None else wrapped[1] or wrapped[2]


def split_term(term: str) -> list[Factor]:
    """Split the name of a coefficient into its factors. A category may contain colons and brackets,
    as "[60, 70)" does.
    """
    factors = []
    rest = term
    while rest:
        found = re.match(
            r"((?:[^\[:(]|\((?:[^()]|\([^()]*\))*\))+)(?:\[(?:T\.)?(.*?)\])?(?::|$)", rest
        )
        if found is None:
            return [Factor(term, None)]
        factors.append(Factor(found[1], found[2]))
        rest = rest[found.end() :]
    return factors


def label_plot(answer: Answer, labels: Labels) -> Plot | None:
    """Return an answer's plot with readable names."""
    plot = answer.plot
    if plot is None:
        return None
    panels = [_label_panel(panel, answer, labels) for panel in plot.panels]
    return replace(_label_panel(plot, answer, labels), panels=panels)


def _label_panel(plot: Plot, answer: Answer, labels: Labels) -> Plot:
    keys = answer.keys
    is_model = answer.kind in ("glm", "cox")
    axis = labels.variables.get(plot.axis, plot.axis)
    if is_model and keys == 1:
        names = {
            str(row[0]): labels.name_term(str(row[0]), answer.references) for row in answer.table
        }
    elif answer.kind in ("balance", "corr"):
        names = {}
        for first, second, *_ in answer.table:
            if answer.kind == "corr":
                names[f"{first}, {second}"] = (
                    f"{labels.name_variable(str(first))}, {labels.name_variable(str(second))}"
                )
            else:
                names[f"{first} = {second}" if second else str(first)] = labels.name_term(
                    f"{first}[{second}]" if second else str(first), {}
                )
    else:
        if answer.kind in ("km", "histogram"):
            grouping = slice(0, keys - 1)
        else:
            grouping = slice(int(answer.kind not in ("count", "crosstab")), keys)
        variables = answer.columns[grouping]
        is_legend = answer.kind in ("km", "histogram")
        name_group = labels.name_cell if is_legend else labels.name_group
        names = {
            ", ".join(map(str, row[grouping])): name_group(variables, row[grouping])
            for row in answer.table
        }
    if keys > 1 and answer.kind in ("glm", "cox", "mean", "ttest"):
        for term in dict.fromkeys(str(row[0]) for row in answer.table):
            for word in ("of", "mean"):
                axis = axis.replace(
                    f"{word} {term} with",
                    f"{word} {labels.name_term(term, answer.references)} with",
                )
    series = [
        replace(
            each, name=names.get(each.name, each.name), caption=_caption_series(each, plot, answer)
        )
        for each in plot.series
    ]
    return replace(plot, axis=axis, series=series)


def _caption_series(series: Series, plot: Plot, answer: Answer) -> str:
    heading = name_event_captions(answer)
    if not heading:
        return ""
    if answer.keys == 1:
        events = describe_term_events(answer, series.name)
    else:
        _, term = split_forest_axis(plot)
        events = describe_term_events(answer, term, series.name)
    if not events:
        return ""
    return f"{heading}: {events}"


def split_forest_axis(plot: Plot) -> tuple[str, str]:
    """Return the quantity and the coefficient that one panel of a meta-analysis shows."""
    quantity, _, term = plot.axis.removesuffix(" with 95% confidence interval").partition(" of ")
    return quantity, term


def describe_term_events(answer: Answer, term: str, group: str | None = None) -> str:
    """Return the events in the categories that a coefficient compares, or "". `group` names a row
    of a meta-analysis.
    """
    section = answer.get_section(EVENTS)
    factors = split_term(term)
    if section is None or len(factors) != 1:
        return ""
    if group is not None:
        fitted = {row[section.keys - 1] for row in section.table} - {OVERALL}
        pooled = {row[1] for row in answer.table if row[0] == term}
        # The totals describe a pooled estimate only if no group was left out of it.
        if group not in fitted and fitted <= pooled:
            group = OVERALL
    return compare_events(answer, *factors[0], group) or compare_events(
        answer, ALL_ROWS, None, group
    )
