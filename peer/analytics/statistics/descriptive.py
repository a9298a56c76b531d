"""Federated descriptive statistics without added noise: counts, means, quantiles, histograms,
summary tables, and t and chi-square tests.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import compress, product
from typing import Any, Final

import numpy as np

from protocol.studies.queries import Query, Variable

from ...expressions.errors import StudyError
from ...expressions.local_table import (
    Floats,
    Frame,
    Ints,
    Mask,
    count_cells,
    label_intervals,
    split_cells,
)
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import COMPLEMENT, SMALL, Suppressor, sum_counts
from ..queries.query_results import (
    HIDDEN,
    MISSING_VALUES,
    OVERALL,
    Answer,
    Cell,
    Plot,
    Section,
    Series,
    build_answer,
    build_section,
)
from .order_statistics import (
    compute_moments,
    compute_quantiles,
    find_ranges,
    make_bin_edges,
    merge_bins,
)
from .tail_probabilities import compute_chi2_p, compute_t_interval, compute_t_p

QUARTILES: Final = (0.25, 0.5, 0.75)
DESCRIBE_COLUMNS: Final = ("n", "percent", "mean", "sd", "q1", "median", "q3")
DEFAULT_BINS: Final = 32


def list_group_names(query: Query) -> list[str]:
    return list(map(format_variable, query.by))


def label_quantiles(probabilities: Sequence[float]) -> list[str]:
    return [f"{100 * probability:g}%" for probability in probabilities]


def is_tabulated(frame: Frame, variable: Variable) -> bool:
    """Return True if the variable is categorical or binary, and is therefore summarized by
    frequencies instead of a mean.
    """
    return frame.is_categorical(variable) or frame.is_binary(variable)


def plot_counts(groups: Sequence[tuple[str, ...]], counts: Ints) -> Plot:
    series = []
    for group, n in zip(groups, counts, strict=True):
        if group and n > 0:
            series.append(Series(", ".join(group), [[n]]))
    return Plot("counts", "rows", series)


def release_group_sizes(
    frame: Frame, cells: Ints, size: int, suppressor: Suppressor
) -> Algorithm[Ints]:
    """Count the rows in each of a question's groups over all devices. A suppressed or withheld
    count is a negative marker.
    """
    is_withheld = frame.get_withheld(None, size)
    (counts,) = yield from suppressor.release_counts([count_cells(cells, size) * ~is_withheld])
    return np.where(is_withheld, COMPLEMENT, counts)


def count_rows(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Count the rows in each group over all devices, suppressing small counts. A cross-tabulation
    also gets a chi-square test.
    """
    cells, groups = frame.group(query.by)
    counts = yield from release_group_sizes(frame, cells, len(groups), suppressor)
    rows = [[*group, suppressor.format_count(n)] for group, n in zip(groups, counts, strict=True)]
    answer = build_answer("Exact counts", list_group_names(query), ["n"], rows)
    answer.plot = plot_counts(groups, counts)
    if query.kind == "crosstab":
        _add_chi_square(answer, counts.reshape(len(frame.list_levels(query.by[0])), -1))
    return answer


def _add_chi_square(answer: Answer, observed: Ints) -> None:
    if (observed < 0).any():
        answer.withhold(
            "The chi-square test is withheld because cells are suppressed. Use fewer or wider groups."
        )
    elif df := (observed.shape[0] - 1) * (observed.shape[1] - 1):
        expected = np.outer(observed.sum(axis=1), observed.sum(axis=0) / observed.sum())
        statistic = float((np.square(observed - expected) / expected).sum())
        answer.statistics = {"chi2": statistic, "df": df, "p": compute_chi2_p(statistic, df)}
        answer.method = "Pearson's chi-square test without continuity correction"


def _release_samples(
    frame: Frame, variables: Sequence[Variable], by: Sequence[Variable], suppressor: Suppressor
) -> Algorithm[tuple[Ints, list[Floats]]]:
    """Count each variable's values in each group over all devices, suppressing counts that are too
    small to disclose.

    Return the counts (negative if suppressed) and this device's values for each unsuppressed
    (variable, group) pair.
    """
    cells, groups = frame.group(by)
    samples = [
        sample
        for variable in variables
        for sample in split_cells(frame.evaluate(variable), cells, len(groups))
    ]
    sizes = np.array(list(map(len, samples)), np.int64).reshape(-1, len(groups))
    if variables:
        markers = (yield from suppressor.mark_suppressed(list(sizes))).reshape(sizes.shape)
    else:
        markers = sizes
    for variable, marker, size in zip(variables, markers, sizes, strict=True):
        marker[(marker == 0) & frame.get_withheld(variable, len(groups))] = COMPLEMENT
        if frame.is_binary(variable):  # Its mean would reveal the counts of both values.
            ones = count_cells(cells[frame.evaluate_event(variable)[0] == 1], len(groups))
            passes = yield from suppressor.test_threshold(
                np.array([ones, size - ones]) * (marker == 0)
            )
            marker[(marker == 0) & ~passes.all(axis=0)] = COMPLEMENT
    counts = markers + (yield from sum_counts(sizes * (markers == 0)))
    return counts.ravel(), list(compress(samples, counts.ravel() > 0))


