"""One attempt at a question on one device. It passes vectors between the trainer and the secure
sums, and pays for noisy ones.
"""

from __future__ import annotations

from typing import Protocol

import numpy as np

from protocol.exchange import Refusal
from protocol.membership.identity import PeerId
from protocol.secagg.masking import FixedPointVector
from protocol.studies.messages import Attempt

from ...learning.secagg.multi_step_algorithm import Step
from ...privacy.mechanism import GaussianMechanism
from ..egress import Consent
from ..events import Action, Persist, Seconds, Trained, merge_persists
from ..notifications import StudyInterrupted
from ..privacy_budgets import BudgetExceeded
from ..protocol_extension import NodeContext
from ..release_rule.coordinator import LedgerCoordinator
from ..secagg.sum_runner import SumRunner
from ..secagg.trainer_jobs import Failed, Finished, StepJobs
from .jobs import AnswerQuestion, QuestionAnswered, StudyFile
from .star_sum_runner import StarSumRunner
from .stored_state import Checkpoint, StudyLog


class SessionOwner(Protocol):
    """The services that a session needs from this device's side of the study, `member.Member`."""

    context: NodeContext
    ledger: LedgerCoordinator
    log: StudyLog
    sums: SumRunner | StarSumRunner
    is_dirty: bool

    @property
    def consent(self) -> Consent: ...

    def describe_file(self) -> StudyFile | None: ...

    def get_cost(self, number: int) -> float: ...

    def find_budget_problem(self, rho: float) -> BudgetExceeded | None: ...

    def commit_permit(self, attempt: Attempt) -> tuple[str, list[Action]] | None: ...


