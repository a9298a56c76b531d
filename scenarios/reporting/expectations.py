"""Evaluation of a scenario's expectations (`[[finding]]` entries) against the results of each
matching cell and seed.

`measure` selects the quantity: the mean, worst or median test score of the honest peers;
`agreeing`, the fraction of them at most half a percentage point below the pooled baseline;
`exchanges` or `kilobytes` per peer; the `spread` of their models; the share of all `devices` or
`rows` in their models; or a baseline score. `minus` names a second measure to
subtract.

Measures are taken at the end of the run, at time `at_s`, or when each peer has completed
`after_exchanges` exchanges. `peers` restricts them to the late peers, the slow peers, the others,
or those `present` (online) at that time. An expectation whose moment never came does not hold.

A peer without a model scores 0. An offline peer is scored with its persisted model.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Sequence
from statistics import fmean, median
from typing import Final

import msgspec

from ..peer_names import find_peers
from ..scenario import Cell, assign_peer_roles
from ..settings import Expectation
from ..sim.peer_measurements import GroupSpread, PeerMeasurements
from .results import (
    HOLDS,
    NOT_OBSERVED,
    OFFLINE_FAULTS,
    CellResult,
    Sample,
    is_online,
)
from .targets import NEVER, find_arrival, find_target, meets_target

AGREEMENT_TOLERANCE: Final = 0.005
"""A peer counts as agreeing if its score is at most this far below the pooled baseline."""

PEER_SCORES: Final = frozenset({"mean", "worst", "median"})

DEFERRED: Final = f"{NOT_OBSERVED}it applies to the mean over all seeds."

AWAITS_SWEEP: Final = f"{NOT_OBSERVED}its target depends on the other cells of the sweep."


class NotMeasurable(Exception):
    """Raised when the peers that an expectation names do not have its measure."""


def add_verdicts(
    cell: Cell, result: CellResult, measurements: PeerMeasurements | None
) -> CellResult:
    """Return the result with the verdicts on the cell's expectations. In a sweep, those on a
    derived target are left to `add_target_verdicts`.
    """
    findings = check(cell, result, measurements)
    if cell.axes and cell.target is None:
        findings |= dict.fromkeys(_describe_target_expectations(cell), AWAITS_SWEEP)
    seed_values = {
        description: _measure(expectation, cell, result, measurements or PeerMeasurements())
        for description, expectation in _describe_expectations(cell).items()
        if findings[description] == DEFERRED
    }
    return msgspec.structs.replace(result, findings=findings, seed_values=seed_values)


def add_target_verdicts(cell: Cell, result: CellResult) -> CellResult:
    """Return the result with the verdicts on the time and bytes to the sweep's target."""
    findings = dict(result.findings)
    seed_values = dict(result.seed_values)
    for description, expectation in _describe_target_expectations(cell).items():
        findings[description] = _check_expectation(expectation, cell, result, PeerMeasurements())
        if findings[description] == DEFERRED:
            seed_values[description] = _measure(expectation, cell, result, PeerMeasurements())
    return msgspec.structs.replace(result, findings=findings, seed_values=seed_values)


def check(
    cell: Cell, result: CellResult, measurements: PeerMeasurements | None = None
) -> dict[str, str]:
    """Check an experiment's results against the assertions in its scenario file, such as a minimum
    mean accuracy.

    Return a mapping from each applicable assertion's description to "holds" or a failure message.
    """
    return {
        description: _check_expectation(each, cell, result, measurements or PeerMeasurements())
        for description, each in _describe_expectations(cell).items()
    }


def _check_expectation(
    expectation: Expectation, cell: Cell, result: CellResult, measurements: PeerMeasurements
) -> str:
    try:
        value = _measure(expectation, cell, result, measurements)
    except NotMeasurable as error:
        return str(error)
    return DEFERRED if expectation.over == "seeds" else _judge(expectation, value)


def judge_over_seeds(cell: Cell, seed_results: Sequence[CellResult]) -> list[CellResult]:
    """Return a cell's results with the verdicts on the means over its seeds. If a seed has no
    value, its own failure stands.
    """
    verdicts = {}
    for description, expectation in _describe_expectations(cell).items():
        if all(description in result.seed_values for result in seed_results):
            mean = fmean(result.seed_values[description] for result in seed_results)
            verdicts[description] = _judge(expectation, mean)
    return [
        msgspec.structs.replace(result, findings=result.findings | verdicts)
        for result in seed_results
    ]


def _describe_expectations(cell: Cell) -> dict[str, Expectation]:
    """Return a cell's expectations by their descriptions. A repeated description gets a number, so
    that no verdict replaces another.
    """
    described: dict[str, Expectation] = {}
    for expectation in filter(cell.is_subject_to, cell.findings):
        description = expectation.says
        number = 1
        while description in described:
            number += 1
            description = f"{expectation.says} ({number})"
        described[description] = expectation
    return described


