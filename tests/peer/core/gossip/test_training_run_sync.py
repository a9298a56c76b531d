"""Gossip training among simulated devices that sleep, change their rows, leave or run an older
release.
"""

from dataclasses import replace

import numpy as np
import pytest

from peer.client.models import find_published_result
from peer.core import events as ev
from peer.core.gossip.state.run_state import RUN_STORAGE_NAME
from peer.core.persisted_records import Prepare
from peer.core.tasks.lifecycle import TaskLifecycle
from peer.learning.encoded_dataset import Rows
from peer.learning.models import LEARNERS, fit
from peer.learning.stats.sufficient_statistics import pooled_rows
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.exchange import Epoch
from protocol.signed_envelopes import card_id, sign_card
from scenarios.sim.simulator import Fault, NetworkConditions, PeerPlan, Simulation, World
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.released_devices import make_released_device

pytestmark = pytest.mark.slow_file

CLASSES = ("0", "1", "2")
CENTRES = np.array([[0.0, 0.0], [3.0, 0.0], [6.0, 3.0]])


@pytest.fixture(autouse=True)
def _short_local_updates(request, monkeypatch):
    if "older_release" not in request.node.name:
        monkeypatch.setitem(LEARNERS, "logistic", replace(LEARNERS["logistic"], steps=5))


def draw_rows(label, count=30):
    noise = np.random.default_rng(label).normal(scale=0.4, size=(count, 2))
    return Rows(CENTRES[label] + noise, np.full(count, label))


class Network(Consortium):
    """Devices that train a classifier, each with the rows of one class."""

    def __init__(self, size=3, factories=None, **fields):
        super().__init__(size, factories=factories)
        author = self.devices[0]
        header = {
            "network": author.identity.network,
            "author": author.peer,
            "created": int(author.now()),
        }
        columns = (Column("u", False), Column("v", False))
        self.task = draft_task(
            columns,
            Target("y", CLASSES),
            "logistic",
            1e-3,
            thresholds=Thresholds(5, 1),
            **header,
            **fields,
        )
        card = sign_card("task", self.task.encode(), author.identity.key)
        self.id = card_id(card)
        self.tasks[self.id] = self.task
        for device in self.devices:
            device.trainer.rows = device.trainer.test = draw_rows(device.number % 3)
            device.accept(card, self.id)
        self.run(5.0)

    def set_rows(self, device, rows):
        # A row that remains among the test rows would not count as deleted.
        device.trainer.test = rows
        super().set_rows(device, rows)

    def get_weights(self, number):
        return self.devices[number].node._tasks[self.id].parts["weights"]

    def predict_centres(self, number=0):
        """Predict with the model in a device's store, as the commands do."""
        _, statistics, weights = find_published_result(
            self.devices[number].disk, self.id, self.task
        )
        return fit(self.task, statistics, weights).predict_proba(CENTRES).argmax(axis=1).tolist()

    def get_coverage(self):
        return self.devices[0].get_status(self.id)["coverage"]

    def switch_off(self, number):
        self.devices[number].power_off(is_silent=False, is_durable=True)


@pytest.mark.parametrize("stores_statistics", [pytest.param(None, marks=pytest.mark.slow), True])
def test_new_rows_keep_what_a_sleeping_device_taught(stores_statistics):
    network = Network(stores_statistics=stores_statistics)
    network.switch_off(2)
    network.set_rows(network.devices[0], draw_rows(0, 45))
    network.run(90.0)
    assert network.get_weights(0).state.rows == 45
    assert network.predict_centres() == [0, 1, 2]
    held = [(device["name"], device["is_online"]) for device in network.get_coverage()["devices"]]
    assert held == [("a", True), ("b", True), ("c", False)]


