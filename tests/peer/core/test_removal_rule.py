"""The removal rule, for every model family, privacy mode and way of going.

One of four devices has rows far from the others'. After it has gone, the models that the others
serve and export must be those of a network that never had these rows, or that still has them. The
references are such networks, so the test shares no arithmetic with the code that removes rows.
"""

from dataclasses import replace
from functools import cache
from itertools import product

import numpy as np
import pytest

from peer.client.models import find_published_result
from peer.consent.grants import DAY_MIN, DeviceConditions, Grant
from peer.core import events as ev
from peer.core.node import utc_minute
from peer.core.tasks.reporting.consent_text import describe_absence
from peer.learning.encoded_dataset import Rows
from peer.learning.forecasting.series import Series
from peer.learning.models import LEARNERS, fit
from peer.learning.models.forecast import to_rows
from peer.tabular.series.forecast_proposal import build_columns
from peer.worker.jobs import select_prefixed
from protocol.cards.forecasts import Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.model_registry import CLASSIFIERS, KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow_file

HOUR_S = 3600
N_ROWS = 30
TEXTS = (("ash", "elm", "fig", "oak", "yew"),) * 2
PROBES = np.array([[1.0, 1.0], [2.0, 2.0], [8.0, 8.0], [9.0, 9.0]])

SETTINGS = {
    "k-means": Settings(size=2),
    "pca": Settings(size=1),
    "truncated-svd": Settings(size=1),
    "rff-ridge": Settings(size=8),
    "rff-ridge-classifier": Settings(size=8),
    "mlp-classifier": Settings(hidden=(8,)),
    "mlp-regressor": Settings(hidden=(8,)),
    "boosted-classifier": Settings(size=2, depth=2, min_leaf=5),
    "boosted-regressor": Settings(size=2, depth=2, min_leaf=5),
}


@pytest.fixture(autouse=True)
def _short_local_updates(monkeypatch):
    for name, learner in LEARNERS.items():
        monkeypatch.setitem(LEARNERS, name, replace(learner, steps=5))


def draw_rows(model, device, *, n_batches=1, has_far_rows=False):
    """Return a device's rows. Further batches and the far rows extend the same first batch."""
    if model == "forecast":
        return draw_log(device, n_batches, has_far_rows)
    rng = np.random.default_rng(device)
    X = rng.uniform(0.0, 3.0, (n_batches * N_ROWS, 2))
    level = X.sum(axis=1)
    labels = (level > 3.0).astype(np.int64)
    if model == "bernoulli-nb":
        X = np.floor(X)
    if has_far_rows:
        # These rows contradict the trend of the others, so that no model can ignore them.
        X = np.concatenate([X, rng.uniform(8.0, 9.0, (2 * N_ROWS, 2))])
        level = np.concatenate([level, np.zeros(2 * N_ROWS)])
        labels = np.concatenate([labels, np.zeros(2 * N_ROWS, np.int64)])
    if model == "categories":
        return Rows(np.floor(X / 2.0), np.zeros(len(X), np.int64), texts=TEXTS)
    if model in CLASSIFIERS:
        return Rows(X, labels)
    if KINDS[model].has_target:
        return Rows(X, level)
    return Rows(X, np.zeros(len(X), np.int64))


def draw_log(device, n_batches, has_far_rows):
    hours = np.arange(100 + 100 * n_batches)
    values = np.sin(hours * np.pi / 12) + np.random.default_rng(device).normal(0, 0.1, len(hours))
    if has_far_rows:
        values = np.concatenate([values, 9.0 * (np.arange(200) % 5 == 0)])
    return to_rows(Series(HOUR_S, np.arange(len(values)), values))


def draft(model, mode, **fields):
    """Return the task that `chinwag task new` creates among devices of this release."""
    kind = KINDS[model]
    columns = tuple(Column(name, False, low=0.0, high=10.0) for name in "uv")
    if model == "categories":
        columns = tuple(Column(name, False, is_category=True) for name in "uv")
    if model == "forecast":
        columns = build_columns("time", "value")
        fields |= {"forecast": Forecast(HOUR_S, 2), "encoding": "f32"}
    target = NO_TARGET
    if kind.has_target:
        target = Target("y", ("no", "yes") if model in CLASSIFIERS else ())
    if mode == "open":
        fields |= {
            "thresholds": Thresholds(5, 1),
            "stores_statistics": not kind.is_stepwise or None,
        }
    else:
        fields |= {"thresholds": Thresholds(5, 3), "privacy": "sums", "updates": mode}
        fields["wait_for_absent"] = DEFAULT_WAIT_FOR_ABSENT_S
    return draft_task(columns, target, model, settings=SETTINGS.get(model), **fields)


