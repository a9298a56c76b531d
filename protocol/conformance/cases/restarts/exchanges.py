"""Cases for the epochs, states and exchanges that a participant keeps across a restart, and for
leaving and erasing an open task (SPEC 5.1, 5.4, 5.5, 5.6).
"""

from __future__ import annotations

from protocol.exchange import Epoch
from protocol.messages import Aborted, Done, Propose, Resolve

from ...fixtures import ROWS, Kit
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..averaging_initiator import (
    PATIENCE_S,
    AnsweredProposal,
    connect_partner,
    peek_next_state,
    start_responding,
    wait_for_proposal,
)
from ..data_changes_and_leaving import (
    MORE_ROWS,
    accept_and_exchange,
    check_not_contributing,
    make_statistics_exchange,
    replace_rows,
    wait_for_state,
)
from ..exchange_fixtures import ScriptedExchange, check_arrays_close, make_exchange, mix_states
from ..task_fixtures import TaskFixture
from .fixtures import restart_case, restart_target


def reconnect(exchange: ScriptedExchange) -> None:
    exchange.wire = exchange.trial.handshake(exchange.me)


@restart_case(
    "5.4.7", "after a restart: each initiator's last applied xid is known, and a pending one is not"
)
def applied_exchanges_survive(t: Trial) -> None:
    fixture, first, _ = accept_and_exchange(t)
    second = make_statistics_exchange(fixture, epoch=first.epoch)
    second.complete()
    second.xid = t.kit.xid()
    state = second.complete()
    pending = make_statistics_exchange(fixture, epoch=first.epoch)
    pending.swap()
    restart_target(t)

    for exchange in (first, second):
        reconnect(exchange)
        exchange.expect_resolve_done()
    reconnect(pending)
    pending.expect_resolve_aborted()
    check_arrays_close(pending.peek_state(), state, "after the restart")


@restart_case("5.4.5", "after two restarts: each of three tasks has its state and applied xid")
def every_task_survives(t: Trial) -> None:
    tasks = [accept_and_exchange(t) for _ in range(3)]
    # A peer may rewrite its storage when it starts, so only a second restart shows the result.
    restart_target(t)
    restart_target(t)
    for _, exchange, state in tasks:
        reconnect(exchange)
        exchange.expect_resolve_done()
        check_arrays_close(exchange.peek_state(), state, "after the restarts")


def restart_after_outcome(t: Trial, exchange: AnsweredProposal, outcome: Done | Aborted) -> None:
    """End an exchange that the target has committed to, restart the target, and check that it is
    no longer in doubt.
    """
    exchange.wire.send_messages(outcome)
    # The next proposal shows that the target has dealt with the outcome (SPEC 5.2.3).
    wait_for_proposal(exchange.wire)
    restart_target(t)
    exchange.wire = connect_partner(t)
    message = exchange.wire.expect_any(Propose | Resolve, "PROPOSE", PATIENCE_S)
    if isinstance(message, Resolve):
        exchange.wire.send_messages(outcome)
        raise Failed("after the restart, the target is in doubt about an exchange that had ended")
    exchange.wire.inbox.insert(0, message)


@restart_case("5.4.8", "after a restart: an update that DONE has confirmed is applied exactly once")
def confirmed_update_survives(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    restart_after_outcome(t, exchange, Done(xid=exchange.proposal.xid))
    expected = mix_states(exchange.ours, theirs)
    check_arrays_close(peek_next_state(exchange), expected, "after the restart")


@restart_case("5.4.9", "after a restart: an exchange that ABORTED has ended stays forgotten")
def aborted_update_stays_forgotten(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    restart_after_outcome(t, exchange, Aborted(xid=exchange.proposal.xid))
    check_arrays_close(peek_next_state(exchange), theirs, "after the restart")


@restart_case("5.6.2", "after a restart: an exchange in doubt from an earlier epoch has no effect")
def doubt_ends_with_its_epoch(t: Trial) -> None:
    doubtful = start_responding(t)
    doubtful.run_until_commit()
    doubtful.wire.link.close()
    member = t.kit.new_member()
    epoch = Epoch(max(t.kit.epoch(), doubtful.proposal.epoch + 1), member.peer)
    later = make_exchange(t, member, epoch)
    later.patience_s = PATIENCE_S
    state = later.complete()
    restart_target(t)

    wire = connect_partner(t)
    wire.send_messages(Done(xid=doubtful.proposal.xid))
    # The target proposes again only once it is no longer in doubt (SPEC 5.2.3).
    wait_for_proposal(wire)
    wire.link.close()
    check_arrays_close(later.peek_as_new_peer(), state, "after the restart")


@restart_case("5.1.6", "after a restart: replaced rows count once, and the earlier rows are gone")
def replaced_rows_survive(t: Trial) -> None:
    fixture, exchange, state = accept_and_exchange(t)
    fixture.accept(MORE_ROWS[1:])
    restart_target(t)
    reconnect(exchange)
    wait_for_state(exchange, replace_rows(state, MORE_ROWS[1:]), "after the restart")
    initial_state = make_statistics_exchange(fixture).peek_state()
    check_arrays_close(
        initial_state, Kit.statistics(MORE_ROWS[1:]), "initial state of the next epoch"
    )


def check_new_epoch_is_begun(fixture: TaskFixture, earlier: ScriptedExchange) -> None:
    """Accept a task again, and check that the target keeps out of an epoch in which it has
    exchanged.
    """
    fixture.accept(ROWS)
    try:
        check_not_contributing(fixture, make_statistics_exchange(fixture, epoch=earlier.epoch))
    except Failed:
        raise Failed("the target has gone back into an epoch that holds its rows") from None
    initial_state = make_statistics_exchange(fixture).peek_state()
    check_arrays_close(initial_state, dict(Kit.statistics()), "initial state of the next epoch")


@restart_case(
    "5.1.8", "after a restart: a task that was left stays left, and is rejoined in a new epoch"
)
def departure_survives(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    fixture.leave()
    restart_target(t)
    check_not_contributing(fixture, make_statistics_exchange(fixture, epoch=exchange.epoch))
    check_new_epoch_is_begun(fixture, exchange)


@restart_case("5.1.8", "after a restart: a task that was erased is rejoined in a new epoch")
def epoch_survives_erasure(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    fixture.erase()
    restart_target(t)
    check_new_epoch_is_begun(fixture, exchange)


@restart_case("5.5.5", "after a restart: an erased task stays erased")
def erasure_survives(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    fixture.erase()
    restart_target(t)
    reconnect(exchange)
    exchange.expect_resolve_aborted()
    check_not_contributing(fixture, make_statistics_exchange(fixture, epoch=exchange.epoch))
    # A peer that merely hid the task would remember the exchange again now.
    fixture.accept(ROWS)
    make_statistics_exchange(fixture).peek_state()
    exchange.expect_resolve_aborted()
