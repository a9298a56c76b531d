"""Weighted means of the metrics that training scripts submit under asynchronous gossip."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from protocol.custom_models.gossip_messages import MetricAverage
from protocol.custom_models.messages import MAX_DEVICES, MAX_EXAMPLES, MAX_MAGNITUDE, RoundSummary

from ...learning.custom_models.weight_updates import Update


def read_metrics(update: Update) -> MetricAverage:
    """Return the metrics of one device's update."""
    values = tuple(value for value, _ in update.metrics.values())
    counts = tuple(count for _, count in update.metrics.values())
    return MetricAverage(1, update.examples, tuple(update.metrics), values, counts)


def merge_metrics(averages: Iterable[MetricAverage | None]) -> MetricAverage | None:
    """Average the metrics of the first entry that has any, each over the entries that have it.
    Entries that are None are skipped.
    """
    present = [average for average in averages if average is not None]
    if not present:
        return None
    names = next((average.names for average in present if average.names), ())
    values = []
    counts = []
    for name in names:
        reports = [(each, each.names.index(name)) for each in present if name in each.names]
        weights = [report.counts[index] for report, index in reports]
        mean = np.average([report.values[index] for report, index in reports], weights=weights)
        values.append(float(np.clip(mean, -MAX_MAGNITUDE, MAX_MAGNITUDE)))
        counts.append(min(sum(weights), MAX_EXAMPLES))
    devices = min(sum(average.devices for average in present), MAX_DEVICES)
    examples = min(sum(average.examples for average in present), MAX_EXAMPLES)
    return MetricAverage(devices, examples, names, tuple(values), tuple(counts))


def summarize(round: int, average: MetricAverage) -> RoundSummary:
    return RoundSummary(round, average.devices, average.examples, average.names, average.values)
