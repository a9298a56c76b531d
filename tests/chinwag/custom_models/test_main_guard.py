"""A worker process that imports a training script again must not train."""

import pytest

import chinwag

SCRIPT = "chinwag.participate('task', None)"


@pytest.mark.parametrize(
    ("name", "problem"), [("__mp_main__", "__name__ =="), ("__main__", "Expected a PyTorch")]
)
def test_only_a_worker_is_told_about_the_guard(name, problem):
    with pytest.raises(chinwag.ModelError, match=problem):
        exec(SCRIPT, {"__name__": name, "chinwag": chinwag})
