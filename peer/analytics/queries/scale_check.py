"""The check that names a site whose values lie far from those of the others (SPEC 13.11.3).

It runs only in an exact per-site study, whose owners have agreed that answers may name a site and
give its results. Each site publishes a rough mean and standard deviation of the numeric columns
that a question reads. They describe all its rows whatever the filter, so every question repeats the
same figures, and two questions cannot be subtracted.

The check runs with each question, so that its warning stands beside every result that it affects,
and the messages that start or refresh a study need no field for it.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.studies.queries import Variable
from protocol.studies.study_definition import Question, StudyCard

from ...expressions.local_table import Floats, Frame
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...learning.stats.scale_comparison import Scale, describe_distant_sites
from ..disclosure.suppression import sum_counts

MIN_VALUES: Final = 10
"""A site with fewer values is not compared, because their standard deviation is too uncertain."""

PUBLISHED_DIGITS: Final = 2
"""The significant digits of the larger of a site's mean and standard deviation. Both are rounded to
the same decimal place.
"""


def check_scales(
    card: StudyCard, question: Question, frame: Frame, peer: bytes
) -> Algorithm[list[str]]:
    """Return a warning for each column of a question in which a site lies far from the others.
    `frame` is not filtered.
    """
    names = list_measurements(card, question, frame)
    if not names or not question.sites:
        return []
    assert card.is_per_site
    assert card.epsilon is None
    local = np.zeros((len(names), len(question.sites), 2))
    for position, site in enumerate(question.sites):
        if site.peer == peer:
            local[:, position] = [
                summarize_scale(frame.values[name], card.min_cell) for name in names
            ]
    # Only one site fills each position, so the sum carries the bits of its floats unchanged.
    totals = yield from sum_counts(local.view(np.int64))

    warnings = []
    for name, pairs in zip(names, totals.view(np.float64).tolist(), strict=True):
        means = describe_distant_sites(
            [site.name for site in question.sites], [Scale(*pair) for pair in pairs]
        )
        if means is not None:
            advice = "Check its unit and its codes for missing values."
            warnings.append(
                f"The scale of {name} differs between sites: its mean is about {means}. {advice}"
            )
    return warnings


def list_measurements(card: StudyCard, question: Question, frame: Frame) -> list[str]:
    """Return the numeric columns that a question reads, except for dates, identifiers and those
    with two values.
    """
    query = question.query
    used = query.column_names.difference(query.identifiers)
    names = []
    for column in card.columns:
        if (
            column.name in used
            and column.is_numeric
            and not column.is_date
            and not frame.is_binary(Variable(column.name))
        ):
            names.append(column.name)
    return names


def has_shareable_scale(values: Floats, min_cell: int) -> bool:
    """Return False if the moments of a site's non-missing values would describe only a few rows."""
    _, counts = np.unique(values, return_counts=True)
    # If nearly all rows have the same value, the mean and the deviation are those of the few
    # others.
    return bool(len(values) >= MIN_VALUES and len(values) - counts.max() >= min_cell)


def summarize_scale(values: Floats, min_cell: int) -> Scale:
    """Return the rounded scale that a site publishes for a column, or zeros if it would describe
    only a few rows.
    """
    values = values[~np.isnan(values)]
    if not has_shareable_scale(values, min_cell):
        return Scale(0.0, 0.0)
    mean = float(values.mean())
    deviation = float(values.std())
    if deviation == 0.0:  # The squares of tiny values underflow.
        return Scale(0.0, 0.0)
    decimals = PUBLISHED_DIGITS - 1 - math.floor(math.log10(max(abs(mean), deviation)))
    # The deviation is at least one step, so that rounding alone cannot separate two sites.
    return Scale(round(mean, decimals) + 0.0, max(round(deviation, decimals), 10.0**-decimals))
