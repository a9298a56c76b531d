"""One cohort's run of a task's training algorithm. The trainer computes every input
(`peer/learning/secagg/training.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.release_rule.origins import OffersByScope, find_origins
from protocol.release_rule.plans import Permit, Role
from protocol.release_rule.statements import Offer
from protocol.secagg.attendance import StandingSnapshot, VersionOrigins
from protocol.secagg.cohort import Cohort
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.masking import NO_POINT, FixedPointVector
from protocol.secagg.session import AggregateReady
from protocol.tensors import Arrays

from ...learning.models.base import CohortInfo
from ...learning.secagg.carried_statistics import SNAPSHOT, TOTAL
from ...learning.secagg.multi_step_algorithm import Step
from ...learning.secagg.resumption import TOTALS
from ...learning.secagg.training_plan import CarryPlan, TrainingPlan
from ...learning.variants.unsent_statistics import select_counted
from ..events import Train, Trained
from ..jobs import TrainSecurely
from ..persisted_records import HoldState
from ..tasks.participation import Participation
from .absence.run_transcript import RunTranscript
from .model_weights import SecureWeights
from .statistics import SecureEvaluation, SecureStatistics
from .trainer_jobs import Failed, Finished, StepJobs

SecurePart = SecureStatistics | SecureWeights | SecureEvaluation


class Roster(NamedTuple):
    """The devices that train a model together: those of one cohort, or those of all groups in a
    run.

    `epoch` identifies the model, and `position` is this device's zero-based index among the
    `devices`.
    """

    epoch: Epoch
    devices: int
    position: int
    groups: int = 1


class TaskRun:
    """One training run under secure aggregation. It passes each sum to the worker process and
    persists only the final model.
    """

    def __init__(
        self,
        me: PeerId,
        participation: Participation,
        cohort: Cohort,
        permit: Permit,
        spent: float,
        *,
        may_sit_out: bool = False,
    ) -> None:
        assert isinstance(participation.statistics, SecureStatistics)
        self._me = me
        self._participation = participation
        self._part = participation.statistics
        self.transcript = self._part.transcript
        """The completed totals. Each attempt at a private model has its own."""
        if participation.task.epsilon is not None:
            self.transcript = RunTranscript(participation.task_id, {})
        self._permit = permit
        self._carry = permit.carry
        self._spent = spent
        self._may_sit_out = may_sit_out
        self._session = cohort.digest(participation.task_id)
        self._steps: Counter[str] = Counter()
        self._origins: dict[PeerId, int] = {}
        self._is_replayable = False
        """True if the total of the current step belongs in the transcript."""
        self._step: Step | None = None
        """The algorithm's current step. It is None before the first one and after the last."""
        self._group_total: AggregateReady | None = None
        self._starts = 0
        """The number of times that the algorithm has started in this session. A run over groups
        restarts it after some dropouts.
        """
        self._may_cluster = permit.role == Role.NEW
        """False if these rows may already have been summed by clusters, whose difference from new
        clusters could expose a device.
        """
        self.cohort = cohort
        self.is_grouped = participation.task.has_group_runs and cohort.group != ROOT_GROUP
        """True if the cohort is one of several groups, whose totals are added at every step."""
        self.roster = Roster(
            Epoch(cohort.number, cohort.starter), len(cohort.members), cohort.members.index(me)
        )
        self._jobs = self._create_jobs(self._session, self._build_plan())
        self.remaining_devices = len(cohort.members)
        """The number of devices in the latest total, which is below `roster.devices` after a group
        has dropped out.
        """
        self.is_scoring = False
        """True once the model is trained and its scores are being summed."""
        self.is_complete = False
        self.is_finishing_early = False
        self.is_computing = True
        """True while the trainer works on the next step or on the result."""
        self.progress: dict[str, int] = {"sums": 0}
        """The number of completed sums, and whatever else the algorithm reports."""

    @property
    def epoch(self) -> Epoch:
        return self.roster.epoch

    @property
    def result_cohort(self) -> Cohort:
        """The cohort under the epoch of the model, which differs from that of the session in a run
        over groups.
        """
        return self.cohort._replace(number=self.epoch.number, starter=self.epoch.starter)

    @property
    def is_carried(self) -> bool:
        """True if the run produces a carried total."""
        return self._participation.task.carries_totals and not self.is_grouped

    @property
    def is_resumable(self) -> bool:
        """True if a later session can replay the run's totals. A private run cannot, as its
        interrupted step would cost budget twice.
        """
        task = self._participation.task
        return (
            task.wait_for_absent is not None
            and task.epsilon is None
            and not self.is_carried
            and not self.is_grouped
        )

    @property
    def has_total(self) -> bool:
        """True once this training run has completed its first secure aggregation step."""
        return self._jobs.completed > 0

    # Start

    def enter(self, offers: OffersByScope) -> list[HoldState]:
        """Return the records about absent devices that must be durable before the first masked
        input leaves.
        """
        if self._participation.task.wait_for_absent is None:
            return []
        records = self._part.attendance.mark_started(self._determine_origins(self._permit, offers))
        if self.is_resumable:
            records += self.transcript.enter(self.cohort, self._permit.view)
        return records

    def _determine_origins(self, permit: Permit, offers: OffersByScope) -> VersionOrigins | None:
        """Determine the origin of each protected snapshot. Return the origins if this task must
        publish them.
        """
        version = permit.version
        if version is None or not self.is_carried:
            return None
        origins = dict.fromkeys(version.members, version.number)
        if permit.carry is not None:
            origins |= {
                s.peer: s.origin
                for s in permit.carry.total
                if s.peer in permit.carry.absent and s.peer in origins
            }
        is_new = permit.role == Role.NEW
        published = None if is_new else find_origins(version, offers)
        self._origins = published or origins
        if version.scope != self._participation.task_id or (published is None and not is_new):
            return None
        return VersionOrigins(version.id, tuple(self._origins.values()))

    def start(self) -> Train:
        """Return the worker job that starts training under secure aggregation."""
        plan = self._build_plan()
        arrays: Mapping[str, NDArray[Any]] = {}
        if self.is_carried:
            plan = plan._replace(
                carry=CarryPlan(len(self.list_contributors()), self._carry is None)
            )
            arrays = self._get_carried_arrays()
        elif self.is_resumable:
            plan = plan._replace(resume=self.transcript.get_resume_point())
            arrays = self.transcript.get_arrays()
        self._jobs = self._create_jobs(self._session, plan)
        return self._jobs.start(arrays)

    def start_in_groups(self, roster: Roster, spent: float) -> tuple[tuple[Any, ...], Train]:
        """Start the algorithm together with other groups, or start it again without one that has
        dropped out.

        `spent` is the privacy budget that the task has used so far. Return the records to persist
        and the worker job.
        """
        records: tuple[Any, ...] = ()
        self.roster = roster
        self.remaining_devices = roster.devices
        self.is_computing = True
        if not self._starts:
            # The model's epoch tells this device whether a later model still holds its rows.
            records = (self._part.contributions.record_contribution(self.result_cohort),)
        self._starts += 1
        self._spent = spent
        # Waivers differ between groups, but all groups must take the same steps.
        is_protected = self._participation.task.hides_device_totals
        plan = self._build_plan()
        cohort = plan.cohort._replace(
            groups=roster.groups,
            group_size=len(self.cohort.members),
            is_protected=is_protected,
            may_cluster=self._may_cluster or not is_protected,
        )
        name = self._session + self._starts.to_bytes(4, "big")
        self._jobs = self._create_jobs(name, plan._replace(cohort=cohort))
        return records, self._jobs.start()

    def finish_early(self) -> Train:
        """Return the worker job that builds an unfinished model from the totals of this run, which
        was interrupted.
        """
        self.is_finishing_early = True
        plan = self._build_plan()._replace(is_interrupted=True)
        self._jobs = self._create_jobs(self._session + b"unfinished", plan)
        return self._jobs.start(self.transcript.get_arrays())

    def _build_plan(self) -> TrainingPlan:
        is_protected = bool(self._permit.protected)
        cohort = CohortInfo(
            self.roster.devices, self.roster.position, is_protected, may_sit_out=self._may_sit_out
        )
        return TrainingPlan(cohort, bytes(self._me), self._spent)

    def _create_jobs(self, session: bytes, plan: TrainingPlan) -> StepJobs:
        view = self._permit.view
        job = TrainSecurely(session=session, plan=plan, view=view)
        return StepJobs(self._participation.task_id, job)

    def _get_carried_arrays(self) -> dict[str, Any]:
        """Return the previous total if this device is its holder, and the snapshot that this device
        replaces in it.
        """
        if self._carry is None:
            return {}
        arrays = {}
        if self._carry.holder == self._me:
            arrays[TOTAL] = self._part.attendance.get_total()
        for snapshot in self._carry.total:
            if snapshot.peer == self._me:
                arrays[SNAPSHOT] = self._part.attendance.get_snapshot(snapshot.session)
        return arrays

    def can_carry(self) -> bool:
        """Return False if the permit needs a total or snapshot that this device no longer has,
        which would corrupt the new total.
        """
        return self._carry is None or self._part.attendance.can_update(self._carry, self._me)

    # Steps

    @property
    def point(self) -> bytes:
        """The digest of the state from which the current step's input was computed."""
        return self._step.point if self._step is not None else NO_POINT

    @property
    def tolerates_dropouts(self) -> bool:
        """True if the current step can use a total without some groups.

        The scores that follow the last step always can. So must a private step, because a restart
        would cost budget again.
        """
        return self._step is None or self._step.tolerates_dropouts or self._step.rho is not None

    def hold_group_total(self, added: AggregateReady) -> bool:
        """Keep the cohort's total of the current step and return True if the totals of other groups
        must be added to it.
        """
        if not self.is_grouped:
            return False
        if self._step is not None and self._step.is_within_group:
            # Sums over subsets may follow, so a restart must not choose other subsets.
            self._may_cluster = False
            return False
        self._group_total = added
        return True

    def take_group_total(self) -> AggregateReady | None:
        added = self._group_total
        self._group_total = None
        return added

    def resume(self, total: FixedPointVector) -> Train:
        """Return the worker job that continues training from the latest secure sum."""
        self.is_computing = True
        if self._is_replayable:
            self.transcript.append(total)
        return self._jobs.resume(total)

    def read(self, event: Trained) -> Step | Finished | Failed | None:
        """Convert a worker job's output to the next input to sum, the trained model or a failure.
        Return None for a stale job.
        """
        output = self._jobs.read(event)
        self.is_computing &= output is None
        if isinstance(output, Finished):
            self._step = None
        if isinstance(output, Step):
            self._step = output
            self.progress = {"sums": self._jobs.completed, **output.progress}
            is_private = self._participation.task.epsilon is not None and not self.is_grouped
            self._is_replayable = (self.is_resumable or is_private) and output.is_replayable
        return output

    def retain(self, step: Step, offers: Mapping[PeerId, Offer]) -> list[HoldState]:
        """Keep the arrays that come with a step, and return the records to persist before its
        masked input is sent.
        """
        if TOTALS in step.keep:
            self.transcript.restart(self.cohort, step.keep)
        records = self._part.record_input(self.epoch, select_counted(step.keep))
        if SNAPSHOT not in step.keep:
            return records
        snapshots = [
            offer.attendance.find_snapshot(self._me)
            for offer in offers.values()
            if offer.attendance is not None
        ]
        listed = {snapshot.session for snapshot in snapshots if snapshot is not None}
        return records + self._part.attendance.keep_snapshot(
            self._session[:16], self.epoch, step.keep[SNAPSHOT], listed
        )

    def assign_number(self, step: Step) -> int:
        """Return the zero-based index of a new secure aggregation step, counting statistics,
        weights and evaluation steps separately.
        """
        self._steps[step.part] += 1
        return self._steps[step.part] - 1

    # Result

    def list_contributors(self) -> list[PeerId]:
        """Return the devices whose rows the model holds: the members of the session, and those that
        it carries.
        """
        return list(self._permit.contributors)

    def store(
        self, result: Finished, now: float, *, is_unfinished: bool = False
    ) -> tuple[str, list[Any]]:
        """Adopt the trained model. Return "weights" if it has weights or else "statistics",
        together with the records to persist.
        """
        facts: dict[str, Any] = {
            "contributors": [peer.hex() for peer in self.list_contributors()],
            "at": int(now),
        }
        if is_unfinished:
            facts["unfinished_after"] = len(self.transcript)
        if self.is_grouped:
            facts["peers"] = float(self.roster.devices)
        records = self._part.store_aggregate(
            self.result_cohort, _select_arrays(result, self._part), facts
        )
        if not is_unfinished:
            self.transcript.clear()
            records += self._record_snapshots(result, now)
        weights = self._participation.parts.get("weights")
        if isinstance(weights, SecureWeights):
            return weights.name, [*records, weights.store_weights(_select_arrays(result, weights))]
        return self._part.name, records

    def store_scores(self, scores: SecureEvaluation, total: FixedPointVector) -> list[Any]:
        """Adopt the summed scores and return the records to persist. Raises StateRefused if they
        are impossible.
        """
        mean = scores.decode_scores(self.roster.devices, total)
        # The encoding assumes all devices that began the run, whereas the mean is over those that
        # remain.
        factor = self.roster.devices / self.remaining_devices
        return scores.store_aggregate(
            self.result_cohort, {name: np.asarray(array * factor) for name, array in mean.items()}
        )

    def _record_snapshots(self, result: Finished, now: float) -> list[HoldState]:
        """Record whose snapshots the finished aggregate holds, and its total if that is carried."""
        if self._participation.task.wait_for_absent is None:
            return []
        if self.is_grouped:
            # The run's outcome lists the devices instead.
            return self._part.attendance.complete(self.epoch, (), None)
        listed = {}
        if self._permit.carry is not None:
            listed = {snapshot.peer: snapshot for snapshot in self._permit.carry.total}
        for member in self.cohort.members:
            origin = self._origins.get(member, 0) if member in self._permit.protected else 0
            listed[member] = StandingSnapshot(member, self._session[:16], origin, int(now))
        total = np.asarray(result.arrays[TOTAL], dtype=np.int64) if self.is_carried else None
        return self._part.attendance.complete(
            self.epoch, tuple(listed[peer] for peer in sorted(self._permit.contributors)), total
        )


def _select_arrays(result: Finished, part: SecurePart) -> Arrays:
    return {spec.name: result.arrays[f"{part.name}/{spec.name}"] for spec in part.manifest.tensors}
