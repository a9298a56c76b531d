"""Cases for the statistics that a participant keeps or deletes across a restart (SPEC 19)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from protocol.cards.task_requirements import STORED_STATISTICS
from protocol.membership.identity import Identity
from protocol.messages import Ping, Pong
from protocol.signed_envelopes import sign_card
from protocol.stored_statistics import (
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
from protocol.tensors import decode, encode

from ...fixtures import ROWS, STATISTICS, Kit
from ...live_network import wait_until
from ...peer_test_harness import Trial
from ...verdicts import Failed, Hung
from ..data_changes_and_leaving import MORE_ROWS
from ..dissemination import revoke_by_root, send_revocations
from ..exchange_fixtures import READY_S, check_arrays_close
from ..secagg.cohort_fixtures import fetch_aggregate
from ..stored_statistics import expect_index, start_task, wait_for_index
from ..task_fixtures import TaskFixture
from .fixtures import restart_case, restart_target
from .membership import revoke_and_restart

Rows = Sequence[Sequence[float]]

NEAR_ROWS: Final = ((3.0, 1.0, -2.0), (0.0, -1.0, 1.0))
FAR_ROWS: Final = ((60.0, 58.0, 61.0), (59.0, 62.0, 57.0), (61.0, 60.0, 63.0))
"""The rows of simulated members. The far ones belong to members that must leave the result."""

REQUEST_S: Final = 1.0
"""Time after which a card that an index has offered counts as not requested."""


class StoredCards:
    """A new task with stored statistics, and a neighbour that forwards cards to the target."""

    def __init__(self, t: Trial) -> None:
        self._trial = t
        self.fixture, self._wire = start_task(t)

    def reconnect(self) -> None:
        self._wire = self._trial.handshake(needs=(STORED_STATISTICS,))

    def forward(self, signer: Identity, number: int, rows: Rows | None) -> None:
        """Make the target store a member's card, which is a withdrawn one if `rows` is None."""
        self._announce(signer, number)
        self._wire.expect(StatisticsRequest, task=self.fixture.id, peer=signer.peer)
        self._wire.send_messages(self._sign(signer, number, rows))
        wait_for_index(self._wire, self.fixture, signer.peer, number)

    def replay(self, signer: Identity, number: int, rows: Rows) -> None:
        """Offer a card that the target must not store, and send it if the target asks for it."""
        self._announce(signer, number)
        self._wire.pause(REQUEST_S)
        self._wire.inbox[:] = [
            message for message in self._wire.inbox if not isinstance(message, StatisticsRequest)
        ]
        self._wire.send_messages(self._sign(signer, number, rows), Ping())
        self._wire.expect_any(Pong, "PONG")

    def expect_signers(self, *others: Identity) -> None:
        """Wait until the target holds its own card and exactly those of the other signers."""
        expected = {self._trial.kit.target.peer, *(signer.peer for signer in others)}

        def check() -> None:
            self.reconnect()
            held = {entry.peer for entry in expect_index(self._wire, self.fixture).entries}
            if held - expected:
                raise Failed("the target holds a card that it must have deleted")
            if expected - held:
                raise Failed("the target has lost a card")

        wait_until(check, "the stored cards", READY_S)

    def expect_result(self, *datasets: Rows) -> None:
        """Wait until the target serves the mean of the statistics of these datasets."""
        pooled = Kit.statistics([row for rows in datasets for row in rows], starter=1.0)
        expected = {name: values / len(datasets) for name, values in pooled.items()}

        def check() -> None:
            answer = fetch_aggregate(self._trial, self.fixture)
            if answer is None:
                raise Failed("the target serves no result")
            result = dict(decode(STATISTICS, answer[1], "f64"))
            check_arrays_close(result, expected, "the result")

        wait_until(check, "their merge", READY_S)

    def expect_no_result(self) -> None:
        """Wait until the target refuses to serve a result."""

        def check() -> None:
            if fetch_aggregate(self._trial, self.fixture) is not None:
                raise Failed(
                    "the target still serves a result, although it holds only its own card"
                )

        wait_until(check, "the merge to end", READY_S)

    def expect_own_card(self, number: int) -> DeviceStatistics:
        """Wait until the target has signed a card with at least this number, and return it."""
        target = self._trial.kit.target.peer
        try:
            wait_for_index(self._wire, self.fixture, target, number)
        except Hung:
            raise Failed(
                f"the target announces no card of its own from number {number} on"
            ) from None
        self._wire.send_messages(StatisticsRequest(self.fixture.id, target))
        _, content = open_statistics(self._wire.expect(StatisticsCard).card)
        return content

    def _announce(self, signer: Identity, number: int) -> None:
        entry = IndexEntry(signer.peer, number, int(self._trial.kit.now))
        self._wire.send_messages(StatisticsIndex(self.fixture.id, (entry,)))

    def _sign(self, signer: Identity, number: int, rows: Rows | None) -> StatisticsCard:
        content = DeviceStatistics(self.fixture.id, number, int(self._trial.kit.now), WITHDRAWN)
        if rows is not None:
            values = encode(STATISTICS, Kit.statistics(rows), "f64", None)
            content = replace(content, state=SHARED, values=values)
        return StatisticsCard(sign_card(STATISTICS_CARD, content.encode(), signer.key))


