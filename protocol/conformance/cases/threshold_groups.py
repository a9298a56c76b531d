"""Simulated members that invite the tested peer to contribute to a task, under any update policy.

The cases on thresholds are written once against `Group`. Its subclasses differ in how members make
themselves known, and in the message that shows a contribution.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, Final

from protocol.cards.task_record import PER_SITE
from protocol.cards.task_requirements import LEDGER
from protocol.messages import Accept, Entry, Propose, Records, Revocation
from protocol.release_rule.statements import Account, Offer, Stage, Statements, Status

from ..peer_test_harness import Trial
from .data_changes_and_leaving import make_statistics_exchange
from .dissemination import revoke_by_root
from .exchange_fixtures import POLL_S
from .secagg.cohort_fixtures import CARD, CohortMember, connect_member, sign_statement
from .task_fixtures import announce_task, offer_task

OPEN: Final = "open"
BATCHED: Final = "batched"
UPDATE_POLICIES: Final = (BATCHED, PER_SITE, "immediate")


class Group(ABC):
    """A new task, and the simulated members that take part in it."""

    def __init__(self, t: Trial, **changes: Any) -> None:
        self.trial = t
        self.fixture = offer_task(t, **changes)
        self.members: list[CohortMember] = []

    @abstractmethod
    def add_member(self, *, is_fresh: bool) -> None:
        """Connect a member, whose rows are either fresh or were released before."""

    @abstractmethod
    def add_bystanders(self) -> None:
        """Make peers known that count towards no threshold of the task."""

    @abstractmethod
    def invite(self) -> None:
        """Ask for a contribution. This is repeated, because the tested peer may be loading."""

    @abstractmethod
    def is_contribution(self, message: object) -> bool:
        """Return True if a message shows that the tested peer contributes."""

    def add_members(self, n_fresh: int, n_stale: int = 0) -> None:
        for index in range(n_fresh + n_stale):
            self.add_member(is_fresh=index < n_fresh)

    def await_contribution(self, patience_s: float) -> bool:
        """Return True if the tested peer contributes within this time."""
        deadline = self.trial.clock() + patience_s
        while self.trial.clock() < deadline:
            self.invite()
            for member in self.members:
                member.wire.pause(POLL_S / len(self.members))
                if any(map(self.is_contribution, member.wire.inbox)):
                    return True
        return False


class OpenGroup(Group):
    """Members of an open task, who list it in their records and propose exchanges."""

    def __init__(self, t: Trial, **changes: Any) -> None:
        super().__init__(t, **changes)
        self._exchange = make_statistics_exchange(self.fixture)
        self.members.append(CohortMember(self._exchange.me, self._exchange.wire))
        self._n_announced = 0

    def add_member(self, *, is_fresh: bool) -> None:
        # The member that proposes is announced first, because a peer may count it in any case.
        if self._n_announced:
            me = self.trial.kit.new_member()
            self.members.append(CohortMember(me, self.trial.handshake(me)))
        self._n_announced += 1
        announce_task(self.trial, self.members[-1].wire, self.members[-1].me, self.fixture.id)

    def add_bystanders(self) -> None:
        kit = self.trial.kit
        revoked = kit.new_member()
        neighbour = kit.new_member()
        cards = (
            kit.record(neighbour, tasks=(bytes(32),)),
            kit.record(revoked, tasks=(self.fixture.id,)),
            kit.record(kit.new_member(), tasks=(self.fixture.id,), expires=int(kit.now) - 3600),
        )
        revocation = Revocation(revoke_by_root(self.trial, revoked.peer))
        self.trial.handshake(neighbour).deliver(revocation, Records(cards))

    def invite(self) -> None:
        self._exchange.wire.send_messages(self._exchange.proposal(xid=self.trial.kit.xid()))

    def is_contribution(self, message: object) -> bool:
        return isinstance(message, Accept | Propose)


class PlanningGroup(Group):
    """Members of a secure task, who publish offers (SPEC 10)."""

    def add_member(self, *, is_fresh: bool) -> None:
        self.members.append(self._connect(Status.READY, is_fresh=is_fresh))

    def add_bystanders(self) -> None:
        for status in (Status.PAUSED, Status.FROZEN, Status.LEFT):
            self._connect(status, is_fresh=True)

    def invite(self) -> None:
        """Do nothing, because the offers stand."""

    def is_contribution(self, message: object) -> bool:
        return isinstance(message, Entry) and message.permit is not None

    def _connect(self, status: Status, *, is_fresh: bool) -> CohortMember:
        capabilities = list_capabilities(self.fixture.task.updates)
        member = connect_member(self.trial, None, LEDGER, *capabilities)
        account = Account((self.fixture.id,), Stage.PROTECTED, 0, ())
        offer = Offer(self.fixture.id, status, 0, (), is_fresh=is_fresh or None)
        cards = (sign_statement(member.me, account, 1), sign_statement(member.me, offer, 2))
        member.wire.send_messages(Statements(cards))
        return member


def list_capabilities(policy: str | None) -> tuple[str, ...]:
    """Return the capabilities that an update policy needs beyond those of the level `secure`."""
    return (PER_SITE,) if policy == PER_SITE else ()


def create_group(t: Trial, policy: str, **changes: Any) -> Group:
    """Offer the tested peer a task that is `OPEN` or has an update policy."""
    if policy == OPEN:
        return OpenGroup(t, **changes)
    return PlanningGroup(t, **{**CARD, **changes, "updates": policy})
