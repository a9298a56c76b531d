"""Cases that imitate on one computer what a real network brings: clocks that differ, firewalls and
peers with several interfaces (SPEC 3.9.3, 4.5, 4.7, 5.1.4, 6.2.5).
"""

from __future__ import annotations

import socket
from contextlib import ExitStack
from dataclasses import replace
from typing import Final

from protocol.membership.joining import invite_link, read_link
from protocol.messages import CloseCode, Records

from ..case import Level, Role, case
from ..fixtures import ROWS
from ..peer_test_harness import Trial
from .data_changes_and_leaving import make_statistics_exchange
from .discovery import expect_dial, list_hosts, require_listening
from .dissemination import RECORDS, check_card_forwarded, revoke_by_root
from .joiner import joiner_case, start_joiner
from .task_fixtures import OWNER, accept_task

DAY_S: Final = 86_400

LEAF_LEAD_S: Final = 590
"""How far an inviter's clock is ahead. Its leaves begin 600 s before that (SPEC 6.2.5)."""

RECORD_LIFETIME_S: Final = 7 * DAY_S

MAX_ADDRESSES: Final = 8
"""The most addresses that a record can hold."""


# Clocks that differ.


@case("6.2.4", "a leaf from an inviter whose clock is almost ten minutes ahead is accepted")
def leaf_from_fast_clock(t: Trial) -> None:
    member = t.kit.issue_member(t.kit.founder, at=t.wall() + LEAF_LEAD_S)
    t.handshake(member).expect_alive()


@case(
    "4.7.1",
    "records from clocks that are days ahead or behind are forwarded",
    profile=RECORDS,
    level=Level.SHOULD,
)
def records_from_other_clocks(t: Trial) -> None:
    for lead_s in (2 * DAY_S, -6 * DAY_S):
        clock = int(t.wall()) + lead_s
        record = t.kit.record(t.kit.new_member(), sequence=clock, expires=clock + RECORD_LIFETIME_S)
        check_card_forwarded(t, "record", record)


@case("4.5.1", "revocations from clocks that are days ahead or behind count", profile=RECORDS)
def revocations_from_other_clocks(t: Trial) -> None:
    for lead_s in (2 * DAY_S, -6 * DAY_S):
        member = t.kit.new_member()
        wire = t.handshake(member)
        check_card_forwarded(t, "revocation", revoke_by_root(t, member.peer, lead_s))
        wire.expect_close(CloseCode.REVOKED)


@case("5.1.4", "a task from an author whose clock is half a day ahead is trained", profile=OWNER)
def task_from_fast_clock(t: Trial) -> None:
    fixture = accept_task(t, ROWS, created=int(t.wall()) + DAY_S // 2)
    make_statistics_exchange(fixture).complete()


# Addresses that do not answer.


def expect_dial_of_last_address(t: Trial, n_addresses: int, *, is_silent: bool) -> None:
    """Send a member's record in which only the last address answers. The others refuse connections,
    or accept them and stay silent, which looks like a firewall that drops packets.
    """
    with require_listening(t).listeners.pop(0) as known:
        wire = expect_dial(t, known, t.kit.new_member(), "at first")
    host = list_hosts(wire)[0]
    member = t.kit.new_member()
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.socket()) for _ in range(n_addresses)]
        for listener in listeners:
            listener.bind((host, 0))
            if is_silent or listener is listeners[-1]:
                listener.listen()
        addresses = tuple(f"{host}:{each.getsockname()[1]}" for each in listeners)
        wire.send_messages(Records(cards=(t.kit.record(member, addresses=addresses),)))
        what = f"of the addresses {', '.join(addresses)} in a record, only the last answers"
        expect_dial(t, listeners[-1], member, what)


@case("3.9.3", "the target reaches a member at the last of eight addresses", role=Role.DIALER)
def many_interfaces(t: Trial) -> None:
    expect_dial_of_last_address(t, MAX_ADDRESSES, is_silent=False)


@case(
    "3.9.3",
    "the target reaches a member whose first address stays silent",
    role=Role.DIALER,
    is_slow=True,
)
def silent_address(t: Trial) -> None:
    expect_dial_of_last_address(t, 2, is_silent=True)


@joiner_case("3.9.3", "a joiner reaches an inviter whose first address stays silent")
def silent_invite_address(t: Trial) -> None:
    def add_silent_port(link: str) -> str:
        invite = read_link(link)
        host = invite.addresses[0].rpartition(":")[0]
        silent.bind((host, 0))
        silent.listen()
        addresses = (f"{host}:{silent.getsockname()[1]}", *invite.addresses)
        return invite_link(replace(invite, addresses=addresses))

    with socket.socket() as silent:
        start_joiner(t, add_silent_port).receive_join()
