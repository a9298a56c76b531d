"""A corrected unit trains a gossip model afresh, appended rows never do, and a stall is named."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.gossip import training_run_sync
from peer.learning.encoded_dataset import Rows
from peer.learning.models import LEARNERS, fit
from peer.learning.secagg.row_fingerprints import fingerprint_columns
from peer.worker.jobs import split_model_arrays
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _short_local_updates(monkeypatch):
    monkeypatch.setitem(LEARNERS, "linear-sgd", replace(LEARNERS["linear-sgd"], steps=5))


def draw_rows(seed, count=40, centre=50.0, spread=5.0):
    X = np.random.default_rng(seed).normal(centre, spread, (count, 2))
    return Rows(X, X @ [0.1, 0.05])


def append(rows, more):
    return Rows(np.vstack([rows.X, more.X]), np.append(rows.y, more.y))


class Regression(Consortium):
    """Devices that have trained on `tables` for about 100 exchanges. One more may join later."""

    def __init__(self, *tables, n_late=0, protocol="gossip"):
        super().__init__(len(tables) + n_late)
        author = self.devices[0].identity
        columns = (Column("u", False), Column("v", False))
        header = {"network": author.network, "author": author.peer, "protocol": protocol}
        header["stores_statistics"] = protocol == "gossip" or None
        self.task = draft_task(
            columns, Target("y", ()), "linear-sgd", 1e-4, thresholds=Thresholds(5, 1), **header
        )
        self.card = sign_card("task", self.task.encode(), author.key)
        self.id = card_id(self.card)
        self.tasks[self.id] = self.task
        for number, rows in enumerate(tables):
            self.join(number, rows)
        self.run(14.0)

    def join(self, number, rows):
        device = self.devices[number]
        device.trainer.rows = device.trainer.test = rows
        device.feed(ev.AddTask(self.card))
        device.feed(ev.AcceptTask(self.id))

    def rewrite(self, number, rows, seconds):
        self.devices[number].trainer.test = rows
        self.set_rows(self.devices[number], rows)
        self.run(seconds)

    def get_status(self, number=0):
        return self.devices[number].get_status(self.id)

    def count_runs(self):
        return self.devices[0].node._tasks[self.id].gossip_weights.state.run.number

    def score(self):
        arrays = self.devices[0].node.get_model_arrays(self.id)
        return fit(self.task, *split_model_arrays(arrays)).score(draw_rows(9, 200))


@pytest.mark.parametrize(
    ("protocol", "factor", "offset"),
    [("gossip", 1000.0, 0.0), ("gossip", 0.1, 0.0), ("gossip", 1.0, 273.0), ("robust", 10.0, 0.0)],
)
def test_corrected_target_gives_a_fresh_model(protocol, factor, offset):
    right = draw_rows(1)
    wrong = Rows(right.X, factor * right.y + offset)
    network = Regression(draw_rows(0), wrong, protocol=protocol)
    network.rewrite(1, right, 24.0)
    assert network.count_runs() == 1
    assert network.score() > 0.95


def test_second_correction_of_a_day_is_no_rolling_log(monkeypatch):
    monkeypatch.setattr(training_run_sync, "MIN_RUN_EXCHANGES", 0)
    right = draw_rows(1)
    network = Regression(draw_rows(0), Rows(right.X * [10.0, 1.1], right.y))
    network.rewrite(1, Rows(right.X * [1.0, 1.1], right.y), 11.0)
    network.rewrite(1, right, 11.0)
    assert network.count_runs() == 2


def test_only_columns_that_cannot_repeat_recognize_an_edit_in_place():
    hours = np.arange(400.0)
    log = Rows(np.column_stack([hours % 4, np.sin(hours)]), np.cos(hours))
    before = fingerprint_columns(log.take(np.arange(300)))
    rolled = fingerprint_columns(log.take(np.arange(8, 308)))
    corrected = fingerprint_columns(Rows(log.X * [1.0, 2.0], log.y))
    assert not np.isin(before, rolled).any()
    assert np.isin(before, corrected).any()


def test_appended_rows_and_relabelling_start_no_run():
    rows = draw_rows(1)
    network = Regression(draw_rows(0), rows, n_late=1)
    relabelled = Rows(rows.X, rows.y.round(1))
    summer = append(relabelled, draw_rows(2, centre=90.0))
    with_outlier = append(summer, Rows(rows.X[:1], np.array([1e3])))
    for table in (relabelled, summer, with_outlier):
        network.rewrite(1, table, 4.0)
    network.join(2, draw_rows(3, spread=100.0))
    network.run(12.0)
    assert network.count_runs() == 0
    assert network.get_status()["served"]["n_devices"] == 3


def stall():
    """Return a network whose mature weights an extreme row has amplified beyond the limit."""
    rows = draw_rows(1)
    network = Regression(draw_rows(0), rows)
    network.rewrite(1, append(rows, Rows(np.array([[1e8, 50.0]]), rows.y[:1])), 4.0)
    return network


def test_stalled_training_is_named_and_mended_by_its_command():
    network = stall()
    status = network.get_status()
    assert (status["served"]["phase"], status["wait"]["cause"]) == ("stalled", "stalled")
    assert status["next"] == f"chinwag task start {network.task.name}"
    assert network.count_runs() == 0
    network.devices[0].feed(ev.ExtensionCommand(NOTICES, "start", {"task": network.id}))
    network.run(10.0)
    assert network.get_status()["served"]["phase"] == "working"
    assert network.count_runs() == 1


def test_sleeping_partner_is_no_stall():
    network = Regression(draw_rows(0), draw_rows(1))
    network.devices[1].power_off(is_silent=False, is_durable=True)
    network.run(100.0)
    assert network.get_status()["served"]["phase"] == "waiting"


def restore_beside_sleeper(size=3):
    network = Regression(*map(draw_rows, range(size)))
    restored, _, sleeper, *_ = network.devices
    backup = Backup(restored)
    network.skip_days(0.001)
    network.run(3.0)
    for device in (restored, sleeper):
        device.power_off(is_silent=False, is_durable=True)
    backup.restore()
    network.wake(restored)
    network.run(12.0)
    return network


@pytest.mark.parametrize("end", ["return", "deadline", "departure"])
def test_restored_device_waits_for_a_sleeper(end):
    network = restore_beside_sleeper(4 if end == "departure" else 3)
    assert network.count_runs() == 0
    wait = network.get_status()["wait"]
    assert (wait["cause"], wait["devices"]) == ("restored-run", ["c"])
    if end == "return":
        network.wake(network.devices[2])
    elif end == "deadline":
        network.skip_days(3.0)
    else:
        network.devices[3].feed(ev.LeaveTask(network.id, erase=False))
    network.run(12.0)
    assert network.count_runs() == 1
    assert network.get_status()["wait"] is None


def test_restore_does_not_bring_back_the_run_that_held_deleted_rows():
    network = Regression(*map(draw_rows, range(3)))
    restored, _, sleeper = network.devices
    backup = Backup(restored)
    rows = draw_rows(0)
    network.rewrite(0, rows.take(np.arange(len(rows) // 2)), 25.0)
    assert network.get_status()["served"]["run"] == 1
    for device in (restored, sleeper):
        device.power_off(is_silent=False, is_durable=True)
    backup.restore()
    network.wake(restored)
    network.run(25.0)
    runs = [device.get_status(network.id)["served"]["run"] for device in network.devices[:2]]
    assert min(runs) >= 1
