"""The table and forest plot of a leave-one-site-out validation, with each measure pooled by
random-effects meta-analysis.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from protocol.cards.site_validation import MIN_CLASS_ROWS, SITE_SCORES, count_required_sites
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..learning.site_scores import SiteScores, Status, decode_scores
from ..learning.validation import Z_95, Estimate, Validation
from .queries.query_results import Plot, Series
from .statistics.meta_analysis import pool_estimates

POOLED: Final = "Pooled (random effects)"

MIN_RELIABLE_EVENTS: Final = 100
"""The usual minimum number of events for validating a risk model. With fewer, the intervals are
wide.
"""


class Measure(NamedTuple):
    """How a measure is shown. A proportion's intervals are computed, and its values pooled, on the
    logit scale.
    """

    label: str
    reference: float | None
    is_proportion: bool


MEASURES: Final = {
    "auc": Measure("AUC", 0.5, True),
    "brier": Measure("Brier score", None, True),
    "calibration_slope": Measure("Calibration slope", 1.0, False),
    "calibration_intercept": Measure("Calibration intercept", 0.0, False),
}


class Interval(msgspec.Struct, frozen=True):
    """An estimate with its 95 % confidence interval. A number is null if the rows do not determine
    it.
    """

    value: float | None = None
    low: float | None = None
    high: float | None = None


class SiteRow(msgspec.Struct, frozen=True):
    """The performance at one site of the model that was trained on the others, or the pooled
    performance.
    """

    name: str
    rows: int
    events: int
    auc: Interval
    brier: Interval
    calibration_slope: Interval
    calibration_intercept: Interval


class ValidationReport(msgspec.Struct, frozen=True):
    """The result of leave-one-site-out validation.

    `event` names the outcome whose risk is predicted. `pooled` is null with fewer than two sites.
    `i2` holds, for each pooled measure, the percentage of its variance that is due to differences
    between the sites, and `weights` each site's percentage of it.
    """

    event: str
    sites: list[SiteRow]
    pooled: SiteRow | None
    i2: dict[str, float]
    notes: list[str]
    weights: dict[str, dict[str, float]] = {}

    def list_rows(self) -> list[SiteRow]:
        """Return the rows of the sites, followed by the pooled row if there is one."""
        if self.pooled is None:
            return list(self.sites)
        return [*self.sites, self.pooled]


# Pooling


def build_report(
    event: str, sites: Sequence[tuple[str, Validation]], notes: Sequence[str] = ()
) -> ValidationReport:
    """Compute the intervals of each named site's measures, and pool them."""
    rows = []
    for name, validation in sites:
        intervals = [
            _build_interval(getattr(validation, key), measure) for key, measure in MEASURES.items()
        ]
        rows.append(SiteRow(name, validation.rows, validation.events, *intervals))
    notes = list(notes)
    if len(sites) < 2:
        return ValidationReport(event, rows, None, {}, notes)

    pooled_intervals = []
    i2 = {}
    weights = {}
    for key, measure in MEASURES.items():
        estimates = []
        names = []
        for name, validation in sites:
            estimate = _transform(getattr(validation, key), measure)
            if estimate is None:
                notes.append(
                    f"{measure.label} has no standard error at {name}, so that site is left out of its pooled value."
                )
            else:
                estimates.append(estimate)
                names.append(name)
        if len(estimates) < 2:
            pooled_intervals.append(Interval())
            continue
        result = pool_estimates(
            [each.value for each in estimates], [each.se**2 for each in estimates]
        )
        pooled_intervals.append(_back_transform(Estimate(*result.random), measure))
        i2[key] = result.i2
        weights[key] = dict(zip(names, result.weights, strict=True))
    pooled = SiteRow(
        POOLED, sum(row.rows for row in rows), sum(row.events for row in rows), *pooled_intervals
    )
    if pooled.events < MIN_RELIABLE_EVENTS:
        notes.append(
            f"There are fewer than {MIN_RELIABLE_EVENTS} events in all, so the estimates are imprecise."
        )
    return ValidationReport(event, rows, pooled, i2, notes, weights)


def _build_interval(estimate: Estimate, measure: Measure) -> Interval:
    if not math.isfinite(estimate.value):
        return Interval()
    transformed = _transform(estimate, measure)
    if transformed is None:
        return Interval(estimate.value)
    return msgspec.structs.replace(_back_transform(transformed, measure), value=estimate.value)


def _transform(estimate: Estimate, measure: Measure) -> Estimate | None:
    """Return an estimate on the scale on which it is about normal, or None if it has no usable
    standard error.
    """
    value, se = estimate
    if not (math.isfinite(value) and 1e-12 < se < math.inf):
        return None
    if not measure.is_proportion:
        return estimate
    if not 1e-12 < value < 1.0:
        return None
    return Estimate(math.log(value / (1.0 - value)), se / (value * (1.0 - value)))


def _back_transform(estimate: Estimate, measure: Measure) -> Interval:
    margin = Z_95 * estimate.se
    numbers = [estimate.value, estimate.value - margin, estimate.value + margin]
    if measure.is_proportion:
        numbers = [0.5 + 0.5 * math.tanh(logit / 2.0) for logit in numbers]
    return Interval(*numbers)


# The scores in a task's statistics


