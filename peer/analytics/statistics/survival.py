"""Exact-mode survival curves, cumulative incidences and estimates at stated times."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress
from typing import Any, Final, NamedTuple

import numpy as np

from protocol.studies.queries import Query

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Ints, Mask
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import COMPLEMENT, SMALL, Suppressor, sum_counts
from ..queries.query_results import HIDDEN, Answer, Plot, Series, build_answer
from . import life_tables
from .cumulative_incidence import add_competing_events, estimate_incidence
from .descriptive import list_group_names, release_group_sizes
from .design_matrix import find_model_rows
from .life_tables import FollowUp, LifeTable
from .order_statistics import make_bin_edges
from .tail_probabilities import Z_95, compute_chi2_p

DEFAULT_INTERVALS: Final = 128

INCIDENCE_METHOD: Final = "Aalen-Johansen estimate of the cumulative incidence"

RISK_INTERVALS: Final = 8
"""A plot gives the numbers at risk at the ends of at most about this many equal intervals."""

BAND_DECIMALS: Final = 4
"""The precision of a plotted confidence band, which is finer than a pixel and keeps the answer
small.
"""

ROUNDING_ERROR: Final = 1e-12
"""A product of fractions that is this close to one half is one half."""


class StatedTimes(NamedTuple):
    """The times that the analyst asked for, with each group's number at risk and whether its
    follow-up reaches them.

    The last two have the shape (n_groups, n_times).
    """

    times: Floats
    at_risk: Ints
    is_followed: Mask


def read_follow_up(
    frame: Frame, query: Query, suppressor: Suppressor
) -> Algorithm[tuple[FollowUp, str]]:
    """Return the local survival data of a query, and the outcome that counts as the event.

    Raises StudyError if any device has a negative time, or if there are too few events in total to
    disclose.
    """
    time = frame.evaluate_time(query.values[0])
    event, name = frame.evaluate_event(query.values[1])
    entry = None if query.entry is None else frame.evaluate_time(query.entry)
    if (yield from suppressor.test_any([((time if entry is None else entry) < 0).any()])).any():
        raise StudyError(
            f"{format_variable(query.entry or query.values[0])} has negative values, so it is not a survival time."
        )
    if not (yield from suppressor.test_threshold([event.sum()])).all():
        raise StudyError(
            f"The selected rows have fewer than {suppressor.min_cell} events. The event is {name}."
        )
    return FollowUp(time, event == 1, entry), name


def list_entry_notes(query: Query) -> list[str]:
    if query.entry is None:
        return []
    return [
        f"A row is at risk after {format_variable(query.entry)}. Rows that end at or before that time are left out."
    ]


def estimate_survival(
    frame: Frame, query: Query, suppressor: Suppressor, *, has_exact_times: bool
) -> Algorithm[Answer]:
    """Estimate each group's survival curve over all devices, and compare the groups with a log-rank
    test.
    """
    frame = frame.select(find_model_rows(frame, query))
    rows, event = yield from read_follow_up(frame, query, suppressor)
    cells, groups = frame.group(query.by)
    is_exact = has_exact_times and query.bins is None
    sizes = yield from release_group_sizes(
        frame, cells if is_exact else cells[rows.event], len(groups), suppressor
    )
    too_few = f"fewer than {suppressor.min_cell} {'rows' if is_exact else 'events'}"
    if not (sizes > 0).any():
        reasons = frame.withholding_reasons or [
            f"Groups with {too_few} must be protected. Use fewer or wider groups."
        ]
        raise StudyError(" ".join(["No curve can be shown.", *reasons]))
    shown = list(compress(groups, sizes > 0))
    samples = [rows.select(cells == index) for index in np.flatnonzero(sizes > 0)]
    pooled = rows.select(sizes[cells] > 0)
    if is_exact:
        tables, chi2 = yield from life_tables.tabulate_exact_times(pooled, samples, suppressor)
        method = "Kaplan-Meier estimate"
    else:
        tables, chi2 = yield from _tabulate_intervals(frame, query, pooled, samples, suppressor)
        method = f"Life table with at least {suppressor.min_cell} events per interval"
    if query.competing is not None:
        any_event = rows._replace(event=rows.event | frame.match([query.competing]))
        by_group = [any_event.select(cells == index) for index in np.flatnonzero(sizes > 0)]
        tables = yield from add_competing_events(
            tables, any_event.select(sizes[cells] > 0), by_group, suppressor, is_exact=is_exact
        )
        method = INCIDENCE_METHOD if is_exact else f"{method}, {INCIDENCE_METHOD}"
    method += " and 95% log-log intervals"
    if query.times:
        stated = yield from _count_at_stated_times(
            frame.round_times(np.array(query.times)), samples, suppressor
        )
        followed = [
            _drop_unfollowed(table, stated.times[~flags])
            for table, flags in zip(tables, stated.is_followed, strict=True)
        ]
        curves = tabulate_curves(method, query, shown, followed, is_exact=is_exact)
        answer = _tabulate_stated_times(curves, query, shown, tables, stated, is_exact, suppressor)
        if is_exact:
            assert answer.plot is not None
            _continue_curves(answer.plot, stated)
        undrawn = [
            ", ".join(group) or "the rows"
            for group, table in zip(shown, followed, strict=True)
            if not len(table.times)
        ]
        if undrawn and not is_exact:
            answer.withhold(
                f"There is no curve for {'; '.join(undrawn)}, because the events are too few to be divided into intervals."
            )
    else:
        answer = tabulate_curves(method, query, shown, tables, is_exact=is_exact)
        if not is_exact:
            answer.withhold(_describe_late_events(shown, tables, sizes[sizes > 0]))
    assert answer.plot is not None
    yield from _add_numbers_at_risk(answer.plot, samples, is_exact, suppressor)
    if df := len(samples) - 1:
        answer.method += "; log-rank test" if is_exact else "; approximate log-rank test"
        if query.competing is not None:
            answer.method += " of the cause-specific hazards"
        answer.statistics |= {"chi2": chi2, "df": df, "p": compute_chi2_p(chi2, df)}
    answer.name_event(event)
    answer.notes += list_entry_notes(query)
    answer.suppressed += int((sizes < 0).sum())
    # The differencing guard gives its own reasons.
    markers = np.where(frame.get_withheld(None, len(groups)), 0, sizes)
    _state_omitted_groups(answer, groups, markers, too_few)
    if query.by and not df:
        answer.withhold("There is no log-rank test, because only one group is shown.")
    return answer


def _tabulate_intervals(
    frame: Frame,
    query: Query,
    pooled: FollowUp,
    samples: Sequence[FollowUp],
    suppressor: Suppressor,
) -> Algorithm[tuple[list[LifeTable], float]]:
    """Build each group's life table without exact times, and return the tables with the approximate
    log-rank statistic.
    """
    bins = query.bins or DEFAULT_INTERVALS
    common, *edges = yield from life_tables.find_intervals([pooled, *samples], bins, suppressor)
    if query.times:
        edges = yield from life_tables.insert_times(
            samples, edges, frame.round_times(np.array(query.times)), suppressor
        )
    spreads = yield from life_tables.measure_event_spread(samples, edges)
    tables = yield from life_tables.tabulate_intervals(samples, edges, spreads)
    if len(samples) == 1:
        return tables, 0.0
    return tables, (yield from life_tables.approximate_log_rank(pooled, samples, common))


def _add_numbers_at_risk(
    plot: Plot, samples: Sequence[FollowUp], is_exact: bool, suppressor: Suppressor
) -> Algorithm[None]:
    """Add each group's numbers at risk at round times to a plot, and continue exact curves to the
    last such time with follow-up.
    """
    last = max(series.points[-1][0] for series in plot.series)
    if last == 0:
        return
    stated = yield from _count_at_stated_times(
        make_bin_edges(0.0, last, RISK_INTERVALS), samples, suppressor
    )
    is_listed = stated.is_followed.any(axis=0)
    plot.risk_times = stated.times[is_listed].tolist()
    for series, at_risk in zip(plot.series, stated.at_risk, strict=True):
        series.at_risk = [suppressor.format_count(count) for count in at_risk[is_listed]]
    if is_exact:
        _continue_curves(plot, stated)


def _continue_curves(plot: Plot, stated: StatedTimes) -> None:
    """Continue each exact curve from its last event to the last of the stated times that its
    follow-up reaches.
    """
    for series, is_followed in zip(plot.series, stated.is_followed, strict=True):
        time, estimate = series.points[-1]
        end = float(stated.times[is_followed].max(initial=0.0))
        if end > time:
            series.points.append([end, estimate])
            series.band.append(series.band[-1])


def _state_omitted_groups(
    answer: Answer, groups: Sequence[tuple[str, ...]], markers: Ints, too_few: str
) -> None:
    reasons = {
        SMALL: f"for having {too_few}",
        COMPLEMENT: "because the total would otherwise reveal the size of a small group",
    }
    for marker, reason in reasons.items():
        names = [", ".join(group) for group in compress(groups, markers == marker)]
        if names:
            answer.withhold(
                f"These groups are left out, also from the test, {reason}: {'; '.join(names)}."
            )
    if (markers == COMPLEMENT).any():
        answer.notes.append(
            'To keep every large group, merge the small ones into one of them: --by "column in (a, b)".'
        )


def _describe_late_events(
    groups: Sequence[tuple[str, ...]], tables: Sequence[LifeTable], events: Ints
) -> str:
    """Return the note that says how many events each curve omits, because its last interval has no
    end that may be disclosed.
    """
    parts = []
    for group, table, total in zip(groups, tables, events, strict=True):
        end = table.times[-1] if len(table.times) else 0.0
        label = f"{', '.join(group)}: " if group else ""
        parts.append(f"{label}{total - table.events.sum()} of {total} events after {end:g}")
    direction = "falls" if tables[0].competing is None else "rises"
    return f"A curve stops before its last events, whose times are not disclosed ({'; '.join(parts)}). The true curve {direction} further."


def _describe_estimate(query: Query) -> tuple[str, float]:
    """Return the name of the column with a curve's estimates, and the curve's value at the
    start.
    """
    if query.competing is None:
        return "survival", 1.0
    return "incidence", 0.0


def _estimate_curve(table: LifeTable) -> tuple[Floats, Floats, Floats]:
    """Return the survival at each time of a life table, with the bounds of its log-log interval
    from Greenwood's variance.

    A table with competing events gives the cumulative incidence instead.
    """
    if table.competing is not None:
        return estimate_incidence(table)
    events = table.events
    exposed = table.exposed
    survival = np.clip(
        np.minimum.accumulate(np.cumprod(1 - events / np.maximum(exposed, 1))), 0.0, 1.0
    )
    with np.errstate(all="ignore"):
        variance = np.cumsum(np.where(events == 0, 0.0, events / (exposed * (exposed - events))))
        spread = np.exp(Z_95 * np.sqrt(variance) / -np.log(survival))
        return survival, survival**spread, survival ** (1 / spread)


def _find_median(table: LifeTable, survival: Floats, is_exact: bool) -> float:
    """Return the time at which a curve reaches one half. As in R, it is the middle of a step that
    lies at exactly one half.
    """
    if not (survival <= 0.5 + ROUNDING_ERROR).any():
        return np.nan
    if not is_exact:
        interval = int((survival <= 0.5 + ROUNDING_ERROR).argmax())
        before = survival[interval - 1] if interval else 1.0
        return table.locate_event(interval, (before - 0.5) / (before - survival[interval]))
    reached = table.times[survival <= 0.5 + ROUNDING_ERROR]
    passed = table.times[survival < 0.5 - ROUNDING_ERROR]
    if not passed.size:
        return float(reached[0])
    return float(reached[0] + passed[0]) / 2


def _estimate_median(
    table: LifeTable, suffix: str, is_exact: bool, has_intervals: bool
) -> dict[str, float]:
    """Return the statistics of a curve's median, with `suffix` after their names.

    As in R, the limits of the interval are the times at which those of the curve reach one half
    (Brookmeyer and Crowley). A limit that is not reached is NaN.
    """
    survival, low, high = _estimate_curve(table)
    curves = {"median": survival}
    if has_intervals:
        curves |= {"median_low": np.where(survival > 0, low, 0.0), "median_high": high}
    return {name + suffix: _find_median(table, curve, is_exact) for name, curve in curves.items()}


def tabulate_curves(
    method: str,
    query: Query,
    groups: Sequence[tuple[str, ...]],
    tables: Sequence[LifeTable],
    *,
    is_exact: bool = False,
    has_intervals: bool = True,
) -> Answer:
    """Build the result table and plot of the curves from each group's life table, optionally with
    confidence intervals.
    """
    quantity, start = _describe_estimate(query)
    is_incidence = query.competing is not None
    rows: list[list[Any]] = []
    series = []
    medians: dict[str, float] = {}
    for group, table in zip(groups, tables, strict=True):
        times, at_risk, events, *_ = table
        estimates, *bounds = _estimate_curve(table)
        band = np.nan_to_num(np.column_stack(bounds)).round(BAND_DECIMALS).tolist()
        if not has_intervals:
            bounds = []
        rows += [
            [*group, *row]
            for row in zip(times, at_risk, np.maximum(events, 0), estimates, *bounds, strict=True)
        ]
        points = [[0.0, start], *np.column_stack([times, estimates]).tolist()]
        limits = [(start, start), *map(tuple, band)] if has_intervals else []
        series.append(Series(", ".join(group), points, band=limits))
        if not is_incidence and (estimates <= 0.5 + ROUNDING_ERROR).any():
            suffix = f"[{', '.join(group)}]" if group else ""
            medians |= _estimate_median(table, suffix, is_exact, has_intervals)
    columns = ["at_risk", "events", quantity, *(["ci_low", "ci_high"] if has_intervals else [])]
    answer = build_answer(method, [*list_group_names(query), "time"], columns, rows, **medians)
    if not is_exact:
        answer.notes.append(
            "Each time ends an interval, and the number at risk refers to the start of that interval."
        )
    if medians and not is_exact:
        answer.notes.append("Medians are interpolated.")
    answer.plot = Plot("steps", format_variable(query.values[0]), series, is_incidence=is_incidence)
    return answer


def _count_at_stated_times(
    times: Floats, samples: Sequence[FollowUp], suppressor: Suppressor
) -> Algorithm[StatedTimes]:
    local = np.array([sample.count_at_risk(times) for sample in samples])
    is_large = yield from suppressor.test_threshold(local.ravel(), allow_zero=True)
    is_large = is_large.reshape(local.shape)
    at_risk = np.where(is_large, (yield from sum_counts(local * is_large)), SMALL)
    is_followed = yield from suppressor.test_any(
        [sample.time.max(initial=-1.0) >= times for sample in samples]
    )
    return StatedTimes(times, at_risk, is_followed)


def _drop_unfollowed(table: LifeTable, unfollowed: Floats) -> LifeTable:
    """Remove the intervals that end after the end of follow-up, except one in which every remaining
    row has had its event.
    """
    return table.select((table.times < unfollowed.min(initial=np.inf)) | table.is_exhausted)


def _tabulate_stated_times(
    curves: Answer,
    query: Query,
    groups: Sequence[tuple[str, ...]],
    tables: Sequence[LifeTable],
    stated: StatedTimes,
    is_exact: bool,
    suppressor: Suppressor,
) -> Answer:
    """Replace the table of `curves` by the estimates at the stated times, with the numbers at risk
    and the events so far.
    """
    quantity, start = _describe_estimate(query)
    rows = []
    for index, (group, table) in enumerate(zip(groups, tables, strict=True)):
        has_ended = np.cumsum(table.is_exhausted)
        steps = np.column_stack([has_ended, np.cumsum(table.events), *_estimate_curve(table)])
        steps = np.vstack([[0.0, 0.0, start, start, start], steps])
        for position, time in enumerate(stated.times):
            is_final, events, *estimate = steps[np.searchsorted(table.times, time, "right")]
            values: list[Any] = [int(events), *estimate]
            if not is_exact and time not in table.times:
                values = [HIDDEN] * 4
            elif not stated.is_followed[index, position] and not is_final:
                values = [int(events), None, None, None]
            asked = (query.times or ())[position]
            rows.append(
                [*group, asked, suppressor.format_count(stated.at_risk[index, position]), *values]
            )
    columns = ["at_risk", "events", quantity, "ci_low", "ci_high"]
    answer = build_answer(
        curves.method, [*list_group_names(query), "time"], columns, rows, **curves.statistics
    )
    answer.plot = curves.plot
    answer.has_stated_times = True
    answer.notes.append(
        "Events are counted from the start. There is no estimate beyond the end of follow-up."
    )
    if any(HIDDEN in row for row in rows):
        answer.withhold(
            f"An estimate is hidden if it follows the previous one by fewer than {suppressor.min_cell} events."
        )
    return answer
