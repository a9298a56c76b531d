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
from ...core.events import ExtensionCommand
from ...core.studies.coordinator import Studies
from ...core.tasks.owner_decision import OwnerDecision
from ...home.standing_grants import (
    AcceptedRequest,
    StandingGrant,
    load_standing_grants,
    save_standing_grants,
)
from ...text.errors import ControlError
from ..commands import submit_command
from .requests import OwnerRequest, SpellingWaits, list_study_requests, list_task_requests, refuse

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

log = logging.getLogger(__name__)

TRIGGERS: Final = (
    "task.offered", "task.revised", "task.left", "study.offered", "questions.changed",
    "sharing.resumed", "data.read", "standing.changed", "task.changed", "peer.connected", "gap",
)  # fmt: skip
"""The events after which a request may have arrived, or have become acceptable."""

MAX_WAIT_S: Final = 600.0
"""Seconds after which the requests are reviewed without an event, because a data file may have been
repaired.
"""

SPELLINGS_POLL_S: Final = 0.25
"""Seconds between reviews while a study waits for the analyst's spellings, whose arrival causes no
event.
"""


class StandingAcceptor:
    """Applies the standing grants of one daemon."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._running: asyncio.Task[None] | None = None
        self._is_due = asyncio.Event()
        self._lock = asyncio.Lock()
        self._spelling_waits = SpellingWaits()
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
        key = self._daemon.identity.key
        now = self._daemon.clock.now()
        return [grant for grant in self.load() if grant.get_state(key, now) == "active"]

    def list_requests(self) -> list[OwnerRequest]:
        """Return the open tasks with built-in models and the open studies."""
        return [
            *list_task_requests(self._daemon),
            *list_study_requests(self._daemon, self._spelling_waits),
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
            self._remember_refusals()
            reasons = {}
            self._spelling_waits.is_pending = False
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
                    if self._spelling_waits.is_pending:
                        wait_s = min(wait_s, SPELLINGS_POLL_S)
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

    def _remember_refusals(self) -> None:
        grants = self.load()
        refused = [
            request for request in self.list_requests() if request.decision == OwnerDecision.LEFT
        ]
        has_changed = False
        for grant in grants:
            device = grant.statement.terms.device
            for request in refused:
                if request.author == device and request.card.name not in grant.refused_names:
                    grant.refused_names.append(request.card.name)
                    has_changed = True
        if has_changed:
            self.save(grants)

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
                await submit_command(
                    self._daemon, ExtensionCommand(Studies.name, "leave", {"study": study_id})
                )

    async def _review_request(self, request: OwnerRequest) -> None:
        """Accept a request, unless its author has no standing consent. Raises ControlError with the
        reason if it must ask.
        """
        grants = [
            grant for grant in self.list_active() if grant.statement.terms.device == request.author
        ]
        if not grants:
            return
        excesses = [self._find_obstacle(grant, request) for grant in grants]
        covering = [grant for grant, excess in zip(grants, excesses, strict=True) if excess is None]
        if not covering:
            raise refuse(str(excesses[-1]))
        if len(covering) > 1:
            raise refuse("it fits several of your datasets")
        [grant] = covering
        source = self._get_source(grant.statement.terms)
        await request.accept(grant, source, partial(self._confirm, grant))
        self._record(grant, request)

    def _find_obstacle(self, grant: StandingGrant, request: OwnerRequest) -> str | None:
        terms = grant.statement.terms
        if (
            request.card.name in grant.refused_names
            or request.author in self._daemon.declined.authors
        ):
            return "you have left or declined an earlier request of this name or device"
        datasets = {each.id: each.statement.terms.dataset for each in self.list_active()}
        if any(request.may_revise(other, datasets) for other in self.list_requests()):
            # A revision can arrive before the notice that gives it the owner's terms.
            return "it has the name of a task that runs on other terms or waits for your answer"
        if request.has_other_dataset(terms.dataset):
            return "you have accepted its earlier revision with another dataset"
        if request.has_expired():
            return "your grant for its earlier revision has expired"
        if self.studies.context.gate.paused_since is not None:
            return "sharing is paused"
        mapping = request.get_mapping(self._get_source(terms))
        return self.find_excess(terms, request, mapping)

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

    def _confirm(
        self, grant: StandingGrant, request: OwnerRequest, mapping: dict[str, str]
    ) -> None:
        """Raise ControlError unless the request is still covered. Reading a file takes time, in
        which the owner may have decided.
        """
        if all(active.id != grant.id for active in self.list_active()):
            raise refuse("the standing consent has ended")
        if request not in self.list_requests():
            raise refuse("it has changed")
        excess = self.find_excess(grant.statement.terms, request, mapping)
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
