"""The notices with which the core reports what has happened, for logs, the web page and traces.

A notice's tag is the name of its event, and its fields are the event's JSON values. Both are
public (`docs/reference/rest.md`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import asdict, astuple

from .jobs import RowsOpened


class Notify(Struct, frozen=True):
    """Base class of the actions that report an event."""

    @property
    def kind(self) -> str:
        """The dotted lowercase name of the event."""
        return str(self.__struct_config__.tag)

    def to_json(self) -> dict[str, Any]:
        """Return the fields that are set, under their public names."""
        fields = zip(self.__struct_encode_fields__, astuple(self), strict=True)
        return {name: value for name, value in fields if value is not UNSET}


class PeerNotification(Notify, frozen=True):
    """A notice about the member with the hexadecimal id `peer` and the display name `name`."""

    peer: str
    name: str


class TaskNotification(Notify, frozen=True):
    """A notice about the task with the name `task`."""

    task: str


# Connections


class PeerConnected(PeerNotification, frozen=True, tag="peer.connected"):
    """A connection to a member is established."""


class PeerDisconnected(PeerNotification, frozen=True, tag="peer.disconnected"):
    """A connection to a member has ended."""

    reason: str


class PeerLost(PeerNotification, frozen=True, tag="peer.lost"):
    """A neighbour has been silent for too long."""


class FrameRefused(PeerNotification, frozen=True, tag="frame.refused"):
    """A member has sent a frame that violates the protocol."""

    reason: str


class DialFailure(Notify, frozen=True, tag="dial.failed"):
    """An address could not be connected to."""

    address: str
    reason: str


class CardRefused(Notify, frozen=True, tag="card.refused"):
    """A member has sent an invalid signed document."""

    peer: str
    reason: str


# Membership


class JoinRejected(Notify, frozen=True, tag="join.refused"):
    """A device was not admitted to the network."""

    reason: str


class MemberJoined(PeerNotification, frozen=True, tag="member.joined"):
    """A device has joined with an invite from this one, or waits for that as a guest."""

    is_guest: bool


class MemberRecovered(PeerNotification, frozen=True, tag="member.recovered"):
    """A device has joined with a recovery link."""


class GuestWelcomed(PeerNotification, frozen=True, tag="guest.welcome"):
    """The owner has confirmed a new member's verification words."""


class InvitesClosed(Notify, frozen=True, tag="invites.closed"):
    """This device's open invites were withdrawn."""


class PeerNamed(PeerNotification, frozen=True, tag="peer.named"):
    """The owner has changed a member's display name."""


class PeerRevoked(Notify, frozen=True, tag="peer.revoked"):
    """A revocation has taken effect. `card` is its id in hexadecimal."""

    card: str


class RevocationPending(PeerNotification, frozen=True, tag="revocation.pending"):
    """A revocation waits for the owner's decision."""


class RevocationDismissed(PeerNotification, frozen=True, tag="revocation.dismissed"):
    """The owner has dismissed a pending revocation."""


class IdentityRenewed(Notify, frozen=True, tag="identity.renewed"):
    """This device's certificate was renewed."""

    until: float


class IdentityPromoted(Notify, frozen=True, tag="identity.promoted"):
    """This device may now invite others."""


class IdentityRevoked(Notify, frozen=True, tag="identity.revoked"):
    """This device was removed from the network."""


class IdentityRestored(Notify, frozen=True, tag="identity.restored"):
    """This device appears to have been restored from a backup."""


class IdentityCopied(Notify, frozen=True, tag="identity.copied"):
    """Another device uses this device's key. Its `addresses` are separated by spaces."""

    name: str
    addresses: str
    is_silent: bool
    at: float


# Owner commands


class CommandRejected(Notify, frozen=True, tag="command.refused"):
    """The owner's command was not executed."""

    reason: str


class SharingPaused(Notify, frozen=True, tag="sharing.paused"):
    """The owner has paused all sharing."""


class SharingResumed(Notify, frozen=True, tag="sharing.resumed"):
    """The owner has resumed sharing."""


class GrantChanged(TaskNotification, frozen=True, tag="grant.changed"):
    """The owner has changed a task's terms."""


class ApprovalRequested(TaskNotification, frozen=True, tag="approval.requested"):
    """An update waits for the owner's approval."""

    approval_kind: str = field(name="kind")
    exposes: str


class ApprovalGiven(TaskNotification, frozen=True, tag="approval.given"):
    """The owner has approved an update."""

    approval_kind: str = field(name="kind")


# Tasks


class TaskOffered(TaskNotification, frozen=True, tag="task.offered"):
    """A new task waits for the owner's decision."""

    id: str
    author: str


class TaskAccepted(TaskNotification, frozen=True, tag="task.accepted"):
    """The owner has accepted a task."""


class TaskOpened(TaskNotification, frozen=True, tag="task.opened"):
    """A task's rows were read."""

    opened: RowsOpened

    def to_json(self) -> dict[str, Any]:
        facts = {"task": self.task, **asdict(self.opened)}
        return {
            name: value for name, value in facts.items() if isinstance(value, int | float | str)
        }


class TaskFailed(TaskNotification, frozen=True, tag="task.failed"):
    """A job of a task has failed, or a fault has stopped it. `next` is the suggested remedy."""

    error: str
    next: str | UnsetType | None = UNSET
    exception: str | UnsetType = UNSET


