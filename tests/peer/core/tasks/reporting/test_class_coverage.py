"""The classes that a device is said to have learned from others."""

from collections import Counter
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from peer.core import events as ev
from peer.core.tasks.participation import Participation
from peer.core.tasks.reporting.class_coverage import describe_classes
from peer.learning.encoded_dataset import Rows
from peer.learning.multi_model_tasks import submodel_selection
from peer.learning.multi_model_tasks.parameter_packing import Submodel
from peer.learning.score_fields import Submodels
from peer.status.task_records import Served
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Target
from tests.soak.sleeping_histories import History, name_class
from tests.soak.statements.kinds import KINDS, make_kind
from tests.soak.statements.network import Network

CLASSIFIERS = {
    **{name: KINDS[name] for name in ("secure-steps", "secure-targets", "targets", "robust")},
    "wide-sums": make_kind("lda", "open", is_wide=True),
    "wide-weights": make_kind("logistic", "open", is_wide=True),
}


def describe_submodels(monkeypatch, groups, cluster=None, **fields):
    """Describe a device with the class a, given the class counts of each cluster's first target."""
    task = draft_task((Column("x", False),), Target("y", ("a", "b", "c")), "lda")
    submodels = [
        [Submodel(3, counts and {"statistics": {"counts": np.array(counts)}})] for counts in groups
    ]
    monkeypatch.setattr(submodel_selection, "group_submodels", lambda task, arrays: submodels)
    participation = SimpleNamespace(
        task_id=b"",
        task=replace_task(task, **fields),
        decision="left",
        rows=SimpleNamespace(opened=SimpleNamespace(classes={"a": 5}, train_classes={"a": 4})),
        own_classes=SimpleNamespace(labels={"a"}),
        gossip_weights=None,
        statistics=SimpleNamespace(
            result=SimpleNamespace(arrays={}), is_shared=True, find_total=lambda: None
        ),
        scoring=SimpleNamespace(
            describe_metrics=lambda _: {"submodels": Submodels(cluster, [], [])}
        ),
    )
    return describe_classes(SimpleNamespace(supported={b"": participation}), b"", None, None)


def list_learned(device, task):
    served = msgspec.convert(device.get_status(task)["served"], Served)
    classes = describe_classes(device.node.ledger.context.table, task, served, None)
    return set(classes.learned_from_others if classes else ())


def test_first_of_several_targets_has_learned_classes(monkeypatch):
    targets = (Target("hours", ()),)
    classes = describe_submodels(monkeypatch, [[2.0, 3.0, 0.0]], extra_targets=targets)
    assert (classes.known, classes.learned_from_others) == (2, ["b"])
    assert describe_submodels(monkeypatch, [None], extra_targets=targets) is None


@pytest.mark.parametrize(("cluster", "learned"), [(None, ["b", "c"]), ("2", ["c"])])
def test_only_the_served_cluster_teaches_classes(monkeypatch, cluster, learned):
    groups = [[1.0, 1.0, 1.0], [0.0, 1.0, 0.0], [1.0, 0.0, 1.0]]
    classes = describe_submodels(monkeypatch, groups, cluster, clusters=2)
    assert classes.learned_from_others == learned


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
    others = map(name_class, partner.groups + sleeper.groups)
    assert list_learned(owner.device, task) == set(others)


def start_network(monkeypatch, kind):
    """Train a task whose first device has c0, c1 and c4. Another device has c1 too."""
    adopt_rows = Participation._adopt_rows

    def adopt_with_classes(self, opened, arrays, now):
        # The simulated trainer does not count classes. Only those of the first device matter.
        counts = Counter(f"c{group}" for group in network.groups[network.devices[0]])
        return adopt_rows(self, replace(opened, classes=counts, train_classes=counts), arrays, now)

    network = Network(CLASSIFIERS[kind], 0)
    monkeypatch.setattr(Participation, "_adopt_rows", adopt_with_classes)
    network.groups[network.devices[0]].append(1)
    network.rewrite(network.devices[0])
    network.run(30.0)
    return network


@pytest.mark.slow
@pytest.mark.parametrize("is_relabelled", [False, True])
@pytest.mark.parametrize("kind", CLASSIFIERS)
def test_removed_class_is_learned_only_if_others_have_it(monkeypatch, kind, is_relabelled):
    network = start_network(monkeypatch, kind)
    owner = network.devices[0]
    sleeper = network.devices[-1]
    assert "c2" in list_learned(owner, network.id)

    def watch(seconds):
        for _ in range(4 * seconds):
            network.run(0.25)
            assert "c4" not in list_learned(owner, network.id)

    sleeper.stop()
    rows = network.make_rows(owner)
    network.groups[owner] = [0]
    if is_relabelled:
        targets = None if rows.targets is None else np.zeros_like(rows.targets)
        network.set_rows(owner, Rows(rows.X, np.zeros_like(rows.y), targets=targets))
    else:
        network.rewrite(owner)
    watch(1)
    assert "c2" in list_learned(owner, network.id)
    owner.stop()
    network.wake(owner)
    watch(5)
    network.wake(sleeper)
    watch(90)
    # A robust model is never known to be free of removed rows.
    expected = {"c2"} if kind == "robust" else {"c1", "c2"}
    assert list_learned(owner, network.id) >= expected
