"""Input events and output actions of `peer.core.node.Node`.

The caller (the daemon or the simulator) feeds in events and executes each list of actions strictly
in order. This guarantees that state is persisted before any message that depends on it is sent.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from typing import TYPE_CHECKING, Any

from protocol.forwarding.messages import StreamMessage
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import MemberCertificate, PeerId
from protocol.tensors import Arrays

from ..consent.grants import DeviceConditions, Grant
from .basic_types import LinkId as LinkId
from .basic_types import Seconds as Seconds
from .basic_types import TaskId as TaskId
from .jobs import Job, JobFailed, JobResult
from .notifications import Notify as Notify

if TYPE_CHECKING:
    from .persisted_records import StoredRecord

Address = tuple[str, int]
"""Host (name or IP literal) and TCP port."""


# Events


def is_relayed(host: str) -> bool:
    """Return True if the host is reached through a transport other than direct TCP, such as an MQTT
    broker.
    """
    return "://" in host


class AddressSource(StrEnum):
    """The origin of an address. A neighbour's addresses are dialled in this order."""

    LAST_SUCCESS = "last-success"
    SETTINGS = "settings"
    MDNS = "mdns"
    RECORD = "record"
    INVITE = "invite"
    BROKER = "broker"


@dataclass(frozen=True, slots=True)
class Candidate:
    """An unverified address at which a peer may be listening.

    `fallbacks` are further addresses of the same peer, which are tried in order if `address` fails.
    """

    address: Address
    source: AddressSource = AddressSource.MDNS
    fallbacks: tuple[Address, ...] = ()


@dataclass(frozen=True, slots=True)
class Connected:
    """A TLS handshake has completed.

    `certificate` is None for an unauthenticated client admitted while an invite is open. `dialled`
    is the address that this peer dialled, or None for an inbound connection.
    """

    link: LinkId
    certificate: MemberCertificate | None
    dialled: Address | None
    remote: Address


@dataclass(frozen=True, slots=True)
class DialFailed:
    """Event reporting that an attempt to connect to an address has failed.

    `is_other_peer` is True if another member than the expected one answered.
    """

    address: Address
    reason: str
    is_other_peer: bool = False


@dataclass(frozen=True, slots=True)
class Received:
    """Event that carries the bytes received on a connection."""

    link: LinkId
    data: bytes


@dataclass(frozen=True, slots=True)
class Disconnected:
    """Event reporting that a connection has broken or was closed by the remote peer."""

    link: LinkId
    reason: str


@dataclass(frozen=True, slots=True)
class FromStreamEnd:
    """Event that carries a message from this device's own end of a forwarded stream."""

    message: StreamMessage


@dataclass(frozen=True, slots=True)
class Tick:
    """Timer event that tells the peer's state machine that its next deadline (`Node.next_deadline`)
    has been reached.
    """


@dataclass(frozen=True, slots=True)
class Trained:
    """Event that carries the result of a background job, such as loading data or training.

    `result` is of the job's result type, or a `JobFailed`.
    """

    task: TaskId
    job: Job[JobResult]
    result: JobResult
    arrays: Arrays = field(default_factory=dict)

    @property
    def error(self) -> str | None:
        """The message of a failed job, or None."""
        return self.result.error if isinstance(self.result, JobFailed) else None


@dataclass(frozen=True, slots=True)
class RowsChanged:
    """The task's data file has changed and must be reloaded."""

    task: TaskId


@dataclass(frozen=True, slots=True)
class RowsAppended:
    """The task's table had `n_earlier` rows when it was read, and has since gained `n_rows` without
    any other change.

    The rows wait until an update is worth its cost, unless they are urgent.
    """

    task: TaskId
    n_rows: int
    n_earlier: int
    is_urgent: bool = False


@dataclass(frozen=True, slots=True)
class AddTask:
    """Event reporting that the device's owner has created a task. `card` is the task definition,
    signed by this peer.
    """

    card: bytes


@dataclass(frozen=True, slots=True)
class AcceptTask:
    """Event reporting that the device's owner has agreed to take part in a task.

    If `at_once` is true, local data enters secure aggregation without waiting for new data from
    other peers, which waives the release rule.
    """

    task: TaskId
    at_once: bool = False
    grant: Grant | None = None
    """The terms of the acceptance, if a standing grant sets them."""


@dataclass(frozen=True, slots=True)
class LeaveTask:
    """Event reporting that the device's owner has withdrawn from a task.

    `erase` also deletes the task's local state. `at_once` lets the others remove this device's data
    immediately, even though they could then infer it by subtracting two aggregates.
    """

    task: TaskId
    erase: bool
    at_once: bool = False


@dataclass(frozen=True, slots=True)
class ChooseVersion:
    """The owner pins a kept model of a task, or with None ends a pin or a hold."""

    task: TaskId
    version: int | None


@dataclass(frozen=True, slots=True)
class Approve:
    """Event reporting that the device's owner allows a blocked secure aggregation to proceed,
    although it may expose local statistics.
    """

    task: TaskId


@dataclass(frozen=True, slots=True)
class DeleteSnapshots:
    """Event requesting the deletion of the stored snapshots of a task's local dataset."""

    task: TaskId


@dataclass(frozen=True, slots=True)
class SetGrant:
    """Event reporting that the device's owner has changed the terms under which a task may share
    data. With `is_in_advance`, the owner is about to accept the task.
    """

    task: TaskId
    grant: Grant
    is_in_advance: bool = False


@dataclass(frozen=True, slots=True)
class PauseSharing:
    """Event reporting that the device's owner has paused all data sharing. A `ResumeSharing` event
    ends the pause.
    """