class TaskChanged(Notify, frozen=True, tag="task.changed"):
    """A task's status has changed."""

    id: str


class TaskRevised(TaskNotification, frozen=True, tag="task.revised"):
    """A task continues under a revised definition."""

    id: str


class TaskLeft(TaskNotification, frozen=True, tag="task.left"):
    """The owner has left a task."""

    erased: bool


class TaskForgotten(TaskNotification, frozen=True, tag="task.forgotten"):
    """The other devices' model no longer includes this device's rows."""


class ScoreRecorded(TaskNotification, frozen=True, tag="score"):
    """The current model was scored. `alone` is the score of the local baseline."""

    now: float
    alone: float | None
    exchanges: int


class ScoreFell(TaskNotification, frozen=True, tag="score.fell"):
    """The score has dropped by more than sampling noise explains."""

    usual: float
    now: float
    rows: int


class ModelSwitched(TaskNotification, frozen=True, tag="model.switched"):
    """The device serves the kept model `version` from now on, or the newest model if that is None.

    The `reason` is "held", "recovered", "pinned", "latest", or "deleted" after a new run.
    """

    version: int | None
    reason: str


# Gossip


class EpochBegan(TaskNotification, frozen=True, tag="epoch.began"):
    """Averaging has restarted, on the initiative of the peer `by`."""

    epoch: int
    by: str


class ExchangeCommitted(TaskNotification, frozen=True, tag="exchange.committed"):
    """A pairwise averaging exchange was applied."""

    part: str
    peer: str
    name: str
    xid: str
    began_here: bool
    seconds: float
    size_bytes: int = field(name="bytes")


class ExchangeAbandoned(TaskNotification, frozen=True, tag="exchange.dropped"):
    """A pairwise averaging exchange ended without effect."""

    part: str
    peer: str
    reason: str


class ResultPublished(TaskNotification, frozen=True, tag="result.published"):
    """This device has computed a new result."""

    epoch: int
    peers: float
    is_settled: bool


class ResultFetched(TaskNotification, frozen=True, tag="result.fetched"):
    """This device has adopted a neighbour's result."""

    epoch: int
    part: str


class TrainingRestarted(TaskNotification, frozen=True, tag="training.restarted"):
    """The weights are trained afresh in a new run."""

    run: int


# Secure aggregation


class SumEntered(TaskNotification, frozen=True, tag="sum.entered"):
    """This device has entered a secure aggregation session."""

    number: int
    devices: int
    is_new: bool


class SumAdded(TaskNotification, frozen=True, tag="sum.added"):
    """A secure aggregation has produced a result."""

    part: str
    number: int
    devices: int


class SumAborted(TaskNotification, frozen=True, tag="sum.spoilt"):
    """A secure aggregation session was aborted."""

    number: int
    reason: str


class GroupTotalFetched(TaskNotification, frozen=True, tag="total.fetched"):
    """This device has received the total of a group."""

    epoch: int
    group: str


class GroupsCalled(TaskNotification, frozen=True, tag="groups.called"):
    """A run over several groups was called."""

    number: int


class GroupsFinished(TaskNotification, frozen=True, tag="groups.finished"):
    """A run over several groups has finished."""

    number: int
    devices: int


# Custom models


class RoundStarted(TaskNotification, frozen=True, tag="round.started"):
    """A training round has started."""

    round: int


class RoundCompleted(TaskNotification, frozen=True, tag="round.completed"):
    """A training round has been aggregated."""

    round: int
    devices: int
    metrics: Mapping[str, float]


class RoundMissed(TaskNotification, frozen=True, tag="round.missed"):
    """A training round goes on without this device."""


class RoundAborted(TaskNotification, frozen=True, tag="round.aborted"):
    """A training round was aborted."""

    round: int
    reason: str


class RoundsFinished(TaskNotification, frozen=True, tag="run.finished"):
    """The last training round has been completed."""

    round: int


class StepCompleted(TaskNotification, frozen=True, tag="step.completed"):
    """A step of a replicated app has been completed."""

    step: int
    devices: int


class StepRefused(TaskNotification, frozen=True, tag="step.refused"):
    """A step of a replicated app was refused."""

    reason: str


# Studies


class StudyOffered(Notify, frozen=True, tag="study.offered"):
    """A new study waits for the owner's decision."""

    study: str
    analyst: str


class StudyChanged(Notify, frozen=True, tag="study.changed"):
    """A study's status has changed."""

    study: str


class StudyAsked(Notify, frozen=True, tag="study.asked"):
    """The analyst has asked a question."""

    study: str
    number: int


class StudyInterrupted(Notify, frozen=True, tag="study.interrupted"):
    """An attempt to answer a question was aborted."""

    study: str
    number: int
    reason: str


# Vertical learning


class VerticalOffered(Notify, frozen=True, tag="vertical.offered"):
    """The member `name` has offered a table."""

    name: str


class VerticalChanged(TaskNotification, frozen=True, tag="vertical.changed"):
    """A vertical task's status has changed."""

    decision: str


class VerticalProgress(TaskNotification, frozen=True, tag="vertical.progress"):
    """The training of a vertical task has advanced."""

    per_cent: int
