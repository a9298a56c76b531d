"""Tests of which changes to a table count as the loss of a training row."""

import numpy as np
import pytest

from peer.core.model_state import TaskContext
from peer.core.tasks.removed_rows import STORAGE_NAME, RemovedRowDetector, drop_row_fingerprints
from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.row_fingerprints import fingerprint_split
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
