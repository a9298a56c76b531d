"""Simulated cohorts that run secure aggregation with the tested peer (SPEC 5.9).

Each case has a task of its own, and new members that always offer fresh rows. The tested peer can
therefore plan one version after another. The members adopt its permit, which the cases of chapters
10 and 20 check. They are not connected to each other, because the kit computes all their inputs.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.cards.task_requirements import LEDGER
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.membership.identity import Identity, PeerId
from protocol.messages import (
    Collect,
    Entry,
    Message,
    Refuse,
    Result,
    Share,
)
from protocol.release_rule.statements import (
    STATEMENT,
    Account,
    Offer,
    Stage,
    Statement,
    Statements,
    Status,
    open_statement,
)
from protocol.secagg import masking
from protocol.secagg.attendance import ABSENT_DEVICES, DEFAULT_WAIT_FOR_ABSENT_S, Attendance
from protocol.secagg.cohort import Cohort, derive_round_id
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.masking import FixedPointVector
from protocol.secagg.session import SUMS
from protocol.signed_envelopes import sign_card
from protocol.tensors import Array, Arrays, Manifest, TensorSpec, decode

from ...fixtures import ROWS, STATISTICS, Kit, TaskChanges
from ...peer_test_harness import Chunk, Trial, Wire
from ...reference_session import (
    decode_power_sums,
    decode_second_input,
    encode_row_count,
    encode_second_input,
)
from ...reference_statistics import build_manifest
from ...verdicts import Failed
from ..exchange_fixtures import READY_S, request_result
from ..exchange_fixtures import ROWS as OURS
from ..task_fixtures import TaskFixture, accept_task, announce_task

OTHER_ROWS: Final = ((4.0, 4.0, 1.0), (3.0, 2.0, -5.0), (-2.0, 1.0, 0.5), (0.0, 5.0, 2.0))
"""Rows that are disjoint from the target's initial rows."""

RANGE: Final = 8.0
"""Features and the regression target range from -RANGE to RANGE."""

MIN_ROWS: Final = 3
MEMBERS: Final = 4
"""The task's thresholds. Most cohorts consist of the target and three members with fresh inputs."""

CARD: Final[TaskChanges] = {
    "privacy": "sums",
    "columns": tuple(Column(name, False, None, -RANGE, RANGE) for name in ("a", "b")),
    "target": Target("y", (), -RANGE, RANGE),
    "thresholds": Thresholds(MIN_ROWS, MEMBERS),
    "updates": "batched",
    "wait_for_absent": DEFAULT_WAIT_FOR_ABSENT_S,
    "needs": (LEDGER, ABSENT_DEVICES),
}
"""Field overrides that turn the kit's default task into a secure aggregation task."""

TOLERANCE: Final = 1e-9
"""Tolerance for differences in the order of floating-point operations."""

DECISION_S: Final = 0.3
"""Time for a peer to decide on a cohort. One that decides on a timer would otherwise meet the next
cohort first, and pass whatever its release rule.
"""

POINT: Final = hashlib.sha256(b"chinwag point\0").digest()
"""Digest of the empty initial state of step 0 of `statistics` (SPEC 5.9.6)."""


SCALING: Final = np.zeros((3, len(CARD["columns"]) + 1))
"""The `moments` of every total. They are zero, because all columns of the task have declared
ranges.
"""

RESULT: Final = Manifest(
    (*STATISTICS.tensors[:2], TensorSpec("moments", SCALING.shape), *STATISTICS.tensors[2:])
)
"""The arrays of the task's result (SPEC 11.3.2)."""


def compute_statistics(rows: Iterable[Sequence[float]]) -> dict[str, Array]:
    """Return the sufficient statistics of rows scaled to the task's range (SPEC 7.3.1, 7.3.3,
    7.3.11).
    """
    found = dict(Kit.statistics(np.array(list(rows)) / RANGE))
    del found["starter"]
    return found


def make_distinct_rows(t: Trial, rows: Iterable[Sequence[float]] = ROWS) -> list[list[float]]:
    """Shift rows by a random amount. No earlier case has used the result, so it forms a dataset of
    its own.
    """
    shift = int.from_bytes(t.kit.xid()[:4], "big") / 2**33
    return [[value / 2 + shift for value in row] for row in rows]


# Members.


@dataclass(slots=True)
class CohortMember:
    """A simulated participant in secure aggregation. `words` is its unmasked input to the current
    step.
    """

    me: Identity
    wire: Wire
    words: FixedPointVector = field(default_factory=lambda: np.zeros(0, np.int64))


