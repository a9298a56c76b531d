"""Routing between the worker's computations and the requests and replies of vertical learning
(SPEC 15.3).

A run is one computation in the worker: the lead's training or prediction, or a partner's answer to
a request. Each job advances a run until it needs a partner, reports progress or ends. Payloads are
opaque here, and each passes the egress gate before it is sent.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec

from protocol.tensors import Arrays
from protocol.vertical import (
    ALIGNMENT_STEPS,
    PRODUCT_STEPS,
    SCORE_STEPS,
    VerticalReply,
    VerticalRequest,
)
from protocol.wire import WireError

from ...consent.disclosure_kinds import ROW_SCORES
from ...consent.grants import Grant
from ..egress import Consent
from ..events import Action, Persist, Seconds, Train, Trained
from ..jobs import JobFailed
from ..notifications import VerticalProgress
from ..overlay.connection_table import Link
from ..protocol_extension import Extension
from ..tasks.owner_decision import OwnerDecision
from .jobs import (
    AdvanceRun,
    CloseParty,
    PartnerCalled,
    ResumeRun,
    RunEnded,
    RunProgressed,
    RunStart,
    StartAnswer,
    StartPrediction,
    StartTraining,
)
from .stored_state import VerticalTask

HEARTBEAT_S: Final = 1.0
"""Seconds between a partner's reports that it is still working on a request."""

PROBE_TIMEOUT_S: Final = 3.0
"""Seconds of silence after the first request of a prediction until the lead falls back on its local
model.
"""

TIMEOUT_S: Final = 60.0
"""Seconds of silence after any other request. A ciphertext takes this long at 64 kbit/s."""

MAX_REQUESTS: Final = 16
"""Maximum number of requests of one lead that a partner works on at a time."""

AUDIT_PARTS: Final = {
    **dict.fromkeys(ALIGNMENT_STEPS, "blinded identifiers"),
    **dict.fromkeys(PRODUCT_STEPS, "encrypted products"),
    **dict.fromkeys(SCORE_STEPS, ROW_SCORES),
    "summary": "statistics",
    "weights": "weights",
}

SCORE_REQUEST_PART: Final = "which rows it asks scores for"
"""The audit log's name for the lead's half of a scoring step, which holds no scores."""


@dataclass(slots=True)
class Run:
    """A vertical learning computation in progress: training, predicting or answering another
    party's request.

    `link` and `request` are set while a request to or from another party is unanswered.
    """

    id: str
    task: VerticalTask
    kind: type[RunStart]
    revisions: dict[int, int]
    """The consent revisions at the start of the run."""
    link: Link | None = None
    request: VerticalRequest | None = None
    incoming: bytearray = field(default_factory=bytearray)
    missing_bytes: int = 0
    due: float = math.inf
    """The time of the lead's timeout or of the partner's next heartbeat."""
    progress: tuple[str, float] = ("starting", 0.0)


class FinishedRun(NamedTuple):
    """The outcome of a run, and the arrays of a prediction."""

    outcome: RunEnded
    arrays: Arrays


def get_consent(task: VerticalTask, step: str = "") -> Consent:
    """Return the owner's consent to send data in one step of the vertical learning protocol.

    Sending per-row partial predictions to the coordinating party also requires that the owner has
    allowed predictions.
    """
    is_withheld = step in SCORE_STEPS and not task.is_lead and task.terms.predictions == "never"
    if task.decision == OwnerDecision.ACCEPTED and not is_withheld:
        grant = Grant(only=tuple(task.counterparties))
    else:
        grant = None
    columns = () if grant is None else tuple(task.table.read_columns)
    return Consent(task.id, task.card.name, grant, task.grant_name, columns)


