"""Comparison tables for scenario results: means over seeds with 95 % confidence intervals, and
paired differences.

Differences are paired by seed because two methods on the same partition and network conditions
differ less than two seeds do. Intervals use Student's t distribution and require at least two
seeds.
"""

from __future__ import annotations

import csv
import io
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import NormalDist, fmean, median, stdev
from typing import Any, Final, NotRequired, TypedDict

from peer.text.formatting import plural

from .results import CellResult, Results
from .targets import NEVER, Arrival, find_arrival, find_target, meets_target

CONFIDENCE: Final = 0.95

T_QUANTILES: Final = (
    12.7062,
    4.3027,
    3.1824,
    2.7764,
    2.5706,
    2.4469,
    2.3646,
    2.3060,
    2.2622,
    2.2281,
)
"""The 97.5 % quantiles of Student's t for 1 to 10 degrees of freedom. Above 10, a series expansion
is accurate to 1e-4.
"""

BASELINES: Final = {
    "alone": "alone",
    "pooled": "pooled",
    "fedavg": "FedAvg",
    "scaffold": "FedAvg + control variates",
    "best": "best per site",
}
"""The display names of the baselines that every report compares with gossip."""

METRIC_LABELS: Final = {"accuracy": "accuracy %", "r2": "R²", "score": "your score"}

CONSTANT_NOTE: Final = (
    "Always giving the same answer meets the target too, so reaching it shows little."
)

OTHER_TARGET_NOTE: Final = (
    "The reference has another target, so the times and bytes to it cannot be compared. "
    "Name one with [scenario] target."
)


@dataclass(frozen=True, slots=True)
class Estimate:
    """A mean over `count` seeds and the half-width of its confidence interval, which is None for
    fewer than two seeds.
    """

    mean: float
    half: float | None
    count: int

    @property
    def is_significant(self) -> bool:
        """Return True if the confidence interval excludes zero."""
        return self.half is not None and abs(self.mean) > self.half

    def to_record(self) -> EstimateRecord:
        return EstimateRecord(mean=self.mean, half=self.half, seeds=self.count)

    def text(self, scale: float = 1.0, digits: int = 1, sign: str = "") -> str:
        mean = f"{scale * self.mean:{sign}z.{digits}f}"
        return mean if self.half is None else f"{mean} ± {scale * self.half:.{digits}f}"


@dataclass(frozen=True, slots=True)
class ComparedCell:
    """One row of the comparison table: the results of one experiment configuration in one run,
    averaged over seeds.
    """

    run: str
    cell: str
    axes: Mapping[str, Any]
    metric: str
    score: Estimate | None
    worst: Estimate | None
    """The score of the worst peer, which the mean over peers can hide."""
    exchanges: Estimate
    bytes_sent: Estimate
    baselines: Mapping[str, Estimate]
    differences: Mapping[str, Estimate]
    """The gossip score minus each baseline and minus the reference cell (key "reference"), paired
    by seed.
    """
    faults: int
    """The number of seeds for which an invariant or an expectation failed."""
    without_model: float = 0.0
    """The mean number of honest peers without a model, each of which scores 0."""
    notes: tuple[str, ...] = ()
    constant: Estimate | None = None
    """The score of always giving the same answer."""
    arrivals: tuple[Arrival, ...] = ()
    """Each seed's time and bytes to the target. There are none without a target."""
    target: Estimate | None = None
    label: str = ""
    score_name: str = ""
    """The first key of the user's `score`, if that returns a dictionary."""
    other_scores: Mapping[str, Estimate] = field(default_factory=dict)
    """The final mean over the honest peers for each of its other keys."""

    @property
    def median_arrival(self) -> Arrival | None:
        """The medians over all seeds, in which one that never arrived counts as the slowest."""
        return Arrival(*map(median, zip(*self.arrivals, strict=True))) if self.arrivals else None


class EstimateRecord(TypedDict):
    mean: float
    half: float | None
    seeds: int


class ComparisonRecord(TypedDict):
    """A `ComparedCell` as JSON values."""

    run: str
    cell: str
    axes: dict[str, Any]
    metric: str
    score: EstimateRecord | None
    worst: EstimateRecord | None
    constant: EstimateRecord | None
    exchanges: EstimateRecord
    bytes_sent: EstimateRecord
    baselines: dict[str, EstimateRecord]
    differences: dict[str, EstimateRecord]
    seeds_with_faults: int
    target: EstimateRecord | None
    seconds_to_target: float | None
    bytes_to_target: float | None
    seeds_never_at_target: int | None
    notes: NotRequired[list[str]]
    other_scores: NotRequired[dict[str, EstimateRecord]]


