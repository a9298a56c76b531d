"""The count of devices in a model, and the traffic with which devices learn of each other."""

from collections import Counter
from hashlib import sha256

import numpy as np
import pytest

from peer.core.gossip.state.device_sketch import DeviceSketch
from peer.core.model_state.model_count import count_average
from peer.core.overlay.connection_table import Links
from protocol.messages import Records
from scenarios.sim.simulator import Fault, NetworkConditions, Simulation
from tests.soak.released_devices import make_released_device

from .test_training_run_sync import Network, make_world


def make_sketch(numbers, **fields):
    hashes = b"".join(sha256(str(number).encode()).digest()[:4] for number in numbers)
    return DeviceSketch(hashes[:4], **fields).merge(DeviceSketch(hashes))


def test_sketch_counts_overlapping_sets_exactly_up_to_256():
    sketch = make_sketch(range(200)).merge(make_sketch(range(100, 256)))
    assert (sketch.count, sketch.is_exact) == (256, True)
    assert not sketch.merge(make_sketch([256])).is_exact


@pytest.mark.parametrize("size", [300, 1000, 10_000])
def test_full_sketch_is_within_a_quarter(size):
    for first in range(0, 5 * size, size):
        assert make_sketch(range(first, first + size)).count == pytest.approx(size, rel=0.25)


@pytest.mark.parametrize(
    ("starter", "is_partial", "expected"),
    [
        (1 / 4, False, (4, 40.0, False, False)),
        (1 / 128, False, (4, 40.0, False, True)),
        (1 / 6, True, (6, 60.0, False, False)),
        (1 / 128, True, (4, 40.0, True, True)),
    ],
)
def test_starter_counts_only_where_the_sketch_allows_it(starter, is_partial, expected):
    average = {"starter": np.array(starter), "rows": np.array(10.0)}
    sketch = make_sketch(range(4), is_partial=is_partial)
    assert count_average(average, sketch, 6, is_converged=True) == expected


@pytest.mark.slow
def test_count_under_churn_is_that_of_the_devices_in_the_average():
    faults = [Fault(0.5 + 0.3 * peer, "stop", (peer,), 2.5 + 0.3 * peer) for peer in range(8)]
    world = make_world(12, "gaussian-nb", faults=tuple(faults), period_s=0.5, seconds=6.0)
    simulation = Simulation(world, 1)
    counts = []
    observe = simulation._contributors.observe

    def compare(host, records):
        observe(host, records)
        result = host.disk.results.get((simulation.task_id, "statistics"))
        if result is not None and result.facts["exchanges"] > 0:
            counts.append((result.facts["peers"], simulation._contributors.count(result)))

    simulation._contributors.observe = compare
    simulation.run()
    assert max(counts) == (12, 12)
    assert all(reported == true for reported, true in counts)


@pytest.mark.slow
def test_status_counts_a_sleeping_device_that_the_weights_hold():
    network = Network()
    network.switch_off(2)
    network.run(90.0)
    status = network.devices[0].get_status(network.id)
    assert (status["peers"], status["rows_total"]) == (3, 90)
    assert "is_peers_estimated" not in status


@pytest.mark.slow
def test_older_release_is_not_counted_in_weights_that_it_stays_out_of():
    network = Network(factories={2: make_released_device})
    network.run(10.0)  # In its first exchanges, a model counts all devices of the statistics.
    status = network.devices[0].get_status(network.id)
    assert (status["peers"], status["rows_total"]) == (2, 60)


@pytest.mark.slow
def test_each_record_reaches_each_peer_about_once(monkeypatch):
    sent = Counter()
    send_message = Links.send_message

    def count_records(links, link, message):
        if isinstance(message, Records):
            sent.update((card, link.peer) for card in message.cards)
        return send_message(links, link, message)

    monkeypatch.setattr(Links, "send_message", count_records)
    edges = tuple((peer, (peer + step) % 12) for peer in range(12) for step in (1, 2, 3))
    weather = NetworkConditions(topology=tuple(map(tuple, map(sorted, edges))))
    simulation = Simulation(make_world(12, "gaussian-nb", weather=weather, seconds=1.0), 1)
    simulation.run()
    assert all(len(host.node._view.partners(simulation.task_id)) == 11 for host in simulation.hosts)
    assert sent.total() < 1.2 * len(sent)
