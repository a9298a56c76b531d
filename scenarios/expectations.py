"""Evaluation of a scenario's expectations (`[[finding]]` entries) against the results of each
matching cell and seed.

`measure` selects the quantity: the mean, worst or median test score of the honest peers;
`agreeing`, the fraction of them at most half a percentage point below the pooled baseline;
`exchanges` or `kilobytes` per peer; the `spread` of their models; the share of all `devices` or
`rows` in the running peers' models; or a baseline score. `minus` names a second measure to
subtract.

Measures are taken at the end of the run, at time `at_s`, or when each peer has completed
`after_exchanges` exchanges. `peers` restricts them to the late peers, the slow peers, the others,
or those `present` (online) at that time. An expectation whose moment never came does not hold.

A peer without a model scores 0. An offline peer is scored with its persisted model.
"""

from __future__ import annotations

import dataclasses
from statistics import fmean, median
from typing import Final

import msgspec

from .results import HOLDS, NOT_OBSERVED, OFFLINE_FAULTS, CellResult, Sample, is_online
from .scenario import Cell, assign_peer_roles
from .settings import Expectation

AGREEMENT_TOLERANCE: Final = 0.005
"""A peer counts as agreeing if its score is at most this far below the pooled baseline."""


def check(cell: Cell, result: CellResult) -> dict[str, str]:
    """Check an experiment's results against the assertions in its scenario file, such as a minimum
    mean accuracy.

    Return a mapping from each applicable assertion's description to "holds" or a failure message.
    A repeated description gets a number, so that no verdict replaces another.
    """
    applicable = [
        f
        for f in cell.findings
        if all(cell.get_setting(key) == value for key, value in f.when.items())
    ]
    verdicts: dict[str, str] = {}
    for expectation in applicable:
        description = expectation.says
        number = 1
        while description in verdicts:
            number += 1
            description = f"{expectation.says} ({number})"
        verdicts[description] = _evaluate(expectation, cell, result)
    return verdicts


def _evaluate(expectation: Expectation, cell: Cell, result: CellResult) -> str:
    samples = select_samples(expectation, cell, result)
    if reason := _explain_missed_moment(expectation, samples, result):
        return reason
    needed = {
        "pooled" if name == "agreeing" else name
        for name in (expectation.measure, expectation.minus)
    }
    if absent := [
        name
        for name in ("pooled", "alone", "fedavg", "scaffold")
        if name in needed and name not in result.baselines
    ]:
        return f"This cell has no {absent[0]} baseline."
    if expectation.measure in ("devices", "rows") and not result.coverage:
        return f"{NOT_OBSERVED}only the simulator measures the share of {expectation.measure} in the model."
    if expectation.among == "woken":
        result = _omit_sleepers(cell, result)
    value = compute_measure(expectation.measure, samples, expectation, result)
    if expectation.minus is not None:
        value -= compute_measure(expectation.minus, samples, expectation, result)
    name = expectation.measure + (f" minus {expectation.minus}" if expectation.minus else "")
    if expectation.at_least is not None and not value >= expectation.at_least:
        return f"{name} is {value:.4g}; at least {expectation.at_least:g} was expected."
    if expectation.at_most is not None and not value <= expectation.at_most:
        return f"{name} is {value:.4g}; at most {expectation.at_most:g} was expected."
    return HOLDS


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


def _omit_sleepers(cell: Cell, result: CellResult) -> CellResult:
    """Restate the pooled baseline and the share of devices over the peers that were online at some
    time.
    """
    from .baselines import score_pooled_baseline
    from .scenario import partition_dataset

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
        return result

    factor = sum(share is not None for share in split.shares) / len(woken)
    coverage = tuple((at, devices * factor, rows) for at, devices, rows in result.coverage)
    baselines = dict(result.baselines)
    if "pooled" in baselines:
        baselines["pooled"] = score_pooled_baseline(dataclasses.replace(split, shares=woken))
    return msgspec.structs.replace(result, coverage=coverage, baselines=baselines)


def select_samples(expectation: Expectation, cell: Cell, result: CellResult) -> list[Sample]:
    """Select the measurements on which to evaluate an assertion from a scenario file.

    Return one sample for each honest peer that the assertion covers, taken at the time or exchange
    count that it names, or else at the end.
    """
    count = len(result.peers)
    member = assign_peer_roles(cell, count, result.join_times)
    selected = member[expectation.peers] if expectation.peers in member else frozenset(range(count))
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
    look up the baseline of that name.
    """
    scores = [score or 0.0 for _, _, _, _, score in samples]
    moment_s = _find_moment(expectation, samples)
    match measure:
        case "mean":
            return fmean(scores)
        case "worst":
            return min(scores)
        case "median":
            return median(scores)
        case "agreeing":
            return fmean(
                score >= result.baselines["pooled"] - AGREEMENT_TOLERANCE for score in scores
            )
        case "exchanges":
            return fmean(exchanges for _, _, exchanges, _, _ in samples)
        case "kilobytes":
            return fmean(sent for _, _, _, sent, _ in samples) / 1000.0
        case "spread":
            return next(value for when, value in reversed(result.spread) if when <= moment_s)
        case "devices" | "rows":
            earlier = [point for point in result.coverage if point[0] <= moment_s]
            _, devices, rows = earlier[-1] if earlier else (0.0, 0.0, 0.0)
            return devices if measure == "devices" else rows
    return result.baselines[measure]
