"""Cases in which the tested peer initiates exchanges with several partners (SPEC 5.1, 5.5, 5.6).

Each case has a task of its own, so that the loss of its partners disturbs no other case.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from protocol.messages import Aborted, Commit, Done, Ping, Pong, Propose, Records, Resolve

from ..case import Level, case
from ..fixtures import ROWS, Kit
from ..peer_test_harness import Trial
from ..verdicts import Failed, Hung
from .averaging_initiator import PATIENCE_S, AnsweredProposal
from .data_changes_and_leaving import MORE_ROWS, accept_and_exchange, replace_rows, wait_for_state
from .dissemination import drain
from .exchange_fixtures import POLL_S, ScriptedExchange, check_arrays_close, mix_states
from .restarts.fixtures import restart_case, restart_target
from .result_download import wait_for_message
from .task_fixtures import OWNER, announce_task

MAX_PROPOSALS: Final = 40
"""A uniform choice leaves out one of three neighbours so often in one of 3.7 million runs."""

N_INITIATORS: Final = 70
"""More initiators than a peer with a list of the last 64 exchanges would remember."""


def await_proposal(partner: ScriptedExchange) -> AnsweredProposal:
    """Announce that a simulated peer takes part, and wait for a proposal of its subject."""
    about = partner.about
    announce_task(partner.trial, partner.wire, partner.me, about.task)
    proposal = wait_for_message(
        partner.wire,
        lambda message: isinstance(message, Propose) and message.part == about.part,
        f"PROPOSE of {about.part}",
        PATIENCE_S,
    )
    return AnsweredProposal(
        partner.trial,
        partner.wire,
        proposal,
        partner.ours,
        about.manifest,
        about.encoding,
        partner.weight,
    )


def leave_in_doubt(partner: ScriptedExchange) -> bytes:
    """Disconnect after the tested peer's COMMIT, and return the xid of its exchange."""
    answer = await_proposal(partner)
    answer.run_until_commit()
    partner.wire.link.close()
    return answer.proposal.xid


def resolve_doubt(
    partner: ScriptedExchange, outcome: Done | Aborted, when: str = "on reconnecting"
) -> None:
    """Connect again, answer the tested peer's RESOLVE, and disconnect."""
    wire = partner.trial.handshake(partner.me)
    question = Resolve(xid=outcome.xid, task=partner.about.task)
    wait_for_message(wire, lambda message: message == question, f"RESOLVE {when}", PATIENCE_S)
    wire.send_messages(outcome, Ping())
    wait_for_message(wire, lambda message: isinstance(message, Pong), "PONG", PATIENCE_S)
    wire.link.close()


@case("5.2.1", "rows that change during an exchange do not change its update", profile=OWNER)
def payload_is_kept(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    answer = await_proposal(exchange)
    answer.accept()
    state = answer.receive_state()
    fixture.accept(MORE_ROWS)
    answer.send()
    # A peer may also give the exchange up, and a slow one has to (SPEC 5.6.3).
    if any(isinstance(message, Commit) for message in drain(answer.wire)):
        answer.wire.send_messages(Done(answer.proposal.xid))
        drain(answer.wire)
        state = mix_states(answer.ours, state)
    answer.wire.link.close()
    wait_for_state(exchange, replace_rows(state, MORE_ROWS), "after the exchange")


@case(
    "5.4.7", "the exchanges of 70 initiators are all remembered", profile=OWNER, varies_setting=True
)
def many_initiators(t: Trial) -> None:
    _, first, _ = accept_and_exchange(t)
    for _ in range(N_INITIATORS - 1):
        later = first.connect_new_peer()
        later.complete()
        later.wire.link.close()
    first.wire = t.handshake(first.me)
    first.expect_resolve_done()


@case("5.6.1", "proposals cross with those of a lower and of a higher peer id", profile=OWNER)
def crossing_on_both_sides(t: Trial) -> None:
    _, exchange, _ = accept_and_exchange(t)
    # Of many members, one almost always has a lower id than the target, and one a higher id.
    members = sorted((t.kit.new_member() for _ in range(100)), key=lambda member: member.peer)
    for member in (members[0], members[-1]):
        partner = exchange.connect_new_peer(member)
        partner.patience_s = 0.0
        answer = await_proposal(partner)
        if member.peer < t.kit.target.peer:
            partner.complete()
        else:
            partner.expect_refusal("busy")
            answer.run_until_commit()
        partner.wire.link.close()


@case(
    "5.1.9",
    "proposals go to each of three neighbours",
    profile=OWNER,
    level=Level.SHOULD,
    varies_setting=True,
)
def partners_vary(t: Trial) -> None:
    fixture, first, _ = accept_and_exchange(t)
    partners = [first, first.connect_new_peer(), first.connect_new_peer()]
    records = tuple(t.kit.record(partner.me, tasks=(fixture.id,)) for partner in partners)
    first.wire.send_messages(Records(records))
    counts = [0] * len(partners)
    while not all(counts):
        if sum(counts) == MAX_PROPOSALS:
            raise Failed(f"the three neighbours got {counts} proposals, not equal shares")
        index = find_chosen_partner(partners)
        counts[index] += 1
        # New statistics keep the average moving, so that the target has no reason to rest.
        partners[index].ours = Kit.statistics(ROWS * sum(counts), starter=1.0)
        answer = await_proposal(partners[index])
        answer.run_until_commit()
        answer.wire.send_messages(Done(xid=answer.proposal.xid))


def find_chosen_partner(partners: Sequence[ScriptedExchange]) -> int:
    """Wait for the tested peer's next proposal, and return the index of its recipient."""
    clock = partners[0].trial.clock
    deadline = clock() + PATIENCE_S
    while clock() < deadline:
        for index, partner in enumerate(partners):
            partner.wire.pause(POLL_S / len(partners))
            if any(isinstance(message, Propose) for message in partner.wire.inbox):
                return index
    raise Hung("timed out waiting for PROPOSE")


@restart_case("5.5.1", "after a restart: exchanges in doubt with three partners are all resolved")
def several_doubts_survive(t: Trial) -> None:
    _, exchange, _ = accept_and_exchange(t)
    # This is not the target's first task, which is a cause of failure in itself.
    single = exchange.connect_new_peer()
    when = "in the target's second task, before any restart: SPEC 5.5.1 holds for every task"
    resolve_doubt(single, Aborted(xid=leave_in_doubt(single)), when)

    partners = [exchange.connect_new_peer() for _ in range(3)]
    xids = [leave_in_doubt(partner) for partner in partners]
    restart_target(t)
    resolve_doubt(partners[0], Done(xid=xids[0]), "after a restart")
    resolve_doubt(partners[1], Aborted(xid=xids[1]), "with the second of three partners")
    resolve_doubt(partners[2], Done(xid=xids[2]), "with the last of three partners")
    # Each of the two updates covers half of the distance between the same two states.
    check_arrays_close(exchange.peek_as_new_peer(), exchange.ours, "after DONE, ABORTED and DONE")
