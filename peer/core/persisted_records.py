"""Record types for a peer's durable state.

`Node` emits them in Persist actions, `peer/home/store.py` writes each action as one atomic
transaction, and `Saved` is the state loaded at startup. `peer/consent/audit_log.py` defines two
more record types.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.exchange import Epoch
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ..consent.audit_log import AuditEntry, WitnessReport
from ..consent.grants import Grant
from ..consent.signed_grant import SignedGrant
from .basic_types import Seconds, TaskId
from .custom_models.checkpoints import Checkpoint, StoreCheckpoint, StoreStep

FORMER_LEAVES: Final = "former-leaves"
"""Namespace of the members' certificates from before a recovery, keyed by the network id followed
by the peer id.
"""

FORMER_REVOCATIONS: Final = "former-revocations"
"""Namespace of the revocations from before a recovery, keyed by their ids."""


@dataclass(frozen=True, slots=True)
class HoldState:
    """A database write that replaces one component of a task's state, such as its statistics.
    `facts` holds scalar metadata.
    """

    task: TaskId
    part: str
    epoch: Epoch
    arrays: Arrays
    facts: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class KeepResult:
    """A database write that replaces a task's latest result, such as converged statistics or
    trained weights.
    """

    task: TaskId
    part: str
    epoch: Epoch
    arrays: Arrays
    facts: Mapping[str, Any]


type Record = HoldState | KeepResult
"""A write of one part of a task."""


@dataclass(frozen=True, slots=True)
class Prepare:
    """A database write that saves a pending averaging update in the first phase of a two-phase
    commit.

    The peer that initiated the exchange applies the update only if its partner applies the opposite
    one.
    """

    xid: bytes
    task: TaskId
    part: str
    partner: PeerId
    epoch: Epoch
    delta: Arrays


@dataclass(frozen=True, slots=True)
class Settle:
    """A database write that deletes a pending averaging update once its exchange has committed or
    aborted.

    Any new state is stored in the same transaction.
    """

    xid: bytes


@dataclass(frozen=True, slots=True)
class Apply:
    """A database write that records that this peer applied an averaging update, in case its partner
    later asks for the outcome.

    The new values are stored in the same transaction. Only the latest exchange per partner and
    averaged quantity is kept.
    """

    xid: bytes
    task: TaskId
    part: str
    partner: PeerId


@dataclass(frozen=True, slots=True)
class KeepTask:
    """A database write that stores a signed task definition and the owner's decision: "offered",
    "accepted" or "left".
    """

    task: TaskId
    card: bytes
    decision: str


@dataclass(frozen=True, slots=True)
class EraseTask:
    """A database write that deletes a task's state, results and scores, but keeps its definition
    and the owner's decision.
    """

    task: TaskId


@dataclass(frozen=True, slots=True)
class KeepRevocation:
    """A database write that stores a signed revocation of a peer's membership."""

    card: bytes


@dataclass(frozen=True, slots=True)
class KeepRecord:
    """A database write that stores a peer's newest signed advertisement of its name, addresses and
    tasks.
    """

    peer: PeerId
    card: bytes


@dataclass(frozen=True, slots=True)
class ForgetRecord:
    """A database write that deletes a peer's advertised name, addresses and tasks."""

    peer: PeerId


@dataclass(frozen=True, slots=True)
class KeepCertificate:
    """Store a peer's last seen leaf certificate (DER), which an inviter needs in order to revoke
    it.
    """

    peer: PeerId
    leaf: bytes


@dataclass(frozen=True, slots=True)
class KeepInvite:
    """Store an open invite, keyed by the SHA-256 of its token."""

    digest: bytes
    expires: Seconds
    may_invite: bool


@dataclass(frozen=True, slots=True)
class SpendInvite:
    """Delete an invite that was used or has expired."""

    digest: bytes


@dataclass(frozen=True, slots=True)
class KeepGuest:
    """A database write that stores a newly joined device whose identity this device's owner has yet
    to confirm.
    """

    peer: PeerId
    name: str
    since: Seconds


@dataclass(frozen=True, slots=True)
class ForgetGuest:
    """A database write that removes a newly joined device from the unconfirmed list after the owner
    confirms or rejects it.
    """

    peer: PeerId


@dataclass(frozen=True, slots=True)
class KeepName:
    """Store the owner's display name for a peer. None restores the advertised name."""

    peer: PeerId
    name: str | None


@dataclass(frozen=True, slots=True)
class KeepLeaf:
    """Store this peer's renewed certificate and its issuer's certificate, both in DER."""

    leaf: bytes
    inviter: bytes


