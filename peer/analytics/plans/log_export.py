"""The conversion of a study's log into an analysis plan that asks the same questions."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from protocol.studies.queries import Query, Variable
from protocol.studies.study_definition import StudyCard

from ...expressions.query_scope import list_criteria
from ...expressions.query_text import (
    format_criterion,
    format_expression,
    format_identifier,
    format_variable,
    name_expression,
)
from ..titles import format_title


def write_plan(card: StudyCard, queries: Iterable[Query]) -> str:
    """Return the TOML text of a plan with the terms of a study, and with each distinct one of its
    queries.
    """
    definitions: dict[str, Any] = {}
    populations: dict[str, list[str]] = {}
    questions: dict[str, dict[str, Any]] = {}
    for query in dict.fromkeys(queries):
        writer = _QueryWriter(query, card, populations)
        if query.kind == "define":
            definitions[query.name or ""] = writer.expand(
                format_expression((query.definitions or ())[-1].nodes or ())
            )
        elif query.kind == "flow":
            populations[query.name or ""] = [
                writer.expand(format_criterion(test)) for test in list_criteria(query)
            ]
        elif query.name is not None:
            definitions[query.name] = _drop_empty(
                {"formula": f"propensity({writer.write_formula()})", "where": writer.write_filter()}
            )
        elif query.kind != "discover":
            title = format_title(query)
            if title in questions:
                title += f" ({len(questions) + 1})"
            questions[title] = {"title": title, **writer.write_options()}
    # The queries already hold every event and reference that was chosen otherwise.
    parts = [
        _write_table("", {"title": card.about or f"Study {card.name}", "choose_levels": "sorted"})
    ]
    parts.append(_write_table("[study]", _list_terms(card)))
    parts.append(_write_table("[labels]", {column.name: column.name for column in card.columns}))
    parts += [
        _write_table(header, table)
        for header, table in (("[define]", definitions), ("[populations]", populations))
        if table
    ]
    parts += [_write_table("[[question]]", question) for question in questions.values()]
    return "\n".join(parts)


def _list_terms(card: StudyCard) -> dict[str, Any]:
    terms = {
        "name": card.name,
        "about": card.about,
        "columns": [column.name for column in card.columns],
        "categories": {
            column.name: list(column.levels)
            for column in card.columns
            if column.levels and not column.is_date
        },
        "ranges": {
            column.name: [column.low, column.high]
            for column in card.columns
            if card.epsilon and column.low is not None
        },
        "units": {
            column.name: column.unit
            for column in card.columns
            if column.unit and column.is_numeric and not column.is_date
        },
        "min_cell": card.min_cell,
        "questions": card.questions,
        "colluders": card.colluders,
        "exact_times": card.has_exact_times,
        "epsilon": card.epsilon,
        "unit": card.person,
        "updates": card.updates,
        "max_sites": card.max_sites,
    }
    return _drop_empty(terms)


class _QueryWriter:
    """Writes the parts of a query as text that parses to the same query."""

    def __init__(self, query: Query, card: StudyCard, populations: Mapping[str, list[str]]) -> None:
        self._query = query
        self._has_site_column = any(column.name == "site" for column in card.columns)
        self._populations = populations

    def expand(self, text: str) -> str:
        """Replace the shortened names of long expressions by the expressions."""
        for definition in reversed(self._query.definitions or ()):
            if definition.nodes is not None and "… #" in definition.name:
                text = text.replace(definition.name, name_expression(definition.nodes))
        return text

    def _write_variable(self, variable: Variable) -> str:
        if variable.reference is not None:
            return self.expand(f"C({variable.column}, ref={variable.reference!r})")
        return self.expand(format_variable(variable))

    def _write_term(self, index: int) -> str:
        return ":".join(map(self._write_variable, self._query.terms[index].variables))

    def _write_identifier(self) -> str:
        query = self._query
        name = self.expand(format_identifier(query))
        if query.nested_in is not None or name == "site":
            return name
        if query.has_local_identifiers:
            # A column paired with itself is local too, which serves where `site` means a column.
            return f"{name if self._has_site_column else 'site'}:{name}"
        return name

    def write_filter(self) -> list[str]:
        criteria = [self.expand(format_criterion(test)) for test in self._query.where]
        population = self._query.population
        if population not in self._populations:
            return criteria
        assert population is not None
        implied = self._populations[population]
        further = [criterion for criterion in criteria if criterion not in implied]
        return [population, *further]

    def write_formula(self) -> str:
        query = self._query
        terms = [self._write_term(index) for index in range(len(query.terms))] or ["1"]
        if query.kind == "cox":
            return " + ".join(terms)
        terms += [f"offset({self._write_variable(variable)})" for variable in query.values[1:]]
        if query.random_intercept is not None:
            terms.append(f"(1 | {self._write_identifier()})")
        if query.has_no_intercept:
            terms.append("0")
        return f"{self._write_variable(query.values[0])} ~ {' + '.join(terms)}"

    def write_options(self) -> dict[str, Any]:
        query = self._query
        is_model = query.kind in ("glm", "cox")
        options = {
            "kind": query.kind,
            "columns": [] if query.kind == "glm" else list(map(self._write_variable, query.values)),
            "formula": is_model and self.write_formula(),
            "family": query.family,
            "effect": query.effect,
            "by": list(map(self._write_variable, query.by)),
            "where": self.write_filter(),
            "at": list(query.probabilities or query.times or ()),
            "competing": query.competing and [*query.competing.labels, *query.competing.numbers],
            "bins": query.bins,
            "baseline": query.has_common_baseline and "common",
            "weights": query.weights and self._write_variable(query.weights),
            "cov_type": query.cov_type or (is_model and query.weights and "nonrobust"),
            "cluster": query.cluster and self._write_identifier(),
            "tests": [" + ".join(map(self._write_term, test.terms)) for test in query.tests or ()],
            "pooling": query.pooling,
            "entry": query.entry and self._write_variable(query.entry),
            "strata": list(map(self._write_variable, query.strata or ())),
            "ph_test": query.ph_test,
        }
        return _drop_empty(options)


def _drop_empty(table: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in table.items() if value}


def _write_table(header: str, table: Mapping[str, Any]) -> str:
    lines = [header] if header else []
    lines += [_write_pair(key, value) for key, value in table.items()]
    return "\n".join(lines) + "\n"


def _write_pair(key: str, value: Any) -> str:
    if not re.fullmatch(r"[A-Za-z0-9_-]+", key):
        key = json.dumps(key, ensure_ascii=False)
    if isinstance(value, dict):
        return f"{key} = {{ {', '.join(_write_pair(*pair) for pair in value.items())} }}"
    # JSON writes the strings, numbers, booleans and lists of a plan as TOML does.
    return f"{key} = {json.dumps(value, ensure_ascii=False)}"
