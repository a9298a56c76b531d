"""Cases that apply the rules of exchanges (SPEC 5.1 to 5.6) to the part `weights`.

COMMIT, DONE and RESOLVE name no part, so a peer can get them right for `statistics` alone.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import partial
from typing import Final

import numpy as np

from protocol.messages import Aborted, Done
from protocol.tensors import Arrays

from ..case import case
from ..peer_test_harness import Trial
from ..reference_training import stack_weights
from ..verdicts import Failed
from .averaging_responder import PART_RULES, PartRule, check_unchanged
from .data_changes_and_leaving import check_not_contributing
from .exchange_fixtures import expect_rejection
from .local_training import TOLERANCES, TrainingProbe
from .restarts.fixtures import RESTART, restart_target
from .several_partners import await_proposal, resolve_doubt
from .task_fixtures import OWNER

TOLERANCE: Final = TOLERANCES["f32"]


class PartProbe:
    """A task on which the tested peer has trained, and an unproposed `exchange` of its weights."""

    def __init__(self, t: Trial) -> None:
        self.training = TrainingProbe(t)
        # From its first exchange on, a peer trains only after an exchange.
        self.training.exchange()
        self.exchange = self.training.prepare_weights(1.0 - self.training.read_weights())

    def check_applied(self, offered: Arrays, held: Arrays) -> None:
        """Check that the tested peer has applied the exchange once to the state that it `held`."""
        exchange = self.exchange
        found = exchange.peek_as_new_peer()
        self.training.follow_exchange(exchange, offered, held)
        model = self.training.expected
        # Local updates need not be durable, so a peer may run one more when it starts.
        for _ in range(2):
            if np.allclose(stack_weights(found), model.weights, TOLERANCE, TOLERANCE):
                return
            model.train()
        raise Failed("the target's weights do not continue from those of the confirmed exchange")


ProbeScript = Callable[[Trial, PartProbe], None]


def add_weights_case(clause: str, name: str, script: ProbeScript, profile: str = OWNER) -> None:
    """Register a case that runs a script on the weights of a new task."""

    @case(
        clause, f"weights: {name}", profile=profile, is_last=profile == RESTART, needs_training=True
    )
    def run(t: Trial) -> None:
        probe = PartProbe(t)
        script(t, probe)
        probe.training.fixture.erase()  # A record has room for only 32 tasks.


def follow_rule(rule: PartRule, t: Trial, probe: PartProbe) -> None:
    rule.run(t, probe.exchange)


def refuse_nan(t: Trial, probe: PartProbe) -> None:
    exchange = probe.exchange
    payload = exchange.payload[:-4] + np.array(np.nan, "<f4").tobytes()
    exchange.begin(digest=hashlib.sha256(payload).digest())
    exchange.send_payload(payload)
    expect_rejection(exchange.wire, exchange.xid)


def leave_epoch(t: Trial, probe: PartProbe) -> None:
    _, digest = probe.exchange.swap()
    probe.training.link = probe.training.link.connect_new_peer()
    probe.training.change_scale()
    probe.training.read_weights()
    probe.exchange.expect_commit_aborted(digest)


def leave_task(t: Trial, probe: PartProbe) -> None:
    _, digest = probe.exchange.swap()
    probe.training.fixture.leave()
    probe.exchange.expect_commit_aborted(digest)
    check_not_contributing(probe.training.fixture, probe.exchange.connect_new_peer())


def crash_responder(t: Trial, probe: PartProbe) -> None:
    exchange = probe.exchange
    # The same initiator's exchange of another part must be remembered too (SPEC 5.4.7).
    statistics = probe.training.link
    statistics.ours = statistics.peek_state()
    statistics.xid = t.kit.xid()
    statistics.complete()
    offered, digest = exchange.swap()
    exchange.commit(digest)
    restart_target(t)
    exchange.wire = statistics.wire = t.handshake(exchange.me)
    exchange.expect_resolve_done()
    statistics.expect_resolve_done()
    probe.check_applied(offered, offered)


def interrupt_initiator(
    outcome: type[Done | Aborted], t: Trial, probe: PartProbe, *, is_crash: bool = False
) -> None:
    answer = await_proposal(probe.exchange)
    probe.exchange.their_weight = answer.proposal.weight
    offered = answer.run_until_commit()
    answer.wire.link.close()
    if is_crash:
        restart_target(t)
    # A restarted peer may have trained again, and adds the update to that state (SPEC 5.4.6).
    held = probe.exchange.peek_as_new_peer()
    resolve_doubt(probe.exchange, outcome(xid=answer.proposal.xid))
    if outcome is Done:
        probe.check_applied(offered, held)
    else:
        check_unchanged(probe.exchange, offered)


for _rule in PART_RULES:
    add_weights_case(_rule.clause, _rule.name, partial(follow_rule, _rule))
add_weights_case("5.3.5", "a payload whose last number is NaN", refuse_nan)
add_weights_case("5.4.4", "COMMIT after the target has entered a higher epoch", leave_epoch)
add_weights_case("5.6.2", "nothing is exchanged after the owner has left the task", leave_task)
add_weights_case("5.4.8", "an initiator in doubt applies DONE", partial(interrupt_initiator, Done))
add_weights_case(
    "5.4.9", "an initiator in doubt obeys ABORTED", partial(interrupt_initiator, Aborted)
)
add_weights_case(
    "5.4.5",
    "a responder that crashes after DONE keeps its update and the xid",
    crash_responder,
    RESTART,
)
add_weights_case(
    "5.5.1",
    "an initiator that crashes after COMMIT resolves the exchange and applies its update",
    partial(interrupt_initiator, Done, is_crash=True),
    RESTART,
)
