"""The lifecycle of a vertical learning task on one device: advertising columns, proposal, consent
and training (SPEC 15.2).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from hashlib import sha256
from typing import Any, Final

import msgspec

from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.vertical import (
    SCORE_STEPS,
    VERTICAL,
    TableOffer,
    VerticalCard,
    VerticalConsent,
    VerticalReply,
    VerticalRequest,
)
from protocol.wire import decode

from ...consent.audit_log import CARD
from ...consent.grants import Grant
from ...consent.vertical_disclosures import derive_vertical_record
from ...text.user_messages import describe_message
from ..egress import Consent
from ..events import Action, ExtensionCommand, LinkId, Persist, Seconds, Trained
from ..forwarding.missing_links import LinkDiagnosis
from ..notifications import VerticalChanged, VerticalOffered
from ..overlay.connection_table import Link
from ..persisted_records import KeepGrant, Saved, StoreValue
from ..protocol_extension import Extension, NodeContext
from ..tasks.owner_decision import OwnerDecision
from .jobs import AdvanceRun, CloseParty, StartPrediction, StartTraining
from .message_routing import FinishedRun, Run, RunTable, get_consent
from .stored_state import OFFERS, TASKS, LocalOffer, TableSettings, VerticalTask, VerticalTerms
from .task_summary import describe_task

MAX_TASKS_PER_LEAD: Final = 64
"""Maximum number of unanswered cards that a partner stores from one lead."""

RETRY_S: Final = 3.0
"""Seconds before interrupted training is resumed, provided that all partners are available."""

FAILURE_RETRY_S: Final = 10.0
MAX_FAILURE_RETRY_S: Final = 3600.0
"""The first and the longest pause before training is tried again after a party could not use its
files. The pause doubles, because only some causes, such as a full disk, pass by themselves.
"""

TRANSIENT_STATUSES: Final = ("offline", "interrupted", "no-consent", "withheld")
"""Outcomes after which training resumes without the owner's help."""


