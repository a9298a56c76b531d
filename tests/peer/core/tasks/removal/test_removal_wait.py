"""A deletion of rows waits for absent devices before an open model is fitted afresh."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.tasks.removal import removal_wait
from peer.learning.encoded_dataset import Rows
from peer.learning.models import LEARNERS
from protocol.cards.task_notices import NOTICES
from tests.peer.core.test_removal_rule import Network, close_hours, draw_rows, sleep

pytestmark = pytest.mark.slow

each_model = pytest.mark.parametrize("model", ["logistic", "k-means"])


@pytest.fixture(autouse=True)
def _short_local_updates(monkeypatch):
    monkeypatch.setitem(LEARNERS, "logistic", replace(LEARNERS["logistic"], steps=5))


def start(model, size=3):
    tables = [draw_rows(model, number, has_far_rows=number == 2) for number in range(size)]
    return Network(model, "open", tables)


def keep_rows(network, number, selection, n_batches=1):
    rows = draw_rows(network.task.model, number, n_batches=n_batches)
    network.set_rows(network.devices[number], Rows(rows.X[selection], rows.y[selection]))


def delete_a_row(network, row=7):
    keep_rows(network, 0, np.delete(np.arange(30), row))


def count_fits(network):
    return network.devices[0].node._tasks[network.id].refit.removal.fit_number


def get_wait(network):
    return network.devices[0].get_status(network.id)["wait"]


def unplug(network, device):
    device.power_off(is_silent=True, is_durable=True)


@each_model
@pytest.mark.parametrize("go", [unplug, close_hours])
def test_deletion_keeps_the_rows_of_a_device_that_has_just_gone(model, go):
    network = start(model)
    before = network.read_models(1)[0]
    go(network, network.devices[2])
    delete_a_row(network)
    network.run(40.0)
    assert count_fits(network) == 0
    assert get_wait(network)["cause"] == "removal"
    np.testing.assert_allclose(network.read_models(1)[0], before, atol=0.3)


@each_model
@pytest.mark.parametrize("end", ["return", "command", "deadline", "departure"])
def test_wait_outlasts_a_restart_and_ends(model, end, monkeypatch):
    if end == "deadline":
        monkeypatch.setattr(removal_wait, "DEFAULT_WAIT_FOR_ABSENT_S", 20.0)
    network = start(model, size=4)
    first, _, sleeper, fourth = network.devices
    sleep(network, sleeper)
    delete_a_row(network)
    network.run(3.0)
    sleep(network, first)
    network.wake(first)
    network.run(10.0)
    assert count_fits(network) == 0
    assert get_wait(network)["devices"] == ["c"]

    if end == "return":
        network.wake(sleeper)
    elif end == "command":
        first.feed(ev.ExtensionCommand(NOTICES, "start", {"task": network.id}))
    elif end == "departure":
        fourth.feed(ev.LeaveTask(network.id, erase=False))
    network.run(25.0)
    assert count_fits(network) == 1
    assert get_wait(network) is None


@each_model
def test_closed_task_goes_on_saying_that_it_holds_the_deleted_rows(model):
    network = start(model)
    first, second, sleeper = network.devices
    sleep(network, sleeper)
    delete_a_row(network)
    network.run(3.0)
    first.feed(ev.ExtensionCommand(NOTICES, "close", {"task": network.id}))
    sleep(network, first)
    network.wake(first)
    network.wake(sleeper)
    network.run(25.0)
    assert count_fits(network) == 0
    assert get_wait(network)["cause"] == "closed"
    assert "deleted" in get_wait(network)["text"]
    assert "deleted" not in second.get_status(network.id)["why"]


@each_model
def test_rolling_logs_restart_the_model_once_per_interval(model, monkeypatch):
    monkeypatch.setattr(removal_wait, "ROLLING_INTERVAL_S", 70.0)
    network = start(model)
    for step in range(1, 6):
        keep_rows(network, step % 2, slice(step, 30 + step), n_batches=2)
        keep_rows(network, 0, slice(step, 30 + step), n_batches=2)
        network.run(13.0)
    assert count_fits(network) == 1
    assert get_wait(network)["cause"] == "rolling-log"
    network.run(35.0)
    assert count_fits(network) == 2
    assert get_wait(network) is None


def count_steps(device, monkeypatch):
    """Return a list that gains an entry for each local update of a device."""
    [participation] = device.node.participations.values()
    updates = participation.gossip_weights.updates
    begin = updates.begin
    plans = []
    monkeypatch.setattr(updates, "begin", lambda plan: plans.append(plan) or begin(plan))
    return plans


def test_rolling_log_learns_only_while_all_contributors_are_present(monkeypatch):
    network = start("logistic")
    first, _, sleeper = network.devices
    keep_rows(network, 0, slice(1, 31), n_batches=2)
    network.run(45.0)
    steps = count_steps(first, monkeypatch)
    keep_rows(network, 0, slice(2, 32), n_batches=2)
    network.run(20.0)
    assert steps
    assert get_wait(network)["cause"] == "rolling-log"
    assert "new rows" not in get_wait(network)["text"]

    sleep(network, sleeper)
    network.run(5.0)
    steps.clear()
    keep_rows(network, 0, slice(3, 33), n_batches=2)
    network.run(20.0)
    assert not steps
    assert get_wait(network)["devices"] == ["c"]
    assert "new rows" in get_wait(network)["text"]

    network.wake(sleeper)
    network.run(20.0)
    assert steps
    assert count_fits(network) == 1


@each_model
def test_repeated_deletions_do_not_wait_while_all_devices_are_present(model):
    network = start(model, size=2)
    for n_deleted in (1, 2):
        delete_a_row(network, range(n_deleted))
        network.run(45.0)
        assert count_fits(network) == n_deleted


@each_model
@pytest.mark.parametrize(
    ("tables", "is_cancelled"),
    [
        pytest.param([np.r_[:20], np.r_[:30]], True, id="all-back"),
        pytest.param([np.r_[:20], np.r_[:25], np.r_[35:-1:-1]], True, id="back-in-steps-with-more"),
        pytest.param([np.r_[:20], np.r_[:29]], False, id="one-missing"),
        pytest.param([np.r_[1:30], np.r_[1:20], np.r_[1:30]], False, id="earlier-deletion"),
        pytest.param([np.r_[:20, 40], np.r_[:30]], False, id="learned-meanwhile-and-gone"),
    ],
)
def test_wait_is_cancelled_only_if_every_learned_row_is_back(model, tables, is_cancelled):
    network = start(model)
    first, _, sleeper = network.devices
    sleep(network, sleeper)
    for selection in tables:
        keep_rows(network, 0, selection, n_batches=2)
        network.run(3.0)
        sleep(network, first)
        network.wake(first)
        network.run(3.0)
    assert (get_wait(network) is None) == is_cancelled
    assert count_fits(network) == 0


def test_wait_of_an_older_release_is_never_cancelled():
    network = start("k-means")
    first, _, sleeper = network.devices
    sleep(network, sleeper)
    delete_a_row(network)
    network.run(3.0)
    sleep(network, first)
    key = (network.id, removal_wait.STORAGE_NAME)
    first.disk.states[key] = replace(first.disk.states[key], arrays={})
    keep_rows(network, 0, slice(30))
    network.wake(first)
    network.run(3.0)
    assert get_wait(network)["cause"] == "removal"