@dataclass(frozen=True, slots=True)
class KeepAuthority:
    """Store the key and the DER certificate with which this peer may invite from now on."""

    key: Ed25519PrivateKey = field(repr=False)
    authority: bytes


@dataclass(frozen=True, slots=True)
class KeepSequence:
    """A database write that stores the sequence number of this peer's newest signed advertisement.
    The number never decreases.
    """

    number: int


@dataclass(frozen=True, slots=True)
class KeepPause:
    """Store the time at which sharing was paused, or None if it is not paused."""

    since: Seconds | None


@dataclass(frozen=True, slots=True)
class KeepGrant:
    """A database write that stores the owner's signed consent terms for a task. Earlier terms
    remain readable.
    """

    task: TaskId
    record: SignedGrant


@dataclass(frozen=True, slots=True)
class KeepHead:
    """A database write that stores the signed last line number and hash of a neighbour's audit log,
    as evidence against truncation.
    """

    peer: PeerId
    card: bytes


@dataclass(frozen=True, slots=True)
class KeepShown:
    """A database write that records a contribution to secure aggregation, which is needed to
    prevent differencing attacks.

    `rows`, `company` and `roster` are hashes of the dataset, the member set and the session.
    Erasing the task keeps this record. Only tasks without an update policy have set `is_of_new`.
    """

    task: TaskId
    epoch: Epoch
    rows: bytes
    company: bytes
    roster: bytes
    is_of_new: bool = False


@dataclass(frozen=True, slots=True)
class StoreValue:
    """Store an opaque value under a namespace and key, or delete it if `value` is None. Erasing a
    task does not affect it.
    """

    namespace: str
    key: str
    value: bytes | None


@dataclass(frozen=True, slots=True)
class AddScore:
    """A database write that appends a model score to a task's learning curve. `exchanges` counts
    the averaging steps so far.
    """

    task: TaskId
    at: Seconds
    exchanges: int
    now: float


type StoredRecord = (
    HoldState
    | KeepResult
    | Prepare
    | Settle
    | Apply
    | KeepTask
    | EraseTask
    | KeepRevocation
    | KeepRecord
    | ForgetRecord
    | KeepCertificate
    | KeepInvite
    | SpendInvite
    | KeepLeaf
    | KeepSequence
    | KeepPause
    | KeepGrant
    | KeepGuest
    | ForgetGuest
    | KeepName
    | KeepHead
    | KeepShown
    | WitnessReport
    | AddScore
    | AuditEntry
    | StoreValue
    | StoreCheckpoint
    | StoreStep
    | KeepAuthority
)
"""Any write that a `Persist` action can hold."""


@dataclass(frozen=True, slots=True)
class Saved:
    """A peer's persisted state as loaded at startup, including its tasks, models, known peers and
    consent terms.

    `scores` holds the newest 1,000 scores per task. An entry in `grants` is a bare `Grant` until
    this device has signed it.
    """

    states: Mapping[tuple[TaskId, str], HoldState] = field(default_factory=dict)
    results: Mapping[tuple[TaskId, str], KeepResult] = field(default_factory=dict)
    prepared: Mapping[bytes, Prepare] = field(default_factory=dict)
    applied: Mapping[tuple[PeerId, TaskId, str], bytes] = field(default_factory=dict)
    tasks: Mapping[TaskId, KeepTask] = field(default_factory=dict)
    revocations: tuple[bytes, ...] = ()
    records: Mapping[PeerId, bytes] = field(default_factory=dict)
    certificates: Mapping[PeerId, bytes] = field(default_factory=dict)
    invites: Mapping[bytes, KeepInvite] = field(default_factory=dict)
    sequence: int = 0
    scores: Mapping[TaskId, tuple[AddScore, ...]] = field(default_factory=dict)
    paused_since: Seconds | None = None
    grants: Mapping[TaskId, SignedGrant | Grant] = field(default_factory=dict)
    guests: Mapping[PeerId, KeepGuest] = field(default_factory=dict)
    names: Mapping[PeerId, str] = field(default_factory=dict)
    heads: Mapping[PeerId, bytes] = field(default_factory=dict)
    shown: Mapping[TaskId, tuple[KeepShown, ...]] = field(default_factory=dict)
    values: Mapping[str, Mapping[str, bytes]] = field(default_factory=dict)
    checkpoints: Mapping[bytes, Checkpoint] = field(default_factory=dict)
