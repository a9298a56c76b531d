"""The classes that a device is said to have learned from others."""

from types import SimpleNamespace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.tasks.class_coverage import describe_classes
from peer.learning.encoded_dataset import Rows
from peer.learning.multi_model_tasks import submodel_selection
from peer.learning.multi_model_tasks.parameter_packing import Submodel
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Target
from tests.soak.sleeping_histories import History, name_class


def describe_submodels(monkeypatch, groups, cluster=None, **fields):
    """Describe a device with the class a, given the class counts of each cluster's first target."""
    task = draft_task((Column("x", False),), Target("y", ("a", "b", "c")), "lda")
    submodels = [
        [Submodel(3, counts and {"statistics": {"counts": np.array(counts)}})] for counts in groups
    ]
    monkeypatch.setattr(submodel_selection, "group_submodels", lambda task, arrays: submodels)
    participation = SimpleNamespace(
        task=replace_task(task, **fields),
        decision="left",
        opened=SimpleNamespace(classes={"a": 5}, train_classes={"a": 4}),
        gossip_weights=None,
        statistics=SimpleNamespace(
            result=SimpleNamespace(arrays={}), is_shared=True, find_total=lambda: None
        ),
        scoring=SimpleNamespace(describe_metrics=lambda _: {"submodels": {"cluster": cluster}}),
    )
    return describe_classes(SimpleNamespace(supported={b"": participation}), b"", None)


def test_first_of_several_targets_has_learned_classes(monkeypatch):
    targets = (Target("hours", ()),)
    classes = describe_submodels(monkeypatch, [[2.0, 3.0, 0.0]], extra_targets=targets)
    assert (classes["known"], classes["learned_from_others"]) == (2, ["b"])
    assert describe_submodels(monkeypatch, [None], extra_targets=targets) is None


@pytest.mark.parametrize(("cluster", "learned"), [(None, ["b", "c"]), ("2", ["c"])])
def test_only_the_served_cluster_teaches_classes(monkeypatch, cluster, learned):
    groups = [[1.0, 1.0, 1.0], [0.0, 1.0, 0.0], [1.0, 0.0, 1.0]]
    classes = describe_submodels(monkeypatch, groups, cluster, clusters=2)
    assert classes["learned_from_others"] == learned


@pytest.mark.slow
def test_deleted_class_is_not_learned_from_others_while_a_device_sleeps():
    history = History(0, 3)
    owner, partner, sleeper = history.sites
    history.sleep(sleeper)
    rows = owner.device.trainer.table
    is_kept = rows.y != owner.groups[0]
    owner.device.trainer.table = Rows(rows.X[is_kept], rows.y[is_kept])
    task = owner.device.resolve(history.neural)
    owner.device.feed(ev.RowsChanged(task))
    history.run(30.0)
    classes = describe_classes(owner.device.node.ledger.context.table, task, None)
    others = map(name_class, partner.groups + sleeper.groups)
    assert classes["learned_from_others"] == sorted(others)
