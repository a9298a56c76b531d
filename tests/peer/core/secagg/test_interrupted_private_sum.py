"""A private model whose last sum takes most of the budget, interrupted at each phase of a sum."""

import pytest

from peer.core import events as ev
from peer.core.privacy_budgets import PrivacyBudgets
from peer.privacy.accounting import epsilon_to_rho
from peer.privacy.mechanism import GaussianMechanism
from protocol.secagg.input_collection import MaskedInputCollector
from scenarios.sim.inputs_and_results import Latency
from scenarios.sim.network import Barrier
from scenarios.upkeep.secagg_test_network import Consortium

pytestmark = pytest.mark.slow

EPSILON = 8.0
RHO = epsilon_to_rho(EPSILON)

N_SUMS = 5
"""The budget, the ranges, two sums for the scales, and the moments."""

N_PHASES = 9
"""In each sum, three devices mask their inputs, and each input arrives at two devices."""

LAST_SUM = range((N_SUMS - 1) * N_PHASES, N_SUMS * N_PHASES)

PHASES = [2, N_PHASES + 2, *LAST_SUM]
"""One phase of the first sum, one of the first noisy sum, and every phase of the last sum."""

TRAINED = (3, None)
FAILED = (1, "noisy-run-failed")


class Training:
    """Three devices that train a private ridge model, and the noise that they have drawn."""

    def __init__(self, monkeypatch):
        # A private task has no minimum of rows.
        monkeypatch.setattr("scenarios.upkeep.secagg_test_network.MIN_ROWS", 1)
        self.releases = record_calls(monkeypatch, GaussianMechanism, "add_noise")
        self.maskings = record_calls(monkeypatch, MaskedInputCollector, "start_round")
        self.arrivals = record_calls(monkeypatch, MaskedInputCollector, "receive_chunk")
        # Unequal delays keep the phases apart.
        self.world = Consortium(3, latency=Latency(spread=1.0))
        for device in self.world.devices:
            self.world.edit(device, add=200)
        self.task = self.world.create_task(self.world.devices, epsilon=EPSILON)

    def run_until(self, phase):
        self.world.queue.run(60, lambda: len(self.maskings) + len(self.arrivals) >= phase)

    def disconnect(self, numbers):
        """Break the connections of some devices, and lose the messages that are under way."""
        self.barrier = Barrier(frozenset(numbers), is_both=True, is_total=True)
        self.world.network.raise_barrier(self.barrier)
        self.world.network.break_links(numbers, 1.0)

    def reconnect(self):
        self.world.network.lift_barrier(self.barrier)
        for device in self.world.devices:
            for other in self.world.devices[: device.number]:
                device.feed(ev.Candidate(other.address))
        self.world.run(20)

    def restart(self, device):
        device.power_off(is_silent=False)
        self.world.run(1)
        self.world.wake(device)
        self.world.run(20)

    def check_accounts(self):
        spent = [PrivacyBudgets(device.disk).get_spent(self.task) for device in self.world.devices]
        assert max(spent) <= RHO * (1 + 1e-9)
        assert sum(spent) == pytest.approx(sum(release.rho for release in self.releases))

    def list_outcomes(self):
        """Return the number of devices in each model, and the cause that blocks the task."""
        outcomes = []
        for device in self.world.online:
            status = device.get_status(self.task)
            outcomes.append((status["peers"], status["blocked"] and status["wait"]["cause"]))
        return outcomes


def record_calls(monkeypatch, cls, name):
    """Return a list that receives the instance whenever a method is called."""
    instances = []
    method = getattr(cls, name)

    def record(instance, *arguments, **options):
        instances.append(instance)
        return method(instance, *arguments, **options)

    monkeypatch.setattr(cls, name, record)
    return instances


@pytest.fixture
def training(monkeypatch):
    return Training(monkeypatch)


@pytest.mark.parametrize("numbers", [[2], [0, 1, 2]], ids=["one", "all"])
@pytest.mark.parametrize("phase", PHASES)
def test_outage_costs_neither_the_model_nor_new_noise(training, phase, numbers):
    training.run_until(phase)
    training.disconnect(numbers)
    training.world.run(15)
    training.reconnect()
    training.check_accounts()
    assert training.list_outcomes() == [TRAINED] * 3
    assert len(training.releases) == 3 * (N_SUMS - 1)


@pytest.mark.parametrize("phase", PHASES)
def test_restart_loses_the_model_only_if_nobody_got_the_last_total(training, phase):
    training.run_until(phase)
    training.restart(training.world.devices[2])
    training.check_accounts()
    has_total = any(each.step == N_SUMS - 1 and each.is_complete for each in training.maskings)
    assert has_total or phase in LAST_SUM
    assert training.list_outcomes() == [TRAINED if has_total else FAILED] * 3


def test_last_sum_names_the_missing_device_and_waits_longer_than_the_others(training, monkeypatch):
    monkeypatch.setattr("peer.core.secagg.differential_privacy.NOISY_ROUND_TIMEOUT_S", 10)
    monkeypatch.setattr("peer.core.secagg.differential_privacy.DECISIVE_ROUND_TIMEOUT_S", 150)
    a, b, c = training.world.devices
    training.run_until(LAST_SUM[0])
    c.power_off(is_silent=False)
    training.world.run(140)
    assert training.list_outcomes() == [(1, "offline")] * 2
    assert a.get_status(training.task)["wait"]["action"]["devices"] == ["c"]
    training.restart(a)
    assert training.list_outcomes() == [FAILED] * 2
    action = b.get_status(training.task)["wait"]["action"]
    assert (action["kind"], action["devices"]) == ("train-again", ["a"])


def test_device_that_misses_an_input_takes_the_model_from_a_neighbour(training):
    a, _, c = training.world.devices
    training.run_until(LAST_SUM[0])
    sums = a.node._exchanges.secagg
    link_to = sums.link_to
    sums.link_to = lambda peer: None if peer == c.peer else link_to(peer)
    training.world.run(20)
    assert training.list_outcomes() == [TRAINED] * 3
    assert len(training.arrivals) == 6 * N_SUMS - 1


def test_revocation_ends_the_wait(training):
    a, _, c = training.world.devices
    training.run_until(LAST_SUM[0])
    c.power_off(is_silent=False)
    training.world.run(1)
    a.feed(ev.RevokePeer(c.peer))
    training.world.run()
    assert training.list_outcomes() == [FAILED] * 2
