from types import SimpleNamespace

import numpy as np
import pytest

from peer.core.tasks.serving_revision import find_serving_revision


def participate(task, n_devices, decision="accepted"):
    arrays = {"statistics/starter": np.array(1 / n_devices)} if n_devices else None
    return SimpleNamespace(task=task, decision=decision, get_model_arrays=lambda: arrays)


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
    supported = {
        b"old": participate(make_task(), 3),
        b"new": participate(make_task(**changes), n_devices, decision),
    }
    table = SimpleNamespace(
        supported=supported, lineage=SimpleNamespace(list_former=lambda _: [b"old"])
    )
    assert find_serving_revision(table, b"new") == expected
