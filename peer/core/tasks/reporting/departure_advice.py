"""Advice on offline participants that may be gone for good, such as a reinstalled device.

A device that is switched off has not left, and a name proves nothing. The owners are therefore only
told, and only if there is a sign: a newcomer, a long silence, or an update that is held up.
"""

from __future__ import annotations

from typing import Final

from protocol.membership.certificates import is_founder_authority
from protocol.membership.identity import PeerId, format_short_id

from ....status.waits import Remedy, RemedyKind, Wait, WaitCause
from ...connections import TARGET_LINKS
from ...overlay.peer_versions import MemberVersions
from ...release_rule.ledger_state import LedgerState
from ..owner_decision import OwnerDecision
from ..participation import Participation

LONG_SILENCE_S: Final = 7 * 86_400
"""Seconds of silence that no night or weekend explains."""

MAX_NAMED_DEVICES: Final = 3
"""Number of offline devices on which a task gives advice, so that a fleet's status stays short."""


class DepartureAdvisor:
    """Finds the participants of one task that their owners may want to revoke."""

    def __init__(
        self,
        ledger: LedgerState,
        participation: Participation,
        versions: MemberVersions,
        now: float,
    ) -> None:
        self._ledger = ledger
        self._me = ledger.context.me
        self._view = ledger.context.view
        self._membership = ledger.context.membership
        self._participation = participation
        self._versions = versions
        self._now = now

    def list_waits(self, main: Wait | None, maintainer: PeerId | None) -> list[Wait]:
        """Return the advice that accompanies the task's wait `main`, with namesakes first."""
        found = {peer: self._find_wait(peer, main) for peer in self._list_offline(maintainer)}
        suspects = [(peer, wait) for peer, wait in found.items() if wait is not None]
        suspects.sort(key=lambda suspect: suspect[1].cause != WaitCause.REPLACED)
        waits = []
        for peer, wait in suspects[:MAX_NAMED_DEVICES]:
            waits += self._add_action(peer, wait)
        if maintainer is None and self._participation.decision == OwnerDecision.ACCEPTED:
            waits.append(Wait(WaitCause.NO_MAINTAINER, action=Remedy(RemedyKind.TAKE_OVER)))
        return waits

    def _list_offline(self, maintainer: PeerId | None) -> list[PeerId]:
        """Return the offline members that take part in any revision of the task, or maintain it."""
        task_id = self._participation.task_id
        peers = {maintainer or self._me}
        for revision in (task_id, *self._ledger.context.table.lineage.list_former(task_id)):
            peers.update(self._view.list_participants(revision))
        # A newcomer receives no record of a lost member, and finds it only in the model.
        peers.update(self._ledger.get_latest(task_id)[1])
        result = self._participation.statistics.result
        if result is not None:
            peers.update(PeerId(bytes.fromhex(peer)) for peer in result.facts.get("devices", ()))
        return sorted(filter(self._is_offline, peers - {self._me}))

    def _is_offline(self, peer: PeerId) -> bool:
        if self._view.is_linked(peer) or self._membership.is_known_revoked(peer):
            return False
        # The members of a larger network connect only on demand.
        neighbours = self._view.neighbours
        return len(neighbours) <= TARGET_LINKS or (peer in neighbours and neighbours[peer].is_lost)

    def _find_wait(self, peer: PeerId, main: Wait | None) -> Wait | None:
        names = self._view.list_names([peer])
        newcomers = self._list_newcomers(peer)
        namesakes = [each for each in newcomers if self._has_name_of(each, peer)]
        if namesakes:
            return Wait(
                WaitCause.REPLACED,
                names,
                others=self._view.list_names(namesakes),
                detail=format_short_id(peer),
            )
        neighbour = self._view.neighbours.get(peer)
        if neighbour is None:
            return Wait(WaitCause.GONE, names, others=self._view.list_names(newcomers))
        if not (neighbour.is_lost or neighbour.last_error):
            return None  # No dial has failed yet.
        if neighbour.last_heard is None and self._me not in newcomers:
            newcomers = []  # After a restart, this device cannot tell who joined since.
        is_awaited = main is not None and main.deadline is None and names[0] in main.offline
        is_awaited &= peer not in self._ledger.absences.awaited
        silence_s = self._now - (neighbour.silent_since or self._now)
        if newcomers or is_awaited or silence_s > LONG_SILENCE_S:
            return Wait(WaitCause.GONE, names, others=self._view.list_names(newcomers))
        return None

    def _list_newcomers(self, absent: PeerId) -> list[PeerId]:
        """Return the present devices that have joined since `absent` was last known to run."""
        seen_at: float = self._versions.get_first_meeting(absent)
        if not seen_at:
            return [self._me]
        if absent in self._view.neighbours:
            seen_at = self._view.neighbours[absent].last_heard or seen_at
        present = filter(self._view.is_linked, self._view.neighbours)
        return [peer for peer in present if self._versions.get_first_meeting(peer) > seen_at]

    def _has_name_of(self, newcomer: PeerId, absent: PeerId) -> bool:
        # `chinwag setup` appends the beginning of the id to a host name that is taken.
        names = {
            self._view.name(peer).removesuffix(f"-{format_short_id(peer)[:4].lower()}")
            for peer in (newcomer, absent)
        }
        return len(names) == 1

    def _add_action(self, peer: PeerId, wait: Wait) -> list[Wait]:
        """Add the revocation on a device that may sign it, or else the recovery of the network."""
        identity = self._membership.identity
        certificate = self._membership.get_certificate(peer)
        signer = None if certificate is None else certificate.invited_by
        revoke = Remedy(RemedyKind.REVOKE, values=[format_short_id(peer)])
        recover = revoke._replace(kind=RemedyKind.RECOVER)
        if identity.may_make_inviters or signer == self._me:
            return [wait._replace(action=revoke)]
        if is_founder_authority(identity.root, identity.inviter):
            founder = identity.certificate.invited_by
            revoke = revoke._replace(devices=self._view.list_names([founder]))
            return [wait._replace(action=recover if peer == founder else revoke)]
        # This device does not know the founder, which can be any member that certifies itself.
        waits = [wait._replace(action=revoke._replace(kind=RemedyKind.REVOKE_ON_FOUNDER))]
        if signer == peer:
            waits.append(Wait(WaitCause.FOUNDER_GONE, wait.devices, action=recover))
        return waits
