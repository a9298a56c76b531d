"""The levels that an answer took as the event, the censored, the treated or the reference, and the
rows that share a level.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.studies.queries import Definition, Query, Variable

from ...expressions.level_choice import Role, recognize_reference
from ...expressions.local_table import OTHER, Frame
from ...expressions.query_text import format_comparison
from ...tabular.train_test_split_keys import IDENTIFIER_NAME
from .query_results import Answer

MAX_NAMED_OUTCOMES: Final = 12
"""An event that is defined on a column with more values than this is a threshold on a measurement,
whose other values are not listed.
"""


def find_event(kind: str, family: str | None, *, is_propensity: bool) -> tuple[int, Role] | None:
    """Return the position of a question's two-valued outcome among its values, and the role of its
    second value.
    """
    if kind in ("km", "cox"):
        return 1, "survival event"
    if family != "binomial":
        return None
    return 0, "treatment" if is_propensity else "event"


def add_level_notes(answer: Answer, frame: Frame, query: Query) -> None:
    """Add the notes on the chosen levels to an answer. They follow from the public schema and the
    answer alone.
    """
    if query.kind in ("km", "cox"):
        _list_other_outcomes(answer, frame, query)
    if answer.references:
        answer.notes += _describe_references(frame, answer.references)
    for variable in (*query.by, *(variable for term in query.terms for variable in term.variables)):
        note = f"Rows with the same {variable.column} are one group, even if each device numbers its own."
        is_grouped = variable.transform in (None, "category") and (
            variable in query.by or frame.is_categorical(variable)
        )
        if is_grouped and IDENTIFIER_NAME.fullmatch(variable.column) and note not in answer.notes:
            answer.notes.append(note)
    scores = {
        definition.name: definition
        for definition in query.definitions or ()
        if definition.model is not None
    }
    for name, definition in scores.items():
        _, treatment = frame.evaluate_event(definition.decode_model().values[0])
        answer.notes.append(f"{name} is the probability of {treatment}.")
    for definition in query.definitions or ():
        treated = _find_treated(frame, definition, scores)
        if treated is not None:
            answer.notes.append(
                f"The weights give the effect in the treated, who are the rows with {treated}."
            )


def _list_other_outcomes(answer: Answer, frame: Frame, query: Query) -> None:
    """Record which values of the event's column a survival analysis has censored, and which it has
    taken as competing events.
    """
    event = query.values[1]
    column = frame.schema[event.column]
    if (
        column.levels is None
        or column.is_date
        or (column.is_numeric and len(column.levels) > MAX_NAMED_OUTCOMES)
    ):
        answer.censored.append(f"any other value of {column.name}")
        return
    outcomes = Frame.of_levels(column)
    is_event, _ = outcomes.evaluate_event(event)
    selected = frame.filter(query.where).list_levels(Variable(column.name))
    for index, level in enumerate(column.levels):
        if is_event[index] or level not in selected:
            continue
        if query.competing is not None and outcomes.match([query.competing])[index]:
            answer.competing.append(f"{column.name} = {level}")
        else:
            answer.censored.append(f"{column.name} = {level}")
    # Values that are too rare to be named are censored unless the event is defined by exclusion.
    if OTHER in selected and event.test is not None and event.test.operator == "in":
        answer.censored.append(f"{column.name} = {OTHER}")


def _describe_references(frame: Frame, references: Mapping[str, str]) -> list[str]:
    listed = "; ".join(f"{name} = {level}" for name, level in references.items())
    notes = [f"The reference is {listed}."]
    for name, level in references.items():
        natural = recognize_reference(frame.schema[name]) if name in frame.schema else None
        if natural not in (None, level):
            notes.append(f"To compare with {natural} instead, write C({name}, ref={natural!r}).")
    return notes


def _find_treated(
    frame: Frame, definition: Definition, scores: Mapping[str, Definition]
) -> str | None:
    """Return the condition for the treated if a definition is the one that ipw(score, att) stands
    for, and otherwise None.
    """
    nodes = definition.nodes or ()
    if [node.operation for node in nodes[-2:]] != ["/", "ifelse"] or nodes[1].number != 1:
        return None
    test = nodes[0].test
    if test is None or not definition.column_names & scores.keys():
        return None
    column = frame.schema[test.column]
    if len(column.levels or ()) != 2 or column.has_other:
        return format_comparison(test)
    matches = Frame.of_levels(column).match([test])
    return f"{column.name} = {(column.levels or ())[matches.argmax()]}"