class RunTable:
    """Tracks the vertical learning computations in progress, and relays their messages between the
    worker process and other parties.

    `on_finished` is called with the final result of each computation.
    """

    def __init__(
        self, extension: Extension, on_finished: Callable[[Run, FinishedRun, Seconds], list[Action]]
    ) -> None:
        self._extension = extension
        self._context = extension.context
        self._on_finished = on_finished
        self.active: dict[str, Run] = {}

    def start(
        self,
        task: VerticalTask,
        command: StartTraining | StartPrediction | CloseParty,
        now: Seconds,
        run_id: str | None = None,
    ) -> list[Action]:
        """Return the actions that start an operation on a vertical learning task."""
        return self._submit(self._add(task, type(command), run_id), command, now)

    def on_request(
        self, link: Link, task: VerticalTask | None, request: VerticalRequest, now: Seconds
    ) -> list[Action]:
        """Start answering a vertical learning request, or refuse it unless it comes from the
        coordinating party of an accepted task.
        """
        if task is None or task.peers[0] != link.peer:
            return [self._extension.send(link, VerticalReply(request.xid, "no-consent", 0))]
        if (
            self._find(link, request.xid)
            or sum(run.task.peers[0] == link.peer for run in self.active.values()) >= MAX_REQUESTS
        ):
            raise WireError("a repeated request, or too many at once")
        run = self._add(task, StartAnswer)
        run.link, run.request, run.due = link, request, now + HEARTBEAT_S
        return self._expect_payload(run, request.size, now)

    def on_reply(self, link: Link, reply: VerticalReply, now: Seconds) -> list[Action]:
        run = self._find(link, reply.xid)
        if run is None or not run.task.is_lead or run.missing_bytes:
            return []
        run.due = now + TIMEOUT_S
        if reply.status == "working":
            return []
        if reply.status == "ok":
            return self._expect_payload(run, reply.size, now)
        return self._resume(run, reply.status, now)

    def on_chunk(self, link: Link, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        if (run := self._find(link, xid)) is None:
            return []
        run.incoming += data
        run.missing_bytes -= len(data)
        if run.task.is_lead:
            run.due = now + TIMEOUT_S
        return [] if run.missing_bytes else self._deliver_payload(run, now)

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        for run in [run for run in self.active.values() if run.link is link]:
            run.link, run.due = None, math.inf
            if run.task.is_lead:
                actions += self._resume(run, "offline", now)
            elif run.missing_bytes:
                del self.active[run.id]
        return actions

    def on_job_done(self, event: Trained, now: Seconds) -> list[Action]:
        assert isinstance(event.job, AdvanceRun)
        run = self.active[event.job.run]
        result = event.result
        if isinstance(result, PartnerCalled):
            return self._send_request(run, result, now)
        if isinstance(result, RunProgressed):
            return self._on_progress(run, result, now)
        if isinstance(result, JobFailed):
            result = RunEnded("failed", result.error, result.next)
        assert isinstance(result, RunEnded)
        actions = self._finish(run, result.status, result.payload, now)
        return self._on_finished(run, FinishedRun(result, event.arrays), now) + actions

    def _on_progress(self, run: Run, progress: RunProgressed, now: Seconds) -> list[Action]:
        stage, fraction = run.progress
        run.progress = (progress.stage, progress.fraction)
        is_abandoned = run.kind is not StartPrediction and (
            run.task.decision != OwnerDecision.ACCEPTED
            or (run.kind is StartAnswer and run.link is None)
        )
        actions = self._submit(run, ResumeRun("interrupted" if is_abandoned else "ok"), now)
        has_advanced = stage != progress.stage or int(20 * fraction) != int(20 * progress.fraction)
        if run.kind is StartTraining and has_advanced:
            actions.append(VerticalProgress(run.task.card.name, round(100 * progress.fraction)))
        return actions

    def advance(self, now: Seconds) -> list[Action]:
        """Time out vertical learning requests that other parties have not answered, and send
        heartbeats for those being answered here.
        """
        actions: list[Action] = []
        for run in self.active.values():
            if run.due > now or run.link is None or run.request is None:
                continue
            if run.task.is_lead:
                actions += self._resume(run, "offline", now)
            else:
                run.due = now + HEARTBEAT_S
                actions.append(
                    self._extension.send(run.link, VerticalReply(run.request.xid, "working", 0))
                )
        return actions

    def _add(self, task: VerticalTask, kind: type[RunStart], run_id: str | None = None) -> Run:
        run = Run(
            run_id or self._context.random.randbytes(8).hex(), task, kind, dict(task.revisions)
        )
        self.active[run.id] = run
        return run

    def _find(self, link: Link, xid: bytes) -> Run | None:
        for run in self.active.values():
            if run.link is link and run.request and run.request.xid == xid:
                return run
        return None

    def _submit(self, run: Run, command: RunStart | ResumeRun, now: Seconds) -> list[Action]:
        """Return the worker job for the next step of a vertical learning computation."""
        names = [self._context.view.name(peer) for peer in run.task.peers]
        job = AdvanceRun(run.id, command, msgspec.msgpack.encode(run.task), names, now)
        return [Train(run.task.id, job)]

    def _resume(self, run: Run, status: str, now: Seconds, payload: bytes = b"") -> list[Action]:
        run.link, run.request, run.missing_bytes, run.due = None, None, 0, math.inf
        return self._submit(run, ResumeRun(status, payload), now)

    def _expect_payload(self, run: Run, size: int, now: Seconds) -> list[Action]:
        assert run.link is not None
        assert run.request is not None
        run.incoming, run.missing_bytes = bytearray(), size
        self._extension.expect_chunks(run.link, run.request.xid, size)
        return [] if size else self._deliver_payload(run, now)

    def _deliver_payload(self, run: Run, now: Seconds) -> list[Action]:
        assert run.request is not None
        if run.task.is_lead:
            return self._resume(run, "ok", now, bytes(run.incoming))
        denial = self._context.gate.find_denial(get_consent(run.task), run.task.peers[0], now)
        if denial is not None:
            return self._finish(run, "no-consent", b"", now)
        return self._submit(run, StartAnswer(run.request.encode(), bytes(run.incoming)), now)

    def _send_request(self, run: Run, call: PartnerCalled, now: Seconds) -> list[Action]:
        link = self._extension.link_to(run.task.peers[call.party])
        if link is None:
            return self._resume(run, "offline", now)
        xid = self._context.random.randbytes(16)
        request = VerticalRequest(
            xid, run.task.id, call.step, call.batch, call.number, len(call.payload)
        )
        run.link = link
        run.request = request
        is_probe = run.kind is StartPrediction and call.step == "open"
        run.due = now + (PROBE_TIMEOUT_S if is_probe else TIMEOUT_S)
        actions = self._release(run.task, link, call.step, request, call.payload, now)
        return actions or self._resume(run, "withheld", now)

    def _finish(self, run: Run, status: str, payload: bytes, now: Seconds) -> list[Action]:
        """End a vertical learning computation and, if another party requested it, send that party
        the result.
        """
        del self.active[run.id]
        if run.link is None or run.request is None:
            return []
        reply = VerticalReply(run.request.xid, status, len(payload))
        actions = self._release(run.task, run.link, run.request.step, reply, payload, now)
        if actions:
            return actions
        refusal = VerticalReply(run.request.xid, "no-consent" if status == "ok" else status, 0)
        return [self._extension.send(run.link, refusal)]

    def _release(
        self,
        task: VerticalTask,
        link: Link,
        step: str,
        message: VerticalRequest | VerticalReply,
        payload: bytes,
        now: Seconds,
    ) -> list[Action]:
        """Return the actions that record a payload in the audit log and then send it, or [] if the
        owner's consent terms forbid sending.
        """
        assert link.peer is not None
        gate, consent, link.used_at = self._context.gate, get_consent(task, step), now
        if not payload:
            if gate.find_denial(consent, link.peer, now):
                return []
            return [self._extension.send(link, message)]
        part = AUDIT_PARTS[step]
        if step in SCORE_STEPS and isinstance(message, VerticalRequest):
            part = SCORE_REQUEST_PART
        if gate.release_payload(consent, part, link.peer, payload, now) is not None:
            return []
        return [
            Persist(()),
            self._extension.send(link, message),
            *self._extension.send_chunks(link, message.xid, payload),
        ]