@dataclass(frozen=True, slots=True)
class ResumeSharing:
    """Event reporting that the device's owner has resumed data sharing after a pause."""


@dataclass(frozen=True, slots=True)
class MergeBudgets:
    """Event reporting that privacy budgets belong to the same rows. `aliases` maps each budget's id
    to the id that replaces it.
    """

    aliases: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class SetBudgetCap:
    """Event reporting that the device's owner has set a dataset's total differential privacy budget
    (epsilon).
    """

    dataset: str
    epsilon: float
    label: str = ""


@dataclass(frozen=True, slots=True)
class OpenInvite:
    """The owner has created an invite token that admits `devices` devices until `expires`, or a
    recovery link if that is None.

    If `is_compared` is true, the new member receives no task data until the owner confirms its
    verification words.
    """

    token: bytes
    expires: Seconds
    may_invite: bool
    is_compared: bool = False
    devices: int | None = 1


@dataclass(frozen=True, slots=True)
class ConfirmMember:
    """Event reporting whether the verification words on a joining device matched those on this one.

    If they differed, the new member is revoked.
    """

    peer: PeerId
    is_same: bool


@dataclass(frozen=True, slots=True)
class RevokePeer:
    """Event reporting that the device's owner has asked to remove a peer from the network."""

    peer: PeerId


@dataclass(frozen=True, slots=True)
class NamePeer:
    """The owner has set a peer's display name. None restores the name that the peer advertises."""

    peer: PeerId
    name: str | None


@dataclass(frozen=True, slots=True)
class AddressesChanged:
    """The addresses at which this peer is reachable have changed."""

    addresses: tuple[Address, ...]


@dataclass(frozen=True, slots=True)
class LogGrew:
    """Event reporting that the audit log has been written to disk up to the line with this number
    and hash.
    """

    number: int
    hash: bytes


@dataclass(frozen=True, slots=True)
class ConditionsChanged:
    """The device's power or network state has changed."""

    around: DeviceConditions


@dataclass(frozen=True, slots=True)
class Publish:
    """Event requesting that predictions be published to an MQTT broker.

    `facts` maps each topic to the JSON values to publish. `part` names the kind of data in the
    audit log.
    """

    task: TaskId
    part: str
    facts: Mapping[str, Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class AnswerToken:
    """Event requesting that an answer be released to the holder of a task's prediction token."""

    task: TaskId
    payload: bytes


@dataclass(frozen=True, slots=True)
class ExtensionCommand:
    """Event that passes a user command (`verb`) to the protocol extension named `extension`, such
    as "studies".
    """

    extension: str
    verb: str
    arguments: Mapping[str, Any] = field(default_factory=dict)


LocalEvent = (
    AddTask
    | AcceptTask
    | Approve
    | ChooseVersion
    | DeleteSnapshots
    | LeaveTask
    | PauseSharing
    | ResumeSharing
    | MergeBudgets
    | SetBudgetCap
    | SetGrant
    | Publish
    | AnswerToken
    | OpenInvite
    | ConfirmMember
    | RevokePeer
    | NamePeer
    | AddressesChanged
    | ConditionsChanged
    | LogGrew
)

Event = (
    Candidate
    | Connected
    | DialFailed
    | Received
    | Disconnected
    | FromStreamEnd
    | Tick
    | Trained
    | RowsChanged
    | RowsAppended
    | ExtensionCommand
    | LocalEvent
)


# Actions


@dataclass(frozen=True, slots=True)
class Dial:
    """Action that opens a connection to an address. If a peer other than `expected` answers, the
    attempt ends with a DialFailed event.
    """

    address: Address
    expected: PeerId | None


@dataclass(frozen=True, slots=True)
class Send:
    """Action that writes bytes to a connection."""

    link: LinkId
    data: bytes


@dataclass(frozen=True, slots=True)
class Disconnect:
    """Action that closes a connection after flushing its pending output."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class ToStreamEnd:
    """Action that passes a message to this device's own end of a forwarded stream."""

    message: StreamMessage


@dataclass(frozen=True, slots=True)
class Persist:
    """Action that writes `records` to the database in one transaction, which must be durable before
    any later action runs.
    """

    records: tuple[StoredRecord, ...]


@dataclass(frozen=True, slots=True)
class Train:
    """Action that runs a job, such as loading data or training, in the worker process. One
    `Trained` event follows, even on failure.
    """

    task: TaskId
    job: Job[JobResult]
    arrays: Arrays = field(default_factory=dict)

    def answer(self, result: JobResult, arrays: Arrays | None = None) -> Trained:
        """Return the event that reports the result of this job."""
        return Trained(self.task, self.job, result, arrays or {})


@dataclass(frozen=True, slots=True)
class AllowJoins:
    """Action that lets invited devices connect without a certificate until the time `until`. None
    stops accepting them.

    The windows for this device's own invites and for those of other members are independent.
    """

    until: Seconds | None
    is_for_others: bool = False


@dataclass(frozen=True, slots=True)
class PublishToBroker:
    """Action that publishes a message to a topic on the MQTT broker that the device's owner
    approved for the task.
    """

    task: TaskId
    topic: str
    message: bytes


Action = (
    Dial | Send | Disconnect | ToStreamEnd | Persist | Train | AllowJoins | Notify | PublishToBroker
)


def merge_persists(actions: list[Action]) -> list[Action]:
    """Merge all Persist actions into one transaction that precedes the other actions."""
    records = tuple(
        record for action in actions if isinstance(action, Persist) for record in action.records
    )
    if records:
        return [
            Persist(records),
            *(action for action in actions if not isinstance(action, Persist)),
        ]
    return actions
