"""Differentially private answers from noisy histograms and moments.

Every step carries its cost, and the caller adds the noise. The number and size of the steps depend
only on the question, never on rows.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from itertools import combinations, product
from typing import Any, Final, NamedTuple

import numpy as np

from protocol.studies.queries import Query, Variable

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Ints
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm, Step
from ...privacy.mechanism import UNIT, GaussianMechanism, clip_rows
from ..dataset_snapshots import PERSON
from ..private_intervals import add_intervals, add_mean_errors
from ..queries.category_discovery import tabulate_schema
from ..queries.query_results import Answer, Series, build_answer
from ..statistics.descriptive import (
    DESCRIBE_COLUMNS,
    QUARTILES,
    is_tabulated,
    label_quantiles,
    list_group_names,
    plot_counts,
    tabulate_histograms,
    tabulate_means,
)
from ..statistics.life_tables import LifeTable
from ..statistics.order_statistics import make_bin_edges
from ..statistics.survival import tabulate_curves
from ..statistics.tail_probabilities import Z_95
from .long_tails import has_long_tail
from .noise_notes import MUCH_NOISE, NO_CORRELATION, TOO_NOISY

DEFAULT_BINS: Final = 20

MOMENT_NORM: Final = 1.5
"""The largest norm of (1, z, z² - 1/2) for z in [-1, 1]."""

MIN_SIGNAL: Final = 3.0
"""A ratio is reported only if its noisy denominator exceeds this many standard deviations of the
noise.
"""

WIDE_SHARE: Final = 0.5
"""The share of the rows above which a quantile's interval counts as wide. It then says less than
the two quartiles would.
"""

MAX_RELATIVE_WIDTH: Final = 0.5
"""The width of a quantile's interval, relative to the estimate, above which only the interval is
shown.
"""

FEW_BINS: Final = "Ask with more --bins, or create a study with a narrower --range."

OCCUPIED_SIGNAL: Final = 4.5
"""The noise threshold for a bin of a range search. One of its 212 bins passes by chance in 0.1% of
the searches.
"""

_POWERS: Final = np.ldexp(1.0, np.arange(-40, 66))
LOG_EDGES: Final = np.concatenate([-_POWERS[::-1], [0.0], _POWERS])


@dataclass(frozen=True, slots=True)
class Allowance:
    """A portion of a query's differential privacy budget. Spend it on one noisy sum, or split it
    equally among several.
    """

    mechanism: GaussianMechanism

    @property
    def deviation(self) -> float:
        return self.mechanism.deviation

    def split(self, parts: int) -> Allowance:
        try:
            return Allowance(replace(self.mechanism, rho=self.mechanism.rho / parts))
        except ValueError as error:
            raise StudyError(str(error)) from None

    def release(self, encoded_sum: Ints) -> Algorithm[Floats]:
        """Sum a vector of clipped fixed-point values over all devices with Gaussian noise, and
        return the total as floats.
        """
        total = yield Step(encoded_sum.ravel(), rho=self.mechanism.rho)
        return total.reshape(encoded_sum.shape) / (UNIT - 1)

    def sum_cells(
        self, frame: Frame, cells: Ints, size: int, values: Floats | None = None
    ) -> Algorithm[Floats]:
        """Return differentially private sums of `values` per group over all devices, with shape
        (size, n_values).

        `cells` holds each local row's group index. Without `values`, rows are counted.
        """
        if values is None:
            values = np.ones((len(frame), 1))
        return (
            yield from self.release(sum_contributions(values, cells, size, list_persons(frame)))
        )


def list_persons(frame: Frame) -> Ints | None:
    """Return the index of each row's person, or None if the privacy unit is the row. Rows without
    an identifier are one person.
    """
    if PERSON not in frame.values:
        return None
    return np.asarray(np.unique(frame.values[PERSON], return_inverse=True)[1], np.int64)


def sum_contributions(values: Floats, cells: Ints, size: int, persons: Ints | None) -> Ints:
    """Sum the rows of each cell in fixed point, so that one row or person changes the result by a
    norm of less than `UNIT`.

    Parameters
    ----------
    values : ndarray of shape (n_rows, n_values)
        Each row's contribution, which is clipped to unit norm.
    cells : ndarray of shape (n_rows,)
        Each row's cell, or -1 to leave the row out.
    size : int
        The number of cells.
    persons : ndarray of shape (n_rows,) or None
        Each row's person. The rows of one person share a total weight of 1. Clipping their combined
        vector would bound the sensitivity too, but counts would then have no meaning.
    """
    if persons is None:
        encoded = clip_rows(values)
    else:
        # Truncating each weighted row would lose up to one unit per row, which biases the sums of
        # people with many rows. A person's rows are therefore added in floating point and truncated
        # once per cell. The norms of these parts add up to at most 1.
        finite = np.where(np.abs(values) < 1e150, values, 0.0)
        norms = np.maximum(np.linalg.norm(finite, axis=1), 1.0)
        weighted = finite / (norms * np.bincount(persons)[persons])[:, None]
        keys, part_of_row = np.unique(persons * (size + 1) + cells + 1, return_inverse=True)
        parts = np.zeros((len(keys), values.shape[1]))
        np.add.at(parts, part_of_row, weighted)
        encoded = clip_rows(parts)
        cells = keys % (size + 1) - 1
    sums = np.zeros((size + 1, encoded.shape[1]), np.int64)
    np.add.at(sums, cells, encoded)
    return sums[:size]


def get_bounds(frame: Frame, variable: Variable) -> tuple[float, float]:
    """Return the public (low, high) bounds to which a variable is clipped for differential privacy.
    Raises StudyError if it has none.
    """
    column = frame.schema[variable.column]
    if variable.test is not None:
        return 0.0, 1.0
    if column.low is None or column.high is None:
        advice = f"Group it with cut(), or create a study with --range {column.name}=LOW:HIGH."
        raise StudyError(
            f"{column.name} has no declared range, and too few rows to estimate one privately. {advice}"
        )
    if variable.transform == "log":
        if column.low <= 0:
            raise StudyError(
                f"log({column.name}) needs a range above zero under differential privacy."
            )
        return math.log(column.low), math.log(column.high)
    if variable.transform == "square":
        return min(max(0.0, column.low), column.high) ** 2, max(column.low**2, column.high**2)
    return column.low, column.high


def _rescale(frame: Frame, variable: Variable) -> Floats:
    """Map a variable's range to [-1, 1], clipping the values outside it."""
    values, (low, high) = frame.evaluate(variable), get_bounds(frame, variable)
    return np.clip((2 * values - low - high) / (high - low), -1.0, 1.0)


