"""Conformance tests for the signed statistics that members of an open task store and forward
(SPEC 19).
"""

from __future__ import annotations

import struct
from dataclasses import replace
from functools import partial
from hashlib import sha256
from operator import attrgetter

from protocol.cards.task_requirements import STORED_STATISTICS
from protocol.exchange import Epoch
from protocol.membership.identity import Identity, PeerId
from protocol.messages import Fetch, Result
from protocol.signed_envelopes import sign_card
from protocol.stored_statistics import (
    MAX_CONTRIBUTORS,
    RESTRICTED,
    SHARED,
    STATISTICS_CARD,
    WITHDRAWN,
    DeviceStatistics,
    IndexEntry,
    StatisticsCard,
    StatisticsIndex,
    StatisticsRequest,
    open_statistics,
)
from protocol.tensors import Arrays, decode, encode

from ..case import case
from ..fixtures import ROWS, STATISTICS, Kit
from ..live_network import wait_until
from ..peer_test_harness import Trial, Wire
from ..reference_statistics import build_manifest
from ..verdicts import Failed
from .exchange_fixtures import READY_S, check_arrays_close, decode_payload, request_result
from .exchange_fixtures import ROWS as OURS
from .restarts.fixtures import restart_case, restart_target
from .task_fixtures import OWNER, TaskFixture, accept_task


def expect_index(wire: Wire, fixture: TaskFixture, what: str = "an index") -> StatisticsIndex:
    """Return the tested peer's next index for this task, skipping those of earlier cases' tasks."""
    index: StatisticsIndex = wire.expect_matching(
        lambda m: isinstance(m, StatisticsIndex) and m.task == fixture.id, what, READY_S
    )
    return index


def start_task(t: Trial) -> tuple[TaskFixture, Wire]:
    """Make the tested peer accept a task with stored statistics. Return once it has announced its
    own card.
    """
    wire = t.handshake(needs=(STORED_STATISTICS,))
    fixture = accept_task(t, ROWS, stores_statistics=True, needs=(STORED_STATISTICS,))
    expect_index(wire, fixture)
    return fixture, wire


def sign_statistics(
    t: Trial, fixture: TaskFixture, signer: Identity, arrays: Arrays
) -> StatisticsCard:
    content = DeviceStatistics(
        fixture.id, 1, int(t.kit.now), SHARED, encode(build_manifest(arrays), arrays, "f64", None)
    )
    return StatisticsCard(sign_card(STATISTICS_CARD, content.encode(), signer.key))


def offer_statistics(
    t: Trial, fixture: TaskFixture, wire: Wire, arrays: Arrays, signer: Identity | None = None
) -> Identity:
    """Forward the card of a member that the tested peer has never met, and return that member."""
    signer = signer or t.kit.new_member()
    wire.send_messages(StatisticsIndex(fixture.id, (IndexEntry(signer.peer, 1, int(t.kit.now)),)))
    wire.expect(StatisticsRequest, task=fixture.id, peer=signer.peer)
    wire.send_messages(sign_statistics(t, fixture, signer, arrays))
    return signer


def wait_for_index(
    wire: Wire, fixture: TaskFixture, signer: bytes, number: int = 1
) -> StatisticsIndex:
    """Return the tested peer's first index that lists a card of `signer` with at least this
    number.
    """
    while True:
        index = expect_index(wire, fixture, f"an index with a card of number {number} or higher")
        if any(entry.peer == signer and entry.number >= number for entry in index.entries):
            return index


def compute_merge_epoch(index: StatisticsIndex) -> Epoch:
    """Return the epoch of the merge of the listed cards, all of which are shared."""
    entries = sorted(index.entries, key=attrgetter("peer"))
    names = b"".join(e.peer + struct.pack(">QQ", e.number, e.signed) for e in entries)
    return Epoch(max(e.number for e in entries), PeerId(sha256(names).digest()))


def check_merge_epoch(result: Result, index: StatisticsIndex) -> None:
    epoch = compute_merge_epoch(index)
    if result.epoch != epoch.number:
        raise Failed(
            f"the merge has the epoch {result.epoch}, not the highest card number {epoch.number}"
        )
    if result.starter != epoch.starter:
        raise Failed(
            "the starter of the merge's epoch is not the hash of its cards in ascending order of peer id"
        )


@case("19.1.3", "a peer that leaves replaces its statistics by a withdrawn card", profile=OWNER)
def withdrawal(t: Trial) -> None:
    fixture, wire = start_task(t)
    wire.send_messages(StatisticsIndex(fixture.id, ()))
    [own] = expect_index(wire, fixture).entries
    fixture.leave()
    wait_for_index(wire, fixture, own.peer, own.number + 1)
    wire.send_messages(StatisticsRequest(fixture.id, own.peer))
    _, content = open_statistics(wire.expect(StatisticsCard).card)
    if content.state != WITHDRAWN:
        raise Failed(f"the card of a peer that has left is {content.state}")


@restart_case("19.1.3", "before and after a restart: rows that return get a new card")
def earlier_rows_return(t: Trial) -> None:
    fixture, wire = start_task(t)
    number = 1
    for step, rows in enumerate([ROWS + OURS, ROWS, ROWS + OURS]):
        if step == 2:
            restart_target(t)
            wire = t.handshake(needs=(STORED_STATISTICS,))
        fixture.accept(rows)
        wait_for_index(wire, fixture, t.kit.target.peer, number + 1)
        wire.send_messages(StatisticsRequest(fixture.id, t.kit.target.peer))
        _, content = open_statistics(wire.expect(StatisticsCard).card)
        number = content.number
        values = decode_payload(STATISTICS, content.values or b"", "f64")
        expected = Kit.statistics(rows, starter=float(values["starter"]))
        check_arrays_close(values, expected, f"the card after change {step + 1} of the rows")