class Network(Consortium):
    """Devices that have trained one task on the given tables."""

    def __init__(self, model, mode, tables):
        super().__init__(len(tables))
        author = self.devices[0]
        self.task = draft(
            model,
            mode,
            network=author.identity.network,
            author=author.peer,
            created=int(author.now()),
        )
        card = sign_card("task", self.task.encode(), author.identity.key)
        self.id = card_id(card)
        self.tasks[self.id] = self.task
        for device, rows in zip(self.devices, tables, strict=True):
            device.trainer.rows = rows
            device.trainer.test = rows
            device.accept(card, self.id)
        self.run(15.0)

    def set_rows(self, device, rows):
        device.trainer.test = rows
        super().set_rows(device, rows)

    def add_rows(self):
        """Give the first three devices a second batch, which makes an update due."""
        for device in self.devices[:3]:
            self.set_rows(device, draw_rows(self.task.model, device.number, n_batches=2))

    def read_models(self, number):
        """Return the models that a device serves and exports, as vectors."""
        device = self.devices[number]
        arrays = device.node.get_model_arrays(self.id)
        served = select_prefixed("statistics/", arrays), select_prefixed("weights/", arrays) or None
        _, *exported = find_published_result(device.disk, self.id, self.task)
        return [flatten(fit(self.task, *parts)) for parts in (served, exported)]


def flatten(model):
    name = model.task.model
    if name == "categories":
        return np.array([float(text in model.words()[0]) for text in TEXTS[0]])
    if name in CLASSIFIERS and (KINDS[name].is_trained or KINDS[name].is_boosted):
        return np.tanh(model.decision(PROBES)).ravel()
    if KINDS[name].is_trained or KINDS[name].is_boosted:
        return np.arcsinh(model.predict(PROBES))
    return np.concatenate([np.ravel(array) for array in model.arrays().values()])


@cache
def train_reference(model, mode, fourth, n_batches):
    """Return the model of a network whose fourth device is "missing", "ordinary" or "far"."""
    tables = [draw_rows(model, number, n_batches=n_batches) for number in range(3)]
    if fourth != "missing":
        tables.append(draw_rows(model, 3, has_far_rows=fourth == "far"))
    return Network(model, mode, tables).read_models(0)[0]


# The ways of going


def leave(network, device):
    device.feed(ev.LeaveTask(network.id, erase=True))


def pause(network, device):
    device.feed(ev.PauseSharing())


def expire(network, device):
    device.feed(ev.SetGrant(network.id, Grant(until=device.now() + 1.0)))


def revoke(network, device):
    network.devices[0].feed(ev.RevokePeer(device.peer))


def delete_rows(network, device):
    network.set_rows(device, draw_rows(network.task.model, device.number))


def close_hours(network, device):
    opening = (utc_minute(device.now()) + 600) % DAY_MIN
    device.feed(ev.SetGrant(network.id, Grant(hours=(opening, (opening + 60) % DAY_MIN))))


def unplug(network, device):
    device.feed(ev.ConditionsChanged(DeviceConditions(on_battery=True)))
    device.feed(ev.SetGrant(network.id, Grant(not_on_battery=True)))


def sleep(network, device):
    device.power_off(is_silent=False, is_durable=True)


REMOVALS = (leave, pause, expire, revoke, delete_rows)
ABSENCES = (close_hours, sleep)

BATCHED_MODELS = ("ridge", "k-means", "logistic", "boosted-regressor", "forecast")
"""One model for each way of training. The update policy does not depend on the model otherwise."""

QUICK = {("ridge", "open"), ("ridge", "per-site")}
GATE = {("k-means", "open"), ("ridge", "batched")}
"""The cases outside the full run."""


def list_cases(ways, *, is_in_gate):
    cases = []
    for (model, kind), mode, way in product(KINDS.items(), ("open", "per-site", "batched"), ways):
        if (mode == "open" and kind.is_boosted) or (mode != "open" and not kind.is_summed):
            continue
        if mode == "batched" and model not in BATCHED_MODELS:
            continue
        if ((model, mode) in QUICK | GATE) == is_in_gate:
            marks = () if (model, mode) in QUICK else pytest.mark.slow
            name = f"{model}-{mode}-{way.__name__}"
            cases.append(pytest.param(model, mode, way, id=name, marks=marks))
    return cases


def start(model, mode):
    tables = [draw_rows(model, number, has_far_rows=number == 3) for number in range(4)]
    return Network(model, mode, tables)


def is_trained_by_gossip(task):
    return KINDS[task.model].is_trained and not task.has_private_sums


def assert_models(network, expected, other):
    """Assert that the remaining devices have the `expected` model, and not the `other`."""
    # Gossip training is stochastic. Every other model is a function of the rows.
    tolerance = 0.25 if is_trained_by_gossip(network.task) else 1e-3
    gap = np.linalg.norm(expected - other)
    assert gap > 0.01, "the far rows must matter"
    for number in range(3):
        for model in network.read_models(number):
            assert np.linalg.norm(model - expected) <= tolerance * gap


