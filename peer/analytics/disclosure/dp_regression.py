"""Differentially private logistic regression by noisy Newton steps, with intervals that include the
noise.
"""

from __future__ import annotations

import math
from itertools import product
from typing import Final

import numpy as np

from protocol.studies.queries import Query

from ...expressions.local_table import Floats, Frame, Ints
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...privacy.mechanism import clip_rows
from ..queries.query_results import Answer
from ..statistics.design_matrix import Factor, evaluate_columns, find_references, list_columns
from ..statistics.regression import unstandardize
from ..statistics.tail_probabilities import tabulate_coefficients
from .dp_queries import Allowance, get_bounds, list_persons
from .noise_notes import UNRELIABLE

NEWTON_STEPS: Final = 6

BLOCK_VALUES: Final = 2**20
"""The number of per-row products held at once, which bounds memory at about 40 MB."""


def fit_logistic(frame: Frame, query: Query, allowance: Allowance) -> Algorithm[Answer]:
    """Fit a logistic regression over all devices within the privacy budget `allowance`, and return
    its coefficient table.
    """
    frame = frame.drop_missing(query.variables)
    y, event = frame.evaluate_event(query.values[0])
    columns: dict[str, tuple[Factor, ...]] = {}
    for term_columns in list_columns(frame, query.terms, {}):
        columns |= term_columns
    low, high = (
        np.array([_bound_product(frame, factors) for factors in columns.values()]).reshape(-1, 2).T
    )
    centre, half, size = (low + high) / 2, (high - low) / 2, len(columns) + 1
    X = np.clip((evaluate_columns(frame, list(columns.values())) - centre) / half, -1.0, 1.0)
    Z = np.column_stack([np.ones(len(y)), X]) / math.sqrt(size)
    persons = list_persons(frame)
    part, beta = allowance.split(2 * NEWTON_STEPS), np.zeros(size)
    # This is about the spectral norm of the noise in the information matrix.
    floor = part.deviation * math.sqrt(size) / 4
    for _ in range(NEWTON_STEPS):
        mu = (1 + np.tanh(Z @ beta / 2)) / 2
        information = (
            yield from part.release(_sum_outer_products(Z, 4 * mu * (1 - mu), persons))
        ) / 4
        values, vectors = np.linalg.eigh((information + information.T) / 2)
        inverse = vectors / np.maximum(values, floor) @ vectors.T
        (score,) = yield from part.sum_cells(
            frame, np.zeros(len(y), np.int64), 1, (y - mu)[:, None] * Z
        )
        beta = beta + inverse @ score
    beta, covariance = unstandardize(
        beta / math.sqrt(size),
        (inverse + part.deviation**2 * inverse @ inverse) / size,
        centre,
        half,
    )
    method = "Noisy logistic regression with 95% intervals that include the noise"
    answer = tabulate_coefficients(
        method, ["Intercept", *columns], beta, covariance, "odds_ratio", has_tests=False
    )
    answer.name_event(event)
    answer.references = find_references(frame, query.terms, {})
    if values.min() < 1.5 * floor:
        answer.notes.append(UNRELIABLE)
    return answer


def _bound_product(frame: Frame, factors: tuple[Factor, ...]) -> tuple[float, float]:
    bounds = [
        get_bounds(frame, factor.variable) if factor.level is None else (0.0, 1.0)
        for factor in factors
    ]
    corners = list(map(math.prod, product(*bounds)))
    return min(corners), max(corners)


def _sum_outer_products(Z: Floats, weights: Floats, persons: Ints | None) -> Ints:
    """Sum the weighted outer products of the rows in fixed point. Rows have a norm of at most 1,
    and weights are at most 1.
    """
    size = Z.shape[1]
    total = np.zeros(size**2, np.int64)
    if persons is None:
        block = BLOCK_VALUES // size**2
        for start in range(0, len(Z), block):
            rows = slice(start, start + block)
            products = np.einsum("n,ni,nj->nij", weights[rows], Z[rows], Z[rows])
            total += clip_rows(products.reshape(-1, size**2)).sum(axis=0)
    elif len(persons):
        ends = np.cumsum(np.bincount(persons))
        for own in np.split(np.argsort(persons, kind="stable"), ends[:-1]):
            mean = Z[own].T * weights[own] @ Z[own] / len(own)
            total += clip_rows(mean.reshape(1, -1))[0]
    return total.reshape(size, size)
