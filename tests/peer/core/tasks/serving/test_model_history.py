"""Kept models, pins and holds on simulated devices that read files with the production trainer."""

from dataclasses import replace

import numpy as np
import pytest

from peer.cli.tasks.wait import find_obstacle, list_notes
from peer.client.models import find_published_result
from peer.core import events as ev
from peer.core.tasks.serving.model_history import (
    MAX_KEPT,
    ModelHistory,
    _name_slot,
    can_keep_models,
)
from tests.soak.statements.files import FileBackedNetwork
from tests.soak.statements.kinds import KINDS, draft
from tests.soak.statements.network import ADDED_GROUP, DELETED_GROUP, measure_errors

PEERS = [bytes([number]) * 32 for number in range(4)]


def converge(network):
    """Run until every device that takes part is ready, as `task wait` would."""
    network.run(8.0)
    for _ in range(200):
        statuses = [network.read_status(each) for each in network.online]
        if not any(find_obstacle(each, 2) for each in statuses if each.state == "running"):
            return
        network.run(0.5)
    raise AssertionError("the model does not converge")


def start(folder, kind="weights"):
    network = FileBackedNetwork(KINDS[kind], 0, folder)
    converge(network)
    return network


def set_batch(network, label):
    """Give device b a batch of a's first group, with the label of the group `label`."""
    network.bad_batches[network.devices[1]] = 0, label
    network.rewrite(network.devices[1])


def list_switches(network, device):
    events = [each for each in network.events if each[1:3] == (device.number, "model.switched")]
    return [facts["reason"] for *_, facts in events]


def test_only_open_tasks_that_gossip_trains_in_runs_keep_models():
    kept = {name for name, kind in KINDS.items() if can_keep_models(draft(kind, PEERS, 0))}
    assert kept == {"weights", "wide-weights", "network"}


@pytest.mark.slow
def test_bad_batch_is_held_back_until_its_labels_are_corrected(tmp_path):
    network = start(tmp_path)
    healthy, _, unaffected = network.devices
    set_batch(network, 1)
    converge(network)
    status = network.read_status(healthy)
    assert (status.model_history.held, status.served.version) == (1, 1)
    assert status.model_history.changed_devices == ["b"]
    assert "held back" in status.warning
    assert status.model_history.summary in list_notes(status)
    assert (status.now, status.alarm) == (1.0, None)
    assert network.predict(healthy)[0] < 1.0
    assert network.read_status(unaffected).model_history.held is None

    # Neighbours download the newest model, and the joint score describes it.
    _, *newest = find_published_result(healthy.disk, network.id, network.task)
    assert measure_errors(network.task, *newest, None)[0] >= 1.0
    assert status.evaluation.recall["c0"] < 0.5

    network.skip_days(0.0)
    assert network.predict(healthy)[0] < 1.0
    converge(network)
    assert network.read_status(healthy).model_history.held == 1

    set_batch(network, 0)
    converge(network)
    status = network.read_status(healthy)
    assert (status.served.version, status.warning, status.served.run) == (None, None, 0)
    assert list_switches(network, healthy) == ["held", "recovered"]


@pytest.mark.slow
def test_new_device_ends_no_hold(tmp_path):
    network = FileBackedNetwork(KINDS["weights"], 0, tmp_path)
    healthy, _, newcomer = network.devices
    newcomer.power_off(is_silent=False, is_durable=True)
    converge(network)
    set_batch(network, 1)
    converge(network)
    held = network.read_status(healthy).model_history.held
    assert held is not None
    assert network.read_status(healthy).peers == 2
    newcomer.boot()
    converge(network)
    assert network.predict(newcomer)[1] < 1.0
    assert network.read_status(healthy).model_history.held == held
    assert network.predict(healthy)[0] < 1.0


@pytest.mark.slow
def test_regression_is_held_back_while_training_goes_on_and_the_owner_can_end_that(tmp_path):
    network = start(tmp_path, "wide-weights")
    healthy = network.devices[0]
    set_batch(network, 1)
    network.queue.run(network.queue.now + 90.0, lambda: list_switches(network, healthy))
    assert network.read_status(healthy).served.progress is not None
    converge(network)
    assert "cannot tell whose rows" in network.read_status(healthy).warning
    network.choose_version(healthy, None)
    network.skip_days(0.0)
    converge(network)
    status = network.read_status(healthy)
    assert status.served.version is None
    assert "fell from" in status.alarm
    assert network.predict(healthy)[0] >= 1.0


