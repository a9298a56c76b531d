from types import SimpleNamespace

import pytest

from peer.core.tasks.serving.serving_revision import RevisionState, find_serving_revision


def make_state(task, n_devices, epoch=0):
    result = SimpleNamespace(facts={"peers": n_devices}, epoch=SimpleNamespace(number=epoch))
    return RevisionState(b"", task, result if n_devices else None, result)


@pytest.mark.parametrize("changes", [{}, {"model": "mlp-classifier"}, {"columns": ["temp"]}])
@pytest.mark.parametrize(("n_devices", "expected"), [(0, 1), (1, 1), (2, 0)])
def test_old_model_answers_until_the_new_one_is_joint(make_task, changes, n_devices, expected):
    revisions = [make_state(make_task(**changes), n_devices), make_state(make_task(), 3)]
    assert find_serving_revision(revisions) is revisions[expected]


def test_joint_statistics_without_weights_are_no_model(make_task):
    new = make_state(make_task(model="mlp-classifier"), 3)._replace(weights=None)
    old = make_state(make_task(), 3)
    assert find_serving_revision([new, old]) is old


@pytest.mark.parametrize("n_later", [0, 1])
def test_departure_does_not_bring_the_old_model_back(make_task, n_later):
    task = make_task()
    revisions = [make_state(task, 1)] * n_later + [make_state(task, 1, 2), make_state(task, 3)]
    assert find_serving_revision(revisions) is revisions[0]