def _summarize(
    frame: Frame,
    variables: Sequence[Variable],
    by: Sequence[Variable],
    probabilities: Sequence[float],
    suppressor: Suppressor,
) -> Algorithm[list[tuple[list[str], list[Any]]]]:
    """Summarize each variable in each group over all devices, and return a list of (row labels,
    [count, mean, sd, *quantiles]).
    """
    counts, samples = yield from _release_samples(frame, variables, by, suppressor)
    moments = yield from compute_moments(samples, counts[counts > 0])
    quantiles = yield from compute_quantiles(samples, moments, probabilities, suppressor)
    results = iter(np.column_stack([moments.mean, moments.sd, quantiles]).tolist())
    rows = []
    for labels, n in zip(
        product(map(format_variable, variables), *map(frame.list_levels, by)), counts, strict=True
    ):
        if n > 0:
            values = [HIDDEN if math.isnan(value) else value for value in next(results)]
        else:
            values = [None] * (2 + len(probabilities))
        rows.append((list(labels), [suppressor.format_count(n), *values]))
    return rows


def estimate_means(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    rows, series = [], []
    for labels, (n, mean, sd) in (
        yield from _summarize(frame, query.values, query.by, (), suppressor)
    ):
        interval = () if mean is None else compute_t_interval(mean, sd / math.sqrt(n), n - 1)
        rows.append([*labels, n, mean, sd, *(interval or (None, None))])
        series.append(Series(", ".join(labels[1:]), [[mean, *interval]] if interval else []))
    columns = ["n", "mean", "sd", "ci_low", "ci_high"]
    return tabulate_means("Means with 95% confidence intervals", query, columns, rows, series)


def tabulate_means(
    method: str, query: Query, columns: list[str], rows: list[list[Any]], series: list[Series]
) -> Answer:
    """Build a table of means, with a plot if it compares groups in one variable."""
    answer = build_answer(method, ["variable", *list_group_names(query)], columns, rows)
    if query.by and len(query.values) == 1:
        axis = f"mean {format_variable(query.values[0])} with 95% confidence interval"
        answer.plot = Plot("intervals", axis, series)
    return answer


def compare_means(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Compare the means of two groups over all devices with Welch's t-test."""
    answer = yield from estimate_means(frame, query, suppressor)
    if answer.suppressed:
        problem = f"A t-test needs at least {suppressor.min_cell} rows in each group, and no group may be hidden."
        raise StudyError(" ".join([problem, *frame.withholding_reasons]))
    n, mean, sd = np.array([row[2:5] for row in answer.table], float).T
    variances = sd**2 / n
    if not variances.any():
        raise StudyError("A t-test is undefined because the variable is constant in both groups.")
    difference, se = float(mean[0] - mean[1]), math.sqrt(variances.sum())
    t, df = difference / se, float(se**4 / (variances**2 / (n - 1)).sum())
    low, high = compute_t_interval(difference, se, df)
    answer.statistics = {
        "difference": difference,
        "ci_low": low,
        "ci_high": high,
        "t": t,
        "df": df,
        "p": compute_t_p(t, df),
    }
    answer.method = "Welch's two-sided t-test of the first group minus the second"
    answer.notes.append(f"The difference is {answer.table[0][1]} minus {answer.table[1][1]}.")
    return answer


def estimate_quantiles(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    probabilities = query.probabilities or QUARTILES
    summary = yield from _summarize(frame, query.values, query.by, probabilities, suppressor)
    rows = [[*labels, values[0], *values[3:]] for labels, values in summary]
    method = (
        f"Linearly interpolated quantiles with at least {suppressor.min_cell} rows on either side"
    )
    return build_answer(
        method, ["variable", *list_group_names(query)], ["n", *label_quantiles(probabilities)], rows
    )


def describe_variables(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Build a table of descriptive statistics over all devices, with one row per variable, category
    and group.
    """
    cells, groups = frame.group(query.by)
    sizes = yield from release_group_sizes(frame, cells, len(groups), suppressor)
    frame = frame.select(np.append(sizes, 0)[cells] > 0)
    tabulated = [variable for variable in query.values if is_tabulated(frame, variable)]
    rows: list[list[Any]] = [
        ["rows", "", *group, suppressor.format_count(n), *[None] * 6]
        for group, n in zip(groups, sizes, strict=True)
    ]
    summary = yield from _summarize(
        frame, [v for v in query.values if v not in tabulated], query.by, QUARTILES, suppressor
    )
    body: list[list[Any]] = [
        [name, "", *group, n, None, *values] for (name, *group), (n, *values) in summary
    ]
    body += yield from _tabulate_levels(frame, tabulated, query.by, suppressor)
    order, shown = list(map(format_variable, query.values)), set(compress(groups, sizes > 0))
    rows += sorted(
        (row for row in body if tuple(row[2 : 2 + len(query.by)]) in shown),
        key=lambda row: order.index(row[0]),
    )
    method = "Moments, quartiles, and frequencies as percentages of the non-missing values"
    answer = build_answer(
        method, ["variable", "level", *list_group_names(query)], DESCRIBE_COLUMNS, rows
    )
    if shown:
        body = answer.table[len(groups) :]
        answer.suppressed -= yield from _show_empty_groups(frame, query, body, suppressor)
        answer.sections.append(
            (yield from _count_missing(frame, query, body, sizes > 0, suppressor))
        )
        if query.by:
            n_shown = sizes[sizes > 0].sum()
            overall = yield from _describe_overall(frame, query, body, int(n_shown), suppressor)
            answer.sections.append(overall)
    return answer


def _show_empty_groups(
    frame: Frame, query: Query, body: Sequence[list[Cell]], suppressor: Suppressor
) -> Algorithm[int]:
    """Set the counts in `body` to 0 where a shown group has no value of a variable at all, and
    return the number of changed rows.

    Such a group has nobody to protect, and need not hide the overall column.
    """
    cells, groups = frame.group(query.by)
    local = []
    for variable in query.values:
        counts = count_cells(cells[~frame.is_missing(variable)], len(groups))
        local.append((counts > 0) | frame.get_withheld(variable, len(groups)))
    has_values = yield from suppressor.test_any(local)
    pairs = product(map(format_variable, query.values), groups)
    empty = set(compress(pairs, ~has_values.ravel()))
    count_index = 2 + len(query.by)
    changed = [row for row in body if (row[0], tuple(row[2:count_index])) in empty]
    for row in changed:
        row[count_index] = 0
    return len(changed)


def _count_missing(
    frame: Frame,
    query: Query,
    body: Sequence[Sequence[Cell]],
    is_shown: Mask,
    suppressor: Suppressor,
) -> Algorithm[Section]:
    """Count each variable's missing values in the shown groups of a Table 1, whose rows about
    variables are `body`, and in all of them.
    """
    cells, groups = frame.group(query.by)
    shown = list(compress(groups, is_shown))
    count_index = 2 + len(query.by)
    with_values = {
        (row[0], *row[2:count_index]) for row in body if isinstance(row[count_index], int)
    }
    local = []
    is_released = []
    for variable in query.values:
        counts = count_cells(cells[frame.is_missing(variable)], len(groups))[is_shown]
        local.append([*counts, counts.sum()])
        # Where no value is shown, the number of missing ones would reveal how few there are.
        flags = [(format_variable(variable), *group) in with_values for group in shown]
        is_released.append([*flags, all(flags)])
    tested = np.array(local) * is_released
    is_large = (yield from suppressor.test_threshold(tested.ravel(), allow_zero=True)).reshape(
        tested.shape
    )
    markers = np.where(is_released, np.where(is_large, 0, SMALL), COMPLEMENT)
    # A large total would reveal the small count of a group.
    markers[is_large[:, -1] & ~is_large.all(axis=1), -1] = COMPLEMENT
    totals = markers + (yield from sum_counts(tested * (markers == 0)))
    labels = [", ".join(group) for group in shown] + [OVERALL] * bool(query.by)
    rows = []
    for variable, own in zip(query.values, totals, strict=True):
        rows += [
            [format_variable(variable), label, suppressor.format_count(count)]
            for label, count in zip(labels, own, strict=False)
        ]
    return build_section(MISSING_VALUES, ["variable", "group"], ["n"], rows)


def _describe_overall(
    frame: Frame, query: Query, body: Sequence[Sequence[Any]], size: int, suppressor: Suppressor
) -> Algorithm[Section]:
    """Describe the `size` rows of the shown groups together. A total is hidden if one of its parts
    is, which subtraction would reveal.
    """
    count_index = 2 + len(query.by)
    parts: dict[tuple[str, str], list[Sequence[Any]]] = {}
    for row in body:
        parts.setdefault((row[0], row[1]), []).append(row[count_index : count_index + 2])
    complete = {
        key for key, cells in parts.items() if all(isinstance(count, int) for count, _ in cells)
    }
    numeric = [variable for variable in query.values if (format_variable(variable), "") in complete]
    summary = yield from _summarize(replace(frame, withheld={}), numeric, (), QUARTILES, suppressor)
    summaries = {labels[0]: values for labels, values in summary}
    rows: list[list[Any]] = [["rows", "", size, *[None] * 6]]
    for (name, level), cells in parts.items():
        if (name, level) not in complete:
            rows.append([name, level, HIDDEN, *[None] * 6])
        elif not any(count for count, _ in cells):
            rows.append([name, level, 0, *[None] * 6])
        elif not level:
            n, *values = summaries[name]
            rows.append([name, level, n, None, *values])
        else:
            n = sum(count for count, _ in cells)
            denominator = sum(round(100 * count / percent) for count, percent in cells if count)
            rows.append([name, level, n, 100 * n / denominator, *[None] * 5])
    return build_section(OVERALL, ["variable", "level"], DESCRIBE_COLUMNS, rows)


def _tabulate_levels(
    frame: Frame, variables: Sequence[Variable], by: Sequence[Variable], suppressor: Suppressor
) -> Algorithm[list[list[Any]]]:
    groups = list(product(*map(frame.list_levels, by)))
    blocks: list[Ints] = []
    for variable in variables:
        cells, labels = frame.group([*by, variable])
        blocks += list(count_cells(cells, len(labels)).reshape(len(groups), -1))
    withheld = [
        flag for variable in variables for flag in frame.get_withheld(variable, len(groups))
    ]
    released = yield from suppressor.release_counts(
        [block * (not flag) for block, flag in zip(blocks, withheld, strict=True)]
    )
    for counts in compress(released, withheld):
        counts[:] = COMPLEMENT
    totals = yield from sum_counts(
        [block.sum() * (counts > 0).any() for block, counts in zip(blocks, released, strict=True)]
    )
    return [
        [
            format_variable(variable),
            level,
            *group,
            suppressor.format_count(n),
            100 * n / total if n > 0 else None,
            *[None] * 5,
        ]
        for (variable, group), counts, total in zip(
            product(variables, groups), released, totals, strict=True
        )
        for level, n in zip(frame.list_levels(variable), counts, strict=True)
    ]


def build_histogram(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    sizes, samples = yield from _release_samples(frame, query.values, query.by, suppressor)
    if (n := sizes[sizes > 0].sum(keepdims=True)) < 2 * suppressor.min_cell:
        raise StudyError(
            f"A histogram needs at least {2 * suppressor.min_cell} values in groups that are not suppressed."
        )
    pooled = [np.sort(np.concatenate(samples))]
    low, high = yield from find_ranges(pooled, (yield from compute_moments(pooled, n)), suppressor)
    grid = make_bin_edges(low[0], high[0], query.bins or DEFAULT_BINS)
    fine = np.array(
        [
            count_cells(np.searchsorted(grid[1:-1], values, "right"), len(grid) - 1)
            for values in samples
        ]
    )
    inner = yield from merge_bins(fine, suppressor)
    merged = [np.add.reduceat(own, [0, *cuts]) for own, cuts in zip(fine, inner, strict=True)]
    totals = yield from sum_counts(np.concatenate(merged))
    groups = list(product(*map(frame.list_levels, query.by)))
    counts = np.split(totals, np.cumsum([len(cuts) + 1 for cuts in inner])[:-1])
    method = f"Histogram with bins merged to at least {suppressor.min_cell} rows"
    answer = tabulate_histograms(
        method,
        query,
        list(compress(groups, sizes > 0)),
        [grid[[0, *cuts, -1]] for cuts in inner],
        counts,
    )
    answer.table += [
        [*group, "all", None, None, suppressor.format_count(n)]
        for group, n in zip(groups, sizes, strict=True)
        if n < 0
    ]
    answer.suppressed = int((sizes < 0).sum())
    return answer


def tabulate_histograms(
    method: str,
    query: Query,
    groups: Sequence[tuple[str, ...]],
    edges: Sequence[Floats],
    counts: Sequence[Ints],
) -> Answer:
    """Build the table and density plot of one histogram per group. The outer bins also hold the
    values beyond the edges.
    """
    rows, series = [], []
    for group, bounds, heights in zip(groups, edges, counts, strict=True):
        cuts = bounds[1:-1].tolist()
        intervals = zip(label_intervals(cuts), [None, *cuts], [*cuts, None], heights, strict=True)
        rows += [[*group, *row] for row in intervals]
        density = heights / np.diff(bounds) / max(heights.sum(), 1)
        series.append(
            Series(", ".join(group), np.column_stack([bounds[:-1], bounds[1:], density]).tolist())
        )
    answer = build_answer(method, [*list_group_names(query), "bin"], ["low", "high", "n"], rows)
    answer.plot = Plot("bars", format_variable(query.values[0]), series)
    return answer
