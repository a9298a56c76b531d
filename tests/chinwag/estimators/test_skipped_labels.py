"""A fit skips rare labels, but leaves a column of amounts to the validation that refuses it."""

import numpy as np
import pandas as pd
import pytest

from chinwag.estimators.rare_labels import skip_rare_labels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("x", False),), Target("y", ("0", "1")), "lda", is_extensible=True)


def count_kept_rows(others):
    y = np.array([0, 1] * 10 + others)
    X = pd.DataFrame({"x": np.arange(len(y))})
    return len(skip_rare_labels(TASK, X, y, None)[0])


@pytest.mark.parametrize("others", [[7, 7, 9], [f"remark {k}" for k in range(30)]])
def test_rare_labels_are_skipped(others):
    with pytest.warns(UserWarning, match="skipped"):
        assert count_kept_rows(others) == 20


@pytest.mark.parametrize("first", [0.37, 2])
def test_amounts_and_identifiers_are_not_skipped(first):
    assert count_kept_rows([first + k for k in range(30)]) == 50