def _round_counts(counts: Floats) -> Ints:
    return np.asarray(np.maximum(np.rint(counts), 0), np.int64)


def discover_ranges(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    """Estimate the range of each numeric column without declared bounds from a differentially
    private log-scale histogram.

    Return a table of all columns' categories and ranges. `has_other` marks a column whose range
    cuts off a long tail.
    """
    columns = dict(frame.schema)
    unknown = [name for name, column in columns.items() if column.is_numeric and column.low is None]
    for name in unknown:
        part, values = allowance.split(len(unknown)), frame.values[name]
        cells = np.where(np.isnan(values), -1, np.searchsorted(LOG_EDGES[1:-1], values, "right"))
        counts = yield from part.sum_cells(frame, cells, len(LOG_EDGES) - 1)
        if (occupied := np.flatnonzero(counts > OCCUPIED_SIGNAL * part.deviation + 0.5)).size:
            # Clipping biases every answer, so weaker evidence suffices for the two adjacent bins.
            likely = np.flatnonzero(counts > 1.5 * part.deviation + 0.5)
            likely = likely[(likely >= occupied[0] - 1) & (likely <= occupied[-1] + 1)]
            columns[name] = replace(
                columns[name],
                low=float(LOG_EDGES[likely[0]]),
                high=float(LOG_EDGES[likely[-1] + 1]),
                has_other=has_long_tail(
                    counts[:, 0], int(likely[0]), int(likely[-1]), part.deviation
                ),
            )
    return tabulate_schema(
        list(columns.values()), "Declared categories and ranges, and ranges from noisy histograms"
    )


def count_rows(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    cells, groups = frame.group(query.by)
    counts = _round_counts((yield from allowance.sum_cells(frame, cells, len(groups)))[:, 0])
    rows = [[*group, n] for group, n in zip(groups, counts, strict=True)]
    answer = build_answer(
        "Noisy counts", list_group_names(query), ["n"], rows, noise_sd=allowance.deviation
    )
    answer.plot = plot_counts(groups, counts)
    if query.kind == "crosstab":
        answer.notes.append(
            "The chi-square test is withheld because it does not account for the noise."
        )
    return answer


def _estimate_moments(
    frame: Frame, variable: Variable, query: Query, allowance: Allowance
) -> Algorithm[list[tuple[Any, ...]]]:
    """Estimate a variable's moments over all devices with differential privacy.

    Return (count, mean, standard deviation, standard deviation of the noise in the mean) for each
    group of the query.
    """
    z = _rescale(frame, variable)
    (low, high) = get_bounds(frame, variable)
    (cells, groups) = frame.group(query.by)
    values = np.column_stack([np.ones(len(z)), z, z**2 - 0.5]) / MOMENT_NORM
    known_cells = np.where(np.isnan(z), -1, cells)
    totals = yield from allowance.sum_cells(frame, known_cells, len(groups), values)
    counts, first, second = MOMENT_NORM * totals.T
    noise, half = MOMENT_NORM * allowance.deviation, (high - low) / 2
    n = np.where(counts > MIN_SIGNAL * noise, counts, np.nan)
    mean = np.clip(first / n, -1.0, 1.0)
    variance = np.minimum(second / n + 0.5 - mean**2, 1.0)
    sd = half * np.sqrt(np.where(variance > 0, variance, np.nan))
    means = low + half * (mean + 1)
    noise_sds = half * noise * np.hypot(1, mean) / n
    return list(zip(_round_counts(counts), means, sd, noise_sds, strict=True))


def _describe_cut_tail(frame: Frame, variable: Variable) -> str | None:
    """Return the reason why a variable has no mean, if its estimated range cuts off a long tail."""
    column = frame.schema[variable.column]
    if not column.has_other or column.levels or variable.transform not in (None, "square"):
        return None
    return (
        f"{column.name} has a long tail beyond its estimated range, so its mean would be biased. "
        f"Ask for its quantiles, or create a study with --range {column.name}=LOW:HIGH."
    )


def _compute_mean_margin(n: int, sd: float, noise_sd: float) -> float:
    """Return the half-width of a mean's 95% interval, for both the sampling and the noise."""
    return Z_95 * math.hypot(np.nan_to_num(sd) / math.sqrt(max(n, 1)), noise_sd)


def estimate_means(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    for variable in query.values:
        if problem := _describe_cut_tail(frame, variable):
            raise StudyError(problem)
    rows, series = [], []
    for variable in query.values:
        moments = yield from _estimate_moments(
            frame, variable, query, allowance.split(len(query.values))
        )
        for group, (n, mean, sd, noise) in zip(
            product(*map(frame.list_levels, query.by)), moments, strict=True
        ):
            margin = _compute_mean_margin(n, sd, noise)
            interval = [mean - margin, mean + margin]
            rows.append([format_variable(variable), *group, n, mean, sd, *interval, noise])
            series.append(Series(", ".join(group), [[mean, mean - margin, mean + margin]]))
    method = "Noisy means with 95% intervals that include the noise"
    columns = ["n", "mean", "sd", "ci_low", "ci_high", "noise_sd"]
    answer = tabulate_means(method, query, columns, rows, series)
    answer.notes += [TOO_NOISY] * any(row[-1] is None for row in answer.table)
    return answer


def _count_bins(
    frame: Frame, variable: Variable, query: Query, allowance: Allowance
) -> Algorithm[tuple[Floats, Floats]]:
    """Compute a variable's differentially private histogram over all devices.

    Return the bin edges and counts of shape (n_groups, n_bins).
    """
    values, (cells, groups) = frame.evaluate(variable), frame.group(query.by)
    edges = make_bin_edges(*get_bounds(frame, variable), query.bins or DEFAULT_BINS)
    bins = len(edges) - 1
    cells = np.where(
        (cells < 0) | np.isnan(values),
        -1,
        cells * bins + np.searchsorted(edges[1:-1], values, "right"),
    )
    return edges, (yield from allowance.sum_cells(frame, cells, len(groups) * bins)).reshape(
        -1, bins
    )


def build_histogram(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    edges, counts = yield from _count_bins(frame, query.values[0], query, allowance)
    groups = list(product(*map(frame.list_levels, query.by)))
    answer = tabulate_histograms(
        "Noisy histogram", query, groups, [edges] * len(groups), list(_round_counts(counts))
    )
    answer.statistics["noise_sd"] = allowance.deviation
    return answer


class NoisyQuantiles(NamedTuple):
    """The quantiles of one group. `bounds` holds the two ends of each one's interval in turn.

    A value is NaN if its interval is too wide for it. `advice` says how to narrow the intervals if
    one of them is wide.
    """

    size: int
    values: Floats
    bounds: list[float]
    advice: str | None


def _interpolate_quantiles(
    frame: Frame, variable: Variable, query: Query, allowance: Allowance
) -> Algorithm[list[NoisyQuantiles]]:
    """Estimate each group's quantiles of a variable from a differentially private histogram."""
    edges, counts = yield from _count_bins(frame, variable, query, allowance)
    probabilities = np.array(query.probabilities or QUARTILES)
    return [_read_histogram(edges, group, probabilities, allowance.deviation) for group in counts]


def _read_histogram(
    edges: Floats, counts: Floats, probabilities: Floats, noise_sd: float
) -> NoisyQuantiles:
    cumulative = np.append(0, np.cumsum(counts))
    total = cumulative[-1]
    size = max(round(total), 0)
    if total <= MIN_SIGNAL * noise_sd * math.sqrt(len(counts)):
        unknown = np.full(len(probabilities), np.nan)
        return NoisyQuantiles(size, unknown, [math.nan] * 2 * len(unknown), None)

    values = np.interp(total * probabilities, np.maximum.accumulate(cumulative), edges)
    bounds: list[float] = []
    advice = None
    for index, probability in enumerate(probabilities):
        first, last = _bracket_quantile(cumulative, probability, noise_sd)
        bounds += [edges[first], edges[last]]
        enclosed = counts[first:last]
        is_wide = edges[last] - edges[first] > MAX_RELATIVE_WIDTH * abs(values[index])
        if is_wide:
            values[index] = np.nan
        if is_wide or enclosed.sum() > WIDE_SHARE * total:
            is_coarse = enclosed.max() > enclosed.sum() / 2
            advice = FEW_BINS if is_coarse else advice or MUCH_NOISE
    return NoisyQuantiles(size, values, bounds, advice)


def _bracket_quantile(cumulative: Floats, probability: float, noise_sd: float) -> tuple[int, int]:
    """Return the indices of the two bin edges between which a quantile lies with 95% confidence.

    The edges are tested inwards from each end, up to the first that the noise leaves in doubt. Such
    a fixed sequence of tests needs no correction for their number.
    """
    n_bins = len(cumulative) - 1
    below = np.arange(n_bins + 1)
    excess = cumulative - probability * cumulative[-1]
    variance = (1 - probability) ** 2 * below + probability**2 * (n_bins - below)
    margin = Z_95 * noise_sd * np.sqrt(variance)
    n_left = np.cumprod(excess < -margin).sum()
    n_right = np.cumprod((excess > margin)[::-1]).sum()
    # With a probability of 0 or 1, not even the end of the range passes its test.
    first = max(int(n_left) - 1, 0)
    last = min(n_bins + 1 - int(n_right), n_bins)
    return first, last


def _warn_of_wide_intervals(name: str, results: list[NoisyQuantiles]) -> list[str]:
    remedies = sorted({result.advice for result in results if result.advice is not None})
    return [
        f"The quantiles of {name} are only roughly known, so see their intervals. {remedy}"
        for remedy in remedies
    ]


def estimate_quantiles(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    rows = []
    intervals: list[list[Any]] = []
    warnings = []
    for variable in query.values:
        name = format_variable(variable)
        results = yield from _interpolate_quantiles(
            frame, variable, query, allowance.split(len(query.values))
        )
        groups = product(*map(frame.list_levels, query.by))
        for group, result in zip(groups, results, strict=True):
            rows.append([name, *group, result.size, *result.values])
            intervals.append([name, *group, *result.bounds])
        warnings += _warn_of_wide_intervals(name, results)
    labels = label_quantiles(query.probabilities or QUARTILES)
    answer = build_answer(
        "Quantiles interpolated in a noisy histogram",
        ["variable", *list_group_names(query)],
        ["n", *labels],
        rows,
    )
    answer.notes += [TOO_NOISY] * any(math.isnan(row[-1]) for row in intervals)
    answer.warnings += warnings
    add_intervals(answer, labels, intervals)
    return answer


def describe_variables(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    groups = list(product(*map(frame.list_levels, query.by)))
    part = allowance.split(len(query.values))
    rows: list[list[Any]] = []
    intervals = []
    mean_errors = []
    warnings = []
    is_too_noisy = False
    for variable in query.values:
        name = format_variable(variable)
        if is_tabulated(frame, variable):
            cells, labels = frame.group([*query.by, variable])
            counts = _round_counts((yield from part.sum_cells(frame, cells, len(labels)))).reshape(
                len(groups), -1
            )
            percent = 100 * counts / np.maximum(counts.sum(axis=1, keepdims=True), 1)
            for (*group, level), n, share in zip(
                labels, counts.ravel(), percent.ravel(), strict=True
            ):
                rows.append([name, level, *group, n, share, *[None] * 5])
        else:
            moments = yield from _estimate_moments(frame, variable, query, part.split(2))
            quartiles = yield from _interpolate_quantiles(frame, variable, query, part.split(2))
            problem = _describe_cut_tail(frame, variable)
            for levels, (n, mean, sd, noise), result in zip(
                groups, moments, quartiles, strict=True
            ):
                is_too_noisy |= bool(np.isnan([mean, sd, *result.bounds]).any())
                if problem:
                    mean = sd = noise = math.nan
                margin = _compute_mean_margin(n, sd, noise)
                rows.append([name, "", *levels, n, None, mean, sd, *result.values])
                mean_errors.append([name, "", *levels, mean - margin, mean + margin, noise])
                intervals.append([name, "", *levels, *result.bounds])
            warnings += _warn_of_wide_intervals(name, quartiles)
            if problem:
                warnings.append(problem)
    keys = ["variable", "level", *list_group_names(query)]
    answer = build_answer(
        "Noisy moments, quartiles and frequencies",
        keys,
        DESCRIBE_COLUMNS,
        rows,
        noise_sd=part.deviation,
    )
    answer.notes.append("The noise_sd of the whole table applies to the frequencies.")
    answer.notes += [TOO_NOISY] * is_too_noisy
    answer.warnings += warnings
    add_intervals(answer, DESCRIBE_COLUMNS[-3:], intervals)
    add_mean_errors(answer, mean_errors)
    return answer


def correlate(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    frame, pairs, rows = frame.drop_missing(query.values), list(combinations(query.values, 2)), []
    part, norm = allowance.split(len(pairs)), math.sqrt(4.5)
    for pair in pairs:
        x, y = (_rescale(frame, variable) for variable in pair)
        values = np.column_stack([np.ones(len(x)), x, y, x**2 - 0.5, y**2 - 0.5, x * y]) / norm
        (total,) = yield from part.sum_cells(frame, np.zeros(len(x), np.int64), 1, values)
        _, mx, my, xx, yy, xy = total / max(total[0], 1.0)
        vx, vy, noise = xx + 0.5 - mx**2, yy + 0.5 - my**2, part.deviation / max(total[0], 1.0)
        scale = math.sqrt(vx * vy) if min(vx, vy) > MIN_SIGNAL * noise else math.nan
        r = np.clip((xy - mx * my) / scale, -1, 1)
        noise_sd = noise * math.hypot(1, mx, my) / scale
        rows.append([*map(format_variable, pair), r, noise_sd])
    answer = build_answer(
        "Pearson correlations from noisy moments", ["x", "y"], ["r", "noise_sd"], rows
    )
    if any(row[-1] is None for row in answer.table):
        answer.notes.append(NO_CORRELATION)
    return answer


def estimate_survival(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    frame = frame.drop_missing(query.variables)
    time = frame.evaluate(query.values[0])
    (event, event_name) = frame.evaluate_event(query.values[1])
    ends = make_bin_edges(0.0, get_bounds(frame, query.values[0])[1], query.bins or DEFAULT_BINS)[
        1:
    ]
    (cells, groups), bins = frame.group(query.by), len(ends) + 1
    cells = np.where(
        cells < 0, -1, (2 * cells + event.astype(np.int64)) * bins + np.searchsorted(ends, time)
    )
    tables = []
    for censored, events in (
        yield from allowance.sum_cells(frame, cells, len(groups) * 2 * bins)
    ).reshape(-1, 2, bins):
        at_risk = np.cumsum((censored + events)[::-1])[::-1]
        exposed = at_risk - censored / 2
        size = np.cumprod(exposed > MIN_SIGNAL * allowance.deviation * math.sqrt(2 * bins))[
            :-1
        ].sum()
        n_at_risk = _round_counts(at_risk[:size])
        n_events = np.rint(events[:size]).astype(np.int64)
        tables.append(LifeTable(ends[:size], n_at_risk, n_events, exposed[:size]))
    answer = tabulate_curves(
        "Life table from noisy counts", query, groups, tables, has_intervals=False
    )
    answer.statistics["noise_sd"] = allowance.deviation
    answer.name_event(event_name)
    answer.notes.append(
        "A curve ends where the number at risk is within the noise. Intervals and the log-rank test are withheld."
    )
    return answer
