"""Cases for the consent and transfer rules of custom models (SPEC 14). They need no training script
on the target.
"""

from __future__ import annotations

from protocol.cards.tasks import TASK
from protocol.custom_models.app_steps import APPS, StepRequest
from protocol.custom_models.gossip_messages import PayloadRequest
from protocol.custom_models.messages import (
    CONTROL_VARIATES,
    CUSTOM,
    PACED_GOSSIP,
    ModelRefusal,
    ModelRequest,
    RunStatus,
    RunWithdrawal,
)
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor
from protocol.messages import TaskCard
from protocol.signed_envelopes import card_id, sign_card

from ..case import case
from ..peer_test_harness import Trial


def make_status(task: bytes) -> RunStatus:
    """Return a training status message in which a simulated device claims to have a checkpoint and
    trained weights for `task`.
    """
    return RunStatus(
        task,
        "",
        "ready",
        round=1,
        turn=1,
        took_ms=0,
        published=2,
        peers=(),
        metrics=(),
        digest=bytes(32),
    )


def sign_task(t: Trial, protocol: str, bits: int = 32) -> bytes:
    """Return the card of a new task. Only gossip has control variates, and with fewer than 32 bits
    also exact parts. A target may lack both.
    """
    author = t.kit.founder
    task = draft_custom_task(
        t.kit.fresh_name(),
        [SharedTensor("w", "F32", (4,))],
        {"protocol": protocol, "control_variates": protocol == "gossip", "bits": bits},
        network=author.network,
        author=author.peer,
        created=int(t.wall()),
    )
    return sign_card(TASK, task.encode(), author.key)


@case("14.2.1", "announcements for an unknown task are ignored")
def unknown_task_ignored(t: Trial) -> None:
    t.handshake(needs=(CUSTOM,)).deliver(make_status(bytes(32)), RunWithdrawal(bytes(32)))


@case("14.2.1", "a task that the owner has not accepted is neither announced nor downloaded")
def offered_task_silent(t: Trial) -> None:
    wire = t.handshake(needs=(CUSTOM,))
    card = sign_task(t, "synchronous")
    wire.send_messages(TaskCard(card=card), make_status(card_id(card)))
    wire.expect_silence(0.5, (RunStatus, ModelRequest))
    wire.expect_alive()


@case("14.4.2", "a request for a model that the target does not hold is refused")
def unknown_model_refused(t: Trial) -> None:
    wire, xid = t.handshake(needs=(CUSTOM,)), t.kit.xid()
    wire.send_messages(ModelRequest(xid, bytes(32), "checkpoint", 0))
    wire.expect(ModelRefusal, xid=xid)


@case("14.7.6", "a request for a step or reply that the target does not hold is refused")
def unknown_step_refused(t: Trial) -> None:
    wire = t.handshake(needs=(CUSTOM, APPS))
    for step in (0, 1):
        xid = t.kit.xid()
        wire.send_messages(StepRequest(xid, bytes(32), step, 0))
        wire.expect(ModelRefusal, xid=xid)


@case("14.10.3", "a request for a gossip payload that the target does not hold is refused")
def unknown_payload_refused(t: Trial) -> None:
    wire = t.handshake(needs=(CUSTOM, CONTROL_VARIATES))
    for part in ("update", "average", "common"):
        xid = t.kit.xid()
        wire.send_messages(PayloadRequest(xid, bytes(32), part, 0))
        wire.expect(ModelRefusal, xid=xid)


@case("14.10.3", "an exchange in a task that the owner has not accepted is refused")
def offered_exchange_refused(t: Trial) -> None:
    check_exchange_refused(t, (CUSTOM, CONTROL_VARIATES), sign_task(t, "gossip"))


@case("14.10.3", "a paced exchange with exact parts is refused before the owner has accepted")
def offered_paced_exchange_refused(t: Trial) -> None:
    card = sign_task(t, "gossip", bits=8)
    check_exchange_refused(t, (CUSTOM, CONTROL_VARIATES, PACED_GOSSIP), card)


def check_exchange_refused(t: Trial, needs: tuple[str, ...], card: bytes) -> None:
    wire = t.handshake(needs=needs)
    xid = t.kit.xid()
    wire.send_messages(TaskCard(card=card), make_status(card_id(card)))
    wire.send_messages(PayloadRequest(xid, card_id(card), "update", 0))
    wire.expect(ModelRefusal, xid=xid)
    wire.expect_silence(0.2, (PayloadRequest,))
