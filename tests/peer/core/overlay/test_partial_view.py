"""Tests of the neighbour table, dial scheduling and loss detection."""

from __future__ import annotations

from random import Random

import pytest

from peer.core.events import AddressSource
from peer.core.overlay.partial_view import (
    LOST_AFTER_DIALS,
    MAX_BACKOFF_S,
    MAX_CANDIDATES,
    MAX_EXTRA_NEIGHBOURS,
    MAX_NEIGHBOURS,
    NEAREST,
    OUTAGE_S,
    SAMPLE,
    STALL_BACKOFF_S,
    DialBackoff,
    View,
)
from protocol.membership.identity import PeerId, key_from_seed, peer_id
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.wire import WireError

ME = PeerId(b"m" * 32)
TASK = b"t" * 32


def view() -> View:
    return View(ME, "me", Random(1), lost_after_s=30.0)


def card(
    number: int,
    sequence: int = 1,
    addresses: tuple[str, ...] | None = None,
    tasks: tuple[bytes, ...] = (),
    expires: int = 10**6,
) -> bytes:
    where = (
        addresses if addresses is not None else (f"10.0.{number // 250}.{number % 250 + 1}:8786",)
    )
    return sign_record(
        PeerRecord(sequence, f"peer-{number}", where, tasks, expires),
        key_from_seed(number.to_bytes(32, "big")),
    )


def known(number: int) -> PeerId:
    return peer_id(key_from_seed(number.to_bytes(32, "big")))


def list_dials(
    of: View,
    now: float,
    wanted: set[PeerId] | None = None,
    room: int = 8,
    only_wanted: bool = False,
) -> list[object]:
    return list(of.select_dials(now, wanted or set(), room, only_wanted=only_wanted))


def test_candidate_is_redialled_with_backoff() -> None:
    seen = view()
    seen.add_candidate(("10.0.0.9", 1), 0.0, AddressSource.SETTINGS)
    assert list_dials(seen, 0.0) == [(("10.0.0.9", 1), None)]
    assert list_dials(seen, 0.0) == []
    waits, now = [], 0.0
    for _ in range(10):
        seen.dial_failed(("10.0.0.9", 1), now)
        deadline = seen.next_deadline(now)
        assert deadline is not None
        waits.append(deadline - now)
        now = deadline
        assert list_dials(seen, now) == [(("10.0.0.9", 1), None)]
    assert waits[0] <= 1.0
    assert MAX_BACKOFF_S / 2 <= waits[-1] <= MAX_BACKOFF_S


def test_discovered_candidate_is_dropped_after_three_failures() -> None:
    seen = view()
    seen.add_candidate(("10.0.0.9", 1), 0.0)
    for k in range(LOST_AFTER_DIALS):
        assert list_dials(seen, k * 100.0)
        seen.dial_failed(("10.0.0.9", 1), k * 100.0)
    assert list_dials(seen, 1e4) == []


def test_candidates_are_bounded() -> None:
    seen = view()
    for k in range(MAX_CANDIDATES * 2):
        seen.add_candidate((f"10.0.{k // 250}.{k % 250}", 1), 0.0)
    assert len(seen.select_dials(0.0, set(), 10_000, only_wanted=False)) == MAX_CANDIDATES


def test_neighbours_are_bounded_and_linked_ones_are_kept() -> None:
    seen = view()
    seen.add_record(card(0), 0.0)
    seen.on_connected(known(0), 1, None)
    for k in range(1, MAX_NEIGHBOURS + 20):
        seen.add_record(card(k), 0.0)
    assert len(seen.neighbours) == MAX_NEIGHBOURS
    assert known(0) in seen.neighbours


def make_bounded_view(limit: int = 4) -> View:
    return View(ME, "me", Random(1), lost_after_s=30.0, max_neighbours=limit)


def test_view_shrinks_to_limit_after_links_close() -> None:
    seen = make_bounded_view()
    for k in range(23):
        seen.on_connected(known(k), k, None)
        seen.add_record(card(k), 0.0)
        seen.record_activity(known(k), float(k))
    seen.record_exchange(known(3))
    seen.forget_idle(1000.0)
    assert len(seen.neighbours) == 23, "never a neighbour with a link"
    for k in range(2, 23):
        seen.on_disconnected(known(k), k, 1000.0)
        seen.neighbours[known(k)].silent_since = 1000.0
    seen.forget_idle(1059.0)
    assert len(seen.neighbours) == 23, "it is not known yet whether they are lost"
    seen.forget_idle(1060.0)
    assert set(seen.neighbours) == {known(0), known(1), known(3), known(22)}, (
        "linked, exchanged with, heard last"
    )
    assert len(seen.take_forgotten()) == 19
    assert seen.add_record(card(30), 1060.0) is None


