"""Cases in which the tested peer is killed in the middle of an averaging exchange (SPEC 5.4,
5.5).
"""

from __future__ import annotations

from protocol.messages import Done, Resolve

from ..case import case
from ..peer_test_harness import Trial
from .averaging_initiator import PATIENCE_S, connect_partner, peek_next_state, start_responding
from .exchange_fixtures import READY_S, check_arrays_close, make_exchange, mix_states
from .task_fixtures import OWNER, run_owner_action


@case(
    "5.4.5",
    "a responder that crashes after DONE keeps its update and remembers the xid",
    profile=OWNER,
    is_last=True,
)
def responder_crashes(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.patience_s = READY_S
    state = exchange.complete()
    run_owner_action(t, "restart")
    exchange.wire = t.handshake(exchange.me)
    exchange.expect_resolve_done()
    check_arrays_close(exchange.peek_state(), state, "after the restart")


@case(
    "5.5.1",
    "an initiator that crashes after COMMIT resolves the exchange and applies its update",
    profile=OWNER,
    is_last=True,
)
def initiator_crashes(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    run_owner_action(t, "restart")
    exchange.wire = connect_partner(t)
    exchange.wire.expect(Resolve, PATIENCE_S, xid=exchange.proposal.xid)
    exchange.wire.send_messages(Done(xid=exchange.proposal.xid))
    check_arrays_close(peek_next_state(exchange), mix_states(exchange.ours, theirs), "after DONE")