@pytest.mark.slow
@pytest.mark.parametrize("stores_statistics", [None, True])
@pytest.mark.parametrize("departure", ["leave", "pause", "revoke"])
def test_departed_device_is_forgotten_while_the_old_model_is_served(departure, stores_statistics):
    network = Network(stores_statistics=stores_statistics)
    founder, _, leaver = network.devices
    if departure == "revoke":
        network.switch_off(2)
        founder.feed(ev.RevokePeer(leaver.peer))
    else:
        leaver.feed(
            ev.LeaveTask(network.id, erase=False) if departure == "leave" else ev.PauseSharing()
        )
    network.run(9.0)
    network.switch_off(0)
    network.wake(founder)
    network.run(1.0)
    assert network.get_weights(0).state.run.number == 1
    assert network.get_weights(0).served.run_number == 0
    assert network.predict_centres() == [0, 1, 2]
    assert "withdrawn rows" in network.get_coverage()["summary"]
    assert len(network.get_coverage()["devices"]) == 3
    network.run(15.0)
    assert network.get_weights(0).state.run.number == network.get_weights(0).served.run_number == 1
    assert network.predict_centres() == [0, 1, 1]
    assert network.get_coverage()["summary"] is None
    assert [device["name"] for device in network.get_coverage()["devices"]] == ["a", "b"]


@pytest.mark.slow
def test_changed_labels_keep_what_a_sleeping_device_taught():
    network = Network()
    network.switch_off(2)
    rows = draw_rows(0)
    rows.y[:3] = 1
    network.set_rows(network.devices[0], rows)
    network.run(8.0)
    assert network.get_weights(0).state.run.number == 0
    assert network.predict_centres() == [0, 1, 2]


@pytest.mark.slow
def test_device_that_deletes_rows_serves_the_old_model_until_the_new_one_is_trained():
    network = Network()
    network.set_rows(network.devices[0], draw_rows(0, 25))
    network.run(13.0)  # A new epoch first shows that all devices are present.
    weights = network.get_weights(0)
    assert weights.state.run.number == 1
    assert weights.state.age > 10
    assert weights.served.is_retraining


@pytest.mark.slow
def test_model_counts_a_single_new_row():
    network = Network(stores_statistics=True)
    network.set_rows(network.devices[1], draw_rows(1, 31))
    network.run(9.0)
    _, statistics, _ = find_published_result(network.devices[0].disk, network.id, network.task)
    assert pooled_rows(statistics) == pytest.approx(91)


@pytest.mark.slow
def test_much_wider_scaling_does_not_inflate_a_young_model():
    weights = Network().get_weights(0)
    before = np.linalg.norm(weights.state.replica.weights["coef"])
    wider = {**weights.scale.arrays, "squares": 1e4 * weights.scale.arrays["squares"]}
    epoch = weights.epoch._replace(starter=bytes(32))
    weights.adopt_scaling(weights.scale._replace(epoch=epoch, arrays=wider), 0.0)
    assert np.linalg.norm(weights.state.replica.weights["coef"]) < 2.0 * before


@pytest.mark.slow
def test_last_device_forgets_all_others():
    network = Network(2)
    network.devices[1].feed(ev.LeaveTask(network.id, erase=False))
    network.run(30.0)
    assert network.predict_centres() == [0, 0, 0]


@pytest.mark.slow
def test_device_that_sleeps_through_a_departure_is_missing_until_it_joins_the_new_run():
    network = Network(4, stores_statistics=True)
    network.switch_off(1)
    network.devices[2].feed(ev.LeaveTask(network.id, erase=False))
    network.run(22.0)
    assert network.get_coverage()["missing"] == ["b"]
    network.switch_off(2)
    network.wake(network.devices[1])
    network.run(20.0)
    assert network.get_coverage()["missing"] == []
    assert network.get_weights(0).state.run.number == 1
    assert network.predict_centres(0) == network.predict_centres(1) == [0, 1, 1]


@pytest.mark.slow
def test_old_task_follows_drift_and_becomes_quiet_again():
    network = Network()
    for number in range(3):
        network.get_weights(number).state.n_exchanges += 1_000_000
    network.run(60.0)
    for number in (0, 1):
        network.set_rows(
            network.devices[number], replace(draw_rows(number), y=np.full(30, 1 - number))
        )
    network.run(120.0)
    assert network.predict_centres(2) == [1, 0, 2]
    network.run(300.0)  # The exchanges slow down gradually.
    exchanges = network.get_weights(0).state.n_exchanges
    network.run(300.0)
    assert network.get_weights(0).state.n_exchanges - exchanges <= 20


