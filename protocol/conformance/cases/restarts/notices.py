"""Cases for the task notices that a participant keeps across a restart (SPEC 12)."""

from __future__ import annotations

from dataclasses import replace

from protocol.cards.task_notices import NOTICES, Notices, TaskNotice, open_notice
from protocol.cards.task_requirements import LEDGER
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Target
from protocol.signed_envelopes import card_id, sign_card

from ...fixtures import ROWS
from ...peer_test_harness import Trial, Wire
from ...reference_statistics import build_manifest, compute_result
from ...verdicts import Failed
from ..data_changes_and_leaving import check_not_contributing, make_statistics_exchange
from ..dissemination import collect_cards
from ..exchange_fixtures import READY_S, ScriptedExchange
from ..secagg.cohort_fixtures import CARD
from ..secagg.unattended_devices import sign_notice
from ..task_fixtures import TaskFixture, accept_task, offer_task
from ..task_notices import send_notices
from .fixtures import restart_case, restart_target


def notify_and_restart(t: Trial, *cards: bytes) -> None:
    """Send notices, and kill the target as soon as it has forwarded the last one."""
    observer = t.handshake(needs=(NOTICES,))
    observer.expect_alive()
    send_notices(t, *cards)
    observer.expect_matching(
        lambda message: isinstance(message, Notices) and cards[-1] in message.cards,
        "the forwarded notice",
    )
    restart_target(t)


@restart_case("12.1.2", "after a restart: each signer's newest notice is sent, and no older one")
def newest_notices_survive(t: Trial) -> None:
    task = offer_task(t).id
    member = t.kit.new_member()
    older = sign_notice(member, TaskNotice(task, 1, is_excused=True))
    newer = sign_notice(member, TaskNotice(task, 2))
    other = sign_notice(t.kit.new_member(), TaskNotice(task, 1, is_excused=True))
    notify_and_restart(t, older, other, newer)
    send_notices(t, older)
    held = collect_cards(t.handshake(needs=(NOTICES,)), Notices)
    if held & {older, newer, other} != {newer, other}:
        raise Failed("after the restart, the target does not send exactly the newest notices")


@restart_case("12.1.3", "after a restart: a task that its author has closed stays closed")
def closure_survives(t: Trial) -> None:
    fixture = accept_task(t, ROWS)
    make_statistics_exchange(fixture).peek_state()
    closure = TaskNotice(fixture.id, int(t.wall()), is_closed=True)
    notify_and_restart(t, sign_notice(t.kit.founder, closure))
    check_not_contributing(fixture, make_statistics_exchange(fixture))


def wait_for_own_notice(t: Trial, wire: Wire, task: bytes, *, is_excused: bool) -> TaskNotice:
    """Return the target's next notice about a task that has this value of `is_excused`."""
    what = "a notice that excuses the target" if is_excused else "a notice that ends the excuse"
    while True:
        message = wire.expect_any(Notices, what, READY_S)
        for signer, notice in map(open_notice, message.cards):
            is_own = signer == t.kit.target.peer and notice.task == task
            if is_own and bool(notice.is_excused) == is_excused:
                return notice


@restart_case("12.1.4", "after a restart: an expected peer stays excused until it accepts again")
def excuse_survives(t: Trial) -> None:
    wire = t.handshake(needs=(NOTICES, LEDGER))
    expected = (t.kit.target.peer,)
    fixture = accept_task(t, ROWS, **CARD, expected=expected)
    fixture.leave()
    excuse = wait_for_own_notice(t, wire, fixture.id, is_excused=True)
    restart_target(t)
    wire = t.handshake(needs=(NOTICES,))
    wait_for_own_notice(t, wire, fixture.id, is_excused=True)
    fixture.accept(ROWS)
    if wait_for_own_notice(t, wire, fixture.id, is_excused=False).sequence <= excuse.sequence:
        raise Failed("after the restart, the target's new notice has no higher sequence")


def make_classifier_exchange(fixture: TaskFixture) -> ScriptedExchange:
    table = [{"a": 1.0, "b": 2.0, "y": name} for name in fixture.task.target.classes]
    state = compute_result(fixture.task, [table])
    return fixture.make_exchange(fixture.part_spec(arrays=build_manifest(state)), dict(state))


@restart_case(
    "12.3.1", "after a restart: the target takes part in the amended task, and not in the original"
)
def amendment_survives(t: Trial) -> None:
    rows = [(a, b, "ash" if y > 1 else "oak") for a, b, y in ROWS]
    original = accept_task(t, rows, model="lda", target=Target("y", ("ash", "oak")))
    make_classifier_exchange(original).peek_state()
    proposal = TaskNotice(original.id, int(t.wall()), classes=("elm",))
    notify_and_restart(t, sign_notice(t.kit.new_member(), proposal))

    task = replace(extend_task(original.task, ["elm"], {}), amends=original.id)
    task_id = card_id(sign_card("task", task.encode(), t.kit.founder.key))
    make_classifier_exchange(TaskFixture(t, task, task_id)).peek_state()
    check_not_contributing(original, make_classifier_exchange(original))
