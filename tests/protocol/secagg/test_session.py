"""Tests for starting a secure aggregation session. The scenario tests cover complete sessions under
injected faults.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.membership.identity import PeerId
from protocol.secagg.cohort import ParticipantState
from protocol.secagg.session import CohortReady, SecureAggregation

TASK = bytes(32)
ME, ANN, BEN = (PeerId(bytes([k]) * 32) for k in range(3))


class FakeContext:
    """A fake aggregation context in which the peers in `links` are connected."""

    def __init__(self):
        self.links = {ANN: 1, BEN: 2}

    def link_to(self, peer):
        return self.links.get(peer)

    def support_partial_sums(self, peers):
        return True

    def check_egress(self, subject, peer, masked_input):
        return None


def test_session_waits_for_disconnected_member():
    context = FakeContext()
    sums = SecureAggregation(ME, context, Random(1).randbytes)
    standing = ParticipantState(
        members=(ME, ANN, BEN), least=3, highest=9, known=0, permit=bytes(32)
    )
    sums.update_participant(TASK, standing, 0.0)
    entry = sums.tick(1.0)[0].message
    entries = {
        peer: replace(entry, key=X25519PrivateKey.generate().public_key().public_bytes_raw())
        for peer in (ANN, BEN)
    }

    sums.receive(1, ANN, entries[ANN], 1.1)
    del context.links[ANN]
    assert not [
        effect
        for effect in sums.receive(2, BEN, entries[BEN], 1.2)
        if isinstance(effect, CohortReady)
    ]
    context.links[ANN] = 3
    assert [
        effect for effect in sums.peer_connected(3, ANN, 1.3) if isinstance(effect, CohortReady)
    ]