class VerticalCoordinator(Extension):
    """The subprotocol for vertical federated learning, in which devices hold different columns
    about the same entities.

    It manages proposals and consent, and schedules training and prediction.
    """

    name = VERTICAL
    jobs = (AdvanceRun,)
    messages = (TableOffer, VerticalCard, VerticalConsent, VerticalRequest, VerticalReply)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        stored = [
            msgspec.msgpack.decode(value, type=VerticalTask)
            for value in saved.values.get(TASKS, {}).values()
        ]
        self.tasks: dict[bytes, VerticalTask] = {
            task.id: task for task in stored if task.peers[task.position] == context.me
        }
        self._local_offers = {
            PeerId(bytes.fromhex(peer)): msgspec.msgpack.decode(value, type=LocalOffer)
            for peer, value in saved.values.get(OFFERS, {}).items()
        }
        self.offers: dict[PeerId, TableOffer] = {}
        """The offers received since this node started."""
        self.predictions: dict[str, FinishedRun | None] = {}
        """The result of each requested prediction, or None while it runs. The requester removes its
        entry.
        """
        self._runs = RunTable(self, self._on_run_finished)
        self._sent: dict[LinkId, dict[object, object]] = {}
        """The offer, cards and consent states last sent on each link."""
        self._states: dict[LinkId, dict[bytes, str]] = {}
        """The consent state of each task, as last received on each link."""
        self._retry_at: dict[bytes, float] = {}
        self._failure_pauses_s: dict[bytes, float] = {}

    # Network events

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._sent.pop(link.id, None)
        self._states.pop(link.id, None)
        return self._runs.on_link_down(link, now)

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert link.peer is not None
        match message:
            case TableOffer() if message != self.offers.get(link.peer):
                self.offers[link.peer] = message
                return [VerticalOffered(self.context.view.name(link.peer))]
            case VerticalCard() if message.id not in self.tasks:
                return self._on_card(link, link.peer, message)
            case VerticalConsent() if (
                task := self.tasks.get(message.task)
            ) and link.peer in task.counterparties:
                return self._on_consent(link, task.peers.index(link.peer), task, message)
            case VerticalRequest():
                return self._runs.on_request(link, self.tasks.get(message.task), message, now)
            case VerticalReply():
                return self._runs.on_reply(link, message, now)
        return []

    def on_chunk(self, link: Link, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        return self._runs.on_chunk(link, xid, data, now)

    def _on_card(self, link: Link, sender: PeerId, card: VerticalCard) -> list[Action]:
        """Store a proposed vertical learning task if it uses exactly the columns that this device
        offered to the sender, or decline it.
        """
        offer = self._local_offers.get(sender) if card.parties[0].peer == sender else None
        position = next(
            (index for index, party in enumerate(card.parties) if party.peer == self.context.me), 0
        )
        unanswered = [
            task for task in self.tasks.values() if task.decision == OwnerDecision.OFFERED
        ]
        has_room = sum(task.peers[0] == sender for task in unanswered) < MAX_TASKS_PER_LEAD
        if (
            offer is None
            or not position
            or not has_room
            or card.parties[position].columns != tuple(offer.table.columns)
        ):
            return [self.send(link, VerticalConsent(card.id, "left", 0))]
        return self._save(VerticalTask(card.encode(), position, offer.table))

    def _on_consent(
        self, link: Link, position: int, task: VerticalTask, consent: VerticalConsent
    ) -> list[Action]:
        self._states.setdefault(link.id, {})[task.id] = consent.state
        if consent.state == "left" and task.decision == OwnerDecision.OFFERED:
            del self.tasks[task.id], self._states[link.id][task.id]
            self._sent.get(link.id, {}).pop(task.id, None)
            return [
                Persist((StoreValue(TASKS, task.id.hex(), None),)),
                VerticalChanged(task.card.name, "left"),
            ]
        if not task.is_lead and consent.state == "left" and task.decision != OwnerDecision.LEFT:
            task.decision = "left"
        elif (
            task.is_lead
            and consent.state == "accepted"
            and consent.revision != task.revisions.get(position)
        ):
            task.revisions[position] = consent.revision
            task.is_training_due = True
            task.error = None
        else:
            return []
        return self._save(task)

    # Owner commands

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        handlers: dict[str, Callable[..., list[Action]]] = {
            "offer": self._offer,
            "accept": self._accept,
            "approve": self._approve,
            "extend": self._extend,
            "leave": self._leave,
            "replace": self._replace_table,
            "predict": self._predict,
        }
        return handlers[command.verb](now, **command.arguments)

    def _offer(self, now: Seconds, to: PeerId, offer: LocalOffer) -> list[Action]:
        self._local_offers[to] = offer
        return [Persist((StoreValue(OFFERS, to.hex(), msgspec.msgpack.encode(offer)),))]

    def _accept(
        self,
        now: Seconds,
        task: VerticalTask,
        terms: VerticalTerms,
        table: TableSettings | None = None,
    ) -> list[Action]:
        """Sign and store the owner's consent to a vertical learning task. Accepting a task again
        retries training that has failed.
        """
        task.decision = "accepted"
        task.accepted_at = now
        task.terms = terms
        task.renews_scores = True
        task.table = table or task.table
        task.error = None
        task.is_training_due = task.is_lead
        task.revisions[task.position] = task.revisions.get(task.position, 0) + 1
        task.report.pop("request", None)
        lead = self.context.view.name(task.peers[0])
        chosen = ", ".join(
            f"{name}={value}" for name, value in msgspec.structs.asdict(terms).items()
        )
        disclosed = derive_vertical_record(task.card, task.position, lead)
        text = " ".join([*disclosed.list_details(), f"Terms: {chosen}."])
        columns = [{"name": name} for name in task.table.columns]
        shown = {
            "name": task.card.name,
            "about": task.card.about,
            "columns": columns,
            "leaves": text,
            "ends": None,
        }
        grant = Grant(only=tuple(task.counterparties))
        signed = self.context.gate.sign_grant(task.id, shown, grant, now)
        task.grant_name = signed.name
        exact = self.context.gate.budgets.mark_exact(task.table.dataset, task.table.label)
        return self._save(task, KeepGrant(task.id, signed), *exact)

    def _approve(self, now: Seconds, task: VerticalTask, digest: str) -> list[Action]:
        """Approve the request for scores that has this digest. An empty digest declines the waiting
        request.
        """
        task.approved_request = digest
        task.report.pop("request", None)
        return self._save(task)

    def _extend(
        self, now: Seconds, task: VerticalTask, table: TableSettings | None = None
    ) -> list[Action]:
        task.batch = task.report.get("batches", 0)
        task.table = table or task.table
        task.is_training_due = True
        task.error = None
        return self._save(
            task, *self.context.gate.budgets.mark_exact(task.table.dataset, task.table.label)
        )

    def _leave(self, now: Seconds, task: VerticalTask, erase: bool) -> list[Action]:
        task.decision, task.is_training_due = "left", False
        task.report.pop("request", None)
        if erase:
            task.report = {"is_erased": True}
        return self._save(task) + self._runs.start(task, CloseParty(erase), now)

    def _replace_table(self, now: Seconds, old: TableSettings, new: TableSettings) -> list[Action]:
        """Give the offers and tasks that read a table another file or mapping. This trains nothing
        and sends nothing.
        """
        actions: list[Action] = []
        for peer, offer in list(self._local_offers.items()):
            if offer.table == old:
                actions += self._offer(now, peer, LocalOffer(offer.message, new))
        for task in list(self.tasks.values()):
            if task.table == old:
                task.table = new
                actions += self._save(task)
        return actions

    def _predict(
        self, now: Seconds, task: VerticalTask, run_id: str, start: StartPrediction
    ) -> list[Action]:
        self.predictions[run_id] = None
        return self._runs.start(task, start, now, run_id)

    def _save(self, task: VerticalTask, *records: KeepGrant | StoreValue) -> list[Action]:
        self.tasks[task.id] = task
        record = StoreValue(TASKS, task.id.hex(), msgspec.msgpack.encode(task))
        return [
            Persist((record, *records)),
            VerticalChanged(task.card.name, task.decision),
        ]

    # Jobs and timers

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        return self._runs.on_job_done(result, now)

    def _on_run_finished(self, run: Run, result: FinishedRun, now: Seconds) -> list[Action]:
        task = run.task
        outcome = result.outcome
        status = outcome.status
        if run.id in self.predictions:
            self.predictions[run.id] = result
        if run.kind is StartPrediction or task.decision != OwnerDecision.ACCEPTED:
            return []
        before = msgspec.msgpack.encode(task)
        task.report |= outcome.report
        if run.kind is StartTraining and (
            status in TRANSIENT_STATUSES or run.revisions != task.revisions
        ):
            self._retry_at[task.id] = now + RETRY_S
        elif status not in TRANSIENT_STATUSES:
            message = outcome.error
            if message or run.request is None or run.request.step in ("open", *SCORE_STEPS):
                remedy = outcome.next
                task.error = (str(message), remedy and str(remedy)) if message else None
                task.remedy_details = describe_message(remedy)
            task.is_training_due = run.kind is StartTraining and status == "failed"
            pause_s = self._failure_pauses_s.pop(task.id, FAILURE_RETRY_S)
            if task.is_training_due:
                self._retry_at[task.id] = now + pause_s
                self._failure_pauses_s[task.id] = min(2 * pause_s, MAX_FAILURE_RETRY_S)
        return self._save(task) if msgspec.msgpack.encode(task) != before else []

    def advance(self, now: Seconds) -> list[Action]:
        if not self.tasks and not self._local_offers:
            return []
        actions = self._ask_after_restore() + self._runs.advance(now)
        for link in self.links.values():
            actions += self._announce(link, now)
        for task_id in [each for each in self._failure_pauses_s if not self.tasks[each].error]:
            # An owner has accepted or extended the task again, which should not wait.
            del self._failure_pauses_s[task_id]
            self._retry_at.pop(task_id, None)
        self._retry_at = {task_id: at for task_id, at in self._retry_at.items() if at > now}
        for task in self.tasks.values():
            is_due = (
                task.is_training_due
                and task.id not in self._retry_at
                and self._get_progress(task) is None
            )
            if is_due and set(self._get_states(task).values()) == {"accepted"}:
                actions += self._runs.start(task, StartTraining(), now)
        return actions

    def _ask_after_restore(self) -> list[Action]:
        """Offer a partner's tasks from a restored backup again. Its owner may have left them."""
        actions: list[Action] = []
        for task in self.tasks.values():
            is_restored = task.accepted_at < self.context.membership.consent_valid_from
            if is_restored and task.decision == OwnerDecision.ACCEPTED and not task.is_lead:
                task.decision = "offered"
                actions += self._save(task)
        return actions

    def next_deadline(self) -> float | None:
        if not self.tasks:
            return None
        return min(
            (*self._retry_at.values(), *(run.due for run in self._runs.active.values())),
            default=None,
        )

    @property
    def wanted(self) -> Collection[PeerId]:
        peers = list(self._local_offers)
        for task in self.tasks.values():
            if task.decision != OwnerDecision.LEFT:
                peers += task.counterparties
        return [peer for peer in peers if self.link_to(peer) is None]

    def _announce(self, link: Link, now: Seconds) -> list[Action]:
        """Send a peer the offered column names, vertical task definitions and consent changes that
        it has not received yet.
        """
        assert link.peer is not None
        sent, gate = self._sent.setdefault(link.id, {}), self.context.gate
        messages: list[Message] = []
        if (offer := self._local_offers.get(link.peer)) is not None and sent.get(
            TableOffer
        ) is not offer.message:
            consent = Consent(
                sha256(offer.message).digest(), "data offer", Grant(only=(link.peer,))
            )
            if gate.release_payload(consent, CARD, link.peer, offer.message, now) is None:
                sent[TableOffer] = offer.message
                messages.append(decode(TableOffer, offer.message))
        for task in (task for task in self.tasks.values() if link.peer in task.counterparties):
            is_card_due = task.is_lead and sent.get((VerticalCard, task.id)) != task.revisions[0]
            if (
                is_card_due
                and gate.release_payload(get_consent(task), CARD, link.peer, task.encoded_card, now)
                is None
            ):
                sent[VerticalCard, task.id] = task.revisions[0]
                messages.append(task.card)
            if sent.get(task.id) != (
                state := (self._get_own_state(task), task.revisions.get(task.position, 0))
            ):
                sent[task.id] = state
                messages.append(VerticalConsent(task.id, *state))
        return [self.send(link, message) for message in messages]

    # Queries

    def describe(self, task: VerticalTask) -> dict[str, Any]:
        """Return a vertical learning task's definition and training status as JSON values."""
        return describe_task(
            task,
            [self.context.view.name(peer) for peer in task.peers],
            self._get_states(task),
            self._get_progress(task),
            LinkDiagnosis(self.context.me, self.context.view, self.context.links).explain,
        )

    def describe_status(self) -> dict[str, Any]:
        """Return the vertical learning tasks and the offers received and made, for status output,
        or {} if there are none.
        """
        if not self.tasks and not self.offers and not self._local_offers:
            return {}
        offers = [
            {"id": peer.hex(), "name": self.context.view.name(peer), "columns": list(offer.columns)}
            for peer, offer in self.offers.items()
        ]
        offered_to = [self.context.view.name(peer) for peer in self._local_offers]
        return {
            "vertical": {
                "tasks": [self.describe(task) for task in self.tasks.values()],
                "offers": offers,
                "offered_to": offered_to,
            }
        }

    def list_tables(self) -> list[TableSettings]:
        """Return the local tables of all offers, and of all tasks that have not been erased."""
        tables = [task.table for task in self.tasks.values() if not task.report.get("is_erased")]
        return tables + [offer.table for offer in self._local_offers.values()]

    def _get_own_state(self, task: VerticalTask) -> str:
        if task.decision == OwnerDecision.ACCEPTED and self.context.gate.paused_since is not None:
            return "paused"
        return task.decision

    def _get_states(self, task: VerticalTask) -> dict[int, str]:
        """Map the index of each directly contacted party in a vertical task, and this device's, to
        a status such as "accepted".
        """
        states = {task.position: self._get_own_state(task)}
        for peer in task.counterparties:
            link = self.link_to(peer)
            states[task.peers.index(peer)] = (
                self._states.get(link.id, {}).get(task.id, "offered") if link else "offline"
            )
        return states

    def _get_progress(self, task: VerticalTask) -> tuple[str, float] | None:
        for run in self._runs.active.values():
            if run.task is task and run.kind is StartTraining:
                return run.progress
        return None
