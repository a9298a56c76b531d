"""The participants that have missed a deadline. A round does not wait for them until they train
fast enough again.
"""

from __future__ import annotations

from collections.abc import Iterable

from protocol.membership.identity import PeerId

from .peer_messaging import Channel


class Stragglers:
    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self.turns: dict[PeerId, int] = {}
        """The turn in which each straggler missed a deadline."""

    def mark(self, late: Iterable[PeerId]) -> None:
        peers = self._channel.peers
        self.turns |= {peer: peers[peer].turn for peer in late if peer in peers}

    def clear(self, punctual: Iterable[PeerId]) -> None:
        for peer in punctual:
            self.turns.pop(peer, None)

    def list_awaited(self, own_ms: int, deadline_s: float, n_rounds: int) -> list[PeerId]:
        """Return the peers to wait for, after `n_rounds` and a turn here that took `own_ms`."""
        peers = self._channel.peers
        punctual_ms = [status.took_ms for peer, status in peers.items() if peer not in self.turns]
        usual_ms = max([own_ms, *punctual_ms])
        limit_ms = usual_ms + 1000 * deadline_s
        active = [
            peer
            for peer, status in peers.items()
            if status.phase != "finished" and (status.phase != "idle" or n_rounds == 0)
        ]
        return [
            p
            for p in active
            if p not in self.turns
            or (self.turns[p] != peers[p].turn and peers[p].took_ms <= limit_ms)
        ]