def _describe_target_expectations(cell: Cell) -> dict[str, Expectation]:
    described = _describe_expectations(cell)
    return {description: each for description, each in described.items() if each.needs_target}


def _measure(
    expectation: Expectation, cell: Cell, result: CellResult, measurements: PeerMeasurements
) -> float:
    """Return the quantity that an expectation bounds. Raise `NotMeasurable` if there is none."""
    samples = select_samples(expectation, cell, result)
    reason = _explain_missed_moment(expectation, samples, result)
    if reason:
        raise NotMeasurable(reason)
    if absent := [name for name in expectation.baselines if name not in result.baselines]:
        raise NotMeasurable(f"This cell has no {absent[0]} baseline.")
    if expectation.needs_target and find_target(result) is None:
        raise NotMeasurable("This cell has no target, because it has no pooled baseline.")
    if expectation.measure in ("devices", "rows") and not result.coverage:
        raise NotMeasurable(
            f"{NOT_OBSERVED}only the simulator measures the share of {expectation.measure} in the model."
        )
    if expectation.among == "woken":
        result, measurements = _omit_sleepers(cell, result, measurements)

    def compute(measure: str) -> float:
        if measure == "constant":
            if result.constant_score is None:
                raise NotMeasurable("This cell has no score of a constant answer.")
            return result.constant_score
        return _measure_named_peers(measure, samples, expectation, result, measurements)

    value = compute(expectation.measure)
    if expectation.minus is not None:
        value -= compute(expectation.minus)
    if expectation.over == "seeds" and not math.isfinite(value):
        raise NotMeasurable(f"{expectation.quantity} is {value} with this seed, so it has no mean.")
    return value


def _judge(expectation: Expectation, value: float) -> str:
    name = expectation.quantity
    if expectation.over == "seeds":
        name = f"Over the seeds, {name}"
    if expectation.at_least is not None and not value >= expectation.at_least:
        return f"{name} is {value:.4g}; at least {expectation.at_least:g} was expected."
    if expectation.at_most is not None and not value <= expectation.at_most:
        return f"{name} is {value:.4g}; at most {expectation.at_most:g} was expected."
    return HOLDS


def _measure_named_peers(
    measure: str,
    samples: list[Sample],
    expectation: Expectation,
    result: CellResult,
    measurements: PeerMeasurements,
) -> float:
    """Compute a measure over the peers of `samples`. Raise `NotMeasurable` if they lack it."""
    last_s = max(sample[0] for sample in samples)
    peers = [sample[1] for sample in samples]
    if measure == "spread":
        spread = measurements.spreads.get((last_s, str(expectation.peers)), GroupSpread(None))
        return _require_comparison(spread, last_s, result)
    if measure in ("devices", "rows"):
        coverage = measurements.coverage[last_s]
        shares = [getattr(coverage[peer], measure) for peer in peers if peer in coverage]
        return round(_average(shares, "data"), 6)
    if measure == "alone" and expectation.peers != "all":
        scores = [result.peers[peer].alone for peer in peers]
        return _average([score for score in scores if score is not None], "a local model")
    if measure in PEER_SCORES and all(sample[4] is None for sample in result.samples):
        raise NotMeasurable("No peer ever had a score.")
    n_scored = sum(sample[4] is not None for sample in samples)
    if {expectation.measure, expectation.minus} <= PEER_SCORES and n_scored < 2:
        raise NotMeasurable(f"Fewer than two peers had a score to compare at {last_s:.6g} s.")
    return compute_measure(measure, samples, expectation, result)


def _require_comparison(spread: GroupSpread, at_s: float, result: CellResult) -> float:
    """Return a spread if it covers its whole group, and at least two peers."""
    if spread.without_model:
        name = result.peers[spread.without_model[0]].name
        raise NotMeasurable(f"{name} had no model to compare at {at_s:.6g} s.")
    if spread.value is None:
        raise NotMeasurable(f"Fewer than two peers had a model to compare at {at_s:.6g} s.")
    return spread.value


def _average(values: list[float], requirement: str) -> float:
    if not values:
        raise NotMeasurable(f"The expectation applies to no peer with {requirement}.")
    return fmean(values)


def _explain_missed_moment(
    expectation: Expectation, samples: list[Sample], result: CellResult
) -> str | None:
    """Return the reason why the selected `samples` are not from the moment that an expectation
    names, or None if they are.
    """
    end_s = max((sample[0] for sample in result.samples), default=0.0)
    if expectation.at_s is not None and expectation.at_s > end_s:
        return f"at_s = {expectation.at_s:g} never came: the run ended at {end_s:.6g} s."
    if not samples:
        return "The expectation applies to no peer, or its moment is before the first sample."
    at, peer, exchanges, _, _ = min(samples, key=lambda sample: sample[2])
    if expectation.after_exchanges is not None and exchanges < expectation.after_exchanges:
        return (
            f"after_exchanges = {expectation.after_exchanges} never came: "
            f"{result.peers[peer].name} had completed {exchanges} at {at:.6g} s."
        )
    if expectation.peers == "late" and max(result.join_times.values(), default=0.0) >= end_s:
        return f"A late peer never joined: the run ended at {end_s:.6g} s."
    moment_s = _find_moment(expectation, samples)
    if expectation.measure == "spread" and all(when > moment_s for when, _ in result.spread):
        return f"No spread was measured by {moment_s:.6g} s."
    return None


