"""The registry of training protocols, which maps the name in a task definition to its
"module:Class" in `peer.core.gossip.rounds`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

ROUNDS: Final[Mapping[str, str]] = {
    "gossip": "gossip:GossipRounds",
    # The schedule is the same, but weights are combined by `gossip/state/robust_rule.py`.
    "robust": "gossip:GossipRounds",
}
