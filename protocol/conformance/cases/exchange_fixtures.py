"""Helpers for initiating averaging exchanges with the tested peer and inspecting its state.

Each case uses a new, higher epoch, so no state carries over between cases.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import (
    Aborted,
    Accept,
    Commit,
    Done,
    Fetch,
    Propose,
    Refuse,
    Resolve,
    Result,
)
from protocol.tensors import Arrays, BadTensor, Manifest, decode, encode

from ..fixtures import Kit, PartSpec
from ..peer_test_harness import Trial, Wire
from ..reference_statistics import build_manifest
from ..verdicts import Failed

ROWS = ((3.0, 1.0, -2.0), (0.0, -1.0, 1.0))
"""Training rows of the kit's simulated peers."""


POLL_S: Final = 0.1
"""Polling interval while the target is not ready."""

READY_S: Final = 15.0
"""Time allowed for the target to load rows, recompute statistics or train."""

ANSWER_S, PIECE_S = 3.0, 8.0
"""The timeouts of SPEC 5.6.3 for an answer, and for a piece of a state or COMMIT."""

RETRYABLE_REASONS: Final = ("not-taking-part", "busy", "nothing-yet", "epoch")
"""Refusal reasons that warrant a retry. `epoch` is included because the target may first have to
fetch the epoch's initial state.
"""


@dataclass(slots=True)
class ScriptedExchange:
    """A pairwise averaging exchange with the tested peer that a test initiates and drives step by
    step. `ours` holds the test's arrays.

    Proposals are retried for up to `patience_s` seconds while the tested peer is not ready.
    """

    trial: Trial
    wire: Wire
    me: Identity
    about: PartSpec
    epoch: Epoch
    xid: bytes
    ours: Arrays
    weight: int = 1
    patience_s: float = 0.0
    their_weight: int = 1
    """The weight in the tested peer's last ACCEPT."""

    @property
    def payload(self) -> bytes:
        return encode(self.about.manifest, self.ours, self.about.encoding, seed=1)

    @property
    def digest(self) -> bytes:
        return hashlib.sha256(self.payload).digest()

    def proposal(self, **changes: Any) -> Propose:
        about = self.about
        fields = {
            "xid": self.xid,
            "task": about.task,
            "part": about.part,
            "epoch": self.epoch.number,
            "starter": self.epoch.starter,
            "schema": about.schema,
            "encoding": about.encoding,
            "weight": self.weight,
            "size": len(self.payload),
            "digest": self.digest,
        }
        return Propose(**{**fields, **changes})

    def propose(self, **changes: Any) -> Accept:
        """Propose an averaging exchange to the tested peer and return its ACCEPT message, retrying
        while it is not ready.
        """
        deadline = self.trial.clock() + self.patience_s
        while True:
            self.wire.send_messages(self.proposal(**changes))
            message: Accept | Refuse = self.wire.expect_matching(
                lambda m: isinstance(m, Accept | Refuse) and m.xid == self.xid, "ACCEPT"
            )
            if isinstance(message, Accept):
                self.their_weight = message.weight
                return message
            if message.reason not in RETRYABLE_REASONS or self.trial.clock() > deadline:
                raise Failed(f"the target refused: {message.reason}")
            self.wire.pause(POLL_S)
            self.xid = self.trial.kit.xid()

    def expect_refusal(self, reason: str, **changes: Any) -> Refuse:
        """Propose pairwise averaging to the tested peer, and check that it refuses with the given
        reason.
        """
        self.wire.send_messages(self.proposal(**changes))
        refusal = self.wire.expect(Refuse, xid=self.xid)
        # A part that the task lacks has no schema that could differ, so SPEC 5.2.7 also permits the
        # general reason.
        is_permitted = refusal.reason == "policy" and reason == "schema" and "part" in changes
        if refusal.reason != reason and not is_permitted:
            raise Failed(f"Refuse.reason is {refusal.reason!r}, not {reason!r}")
        return refusal

    def begin(self, **changes: Any) -> Accept:
        """Propose this exchange, receive the tested peer's payload and return its ACCEPT."""
        accept = self.propose(**changes)
        self.wire.receive_payload(self.xid, accept.size)
        return accept

    def swap(self, **changes: Any) -> tuple[Arrays, bytes]:
        """Run an averaging exchange up to, but not including, the commit.

        Return the tested peer's arrays and the digest that COMMIT must carry.
        """
        accept = self.propose(**changes)
        payload = self.wire.receive_payload(self.xid, accept.size)
        if hashlib.sha256(payload).digest() != accept.digest:
            raise Failed("the payload does not match the digest in ACCEPT")
        self.send_payload()
        theirs = decode_payload(self.about.manifest, payload, self.about.encoding)
        return theirs, hashlib.sha256(self.digest + accept.digest).digest()

    def send_payload(self, payload: bytes | None = None) -> None:
        self.wire.send_payload(self.xid, self.payload if payload is None else payload)

    def commit(self, digest: bytes) -> Done:
        self.wire.send_messages(Commit(xid=self.xid, digest=digest))
        return self.wire.expect(Done, xid=self.xid)

    def complete(self) -> Arrays:
        """Run a pairwise averaging exchange until the tested peer confirms the commit, and return
        the averaged arrays that it should now hold.
        """
        theirs, digest = self.swap()
        self.commit(digest)
        return mix_states(self.ours, theirs)

    def expect_commit_aborted(self, digest: bytes, wire: Wire | None = None) -> None:
        """Ask the tested peer to commit this averaging exchange, and check that it reports the
        exchange as aborted instead.
        """
        (wire or self.wire).send_messages(Commit(xid=self.xid, digest=digest))
        (wire or self.wire).expect(Aborted, xid=self.xid)

    def expect_resolve_aborted(self, wire: Wire | None = None) -> None:
        """Ask the tested peer for the outcome of this averaging exchange (RESOLVE), and check that
        it answers ABORTED.
        """
        (wire or self.wire).send_messages(Resolve(xid=self.xid, task=self.about.task))
        (wire or self.wire).expect(Aborted, xid=self.xid)

    def expect_resolve_done(self) -> None:
        """Send RESOLVE for this exchange, and check that the tested peer answers DONE."""
        self.wire.send_messages(Resolve(xid=self.xid, task=self.about.task))
        self.wire.expect(Done, xid=self.xid)

    def peek_state(self) -> Arrays:
        """Return the tested peer's current arrays without changing them, by starting an averaging
        exchange and aborting it.
        """
        self.xid = self.trial.kit.xid()
        state, _ = self.swap()
        self.wire.send_messages(Aborted(xid=self.xid))
        return state

    def peek_as_new_peer(self) -> Arrays:
        """Connect as a new peer and return the tested peer's current arrays, by starting an
        averaging exchange and aborting it.
        """
        return self.connect_new_peer().peek_state()

    def connect_new_peer(self, me: Identity | None = None) -> ScriptedExchange:
        """Return another peer's exchange of the same subject, which has not been proposed yet."""
        me = me or self.trial.kit.new_member()
        return replace(self, wire=self.trial.handshake(me), me=me, xid=self.trial.kit.xid())


