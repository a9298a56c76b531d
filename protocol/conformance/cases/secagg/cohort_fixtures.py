"""Simulated cohorts that run secure aggregation with the tested peer (SPEC 5.9).

Most cases share one task to which the tested peer has already contributed, so its owner only acts
once. Each case uses new members and a higher cohort number. The members are not connected to each
other, because the test harness computes all their inputs.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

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
from protocol.secagg import masking
from protocol.secagg.cohort import Cohort, derive_round_id, member_set_digest
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.session import SUMS
from protocol.tensors import Array, Arrays, Manifest, decode

from ...fixtures import ROWS, STATISTICS, Kit, TaskChanges
from ...peer_test_harness import Chunk, Trial, Wire
from ...verdicts import Failed
from ..exchange_fixtures import POLL_S, READY_S, request_result
from ..exchange_fixtures import ROWS as OURS
from ..task_fixtures import TaskFixture, accept_task, announce_task

OTHER_ROWS: Final = ((4.0, 4.0, 1.0), (3.0, 2.0, -5.0), (-2.0, 1.0, 0.5), (0.0, 5.0, 2.0))
"""Rows that are disjoint from the target's initial rows."""

RANGE: Final = 8.0
"""Features and the regression target range from -RANGE to RANGE."""

MIN_ROWS: Final = 3
MAX_ROWS: Final = 1000
MEMBERS: Final = 4
"""The task's thresholds. Most cohorts consist of the target and three members with fresh inputs."""

