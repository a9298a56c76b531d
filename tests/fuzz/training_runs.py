"""A fuzz target that sends training runs, scalings and contributors to a node that trains by
gossip.
"""

import numpy as np

from peer.core.gossip.training_run_sync import TrainingRunSync
from peer.learning.encoded_dataset import Rows
from protocol.training_runs import Contributor, SharedScaling, TrainingState
from protocol.wire import WireError
from scenarios.sim.simulator import START, PeerPlan, Simulation, World, make_member_identity

from .input_provider import InputProvider

ROWS = Rows(np.array([[0.0], [1.0], [3.0]]), np.array([1.0, 2.0, 2.0]))
WORLD = World(
    (PeerPlan("a", ROWS), PeerPlan("b", ROWS)), ROWS, "linear-sgd", seconds=1.0, sample_every_s=0.0
)
PEERS = [make_member_identity(number).peer for number in range(3)]


def fuzz_training_runs(data: bytes) -> None:
    """Check that the weights stay finite, and that the run and its revision never go back."""
    simulation = Simulation(WORLD, 1)
    simulation.run()
    sync = simulation.hosts[0].node.extensions.get(TrainingRunSync)
    participation = sync.context.table.supported[simulation.task_id]
    weights = participation.gossip_weights
    [link, *_] = sync.links.values()
    values = np.concatenate(
        [
            np.ravel(weights.scale.arrays[spec.name])
            for spec in participation.statistics.manifest.tensors
        ]
    ).tobytes()
    provider = InputProvider(data, [simulation.task_id, *PEERS])
    now = START + 1.0
    while provider:
        now += provider.choose([0.0, 1.0, 20.0])
        before = (weights.state.run.number, weights.state.run.revision)
        try:
            message = draw_message(provider, simulation.task_id, values)
        except WireError:
            continue
        sync.on_message(link, message, now)
        sync.advance(now)
        sync.on_other_scaling(simulation.task_id, link, now)
        assert (weights.state.run.number, weights.state.run.revision) >= before
        assert all(
            np.isfinite(array).all()
            for array in (
                *weights.state.replica.weights.values(),
                *weights.state.replica.control.values(),
            )
        )


def draw_message(provider, task_id, valid_values):
    if provider.draw_int(3) == 0:
        return provider.draw_message(TrainingRunSync.messages)
    values = bytearray(valid_values)
    values[provider.draw_int(len(values) - 1)] ^= provider.draw_int(255)
    scaling = SharedScaling(
        provider.choose([1, 5, 9, 2**40]), provider.choose([False, True]), bytes(values)
    )
    contributor = Contributor(
        provider.choose(PEERS), provider.choose([0, 1, 2**64 - 1]), provider.draw_int(7) == 0
    )
    return TrainingState(
        task_id, provider.choose([0, 1, 2, 2**40]), (contributor,), provider.choose([scaling, None])
    )
