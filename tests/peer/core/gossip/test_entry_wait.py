"""`k-means` is fitted afresh for a device that enters late, and loses no sleeper to that fit."""

import numpy as np
import pytest

from peer.core import events as ev
from protocol.cards.task_notices import NOTICES

from .clustered_network import Network, draw_rows, enter_beside_sleeper

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(4))
def test_resumed_device_gets_the_centres_of_the_first_fit(seed):
    network = Network(seed=seed)
    before = network.get_centres()
    network.devices[1].feed(ev.PauseSharing())
    network.run(40.0)
    network.devices[1].feed(ev.ResumeSharing())
    network.run(40.0)
    for number in range(4):
        np.testing.assert_allclose(network.get_centres(number), before, atol=1e-6)


def test_model_stays_until_the_fit_for_a_new_device_has_converged():
    network = Network(members=(0, 2, 3))
    network.accept(1)
    _, *later = network.watch_results(40.0)
    expected = Network().get_centres()
    assert later
    for result in later:
        np.testing.assert_allclose(result.arrays["centres"], expected, atol=1e-6)


def test_waking_device_causes_no_fresh_fit():
    network = Network()
    network.sleep(network.devices[1])
    network.run(100.0)
    network.wake(network.devices[1])
    for _ in range(300):
        network.run(0.1)
        assert float(network.get_statistics().own["step"]) > 0.0


def test_waking_device_that_the_model_lacks_causes_a_fresh_fit():
    network = Network()
    network.sleep(network.devices[1])
    network.devices[3].feed(ev.LeaveTask(network.id, erase=False))
    network.run(40.0)
    network.wake(network.devices[1])
    network.run(40.0)
    expected = Network(members=(0, 1, 2)).get_centres()
    np.testing.assert_allclose(network.get_centres(), expected, atol=1e-6)


@pytest.mark.parametrize(
    ("end", "n_rows"), [("return", 150), ("command", 120), ("deadline", 120), ("departure", 90)]
)
def test_fit_for_a_new_device_waits_for_a_sleeper(end, n_rows):
    network = enter_beside_sleeper()
    first, _, sleeper, fourth = network.devices
    network.skip_days(1.0)
    network.run(30.0)
    wait = first.get_status(network.id)["wait"]
    assert (wait["cause"], wait["devices"]) == ("new-device", ["c"])
    assert network.get_centres().max() < 3.0

    if end == "return":
        network.wake(sleeper)
    elif end == "command":
        first.feed(ev.ExtensionCommand(NOTICES, "start", {"task": network.id}))
    elif end == "departure":
        fourth.feed(ev.LeaveTask(network.id, erase=False))
    else:
        network.skip_days(2.1)
    network.run(60.0)
    assert first.get_status(network.id)["wait"] is None
    assert network.count_rows() == n_rows
    assert network.get_centres().max() > 6.0


def test_device_that_falls_asleep_during_the_fit_stays_in_the_model():
    network = Network(members=(0, 2, 3))
    before = network.get_statistics().result
    network.accept(1)
    network.await_step(0)
    network.await_step(1)
    network.sleep(network.devices[2])
    network.run(200.0)
    assert network.get_statistics().result is before

    network.wake(network.devices[2])
    network.run(60.0)
    assert network.count_rows() == 150


def test_entry_does_not_hide_a_removal_that_is_due_at_the_same_time():
    network = enter_beside_sleeper()
    *_, sleeper, deleter = network.devices
    network.set_rows(deleter, draw_rows(3, n_deleted=5))
    network.run(10.0)
    network.wake(sleeper)
    network.await_step(0)
    network.await_step(1)
    network.sleep(sleeper)
    network.run(200.0)
    is_waiting = deleter.node.participations[network.id].refit.holds_deleted_rows
    assert is_waiting or network.count_rows() == 115

    network.skip_days(3.1)
    network.run(60.0)
    assert network.count_rows() == 115