def t_quantile(degrees: int) -> float:
    """Return the 97.5 % quantile of Student's t distribution for at least one degree of freedom."""
    assert degrees >= 1
    if degrees <= len(T_QUANTILES):
        return T_QUANTILES[degrees - 1]
    z = NormalDist().inv_cdf((1 + CONFIDENCE) / 2)
    z2 = z * z
    terms: tuple[float, ...] = (
        z * (z2 + 1) / 4,
        z * ((5 * z2 + 16) * z2 + 3) / 96,
        z * (((3 * z2 + 19) * z2 + 17) * z2 - 15) / 384,
    )
    for power, term in enumerate(terms, start=1):
        z += term / float(degrees**power)
    return z


def estimate(values: Iterable[float]) -> Estimate | None:
    """Return the mean of `values` with its confidence interval, or None if `values` is empty."""
    samples = list(values)
    if not samples:
        return None
    if len(samples) > 1:
        half = t_quantile(len(samples) - 1) * stdev(samples) / math.sqrt(len(samples))
    else:
        half = None
    return Estimate(fmean(samples), half, len(samples))


def estimate_paired_difference(
    ours: Mapping[int, float], theirs: Mapping[int, float]
) -> Estimate | None:
    """Estimate the mean of `ours - theirs` over the seeds that both mappings contain."""
    return estimate(ours[seed] - theirs[seed] for seed in sorted(ours.keys() & theirs.keys()))


def compare(
    runs: Mapping[str, Results], against: tuple[str, str] | None = None
) -> list[ComparedCell]:
    """Build a comparison table with one row for each experiment configuration (cell) of each run.

    `against` names the (run, cell) that serves as the reference for all rows. By default, each cell
    is compared with the same cell of the first run.
    """
    grouped = {
        (run, cell): seed_results
        for run, results in runs.items()
        for cell, seed_results in group_by_cell(results.cells).items()
    }
    first = next(iter(runs), "")
    lines = []
    for (run, cell), seed_results in grouped.items():
        reference = against or (first, cell)
        others = grouped.get(reference, ()) if reference != (run, cell) else ()
        line = _summarize_cell(run, cell, seed_results, others)
        if _have_different_targets(seed_results, others):
            line = replace(line, notes=(*line.notes, OTHER_TARGET_NOTE))
        lines.append(line)
    return lines


def _have_different_targets(ours: Sequence[CellResult], theirs: Sequence[CellResult]) -> bool:
    targets = {result.seed: find_target(result) for result in theirs}
    pairs = [(find_target(result), targets.get(result.seed)) for result in ours]
    return any(None not in pair and pair[0] != pair[1] for pair in pairs)


def group_by_cell(results: Iterable[CellResult]) -> dict[str, list[CellResult]]:
    """Group per-seed results by the name of their experiment configuration, preserving their
    order.
    """
    grouped: dict[str, list[CellResult]] = {}
    for result in results:
        grouped.setdefault(result.cell, []).append(result)
    return grouped


def _summarize_cell(
    run: str, cell: str, seed_results: Sequence[CellResult], reference: Sequence[CellResult]
) -> ComparedCell:
    ours = _index_scores_by_seed(seed_results)
    baselines, differences = {}, {}
    for name in BASELINES:
        theirs = {
            result.seed: result.baselines[name]
            for result in seed_results
            if name in result.baselines
        }
        mean, difference = estimate(theirs.values()), estimate_paired_difference(ours, theirs)
        if mean is not None:
            baselines[name] = mean
        if difference is not None:
            differences[name] = difference
    if (
        difference := estimate_paired_difference(ours, _index_scores_by_seed(reference))
    ) is not None:
        differences["reference"] = difference
    exchanges = estimate(fmean(peer.exchanges for peer in result.peers) for result in seed_results)
    sent = estimate(fmean(peer.bytes_sent for peer in result.peers) for result in seed_results)
    assert exchanges is not None
    assert sent is not None
    worst = estimate(result.find_worst(result.scores) for result in seed_results if result.scores)
    faults = sum(bool(result.faults_found) for result in seed_results)
    notes = [note for result in seed_results for note in result.notes]
    if any(map(_is_target_trivial, seed_results)):
        notes.append(CONSTANT_NOTE)
    return ComparedCell(
        run,
        cell,
        seed_results[0].axes,
        seed_results[0].metric,
        estimate(ours.values()),
        worst,
        exchanges,
        sent,
        baselines,
        differences,
        faults,
        fmean(result.n_without_model for result in seed_results),
        tuple(dict.fromkeys(notes)),
        estimate(r.constant_score for r in seed_results if r.constant_score is not None),
        tuple(filter(None, map(find_arrival, seed_results))),
        estimate(target for target in map(find_target, seed_results) if target is not None),
        seed_results[0].label,
        next((name for result in seed_results for name in result.score_names), ""),
        _summarize_other_scores(seed_results),
    )