@pytest.mark.slow
def test_thinning_spares_the_best_and_the_pinned_model(tmp_path):
    network = start(tmp_path)
    healthy, other, pinning = network.devices
    network.groups[other].append(ADDED_GROUP)
    network.rewrite(other)
    converge(network)
    assert not list_switches(network, healthy)
    set_batch(network, 1)
    converge(network)
    best = network.read_status(healthy).model_history.held
    pinned = network.list_versions(pinning)[-1]
    network.choose_version(pinning, pinned)
    for _ in range(2 * MAX_KEPT):
        network.skip_days(0.0)  # The exchanges after a restart settle another model.
        converge(network)
    versions = network.list_versions(healthy)
    assert len(versions) == MAX_KEPT
    assert versions[-1] > 2 * MAX_KEPT
    assert network.read_status(healthy).served.version == best == 2
    assert pinned in network.list_versions(pinning)


def withdraw_by_deletion(network):
    network.groups[network.devices[0]].remove(DELETED_GROUP)
    network.rewrite(network.devices[0])


def withdraw_by_revision(network):
    network.revise(network.devices, about="Another purpose")
    for device in network.devices[1:]:
        device.feed(ev.AcceptTask(device.resolve(network.id)))


@pytest.mark.slow
@pytest.mark.parametrize("withdraw", [withdraw_by_deletion, withdraw_by_revision])
def test_pin_ends_with_a_notice_and_its_arrays_are_deleted(tmp_path, withdraw):
    network = start(tmp_path)
    device = network.devices[2]
    network.choose_version(device, 1)
    pinned = device.disk.results[network.id, "kept/0"]
    withdraw(network)
    converge(network)
    status = network.read_status(device)
    assert status.served.version is None
    assert "Version 1 of the model is no longer served" in status.notice
    assert network.list_versions(device) == [2]
    assert not any(each.arrays is pinned.arrays for each in device.disk.results.values())
    network.choose_version(device, None)
    assert network.read_status(device).notice is None


@pytest.mark.slow
def test_no_kept_model_outlasts_its_run_or_an_erasure(tmp_path):
    network = start(tmp_path)
    device = network.devices[2]
    network.choose_version(device, 9)
    assert network.events[-1][2] == "command.refused"
    network.choose_version(device, 1)
    saved = device.disk.saved()
    assert ModelHistory.from_saved(saved, network.id).served.version == 1

    # A crash may follow the first weights of the next run, and precede the deletion.
    weights = saved.results[network.id, "weights"]
    later = replace(weights, facts={**weights.facts, "run": weights.facts["run"] + 1})
    crashed = replace(saved, results={**saved.results, (network.id, "weights"): later})
    assert ModelHistory.from_saved(crashed, network.id).served is None

    device.feed(ev.LeaveTask(network.id, erase=True))
    assert np.isinf(network.predict_kept(device)).all()
    assert device.node.get_model_arrays(network.id) is None


@pytest.mark.slow
def test_resting_model_of_an_earlier_release_is_kept_after_the_upgrade(tmp_path):
    network = start(tmp_path)
    device = network.devices[0]
    device.power_off(is_silent=False, is_durable=True)
    results = device.disk.results
    for key in [key for key in results if key[1].startswith("kept")]:
        del results[key]
    weights = results[network.id, "weights"]
    facts = {name: value for name, value in weights.facts.items() if name != "run"}
    results[network.id, "weights"] = replace(weights, facts=facts)
    device.boot()
    network.run(2.0)
    network.choose_version(device, 1)
    assert ModelHistory.from_saved(device.disk.saved(), network.id).served.version == 1


@pytest.mark.slow
@pytest.mark.parametrize(("damaged", "pinned"), [(2, 1), (1, None)])
def test_damaged_model_costs_only_its_own_version(tmp_path, damaged, pinned):
    network = start(tmp_path)
    device = network.devices[2]
    set_batch(network, 1)
    converge(network)
    network.choose_version(device, 1)
    saved = device.disk.saved()
    models = ModelHistory.from_saved(saved, network.id).index.models
    [slot] = [each.slot for each in models if each.version == damaged]
    del saved.results[network.id, _name_slot(slot)]
    history = ModelHistory.from_saved(saved, network.id)
    assert (history.lost, history.index.pinned) == ([damaged], pinned)
    assert [each.version for each in history.index.models] == [3 - damaged]