def sign_statement(
    signer: Identity, content: Account | Offer, sequence: int = 1, kind: str = STATEMENT
) -> bytes:
    if isinstance(content, Account):
        body = Statement(sequence, content)
    else:
        body = Statement(sequence, offer=content)
    return sign_card(kind, body.encode(), signer.key)


def connect_member(t: Trial, me: Identity | None = None, *capabilities: str) -> CohortMember:
    """Create a member that supports secure aggregation and connect it to the tested peer."""
    me = me or t.kit.new_member()
    return CohortMember(me, connect_secagg(t, me, *capabilities))


def connect_secagg(t: Trial, me: Identity, *capabilities: str) -> Wire:
    """Connect to the tested peer, requiring both sides to support secure aggregation and the given
    capabilities. Return the connection.
    """
    return t.handshake(me, needs=(SUMS, *capabilities))


# Cohorts.


@dataclass(slots=True)
class ScriptedCohort:
    """An aggregation session between the tested peer and a set of simulated members."""

    trial: Trial
    fixture: TaskFixture
    members: list[CohortMember]
    roster: Cohort
    secrets: dict[PeerId, X25519PrivateKey]
    """The members' ephemeral private keys for this cohort."""
    part: str = "statistics"
    step: int = 0
    point: bytes = POINT
    """The part, step and initial-state digest identify the current aggregation."""
    target_entry: Entry | None = None
    """The target's ENTRY, once received."""
    requests: dict[PeerId, Collect] = field(default_factory=dict)
    """The COLLECT that each member has received from the target."""
    permit: bytes | None = None
    """The permit that the members send."""
    n_rows: int = 0
    """The rows of all members, once they are summed."""
    fractional_bits: int | None = None
    """The precision of the current step, or None if it sums limbs (SPEC 20.1.6)."""

    @property
    def digest(self) -> bytes:
        return self.roster.digest(self.fixture.id)

    def next(self, *more: CohortMember) -> ScriptedCohort:
        """Return a new secure aggregation session with a higher sequence number and the same
        members plus `more`.
        """
        return make_cohort(self.trial, self.fixture, [*self.members, *more], self.roster.group)

    def key(self, participant: CohortMember) -> bytes:
        return self.secrets[participant.me.peer].public_key().public_bytes_raw()

    # Key advertisement.

    def entry(self, participant: CohortMember, **changes: Any) -> Entry:
        roster = self.roster
        entry = Entry(
            task=self.fixture.id,
            number=roster.number,
            starter=roster.starter,
            members=roster.members,
            key=self.key(participant),
            permit=self.permit,
            group=roster.group or None,
        )
        return replace(entry, **changes)

    def send_entries(self, who: Iterable[CohortMember] | None = None, **changes: Any) -> None:
        """Send the message that joins this secure aggregation session (ENTRY) from the simulated
        members `who`, or from all by default.
        """
        for participant in self.members if who is None else who:
            participant.wire.send_messages(self.entry(participant, **changes))

    def open(self) -> ScriptedCohort:
        """Have the first member join this session, wait until the tested peer joins it with a
        permit, and return self.

        No masked input can be sent until the other members have joined.
        """
        if self.permit is None:
            self.send_entries(self.members[:1])
            self.permit = self.expect_entry().permit
            self.send_entries(self.members[:1])
        return self

    def expect_entry(self) -> Entry:
        """Wait until every member has received the tested peer's ENTRY for this session with a
        permit, and return it.
        """
        for participant in self.members if self.target_entry is None else ():
            self.target_entry = self._receive(
                participant,
                self._is_ours,
                f"ENTRY with a permit for cohort {self.roster.number}",
                READY_S,
            )
        assert self.target_entry is not None
        return self.target_entry

    def _is_ours(self, message: object) -> bool:
        if not isinstance(message, Entry) or message.permit is None:
            return False
        members = tuple(map(PeerId, message.members))
        roster = Cohort(
            message.number, PeerId(message.starter), members, message.group or ROOT_GROUP
        )
        return roster == self.roster

    # Masked input collection.

    def start(self) -> ScriptedCohort:
        """Have all simulated members join this secure aggregation session, check that the tested
        peer contributes its input, and return self.
        """
        self.open().send_entries()
        self.expect_contribution()
        return self

    def sum_rows(self) -> ScriptedCohort:
        """Complete the steps of a started session that precede the statistics, and return self.
        Each member then holds the statistics of its default rows as its next input.
        """
        task = self.fixture.task
        if not task.carries_totals:
            # No member holds the totals of an interrupted run (SPEC 20.4.1).
            for participant in self.members:
                participant.words = np.zeros(4 * len(self.roster.members), np.int64)
            self.send_inputs()
            self.expect_step(self.part, 1, POINT)
        for participant in self.members:
            participant.words = encode_row_count(task, len(OURS))
        total = self.aggregate(self.collect(self.members[0]))
        self.send_inputs()
        self.n_rows = int(decode_power_sums(task, total)[0])
        if not task.carries_totals or total[0] == len(self.roster.members):
            self.fractional_bits = masking.fractional_bits(self.part, 1, self.n_rows)
        self.step += 1
        self.point = masking.hash_arrays({"moments": np.zeros((3, len(task.columns) + 1))})
        self.set_inputs(compute_statistics(OURS))
        return self

    def start_statistics(self) -> ScriptedCohort:
        """Start this session, and return it once the tested peer has sent its statistics."""
        self.start().sum_rows().expect_contribution()
        return self

    def set_inputs(self, arrays: Arrays) -> None:
        """Give every member the same input to this step, from arrays in manifest order."""
        for participant in self.members:
            participant.words = encode_second_input(arrays, self.fractional_bits)

    def expect_contribution(self) -> None:
        """Check that the tested peer requests every member's masked input for this aggregation
        round, which it does only after contributing its own.
        """
        self.expect_entry()
        for participant in self.members:
            asked: Collect = self._receive(
                participant, lambda message: isinstance(message, Collect), "COLLECT"
            )
            if (asked.roster, asked.part, asked.step) != (self.digest, self.part, self.step):
                raise Failed(
                    f"the target asks for step {asked.step} of {asked.part}, or for another cohort"
                )
            if asked.point != self.point:
                raise Failed("the target started the step from a different iterate")
            self.requests[participant.me.peer] = asked

    def expect_no_contribution(self) -> None:
        """Check that the tested peer did not contribute an input to this secure aggregation
        session.

        To avoid waiting for a timeout, this starts another session and checks that the peer's next
        contribution goes to that one.
        """
        self.members[0].wire.pause(DECISION_S)
        for participant in self.members:
            participant.wire.expect_alive()
        self.next().start().abort()

    def send_collect(self, participant: CohortMember, **changes: Any) -> bytes:
        """Request the tested peer's masked input (COLLECT) on behalf of a simulated member, and
        return the request id.
        """
        xid = self.trial.kit.xid()
        request = Collect(xid, self.fixture.id, self.digest, self.part, self.step, self.point)
        participant.wire.send_messages(replace(request, **changes))
        return xid

    def expect_reply(
        self, participant: CohortMember, xid: bytes, timeout_s: float | None = None
    ) -> Share | Refuse:
        """Return the tested peer's reply to the masked input request `xid`: either a SHARE message
        announcing the input or a REFUSE.
        """
        message = self._receive(
            participant,
            lambda m: isinstance(m, Share | Refuse) and m.xid == xid,
            "SHARE or REFUSE",
            timeout_s,
        )
        assert isinstance(message, Share | Refuse)
        return message

    def expect_refusal(
        self, participant: CohortMember, xid: bytes, timeout_s: float | None = None
    ) -> None:
        """Check that the tested peer refuses the request `xid` for its masked input."""
        if not isinstance(self.expect_reply(participant, xid, timeout_s), Refuse):
            raise Failed("the target released its masked input")

    def receive_masked_input(self, participant: CohortMember, xid: bytes) -> bytes:
        """Receive the tested peer's masked input in reply to request `xid`, verify its digest and
        return its bytes.
        """
        share: Share = self._receive(
            participant, lambda message: isinstance(message, Share) and message.xid == xid, "SHARE"
        )
        masked_input = b""
        while len(masked_input) < share.size:
            masked_input += self._receive(
                participant,
                lambda message: isinstance(message, Chunk) and message.xid == xid,
                "a chunk",
            ).data
        if hashlib.sha256(masked_input).digest() != share.digest:
            raise Failed("the masked input does not match the digest in SHARE")
        return masked_input

    def _receive(
        self,
        participant: CohortMember,
        wanted: Callable[[object], bool],
        what: str,
        timeout_s: float | None = None,
    ) -> Any:
        """Return the tested peer's next message to a simulated participant that satisfies the
        predicate `wanted`, leaving other secure aggregation messages queued.
        """
        others: list[Message | Chunk] = []
        while not wanted(
            message := participant.wire.expect_matching(
                lambda m: wanted(m) or isinstance(m, Collect | Share | Refuse | Chunk),
                what,
                timeout_s,
            )
        ):
            others.append(message)
        participant.wire.inbox[:0] = others
        return message

    def collect(self, participant: CohortMember) -> bytes:
        return self.receive_masked_input(participant, self.send_collect(participant))

    def mask_input(self, participant: CohortMember) -> bytes:
        """Compute a simulated member's masked input."""
        assert self.target_entry is not None
        keys = {m.me.peer: self.key(m) for m in self.members if m is not participant} | {
            self.trial.kit.target.peer: self.target_entry.key
        }
        secrets = {
            peer: masking.derive_shared_secret(self.secrets[participant.me.peer], key) or b""
            for peer, key in keys.items()
        }
        return masking.mask_input(
            participant.words,
            derive_round_id(self.digest, self.part, self.step, self.point),
            participant.me.peer,
            secrets,
        )

    def send_inputs(
        self, corrupt: Callable[[bytes], bytes] = lambda masked_input: masked_input
    ) -> None:
        """Send every simulated member's masked input to the tested peer, applying the function
        `corrupt` to the first one.
        """
        for participant in self.members:
            masked_input = self.mask_input(participant)
            self.send_input(
                participant,
                self.requests[participant.me.peer].xid,
                corrupt(masked_input) if participant is self.members[0] else masked_input,
            )

    def send_input(self, participant: CohortMember, xid: bytes, masked_input: bytes) -> None:
        """Send a simulated member's masked input in reply to the tested peer's request `xid`."""
        participant.wire.send_messages(
            Share(xid=xid, size=len(masked_input), digest=hashlib.sha256(masked_input).digest())
        )
        participant.wire.send_payload(xid, masked_input)

    def abort(self) -> ScriptedCohort:
        """Abort this secure aggregation session by having every simulated member refuse to send its
        masked input. Return self.
        """
        for participant in self.members:
            participant.wire.send_messages(
                Refuse(xid=self.requests[participant.me.peer].xid, reason="epoch", retry_ms=0)
            )
        return self

    # Aggregates.

    def expect_step(self, part: str, step: int, point: bytes) -> None:
        """Check that the tested peer goes on to the given step unprompted."""
        self.part = part
        self.step = step
        self.point = point
        self.expect_contribution()

    def aggregate(self, masked_input: bytes) -> masking.FixedPointVector:
        """Sum the tested peer's masked input with those of the members. Raises Failed if the masks
        do not cancel.
        """
        n_words = len(self.members[0].words)
        if len(masked_input) != 8 * (n_words + masking.CHECK_WORDS):
            raise Failed(
                f"the input to step {self.step} has {len(masked_input)} bytes, not {n_words} words and the check words"
            )
        total = masking.unmask_aggregate([masked_input, *map(self.mask_input, self.members)])
        if total is None:
            raise Failed("the masks do not cancel: the check words are not zero")
        return total

    def unmask_input(self) -> FixedPointVector:
        """Collect the tested peer's input to the current step, and return it without its masks."""
        words = self.aggregate(self.collect(self.members[0]))
        for participant in self.members:
            words = words - participant.words
        return words

    def check_input(self, state: Arrays) -> None:
        """Check that the tested peer's input to the current step encodes the expected arrays."""
        found = decode_second_input(self.unmask_input(), self.fractional_bits)
        wanted = np.concatenate([np.ravel(array) for array in state.values()])
        if np.abs(found - wanted).max() > TOLERANCE:
            raise Failed(f"the target contributed {found.tolist()}, not {wanted.tolist()}")

    def unmask_mean(self, like: Arrays, divisor: int) -> Arrays:
        """Return the total of this step over `divisor`, in arrays shaped as in `like`."""
        assert self.fractional_bits is not None
        total = self.aggregate(self.collect(self.members[0]))
        return masking.dequantize_mean(build_manifest(like), total, self.fractional_bits, divisor)

    def compute_result(self) -> dict[str, Array]:
        """Return the result of a session in which everybody has the default rows."""
        n_peers = len(self.roster.members)
        totals = compute_statistics([*ROWS, *OURS * len(self.members)])
        means = {name: array / n_peers for name, array in totals.items()}
        return means | {"starter": np.array(1 / n_peers), "moments": SCALING}