@case("19.1.4", "the result is the mean of the stored statistics", profile=OWNER)
def result_is_the_mean(t: Trial) -> None:
    fixture, wire = start_task(t)
    # One index offers several cards, which the target may request in any order.
    lowest, *signers = sorted((t.kit.new_member() for _ in range(4)), key=attrgetter("peer"))
    entries = tuple(IndexEntry(signer.peer, 1, int(t.kit.now)) for signer in signers)
    cards: dict[bytes, StatisticsCard] = {
        signer.peer: sign_statistics(t, fixture, signer, Kit.statistics(OURS * n_copies))
        for n_copies, signer in enumerate(signers, 1)
    }
    wire.send_messages(StatisticsIndex(fixture.id, entries))
    while cards:
        request = wire.expect_matching(
            lambda m: isinstance(m, StatisticsRequest) and m.peer in cards,
            "a request for each offered card",
        )
        wire.send_messages(cards.pop(request.peer))
    # The order of arrival must differ from that of the ids.
    offer_statistics(t, fixture, wire, Kit.statistics(OURS * 4), lowest)
    index = wait_for_index(wire, fixture, lowest.peer)
    xid = t.kit.xid()
    wire.send_messages(Fetch(xid=xid, task=fixture.id, part="statistics"))
    result = wire.expect(Result, xid=xid)
    pooled = Kit.statistics(ROWS + OURS * (1 + 2 + 3 + 4), starter=1.0)
    expected = {name: values / (2 + len(signers)) for name, values in pooled.items()}
    check_arrays_close(
        decode(STATISTICS, wire.receive_payload(xid, result.size), "f64"), expected, "the result"
    )
    check_merge_epoch(result, index)


def replace_card(
    fixture: TaskFixture, wire: Wire, signer: Identity, number: int, state: str
) -> None:
    """Forward a member's card that has no values, and wait until the tested peer has stored it."""
    content = DeviceStatistics(fixture.id, number, int(fixture.trial.kit.now), state)
    entry = IndexEntry(signer.peer, number, content.signed)
    wire.send_messages(StatisticsIndex(fixture.id, (entry,)))
    wire.expect(StatisticsRequest, task=fixture.id, peer=signer.peer)
    wire.send_messages(StatisticsCard(sign_card(STATISTICS_CARD, content.encode(), signer.key)))
    wait_for_index(wire, fixture, signer.peer, number)


def check_merge_is_prevented(t: Trial, n_shared: int, *, is_restricted: bool) -> None:
    """Check that one more card prevents the merge of `n_shared` cards, until it is withdrawn."""
    fixture, wire = start_task(t)
    obstacle = t.kit.new_member()
    if is_restricted:
        replace_card(fixture, wire, obstacle, 1, RESTRICTED)
    else:
        offer_statistics(t, fixture, wire, Kit.statistics(OURS), obstacle)
    signers = [
        offer_statistics(t, fixture, wire, Kit.statistics(OURS)) for _ in range(n_shared - 1)
    ]
    index = wait_for_index(wire, fixture, signers[-1].peer)
    others = replace(index, entries=tuple(e for e in index.entries if e.peer != obstacle.peer))
    merge = compute_merge_epoch(others)

    def fetch_starter() -> bytes | None:
        found = request_result(t, t.handshake(), fixture.id)
        return found[0].starter if found else None

    if fetch_starter() in (merge.starter, compute_merge_epoch(index).starter):
        cause = "a `restricted` card" if is_restricted else f"{n_shared + 1} `shared` cards"
        raise Failed(f"the target serves a merge although it holds {cause}")
    replace_card(fixture, wire, obstacle, 2, WITHDRAWN)

    def check_merge() -> None:
        if fetch_starter() != merge.starter:
            raise Failed(f"the target does not serve the merge of {n_shared} `shared` cards")

    wait_until(check_merge, "the merge after a withdrawal", READY_S)


case("19.1.4", "a restricted card prevents a merge, and a withdrawn one does not", profile=OWNER)(
    partial(check_merge_is_prevented, n_shared=2, is_restricted=True)
)
case("19.1.4", "64 shared cards are merged, and 65 are not", profile=OWNER, varies_setting=True)(
    partial(check_merge_is_prevented, n_shared=MAX_CONTRIBUTORS, is_restricted=False)
)


@case("19.2.1", "malformed messages about stored statistics are skipped", profile=OWNER)
def malformed_messages(t: Trial) -> None:
    wire = t.handshake(needs=(STORED_STATISTICS,))
    wire.check_malformed_are_skipped(StatisticsIndex, StatisticsRequest, StatisticsCard)


@case("19.2.2", "unsolicited and impossible statistics are not stored", profile=OWNER)
def ignored_cards(t: Trial) -> None:
    fixture, wire = start_task(t)
    valid = Kit.statistics(OURS)
    unsolicited = t.kit.new_member()
    wire.send_messages(sign_statistics(t, fixture, unsolicited, valid))
    impossible = offer_statistics(
        t, fixture, wire, {name: 1e30 * values for name, values in valid.items()}
    )
    honest = offer_statistics(t, fixture, wire, valid)
    stored = {entry.peer for entry in wait_for_index(wire, fixture, honest.peer).entries}
    if stored & {unsolicited.peer, impossible.peer}:
        raise Failed("the target stored a card that it must ignore")
