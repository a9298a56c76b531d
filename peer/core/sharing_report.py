"""The record of what this device shares now, for each task or study and each of its other devices.

The egress gate decides every answer, so the record cannot allow what the gate would deny. It uses
only what this device already knows, and asks no other device. The page and the commands report it
instead of inferring it from other fields.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from protocol.membership.identity import PeerId

from ..consent.grants import SESSION_REASONS, DenialReason
from ..local_api.response_model import ResponseModel
from .egress import Consent, GrantedTask
from .events import Seconds
from .protocol_extension import NodeContext
from .studies.member import Member
from .tasks.activity import ActivityKind
from .tasks.owner_decision import OwnerDecision
from .vertical.message_routing import get_consent
from .vertical.stored_state import VerticalTask


class Obstacle(ResponseModel, frozen=True):
    """The reason why nothing is shared now.

    `cause` is a keyword for programs, and `why` is a clause for people. If `is_temporary` is true,
    the owner's consent still holds, and sharing can go on without a new one.
    """

    cause: str
    why: str
    is_temporary: bool


class DeviceSharing(ResponseModel, frozen=True):
    """Another device of a task or study. It may receive data now if `obstacle` is null."""

    id: str
    name: str
    obstacle: Obstacle | None


class ActivitySharing(ResponseModel, frozen=True):
    """A task or study, with the other devices that are known to take part in it.

    An `obstacle` keeps this device from sharing with any of them.
    """

    id: str
    name: str
    kind: ActivityKind
    obstacle: Obstacle | None
    devices: list[DeviceSharing]


REMOVED: Final = Obstacle("removed", "this device was removed from its network", False)
ENDED: Final = Obstacle("ended", "the work has ended", False)
NOT_ACCEPTED: Final = Obstacle("not-accepted", "you have not accepted", False)
DECLINED: Final = Obstacle("declined", "you have declined", False)
LEFT: Final = Obstacle("left", "you have left", False)
NOT_CONNECTED: Final = Obstacle("not-connected", "the device is not connected", True)
TOO_FEW: Final = Obstacle("too-few-devices", "the task needs more devices first", True)

DECISION_OBSTACLES: Final = {OwnerDecision.OFFERED: NOT_ACCEPTED, OwnerDecision.LEFT: LEFT}

DENIAL_CLAUSES: Final = {
    DenialReason.OVER: "your last day has passed",
    DenialReason.OTHER_HOURS: "your sharing hours have not begun",
    DenialReason.OTHER_PEERS: "your list of recipients leaves out a device of the task",
    DenialReason.TOO_SOON: "your minimum interval has not passed yet",
    DenialReason.DAMAGED: "your stored limits are damaged",
}
"""The clauses that replace the gate's own, which speak of grants."""

EXCLUDED: Final = Obstacle("excluded", "the device is not among your recipients", True)


class SharingReporter:
    """Builds the record of one activity at a time, as of `now`."""

    def __init__(self, context: NodeContext, now: Seconds) -> None:
        self._context = context
        self._now = now

    def describe_task(self, task: GrantedTask, cohort: Collection[PeerId]) -> ActivitySharing:
        """Describe a task. `cohort` holds the other devices that a secure session may include."""
        context = self._context
        ends = task.task.ends
        obstacle = DECISION_OBSTACLES.get(task.decision)
        if task.is_closed or (ends is not None and ends <= self._now):
            obstacle = ENDED
        elif obstacle is None and task.denial in SESSION_REASONS:
            obstacle = _explain_denial(task.denial)
        kind: ActivityKind = "custom" if task.task_id in context.table.custom else "task"
        partners = {*context.view.list_participants(task.task_id), *cohort}
        record = self._describe(kind, context.gate.get_consent(task), partners, obstacle)
        built_in = context.table.supported.get(task.task_id)
        if built_in is None or not built_in.task.has_private_sums:
            return record
        if len(partners | {context.me}) >= built_in.task.quorum:
            return record
        devices = [replace(each, obstacle=each.obstacle or TOO_FEW) for each in record.devices]
        return replace(record, devices=devices)

    def describe_study(self, member: Member) -> ActivitySharing:
        log = member.log
        obstacle = None
        if log.record.is_closed:
            obstacle = ENDED
        elif log.record.decision == "left":
            obstacle = LEFT if log.record.grant_name else DECLINED
        elif not member.has_data:
            obstacle = NOT_ACCEPTED
        partners = {log.analyst, *map(PeerId, log.cohort)}
        return self._describe(
            "study", member.consent, partners, obstacle, is_direct=not log.card.is_large
        )

    def describe_vertical(self, task: VerticalTask) -> ActivitySharing:
        obstacle = DECISION_OBSTACLES.get(OwnerDecision(task.decision))
        return self._describe("vertical", get_consent(task), task.counterparties, obstacle)

    def _describe(
        self,
        kind: ActivityKind,
        consent: Consent,
        partners: Collection[PeerId],
        obstacle: Obstacle | None,
        *,
        is_direct: bool = True,
    ) -> ActivitySharing:
        """Describe an activity, given any obstacle that the gate does not know. Unless it
        `is_direct`, its data reaches the partners without a connection to each.
        """
        context = self._context
        obstacle = obstacle or _explain_denial(context.gate.find_denial(consent, None, self._now))
        if context.membership.is_self_revoked:
            obstacle = REMOVED
        devices = []
        for peer in sorted(partners, key=context.view.name):
            if peer != context.me and not context.membership.is_barred(peer):
                own_obstacle = obstacle or self._find_obstacle(consent, peer, is_direct=is_direct)
                devices.append(DeviceSharing(peer.hex(), context.view.name(peer), own_obstacle))
        return ActivitySharing(consent.id.hex(), consent.name, kind, obstacle, devices)

    def _find_obstacle(self, consent: Consent, peer: PeerId, *, is_direct: bool) -> Obstacle | None:
        denial = self._context.gate.find_denial(consent, peer, self._now)
        if denial is DenialReason.OTHER_PEERS:
            return EXCLUDED
        if denial is None and is_direct and not self._context.view.is_linked(peer):
            return NOT_CONNECTED
        return _explain_denial(denial)


def _explain_denial(denial: DenialReason | None) -> Obstacle | None:
    if denial is None:
        return None
    cause = denial.name.lower().replace("_", "-")
    why = DENIAL_CLAUSES.get(denial, denial.value)
    return Obstacle(cause, why, is_temporary=denial is not DenialReason.OVER)
