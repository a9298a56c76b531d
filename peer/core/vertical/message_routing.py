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
from typing import Any, Final

import msgspec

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
from ..events import Action, Notify, Persist, Seconds, Train, Trained
from ..overlay.connection_table import Link
from ..protocol_extension import Extension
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
    verb: str
    revisions: dict[int, int]
    """The consent revisions at the start of the run."""
    link: Link | None = None
    request: VerticalRequest | None = None
    incoming: bytearray = field(default_factory=bytearray)
    missing_bytes: int = 0
    due: float = math.inf
    """The time of the lead's timeout or of the partner's next heartbeat."""
    progress: tuple[str, float] = ("starting", 0.0)


def get_consent(task: VerticalTask, step: str = "") -> Consent:
    """Return the owner's consent to send data in one step of the vertical learning protocol.

    Sending per-row partial predictions to the coordinating party also requires that the owner has
    allowed predictions.
    """
    is_withheld = step in SCORE_STEPS and not task.is_lead and task.terms.predictions == "never"
    if task.decision == "accepted" and not is_withheld:
        grant = Grant(only=tuple(task.counterparties))
    else:
        grant = None
    return Consent(task.id, task.card.name, grant, task.grant_name)


class RunTable:
    """Tracks the vertical learning computations in progress, and relays their messages between the
    worker process and other parties.

    `on_finished` is called with the final result of each computation.
    """

    def __init__(
        self, extension: Extension, on_finished: Callable[[Run, Trained, Seconds], list[Action]]
    ) -> None:
        self._extension = extension
        self._context = extension.context
        self._on_finished = on_finished
        self.active: dict[str, Run] = {}

    def start(
        self,
        task: VerticalTask,
        verb: str,
        now: Seconds,
        run_id: str | None = None,
        **arguments: Any,
    ) -> list[Action]:
        """Return the actions that start an operation on a vertical learning task. `verb` is
        "train", "predict" or "close".
        """
        return self._submit(self._add(task, verb, run_id), now, verb=verb, **arguments)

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
        run = self._add(task, "answer")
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

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        run, facts = self.active[result.job.rpartition(".")[2]], result.facts
        if "call" in facts:
            return self._send_request(run, now, **facts["call"])
        if "progress" in facts:
            before, run.progress = run.progress, tuple(facts["progress"])
            is_abandoned = run.verb != "predict" and (
                run.task.decision != "accepted" or (run.verb == "answer" and run.link is None)
            )
            actions = self._submit(run, now, status="interrupted" if is_abandoned else "ok")
            if run.verb == "train" and (before[0], int(20 * before[1])) != (
                run.progress[0],
                int(20 * run.progress[1]),
            ):
                actions.append(
                    Notify(
                        "vertical.progress",
                        {"task": run.task.card.name, "per_cent": round(100 * run.progress[1])},
                    )
                )
            return actions
        actions = self._finish(run, facts.get("status", "failed"), facts.get("payload", b""), now)
        return self._on_finished(run, result, now) + actions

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

    def _add(self, task: VerticalTask, verb: str, run_id: str | None = None) -> Run:
        run = Run(
            run_id or self._context.random.randbytes(8).hex(), task, verb, dict(task.revisions)
        )
        self.active[run.id] = run
        return run

    def _find(self, link: Link, xid: bytes) -> Run | None:
        return next(
            (
                run
                for run in self.active.values()
                if run.link is link and run.request and run.request.xid == xid
            ),
            None,
        )

    def _submit(self, run: Run, now: Seconds, **settings: Any) -> list[Action]:
        """Return the worker job for the next step of a vertical learning computation.

        The job's name includes the computation's id, so that even a crash can be matched to it.
        """
        names = [self._context.view.name(peer) for peer in run.task.peers]
        settings |= {"task": msgspec.msgpack.encode(run.task), "names": names, "now": now}
        return [Train(run.task.id, f"vertical.run.{run.id}", {}, settings)]

    def _resume(self, run: Run, status: str, now: Seconds, payload: bytes = b"") -> list[Action]:
        run.link, run.request, run.missing_bytes, run.due = None, None, 0, math.inf
        return self._submit(run, now, status=status, payload=payload)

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
        if (
            self._context.gate.find_denial(get_consent(run.task), run.task.peers[0], now)
            is not None
        ):
            return self._finish(run, "no-consent", b"", now)
        return self._submit(
            run, now, verb="answer", request=run.request.encode(), payload=bytes(run.incoming)
        )

    def _send_request(
        self,
        run: Run,
        now: Seconds,
        *,
        party: int,
        step: str,
        batch: int,
        number: int,
        payload: bytes,
    ) -> list[Action]:
        link = self._extension.link_to(run.task.peers[party])
        if link is None:
            return self._resume(run, "offline", now)
        request = VerticalRequest(
            self._context.random.randbytes(16), run.task.id, step, batch, number, len(payload)
        )
        run.link, run.request = link, request
        run.due = now + (PROBE_TIMEOUT_S if (run.verb, step) == ("predict", "open") else TIMEOUT_S)
        return self._release(run.task, link, step, request, payload, now) or self._resume(
            run, "withheld", now
        )

    def _finish(self, run: Run, status: str, payload: bytes, now: Seconds) -> list[Action]:
        """End a vertical learning computation and, if another party requested it, send that party
        the result.
        """
        del self.active[run.id]
        if run.link is None or run.request is None:
            return []
        actions = self._release(
            run.task,
            run.link,
            run.request.step,
            VerticalReply(run.request.xid, status, len(payload)),
            payload,
            now,
        )
        return actions or [
            self._extension.send(
                run.link,
                VerticalReply(run.request.xid, "no-consent" if status == "ok" else status, 0),
            )
        ]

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
