"""A built-in model under the `robust` protocol, from a scenario file to the simulator's
invariants.
"""

import pytest

from scenarios.scenario import build_world, expand_cells, parse
from scenarios.sim.simulator import Simulation

SCENARIO = """
[scenario]
seeds = [1]
[data]
source = "synthetic"
rows = 1000
[peers]
count = 5
[attack]
kind = "sign_flip"
share = 0.2
[protocol]
model = "logistic"
rounds = ["gossip", "robust"]
[stop]
seconds = 6
"""


@pytest.mark.slow
def test_sign_flipping_peer_ruins_gossip_but_not_robust_rounds():
    outcomes = [
        Simulation(build_world(cell, 1), 1).run()
        for cell in expand_cells(parse(SCENARIO, "attack"))
    ]
    gossip, robust = (sorted(peer["score"] for peer in outcome.peers)[2] for outcome in outcomes)
    assert robust > max(gossip + 0.2, min(peer["alone"] for peer in outcomes[1].peers) - 0.02)
    assert outcomes[1].violations == ()
