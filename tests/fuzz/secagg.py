"""Fuzz target for secure aggregation with members that send arbitrary messages.

The peer may release a masked input only in a cohort that SPEC 5.9.5 permits and only to that
cohort's members. It must never release two different inputs for one aggregate.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import product

import numpy as np

from protocol.exchange import Refusal, SendMessage, SendPayload, Subject
from protocol.membership.identity import PeerId
from protocol.messages import Collect, Entry, Refuse, Share
from protocol.secagg.cohort import Cohort, ParticipantState, derive_round_id
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.masking import CHECK_WORDS, WORD_DTYPE, hash_arrays
from protocol.secagg.session import AggregateReady, CohortReady, Effect, SecureAggregation
from protocol.tensors import digest

from .input_provider import InputProvider

TASK, POINT = b"t" * 32, hash_arrays({})
ADA, BOB, ME, ZOE = (PeerId(letter * 32) for letter in (b"a", b"b", b"m", b"z"))
LINKS = {1: ADA, 2: BOB, 3: ZOE, 4: ZOE}
NUMBERS = np.arange(3, dtype=np.int64)
FIRST = 3
MEMBER_SETS = ((ADA, BOB, ME), (ADA, BOB, ME, ZOE), (BOB, ME, ZOE), (ADA, BOB, ZOE))
COHORTS = tuple(
    Cohort(number, members[0], members) for number, members in product(range(1, 7), MEMBER_SETS)
)
BY_DIGEST = {roster.digest(TASK): roster for roster in COHORTS}
PERMITS = (b"p" * 32, b"p" * 32, b"q" * 32, None)
"""The permits that this peer can hold and that an ENTRY can carry."""


class AggregationHarness:
    """One peer's secure aggregation state machine, with checks on its effects. The harness also
    serves as the aggregation context.
    """

    def __init__(self) -> None:
        self.sums, self.now, self.drawn = SecureAggregation(ME, self, self.draw), 0.0, 0
        self.lost: set[int] = set()
        self.is_denied = False
        self.standing = ParticipantState(
            (ADA, BOB, ME, ZOE), FIRST, highest=100, known=0, permit=PERMITS[0]
        )
        self.entries: dict[Cohort, dict[PeerId, list[Entry]]] = {}
        self.received_requests: dict[tuple[int, bytes], list[Collect]] = {}
        """Received COLLECT messages, keyed by link and xid. A hostile peer may reuse an xid for
        different requests.
        """
        self.sent_requests: list[tuple[int, bytes]] = []
        """The link and xid of each COLLECT that this peer sent."""
        self.agreed: list[bytes] = []
        self.released: dict[tuple[bytes, int | None], bytes] = {}

    def draw(self, count: int) -> bytes:
        self.drawn += 1
        return self.drawn.to_bytes(count, "big")

    def link_to(self, peer: PeerId) -> int | None:
        return next(
            (link for link, member in LINKS.items() if member == peer and link not in self.lost),
            None,
        )

    def support_partial_sums(self, peers: Collection[PeerId]) -> bool:
        return True

    def check_egress(self, subject: Subject, peer: PeerId, shown: bytes) -> Refusal | None:
        return Refusal("policy") if self.is_denied else None

    def negate_masked_input(self) -> bytes:
        """Return the additive inverse of this peer's latest masked input, so that the aggregate can
        be all zeros.
        """
        run = self.sums._tasks[TASK].collector if TASK in self.sums._tasks else None
        return (
            (-np.frombuffer([*run.masked_inputs.values()][-1], WORD_DTYPE))
            .astype(WORD_DTYPE)
            .tobytes()
            if run is not None and run.masked_inputs
            else b"x"
        )

    def deliver(self, link: int, message: Entry | Collect | Share | Refuse) -> None:
        if isinstance(message, Entry):
            self.record_entry(LINKS[link], message)
        if isinstance(message, Collect):
            self.received_requests.setdefault((link, message.xid), []).append(message)
        self.apply_effects(self.sums.receive(link, LINKS[link], message, self.now))

    def record_entry(self, member: PeerId, entry: Entry) -> None:
        cohort = Cohort(
            entry.number,
            PeerId(entry.starter),
            tuple(map(PeerId, entry.members)),
            entry.group or ROOT_GROUP,
        )
        self.entries.setdefault(cohort, {}).setdefault(member, []).append(entry)

    def apply_effects(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendMessage(link, message, _):
                    assert link in LINKS
                    message.encode()
                    if isinstance(message, Collect):
                        self.sent_requests.append((link, message.xid))
                    if isinstance(message, Entry) and ME in message.members:
                        self.record_entry(ME, message)
                case SendPayload(link, xid, payload, _):
                    requested = [
                        request
                        for request in self.received_requests[link, xid]
                        if request.roster in self.agreed
                    ]
                    assert any(
                        LINKS[link] in BY_DIGEST[request.roster].members for request in requested
                    )
                    blocks = [
                        (
                            derive_round_id(
                                request.roster, request.part, request.step, request.point
                            ),
                            request.block,
                        )
                        for request in requested
                    ]
                    assert any(self.released.get(block, payload) == payload for block in blocks), (
                        "two different masked inputs for one aggregate"
                    )
                    if len(blocks) == 1:
                        self.released[blocks[0]] = payload
                case CohortReady(_, cohort, _):
                    self.check_release_rule(cohort)
                    known = cohort.digest(TASK)
                    self.agreed.append(known)
                    self.standing = replace(self.standing, known=cohort.number)
                    self.apply_effects(
                        self.sums.contribute(TASK, "statistics", 0, POINT, NUMBERS, self.now)
                    )
                case AggregateReady(_, _, _, _, total):
                    assert total.shape == NUMBERS.shape
                    self.apply_effects(self.sums.finish(TASK, self.now))

    def check_release_rule(self, cohort: Cohort) -> None:
        """Check the release rule of SPEC 5.9.5 independently, using every ENTRY seen for this
        cohort.
        """
        by_member = self.entries[cohort]
        # The local ENTRY is not sent if no link is open.
        by_member.setdefault(ME, [self.sums._tasks[TASK].entries[cohort][ME]])
        assert set(cohort.members) <= set(by_member), "a cohort member sent no ENTRY"
        entered = [by_member[member] for member in cohort.members]
        assert self.standing.permit is not None
        assert cohort.members == self.standing.members
        for entries in entered:
            assert any(entry.permit == self.standing.permit for entry in entries)


def fuzz_secagg(data: bytes) -> None:
    """Check that secure aggregation never raises and releases masked inputs only when permitted."""
    harness = AggregationHarness()
    provider = InputProvider(data, [TASK, POINT, ADA, BOB, ME, ZOE, *BY_DIGEST])
    harness.apply_effects(harness.sums.update_participant(TASK, harness.standing, 0.0))
    while provider:
        link = provider.choose(tuple(LINKS))
        match provider.draw_int(9):
            case 0 | 1 | 2:
                cohort, key = (
                    provider.choose(COHORTS),
                    provider.choose((LINKS[link], LINKS[link], ADA, bytes(32))),
                )
                fields = {
                    "task": TASK,
                    "number": cohort.number,
                    "starter": cohort.starter,
                    "members": cohort.members,
                }
                harness.deliver(
                    link,
                    Entry(
                        **fields,
                        key=key,
                        permit=provider.choose(PERMITS),
                        at_once=provider.choose((None, None, True)),
                    ),
                )
            case 3:
                if (message := provider.draw_message((Entry, Collect, Share, Refuse))) is not None:
                    assert isinstance(message, Entry | Collect | Share | Refuse)
                    harness.deliver(link, message)
            case 4:
                requested, step = (
                    provider.choose((*harness.agreed[-1:] * 9, *BY_DIGEST)),
                    provider.choose((0, 0, 0, 1)),
                )
                block = provider.choose((None, None, 1, 2))
                harness.deliver(
                    link,
                    Collect(
                        xid=provider.take(16),
                        task=TASK,
                        roster=requested,
                        part="statistics",
                        step=step,
                        point=POINT,
                        block=block,
                    ),
                )
            case 5 | 6:
                if harness.sent_requests:
                    to, xid = harness.sent_requests.pop(
                        -1 - provider.draw_int(min(len(harness.sent_requests) - 1, 2))
                    )
                    payload = provider.choose(
                        (
                            bytes(WORD_DTYPE.itemsize * (len(NUMBERS) + CHECK_WORDS)),
                            harness.negate_masked_input(),
                            harness.negate_masked_input(),
                            b"x",
                        )
                    )
                    harness.deliver(to, Share(xid=xid, size=len(payload), digest=digest(payload)))
                    harness.apply_effects(harness.sums.receive_chunk(to, xid, payload, harness.now))
            case 7:
                harness.now += provider.choose((0.1, 1.0, 6.0, 130.0))
                harness.apply_effects(harness.sums.tick(harness.now))
            case 8:
                harness.lost ^= {link}
                effects = (
                    harness.sums.link_lost(link, harness.now)
                    if link in harness.lost
                    else harness.sums.peer_connected(link, LINKS[link], harness.now)
                )
                harness.apply_effects(effects)
            case 9:
                match provider.draw_int(4):
                    case 0:
                        harness.is_denied = not harness.is_denied
                    case 1:
                        harness.standing = replace(
                            harness.standing, permit=provider.choose(PERMITS)
                        )
                    case 2:
                        harness.standing = replace(
                            harness.standing, members=provider.choose(MEMBER_SETS[:3])
                        )
                    case 3 | 4:
                        harness.apply_effects(harness.sums.forget(TASK))
        harness.apply_effects(harness.sums.update_participant(TASK, harness.standing, harness.now))
        deadline = harness.sums.next_deadline()
        assert deadline is None or deadline == deadline
