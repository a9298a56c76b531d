"""The background task that accepts the tasks and studies which a standing grant covers.

It takes the same steps as an owner who accepts a request, and leaves every request that needs a
decision to the owner. It runs only while the device has standing grants.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from ...background_loops import start_loop
from ...consent.standing_consent import StandingTerms, Subscription, find_excess
from ...core.studies.coordinator import Studies
from ...core.tasks.owner_decision import OwnerDecision
from ...home.standing_grants import (
    AcceptedRequest,
    GrantState,
    StandingGrant,
    load_standing_grants,
    save_standing_grants,
)
from ...text.errors import ControlError
from ..acceptance.joining import apply_acceptance
from ..acceptance.planning import AcceptancePlan, plan_acceptance, refuse
from ..departures import leave_study
from .requests import MessageWaits, OwnerRequest, list_study_requests, list_task_requests

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

log = logging.getLogger(__name__)

TRIGGERS: Final = (
    "task.offered", "task.revised", "task.left", "study.offered", "questions.changed",
    "sharing.resumed", "data.read", "standing.changed", "task.changed", "peer.connected", "gap",
    "grant.changed", "withheld.changed",
)  # fmt: skip
"""The events after which a request may have arrived, or have become acceptable."""

MAX_WAIT_S: Final = 600.0
"""Seconds after which the requests are reviewed without an event, because a data file may have been
repaired.
"""

MESSAGE_POLL_S: Final = 0.25
"""Seconds between reviews while a request waits for a message. The arrival of an analyst's
spellings causes no event.
"""


class StandingAcceptor:
    """Applies the standing grants of one daemon."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._running: asyncio.Task[None] | None = None
        self._is_due = asyncio.Event()
        self._lock = asyncio.Lock()
        self._waits = MessageWaits()
        self.reasons: dict[bytes, str] = {}
        """The reason why each waiting request of a device with standing consent was not
        accepted.
        """

    @property
    def studies(self) -> Studies:
        return self._daemon.node.extensions.get(Studies)

    def start(self) -> None:
        """Start reviewing requests in the background, if there are standing grants and this has not
        happened yet.
        """
        if self._running is not None:
            return
        try:
            if self.load():
                self._running = start_loop("standing consent", self._run)
        except ControlError as error:
            log.error("%s", error.sentence)

    def stop(self) -> None:
        if self._running is not None:
            self._running.cancel()

    def load(self) -> list[StandingGrant]:
        return load_standing_grants(self._daemon.home.path)

    def save(self, grants: list[StandingGrant]) -> None:
        save_standing_grants(self._daemon.home.path, grants)

    def list_active(self) -> list[StandingGrant]:
        """Return the standing grants that are in force."""
        return [grant for grant in self.load() if self.get_state(grant) == "active"]

    def get_state(self, grant: StandingGrant) -> GrantState:
        daemon = self._daemon
        valid_from = daemon.node.membership.consent_valid_from
        return grant.get_state(daemon.identity.key, daemon.clock.now(), valid_from)

    def list_requests(self) -> list[OwnerRequest]:
        """Return the open tasks with built-in models and the open studies."""
        return [
            *list_task_requests(self._daemon, self._waits),
            *list_study_requests(self._daemon, self._waits),
        ]

    def add_reason(self, status: dict[str, Any]) -> dict[str, Any]:
        """Return a task's status, which also says why standing consent has not accepted the task if
        its author has such consent.
        """
        reason = self.reasons.get(bytes.fromhex(status["id"]))
        if reason is None or status["state"] != "offered":
            return status
        return status | {
            "why": f"{status['why']}. Your standing consent does not cover this task. {reason}"
        }

    async def review(self) -> None:
        """Accept every waiting request that exactly one standing grant covers. Raises
        ControlError.
        """
        async with self._lock:
            await self._leave_expired_studies()
            reasons = {}
            self._waits.is_pending = False
            for request in self.list_requests():
                if request.decision != OwnerDecision.OFFERED:
                    continue
                try:
                    await self._review_request(request)
                except ControlError as error:
                    reasons[request.id] = error.sentence
            if reasons != self.reasons:
                self.reasons = reasons
                self._daemon.publish("standing.reviewed", {"waiting": len(reasons)})

    async def _run(self) -> None:
        watching = start_loop(
            "standing consent events", partial(self._watch_events, self._daemon.ring.newest)
        )
        try:
            while True:
                self._is_due.clear()
                wait_s = MAX_WAIT_S
                try:
                    await self.review()
                    now = self._daemon.clock.now()
                    # The studies of a revoked grant still end on its date.
                    ends = [grant.link.until or now for grant in self.load()]
                    wait_s = min([wait_s, *(end - now for end in ends if end > now)])
                    if self._waits.is_pending:
                        wait_s = min(wait_s, MESSAGE_POLL_S)
                except ControlError as error:
                    log.error("standing consent was not applied: %s", error.sentence)
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._is_due.wait(), wait_s)
        finally:
            watching.cancel()

    async def _watch_events(self, after: int) -> None:
        lines = [f"\nevent: {kind}\n".encode() for kind in TRIGGERS]
        async for event in self._daemon.ring.follow(after):
            if any(line in event for line in lines):
                self._is_due.set()

    async def _leave_expired_studies(self) -> None:
        """Leave the studies whose consent has ended. The egress gate already blocks them, but the
        analyst would wait for this device.
        """
        for study_id, member in list(self.studies.members.items()):
            enrolment = member.log.record.enrolment
            if (
                enrolment is not None
                and enrolment.until is not None
                and enrolment.until <= self._daemon.clock.now()
            ):
                await leave_study(self._daemon, study_id)

    async def _review_request(self, request: OwnerRequest) -> None:
        """Accept a request, unless its author has no standing consent. Raises ControlError with the
        reason if it must ask.
        """
        grants = [
            grant for grant in self.list_active() if grant.statement.terms.device == request.author
        ]
        if not grants:
            return
        plans = []
        for grant in grants:
            try:
                plans.append((grant, await self._plan(grant, request)))
            except ControlError:
                if grant is grants[-1] and not plans:
                    raise
        if len(plans) > 1:
            raise refuse("it fits several of your datasets")
        [(grant, plan)] = plans
        plan = await request.check_values(plan)
        await apply_acceptance(self._daemon, plan, partial(self._confirm, grant, request, plan))
        self._record(grant, request)

    async def _plan(self, grant: StandingGrant, request: OwnerRequest) -> AcceptancePlan:
        """Plan the acceptance of a request under a grant. Raises ControlError with the reason if
        the grant does not cover it.
        """
        terms = grant.statement.terms
        if request.author in self._daemon.declined.authors:
            raise refuse("you have declined the requests of this device")
        if self.studies.context.gate.paused_since is not None:
            raise refuse("sharing is paused")
        acceptance = request.build_acceptance(terms, self._get_source(terms))
        plan = await plan_acceptance(self._daemon, request.id, acceptance, grant)
        self._confirm(grant, request, plan)
        return plan

    def find_excess(
        self, terms: StandingTerms, request: OwnerRequest, mapping: dict[str, str]
    ) -> str | None:
        """Return the reason why the terms do not cover a request with this mapping, or None."""
        subscription = None
        if terms.topics:
            subscription = self.find_subscription(terms)
        return find_excess(terms, request.card, mapping, self._daemon.clock.now(), subscription)

    def find_subscription(self, terms: StandingTerms) -> Subscription | None:
        """Return what the dataset of a grant now records, or None if no MQTT feed writes it. Raises
        ControlError.
        """
        from ...feeds.storage import MqttSettings, find_feed

        feed = find_feed(self._daemon.home.path, self._get_source(terms))
        if feed is None:
            return None
        settings = feed.load_settings()
        if not isinstance(settings, MqttSettings):
            return None
        return Subscription(settings.address, settings.topics)

    def _get_source(self, terms: StandingTerms) -> str:
        dataset = self._daemon.datasets.registry.get(terms.dataset)
        if dataset is None:
            raise refuse(f"the dataset {terms.dataset_name} was removed")
        return dataset.source

    def _confirm(self, grant: StandingGrant, request: OwnerRequest, plan: AcceptancePlan) -> None:
        """Raise ControlError unless a request is covered now. Reading a file takes time, in which
        the owner may have decided.
        """
        if all(active.id != grant.id for active in self.list_active()):
            raise refuse("the standing consent has ended")
        current = next(
            (each for each in self.list_requests() if each.original_id == request.original_id), None
        )
        if current is None or current.decision != OwnerDecision.OFFERED:
            raise refuse("it has changed")
        if self._daemon.history.find_record(plan.work) != plan.earlier:
            raise refuse("you have meanwhile changed an earlier request of this name")
        excess = self.find_excess(grant.statement.terms, current, plan.data.mapping)
        if excess is not None:
            raise refuse(excess)

    def _record(self, grant: StandingGrant, request: OwnerRequest) -> None:
        grants = self.load()
        accepted = AcceptedRequest(
            request.id.hex(), request.card.name, request.kind, self._daemon.clock.now()
        )
        for stored in grants:
            if stored.id == grant.id:
                stored.accepted.append(accepted)
        self.save(grants)
        terms = grant.statement.terms
        self._daemon.publish(
            "standing.accepted",
            {"task": accepted.name, "author": terms.device_name, "dataset": terms.dataset_name},
        )
