"""Detection of differencing attacks, in which one curious device derives another's data by
combining secure aggregates.

Each data row is an unknown, and each aggregate that the curious device could obtain, in any task,
is a linear equation. A device is exposed if some combination of the equations involves only its
rows. Rows whose protection has been waived count as known.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

import numpy as np

from peer.core.events import TaskId
from peer.core.persisted_records import KeepShown
from peer.core.release_rule.scope_state import ScopeState
from peer.core.secagg.statistics import SecureStatistics
from peer.core.secagg.training_run import TaskRun
from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.row_fingerprints import fingerprint_rows
from protocol.cards.task_record import DEFAULT_COLLUDERS
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.release_rule.plans import Permit, Role
from protocol.release_rule.policies import PER_SITE
from protocol.release_rule.statements import get_owner

from .host import SimulatedHost


@dataclass(slots=True)
class ObservedSession:
    """A record of one secure aggregation session: its member devices, and the data rows (with
    fingerprints) that each has contributed.
    """

    members: set[int]
    inputs: dict[int, Counter[float]] = field(default_factory=dict)
    rows: dict[int, Rows] = field(default_factory=dict)
    sums_subsets: bool = False
    is_protected: bool = False
    runs: dict[int, TaskRun] = field(default_factory=dict)
    """The run in which each device contributed. It tells apart two attempts of the same cohort."""


class ExposureChecker:
    """A privacy checker that records every secure aggregation input in a simulation and detects
    possible differencing attacks.
    """

    def __init__(self, hosts: Sequence[SimulatedHost]) -> None:
        self._hosts, self._numbers = hosts, {host.peer: host.number for host in hosts}
        self.sessions: dict[tuple[TaskId, Epoch, frozenset[int]], ObservedSession] = {}
        """The sessions by task, epoch and members. A starter that restarts before contributing may
        reuse an epoch with other members.
        """
        self.waived: set[int] = set()
        """The devices whose waivers have taken effect."""
        self.waiving: set[int] = set()
        self.corrected: set[int] = set()
        self.abandoned: set[int] = set()
        self.find_subsets: Callable[[TaskId, ObservedSession], Iterable[Collection[int]]] = (
            draw_subsets
        )
        """Returns the sets of devices over which a session of a task with clusters or several
        targets computed subtotals.
        """
        self.site_totals: dict[int, list[set[float]]] = {}
        """The rows of each contribution that a device has made under the per-site rule."""
        self._approved_rows: dict[int, set[float]] = {}
        self._known_rows: set[tuple[int, float]] = set()
        self._by_version: dict[tuple[int, bytes], list[Counter[float]]] = {}
        self._last_input: dict[int, Counter[float]] = {}

    def observe(self, number: int, records: Iterable[Any]) -> None:
        """Inspect a storage transaction of device `number`, recording its secure aggregation inputs
        and whether it has waived privacy protection.
        """
        if (node := self._hosts[number].node) is None:
            return
        stages = {dataset.record.stage for dataset in node.ledger.state.datasets.all}
        self.waived |= {number} if "waived" in stages else set()
        self.waiving |= {number} if stages - {"protected"} else set()
        for record in records:
            if (
                isinstance(record, KeepShown)
                and (run := node._exchanges.secagg.get_run(record.task)) is not None
            ):
                members = {self._numbers[peer] for peer in run.cohort.members}
                session = self._open_session(record.task, Epoch(*run.cohort[:2]), members)
                session.runs[number] = run
                if number not in session.inputs:
                    self._add_input(self._hosts[number], record.task, session)

    def _open_session(self, task: TaskId, epoch: Epoch, members: set[int]) -> ObservedSession:
        """Return the record of a cohort's current attempt.

        A restored starter can reuse an epoch with the same members. The earlier attempt then moves
        to an unused epoch, so that its inputs still count as disclosed.
        """
        key = task, epoch, frozenset(members)
        if key in self.sessions and self._is_repeated(task, self.sessions[key]):
            unused = Epoch(len(self.sessions), PeerId(bytes(32)))
            self.sessions[task, unused, frozenset(members)] = self.sessions.pop(key)
        return self.sessions.setdefault(key, ObservedSession(members))

    def _is_repeated(self, task: TaskId, session: ObservedSession) -> bool:
        """Return True if a contributor to a session has begun another run with the same cohort."""
        for number, earlier in session.runs.items():
            node = self._hosts[number].node
            current = None if node is None else node._exchanges.secagg.get_run(task)
            if current is not None and current is not earlier and current.cohort == earlier.cohort:
                return True
        return False

    def find_session(self, task: TaskId, epoch: Epoch) -> ObservedSession | None:
        """Return the record of a task's secure aggregation session, identified by `epoch`, or None
        unless all of its members contributed.
        """
        return next(
            (
                s
                for key, s in self.sessions.items()
                if key[:2] == (task, epoch) and s.inputs.keys() == s.members
            ),
            None,
        )

    def _add_input(self, host: SimulatedHost, task: TaskId, session: ObservedSession) -> None:
        assert host.node is not None
        ledger, part = host.node.ledger, host.node._tasks[task].statistics
        if task not in ledger.state.scopes or (permit := ledger.state.scopes[task].running) is None:
            assert isinstance(part, SecureStatistics)
            assert part.contributions.own is not None
            session.inputs[host.number] = Counter(part.contributions.own["marks"].tolist())
            return
        session.rows[host.number] = host.trainer.get_rows(permit.view)
        session.sums_subsets = host.node._tasks[task].task.has_submodels
        session.is_protected = bool(permit.protected)
        marks = session.inputs[host.number] = Counter(
            fingerprint_rows(session.rows[host.number]).tolist()
        )
        self.record_permit(host, permit, marks)
        if (
            permit.role == Role.WAIVED
            and getattr(ledger.state.scopes[task].dataset, "policy", None) == PER_SITE
        ):
            self._record_site_total(host.number, ledger.state.scopes[task], permit, set(marks))

    def _record_site_total(
        self, number: int, state: ScopeState, permit: Permit, rows: set[float]
    ) -> None:
        """Record a contribution under the per-site rule, and the rows in which an approved one
        differs from the closest earlier one.
        """
        is_approved = (
            state.record.correctable_view == permit.view or state.record.waiver_since is not None
        )
        if is_approved:
            earlier = [
                set(session.inputs[number])
                for session in self.sessions.values()
                if number in session.inputs
            ]
            differences = [rows ^ other for other in earlier if other != rows]
            smallest = min(map(len, differences), default=0)
            approved = self._approved_rows.setdefault(number, set())
            approved.update(
                *(difference for difference in differences if len(difference) == smallest)
            )
        self.site_totals.setdefault(number, []).append(rows)

    def list_approved_rows(self, number: int) -> set[float]:
        """Return the rows whose exposure the owner of a device has approved, under either
        policy.
        """
        return self._approved_rows.get(number, set()) | {
            mark for device, mark in self._known_rows if device == number
        }

    def record_permit(self, host: SimulatedHost, permit: Permit, marks: Counter[float]) -> None:
        """Record which data rows an approved secure aggregation may reveal, so that they are not
        reported as privacy leaks.

        These are the rows that an owner agreed to correct, and the rows of permanently lost
        devices. `marks` holds the fingerprints of the rows that `host` contributes.
        """
        assert host.node is not None
        graph = host.node.ledger.state.graph
        earlier = self._by_version.setdefault(
            (host.number, permit.version.id if permit.version is not None else b""), []
        )
        if permit.role == Role.CORRECTION:
            self.corrected.add(host.number)
            # A device that slept through a version was carried into it with its previous input, so
            # that is what it corrects.
            corrected = earlier or [self._last_input.get(host.number, marks)]
            for before in corrected:
                changed = (marks - before) + (before - marks)
                self._known_rows |= {(host.number, mark) for mark in changed}
        earlier.append(marks)
        self._last_input[host.number] = marks
        for lost in (
            self._numbers[get_owner(input_)] for input_ in graph.abandoned & graph.effective
        ):
            self.abandoned.add(lost)
            self._known_rows |= {
                (lost, mark)
                for other in self.sessions.values()
                for mark in other.inputs.get(lost, ())
            }

    def find_leak(self, consenting: Collection[int] = ()) -> str | None:
        """Return a message naming a device that can derive another's data by combining aggregates,
        or None if no device can.

        Exposure of the devices in `consenting` is not reported, although their rows still count as
        unknowns.
        """
        for curious in range(len(self._hosts)):
            obtainable = self._list_obtainable(curious)
            columns = {
                k: self._list_columns(k, obtainable)
                for k in range(len(self._hosts))
                if k != curious and k not in self.waived
            }
            full_rank = _rank(columns.values())
            for victim in sorted(columns.keys() - self.waiving - set(consenting)):
                if _rank(held for device, held in columns.items() if device != victim) < full_rank:
                    return f"device {curious} can derive rows of device {victim}"
        return None

    def _list_obtainable(self, curious: int) -> list[ObservedSession]:
        """Return the secure aggregates, including per-cluster sums, that the honest-but-curious
        device `curious` could compute.
        """
        sums = []
        for (task, _, _), session in self.sessions.items():
            if session.members - {curious} <= session.inputs.keys():
                # Subsets are determined by a first sum, which the others cannot complete without
                # the curious device.
                is_divided = session.sums_subsets and session.inputs.keys() == session.members
                subsets = self.find_subsets(task, session) if is_divided else ()
                sums += [
                    session,
                    *(
                        ObservedSession(set(subset), {k: session.inputs[k] for k in subset})
                        for subset in subsets
                    ),
                ]
        return sums

    def _list_columns(
        self, device: int, sessions: Sequence[ObservedSession]
    ) -> set[tuple[int, ...]]:
        """Return the distinct patterns in which a device's private data rows entered the secure
        aggregation `sessions`.

        Each pattern is a tuple with the number of times that one row was included in each session's
        sum.
        """
        inputs = [session.inputs.get(device, Counter()) for session in sessions]
        unknown = (mark for mark in set().union(*inputs) if (device, mark) not in self._known_rows)
        return {tuple(marks[mark] for marks in inputs) for mark in unknown}


def draw_subsets(task: TaskId, session: ObservedSession) -> list[list[int]]:
    """Randomly split a secure aggregation's devices into the smallest allowed clusters, as a worst
    case for differencing attacks.

    The same inputs always give the same split.
    """
    members, size = sorted(session.members), DEFAULT_COLLUDERS + 2 if session.is_protected else 1
    Random(repr((task, [sorted(session.inputs[k].items()) for k in members]))).shuffle(members)
    count = len(members) // size
    return [members[k::count] for k in range(count)]


def _rank(groups: Iterable[set[tuple[int, ...]]]) -> int:
    columns = sorted({column for group in groups for column in group})
    return int(np.linalg.matrix_rank(np.array(columns, dtype=float))) if columns else 0