def make_cohort(
    t: Trial, fixture: TaskFixture, members: list[CohortMember], group: str = ROOT_GROUP
) -> ScriptedCohort:
    """Create a scripted secure aggregation session between the tested peer and these simulated
    members, initiated by the first member.
    """
    peers = tuple(sorted([t.kit.target.peer, *(participant.me.peer for participant in members)]))
    secrets = {
        participant.me.peer: X25519PrivateKey.from_private_bytes(t.kit.xid() + t.kit.xid())
        for participant in members
    }
    return ScriptedCohort(
        t, fixture, members, Cohort(t.kit.epoch(), members[0].me.peer, peers, group), secrets
    )


def plan_cohort(
    t: Trial, fixture: TaskFixture, members: list[CohortMember], group: str = ROOT_GROUP
) -> ScriptedCohort:
    """Let members offer fresh rows, and return a session for which the target gets a permit."""
    await_ready_offer(t, fixture, members[0].wire)
    account = Account((fixture.id,), Stage.PROTECTED, 0, ())
    offer = Offer(fixture.id, Status.READY, 0, (), is_fresh=True, attendance=Attendance((), (), ()))

    # All members are `loading` first, so that the target does not plan with only some of them.
    for member in members:
        loading = sign_statement(member.me, replace(offer, status=Status.LOADING), 2)
        member.wire.deliver(Statements((sign_statement(member.me, account, 1), loading)))
    for member in members:
        member.wire.send_messages(Statements((sign_statement(member.me, offer, 3),)))
    return make_cohort(t, fixture, members, group)


