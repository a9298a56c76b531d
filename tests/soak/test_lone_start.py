"""A device whose partners fall asleep during the first exchanges still gets a model."""

import pytest

from .statements.kinds import KINDS
from .statements.network import Network

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["weights", "network"])
def test_device_without_a_weight_exchange_serves_its_own_model(kind):
    network = Network(KINDS[kind], 0)
    first, device, last = network.devices
    weights = device.node.ledger.context.table.supported[network.id].gossip_weights
    network.queue.run(network.queue.now + 3.0, lambda: weights.scale is not None)
    for sleeper in (first, last):
        sleeper.power_off(is_silent=False, is_durable=True)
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
