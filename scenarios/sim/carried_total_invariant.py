"""The invariants of carried totals: each equals the sum over the snapshots that it lists, and none
exposes a carried device.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np

from peer.core.events import TaskId
from peer.core.persisted_records import HoldState, KeepResult
from peer.core.secagg.absence.attendance_record import TOTAL_PART
from peer.core.secagg.statistics import GROUP_TOTAL_PREFIX, SecureStatistics
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics, secagg_layout
from peer.learning.stats.sufficient_statistics import MOMENTS
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.secagg.attendance import Carry
from protocol.tensors import Arrays

from .differencing_attacks import ExposureChecker, ObservedSession
from .host import SimulatedHost

TOLERANCE: Final = 1e-9
"""The relative error that converting statistics between scalings can cause."""


class CarriedExposureChecker(ExposureChecker):
    """An `ExposureChecker` that counts the snapshots of absent devices as part of each total that
    carries them.
    """

    def __init__(self, hosts: Sequence[SimulatedHost]) -> None:
        super().__init__(hosts)
        self._by_short_id: dict[bytes, ObservedSession] = {}
        self._carries: dict[int, Carry] = {}
        """The carry of each session that has one, by the session's `id()`."""

    def find_snapshot(self, session: bytes, peer: PeerId) -> Rows:
        """Return the rows that a device contributed to the session with the given short id."""
        return self._by_short_id[session].rows[self._numbers[peer]]

    @property
    def carrying_sessions(self) -> int:
        """The number of sessions that carried an absent device."""
        return len(self._carries)

    def count_devices(self, session: ObservedSession) -> int:
        """Return the size of a session's cohort or the number of devices in its total, whichever is
        smaller.
        """
        carry = self._carries.get(id(session))
        if carry is None:
            return len(session.members)
        return len(session.members) + min(len(carry.leaving), len(carry.absent))

    def find_session(self, task: TaskId, epoch: Epoch) -> ObservedSession | None:
        session = super().find_session(task, epoch)
        return None if session is None else self._add_carried(session)

    def _add_input(self, host: SimulatedHost, task: TaskId, session: ObservedSession) -> None:
        super()._add_input(host, task, session)
        assert host.node is not None
        run = host.node._exchanges.secagg.get_run(task)
        scope = host.node.ledger.state.scopes.get(task)
        if run is None or scope is None or scope.running is None:
            return
        self._by_short_id[run.cohort.digest(task)[:16]] = session
        carry = scope.running.carry
        if carry is not None:
            self._carries[id(session)] = carry
            # A leaving device only subtracts its snapshot, so the new total holds nothing of it.
            session.members -= {self._numbers[peer] for peer in carry.leaving}

    def _list_obtainable(self, curious: int) -> list[ObservedSession]:
        return [self._add_carried(session) for session in super()._list_obtainable(curious)]

    def _add_carried(self, session: ObservedSession) -> ObservedSession:
        carry = self._carries.get(id(session))
        if carry is None:
            return session
        inputs = dict(session.inputs)
        for snapshot in carry.total:
            if snapshot.peer in carry.absent:
                number = self._numbers[snapshot.peer]
                inputs[number] = self._by_short_id[snapshot.session].inputs[number]
        return replace(session, inputs=inputs)


def find_wrong_total(
    host: SimulatedHost, records: Iterable[Any], exposure: CarriedExposureChecker
) -> str | None:
    """Return a message if a storage transaction holds a carried total whose model differs from the
    rows of its listed snapshots.
    """
    records = list(records)
    totals = [
        record for record in records if isinstance(record, HoldState) and record.part == TOTAL_PART
    ]
    if host.node is None or not totals:
        return None
    participation = host.node._tasks[totals[0].task]
    assert isinstance(participation.statistics, SecureStatistics)
    task = participation.task
    listed = participation.statistics.attendance.current.total
    tables: list[Rows] = [
        exposure.find_snapshot(snapshot.session, snapshot.peer) for snapshot in listed
    ]
    for statistics in _list_statistics(records, totals[0]):
        inputs = [compute_statistics(task, rows, {MOMENTS: statistics[MOMENTS]}) for rows in tables]
        for spec in secagg_layout(task, "statistics").tensors:
            expected = np.mean([local[spec.name] for local in inputs], axis=0)
            error = float(np.abs(statistics[spec.name] - expected).max())
            if not error <= TOLERANCE * (1.0 + float(np.abs(expected).max())):
                return f"{spec.name} in the total of device {host.number} is not the sum over the {len(listed)} snapshots that it lists"
    return None


def _list_statistics(records: Iterable[Any], total: HoldState) -> list[Arrays]:
    """Return the statistics that were derived from a total: the model's, or those of this device's
    group.
    """
    found = []
    for record in records:
        is_group_total = isinstance(record, HoldState) and record.part.startswith(
            GROUP_TOTAL_PREFIX
        )
        is_model = (
            isinstance(record, KeepResult)
            and record.part == "statistics"
            and "contributors" in record.facts
        )
        if (is_group_total or is_model) and (record.task, record.epoch) == (
            total.task,
            total.epoch,
        ):
            found.append(record.arrays)
    return found