def await_ready_offer(t: Trial, fixture: TaskFixture, wire: Wire) -> None:
    """Wait until the tested peer has loaded its rows. `wire` must not have been read yet."""
    while True:
        message = wire.expect_any(Statements, "a ready offer", READY_S)
        for signer, statement in map(open_statement, message.cards):
            offer = statement.offer
            if signer != t.kit.target.peer or offer is None:
                continue
            if offer.scope == fixture.id and offer.status == Status.READY:
                return


def make_fresh_cohort(
    t: Trial, fixture: TaskFixture, count: int = MEMBERS - 1, *capabilities: str
) -> ScriptedCohort:
    """Return a session of the tested peer and `count` new members that offer fresh rows."""
    return plan_cohort(t, fixture, [connect_member(t, None, *capabilities) for _ in range(count)])


def make_unplanned_cohort(
    t: Trial, fixture: TaskFixture, members: list[CohortMember], group: str = ROOT_GROUP
) -> ScriptedCohort:
    """Return a session whose members make no offer, so that the target proposes none itself."""
    await_ready_offer(t, fixture, members[0].wire)
    return make_cohort(t, fixture, members, group)


# Tasks.


def accept_secagg_task(
    t: Trial, rows: Iterable[Iterable[object]] = ROWS, **changes: Any
) -> TaskFixture:
    """Create a secure aggregation task, and make the tested peer accept it with `rows` as its
    training data.
    """
    connect_secagg(t, t.kit.new_member())  # Check the capability before involving the owner.
    return accept_task(t, rows, **{**CARD, **changes})


