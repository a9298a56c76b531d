"""The model of a member's records, task cards and revocations (SPEC 3.3, 4.5 to 4.7, 6.5, 6.6)."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from protocol.membership.identity import MemberCertificate
from protocol.membership.revocations import Revocations
from protocol.messages import MAX_CARDS, CloseCode, Records, Revocation, TaskCard
from protocol.signed_envelopes import sign_card

from ...awkward_values import LABELS
from ...verdicts import Failed, Unclean, WrongCode
from .. import onehot_and_date_features as derived
from ..boundaries import SEQUENCES, TEXT
from ..dissemination import (
    collect_greeting,
    connect_observer,
    list_cards,
    revoke_by_inviter,
    revoke_by_root,
)
from ..forward_compat import UNKNOWN_FIELD, UNKNOWN_VALUES, make_card
from ..revocation import collect_revocations
from ..sample_messages import pack, to_fields
from ..tasks import GOOD
from .gossip import NewestCards, spread
from .history import History, Model

STORAGE_S: Final = 1.0
"""Time that the kit allows a peer for storing a task card that it has forwarded."""


class MembershipModel(Model):
    """The cards that a member must hold, and the members that it must turn away."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._revocations = Revocations(self.kit.founder.root)
        self._tasks = NewestCards()
        inviters = [self.kit.inviter(self.kit.fresh_name()) for _ in range(3)]
        self._invited = [(inviter, self.kit.issue_member(inviter)) for inviter in inviters * 4]
        self._renew_signers()
        history.steps |= {self.send_records: 8, self.send_tasks: 3, self.send_revocations: 10}
        history.after_restart += [self._renew_signers, self.check]

    def _renew_signers(self) -> None:
        """Choose new signers, because a peer may lose records in a restart. They are so few that
        their sequence numbers collide.
        """
        self._records = NewestCards()
        self._signers = [self.kit.new_member() for _ in range(10)]

    def send_records(self) -> None:
        sizes = self.draw("records", [[1], [MAX_CARDS], [2, 7], [5, 1, MAX_CARDS]])
        messages = [Records(tuple(self._draw_record() for _ in range(size))) for size in sizes]
        self.note("4.7.1", f"RECORDS arrive with {sizes} new, older or expired cards")
        spread(self, self._records, messages)
        self.check()

    def _draw_record(self) -> bytes:
        signer = self.random.choice(self._signers)
        record = self.kit.make_record(
            sequence=self.random.choice(SEQUENCES),
            name=self.draw("name", [*LABELS, TEXT, "x" * 64]),
            tasks=tuple(bytes([n]) * 32 for n in range(self.random.choice([0, 1, 32]))),
            expires=int(self.kit.now) + self.draw("lifetime", [-60, *[7 * 86_400] * 5]),
        )
        extension = self.random.choice([{}, {}, UNKNOWN_FIELD, {"addresses": ["later://kit"]}])
        body = pack({**to_fields(record), **extension})
        card = sign_card("record", body, signer.key)
        if record.expires > self.kit.now and not self._revocations.is_key_revoked(signer.peer):
            self._records.ranks[card] = (signer.peer, record.sequence, body)
        return card

    def send_tasks(self) -> None:
        later = [UNKNOWN_FIELD, *UNKNOWN_VALUES.values()]
        extended = [make_card(self.trial, "task", self.draw("later", later)) for _ in range(2)]
        extended.append(
            derived.make_card(self.trial, self.draw("derived", [*derived.GOOD.values()]))
        )
        valid = [*extended, make_card(self.trial, "task", self.draw("plain", [*GOOD.values()]))]
        self._tasks.ranks |= {card: (card, 0, b"") for card in valid}
        unfit = [
            derived.make_card(self.trial, self.draw("unfit", [*derived.BAD.values()])[1])
            for _ in valid
        ]
        foreign = [
            make_card(self.trial, "task", {field: bytes(32)}) for field in ("network", "author")
        ]
        cards = [*valid, *unfit, *foreign, *self._tasks.cards()[:2]]
        self.random.shuffle(cards)
        self.note("4.6.1", f"{len(cards)} new, known, unfit or foreign task cards arrive")
        spread(self, self._tasks, [TaskCard(card) for card in cards])
        self.trial.handshake().pause(STORAGE_S)
        self.check()

    def send_revocations(self) -> None:
        cards = [self._draw_revocation() for _ in range(self.draw("revocations", [1, 2, 6]))]
        _, member = self.random.choice(self._invited)
        leaf = MemberCertificate.from_der(member.leaf)
        self.note("6.6.9", "a member connects, and must be turned away exactly if it is revoked")
        wire = None
        with suppress(Unclean, WrongCode):
            wire = connect_observer(self.trial, identity=member)
        if (wire is None) != self._revocations.is_revoked(leaf):
            raise Failed(f"the target {'turns it away' if wire is None else 'admits it'}")
        self.note("4.5.1", f"{len(cards)} revocations by the root or by inviters arrive")
        spread(self, self._revocations, [Revocation(card) for card in cards])
        if wire is not None and self._revocations.is_revoked(leaf):
            self.note("6.2.7", "they cover the connected member")
            wire.expect_close(CloseCode.REVOKED)
        for peer in self._revocations.revoked_peers:
            self._records.newest.pop(peer, None)
        self.check()

    def _draw_revocation(self) -> bytes:
        """Return a revocation. Many repeat a subject with another card id."""
        inviter, member = self.random.choice(self._invited)
        at = self.random.randrange(1000)
        if self.random.random() < 0.6:
            return revoke_by_inviter(inviter, member, at)
        subject = self.random.choice([inviter, member, member, *self._signers[:3]])
        return revoke_by_root(self.trial, subject.peer, at)

    def check(self) -> None:
        self.note("6.6.4", "a newcomer reads the revocations and their digest")
        found = collect_revocations(self.trial).cards()
        # A target that holds the root's key may add revocations of its own (SPEC 6.9.4).
        for card in found:
            self._revocations.add(card)
        if found != self._revocations.cards():
            raise Failed(f"the target keeps other cards than the {len(self._revocations)} it must")
        self.note("3.3.9", "a newcomer reads the task cards and records")
        greeting = set(list_cards(collect_greeting(self.trial)))
        if greeting.intersection(self._records.ranks).difference(self._records.cards()):
            raise Failed("the target still sends a record that is replaced or revoked")
        with self.recommended():
            if not greeting.issuperset(self._tasks.cards()):
                raise Failed("the target has lost a task card")
