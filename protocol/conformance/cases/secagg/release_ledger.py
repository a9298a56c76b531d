"""Conformance tests for the release rule: sharing aggregation history, withholding unsafe sums and
opting out (SPEC 10).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import count
from typing import Any

from protocol.cards.task_requirements import LEDGER, SUBMODELS
from protocol.cards.tasks import Thresholds
from protocol.messages import CloseCode, Entry
from protocol.release_rule.plans import Plan, Role
from protocol.release_rule.statements import (
    Account,
    Offer,
    Stage,
    Statements,
    Status,
    Version,
    open_statement,
)
from protocol.secagg.attendance import ABSENT_DEVICES

from ...case import case
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..dissemination import RECORDS, collect_cards
from ..exchange_fixtures import READY_S
from ..task_fixtures import OWNER, accept_task
from .cohort_fixtures import (
    CARD,
    MIN_ROWS,
    CohortMember,
    connect_member,
    make_distinct_rows,
    sign_statement,
)


class ScriptedLedgers:
    """A fixture for testing the release rule, in which the tested peer and simulated peers share a
    new secure aggregation task. `changes` overrides fields of the task.
    """

    def __init__(self, t: Trial, n_partners: int = 2, **changes: Any) -> None:
        self._target, self._sequence = t.kit.target.peer, count(1)
        self.members = [connect_member(t, None, LEDGER) for _ in range(n_partners)]
        fields: dict[str, Any] = {**CARD, "thresholds": Thresholds(MIN_ROWS, 3), **changes}
        self.scope = accept_task(t, make_distinct_rows(t), **fields).id
        self.peers = tuple(sorted([self._target, *(member.me.peer for member in self.members)]))
        self.account = Account((self.scope,), Stage.PROTECTED, 0, ())
        self.target_account = self.account
        self.expect(
            lambda offer: isinstance(offer, Offer) and offer.status == "ready", "a ready offer"
        )

    def declare(self, member: CohortMember, *contents: Account | Offer) -> None:
        cards = tuple(
            sign_statement(member.me, content, next(self._sequence)) for content in contents
        )
        member.wire.send_messages(Statements(cards))

    def offer(self, *are_fresh: bool) -> None:
        for member, is_fresh in zip(self.members, are_fresh, strict=True):
            self.declare(
                member,
                self.account,
                Offer(self.scope, Status.READY, 0, (), is_fresh=is_fresh or None),
            )

    def expect(self, wanted: Callable[[Any], object], what: str) -> None:
        """Wait for the tested peer to send a secure aggregation status report or join message that
        satisfies the predicate `wanted`.
        """

        def matches(message: object) -> bool:
            if not isinstance(message, Statements):
                return (
                    isinstance(message, Entry)
                    and message.task == self.scope
                    and bool(wanted(message))
                )
            contents = [
                statement.content
                for signer, statement in map(open_statement, message.cards)
                if signer == self._target
            ]
            contents = [
                c
                for c in contents
                if self.scope in (c.scopes if isinstance(c, Account) else (c.scope,))
            ]
            self.target_account = next(
                (c for c in contents if isinstance(c, Account)), self.target_account
            )
            return any(map(wanted, contents))

        wire = self.members[0].wire
        while not matches(wire.expect_any(Statements | Entry, what, READY_S)):
            pass

    @property
    def next_version(self) -> Version:
        """The next data version, in which every peer has new rows and is needed for the quorum."""
        return Version(
            self.scope,
            self.target_account.highest + 1,
            len(self.peers),
            self.peers,
            bytes(range(len(self.peers))),
        )


@case("10.1.2", "a statement signed as another kind of card closes the connection", profile=RECORDS)
def wrong_signature(t: Trial) -> None:
    member = t.kit.new_member()
    t.handshake(member, needs=(LEDGER,)).expect_rejection(
        Statements((sign_statement(member, Offer(bytes(32), Status.LEFT, 0, ()), kind="record"),)),
        CloseCode.PROTOCOL,
    )


@case(
    "10.1.3",
    "only the newest statement of an absent member is relayed, regardless of arrival order",
    profile=RECORDS,
)
def newest_statement_relayed(t: Trial) -> None:
    absent, wire = t.kit.new_member(), t.handshake(needs=(LEDGER,))
    older = sign_statement(absent, Offer(bytes(32), Status.LEFT, 0, ()), 1)
    newer = sign_statement(absent, Offer(bytes(32), Status.LEFT, 0, ()), 2)
    wire.deliver(Statements((older, newer, older)))
    if collect_cards(t.handshake(needs=(LEDGER,)), Statements) & {older, newer} != {newer}:
        raise Failed("the target did not relay exactly the newest statement")


@case(
    "10.2.2",
    "two fresh snapshots lead to a request for approval, and three to the permit for a new version",
    profile=OWNER,
)
def quorum_of_fresh_snapshots(t: Trial) -> None:
    check_all_must_be_fresh(ScriptedLedgers(t))


@case(
    "10.2.6",
    "a task with clusters needs a fresh snapshot from each of four members, although its quorum is three",
    profile=OWNER,
)
def clusters_need_all_fresh(t: Trial) -> None:
    check_all_must_be_fresh(
        ScriptedLedgers(
            t, 3, needs=(LEDGER, ABSENT_DEVICES, SUBMODELS), clusters=2, prunes_clusters=True
        )
    )


def check_all_must_be_fresh(ledgers: ScriptedLedgers) -> None:
    """Check that the tested peer asks for approval while one member has no new rows, and starts to
    aggregate once all have them.
    """
    n = len(ledgers.peers)
    others = [True] * (n - 2)
    ledgers.offer(*others, False)
    ledgers.expect(
        lambda offer: (
            isinstance(offer, Offer) and offer.request and len(offer.request.waivers) == n
        ),
        "a request for waivers",
    )
    ledgers.offer(*others, True)
    permit = Plan(ledgers.next_version, dict.fromkeys(ledgers.peers, Role.NEW)).digest(
        ledgers.scope, 0
    )
    ledgers.expect(
        lambda entry: isinstance(entry, Entry) and entry.permit == permit, "ENTRY with the permit"
    )


@case(
    "10.3.2",
    "a partner's waiver is acknowledged, and does not make the target waive",
    profile=OWNER,
)
def waiver_acknowledged(t: Trial) -> None:
    ledgers = ScriptedLedgers(t)
    partner = ledgers.members[1]
    ledgers.declare(
        partner, replace(ledgers.account, stage=Stage.WAIVING, versions=(ledgers.next_version,))
    )
    ledgers.expect(
        lambda _: partner.me.peer + ledgers.scope in (ledgers.target_account.acknowledged or ()),
        "an acknowledgement",
    )
    if ledgers.target_account.stage != "protected":
        raise Failed("the target gave up its protection without its owner's approval")