def start_new_task(
    t: Trial, rows: Iterable[Iterable[object]] = ROWS, **changes: Any
) -> ScriptedCohort:
    """Create a secure aggregation task, and return its first session once the tested peer has
    contributed to it.
    """
    return make_fresh_cohort(t, accept_secagg_task(t, rows, **changes)).start()


def announce_members(t: Trial, fixture: TaskFixture) -> list[CohortMember]:
    """Connect enough simulated members to reach a task's minimum number of peers, announce that
    they participate, and return them.
    """
    found = [connect_member(t) for _ in range(MEMBERS - 1)]
    for participant in found:
        announce_task(t, participant.wire, participant.me, fixture.id)
        participant.wire.expect_alive()
    return found


def fetch_aggregate(t: Trial, fixture: TaskFixture) -> tuple[Result, bytes] | None:
    """Fetch the tested peer's aggregate as (RESULT, payload), or return None if it has none."""
    return request_result(t, t.handshake(), fixture.id)


def wait_for_aggregate(t: Trial, fixture: TaskFixture, roster: Cohort) -> Arrays:
    """Poll until the tested peer serves the result of the secure aggregation session `roster`, and
    return its arrays.
    """
    deadline = t.clock() + t.timeout_s
    while (found := fetch_aggregate(t, fixture)) is None or (found[0].epoch, found[0].starter) != (
        roster.number,
        roster.starter,
    ):
        if t.clock() > deadline:
            raise Failed(
                f"the target serves {'nothing' if found is None else f'epoch {found[0].epoch}'}, not cohort {roster.number}"
            )
    about, payload = found
    if (about.encoding, about.size) != ("f64", RESULT.size("f64")):
        raise Failed(f"an aggregate arrived as {about.encoding}, {about.size} bytes")
    return dict(decode(RESULT, payload, "f64"))
