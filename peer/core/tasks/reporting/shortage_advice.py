"""Advice for a task that lacks devices: who could join it, and how the present ones of a secure
task can go on by themselves.
"""

from __future__ import annotations

from typing import Final

from protocol.cards.open_revisions import MIN_OPEN_PEERS, find_gossip_obstacle
from protocol.membership.identity import PeerId
from protocol.release_rule.plans import ACTIVE
from protocol.release_rule.statements import get_owner

from ....status.waits import Remedy, RemedyKind, Wait, WaitCause
from ...overlay.peer_versions import MemberVersions
from ...release_rule.ledger_state import LedgerState
from ...release_rule.open_revisions import find_endangered
from ..participation import Participation

ANSWER_S: Final = 3600
"""Seconds for which an owner is expected to answer a request before others plan without it."""

REMINDER_S: Final = 7 * 24 * 3600
"""Seconds for which a running task names a member that has not joined. In an open task, a refusal
is not announced, so it cannot end the reminder.
"""

_REVISIONS: Final = (
    Remedy(RemedyKind.REVISE_TO_SECURE),
    Remedy(RemedyKind.TRAIN_AGAIN),
    Remedy(RemedyKind.RENEW),
)

_SHORTAGES: Final = (WaitCause.QUORUM, WaitCause.START, WaitCause.OFFLINE)


