"""A device whose partners fall asleep during the first exchanges still gets a model."""

import pytest

from peer.core import events as ev
from tests.peer.status.test_advice import revise

from .statements.kinds import KINDS
from .statements.network import Network

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["weights", "network", "robust"])
def test_device_without_a_weight_exchange_serves_its_own_model(kind):
    network = Network(KINDS[kind], 0)
    first, device, last = network.devices
    weights = device.node.participations[network.id].gossip_weights
    network.queue.run(network.queue.now + 3.0, lambda: weights.scale is not None)
    for sleeper in (first, last):
        sleeper.power_off(is_silent=False, is_durable=True)
    assert weights.state.n_exchanges == 0
    if kind != "robust":  # A robust device has trained alone before the scaling arrives.
        assert weights.result is None

    network.run(120.0)
    served = network.read_status(device).served
    assert (served.origin, served.n_devices, served.is_converged) == ("local", 1, False)
    assert network.predict(device)[1] < 1.0

    for sleeper in (first, last):
        network.wake(sleeper)
    network.run(20.0)
    assert network.read_status(device).served.n_devices == 3
    assert (network.predict(device)[:3] < 1.0).all()


@pytest.mark.parametrize(
    ("kind", "change"), [("weights", {"model": "svm"}), ("robust", {"about": "Another purpose"})]
)
def test_device_without_a_weight_exchange_keeps_the_earlier_joint_model(kind, change):
    network = Network(KINDS[kind], 0)
    first, device, last = network.devices
    network.run(8.0)
    revision = revise(network, network.id, network.devices, **change)
    for member in (device, last):
        member.feed(ev.AcceptTask(revision))
    weights = device.node.participations[revision].gossip_weights
    network.queue.run(network.queue.now + 10.0, lambda: weights.scale is not None)
    for sleeper in (first, last):
        sleeper.power_off(is_silent=False, is_durable=True)
    assert weights.result is None

    network.run(150.0)
    assert network.read_status(device).served.origin == "earlier-revision"
    assert (network.predict(device)[:3] < 1.0).all()

    for sleeper in (first, last):
        network.wake(sleeper)
    network.run(20.0)
    served = network.read_status(device).served
    assert (served.revision, served.n_devices) == (revision.hex(), 3)
