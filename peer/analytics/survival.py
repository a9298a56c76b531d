"""Exact-mode survival curves and estimates at stated times."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress
from typing import Any, Final

import numpy as np

from protocol.studies.queries import Query

from ..expressions.errors import StudyError
from ..expressions.local_table import Floats, Frame, Ints
from ..expressions.query_text import format_variable
from ..learning.secagg.multi_step_algorithm import Algorithm
from . import life_tables
from .descriptive import list_group_names, release_group_sizes
from .design_matrix import find_model_rows
from .life_tables import FollowUp, LifeTable
from .query_results import HIDDEN, Answer, Plot, Series, build_answer
from .suppression import SMALL, Suppressor, sum_counts
from .tail_probabilities import Z_95, compute_chi2_p

DEFAULT_INTERVALS: Final = 128


def read_follow_up(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[tuple[FollowUp, str]]:
    """Return the local survival data of a query, and the outcome that counts as the event.

    Raises StudyError if any device has a negative time, or if there are too few events in total to disclose.
    """
    time = frame.evaluate(query.values[0]) + 0.0
    event, name = frame.evaluate_event(query.values[1])
    entry = None if query.entry is None else frame.evaluate(query.entry)
    if (yield from suppressor.test_any([((time if entry is None else entry) < 0).any()])).any():
        raise StudyError(f"{format_variable(query.entry or query.values[0])} has negative values, so it is not a survival time.")
    if not (yield from suppressor.test_threshold([event.sum()])).all():
        raise StudyError(f"The selected rows have fewer than {suppressor.min_cell} events. The event is {name}.")
    return FollowUp(time, event == 1, entry), name


def list_entry_notes(query: Query) -> list[str]:
    if query.entry is None:
        return []
    return [f"A row is at risk after {format_variable(query.entry)}. Rows that end at or before that time are left out."]


def estimate_survival(frame: Frame, query: Query, suppressor: Suppressor, *, has_exact_times: bool) -> Algorithm[Answer]:
    """Estimate each group's survival curve over all devices, and compare the groups with a log-rank test."""
    frame = frame.select(find_model_rows(frame, query))
    rows, event = yield from read_follow_up(frame, query, suppressor)
    cells, groups = frame.group(query.by)
    is_exact = has_exact_times and query.bins is None
    sizes = yield from release_group_sizes(frame, cells if is_exact else cells[rows.event], len(groups), suppressor)
    too_few = f"fewer than {suppressor.min_cell} {'rows' if is_exact else 'events'}"
    if not (sizes > 0).any():
        raise StudyError(f"No curve can be shown because of groups with {too_few}. Use fewer or wider groups.")
    shown = list(compress(groups, sizes > 0))
    samples = [rows.select(cells == index) for index in np.flatnonzero(sizes > 0)]
    pooled = rows.select(sizes[cells] > 0)
    if is_exact:
        tables, chi2 = yield from life_tables.tabulate_exact_times(pooled, samples, suppressor)
        method = "Kaplan-Meier estimate"
    else:
        find_intervals = life_tables.find_group_intervals if frame.revision >= 2 else life_tables.find_intervals
        common, *edges = yield from find_intervals([pooled, *samples], query.bins or DEFAULT_INTERVALS, suppressor)
        if query.times:
            edges = yield from life_tables.insert_times(samples, edges, np.array(query.times), suppressor)
        tables = yield from life_tables.tabulate_intervals(samples, edges)
        chi2 = (yield from life_tables.approximate_log_rank(pooled, samples, common)) if len(samples) > 1 else 0.0
        method = f"Life table with at least {suppressor.min_cell} events per interval"
    answer = tabulate_curves(f"{method} and 95% log-log intervals", query, shown, tables, is_exact=is_exact)
    if query.times:
        answer = yield from _tabulate_stated_times(answer, query, shown, samples, tables, is_exact, suppressor)
    elif not is_exact:
        answer.notes.append(_describe_late_events(shown, tables, sizes[sizes > 0]))
    if df := len(samples) - 1:
        answer.method += "; log-rank test" if is_exact else "; approximate log-rank test"
        answer.statistics |= {"chi2": chi2, "df": df, "p": compute_chi2_p(chi2, df)}
    answer.name_event(event)
    answer.notes += list_entry_notes(query)
    if hidden := [", ".join(group) for group in compress(groups, sizes < 0)]:
        answer.suppressed += len(hidden)
        answer.notes.append(f"These groups are left out, also from the test, to protect groups with {too_few}: {'; '.join(hidden)}.")
    return answer