def _summarize_other_scores(seed_results: Sequence[CellResult]) -> dict[str, Estimate]:
    means: dict[str, list[float]] = {}
    for result in seed_results:
        for name in result.score_names[1:]:
            final = zip(result.peers, result.named_scores[name][-len(result.peers) :], strict=True)
            values = [value for peer, value in final if value is not None and peer.liar is None]
            if values:
                means.setdefault(name, []).append(fmean(values))
    return {name: mean for name, values in means.items() if (mean := estimate(values))}


def _is_target_trivial(result: CellResult) -> bool:
    target = find_target(result)
    if result.constant_score is None or target is None:
        return False
    return meets_target(result, result.constant_score, target)


def _index_scores_by_seed(seed_results: Iterable[CellResult]) -> dict[int, float]:
    return {result.seed: result.score for result in seed_results if result.score is not None}


# Formatting


def list_notes(lines: Sequence[ComparedCell]) -> list[str]:
    """Return each distinct note of a comparison, with its cells unless it applies to all."""
    labels_by_note: dict[str, list[str]] = {}
    for line in lines:
        for note in line.notes:
            labels_by_note.setdefault(note, []).append(line.label)
    notes = []
    for note, labels in labels_by_note.items():
        if len(labels) < len(lines):
            note = f"{', '.join(labels)}: {note}"
        notes.append(note)
    return notes


def describe_misses(runs: Sequence[CellResult]) -> Iterator[str]:
    """Yield a warning for each event that a run missed, and each cell with missed deadlines."""
    for event in dict.fromkeys(event for run in runs for event in run.missed_events):
        affected = [run for run in runs if event in run.missed_events]
        first = affected[0]
        yield (
            f"{event} never happened in {len(affected)} of {plural(len(runs), 'run')}. "
            f"In the cell {first.cell} with seed {first.seed}, {first.missed_events[event]}."
        )
    for cell, seed_results in group_by_cell(runs).items():
        if count := sum(run.missed_deadlines for run in seed_results):
            yield (
                f"Peers missed {plural(count, 'deadline')} in the cell {cell}, so not all rounds were "
                "synchronous. To wait longer for slow neighbours, raise [algorithm] deadline_s."
            )


def format_comparison(lines: Sequence[ComparedCell]) -> list[list[str]]:
    """Format the comparison as a header followed by rows of strings.

    Accuracies are in percent and their differences in percentage points. An asterisk marks a
    difference whose interval excludes zero.
    """
    names = [name for name in BASELINES if any(name in line.baselines for line in lines)]
    has_reference = any("reference" in line.differences for line in lines)
    runs = {line.run for line in lines}
    others = list(dict.fromkeys(name for line in lines for name in line.other_scores))
    head = [
        "cell",
        "seeds",
        "metric",
        "gossip",
        "worst peer",
        "constant",
        *others,
        *(f"− {BASELINES[name]}" for name in names),
        "exchanges",
        "kB per peer",
        "target",
        "s to target",
        "kB to target",
    ]
    if len(runs) > 1:
        head.insert(0, "run")
    if has_reference:
        head.append("− reference")
    lacks_models = any(line.without_model for line in lines)
    if lacks_models:
        head.append("peers without a model")
    rows = [head]
    for line in lines:
        scale, digits = (100.0, 1) if line.metric == "accuracy" else (1.0, 3)
        row = [line.run] if len(runs) > 1 else []
        row += [line.label, str(line.exchanges.count)]
        metric = line.score_name or METRIC_LABELS.get(line.metric, line.metric)
        row.append(metric if line.score else "–")
        scores = (line.score, line.worst, line.constant)
        row += [value.text(scale, digits) if value else "–" for value in scores]
        means = map(line.other_scores.get, others)
        row += [value.text(digits=3) if value else "–" for value in means]
        row += [_format_difference(line.differences.get(name), scale, digits) for name in names]
        row += [f"{line.exchanges.mean:.0f}", f"{line.bytes_sent.mean / 1000:.0f}"]
        row.append(f"{scale * line.target.mean:.{digits}f}" if line.target else "–")
        row += _format_arrival(line)
        if has_reference:
            row.append(_format_difference(line.differences.get("reference"), scale, digits))
        if lacks_models:
            row.append(f"{round(line.without_model, 2):g}")
        rows.append(row)
    return rows


