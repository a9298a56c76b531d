"""A fuzz target that sends indices, requests and signed statistics to a node in an open task."""

import numpy as np

from peer.core.gossip.statistics_forwarding import StatisticsForwarding
from peer.learning.encoded_dataset import Rows
from protocol import stored_statistics as stored
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.membership.keys import key_from_seed, peer_id
from protocol.signed_envelopes import sign_card
from protocol.wire import WireError
from scenarios.sim.simulator import START, PeerPlan, Simulation, World, make_member_identity

from .input_provider import InputProvider

ROWS = Rows(np.array([[0.0], [1.0], [3.0]]), np.array([1.0, 2.0, 2.0]))
TASK = draft_task((Column("x", False),), Target("y", ()), "ridge", stores_statistics=True)
WORLD = World(
    (PeerPlan("a", ROWS), PeerPlan("b", None)), ROWS, card=TASK, seconds=1.0, sample_every_s=0.0
)
KEYS = [make_member_identity(0).key, key_from_seed(b"1" * 32), key_from_seed(b"2" * 32)]
PEERS = [peer_id(key) for key in KEYS]


def fuzz_stored_statistics(data: bytes) -> None:
    """Check that the result stays finite, that it keeps this device's own rows, and that no timer
    stays overdue.
    """
    simulation = Simulation(WORLD, 1)
    simulation.run()
    node = simulation.hosts[0].node
    forwarding = node.extensions.get(StatisticsForwarding)
    part = forwarding.context.table.supported[simulation.task_id].statistics
    [link, *_] = forwarding.links.values()
    own_values = np.concatenate(
        [np.ravel(part.own[spec.name]) for spec in part.manifest.tensors]
    ).tobytes()
    provider = InputProvider(data, [simulation.task_id, *PEERS])
    now = START + 1.0
    while provider:
        now += provider.choose([0.0, 1.0, 20.0])
        try:
            forwarding.on_message(link, draw_message(provider, simulation.task_id, own_values), now)
        except WireError:
            continue
        forwarding.advance(now)
        assert all(np.isfinite(values).all() for values in part.result.arrays.values())
        assert forwarding.next_deadline() is None or forwarding.next_deadline() > now
    forwarding.advance(now + 1000.0)
    assert not part.uses_cards or part.result.facts["devices"][PEERS[0].hex()][0] == len(ROWS)


def draw_message(provider, task_id, own_values):
    signer = provider.draw_int(len(KEYS) - 1)
    number = 1 + provider.draw_int(5)
    match provider.draw_int(3):
        case 0:
            return stored.StatisticsIndex(task_id, (stored.IndexEntry(PEERS[signer], number, 0),))
        case 1:
            return stored.StatisticsRequest(task_id, PEERS[signer])
        case 2:
            state = provider.choose([stored.SHARED, stored.WITHDRAWN, stored.RESTRICTED])
            values = bytearray(own_values)
            values[provider.draw_int(len(values) - 1)] ^= provider.draw_int(255)
            content = stored.DeviceStatistics(
                task_id, number, 0, state, bytes(values) if state == stored.SHARED else None
            )
            return stored.StatisticsCard(
                sign_card(stored.STATISTICS_CARD, content.encode(), KEYS[signer])
            )
    return provider.draw_message(StatisticsForwarding.messages)
