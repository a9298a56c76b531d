"""Tests of which changes to a table count as the loss of a training row."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core.model_state import TaskContext
from peer.core.tasks.removal.removed_rows import (
    STORAGE_NAME,
    RemovedRowDetector,
    drop_row_fingerprints,
)
from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.row_fingerprints import EXACT_PREFIX, fingerprint_split
from protocol.cards.tasks import Column, Target
from protocol.membership.identity import PeerId
from scenarios.datasets import card

TASK = card((Column("x", False),), Target("y", ("no", "yes")), "logistic", 1e-3)
TABLE = [(1, 0), (1, 0), (2, 1), (3, 1)]
"""Rows as pairs of a feature and a label."""


def make_rows(pairs):
    values = np.array(pairs)
    return Rows(values[:, :1].astype(float), values[:, 1])


def load(training, held_out=((9, 0),)):
    return fingerprint_split(make_rows(training), make_rows(held_out))


def restart_after_reading(loaded):
    """Return a detector that knows a table only from its stored state."""
    context = TaskContext(PeerId(bytes(32)), bytes(32), TASK)
    (record,) = RemovedRowDetector(context).remember(loaded)
    restored = TaskContext(context.me, context.task_id, TASK, states={STORAGE_NAME: record})
    return RemovedRowDetector(restored)


@pytest.mark.parametrize(
    ("table", "is_loss"),
    [
        pytest.param(TABLE[::-1], False, id="reordered"),
        pytest.param([*TABLE, (1, 1), (4, 0)], False, id="appended"),
        pytest.param([(1, 0), (1, 1), (2, 0), (3, 1)], False, id="relabelled"),
        pytest.param([(1, 0), (1, 0), (2, 0), (3, 1), (4, 0)], False, id="relabelled-and-appended"),
        pytest.param(TABLE[1:], True, id="duplicate-deleted"),
        pytest.param([*TABLE[1:], (4, 0)], True, id="slid"),
        pytest.param([*TABLE[:3], (5, 1)], True, id="feature-edited"),
        pytest.param([*TABLE[:3], (3, 0), (3, 0)], True, id="deleted-among-equal-features"),
    ],
)
def test_only_deleted_rows_and_edited_features_are_a_loss(table, is_loss):
    detector = restart_after_reading(load(TABLE))
    assert detector.has_lost_rows(load(table)) == is_loss


def test_relabelled_row_may_move_to_the_test_rows():
    detector = restart_after_reading(load(TABLE))
    assert not detector.has_lost_rows(load(TABLE[:3], held_out=[(9, 0), (3, 0)]))


def test_no_fingerprint_is_shared():
    assert drop_row_fingerprints(load(TABLE)) == {}


def draw_table(n_rows=200):
    generator = np.random.default_rng(0)
    X = generator.normal(size=(n_rows, 2))
    return Rows(X, generator.integers(0, 2, n_rows), positions=np.arange(n_rows))


def save_with(table, digits):
    X = np.vectorize(lambda value: float(f"{value:.{digits}g}"))(table.X)
    return replace(table, X=X)


def split(table, seed):
    """Fingerprint a table that is ordered as `load_split` leaves it."""
    is_test = np.random.default_rng(seed).random(len(table)) < 0.2
    rows = table.take(np.argsort(is_test, kind="stable"))
    n_train = np.count_nonzero(~is_test)
    test = replace(rows.take(slice(n_train, None)), weight=None)
    return fingerprint_split(rows.take(slice(n_train)), test, rows)


@pytest.mark.parametrize("weight", [None, np.linspace(1.0, 2.0, 200)])
@pytest.mark.parametrize(("digits", "is_loss"), [(15, False), (14, True)])
def test_rows_are_compared_at_fifteen_digits_in_any_split(digits, is_loss, weight):
    table = replace(draw_table(), weight=weight)
    detector = restart_after_reading(split(table, 0))
    assert detector.has_lost_rows(split(save_with(table, digits), 1)) == is_loss


def test_correction_that_changes_the_split_is_no_rolling_log():
    table = draw_table()
    detector = restart_after_reading(split(table, 0))
    assert detector.keeps_first_rows(split(replace(table, X=table.X * [1.0, 1000.0]), 1))
    assert not detector.keeps_first_rows(split(table.take(slice(1, None)), 0))


@pytest.mark.parametrize(("n_rows", "is_loss"), [(200, False), (150, True)])
def test_upgrade_neither_invents_nor_misses_a_deletion(n_rows, is_loss):
    table = draw_table()
    loaded = split(table, 0)
    context = TaskContext(PeerId(bytes(32)), bytes(32), TASK)
    (record,) = RemovedRowDetector(context).remember(loaded)
    arrays = {name: loaded[EXACT_PREFIX + name] for name in record.arrays}
    states = {STORAGE_NAME: replace(record, arrays=arrays, facts={})}
    detector = RemovedRowDetector(TaskContext(context.me, context.task_id, TASK, states=states))
    later = split(table.take(slice(n_rows)), 0)
    assert detector.has_lost_rows(later) == is_loss
    assert detector.keeps_first_rows(later)
    assert detector.compare(later).learned is None
    assert detector.remember(later)
    assert not detector.has_lost_rows(later)