def test_view_stays_bounded_under_churn() -> None:
    seen = make_bounded_view()
    for k in range(200):
        seen.on_connected(known(k), k, None)
        seen.record_activity(known(k), 1.0)
        seen.on_disconnected(known(k), k, 1.0)
        assert len(seen.neighbours) <= 4 + MAX_EXTRA_NEIGHBOURS


def test_forgotten_records_are_reported_once() -> None:
    seen = make_bounded_view()
    seen.load(
        {known(k): card(k, expires=5 if k == 2 else 100) for k in range(6)}
        | {known(9): b"no record"},
        [],
        10.0,
    )
    assert seen.take_forgotten() == [known(2), known(5), known(9)]
    seen.forget(known(0))
    seen.forget(known(1))
    assert seen.add_record(card(0), 10.0) is not None
    assert seen.take_forgotten() == [known(1)], "the other is known again"
    assert seen.take_forgotten() == []


def test_sample_includes_recipients_own_record() -> None:
    seen = view()
    for k in range(SAMPLE * 3):
        seen.add_record(card(k), 0.0)
        seen.record_activity(known(k), 0.0)
    for k in range(10):
        told = seen.sample(known(k))
        assert card(k) in told
        assert len(told) == SAMPLE


def test_newest_record_wins() -> None:
    seen = view()
    assert seen.add_record(card(1, 5, tasks=(TASK,)), 0.0) is not None
    assert seen.add_record(card(1, 4), 0.0) is None
    assert [n.peer for n in seen.partners(TASK)] == [known(1)]
    assert seen.add_record(card(1, 6), 0.0) is not None
    assert seen.partners(TASK) == []


def test_full_view_prefers_nearest_ids() -> None:
    seen, everybody = make_bounded_view(NEAREST + 8), range(300)
    for number in everybody:
        seen.add_record(card(number), 0.0)
    place = int.from_bytes(ME, "big")
    near = sorted(map(known, everybody), key=lambda peer: int.from_bytes(peer, "big") ^ place)[
        :NEAREST
    ]
    assert len(seen.neighbours) == NEAREST + 8
    assert set(near) <= set(seen.neighbours)


def test_forged_own_and_expired_records_are_rejected() -> None:
    seen = view()
    good = card(1)
    with pytest.raises(WireError):
        seen.add_record(good[:-1] + bytes([good[-1] ^ 1]), 0.0)
    assert seen.add_record(card(1, expires=5), 6.0) is None
    own = View(known(1), "me", Random(1), 30.0)
    assert own.add_record(good, 0.0) is None


def test_wanted_neighbours_take_dial_priority() -> None:
    seen = view()
    for k in range(20):
        seen.add_record(card(k), 0.0)
    assert list_dials(seen, 0.0, {known(13)}, only_wanted=True) == [
        (("10.0.0.14", 8786), known(13))
    ]
    assert len(list_dials(seen, 0.0, room=3)) == 3


def test_all_addresses_of_a_neighbour_are_tried_in_turn() -> None:
    seen = view()
    seen.add_record(card(1, addresses=("10.0.0.1:1", "10.0.0.2:2")), 0.0)
    tried = []
    for k in range(4):
        [(address, _)] = seen.select_dials(k * 1000.0, set(), 8, only_wanted=False)
        tried.append(address)
        seen.dial_failed(address, k * 1000.0)
    assert tried == [("10.0.0.1", 1), ("10.0.0.2", 2)] * 2


def test_dial_succeeds_only_after_hello() -> None:
    refused = view()
    refused.add_record(card(1), 0.0)
    waits, now = [], 0.0
    for link in range(6):
        [(address, peer)] = refused.select_dials(now, set(), 8, only_wanted=False)
        assert peer is not None
        refused.on_connected(peer, link, address)
        refused.on_disconnected(peer, link, now)
        deadline = refused.next_deadline(now)
        assert deadline is not None
        waits.append(deadline - now)
        now = deadline
    assert waits[-1] > 4 * waits[0]


def test_silent_and_unreachable_neighbour_is_lost() -> None:
    seen = view()
    seen.add_record(card(1, tasks=(TASK,)), 0.0)
    seen.on_connected(known(1), 1, None)
    seen.on_hello(known(1))
    seen.record_activity(known(1), 0.0)
    assert seen.mark_lost(100.0) == []
    seen.on_disconnected(known(1), 1, 100.0)
    assert seen.mark_lost(100.0) == []
    now = 100.0
    while not (lost := seen.mark_lost(now)):
        for address, _ in seen.select_dials(now, set(), 8, only_wanted=False):
            seen.dial_failed(address, now)
        now += 1.0
    assert now < 120.0
    assert [n.peer for n in lost] == [known(1)]
    assert seen.mark_lost(now) == []
    assert seen.partners(TASK) == []
    seen.record_activity(known(1), now)
    assert [n.peer for n in seen.partners(TASK)] == [known(1)]


def test_a_peer_never_heard_from_is_never_lost() -> None:
    seen = view()
    seen.add_record(card(1), 0.0)
    assert seen.mark_lost(1e9) == []


