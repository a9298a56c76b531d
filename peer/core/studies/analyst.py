"""The analyst's side of a study: it schedules one attempt at a time and knows what each queued
question is waiting for.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from protocol.membership.identity import PeerId
from protocol.studies.messages import Attempt, StudyReport, StudyState

from ..events import Action, Seconds
from .member import Member
from .release_groups import select_permitted
from .stored_state import TAKING_PART

RETRY_S: Final = 1.0

LINGER_S: Final = 5.0
"""Seconds for which an answered attempt stays current. A member that takes longer is sent the
answer.
"""

RESUME_WAIT_S: Final = 30.0
"""Seconds for which an interrupted private question waits for its devices, before it starts over
with others and pays again.
"""

FORMING_WAIT_S: Final = 20.0
"""Seconds for which a partial discovery of a large study waits for the sites that are online but
have no permit yet.
"""

MAX_FAILURES: Final = 6
"""Failed attempts among connected members after which a question is given up. Disconnections do not
count.
"""

FINAL_CAUSES: Final = {
    "denied": (
        "The owner of {} declined this question. If they have withheld a column or chosen another file, "
        "chinwag study refresh lets the study go on."
    ),
    "budget": "The privacy budget on {} does not cover this question. Its owner can raise the cap.",
}


class Wait(NamedTuple):
    """The reason why a federated statistical query cannot run yet, and the devices that are holding
    it up.
    """

    cause: str
    peers: tuple[bytes, ...] = ()


class Analyst:
    """Schedules the statistical queries of a federated study that this device created, one at a
    time.

    `reports` holds the latest consent and readiness of each connected device, including this one.
    """

    def __init__(self, member: Member) -> None:
        self._member, self._log, self._context = member, member.log, member.context
        self.reports: dict[bytes, StudyReport] = {}
        self.waits: dict[int, Wait] = {}
        self.attempt: Attempt | None = None
        self.retry_at: float | None = None
        self.resume_by: dict[int, float] = {}
        """The time until which a question waits for devices that it could go on without."""
        self._is_forming = False
        self._failures: Counter[int] = Counter()

    @property
    def enrolled(self) -> list[bytes]:
        """The devices whose owners have accepted the study."""
        return sorted(filter(self._is_enrolled, self._log.record.decisions))

    def _is_enrolled(self, peer: bytes) -> bool:
        has_accepted = self._log.record.decisions.get(peer) in TAKING_PART
        return has_accepted and not self._context.membership.is_barred(PeerId(peer))

    def make_state(self) -> StudyState:
        log = self._log
        enrolled = None
        if self._is_forming and log.card.has_release_groups:
            enrolled = self._list_candidates()
        queue = tuple(sorted(log.unfinished))
        unreadable = self._list_unreadable() or None
        return StudyState(
            log.id,
            log.record.is_closed,
            self._is_forming,
            queue,
            log.record.version,
            self.attempt,
            enrolled,
            unreadable,
        )

    def _list_unreadable(self) -> tuple[bytes, ...]:
        """Return the devices that report a short, missing or unreadable data file for the queued
        discovery.
        """
        discovery = next(filter(self._log.is_discovery, self._log.unfinished), None)
        if discovery is None:
            return ()
        devices = [
            peer for peer in self.enrolled if self._get_readiness(peer, discovery) == "unreadable"
        ]
        return tuple(devices[: self._log.card.site_limit])

    def _list_candidates(self) -> tuple[bytes, ...]:
        """Return the enrolled devices for which a large study has room. Those of the current cohort
        come first.
        """
        cohort = set(self._log.cohort)
        ranked = sorted(self.enrolled, key=lambda peer: peer not in cohort)
        return tuple(sorted(ranked[: self._log.card.site_limit]))

    def on_report(self, peer: bytes, report: StudyReport) -> list[Action]:
        self.reports[peer], decisions = report, self._log.record.decisions
        if decisions.get(peer, "offered") == report.decision:
            return []
        decisions[peer] = report.decision
        return self._log.persist()

    def advance(self, now: Seconds) -> list[Action]:
        """Check whether the study's running query has finished or failed, and then start the oldest
        queued query that can run.
        """
        actions = self._check_attempt(self.attempt, now) if self.attempt is not None else []
        if self.attempt is not None or now < (self.retry_at or 0.0):
            return actions
        self.retry_at, self.waits, self._is_forming = None, {}, False
        for number in sorted(self._log.unfinished):
            if self._log.find_awaited_refresh(number) is not None:
                continue
            plan = self._plan_resumption(number, now) or self._plan(number, now)
            if isinstance(plan, Attempt):
                self.attempt = self.attempt or plan
            elif plan.cause in FINAL_CAUSES:
                actions += self._log.finish(
                    number, None, FINAL_CAUSES[plan.cause].format(self._join_names(plan.peers))
                )
            else:
                self.waits[number] = plan
        if self.attempt is not None:
            self.resume_by.pop(self.attempt.number, None)  # Another interruption starts a new wait.
        return actions

    def _check_attempt(self, attempt: Attempt, now: Seconds) -> list[Action]:
        peers, entry = {*attempt.members, self._context.me}, self._log.entries[attempt.number]
        connected = peers & self.reports.keys()
        ended = {peer for peer in connected if self.reports[peer].ended == attempt.nonce}
        if entry.is_finished:
            # Let slower members compute the answer themselves, unless the question was cancelled.
            self.retry_at = self.retry_at or now + LINGER_S
            if ended == connected or not entry.members or now >= self.retry_at:
                self.attempt, self.retry_at = None, None
            return []
        failed = sorted(peer for peer in ended if self.reports[peer].has_failed)
        if failed or connected != peers:
            self.attempt, self.retry_at = None, now + RETRY_S
            self._failures[attempt.number] += connected == peers
        if self._failures[attempt.number] < MAX_FAILURES:
            return []
        advice = "Run chinwag study status there for the reason. A lost copy of the rows is replaced by chinwag study refresh."
        return self._log.finish(
            attempt.number,
            None,
            f"The question failed {MAX_FAILURES} times, last on {self._join_names(failed)}. {advice}",
        )

    def _plan_resumption(self, number: int, now: Seconds) -> Attempt | Wait | None:
        """Plan to resume an interrupted differentially private query with the same devices, which
        avoids spending its budget twice.

        Return a `Wait` while some of them are unavailable, or None if the query must start from the
        beginning.
        """
        checkpoint = self._log.entries[number].checkpoint
        if (
            not checkpoint.totals
            or checkpoint.version != self._log.record.version
            or self._context.gate.paused_since is not None
        ):
            return None
        absent = {
            peer: state
            for peer in checkpoint.members
            if (state := self._get_readiness(peer, number)) != "ready"
        }
        if not absent:
            return Attempt(
                number,
                self._context.random.randbytes(16),
                checkpoint.members,
                checkpoint.version,
                len(checkpoint.totals),
            )
        if (
            set(absent.values()) - {"offline", "paused", "loading"}
            or self._log.questions[number].is_partial
        ):
            return None
        is_affordable = (
            self._member.find_budget_problem(self._member.get_cost(number) + checkpoint.rho) is None
        )
        if is_affordable and now >= self.resume_by.setdefault(number, now + RESUME_WAIT_S):
            return None
        return _select_wait(absent)

    def _plan(self, number: int, now: Seconds) -> Attempt | Wait:
        log = self._log
        is_partial = self._log.questions[number].is_partial
        is_discovery = self._log.is_discovery(number)
        if self._context.gate.paused_since is not None:
            return Wait("paused", (self._context.me,))
        candidates = log.cohort
        if log.card.epsilon or is_discovery:
            candidates = self._list_candidates() if log.card.is_large else tuple(self.enrolled)
        states = {peer: self._get_readiness(peer, number) for peer in candidates}
        absent = {peer: state for peer, state in states.items() if state != "ready"}
        members = tuple(peer for peer in candidates if peer not in absent)[: log.card.site_limit]
        if len(candidates) < log.card.quorum:
            return Wait("quorum")
        if len(members) < log.card.quorum:
            has_hope = (
                sum(state not in FINAL_CAUSES for state in states.values()) >= log.card.quorum
            )
            if has_hope and log.card.epsilon:
                absent = {
                    peer: state for peer, state in absent.items() if state not in FINAL_CAUSES
                }
            return _select_wait(absent)
        if needed := {
            peer: state
            for peer, state in absent.items()
            if not self._may_skip(peer, state, is_partial, is_discovery)
        }:
            return _select_wait(needed)
        if is_discovery and not log.card.epsilon:
            return self._plan_version(number, members, now)
        return Attempt(number, self._context.random.randbytes(16), members, log.record.version)

    def _plan_version(self, number: int, ready: tuple[bytes, ...], now: Seconds) -> Attempt | Wait:
        """Plan the secure aggregation that selects the devices and data snapshots for a study's
        later queries.

        Return a `Wait` until enough of the `ready` devices agree on the member list.
        """
        self._is_forming = True
        card = self._log.card
        held_back = tuple(
            peer for peer in ready if card.is_per_site and self.reports[peer].rows is not None
        )
        # No device waits for another owner's approval, so a site that has no usable rows is left
        # out without being asked for.
        sitting_out = tuple(peer for peer in held_back if self.reports[peer].rows == "none")
        expected = tuple(peer for peer in ready if peer not in sitting_out)
        if len(expected) < card.quorum:
            return Wait("unapproved", sitting_out)
        if card.is_large:
            return self._plan_large_version(number, expected, held_back, now)
        for peer in expected:
            permit = self.reports[peer].permit
            members = tuple(sorted(set(self.reports[peer].members or ())))
            is_agreed = all(
                member in expected and self.reports[member].permit == permit for member in members
            )
            is_complete = members == expected or self._log.questions[number].is_partial
            if is_agreed and is_complete and len(members) >= card.quorum:
                nonce = self._context.random.randbytes(16)
                return Attempt(number, nonce, members, permit, held_back=held_back or None)
        return Wait("release")

    def _plan_large_version(
        self, number: int, expected: tuple[bytes, ...], held_back: tuple[bytes, ...], now: Seconds
    ) -> Attempt | Wait:
        """Plan a discovery from the separate permits of single sites or of release groups."""
        permits = select_permitted(self._log.card, {peer: self.reports[peer] for peer in expected})
        blocked = tuple(peer for peer in expected if peer not in permits)
        if blocked:
            may_go_on = self._log.questions[number].is_partial and now >= self.resume_by.setdefault(
                number, now + FORMING_WAIT_S
            )
            if not may_go_on or len(permits) < self._log.card.quorum:
                return Wait("release", blocked)
        nonce = self._context.random.randbytes(16)
        digests = tuple(sorted(set(permits.values())))
        return Attempt(
            number, nonce, tuple(sorted(permits)), held_back=held_back or None, permits=digests
        )

    def _get_readiness(self, peer: bytes, number: int) -> str:
        if not self._is_enrolled(peer):
            return "left"
        if peer not in self.reports:
            return "offline"
        for readiness in self.reports[peer].queue:
            if readiness.number == number:
                return readiness.state
        return "loading"

    def _may_skip(self, peer: bytes, state: str, is_partial: bool, is_discovery: bool) -> bool:
        if state == "loading":
            return False
        if self._log.card.epsilon:
            return is_partial or state != "held"
        return is_partial and (is_discovery or self._member.may_omit([peer]))

    def _join_names(self, peers: Iterable[bytes]) -> str:
        return ", ".join(self._context.view.name(PeerId(peer)) for peer in peers)


def _select_wait(states: Mapping[bytes, str]) -> Wait:
    """Given the reason why each device cannot answer a query, return the most serious reason and
    the devices that it applies to.
    """
    cause = min(
        states.values(),
        key=(*FINAL_CAUSES, "left", "unreadable", "offline", "paused", "held", "loading").index,
    )
    return Wait(cause, tuple(peer for peer, state in states.items() if state == cause))