def _describe_late_events(groups: Sequence[tuple[str, ...]], tables: Sequence[LifeTable], events: Ints) -> str:
    """Return the note that says how many events each curve omits, because its last interval has no end that may be disclosed."""
    parts = []
    for group, table, total in zip(groups, tables, events, strict=True):
        end = table.times[-1] if len(table.times) else 0.0
        label = f"{', '.join(group)}: " if group else ""
        parts.append(f"{label}{total - table.events.sum()} of {total} events after {end:g}")
    return f"A curve stops before its last events, whose times are not disclosed ({'; '.join(parts)}). The true curve falls further."


def _estimate_curve(table: LifeTable) -> tuple[Floats, Floats, Floats]:
    """Return the survival at each time of a life table, with the bounds of its log-log interval from Greenwood's variance."""
    _, _, events, exposed = table
    survival = np.clip(np.minimum.accumulate(np.cumprod(1 - events / np.maximum(exposed, 1))), 0.0, 1.0)
    with np.errstate(all="ignore"):
        variance = np.cumsum(np.where(events == 0, 0.0, events / (exposed * (exposed - events))))
        spread = np.exp(Z_95 * np.sqrt(variance) / -np.log(survival))
        return survival, survival**spread, survival ** (1 / spread)


def tabulate_curves(
    method: str,
    query: Query,
    groups: Sequence[tuple[str, ...]],
    tables: Sequence[LifeTable],
    *,
    is_exact: bool = False,
    has_intervals: bool = True,
) -> Answer:
    """Build the result table and plot of Kaplan-Meier curves from each group's life table, optionally with Greenwood confidence
    intervals.
    """
    rows: list[list[Any]] = []
    series, medians = [], {}
    for group, table in zip(groups, tables, strict=True):
        times, at_risk, events, _ = table
        survival, *bounds = _estimate_curve(table)
        if not has_intervals:
            bounds = []
        rows += [[*group, *row] for row in zip(times, at_risk, np.maximum(events, 0), survival, *bounds, strict=True)]
        series.append(Series(", ".join(group), [[0.0, 1.0], *np.column_stack([times, survival]).tolist()]))
        if (reached := times[survival <= 0.5 + 1e-12]).size:
            median = reached[0] if is_exact else np.interp(0.5, np.append(0.0, 1 - survival), np.append(0.0, times))
            medians[f"median[{', '.join(group)}]" if group else "median"] = median
    columns = ["at_risk", "events", "survival", *(["ci_low", "ci_high"] if has_intervals else [])]
    answer = build_answer(method, [*list_group_names(query), "time"], columns, rows, **medians)
    if not is_exact:
        answer.notes.append(
            "Each time ends an interval, the number at risk refers to the start of that interval, and medians are interpolated."
        )
    answer.plot = Plot("steps", format_variable(query.values[0]), series)
    return answer


def _tabulate_stated_times(
    curves: Answer,
    query: Query,
    groups: Sequence[tuple[str, ...]],
    samples: Sequence[FollowUp],
    tables: Sequence[LifeTable],
    is_exact: bool,
    suppressor: Suppressor,
) -> Algorithm[Answer]:
    """Replace the table of `curves` by the estimates at `query.times`, with the numbers at risk and the events so far."""
    times = np.array(query.times)
    local = np.array([sample.count_at_risk(times) for sample in samples])
    is_large = yield from suppressor.test_threshold(local.ravel(), allow_zero=True)
    is_large = is_large.reshape(local.shape)
    at_risk = np.where(is_large, (yield from sum_counts(local * is_large)), SMALL)
    is_followed = yield from suppressor.test_any([sample.time.max(initial=-1.0) >= times for sample in samples])
    rows = []
    for index, (group, table) in enumerate(zip(groups, tables, strict=True)):
        steps = np.column_stack([np.cumsum(table.events), *_estimate_curve(table)])
        steps = np.vstack([[0.0, 1.0, 1.0, 1.0], steps])
        for position, time in enumerate(times):
            events, *estimate = steps[np.searchsorted(table.times, time, "right")]
            values: list[Any] = [int(events), *estimate]
            if not is_exact and time not in table.times:
                values = [HIDDEN] * 4
            elif not is_followed[index, position] and estimate[0] > 0:
                values = [int(events), None, None, None]
            rows.append([*group, time, suppressor.format_count(at_risk[index, position]), *values])
    columns = ["at_risk", "events", "survival", "ci_low", "ci_high"]
    answer = build_answer(curves.method, [*list_group_names(query), "time"], columns, rows, **curves.statistics)
    answer.plot = curves.plot
    answer.has_stated_times = True
    answer.notes.append("Events are counted from the start. There is no estimate beyond the end of follow-up.")
    if any(HIDDEN in row for row in rows):
        answer.notes.append(f"An estimate is hidden if it follows the previous one by fewer than {suppressor.min_cell} events.")
    return answer
