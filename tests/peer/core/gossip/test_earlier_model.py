"""After a new class, the earlier model is served until a sleeping contributor has joined."""

import pytest

from peer.client.models import find_published_result
from peer.core import events as ev
from peer.core.gossip import earlier_model
from peer.learning.models import fit
from protocol.cards.task_notices import NOTICES

from .test_training_run_sync import CENTRES, Network, _short_local_updates  # noqa: F401

pytestmark = pytest.mark.slow


def add_class_beside_sleeper(size=3):
    network = Network(size, stores_statistics=True)
    network.switch_off(2)
    proposal = {"task": network.id, "classes": ["3"], "categories": {}}
    network.devices[1].feed(ev.ExtensionCommand(NOTICES, "propose", proposal))
    network.run(14.0)
    return network


def knows_sleepers_class(network):
    device = network.devices[0]
    revision = device.node._tasks[device.resolve(network.id)]
    _, *arrays = find_published_result(device.disk, revision.task_id, revision.task)
    return fit(revision.task, *arrays).predict_proba(CENTRES)[2].argmax() == 2


@pytest.mark.parametrize("end", ["return", "command", "deadline", "revocation", "departure"])
def test_wait_outlasts_a_restart_and_ends(end, monkeypatch):
    monkeypatch.setattr(earlier_model, "SWITCH_S", 3.0)
    if end == "deadline":
        monkeypatch.setattr(earlier_model, "DEFAULT_WAIT_FOR_ABSENT_S", 20.0)
    network = add_class_beside_sleeper(4 if end == "departure" else 3)
    first, _, sleeper, *others = network.devices
    network.switch_off(0)
    network.wake(first)
    network.run(2.0)
    assert knows_sleepers_class(network)
    assert first.get_status(network.id)["wait"]["devices"] == ["c"]
    assert "c (away)" in first.get_status(network.id)["withdrawal_warning"]
    if end == "return":
        network.wake(sleeper)
    elif end == "command":
        first.feed(ev.ExtensionCommand(NOTICES, "start", {"task": network.id}))
    elif end == "revocation":
        first.feed(ev.RevokePeer(sleeper.peer))
    elif end == "departure":
        others[0].feed(ev.LeaveTask(others[0].resolve(network.id), erase=False))
    network.run(16.0)
    assert first.get_status(network.id)["wait"] is None
    assert knows_sleepers_class(network) == (end == "return")
    assert network.get_coverage()["missing"] == ([] if end in ("return", "revocation") else ["c"])