def check_removal(model, mode, go):
    network = start(model, mode)
    fourth = "ordinary" if go is delete_rows else "missing"
    go(network, network.devices[3])
    network.run(30.0)
    n_batches = 1
    if mode == "batched":
        # The release rule allows the removal only together with the others' new rows.
        held = train_reference(model, mode, "far", 1)
        assert_models(network, held, train_reference(model, mode, fourth, 1))
        n_batches = 2
        network.add_rows()
        network.run(25.0)
    removed = train_reference(model, mode, fourth, n_batches)
    assert_models(network, removed, train_reference(model, mode, "far", n_batches))


def check_absence(model, mode, go):
    network = start(model, mode)
    absent = network.devices[3]
    go(network, absent)
    network.run(1.0)
    went_at = absent.now()
    task = network.task
    # The consent text of gossip training says that added rows can outweigh an absent device. The
    # test of its return covers them.
    n_batches = 1 if is_trained_by_gossip(task) else 2
    if n_batches == 2:
        network.add_rows()
    network.run(80.0)  # A device counts as lost after a minute.
    # A model that needs every device's rows for an update waits, and any other goes on.
    goes_on = task.carries_totals or task.stores_statistics
    held = train_reference(model, mode, "far", n_batches if goes_on else 1)
    assert_models(network, held, train_reference(model, mode, "missing", n_batches))
    assert [entry for entry in absent.disk.sent if entry.at > went_at] == []
    assert "training.restarted" not in [kind for _, _, kind, _ in network.events]


@pytest.mark.parametrize(("model", "mode", "go"), list_cases(REMOVALS, is_in_gate=True))
def test_rows_are_removed(model, mode, go):
    check_removal(model, mode, go)


@pytest.mark.parametrize(("model", "mode", "go"), list_cases((*ABSENCES, unplug), is_in_gate=True))
def test_rows_of_an_absent_device_stay(model, mode, go):
    check_absence(model, mode, go)


@pytest.mark.parametrize(("model", "mode", "go"), list_cases(REMOVALS, is_in_gate=False))
def test_rows_are_removed_from_every_family(model, mode, go):
    check_removal(model, mode, go)


@pytest.mark.parametrize(("model", "mode", "go"), list_cases(ABSENCES, is_in_gate=False))
def test_rows_of_an_absent_device_stay_in_every_family(model, mode, go):
    check_absence(model, mode, go)


@pytest.mark.slow
@pytest.mark.parametrize("model", [name for name, kind in KINDS.items() if kind.is_trained])
def test_rows_that_were_outweighed_during_an_absence_count_again_after_it(model):
    network = start(model, "open")
    assert "can fit them worse if the others add rows" in describe_absence(network.task)
    absent = network.devices[3]
    sleep(network, absent)
    network.add_rows()
    network.run(15.0)
    network.wake(absent)
    network.run(15.0)
    held = train_reference(model, "open", "far", 2)
    assert_models(network, held, train_reference(model, "open", "missing", 2))
    assert "training.restarted" not in [kind for _, _, kind, _ in network.events]


# Restarts and reports


def test_rows_that_were_deleted_while_the_device_was_off_are_removed():
    network = start("k-means", "open")
    device = network.devices[3]
    sleep(network, device)
    delete_rows(network, device)
    network.wake(device)
    network.run(15.0)
    removed = train_reference("k-means", "open", "ordinary", 1)
    assert_models(network, removed, train_reference("k-means", "open", "far", 1))


def test_device_stays_in_across_a_restart_outside_its_hours_and_shares_when_they_begin():
    network = start("ridge", "open")
    first, *_, absent = network.devices
    close_hours(network, absent)
    sleep(network, absent)
    network.wake(absent)
    network.set_rows(absent, draw_rows("ridge", 3, n_batches=2, has_far_rows=True))
    network.run(10.0)
    assert first.get_status(network.id)["rows_total"] == 6 * N_ROWS
    absent.feed(ev.SetGrant(network.id, Grant()))
    network.run(10.0)
    assert first.get_status(network.id)["rows_total"] == 7 * N_ROWS


def test_pause_outside_the_sharing_hours_removes_the_rows():
    network = start("ridge", "open")
    close_hours(network, network.devices[3])
    pause(network, network.devices[3])
    network.run(5.0)
    assert network.devices[0].get_status(network.id)["rows_total"] == 3 * N_ROWS


@pytest.mark.parametrize(
    ("model", "mode"),
    [
        ("ridge", "open"),
        ("ridge", "per-site"),
        pytest.param("k-means", "open", marks=pytest.mark.slow),
    ],
)
def test_owner_is_told_while_nobody_has_heard_of_the_departure(model, mode):
    network = start(model, mode)
    *others, leaver = network.devices
    for device in others:
        sleep(network, device)
    leave(network, leaver)
    network.run(5.0)
    assert leaver.get_status(network.id)["wait"]["cause"] == "unheard"
    for device in others:
        network.wake(device)
    network.run(40.0)
    assert leaver.get_status(network.id)["wait"]["cause"] == "forgotten"
