"""Fuzz targets that send device sketches and record offers to a node."""

from peer.core.gossip.device_count_sync import DeviceCountSync
from peer.core.overlay.record_offers import MAX_REQUESTS, RecordOffers
from protocol.device_counts import HASH_BYTES, MAX_HASHES, DeviceHashes
from protocol.exchange import Subject
from protocol.record_offers import MAX_TAGS, RecordOffer, RecordRequest, compute_tag
from scenarios.sim.simulator import START, Simulation

from .input_provider import InputProvider
from .training_runs import PEERS, WORLD


def fuzz_device_counts(data: bytes) -> None:
    """Check that a sketch stays bounded, and that it always yields a count and a result."""
    simulation = Simulation(WORLD, 1)
    simulation.run()
    sync = simulation.hosts[0].node.extensions.get(DeviceCountSync)
    participation = sync.context.table.supported[simulation.task_id]
    [link, *_] = sync.links.values()
    provider = InputProvider(data, [simulation.task_id, *PEERS])
    while provider:
        part = participation.parts[provider.choose(["statistics", "weights"])]
        message = draw_sketch(provider, simulation.task_id, part)
        if message is None:
            continue
        sync.on_message(link, message, START + 1.0)
        sync.on_committed(Subject(simulation.task_id, part.name), link.peer)
        assert len(part.devices.hashes) <= MAX_HASHES * HASH_BYTES
        assert 2 <= part.devices.count < 2**40
        sync.before_payload(Subject(simulation.task_id, part.name), link)
        participation.statistics.estimate_pooled()


def draw_sketch(provider, task_id, part):
    if provider.draw_int(3) == 0:
        return provider.draw_message(DeviceCountSync.messages)
    first = provider.choose([0, 1000, 2**32 - MAX_HASHES])
    numbers = range(first, first + provider.choose([1, 100, MAX_HASHES]))
    hashes = b"".join(number.to_bytes(HASH_BYTES, "big") for number in numbers)
    return DeviceHashes(task_id, part.name, *part.sketch_epoch, hashes, provider.draw_int(1) == 0)


def fuzz_record_offers(data: bytes) -> None:
    """Check that offers and requests leave bounded state, and that every request expires."""
    simulation = Simulation(WORLD, 1)
    simulation.run()
    node = simulation.hosts[0].node
    offers = node.extensions.get(RecordOffers)
    [link, *_] = offers.links.values()
    provider = InputProvider(data, [compute_tag(node.record), *PEERS])
    now = START + 1.0
    while provider:
        now += provider.choose([0.0, 0.5, 3.0])
        if provider.draw_int(3) == 0:
            offers.share(link, [node.record])
        message = provider.draw_message((RecordOffer, RecordRequest))
        if message is None:
            continue
        offers.on_message(link, message, now)
        offers.advance(now)
        assert len(offers._requests) <= MAX_REQUESTS
        assert len(offers._offered[link.id]) <= MAX_TAGS
    offers.advance(now + 10.0)
    offers.advance(now + 20.0)
    assert offers.next_deadline() is None
