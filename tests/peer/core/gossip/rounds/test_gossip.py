"""Tests of gossip timing and partner selection."""

from __future__ import annotations

import itertools
from collections import Counter
from random import Random

import pytest

from peer.core.gossip.rounds import USUAL_PERIOD_S
from peer.core.gossip.rounds.gossip import (
    CONVERGED_AFTER,
    QUIET_PERIOD_S,
    SHORTEST_PERIOD_S,
    GossipRounds,
)
from protocol.membership.identity import PeerId


def rounds(period_s: float | None = 1.0) -> GossipRounds:
    return GossipRounds(period_s, Random(1))


def periods(of: GossipRounds, count: int) -> list[float]:
    found = []
    for _ in range(count):
        of.began(0.0)
        found.append(of.due)
    return found


def test_period_has_twenty_percent_jitter() -> None:
    found = periods(rounds(), 500)
    assert 0.8 <= min(found) < 0.85
    assert 1.15 < max(found) <= 1.2
    assert abs(sum(found) / len(found) - 1.0) < 0.02


def test_period_is_at_least_twice_exchange_duration() -> None:
    slow = rounds()
    for _ in range(50):
        slow.committed(5.0, False, 0.0)
    assert min(periods(slow, 100)) >= 2 * 5.0 * 0.8


@pytest.mark.parametrize(
    ("took_s", "period_s"),
    [(0.0001, SHORTEST_PERIOD_S), (0.01, 0.1), (0.1, USUAL_PERIOD_S), (1.0, 2.0)],
    ids=["next to nothing", "as on a LAN", "a slow link", "a very slow link"],
)
def test_period_adapts_to_exchange_duration_before_convergence(
    took_s: float, period_s: float
) -> None:
    moving = rounds(None)
    moving.began(0.0)
    moving.committed(took_s, False, took_s)
    assert moving.due <= took_s + period_s * 1.2, (
        "the first exchange shows how quick they are, and the next does not wait as if it had not"
    )
    found = periods(moving, 500)
    assert abs(sum(found) / len(found) / period_s - 1.0) < 0.02


def test_fast_network_slows_down_after_convergence() -> None:
    calm = rounds(None)
    for _ in range(CONVERGED_AFTER):
        calm.committed(0.001, True, 0.0)
    assert min(periods(calm, 100)) >= USUAL_PERIOD_S * 0.8


def test_idle_backoff_resets_on_change() -> None:
    calm = rounds()
    for _ in range(CONVERGED_AFTER):
        calm.committed(0.01, True, 0.0)
    assert calm.is_settled
    for _ in range(20):
        calm.committed(0.01, True, 0.0)
    calm.began(0.0)
    assert QUIET_PERIOD_S * 0.8 <= calm.due <= QUIET_PERIOD_S * 1.2
    calm.committed(0.01, False, 5.0)
    assert not calm.is_settled
    assert calm.due <= 5.0 + 1.0 * 0.2


def test_agreement_before_a_change_does_not_count_towards_convergence() -> None:
    schedule = rounds()
    first, second, third = (PeerId(bytes([number]) * 32) for number in range(3))
    for partner, is_still in [(first, True), (second, True), (third, False)]:
        schedule.meets(partner, 3)
        schedule.committed(0.01, is_still, 0.0)
    for _ in range(CONVERGED_AFTER):
        schedule.committed(0.01, True, 0.0)
    assert not schedule.is_settled


def test_failed_exchanges_retry_with_backoff() -> None:
    failing = rounds(60.0)
    waits = []
    for _ in range(6):
        failing.began(0.0)
        failing.failed(0.0)
        waits.append(failing.due)
    assert waits[0] < 0.5
    assert all(a < b for a, b in itertools.pairwise(waits))


def test_partner_choice_is_uniform_and_order_independent() -> None:
    peers = [PeerId(bytes([k]) * 32) for k in range(5)]
    one, other = rounds(), rounds()
    drawn = [one.partner(peers) for _ in range(2000)]
    assert drawn == [other.partner(peers[::-1]) for _ in range(2000)]
    assert all(330 < count < 470 for count in Counter(drawn).values())
    assert rounds().partner([]) is None


@pytest.mark.parametrize(
    ("n_partners", "is_still", "is_prompt"), [(1, True, False), (2, True, True), (2, False, True)]
)
def test_further_partner_ends_the_long_pause_of_a_converged_peer(
    n_partners: int, is_still: bool, is_prompt: bool
) -> None:
    partner = PeerId(bytes(32))
    calm = rounds()
    for _ in range(20):
        calm.meets(partner, 1)
        calm.committed(0.01, True, 0.0)
    calm.began(0.0)
    calm.meets(partner, n_partners)
    calm.committed(0.01, is_still, 0.0)
    assert (calm.due < 1.0) == is_prompt
