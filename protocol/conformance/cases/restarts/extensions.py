"""Cases for what optional features keep across a restart: invites, renewed leaves and checkpoints
(SPEC 6.3, 6.7, 6.8).
"""

from __future__ import annotations

from typing import Final

from protocol.backward_compat import LATER_CARDS
from protocol.messages import Renewed, Witness

from ...case import Level
from ...peer_test_harness import Trial
from ...transports import get_peer_certificate
from ...verdicts import Failed, Unimplemented
from ..audit_checkpoints import connect_witness, make_checkpoint, round_trip_checkpoints
from ..exchange_fixtures import POLL_S
from ..inviter import make_invitee
from ..tls import require_tcp
from .fixtures import restart_case, restart_target

FLUSH_S: Final = 6.0
"""Time allowed for storing a checkpoint. Chinwag's daemon writes them in batches, every 5 s."""


@restart_case("6.3.1", "after a restart: an open invite still works", is_optional=True)
def invite_survives(t: Trial) -> None:
    invitee = make_invitee(t)
    try:
        restart_target(t)
        invitee.expect_joined()
    finally:
        invitee.consume_invites()


def fetch_leaf(t: Trial) -> bytes | None:
    wire = t.attach(require_tcp(t).open(t.kit.new_member()))
    return get_peer_certificate(wire.link)


@restart_case("6.7.3", "after a restart: a renewed leaf is still presented")
def renewed_leaf_survives(t: Trial) -> None:
    renewed = t.kit.issue_member(t.kit.founder, "target", at=t.wall() + 60)
    wire = t.handshake(capabilities=(LATER_CARDS, "inviter"))
    wire.send_messages(Renewed(inviter=renewed.inviter, leaf=renewed.leaf))
    deadline = t.clock() + t.timeout_s
    while fetch_leaf(t) != renewed.leaf:
        if t.clock() > deadline:
            raise Unimplemented("the target does not take a leaf that it has not asked for")
        wire.pause(POLL_S)
    restart_target(t)
    if fetch_leaf(t) != renewed.leaf:
        raise Failed("after the restart, the target does not present the renewed leaf")


@restart_case(
    "6.8.2", "after a restart: a member's checkpoint is still returned", level=Level.SHOULD
)
def checkpoint_survives(t: Trial) -> None:
    member = t.kit.new_member()
    card = make_checkpoint(t, member, 812)
    wire = connect_witness(t, member)
    wire.send_messages(Witness(card=card))
    wire.pause(FLUSH_S)
    restart_target(t)
    if card not in round_trip_checkpoints(t, member):
        raise Failed("after the restart, the target does not return the checkpoint")
