"""A device's side of a study. It follows the analyst's state, but decides by itself whether its
rows may enter an attempt.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from protocol.cards.tasks import DEFAULT_MIN_ROWS
from protocol.membership.identity import PeerId
from protocol.release_rule.plans import Permit, Role, Terms
from protocol.release_rule.policies import POLICIES
from protocol.release_rule.statements import Status
from protocol.studies.messages import Attempt, Readiness, StudyReport, StudyState

from ...privacy.accounting import epsilon_to_rho
from ..egress import NO_TERMS, Consent
from ..events import Action, Seconds, Train, Trained
from ..privacy_budgets import ROUNDING, BudgetExceeded
from ..protocol_extension import NodeContext
from ..secagg.sum_runner import SumRunner
from .jobs import DeleteStudyRows, ReadStudyRows, StudyFile, StudyViewTaken
from .query_session import QuerySession
from .release_groups import find_release_group, list_group_members
from .star_sum_runner import StarSumRunner
from .stored_state import ABSENT, TAKING_PART, Checkpoint, StudyLog

if TYPE_CHECKING:
    from ..release_rule.coordinator import LedgerCoordinator


MIN_RETRY_S: Final = 10.0
MAX_RETRY_S: Final = 120.0
"""Bounds on the pause between reads of a file that cannot be used. It doubles for as long as a
refresh waits for that file.
"""


class Member:
    """This device's participation in a study: it reads the local data and decides which of the
    analyst's questions to answer.

    Setting `is_dirty` requests a call of `advance`. Persistent state is in `log`.
    """

    def __init__(
        self,
        context: NodeContext,
        ledger: LedgerCoordinator,
        log: StudyLog,
        sums: SumRunner | StarSumRunner,
    ) -> None:
        self.context = context
        self.ledger = ledger
        self.log = log
        self.sums = sums
        self.is_dirty = True
        self.state = StudyState(log.id, log.record.is_closed, False, (), log.record.version)
        self.session: QuerySession | None = None
        self.permit: Permit | None = None
        """The permit of the latest discovery."""
        self.read_error: str | None = None
        self._read_for: int | None = None
        """The discovery question for which the file was last read."""
        self._reads = 0
        self._retry_at = 0.0
        self._retry_delay_s = MIN_RETRY_S
        self._view: str | None = None
        card = log.card
        policy = POLICIES[card.update_policy]
        self._terms = Terms(
            log.id,
            card.name,
            card.colluders + 2,
            card.quorum,
            DEFAULT_MIN_ROWS,
            policy,
            noun="study",
        )
        self.partners: list[PeerId] = []
        """The other devices of this one's release group while a discovery is being formed.
        Connections to them must stay open.
        """
        if card.is_large and card.is_per_site:
            self._terms = replace(
                self._terms, group=find_release_group(card, context.me, ()), floor=1
            )
        self._report_data_use()

    def _report_data_use(self) -> None:
        self.ledger.studies_with_data.discard(self.log.id)
        if self.has_data:
            self.ledger.studies_with_data.add(self.log.id)

    @property
    def has_data(self) -> bool:
        return self.log.record.decision in TAKING_PART and not self.log.record.is_closed

    @property
    def consent(self) -> Consent:
        is_granted = self.has_data or self.log.analyst == self.context.me
        enrolment = self.log.record.enrolment
        grant = NO_TERMS if enrolment is None else enrolment.grant
        return Consent(
            self.log.id,
            self.log.card.name,
            grant if is_granted else None,
            self.log.record.grant_name,
            () if enrolment is None else self._list_read_columns(enrolment.mapping),
        )

    def _list_read_columns(self, mapping: dict[str, str]) -> tuple[str, ...]:
        """Return the local names of the columns that the study reads."""
        card = self.log.card
        names = filter(None, [*(column.name for column in card.columns), card.person])
        return tuple(mapping.get(name) or name for name in names if mapping.get(name) != ABSENT)

    @property
    def is_running(self) -> bool:
        return self.session is not None and not self.session.is_over

    @property
    def discovery(self) -> int | None:
        """The sequence number of the study's queued setup query, which determines the participants
        and their data, or None.
        """
        return next(filter(self.log.is_discovery, self.state.queue), None)

    @property
    def is_unconfirmed(self) -> bool:
        """True if the enrolment comes from a restored backup, and the owner has not repeated it."""
        enrolment = self.log.record.enrolment
        valid_from = self.context.membership.consent_valid_from
        return enrolment is not None and enrolment.accepted_at < valid_from

    def list_withdrawn(self) -> list[str]:
        """Return the columns of the frozen rows that the owner's present consent would not read.

        They are refused rather than blanked, because two answers would otherwise differ by this
        site's counts. Noise hides that, so a private study freezes its rows at each acceptance.
        """
        enrolment = self.log.record.enrolment
        if enrolment is None or self.log.card.epsilon:
            return []
        names = [column.name for column in self.log.card.columns]
        withdrawn: set[str] = set()
        for frozen in self.log.record.frozen_under.values():
            withdrawn.update(enrolment.list_withdrawn(frozen, names))
        return [name for name in names if name in withdrawn]

    def keep_frozen_enrolment(self) -> None:
        """Remember how the frozen rows were read, before the owner changes or ends that."""
        record = self.log.record
        if record.enrolment is not None:
            record.frozen_under = (
                dict.fromkeys(record.versions, record.enrolment) | record.frozen_under
            )

    def describe_file(self) -> StudyFile | None:
        """Return the file from which the trainer reads this device's rows, if it has enrolled."""
        enrolment = self.log.record.enrolment
        if enrolment is None:
            return None
        return StudyFile(
            enrolment.source, enrolment.mapping, enrolment.dataset_id, enrolment.origin
        )

    # Events

    def follow(self, state: StudyState, now: Seconds) -> list[Action]:
        """Apply the study state that the analyst announced, joining or aborting the secure
        aggregation for the current question.
        """
        record, attempt, actions = self.log.record, state.attempt, list[Action]()
        if record.is_closed:
            return []
        if self.log.card.has_release_groups and state.enrolled != self.state.enrolled:
            self._join_release_group(state.enrolled)
        self.state, self.is_dirty = state, True
        if state.is_closed:
            return self.close(now)
        if state.version != record.version:
            record.version = state.version
            if self.context.me in self.log.cohort:
                kept = record.frozen_under.keys() & {state.version}
                record.frozen_under = {key: record.frozen_under[key] for key in kept}
            actions += self.log.persist()
        if self.session is not None and self.session.attempt == attempt:
            return actions
        actions += self.interrupt("the analyst ended the attempt", now)
        if (
            attempt is not None
            and attempt.number in self.log.entries
            and self._is_participant(attempt)
        ):
            if not attempt.replayed:
                actions += self.log.save_checkpoint(attempt.number, Checkpoint())
            self.session = QuerySession(self, attempt)
            if self._may_join(attempt):
                actions += self.session.open(now)
            else:
                actions += self.session.on_abort("this device may not take part", now)
        return actions

    def _is_participant(self, attempt: Attempt) -> bool:
        return self.context.me in (*attempt.members, self.log.analyst)

    def _join_release_group(self, enrolled: tuple[bytes, ...] | None) -> None:
        self.partners = []
        if enrolled is not None and self.has_data:
            group = find_release_group(self.log.card, self.context.me, enrolled)
            self._terms = replace(self._terms, group=group)
            self.partners = list_group_members(group, self.context.me, enrolled)

    def interrupt(self, reason: str, now: Seconds) -> list[Action]:
        return self.session.on_abort(reason, now) if self.session is not None else []

    def reset_dataset(self, now: Seconds) -> list[Action]:
        """Discard the loaded study data and abort any running question, after the owner has chosen
        another file or left the study.
        """
        self._read_for, self._view, self.read_error = None, None, None
        actions = self.interrupt("the owner changed the consent", now)
        self._report_data_use()
        if not self.has_data and self.log.record.enrolment is not None:
            self.log.record.enrolment = None
            actions.append(Train(self.log.id, DeleteStudyRows()))
            actions += self.ledger.delete_unused_copies(self.log.id)
        return actions + self.log.persist()

    def close(self, now: Seconds) -> list[Action]:
        self.log.record.is_closed, self.state = True, StudyState(self.log.id, True, False, ())
        self.partners = []
        actions = self.reset_dataset(now)
        for number in sorted(self.log.unfinished):
            actions += self.log.finish(
                number, None, "The study was closed before this device had an answer."
            )
        return actions

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        if isinstance(result.job, ReadStudyRows):
            self._reads -= 1
            self._view = result.result.view if isinstance(result.result, StudyViewTaken) else None
            self.read_error = result.error
            self.is_dirty = True
            self._retry_at = now + self._retry_delay_s
        return self.session.on_job_done(result, now) if self.session is not None else []

    def advance(self, now: Seconds) -> list[Action]:
        """Return any job that is due to load the study's local data, and report the data's
        readiness to the ledger.
        """
        number = self.discovery
        readiness = None
        if number is not None and self.has_data:
            readiness = self.get_readiness(number)
        is_exact = not self.log.card.epsilon
        is_forming = is_exact and readiness == "ready" and self.state.is_forming

        if is_exact and not is_forming and not self.read_error:
            # The ledger compares rows in the trainer, which exits during a long wait, so they must
            # be read again.
            self._read_for = None

        actions: list[Action] = []
        session = self.session if self.is_running and self.is_unconfirmed else None
        if session is not None and self.get_readiness(session.attempt.number) == "held":
            actions += self.interrupt("this device was restored from a backup", now)
        needs_rows = is_forming or readiness == "loading"
        if needs_rows and self._read_for != number:
            self._read_for = number
            self.read_error = None
            self._retry_delay_s = MIN_RETRY_S
            actions.append(self._start_read())
        elif readiness == "unreadable" and not self._reads and now >= self._retry_at:
            self._retry_delay_s = min(2 * self._retry_delay_s, MAX_RETRY_S)
            actions.append(self._start_read())

        # A private study is protected by noise, so it never enters the ledger.
        if is_exact and self.log.record.grant_name:
            status = self._get_ledger_status(readiness, is_forming)
            self.ledger.update(self._terms, status, self._view, self.consent)
        return actions + self._approve_few_rows(now)

    def _start_read(self) -> Train:
        self._reads += 1
        return Train(self.log.id, ReadStudyRows(self.log.card.encode(), self.describe_file()))

    def _get_ledger_status(self, readiness: str | None, is_forming: bool) -> Status:
        if not self.has_data:
            return Status.LEFT
        if readiness != "ready":
            return Status.FROZEN
        if is_forming and not self._reads:
            return Status.READY
        return Status.LOADING

    def _approve_few_rows(self, now: Seconds) -> list[Action]:
        """Approve a dataset's first release of very few rows, if the owner accepted the study in
        the knowledge of their number.
        """
        enrolment = self.log.record.enrolment
        scope = self.ledger.state.scopes.get(self.log.id)
        if (
            enrolment is None
            or not enrolment.few_rows
            or scope is None
            or scope.dataset.releases
            or not scope.asks_owner
        ):
            return []
        pending = self.ledger.find_approval(self.log.id)
        if (
            pending is None
            or pending.kind != "correction"
            or (scope.choice.change or {}).get("added") != enrolment.few_rows
        ):
            return []
        return self.ledger.approve(self.log.id, now)

    def make_report(self) -> StudyReport:
        """Build the message that tells the querying device whether this device has consented and
        which queries it is ready to answer.
        """
        log = self.log
        session = self.session if not self.is_running else None
        number = self.discovery
        queue = tuple(
            Readiness(k, self.get_readiness(k)) for k in self.state.queue if k in log.entries
        )
        permit = self.ledger.get_permit(log.id) if number is not None else None
        # A permit despite a cause omits a newcomer or keeps older rows, which the analyst must have
        # asked for.
        if (
            permit is not None
            and number is not None
            and self.ledger.state.scopes[log.id].decision.cause
            and not log.questions[number].is_partial
        ):
            permit = None
        if permit is not None and not self._suits_policy(permit):
            permit = None
        return StudyReport(
            log.id,
            log.record.decision,
            len(log.entries),
            queue,
            has_failed=session is not None and session.failure is not None,
            missing=min(log.unfinished.difference(self.state.queue), default=None),
            ended=session.attempt.nonce if session is not None else None,
            permit=permit.digest if permit is not None else None,
            members=tuple(sorted(permit.members)) if permit is not None else None,
            rows=self._find_substitute_rows(),
        )

    # Decisions

    def get_readiness(self, number: int) -> str:
        """Return "ready" if this device can answer question `number` now, or else the reason, such
        as "denied", "paused" or "budget".
        """
        enrolment, is_approved = self.log.record.enrolment, self.log.entries[number].is_approved
        if enrolment is None or is_approved is False or self._reads_withdrawn(number):
            return "denied"
        if (enrolment.is_reviewed or self.is_unconfirmed) and is_approved is None:
            return "held"
        if self.context.gate.paused_since is not None:
            return "paused"
        if self.log.is_discovery(number):
            is_read = self._read_for == number and not self._reads
            if self.log.card.epsilon and not is_read:
                return "loading"
            # A private study silently keeps its earlier copy.
            if self._read_for == number and self.read_error and not self.log.card.epsilon:
                return "unreadable"
        return "budget" if self.find_budget_problem(self.get_cost(number)) else "ready"

    def _reads_withdrawn(self, number: int) -> bool:
        """Return True if a question would read frozen values that the owner has withdrawn."""
        withdrawn = set(self.list_withdrawn())
        if not withdrawn or self.log.is_discovery(number):
            return False
        if len(withdrawn) == len(self.log.card.columns):
            return True
        # Its columns include those of the earlier questions with which it is compared.
        question = self.log.questions[number]
        names = question.query.column_names.union(column.name for column in question.columns)
        return not withdrawn.isdisjoint(names)

    def get_cost(self, number: int) -> float:
        """Return the differential privacy budget (zCDP rho) that is still needed to finish the
        query with this sequence number.
        """
        epsilon, completed = self.log.card.epsilon, self.log.entries[number].checkpoint.rho
        if epsilon:
            return max(
                (self.log.questions[number].share or 0.0) * epsilon_to_rho(epsilon) - completed, 0.0
            )
        return 0.0

    def get_unspent(self) -> float:
        """Return the study's remaining differential privacy budget (zCDP rho), or 0 if it does not
        use differential privacy.
        """
        epsilon = self.log.card.epsilon
        if epsilon:
            return max(
                epsilon_to_rho(epsilon) - self.context.gate.budgets.get_spent(self.log.id), 0.0
            )
        return 0.0

    def find_budget_problem(self, rho: float) -> BudgetExceeded | None:
        """Return an error if the privacy cost `rho` (zCDP) exceeds the study's remaining budget or
        the owner's limit, otherwise None.
        """
        epsilon = self.log.card.epsilon
        enrolment = self.log.record.enrolment
        budgets = self.context.gate.budgets
        if epsilon is None or enrolment is None:
            return None
        if rho > self.get_unspent() + ROUNDING * epsilon_to_rho(epsilon):
            return BudgetExceeded("The privacy budget of the study is used up.", "")
        try:
            budgets.check(enrolment.origin, self.log.id, rho)
        except BudgetExceeded as error:
            return error
        return None

    def commit_permit(self, attempt: Attempt) -> tuple[str, list[Action]] | None:
        """Record in the dataset's aggregation history that its rows are about to be used in this
        study.

        Return the data snapshot's id and the actions to run before sending, or None if the permit
        for `attempt` is no longer valid.
        """
        permit = self.permit = self._find_permit(attempt)
        if permit is None:
            return None
        actions = self.ledger.commit(self.log.id, permit.digest, attempt.members)
        if actions is None:
            return None
        # The ledger then offers a repeat of this version to every retry.
        self.ledger.abort(self.log.id)
        return permit.view, actions

    def may_omit(self, peers: Iterable[bytes]) -> bool:
        """Return True if a question may go on without `peers`, which lets members work out those
        devices' totals.
        """
        if self.log.card.has_release_groups:
            return not list(peers)  # Waivers are known only within a group.
        return self.log.card.is_per_site or self.ledger.may_omit(self.log.id, peers)

    def _find_permit(self, attempt: Attempt) -> Permit | None:
        """Return this device's valid permit among those that a discovery names."""
        scope = self.ledger.state.scopes[self.log.id]
        digests = attempt.permits if self.log.card.is_large else (attempt.basis,)
        permits = (scope.find_valid_permit(digest) for digest in digests or ())
        return next(filter(None, permits), None)

    def _find_substitute_rows(self) -> str | None:
        """Return "earlier" or "none" if the per-site rule keeps the current rows out of the queued
        discovery, and otherwise None.
        """
        scope = self.ledger.state.scopes.get(self.log.id)
        if (
            scope is None
            or not self.log.card.is_per_site
            or scope.status != Status.READY
            or not scope.is_compared
        ):
            return None
        offer = self.ledger.state.offers.get(self.log.id, {}).get(self.context.me)
        if offer is None or offer.status == Status.PAUSED:
            # The egress gate has not allowed the device to say whether its rows have changed.
            return None
        if scope.choice.view is None:
            return "none"
        if scope.choice.view != scope.view:
            return "none" if self.list_withdrawn() else "earlier"
        return None

    def _suits_policy(self, permit: Permit) -> bool:
        """Return False if a per-site study would take in rows that are still protected, since its
        answers reveal each site's totals, or if earlier rows would bring back withdrawn columns.
        """
        if permit.view != self.ledger.state.scopes[self.log.id].view and self.list_withdrawn():
            return False
        return not self.log.card.is_per_site or permit.role == Role.WAIVED

    def _may_join(self, attempt: Attempt) -> bool:
        log, members = self.log, set(attempt.members)
        if self.context.me not in members:
            return True
        if (
            not log.card.quorum <= len(members) <= log.card.site_limit
            or self.get_readiness(attempt.number) != "ready"
        ):
            return False
        if log.card.epsilon:
            return True
        if log.is_discovery(attempt.number):
            return self._may_join_discovery(attempt)
        return (
            attempt.basis == log.record.version
            and members <= set(log.cohort)
            and self.may_omit(set(log.cohort) - members)
        )

    def _may_join_discovery(self, attempt: Attempt) -> bool:
        scope = self.ledger.state.scopes[self.log.id]
        permit = self._find_permit(attempt)
        if permit is None or not self._suits_policy(permit):
            return False
        if self.log.card.is_per_site:
            # The answers state whose rows are not current, so the attempt must be right about this
            # device.
            is_listed = self.context.me in (attempt.held_back or ())
            if is_listed != (permit.view != scope.view):
                return False
        if not self.log.card.is_large:
            return set(permit.members) == set(attempt.members)
        # A per-site permit depends on nobody else. A batched one holds only if the whole group
        # contributes with it.
        return self.log.card.is_per_site or set(permit.members) <= set(attempt.members)