def test_own_address_is_not_redialled() -> None:
    seen = view()
    seen.add_candidate(("10.0.0.9", 1), 0.0, AddressSource.SETTINGS)
    list_dials(seen, 0.0)
    seen.discard_own_address(("10.0.0.9", 1))
    assert list_dials(seen, 1e6) == []


def test_backoff_resets_after_success() -> None:
    wait = DialBackoff()
    for _ in range(10):
        wait.failed(0.0, Random(1))
    wait.succeeded()
    assert wait.is_ready(0.0)
    wait.failed(0.0, Random(1))
    assert wait.not_before <= 1.0


def test_rediscovered_neighbour_is_dialled_immediately() -> None:
    seen = view()
    seen.add_record(card(1), 0.0)
    now = 0.0
    for _ in range(8):
        [(address, _)] = seen.select_dials(now, set(), 8, only_wanted=False)
        seen.dial_failed(address, now)
        deadline = seen.next_deadline(now)
        assert deadline is not None
        waited, now = deadline - now, deadline
    assert waited > 20.0
    seen.select_dials(now, set(), 8, only_wanted=False)
    seen.dial_failed(("10.0.0.2", 8786), now)
    seen.add_candidate(("10.0.0.2", 8786), now + 1.0)
    assert list_dials(seen, now + 1.0) == [(("10.0.0.2", 8786), known(1))]


def test_a_neighbour_that_died_while_this_daemon_was_off_is_lost() -> None:
    for met, lost in (([known(1)], [known(1)]), ([], [])):
        seen = view()
        seen.load({known(1): card(1)}, met, 0.0)
        for k in range(LOST_AFTER_DIALS):
            address, peer = seen.select_dials(k * 100.0, set(), 8, only_wanted=False)[0]
            assert peer == known(1)
            seen.dial_failed(address, k * 100.0)
        assert [n.peer for n in seen.mark_lost(300.0)] == lost


def test_stall_backoff_doubles_per_peer() -> None:
    seen = view()
    for k in (1, 2):
        seen.add_record(card(k), 0.0)
    for k in range(6):
        wait = min(STALL_BACKOFF_S * 2**k, MAX_BACKOFF_S)
        seen.record_stall(known(1), 100.0)
        assert seen.is_in_backoff(known(1), 100.0 + wait - 0.1)
        assert not seen.is_in_backoff(known(1), 100.0 + wait)
        assert not seen.is_in_backoff(known(2), 100.0)
    seen.record_exchange(known(1))
    assert not seen.is_in_backoff(known(1), 100.0)
    seen.record_stall(known(1), 200.0)
    assert not seen.is_in_backoff(known(1), 200.0 + STALL_BACKOFF_S)


def test_outage_clears_stall_backoff() -> None:
    seen = view()
    seen.add_record(card(1), 0.0)
    seen.record_activity(known(1), 100.0)
    seen.record_stall(known(1), 103.0)
    seen.record_activity(known(1), 110.0)
    assert seen.is_in_backoff(known(1), 110.0), "it was there all the time"
    seen.record_stall(known(1), 113.0)
    seen.record_activity(known(1), 110.0 + OUTAGE_S)
    assert not seen.is_in_backoff(known(1), 110.0 + OUTAGE_S), (
        "it was silent as only a cut connection is"
    )


def test_only_wanted_peers_set_deadline_when_links_suffice() -> None:
    seen = view()
    for k in range(30):
        seen.add_record(card(k), 0.0)
    assert seen.next_deadline(5.0) == 5.0
    assert seen.next_deadline(5.0, set(), only_wanted=True) is None
    assert seen.next_deadline(5.0, {known(3)}, only_wanted=True) == 5.0
    assert list_dials(seen, 5.0, set(), only_wanted=True) == []


def test_partner_counts_follow_view_changes() -> None:
    seen = view()
    assert (seen.partners(TASK), seen.count_present(TASK)) == ([], 0)
    seen.add_record(card(1, tasks=(TASK,)), 0.0)
    assert (len(seen.partners(TASK)), seen.count_present(TASK)) == (1, 0)
    seen.record_activity(known(1), 1.0)
    assert seen.count_present(TASK) == 1
    seen.add_record(card(1, 2), 2.0)
    assert (seen.partners(TASK), seen.count_present(TASK)) == ([], 0)
    seen.add_record(card(1, 3, tasks=(TASK,)), 3.0)
    seen.forget(known(1))
    assert (seen.partners(TASK), seen.count_present(TASK)) == ([], 0)


def test_neighbours_that_share_an_address_are_both_redialled() -> None:
    seen = view()
    for number in (1, 2):
        seen.add_record(card(number, addresses=("10.0.0.9:8786",)), 0.0)
    for now in (0.0, 100.0):
        dialled = set()
        while batch := list_dials(seen, now):
            for address, peer in batch:
                dialled.add(peer)
                seen.dial_failed(address, now)
        assert dialled == {known(1), known(2)}