def expect_rejection(wire: Wire, xid: bytes) -> None:
    """Expect ABORTED in answer to invalid input.

    A peer that accepts the input aborts too, but only when its wait for the next step runs out.
    """
    started = wire.clock()
    wire.expect(Aborted, xid=xid)
    if wire.clock() - started > PIECE_S - 1.0:
        raise Failed("ABORTED came as late as the time-out of SPEC 5.6.3 sends it")


def make_exchange(
    t: Trial, me: Identity | None = None, epoch: Epoch | None = None, wire: Wire | None = None
) -> ScriptedExchange:
    """Return a scripted pairwise averaging exchange with the tested peer, ready to be proposed.

    By default it comes from a new simulated peer and makes the tested peer restart averaging from
    its local data.
    """
    me = me or t.kit.new_member()
    epoch = epoch or Epoch(t.kit.epoch(), me.peer)
    ours = dict(Kit.statistics(ROWS, starter=1.0))
    return ScriptedExchange(
        t, wire or t.handshake(me), me, t.kit.default_part, epoch, t.kit.xid(), ours
    )


def request_result(
    t: Trial, wire: Wire, task: bytes, group: str | None = None
) -> tuple[Result, bytes] | None:
    """Fetch a task's statistics as (RESULT, payload), or return None if the tested peer refuses."""
    xid = t.kit.xid()
    wire.send_messages(Fetch(xid=xid, task=task, part="statistics", group=group))
    answer: Result | Refuse = wire.expect_matching(
        lambda message: isinstance(message, Result | Refuse) and message.xid == xid,
        "RESULT or REFUSE",
    )
    return (answer, wire.receive_payload(xid, answer.size)) if isinstance(answer, Result) else None


def fetch_arrays(t: Trial, wire: Wire, task: bytes, part: str, like: Arrays) -> Arrays:
    """Fetch a result that has the shapes of `like`. Raises Failed if it is refused or invalid."""
    xid = t.kit.xid()
    wire.send_messages(Fetch(xid=xid, task=task, part=part))
    answer = wire.expect_any(Result | Refuse, "RESULT")
    if isinstance(answer, Refuse):
        raise Failed(f"the target refuses FETCH of {part} with the reason {answer.reason}")
    payload = wire.receive_payload(xid, answer.size)
    return decode_payload(build_manifest(like), payload, "f32" if part == "weights" else "f64")


def decode_payload(manifest: Manifest, payload: bytes, encoding: str) -> Arrays:
    """Decode a payload of the tested peer. Raises Failed if it is invalid."""
    try:
        return dict(decode(manifest, payload, encoding))
    except BadTensor as error:
        raise Failed(f"the target's payload is not valid {encoding}: {error}") from None


def check_fetch_refused(t: Trial, task: bytes, part: str) -> None:
    wire, xid = t.handshake(), t.kit.xid()
    wire.send_messages(Fetch(xid=xid, task=task, part=part))
    wire.expect(Refuse, xid=xid)


def send_result(
    wire: Wire, request: Fetch, epoch: Epoch, payload: bytes, /, **changes: Any
) -> None:
    """Answer the tested peer's FETCH with a payload. `changes` overrides fields of RESULT."""
    digest = hashlib.sha256(payload).digest()
    result = Result(request.xid, epoch.number, epoch.starter, "f64", len(payload), digest)
    wire.send_messages(replace(result, **changes))
    wire.send_payload(request.xid, payload)


def mix_states(ours: Arrays, theirs: Arrays, share: float = 0.5) -> Arrays:
    """Return the tested peer's expected arrays after pairwise averaging: `theirs` moved towards
    `ours` by the fraction `share`.
    """
    return {name: theirs[name] + (ours[name] - theirs[name]) * share for name in theirs}


def check_arrays_close(actual: Arrays, wanted: Arrays, what: str, within: float = 1e-12) -> None:
    for name, value in wanted.items():
        if not np.allclose(actual[name], value, rtol=within, atol=within):
            raise Failed(f"{what}: {name} is {actual[name]}, not {value}")
