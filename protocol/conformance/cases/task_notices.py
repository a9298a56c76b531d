"""Conformance tests for signed task status updates and for tasks extended with new classes or
categories (SPEC 12).
"""

from __future__ import annotations

from protocol.cards.task_notices import NOTICE, NOTICES, Notices, TaskNotice
from protocol.membership.identity import Identity
from protocol.membership.membership_messages import MEMBERSHIP
from protocol.messages import CloseCode
from protocol.signed_envelopes import sign_card

from ..case import case
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .dissemination import RECORDS, check_card_ignored, collect_cards
from .task_fixtures import offer_task
from .tasks import make_task_card


def sign_notice(signer: Identity, task: bytes, sequence: int = 1, kind: str = NOTICE) -> bytes:
    return sign_card(kind, TaskNotice(task, sequence, is_excused=True).encode(), signer.key)


def send_notices(t: Trial, *cards: bytes) -> None:
    t.handshake(needs=(NOTICES,)).deliver(*(Notices((card,)) for card in cards))


@case("12.1.2", "a notice signed as another kind of card closes the connection", profile=RECORDS)
def wrong_signature(t: Trial) -> None:
    member = t.kit.new_member()
    t.handshake(member, needs=(NOTICES,)).expect_rejection(
        Notices((sign_notice(member, t.kit.task_id, kind="record"),)), CloseCode.PROTOCOL
    )


@case("12.1.2", "a notice about an unknown task is ignored", profile=RECORDS)
def unknown_task(t: Trial) -> None:
    send_notices(t, card := sign_notice(t.kit.new_member(), bytes(32)))
    if card in collect_cards(t.handshake(needs=(NOTICES,)), Notices):
        raise Failed("the target stored a notice about a task that it does not know")


@case(
    "12.1.2",
    "a new connection receives only a signer's newest notice, regardless of arrival order",
    profile=RECORDS,
)
def newest_notice_kept(t: Trial) -> None:
    member, task = t.kit.new_member(), offer_task(t).id
    older, newer = sign_notice(member, task, 1), sign_notice(member, task, 2)
    send_notices(t, older, newer, older)
    if collect_cards(t.handshake(needs=(NOTICES,)), Notices) & {older, newer} != {newer}:
        raise Failed("the target did not send exactly the newest notice")


@case("12.1.2", "a new notice is forwarded only to peers with the capability", profile=RECORDS)
def notice_forwarded(t: Trial) -> None:
    capable, older = t.handshake(needs=(NOTICES,)), t.handshake()
    capable.expect_alive()
    send_notices(t, card := sign_notice(t.kit.new_member(), offer_task(t).id))
    if card not in collect_cards(capable, Notices) or collect_cards(older, Notices):
        raise Failed(
            "the target did not forward the notice to exactly the peers with the capability"
        )


@case("12.1.5", "a takeover of a task whose author is still a member is ignored", profile=RECORDS)
def premature_takeover(t: Trial) -> None:
    notice = TaskNotice(offer_task(t).id, 1, is_closed=True, is_taken_over=True)
    card = sign_card(NOTICE, notice.encode(), t.kit.new_member().key)
    t.handshake(needs=(NOTICES, MEMBERSHIP)).deliver(Notices((card,)))
    if card in collect_cards(t.handshake(needs=(NOTICES,)), Notices):
        raise Failed("the target stored the takeover")


@case("12.1.2", "a notice that declares a cluster is stored and forwarded", profile=RECORDS)
def cluster_notice_forwarded(t: Trial) -> None:
    notice = TaskNotice(offer_task(t).id, 1, cluster="north")
    send_notices(t, card := sign_card(NOTICE, notice.encode(), t.kit.new_member().key))
    if card not in collect_cards(t.handshake(needs=(NOTICES,)), Notices):
        raise Failed("the target did not forward the notice")


@case("12.2.3", "a received card of a declared cluster is ignored", profile=RECORDS)
def cluster_card_ignored(t: Trial) -> None:
    t.handshake(needs=(NOTICES,)).expect_alive()
    check_card_ignored(t, "task", make_task_card(t, amends=t.kit.task_id, cluster="north"))


@case("12.2.3", "a received card with `amends` is ignored", profile=RECORDS)
def amended_card_ignored(t: Trial) -> None:
    t.handshake(needs=(NOTICES,)).expect_alive()
    check_card_ignored(t, "task", make_task_card(t, amends=t.kit.task_id))