@pytest.mark.slow
def test_device_without_enough_rows_fetches_the_model():
    network = Network(4)
    network.set_rows(network.devices[3], draw_rows(0, 2))
    network.run(70.0)
    assert network.get_weights(3).result.epoch == network.get_weights(0).epoch
    assert network.predict_centres(3) == [0, 1, 2]


@pytest.mark.slow
def test_older_release_stays_out_of_the_weights_and_is_named():
    network = Network(factories={2: make_released_device})
    assert [network.predict_centres(number)[:2] for number in range(2)] == [[0, 1]] * 2
    assert network.get_weights(0).epoch.number == 0
    contributors = network.get_weights(0).state.run.contributors
    assert set(contributors) == {device.peer for device in network.devices[:2]}
    members = network.devices[0].node.extensions.get(TaskLifecycle).versions.describe()
    lacking = [member["id"] for member in members if "gossip training" in member["lacks"]]
    assert lacking == [network.devices[2].peer.hex()]


@pytest.mark.slow
@pytest.mark.parametrize("has_run_record", [True, False])
def test_weights_that_were_stored_under_the_epochs_move_into_a_run(has_run_record):
    network = Network()
    for number in range(3):
        network.switch_off(number)
    absent = network.devices[2].peer
    for device in network.devices[:2]:
        store_under_the_epochs(device.disk, network.id, absent)
        if not has_run_record:
            del device.disk.states[network.id, RUN_STORAGE_NAME]
        network.wake(device)
    network.run(5.0)
    weights = network.get_weights(0)
    assert weights.epoch == network.get_weights(1).epoch
    assert weights.epoch.number == 0
    assert not weights.state.run.follows_epochs
    assert not any(entry.follows_epochs for entry in weights.state.run.contributors.values())
    assert network.predict_centres() == [0, 1, 2]
    assert len(network.get_coverage()["devices"]) == 3


def store_under_the_epochs(disk, task, older):
    """Rewrite a store as release 0.16 leaves it beside a member without training runs."""
    epoch = Epoch(1, older)
    weights = replace(disk.states[task, "weights"], epoch=epoch)
    disk.states[task, "weights"] = weights
    disk.states[task, "drift"] = replace(weights, part="drift")
    disk.prepared[bytes(16)] = Prepare(bytes(16), task, "drift", older, epoch, weights.arrays)
    run = disk.states[task, RUN_STORAGE_NAME]
    facts = {**run.facts, "follows_epochs": True, "contributors": [[older.hex(), 1, True]]}
    disk.states[task, RUN_STORAGE_NAME] = replace(run, facts=facts)


def make_world(size, model, **fields):
    plans = tuple(PeerPlan(f"p{number}", draw_rows(number % 3)) for number in range(size))
    return World(plans, Rows(CENTRES, np.arange(3)), model, CLASSES, **fields)


@pytest.mark.slow
def test_ring_trains_before_its_statistics_converge():
    ring = NetworkConditions(topology=(*((number, number + 1) for number in range(11)), (0, 11)))
    simulation = Simulation(make_world(12, "logistic", weather=ring, seconds=7.0), 1)
    assert [peer["score"] for peer in simulation.run().peers] == [1.0] * 12
    assert not simulation.hosts[0].node._tasks[simulation.task_id].statistics.rounds.is_settled


@pytest.mark.slow
def test_frequent_departures_do_not_keep_new_rows_out_of_the_statistics():
    faults = [Fault(20.0 + 3.0 * number, "leave", (15 - number,)) for number in range(9)]
    faults.append(Fault(26.0, "rows_change", (0,), rows=draw_rows(0, 60)))
    # Without the edges between consecutive peers, no all-reduce schedule can finish between two
    # departures.
    edges = tuple((a, b) for a in range(16) for b in range(a + 2, 16))
    world = make_world(
        16,
        "gaussian-nb",
        weather=NetworkConditions(topology=edges),
        faults=tuple(faults),
        period_s=0.25,
        seconds=46.0,
    )
    simulation = Simulation(world, 1)
    simulation.run()
    result = simulation.hosts[3].disk.results[simulation.task_id, "statistics"]
    assert float(result.arrays["rows"]) > 31.0