def read_report(
    task: Task, statistics: Arrays, names: Mapping[bytes, str]
) -> ValidationReport | None:
    """Build the report from a task's aggregated statistics, or return None if they hold no scores.
    `names` maps peer ids to names.
    """
    results = decode_scores(statistics[SITE_SCORES]) if SITE_SCORES in statistics else []
    if not results:
        return None
    named = sorted(
        ((_find_name(result.peer, names), result) for result in results), key=lambda pair: pair[0]
    )
    sites = [(name, result.validation) for name, result in named if result.validation is not None]
    notes = [
        _explain_omission(task, name, result) for name, result in named if result.validation is None
    ]

    # As in `metrics.find_positive_class`, the first class is the event only if it is rare.
    positive = 1
    if sum(each.events for _, each in sites) > 0.75 * sum(each.rows for _, each in sites):
        positive = 0
        sites = [(name, _swap_classes(validation)) for name, validation in sites]
    event = f"{task.target.name} = {task.target.classes[positive]}"
    return build_report(event, sites, list(dict.fromkeys(notes)))


def _find_name(prefix: bytes, names: Mapping[bytes, str]) -> str:
    for peer, name in names.items():
        if peer.startswith(prefix):
            return name
    return prefix.hex()[:8]


def _explain_omission(task: Task, name: str, result: SiteScores) -> str:
    if result.status == Status.TOO_FEW_ROWS:
        return f"{name} is left out, because it has fewer than {MIN_CLASS_ROWS} rows of one class."
    if result.status == Status.TOO_FEW_SITES:
        return f"Validating this model needs at least {count_required_sites(task)} sites."
    return f"{name} is left out, because no model of both classes can be trained without it."


def _swap_classes(validation: Validation) -> Validation:
    """Return the validation for the opposite event. The AUC, the Brier score and the slope are the
    same for both.
    """
    intercept = validation.calibration_intercept
    return validation._replace(
        events=validation.rows - validation.events,
        calibration_intercept=Estimate(-intercept.value, intercept.se),
    )


# Presentation


def list_records(report: ValidationReport) -> list[tuple[str, dict[str, float | None]]]:
    """Return the name of each row with its numbers, under keys such as "auc", "auc_low" and
    "auc_high".
    """
    records = []
    for row in report.list_rows():
        record: dict[str, float | None] = {"rows": row.rows, "events": row.events}
        for key in MEASURES:
            interval = getattr(row, key)
            record[key] = interval.value
            record[f"{key}_low"] = interval.low
            record[f"{key}_high"] = interval.high
        records.append((row.name, record))
    return records


def format_table(report: ValidationReport, *, is_for_journal: bool = False) -> list[list[str]]:
    """Return the report as rows of text, of which the first is the header. A journal's intervals
    look like those of its other tables.
    """
    labels = [measure.label for measure in MEASURES.values()]
    table = [["Site", "n" if is_for_journal else "Rows", "Events", *labels]]
    template = "{} ({} to {})" if is_for_journal else "{} [{}, {}]"
    for row in report.list_rows():
        intervals = [
            _format_interval(getattr(row, key), measure, template)
            for key, measure in MEASURES.items()
        ]
        name = "Pooled" if row is report.pooled else row.name
        table.append([name, f"{row.rows:,}", f"{row.events:,}", *intervals])
    if report.i2:
        shares = [f"{report.i2[key]:.0f} %" if key in report.i2 else "–" for key in MEASURES]
        table.append(["I²", "", "", *shares])
    return table


def _format_interval(interval: Interval, measure: Measure, template: str) -> str:
    if interval.value is None:
        return "–"
    digits = 3 if measure.is_proportion else 2
    text = f"{interval.value:z.{digits}f}"
    if interval.low is None or interval.high is None:
        return text
    return template.format(text, f"{interval.low:z.{digits}f}", f"{interval.high:z.{digits}f}")


def list_footnotes(report: ValidationReport, *, is_for_journal: bool = False) -> list[str]:
    """Return the sentences that explain the table, followed by the report's own notes."""
    if not report.sites:
        return report.notes
    delimiters = "Parentheses" if is_for_journal else "Brackets"
    sentences = [
        "Each site scored a model that was trained on the other sites.",
        "The table counts the scored rows. It omits any that a site holds out for testing or has not yet contributed.",
        f"The event is {report.event}.",
        f"{delimiters} hold 95 % confidence intervals. Perfect calibration has slope 1 and intercept 0.",
    ]
    if report.pooled is not None:
        sentences.append(
            "Pooling is by random-effects meta-analysis (REML). I² is the share of variance that is between sites."
        )
    return sentences + report.notes


def build_forest_plot(
    report: ValidationReport, keys: Sequence[str] = tuple(MEASURES)
) -> Plot | None:
    """Return a forest plot with one panel for each measure in `keys`, or None if no site determines
    any of them.
    """
    panels = []
    for key in keys:
        series = []
        for row in report.list_rows():
            value, low, high = msgspec.structs.astuple(getattr(row, key))
            if value is not None:
                point = [value, value, value] if low is None else [value, low, high]
                weight = report.weights.get(key, {}).get(row.name)
                series.append(
                    Series(row.name, [point], is_summary=row is report.pooled, weight=weight)
                )
        if series:
            measure = MEASURES[key]
            label = f"{measure.label} with 95% confidence interval"
            panels.append(Plot("intervals", label, series, reference=measure.reference))
    if not panels:
        return None
    return msgspec.structs.replace(panels[0], panels=panels[1:])