def _format_arrival(line: ComparedCell) -> list[str]:
    """Format the median seconds and kilobytes to the target, with the seeds that never arrived."""
    arrival = line.median_arrival
    if arrival is None:
        return ["–", "–"]
    n_never = line.arrivals.count(NEVER)
    if arrival == NEVER:
        return [f"never in {n_never} of {len(line.arrivals)}", "never"]
    never = f" (never in {n_never})" if n_never else ""
    return [f"{round(arrival.seconds, 2):g}{never}", f"{arrival.bytes_sent / 1000:.0f}"]


def _list_arrival_values(line: ComparedCell) -> tuple[float | None, float | None, int | None]:
    """Return the median seconds and bytes to the target, unless they are infinite, and the number
    of seeds that never arrived.
    """
    arrival = line.median_arrival
    if arrival is None:
        return None, None, None
    seconds, bytes_sent = (None, None) if arrival == NEVER else arrival
    return seconds, bytes_sent, line.arrivals.count(NEVER)


def _format_difference(difference: Estimate | None, scale: float, digits: int) -> str:
    if difference is None:
        return "–"
    return difference.text(scale, digits, sign="+") + ("*" if difference.is_significant else "")


def to_records(lines: Sequence[ComparedCell]) -> list[ComparisonRecord]:
    """Convert the rows of an experiment comparison table to JSON-serializable dictionaries, with
    None for unavailable estimates.
    """
    records = []
    for line in lines:
        seconds, bytes_sent, n_never = _list_arrival_values(line)
        record = ComparisonRecord(
            run=line.run,
            cell=line.cell,
            axes=dict(line.axes),
            metric=line.metric,
            score=line.score.to_record() if line.score else None,
            worst=line.worst.to_record() if line.worst else None,
            constant=line.constant.to_record() if line.constant else None,
            exchanges=line.exchanges.to_record(),
            bytes_sent=line.bytes_sent.to_record(),
            baselines={name: value.to_record() for name, value in line.baselines.items()},
            differences={name: value.to_record() for name, value in line.differences.items()},
            seeds_with_faults=line.faults,
            target=line.target.to_record() if line.target else None,
            seconds_to_target=seconds,
            bytes_to_target=bytes_sent,
            seeds_never_at_target=n_never,
        )
        if line.notes:
            record["notes"] = list(line.notes)
        if line.other_scores:
            others = line.other_scores.items()
            record["other_scores"] = {name: value.to_record() for name, value in others}
        records.append(record)
    return records


def as_csv(lines: Sequence[ComparedCell]) -> str:
    """Format the comparison as CSV, with one row per experiment configuration and method. Scores
    are not converted to percentages.
    """
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    head = [
        "run",
        "cell",
        "axes",
        "method",
        "seeds",
        "mean",
        "half",
        "difference",
        "difference_half",
    ]
    writer.writerow([*head, "seconds_to_target", "bytes_to_target", "seeds_never_at_target"])
    for line in lines:
        for method, score in {"gossip": line.score, **line.baselines}.items():
            if score is not None:
                difference = line.differences.get(method)
                numbers = [
                    score.mean,
                    score.half,
                    difference.mean if difference else None,
                    difference.half if difference else None,
                    *(_list_arrival_values(line) if method == "gossip" else [None] * 3),
                ]
                fields = ["" if number is None else repr(number) for number in numbers]
                writer.writerow(
                    [
                        line.run,
                        line.cell,
                        line.label,
                        method,
                        score.count,
                        *fields,
                    ]
                )
    return text.getvalue()