def _find_moment(expectation: Expectation, samples: list[Sample]) -> float:
    """Return the time at which to take a measure of the whole network."""
    if expectation.at_s is not None:
        return expectation.at_s
    return max(sample[0] for sample in samples)


def _omit_sleepers(
    cell: Cell, result: CellResult, measurements: PeerMeasurements
) -> tuple[CellResult, PeerMeasurements]:
    """Restate the pooled baseline and the share of devices over the peers that were online at some
    time.
    """
    from ..baselines.built_in import score_pooled_baseline
    from ..scenario import partition_dataset

    end = max(sample[0] for sample in result.samples)
    sleepers: set[int] = set()
    for fault in result.faults:
        is_lasting = fault["until"] is None or fault["until"] >= end
        if fault["kind"] in OFFLINE_FAULTS and fault["at"] == 0 and is_lasting:
            sleepers.update(fault["peers"])
    split = partition_dataset(cell, result.seed)
    woken = tuple(
        share
        for peer, share in enumerate(split.shares)
        if share is not None and peer not in sleepers
    )
    if not sleepers or not woken:
        return result, measurements

    factor = sum(share is not None for share in split.shares) / len(woken)
    coverage = tuple((at, devices * factor, rows) for at, devices, rows in result.coverage)
    baselines = dict(result.baselines)
    if "pooled" in baselines:
        baselines["pooled"] = score_pooled_baseline(dataclasses.replace(split, shares=woken))
    peer_coverage = {}
    for at, by_peer in measurements.coverage.items():
        peer_coverage[at] = {
            peer: shares._replace(devices=shares.devices * factor)
            for peer, shares in by_peer.items()
            if peer not in sleepers
        }
    result = msgspec.structs.replace(result, coverage=coverage, baselines=baselines)
    return result, dataclasses.replace(measurements, coverage=peer_coverage)


def select_samples(expectation: Expectation, cell: Cell, result: CellResult) -> list[Sample]:
    """Select the measurements on which to evaluate an assertion from a scenario file.

    Return one sample for each honest peer that the assertion covers, taken at the time or exchange
    count that it names, or else at the end.
    """
    count = len(result.peers)
    member = assign_peer_roles(cell, count, result.join_times, result.sites)
    if isinstance(expectation.peers, str):
        selected = member.get(expectation.peers, frozenset(range(count)))
    else:
        selected = frozenset(find_peers(expectation.peers, count, result.sites, "[[finding]]"))
    latest: dict[int, Sample] = {}
    is_done: set[int] = set()
    for sample in result.samples:
        at, peer, exchanges, _, _ = sample
        if (
            peer not in selected
            or peer in member["liars"]
            or peer in is_done
            or (expectation.at_s is not None and at > expectation.at_s)
        ):
            continue
        latest[peer] = sample
        if expectation.after_exchanges is not None and exchanges >= expectation.after_exchanges:
            is_done.add(peer)
    samples = [latest[peer] for peer in sorted(latest)]
    if expectation.peers != "present":
        return samples
    return [sample for sample in samples if is_online(sample[1], sample[0], result.faults)]


def compute_measure(
    measure: str, samples: list[Sample], expectation: Expectation, result: CellResult
) -> float:
    """Compute a summary metric, such as the mean or worst peer score, from per-peer samples, or
    look up the baseline of that name. The spread and the shares are those of all running peers.
    """
    scores = [result.fill(score) for _, _, _, _, score in samples]
    moment_s = _find_moment(expectation, samples)
    match measure:
        case "mean":
            return fmean(scores)
        case "worst":
            return result.find_worst(scores)
        case "median":
            return median(scores)
        case "agreeing":
            close = result.relax_pooled(AGREEMENT_TOLERANCE)
            return fmean(meets_target(result, score, close) for score in scores)
        case "seconds_to_target" | "kilobytes_to_target":
            arrival = find_arrival(result, [sample[1] for sample in samples]) or NEVER
            return arrival.seconds if measure == "seconds_to_target" else arrival.bytes_sent / 1000
        case "exchanges":
            return fmean(exchanges for _, _, exchanges, _, _ in samples)
        case "kilobytes":
            return fmean(sent for _, _, _, sent, _ in samples) / 1000.0
        case "spread":
            spreads = [value for when, value in result.spread if when <= moment_s]
            return spreads[-1] if spreads else math.inf
        case "devices" | "rows":
            earlier = [point for point in result.coverage if point[0] <= moment_s]
            _, devices, rows = earlier[-1] if earlier else (0.0, 0.0, 0.0)
            return devices if measure == "devices" else rows
    return result.baselines[measure]
