from types import SimpleNamespace

import numpy as np
import pytest

from peer.core.tasks.serving_revision import find_serving_revision


def participate(task, n_devices, decision="accepted", epoch=0):
    arrays = {"statistics/starter": np.array(1 / n_devices)} if n_devices else None
    statistics = SimpleNamespace(number=epoch, is_shared=n_devices > 1)
    return SimpleNamespace(
        task=task, decision=decision, statistics=statistics, get_model_arrays=lambda: arrays
    )


def find(former, current):
    lineage = SimpleNamespace(list_former=lambda _: [b"old"])
    table = SimpleNamespace(supported={b"old": former, b"new": current}, lineage=lineage)
    return find_serving_revision(table, b"new")


@pytest.mark.parametrize(
    ("changes", "n_devices", "decision", "expected"),
    [
        ({"model": "mlp-classifier"}, 0, "offered", b"old"),
        ({"model": "mlp-classifier"}, 1, "accepted", b"old"),
        ({"model": "mlp-classifier"}, 2, "accepted", b"new"),
        ({"model": "mlp-classifier"}, 1, "left", b"new"),
        ({"model": "mlp-classifier", "columns": ["temp"]}, 1, "accepted", b"new"),
    ],
)
def test_old_model_answers_until_the_new_one_is_joint(
    make_task, changes, n_devices, decision, expected
):
    current = participate(make_task(**changes), n_devices, decision)
    assert find(participate(make_task(), 3), current) == expected


def test_departure_does_not_bring_the_old_model_back(make_task):
    current = participate(make_task(model="mlp-classifier"), 1, epoch=2)
    assert find(participate(make_task(), 3), current) == b"new"