class ShortageAdvisor:
    """Chooses among the actions that the present members can take for one task."""

    def __init__(
        self, ledger: LedgerState, participation: Participation, maintainer: PeerId | None
    ) -> None:
        self._ledger = ledger
        self._view = ledger.context.view
        self._participation = participation
        self._maintainer = maintainer
        self._offers = ledger.offers.get(participation.task_id, {})

    def name_maintainer(self) -> list[str]:
        """Return the place of a revision, as `Remedy.devices` gives it."""
        if self._maintainer is None or self._maintainer == self._ledger.context.me:
            return []
        return self._view.list_names([self._maintainer])

    def choose_action(self, wait: Wait | None) -> Wait | None:
        """Give a wait that another device would end the action for a device that exists."""
        if wait is not None and wait.action is not None and wait.action in _REVISIONS:
            return wait._replace(action=Remedy(wait.action.kind, self.name_maintainer()))
        if wait is None or wait.cause not in (WaitCause.QUORUM, WaitCause.REVOKED_AFTER_WAIVER):
            return wait
        if wait.action not in (None, Remedy(RemedyKind.ACCEPT, None)):
            return wait
        undecided = self._list_undecided()
        online = self._view.list_names(filter(self._view.is_linked, undecided))
        if online:
            return wait._replace(action=Remedy(RemedyKind.ACCEPT, online))
        if wait.action is None:
            return wait
        offline = self._view.list_names(undecided)
        if offline:
            return wait._replace(action=Remedy(RemedyKind.START_DAEMON, offline), offline=offline)
        identity = self._ledger.context.membership.identity
        inviters = [] if identity.may_invite else [identity.certificate.invited_by]
        return wait._replace(action=Remedy(RemedyKind.INVITE, self._view.list_names(inviters)))

    def _list_undecided(self) -> set[PeerId]:
        """Return the members that are not known to have accepted, declined or left the task."""
        participants = self._view.list_participants(self._participation.task_id)
        # The offers of a secure task tell who has accepted it, even if a record is full.
        unknown = [] if self._participation.task.has_private_sums else self._list_overloaded()
        return self._view.neighbours.keys() - {
            *self._offers,
            *self._participation.excused,
            *participants,
            *unknown,
        }

    def _list_overloaded(self) -> list[PeerId]:
        """Return the other devices whose records have no room for the task."""
        task_id = self._participation.task_id
        records = {peer: each.record for peer, each in self._view.neighbours.items()}
        return [peer for peer, each in records.items() if each and each.is_too_full_for(task_id)]

    def find_overload(self, now: float) -> Wait | None:
        """Return the wait of a task that some devices cannot announce."""
        participation = self._participation
        if participation.task.has_private_sums or not participation.is_announced(now):
            return None
        peers = self._list_overloaded()
        if participation.task_id not in self._ledger.context.membership.announced:
            peers.append(self._ledger.context.me)
        return Wait(WaitCause.MANY_TASKS, self._view.list_names(peers)) if peers else None

    def find_missing(self, wait: Wait | None, versions: MemberVersions, now: float) -> Wait | None:
        """Tell the maintainer which members have not joined, unless `wait` names them already."""
        participation = self._participation
        if self._maintainer != self._ledger.context.me or not participation.sharing.is_allowed:
            return None
        if wait is not None and wait.cause in (*_SHORTAGES, WaitCause.OPEN_REVISION):
            return None
        if participation.task.epsilon is not None:
            return None  # It is trained once, so a later device would add nothing.
        if self._ledger.context.table.find_secure_predecessor(participation.task_id):
            return None  # The task goes on by gossip because devices have left.
        is_needed = wait is not None and wait.cause == WaitCause.FEW_PEERS
        missing = []
        for peer in self._list_undecided():
            asked_at = max(participation.task.created, versions.get_first_meeting(peer))
            if (is_needed or now < asked_at + REMINDER_S) and not self._has_taken_part(peer):
                missing.append(peer)
        if not missing:
            return None
        names = self._view.list_names(missing)
        offline = self._view.list_names(peer for peer in missing if not self._view.is_linked(peer))
        action = Remedy(RemedyKind.ACCEPT, names)
        return Wait(WaitCause.NOT_JOINED, names, action=action, offline=offline)

    def _has_taken_part(self, peer: PeerId) -> bool:
        """Return True if a member has just left, is in another cluster, or has yet to hear of a
        revision.
        """
        task_id = self._participation.task_id
        neighbour = self._view.neighbours[peer]
        if neighbour.former is not None and task_id in neighbour.former.tasks:
            return True
        former_ids = self._ledger.context.table.lineage.list_former(task_id)
        return any(map(neighbour.takes_part_in, [*former_ids, *self._participation.other_clusters]))

    def find_alternative(
        self, wait: Wait | None, versions: MemberVersions, now: float
    ) -> Wait | None:
        """Return the revision with which the present devices can go on, or why there is none."""
        task = self._participation.task
        online = self._ledger.graph.online
        if wait is None or self._maintainer not in online:
            return None
        if wait.cause == WaitCause.QUORUM and wait.cluster is not None:
            return None
        present = {peer for peer, offer in self._offers.items() if offer.status in ACTIVE} & online
        n_present = len(present)
        is_short = wait.cause in _SHORTAGES and n_present < task.thresholds.min_peers
        if not (is_short or wait.cause == WaitCause.REVOKED_AFTER_WAIVER):
            return None
        # Nobody is advised to give up protection while a device is deciding or restarting.
        asked_at = max([task.created, *map(versions.get_first_meeting, self._list_undecided())])
        kind = wait.action and wait.action.kind
        is_deciding = kind in (RemedyKind.ACCEPT, RemedyKind.RESUME) and now < asked_at + ANSWER_S
        is_restarting = self._ledger.absences.awaited - self._ledger.absences.revoked
        if is_deciding or is_restarting or n_present < MIN_OPEN_PEERS:
            return None
        alternative = Wait(WaitCause.FEWER_DEVICES, offline=wait.offline, n_devices=n_present)
        if is_short and n_present >= task.quorum * (task.clusters or 1):
            action = Remedy(
                RemedyKind.LOWER_MINIMUM, self.name_maintainer(), values=[str(n_present)]
            )
            return alternative._replace(action=action, is_kept=True)
        obstacle = find_gossip_obstacle(task)
        if obstacle is not None:
            return Wait(WaitCause.NO_GOSSIP, detail=obstacle)
        scope = self._participation.task_id
        endangered = find_endangered(self._ledger.graph, scope, self._offers, present)
        others = self._view.list_names(set(map(get_owner, endangered)))
        action = Remedy(RemedyKind.REVISE_TO_OPEN, self.name_maintainer())
        return alternative._replace(action=action, others=others)
