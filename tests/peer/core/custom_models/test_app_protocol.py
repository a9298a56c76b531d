"""Tests of the steps of a replicated app, on simulated devices with the real core."""

import hashlib
from dataclasses import replace
from random import Random

import numpy as np
import pytest

from peer.core.custom_models.step_aggregation import hash_contributors, select_contributors
from protocol.custom_models.messages import StepOffer
from protocol.custom_models.reply_descriptions import Description, MetricEntry, TensorEntry
from scenarios.sim.custom_models import Script
from scenarios.sim.inputs_and_results import Fault
from tests.peer.core.custom_models.app_simulation import AppSimulation

pytestmark = pytest.mark.slow_file


def simulate(examples, *, seconds_per_step=0.1, **options):
    simulation = AppSimulation(
        [Script(None, count, seconds_per_step) for count in examples], **options
    )
    assert [violation.says for violation in simulation.run().violations] == []
    return simulation


def test_masked_step_gives_the_weighted_mean_to_a_device_without_a_reply():
    record, parts = simulate([10, 20, 30, 0], is_masked=True, steps=2, seconds=5).read_log(3)[-1]
    weight, unit = np.frombuffer(parts[1]).item(), np.frombuffer(parts[2]).item()
    assert (len(record.members), len(record.contributors), weight) == (4, 3, 60)
    assert np.frombuffer(parts[3], "<i4") * unit / weight == pytest.approx(80 / 60)


def test_masked_replies_below_the_quorum_never_leave():
    record, parts = simulate([10, 20, 0, 0], is_masked=True, steps=2, seconds=5).read_log(0)[-1]
    assert (record.contributors, parts) == ((), [])


def test_reply_is_not_summed_again_with_other_contributors():
    members = [bytes([k]) * 32 for k in range(4)]
    offer = StepOffer(bytes(32), 1, 1, 1, 5, bytes(32))
    offers = dict.fromkeys(members, offer) | {
        members[0]: replace(offer, spent_with=hash_contributors(members))
    }
    assert select_contributors(offers, 3) == members
    del offers[members[3]]
    assert select_contributors(offers, 3) == []


def test_open_step_gives_every_reply_and_logs_it_as_unmasked():
    # Audit entries are stored every five seconds.
    simulation = simulate([10, 20, 30], is_masked=False, steps=1, seconds=11)
    assert sorted(bytes(part) for part in simulation.read_log(1)[0][1]) == [b"\0", b"\1", b"\2"]
    assert [
        entry.is_masked for entry in simulation.hosts[1].disk.sent if entry.part == "reply"
    ] == [False, False]


def describe(update, metrics, *, tensor="weights", open_metrics=()):
    """Give a masked input the metrics in a dict, each with the weight 10."""
    entries = [MetricEntry("metrics", name, None) for name in metrics]
    reply = Description(
        [TensorEntry("arrays", tensor, "<f4", (5,))], entries, None, open_metrics
    ).encode()
    numbers = np.array([10.0, 10.0, *metrics.values(), *[0.0] * len(metrics)])
    offer = replace(
        update.offer, size=len(reply), numbers=len(numbers), reply=hashlib.sha256(reply).digest()
    )
    return replace(update, offer=offer, reply=reply, numbers=numbers)


def test_metric_that_one_contributor_lacks_never_enters_the_sum():
    metrics = [{"auc": 7.0, "loss": 1.0}, {"loss": 2.0, "auc": 7.0}, {"loss": 4.0}]

    def alter(number, update):
        return describe(update, metrics[number]) if number < 3 else update

    simulation = simulate([10, 10, 10, 0], is_masked=True, steps=2, seconds=5, alter=alter)
    for number in range(4):
        _, parts = simulation.read_log(number)[-1]
        assert [metric.key for metric in Description.decode(parts[0]).metrics] == ["loss"]
        assert np.frombuffer(parts[1]).tolist() == [30.0, 30.0, 7.0, 0.0]


def test_open_metrics_are_stored_by_contributor_and_logged_as_unmasked():
    def alter(number, update):
        return describe(update, {}, open_metrics=(bytes([number]),))

    simulation = simulate(
        [10] * 3, is_masked=True, open_metrics=True, steps=1, seconds=11, alter=alter
    )
    record, parts = simulation.read_log(0)[0]
    numbers = {simulation.get_protocol(host).me: bytes([host.number]) for host in simulation.hosts}
    assert Description.decode(parts[0]).open_metrics == tuple(
        numbers[peer] for peer in record.contributors
    )
    sent = {(entry.part, entry.is_masked) for entry in simulation.hosts[1].disk.sent}
    assert {("reply", False), ("update", True)} <= sent
    assert ("update", False) not in sent


def test_replies_with_other_tensor_names_are_not_summed():
    def alter(number, update):
        return describe(update, {}, tensor=f"layer{number % 2}")

    simulation = simulate([10] * 3, is_masked=True, steps=1, seconds=3, alter=alter)
    assert simulation.read_log(0) == []
    assert all(
        "different tensors" in simulation.get_protocol(host).offers.conflict
        for host in simulation.hosts
    )


@pytest.mark.parametrize(("odd", "n_steps", "stopped"), [(3, 2, [3]), (0, 0, [1, 2, 3])])
def test_only_devices_that_differ_from_the_author_stop(odd, n_steps, stopped):
    def alter(number, update):
        return (
            replace(update, offer=replace(update.offer, request=b"x" * 32))
            if number == odd
            else update
        )

    simulation = simulate([10] * 4, is_masked=True, steps=2, seconds=3, alter=alter)
    log = simulation.read_log(0)
    assert [len(record.members) for record, _ in log] == [3] * n_steps
    if n_steps:
        assert simulation.get_protocol(simulation.hosts[odd]).me not in log[0][0].members
    else:
        assert [
            host.number
            for host in simulation.hosts
            if simulation.get_protocol(host).offers.conflict
        ] == stopped


@pytest.mark.slow
@pytest.mark.parametrize("is_masked", [True, False])
@pytest.mark.parametrize("seed", range(3))
def test_logs_are_identical_after_crashes(is_masked, seed):
    random = Random(seed)
    times = [random.uniform(0.1, 1.0) for _ in range(2)]
    faults = tuple(
        Fault(at, "crash", (host,), until=at + random.uniform(0.2, 3))
        for host, at in enumerate(times)
    )
    simulation = simulate(
        [10] * 4,
        seconds_per_step=0.001,
        is_masked=is_masked,
        steps=20,
        seconds=60,
        seed=seed,
        faults=faults,
    )
    assert len(simulation.hosts[0].disk.steps) == 20
    assert all(host.disk.steps == simulation.hosts[0].disk.steps for host in simulation.hosts)