class QuerySession:
    """Runs this device's side of the secure aggregation that answers one statistical query, adding
    privacy noise if required.
    """

    def __init__(self, member: SessionOwner, attempt: Attempt) -> None:
        self._member = member
        self._context = member.context
        self._log = member.log
        self.attempt = attempt
        self._sums = member.sums
        self._enrolment = (
            self._log.record.enrolment if self._context.me in attempt.members else None
        )
        self.id = attempt.derive_session(self._log.entries[attempt.number].signed)
        self.jobs: StepJobs | None = None
        self.progress_at = 0.0
        self.is_over = False
        self.failure: str | None = None
        self._totals: list[bytes] = []
        self._rho = 0.0
        """The privacy cost of this attempt's sums so far, including the replayed ones."""

    def open(self, now: Seconds) -> list[Action]:
        self.progress_at = now
        if self._enrolment is not None and (rho := self._member.get_cost(self.attempt.number)):
            self._context.gate.budgets.reserve(self._enrolment.origin, self._log.id, rho)
        return self._sums.open(
            self.id, [*map(PeerId, self.attempt.members), self._log.analyst], self, now
        )

    def on_ready(self, now: Seconds) -> list[Action]:
        log, members = self._log, self.attempt.members
        role, key = self._assign_role()
        copy = None
        view = None
        keep: list[str] = []
        actions: list[Action] = []
        version = self.id if log.is_discovery(self.attempt.number) else self.attempt.basis or b""
        if self._enrolment is not None:
            copy = self._enrolment.origin if log.card.epsilon else version.hex()
        if version == self.id:
            if self._enrolment is not None and not log.card.epsilon:
                if (committed := self._member.commit_permit(self.attempt)) is None:
                    refusal = self._member.ledger.get_refusal(log.id)
                    return self.on_abort(
                        refusal or "the release rule no longer permits this cohort", now
                    )
                view, actions = committed
                budgets = self._context.gate.budgets
                records = budgets.mark_exact(self._enrolment.origin, self._enrolment.label)
                actions.append(Persist(records))
            log.record.versions = {
                key: cohort
                for key, cohort in log.record.versions.items()
                if key == log.record.version
            }
            log.record.versions[version] = members
            keep = [kept.hex() for kept in log.record.versions]
            actions += log.persist()
        job = AnswerQuestion(
            session=self.id,
            card=log.card.encode(),
            file=self._member.describe_file(),
            question=log.questions[self.attempt.number].encode(),
            devices=len(members),
            peer=self._context.me,
            role=role,
            key=key,
            copy=copy,
            view=view,
            keep=keep,
        )
        self.jobs = StepJobs(log.id, job)
        return [*actions, self.jobs.start()]

    def on_total(self, total: FixedPointVector, now: Seconds) -> list[Action]:
        assert self.jobs is not None
        self.progress_at = now
        return [
            *(self._record_total(total) if self._log.card.epsilon else []),
            self.jobs.resume(total),
        ]

    def on_abort(self, reason: str, now: Seconds) -> list[Action]:
        if self.is_over:
            return []
        self.failure = reason
        notice = StudyInterrupted(self._log.card.name, self.attempt.number, reason)
        return [*self._close(now), notice]

    def check_egress(self, peer: PeerId, masked_input: bytes, now: Seconds) -> Refusal | None:
        denial = self._context.gate.release_payload(
            self._member.consent, "answer", peer, masked_input, now, is_masked=True
        )
        return Refusal("policy", 0) if denial is not None else None

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        match None if self.is_over or self.jobs is None else self.jobs.read(result):
            case Step() as step:
                return self._contribute(step, now)
            case Failed(reason):
                return self.on_abort(reason, now)
            case Finished(_, QuestionAnswered(answer, error, doubts)):
                log, actions = self._log, self._close(now)
                if (
                    answer is not None
                    and log.is_discovery(self.attempt.number)
                    and log.analyst == self._context.me
                ):
                    log.record.version = self.id
                    actions += log.persist()
                log.entries[self.attempt.number].held_back = self.attempt.held_back or ()
                log.entries[self.attempt.number].doubts = tuple(doubts)
                actions += log.finish(
                    self.attempt.number,
                    answer,
                    error,
                    self.attempt.members,
                    is_computed=True,
                )
                return merge_persists(actions)
        return []

    def _assign_role(self) -> tuple[int, bytes]:
        """Return this device's party index and key for the multi-party protocol that hides
        small counts in a query's answer.

        The querying device is the last party. Only parties 0 and 1 get a key, which they share.
        """
        order = [member for member in self.attempt.members if member != self._log.analyst]
        order.append(self._log.analyst)
        role = order.index(self._context.me)
        if role >= 2:
            return role, b""
        keys = self._sums.get_keys(self.id)
        return role, keys.derive_key(PeerId(order[1 - role]), b"threshold" + self.id)

    def _contribute(self, step: Step, now: Seconds) -> list[Action]:
        card, enrolment = self._log.card, self._enrolment
        self._rho += step.rho or 0.0
        if card.epsilon and len(self._totals) < (self.attempt.replayed or 0):
            return self._sums.contribute(self.id, self._get_replayed_input(len(step.values)), now)
        if card.epsilon is None or enrolment is None:
            return self._sums.contribute(self.id, step.values, now)
        if not step.rho or self._member.find_budget_problem(step.rho):
            # The next report then names the budget as the cause.
            discard = self._log.save_checkpoint(self.attempt.number, Checkpoint())
            return discard + self.on_abort("the privacy budget does not cover the next sum", now)
        charge = self._context.gate.budgets.charge(
            enrolment.origin, self._log.id, f"study {card.name}", step.rho, enrolment.label
        )
        mechanism = GaussianMechanism(step.rho, len(self.attempt.members), card.colluders)
        noisy = mechanism.add_noise(step.values, self._context.random.randbytes)
        return [Persist((charge,)), *self._sums.contribute(self.id, noisy, now)]

    def _record_total(self, total: FixedPointVector) -> list[Action]:
        """Checkpoint the result of a noisy secure sum, so that an interrupted query can resume
        without spending privacy budget on it again.
        """
        attempt = self.attempt
        self._totals.append(total.astype("<i8").tobytes())
        if len(self._totals) <= (attempt.replayed or 0):
            return []
        return self._log.save_checkpoint(
            attempt.number,
            Checkpoint(attempt.members, attempt.basis, tuple(self._totals), self._rho),
        )

    def _get_replayed_input(self, size: int) -> FixedPointVector:
        """Return this device's input for replaying a completed secure sum when an interrupted query
        resumes.

        The querying device supplies the saved noisy sum and the others supply zeros, so the replay
        costs no privacy budget.
        """
        if self._log.analyst != self._context.me:
            return np.zeros(size, np.int64)
        return np.frombuffer(
            self._log.entries[self.attempt.number].checkpoint.totals[len(self._totals)], "<i8"
        ).astype(np.int64)

    def _close(self, now: Seconds) -> list[Action]:
        self.is_over = self._member.is_dirty = True
        self._context.gate.budgets.release(self._log.id)
        return self._sums.close(self.id, now)