@restart_case(
    "19.1.4",
    "after a restart: the result holds an absent member's statistics, but no withdrawn ones",
)
def cards_survive(t: Trial) -> None:
    cards = StoredCards(t)
    absent = t.kit.new_member()
    departed = t.kit.new_member()
    cards.forward(absent, 1, FAR_ROWS)
    cards.forward(departed, 1, FAR_ROWS)
    cards.forward(absent, 2, NEAR_ROWS)
    cards.forward(departed, 2, None)
    restart_target(t)
    cards.expect_result(ROWS, NEAR_ROWS)

    # Only the withdrawn card keeps a neighbour from bringing back the earlier one.
    cards.reconnect()
    cards.replay(departed, 1, FAR_ROWS)
    cards.expect_signers(absent, departed)
    cards.expect_result(ROWS, NEAR_ROWS)


@restart_case(
    "19.1.2", "after a restart: the card of replaced rows has a higher number than all stored ones"
)
def card_number_survives(t: Trial) -> None:
    cards = StoredCards(t)
    cards.forward(t.kit.new_member(), 7, NEAR_ROWS)
    restart_target(t)
    cards.reconnect()
    cards.fixture.accept(MORE_ROWS)
    cards.expect_result(MORE_ROWS, NEAR_ROWS)
    cards.expect_own_card(8)


@restart_case(
    "19.2.2", "before and after a restart: a revoked member's statistics are deleted for good"
)
def revoked_statistics_are_deleted(t: Trial) -> None:
    cards = StoredCards(t)
    staying = t.kit.new_member()
    first = t.kit.new_member()
    second = t.kit.new_member()
    cards.forward(staying, 1, NEAR_ROWS)
    cards.forward(first, 1, FAR_ROWS)
    cards.forward(second, 1, FAR_ROWS)
    send_revocations(t, revoke_by_root(t, first.peer))
    cards.expect_signers(staying, second)
    cards.expect_result(ROWS, NEAR_ROWS, FAR_ROWS)

    # This crash may come between storing the revocation and deleting the card.
    revoke_and_restart(t, revoke_by_root(t, second.peer))
    cards.expect_signers(staying)
    cards.expect_result(ROWS, NEAR_ROWS)
    cards.replay(first, 2, FAR_ROWS)
    cards.expect_signers(staying)
    cards.expect_result(ROWS, NEAR_ROWS)


@restart_case(
    "19.1.4",
    "before and after a restart: the only other member's statistics go with its revocation",
)
def last_partner_is_revoked(t: Trial) -> None:
    cards = StoredCards(t)
    partner = t.kit.new_member()
    cards.forward(partner, 1, FAR_ROWS)
    cards.expect_result(ROWS, FAR_ROWS)
    send_revocations(t, revoke_by_root(t, partner.peer))
    cards.expect_no_result()
    restart_target(t)
    cards.expect_no_result()


def check_withdrawal(t: Trial, depart: Callable[[TaskFixture], None]) -> None:
    """Check that a departure just before a crash withdraws the target's statistics and deletes the
    others' cards.
    """
    cards = StoredCards(t)
    cards.forward(t.kit.new_member(), 7, NEAR_ROWS)
    depart(cards.fixture)
    restart_target(t)
    cards.reconnect()
    state = cards.expect_own_card(2).state
    if state != WITHDRAWN:
        raise Failed(f"the card of a peer that has left is {state}")
    cards.expect_signers()


@restart_case("19.1.3", "after a restart: a peer that has left holds only its withdrawn card")
def withdrawal_survives(t: Trial) -> None:
    check_withdrawal(t, TaskFixture.leave)


@restart_case(
    "19.1.3", "after a restart: a peer that has erased the task holds only its withdrawn card"
)
def withdrawal_survives_erasure(t: Trial) -> None:
    check_withdrawal(t, TaskFixture.erase)
