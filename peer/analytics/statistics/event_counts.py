"""The rows, events and person-time in each category of a model's terms, such as the arms of a trial
(SPEC 13.11.5).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import numpy as np

from protocol.studies.queries import Query

from ...expressions.local_table import Floats, Frame, Ints, Mask
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import COMPLEMENT, Suppressor
from ..queries.query_results import ALL_ROWS, EVENTS, OVERALL, Answer, Cell, Section, build_section
from .descriptive import is_tabulated
from .order_statistics import sum_reals

MAX_LOG_TIME: Final = 100.0
"""An offset beyond this is no logarithm of a time. It is capped so that its sum cannot overflow and
fail the model.
"""


def add_event_counts(
    answer: Answer, frame: Frame, query: Query, events: Floats, suppressor: Suppressor
) -> Algorithm[None]:
    """Add the section with the events by category. `frame` holds the rows of the model, and
    `events` the number of events in each.
    """
    if query.name is not None:
        return
    is_rate = query.family == "poisson"
    blocks = _list_categories(frame, query)
    if is_rate:
        blocks.append({(ALL_ROWS, ""): np.ones(len(frame), bool)})
    if not blocks:
        return
    markers = yield from _mark_suppressed(blocks, events > 0, suppressor, is_rate=is_rate)

    columns = {"n": np.ones(len(frame)), "events": events}
    if is_rate and len(query.values) > 1:
        columns["person_time"] = np.exp(np.minimum(frame.evaluate(query.values[1]), MAX_LOG_TIME))
    categories = [category for block in blocks for category in block.items()]
    local = np.array(
        [[values[members].sum() for values in columns.values()] for _, members in categories]
    )
    # The model has already required every category to be empty or large enough, so only the events
    # can be a small cell.
    local[markers != 0, 1] = 0.0
    totals = yield from sum_reals(local)

    rows = []
    for (labels, _), marker, (n_rows, n_events, *person_time) in zip(
        categories, markers, totals.tolist(), strict=True
    ):
        if n_rows > 0:
            event_cell = suppressor.format_count(marker or round(n_events))
            rows.append([*labels, round(n_rows), event_cell, *person_time])
    answer.sections.append(build_section(EVENTS, ["variable", "level"], list(columns), rows))
    if query.weights is not None:
        answer.notes.append("The numbers of rows and events are not weighted.")


def _list_categories(frame: Frame, query: Query) -> list[dict[tuple[str, str], Mask]]:
    """Return the rows in each category of each categorical or two-valued main effect, by the names
    of the variable and the category.
    """
    blocks = []
    for term in query.terms:
        variable, *others = term.variables
        if others or not is_tabulated(frame, variable):
            continue
        name = format_variable(variable)
        codes = frame.encode(variable)
        blocks.append(
            {(name, level): codes == code for code, level in enumerate(frame.list_levels(variable))}
        )
    return blocks


def _mark_suppressed(
    blocks: list[dict[tuple[str, str], Mask]],
    has_event: Mask,
    suppressor: Suppressor,
    *,
    is_rate: bool,
) -> Algorithm[Ints]:
    """Return a marker for each category, which is 0 if its events may be shown."""

    def count(rows: Mask) -> list[Ints]:
        return [
            np.array([np.count_nonzero(rows & members) for members in block.values()])
            for block in blocks
        ]

    markers = yield from suppressor.mark_suppressed(count(has_event))
    if is_rate:
        # A few rows can have many events, so the marker must not claim that the events are few.
        return np.where(markers == 0, 0, COMPLEMENT)
    # The rows without an event follow by subtraction. If any category has only a few, no count of
    # that variable is shown.
    is_large = yield from suppressor.test_threshold(
        np.concatenate(count(~has_event)), allow_zero=True
    )
    block_indices = np.repeat(np.arange(len(blocks)), [len(block) for block in blocks])
    is_exposing = np.isin(block_indices, block_indices[~is_large])
    return np.where(is_exposing & (markers == 0), COMPLEMENT, markers)


def combine_event_counts(fits: Mapping[str, Answer], grouping: str) -> list[Section]:
    """Return one section with the events of models that were fitted by group and their totals, or
    none if the models have no events.
    """
    rows: list[list[Cell]] = []
    parts: dict[tuple[Cell, Cell], list[list[Cell]]] = {}
    columns: list[str] = []
    for group, fit in fits.items():
        section = fit.get_section(EVENTS)
        if section is None:
            return []
        columns = section.columns[section.keys :]
        for variable, level, *counts in section.table:
            rows.append([variable, level, group, *counts])
            parts.setdefault((variable, level), []).append(counts)
    for labels, counts_by_group in parts.items():
        totals = [_add_counts(counts) for counts in zip(*counts_by_group, strict=True)]
        rows.append([*labels, OVERALL, *totals])
    return [build_section(EVENTS, ["variable", "level", grouping], columns, rows)]


def _add_counts(counts: tuple[Any, ...]) -> Cell:
    if any(isinstance(count, str) for count in counts):
        return None
    total: Cell = sum(counts)
    return total
