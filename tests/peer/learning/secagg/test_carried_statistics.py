"""Tests of the two encodings of a carried total."""

from dataclasses import replace
from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.carried_statistics import (
    LIMB_UNITS,
    SNAPSHOT,
    TOTAL,
    convert_to_limbs,
    decode_limbs,
    update_carried_total,
)
from peer.learning.secagg.multi_step_algorithm import StepFailed, run_locally
from peer.learning.secagg.training_plan import CarryPlan

from .test_training import LINEAR, SECURE, build_rows, build_task, split_sites


class Site:
    """A device that remembers its latest snapshot and the size of its latest input."""

    def __init__(self, task, rows):
        self.task = task
        self.rows = rows
        self.arrays = {}
        self.n_words = 0

    def update(self, *, is_from_zero, is_older=False):
        algorithm = update_carried_total(
            self.task, self.rows, CarryPlan(3, is_from_zero), self.arrays
        )
        first = next(algorithm)
        if is_older:
            first.values[0] = 0
        second = algorithm.send((yield first))
        self.arrays = {SNAPSHOT: second.keep[SNAPSHOT]}
        self.n_words = len(second.values)
        try:
            algorithm.send((yield second))
        except StopIteration as stop:
            return stop.value


def start_total(task, tables, n_older=0):
    sites = [Site(task, rows) for rows in tables]
    results = run_locally(
        [site.update(is_from_zero=True, is_older=k < n_older) for k, site in enumerate(sites)]
    )
    return sites, results[0]


def evaluate_limbs(limbs):
    columns = limbs.reshape(3, -1).T.tolist()
    return [
        sum(limb * Fraction(unit) for limb, unit in zip(column, LIMB_UNITS, strict=True))
        for column in columns
    ]


@pytest.mark.parametrize("weight", [None, 1e-3, 1e9])
@pytest.mark.parametrize("model", [*LINEAR.split(), "rff-ridge", "rff-ridge-classifier"])
def test_total_from_zero_takes_a_third_of_the_words_unless_a_member_is_older(model, weight):
    task = build_task(model, **SECURE)
    rows = build_rows(task)
    rows.X[0, 2] = 1e9
    if weight is not None:
        rows = replace(rows, weight=np.full(len(rows), weight))
    sites, result = start_total(task, split_sites(rows))
    older_sites, expected = start_total(task, split_sites(rows), n_older=1)
    assert 3 * sites[0].n_words == older_sites[0].n_words
    assert result.pop(TOTAL).shape == expected.pop(TOTAL).shape
    for name, array in expected.items():
        np.testing.assert_allclose(result[name], array, rtol=1e-14, atol=1e-15 * (weight or 1.0))


def test_update_subtracts_exactly_what_single_words_added():
    task = build_task("ridge", **SECURE)
    sites, result = start_total(task, split_sites(build_rows(task)))
    n_limbs = 3 * sites[0].n_words
    sites[0].arrays[TOTAL] = result[TOTAL]
    sites[1].rows = Rows(sites[1].rows.X * 1e4, sites[1].rows.y)
    total = run_locally([site.update(is_from_zero=False) for site in sites[:2]])[0][TOTAL]
    snapshots = sum(site.arrays[SNAPSHOT][-n_limbs:] for site in sites)
    assert evaluate_limbs(total[-n_limbs:]) == evaluate_limbs(snapshots)
    np.testing.assert_allclose(
        decode_limbs(total[-n_limbs:]), decode_limbs(snapshots), rtol=1e-15, atol=1e-21
    )


@given(st.lists(st.integers(-(2**63), 2**63 - 1), min_size=1, max_size=4), st.integers(-20, 60))
def test_words_convert_to_limbs_exactly(words, n_bits):
    limbs = convert_to_limbs(np.array(words, np.int64), n_bits)
    assert evaluate_limbs(limbs) == [word / Fraction(2) ** n_bits for word in words]


@given(
    st.dictionaries(
        st.integers(0, 21), st.sampled_from([-(2**62), -1, 0, 1, 2, 3, 4, 2**40]), max_size=3
    )
)
def test_false_counts_and_weights_fail_the_step_or_give_a_total(changes):
    """Fuzz the words of the first total that choose the encoding: the count of supporters and the
    total weight.
    """
    task = build_task("ridge", **SECURE)
    algorithm = update_carried_total(task, build_rows(task), CarryPlan(3, is_from_zero=True), {})
    first_total = next(algorithm).values.copy()
    first_total[0] = 3
    first_total[list(changes)] = list(changes.values())
    with pytest.raises((StepFailed, StopIteration)):
        algorithm.send(algorithm.send(first_total).values)
