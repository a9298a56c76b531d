"""Tests of the withdrawal of categories when simultaneous proposals exceed a card."""

import pytest

from peer.core.tasks.notices import reduce_own_proposal
from peer.tabular.profiling.column_types import make_one_hot_columns
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import ProposedCategories, TaskNotice
from protocol.cards.tasks import Target

TASK_ID = bytes(32)
LOW, HIGH = bytes([1]) * 32, bytes([2]) * 32
WARD = ProposedCategories("ward", ("C",))
COLUMNS = (*make_one_hot_columns("series", "AB", ()), *make_one_hot_columns("ward", "AB", ()))
TASK = draft_task(COLUMNS, Target("y", ("a", "b")), "lda", is_extensible=True)


def propose(sequence, n_values, classes=None):
    series = ProposedCategories("series", tuple(f"{sequence}-{k}" for k in range(n_values)))
    return TaskNotice(task=TASK_ID, sequence=sequence, classes=classes, categories=(WARD, series))


@pytest.mark.parametrize(
    ("low", "high", "expected"),
    [
        (propose(1, 120), propose(2, 120), [None, None]),
        (propose(1, 130), propose(2, 130), [None, (WARD,)]),
        (propose(2, 130), propose(1, 130), [None, (WARD,)]),
        (propose(1, 130, ("c",)), propose(2, 130), [None, (WARD,)]),
        (propose(2, 130, ("c",)), propose(1, 130), [(WARD,), (WARD,)]),
    ],
    ids=["room for both", "no room", "any order", "class is in", "class was dropped"],
)
def test_greater_id_or_dropped_class_withdraws_the_longest_list(low, high, expected):
    notices = {LOW: low, HIGH: high}
    assert [reduce_own_proposal(TASK_ID, TASK, notices, me) for me in notices] == expected
