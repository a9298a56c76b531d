"""The part of a secure task's status that says whose rows the model holds and as of when."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from protocol.membership.identity import PeerId
from protocol.release_rule.plans import ACTIVE
from protocol.secagg.groups import is_in_group

from ....status.task_records import Contributor, Coverage
from ....text.formatting import format_duration, join_names
from ...tasks.participation import Participation
from ...tasks.reporting.status_fields import TaskStatus
from ..statistics import SecureStatistics

if TYPE_CHECKING:
    from ...release_rule.coordinator import LedgerCoordinator
    from .absence_tracker import AbsenceTracker


class CoverageReporter:
    """Describes one task's contributors as JSON values for `chinwag status`, `chinwag watch` and
    the web page.
    """

    def __init__(
        self,
        ledger: LedgerCoordinator,
        participation: Participation,
        tracker: AbsenceTracker,
        now: float,
    ) -> None:
        assert isinstance(participation.statistics, SecureStatistics)
        self._ledger = ledger
        self._task = participation.task
        self._scope = participation.task_id
        self._part = participation.statistics
        self._tracker = tracker
        self._now = now
        self._offers = ledger.state.offers.get(participation.task_id, {})
        self._facts = self._part.result.facts if self._part.result is not None else {}

    def describe(self, status: TaskStatus) -> TaskStatus:
        """Return the status fields to add or replace."""
        times = self._find_contributors()
        if not times:
            return {}
        changes: TaskStatus = {"coverage": self._describe_coverage(times)}
        if self._part.is_shared and self._part.result is not None:
            # A device that slept through an update has downloaded a model that is newer than its
            # own last session.
            changes["epoch"] = max(status["epoch"], self._part.result.epoch.number)
        if "unfinished_after" in self._facts:
            changes["contributors"] = self._ledger.context.view.list_names(times)
        # A device that starts after its revocation never enters the task in its ledger.
        scope = self._ledger.state.scopes.get(self._scope)
        if scope is not None and self._is_carried():
            changes["is_current"] = scope.is_current
        return changes

    def _is_carried(self) -> bool:
        """Return True if the latest total holds the snapshot that this device contributed last,
        whichever session computed it.
        """
        me = self._ledger.context.me
        own = self._part.attendance.current.find_snapshot(me)
        number, _ = self._ledger.state.get_latest(self._scope)
        latest = [
            offer.attendance
            for offer in self._offers.values()
            if offer.number == number and offer.attendance is not None
        ]
        standing = [attendance.find_snapshot(me) for attendance in latest]
        return own is not None and any(
            snapshot is not None and snapshot.session == own.session for snapshot in standing
        )

    def _find_contributors(self) -> dict[PeerId, int | None]:
        """Return the devices whose rows the model holds, each with the Unix time at which it
        contributed them if that is known.
        """
        if "unfinished_after" in self._facts:
            return {
                PeerId(bytes.fromhex(peer)): self._facts["at"]
                for peer in self._facts["contributors"]
            }
        number, members = self._ledger.state.get_latest(self._scope)
        times: dict[PeerId, int | None] = dict.fromkeys(members)
        for offer in self._offers.values():
            if offer.attendance is not None and (offer.number, offer.members) == (number, members):
                times |= {snapshot.peer: snapshot.at for snapshot in offer.attendance.total}
        return times

    def _describe_coverage(self, times: Mapping[PeerId, int | None]) -> Coverage:
        view = self._ledger.context.view
        offline = self._select_offline(times)
        devices = [
            Contributor(name=view.name(peer), as_of=at, is_online=peer not in offline)
            for peer, at in times.items()
        ]
        missing = self._find_missing(times)
        return Coverage(
            devices=sorted(devices, key=lambda device: device.name),
            missing=self._ledger.context.view.list_names(missing),
            is_unfinished="unfinished_after" in self._facts,
            summary=self._summarize({peer: times[peer] for peer in offline}, missing),
        )

    def _select_offline(self, peers: Iterable[PeerId]) -> list[PeerId]:
        present = self._ledger.state.graph.online - self._tracker.find_away_devices()
        return [peer for peer in peers if peer not in present]

    def _find_missing(self, contributors: Mapping[PeerId, int | None]) -> set[PeerId]:
        """Return the devices that take part in the task but whose rows the model lacks."""
        taking_part = {peer for peer, offer in self._offers.items() if offer.status in ACTIVE}
        taking_part = {peer for peer in taking_part if is_in_group(self._part.group, peer)}
        return taking_part - contributors.keys() - set(self._ledger.state.absences.revoked)

    def _summarize(self, offline: Mapping[PeerId, int | None], missing: set[PeerId]) -> str | None:
        """Return a sentence about everything that keeps the model from holding everybody's present
        rows, or None if nothing does.
        """
        clauses = []
        if "unfinished_after" in self._facts:
            clauses.append(
                f"the model is unfinished, because training was interrupted after {self._facts['unfinished_after']} steps"
            )
        if offline:
            times = [at for at in offline.values() if at is not None]
            # A connected device is away while its owner's limits forbid sharing.
            is_away = any(map(self._ledger.context.view.is_linked, offline))
            presence = "away" if is_away else "offline"
            clause = f"the model holds the rows of {self._name_some(offline)} ({presence})"
            if times:
                qualifier = "up to " if len(set(times)) > 1 else ""
                clause += f" as of {qualifier}{format_duration(self._now - min(times))} ago"
            clauses.append(clause)
        if missing:
            clauses.append(self._describe_missing(missing))
        if offline and self._tracker.can_subtract and self._ledger.state.is_included(self._scope):
            clauses.append(
                "keep this device on until an update has subtracted its rows, or that update will lose the offline devices too"
            )
        return "; ".join(clauses) or None

    def _describe_missing(self, missing: set[PeerId]) -> str:
        clause = f"the model lacks the rows of {self._name_some(missing)}"
        if not self._task.carries_totals or len(self._select_offline(missing)) < len(missing):
            return clause
        if self._task.hides_device_totals:
            return f"{clause} (offline); a device is added when it is online during an update"
        return f"{clause} (offline); a device is added when it is back"

    def _name_some(self, peers: Iterable[PeerId]) -> str:
        return join_names(self._ledger.context.view.list_names(peers))
