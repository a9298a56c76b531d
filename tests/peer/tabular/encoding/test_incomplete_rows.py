"""A file counts as giving no new rows once its last 20 labelled rows are all left out."""

import pytest

from peer.worker.dataset_split import load_split
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("x", False),), Target("state", ("ok", "worn")), "lda")
TWO_TARGETS = draft_submodels(TASK, extra_targets=(Target("wear", ()),))

OLD_ROWS = [f"{k},{['ok', 'worn'][k % 2]},{k % 7}" for k in range(60)]
GOOD = ["7,ok,1"]
BLANK = [",ok,1"]
NEW_CLASS = ["7,burnt,"]
UNLABELLED = ["7,,"]


@pytest.mark.parametrize("task", [TASK, TWO_TARGETS], ids=["one target", "two targets"])
@pytest.mark.parametrize(
    ("appended", "is_reported"),
    [
        ([], False),
        (19 * BLANK, False),
        (20 * BLANK, True),
        (19 * NEW_CLASS, False),
        (20 * NEW_CLASS, True),
        (10 * (BLANK + NEW_CLASS), True),
        (300 * BLANK + GOOD, False),
        (10 * (19 * BLANK + GOOD) + 19 * BLANK, False),
        (300 * UNLABELLED, False),
        (19 * (BLANK + UNLABELLED), False),
        (20 * (BLANK + UNLABELLED), True),
    ],
)
def test_only_a_run_at_the_end_is_reported(make_file, task, appended, is_reported):
    source = make_file("\n".join(["x,state,wear", *OLD_ROWS, *appended, ""]))
    rows = load_split(task, {"source": source}).rows
    assert rows.lacks_newest_rows == is_reported
    assert len(rows) == len(OLD_ROWS) + appended.count(GOOD[0])