CARD: Final[TaskChanges] = {
    "privacy": "sums",
    "columns": tuple(Column(name, False, None, -RANGE, RANGE) for name in ("a", "b")),
    "target": Target("y", (), -RANGE, RANGE),
    "thresholds": Thresholds(MIN_ROWS, MEMBERS, MAX_ROWS),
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


def without_starter(arrays: Manifest) -> Manifest:
    """Return a copy of an array layout without the array named `starter`, which only serves to
    estimate the number of peers.
    """
    return Manifest(tuple(spec for spec in arrays.tensors if spec.name != "starter"))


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
    """A simulated participant in secure aggregation.

    `inputs` holds its unmasked arrays, and `last` identifies the previous session to which it
    contributed, if any.
    """

    me: Identity
    wire: Wire
    last: bytes | None = None
    inputs: Arrays = field(default_factory=lambda: compute_statistics(OURS))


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
    arrays: Manifest = field(default_factory=lambda: without_starter(STATISTICS))
    part: str = "statistics"
    step: int = 0
    point: bytes = POINT
    """The part, step and initial-state digest identify the current aggregation."""
    target_entry: Entry | None = None
    """The target's ENTRY, once received."""
    requests: dict[PeerId, Collect] = field(default_factory=dict)
    """The COLLECT that each member has received from the target."""

    @property
    def digest(self) -> bytes:
        return self.roster.digest(self.fixture.id)

    @property
    def last(self) -> bytes:
        """The identifier that a participant sends in later secure aggregation sessions to declare
        that its data was used in this one.
        """
        return member_set_digest(self.roster.members) + self.digest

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
            last=participant.last,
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
        """Have just one simulated member join this secure aggregation session, wait for the tested
        peer to join too, and return self.

        No masked input can be sent until the other members have joined.
        """
        self.send_entries(self.members[:1])
        self.expect_entry()
        return self

    def expect_entry(self) -> Entry:
        """Wait until every simulated member has received the tested peer's message joining this
        secure aggregation session (ENTRY), and return it.
        """
        for participant in self.members if self.target_entry is None else ():
            self.target_entry = self._receive(
                participant, self._is_ours, f"ENTRY for cohort {self.roster.number}"
            )
        assert self.target_entry is not None
        return self.target_entry

    def _is_ours(self, message: object) -> bool:
        if not isinstance(message, Entry):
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
        self.send_entries()
        self.expect_contribution()
        return self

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
            participant.last = None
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

    @property
    def fractional_bits(self) -> int:
        """The number of fractional bits in the fixed-point encoding (SPEC 5.9.7)."""
        return masking.fractional_bits(self.part, len(self.roster.members), MAX_ROWS)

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
        numbers = masking.quantize(self.arrays, participant.inputs, self.fractional_bits)
        return masking.mask_input(
            numbers,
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

    def expect_step(self, part: str, step: int, point: bytes, arrays: Manifest) -> ScriptedCohort:
        """Check that the tested peer starts the given round of a multi-round secure aggregation
        unprompted, and return a copy of this session at that round.
        """
        found = replace(self, part=part, step=step, point=point, arrays=arrays, requests={})
        found.expect_contribution()
        return found

    def aggregate(self, masked_input: bytes) -> masking.FixedPointVector:
        """Sum the tested peer's masked input with those of the members. Raises Failed if the masks
        do not cancel.
        """
        total = masking.unmask_aggregate([masked_input, *map(self.mask_input, self.members)])
        if total is None:
            raise Failed("the masks do not cancel: the check words are not zero")
        return total

    def check_input(self, masked_input: bytes, state: Arrays) -> None:
        """Check that the tested peer's masked input encodes the expected arrays."""
        rest = self.aggregate(masked_input) - sum(
            masking.quantize(self.arrays, participant.inputs, self.fractional_bits)
            for participant in self.members
        )
        wanted = masking.quantize(self.arrays, state, self.fractional_bits)
        if np.abs(rest - wanted).max() > TOLERANCE * 2.0**self.fractional_bits:
            raise Failed(f"the target contributed {rest.tolist()}, not {wanted.tolist()}")

    def unmask_mean(self, n_members: int) -> Arrays:
        """Collect the tested peer's masked input, and return the aggregate over `n_members`."""
        total = self.aggregate(self.collect(self.members[0]))
        return masking.dequantize_mean(self.arrays, total, self.fractional_bits, n_members)

    def mean(self, state: Arrays) -> dict[str, Array]:
        """Return the expected aggregation result: the mean of the simulated members' inputs and the
        tested peer's unmasked arrays `state`.
        """
        every = [state, *(participant.inputs for participant in self.members)]
        return {name: np.mean([arrays[name] for arrays in every], axis=0) for name in state}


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


def make_fresh_cohort(
    t: Trial, fixture: TaskFixture, count: int = MEMBERS - 1, *capabilities: str
) -> ScriptedCohort:
    """Create a scripted secure aggregation session between the tested peer and `count` new
    simulated members that have never contributed.
    """
    return make_cohort(t, fixture, [connect_member(t, None, *capabilities) for _ in range(count)])


# Tasks.


def accept_secagg_task(
    t: Trial, rows: Iterable[Iterable[object]] = ROWS, **changes: Any
) -> TaskFixture:
    """Create a secure aggregation task, and make the tested peer accept it with `rows` as its
    training data.
    """
    connect_secagg(t, t.kit.new_member())  # Check the capability before involving the owner.
    return accept_task(t, rows, **{**CARD, **changes})


def start_first_cohort(
    t: Trial, fixture: TaskFixture, count: int = MEMBERS - 1, *capabilities: str
) -> ScriptedCohort:
    """Start and return a task's first secure aggregation session, repeating the invitation until
    the tested peer has loaded its data and joins.
    """
    participant = make_fresh_cohort(t, fixture, count, *capabilities)
    wire, deadline = participant.members[0].wire, t.clock() + READY_S
    while not any(isinstance(message, Entry) for message in wire.inbox) and t.clock() < deadline:
        participant.send_entries()
        wire.pause(POLL_S)
    return participant


def start_new_task(
    t: Trial, rows: Iterable[Iterable[object]] = ROWS, **changes: Any
) -> ScriptedCohort:
    """Create a secure aggregation task, and return its first session once the tested peer has
    contributed to it.
    """
    return start_first_cohort(t, accept_secagg_task(t, rows, **changes)).start()


def get_shared_task(t: Trial) -> TaskFixture:
    """Return the secure aggregation task that most conformance cases reuse.

    On first use, create it and have the tested peer contribute once.
    """
    if t.kit.secagg_task is None:
        fixture = start_new_task(t).abort().fixture
        t.kit.secagg_task = fixture.task, fixture.id
    return TaskFixture(t, *t.kit.secagg_task)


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
    if (about.encoding, about.size) != ("f64", STATISTICS.size("f64")):
        raise Failed(f"an aggregate arrived as {about.encoding}, {about.size} bytes")
    return dict(decode(STATISTICS, payload, "f64"))
