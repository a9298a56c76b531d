"""The owner's commands for one study. Each returns its actions or raises CommandRefused."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, Final

import msgspec

from protocol.signed_envelopes import sign_card
from protocol.studies.messages import MAX_QUEUED
from protocol.studies.study_definition import MAX_DEVICES, QUESTION, Question
from protocol.wire import WireError

from ...consent.consent_changes import ConsentChange, StandingLink, change_consent
from ..events import Action, Persist, Seconds, merge_persists
from ..notifications import StudyAsked
from ..persisted_records import KeepGrant
from .member import Member
from .replanning import lacks_site, replan_question
from .stored_state import Enrolment


class CommandRefused(Exception):
    """A command is not possible in the study's current state."""


CORRECTED_KINDS: Final = ("km", "cox", "balance")
"""The kinds of question whose answer could be wrong before revision 3 although the query is the
same. They are asked again.
"""


def accept(
    member: Member,
    now: Seconds,
    enrolment: Enrolment,
    is_optional: bool,
    disclosure: list[str],
    spellings: dict[str, list[str]] | None = None,
) -> list[Action]:
    """Join a study with a local dataset, and store a signed record of the consent text that the
    owner was shown.

    The analyst also passes the `spellings` that the other owners may see.
    """
    log = member.log
    card = log.card
    if is_optional and card.has_release_groups:
        raise CommandRefused(
            f"a batched study of more than {MAX_DEVICES} sites has no optional devices; accept it without --optional"
        )
    if spellings is not None:
        log.record.spellings = spellings
    is_optional = (
        is_optional and not card.epsilon and not card.is_per_site
    ) or log.record.decision == "optional"
    log.record.decision = "optional" if is_optional else "accepted"
    member.keep_frozen_enrolment()
    enrolment = msgspec.structs.replace(enrolment, accepted_at=now)
    actions = [
        _store_enrolment(member, now, enrolment, disclosure),
        *member.reset_dataset(now),
        *member.advance(now),
    ]
    # Answers without a site, or by site, reveal its totals. Other owners must have the chance to
    # object to that before the first one.
    if is_optional or card.is_per_site:
        actions += member.ledger.approve_in_advance(log.id, now, is_eager=True)
    return merge_persists(actions)


def renew(
    member: Member, now: Seconds, standing: StandingLink, disclosure: list[str]
) -> list[Action]:
    """Move a study to another standing grant. Its rows and its running question are unaffected."""
    enrolment = member.log.record.enrolment
    if enrolment is None:
        return []  # The owner has left meanwhile.
    record = change_consent(enrolment.consent, ConsentChange(standing=standing), now)
    signed = _store_enrolment(member, now, enrolment.with_consent(record), disclosure)
    member.is_dirty = True
    return merge_persists([signed, *member.log.persist()])


def _store_enrolment(
    member: Member, now: Seconds, enrolment: Enrolment, disclosure: list[str]
) -> Persist:
    """Put an enrolment in force, and return the action that stores its signed consent record."""
    log = member.log
    shown: dict[str, Any] = {
        "name": log.card.name,
        "about": log.card.about,
        "leaves": " ".join(disclosure),
        "ends": None,
    }
    shown["columns"] = [{"name": column.name} for column in log.card.columns]
    grant = member.context.gate.sign_grant(log.id, shown, enrolment.grant, now)
    log.record.enrolment = enrolment
    log.record.grant_name = grant.name
    return Persist((KeepGrant(log.id, grant),))


def keep_binary_columns(member: Member, now: Seconds, names: list[str]) -> list[Action]:
    member.log.record.binary_columns = names
    return member.log.persist()


def leave(member: Member, now: Seconds) -> list[Action]:
    member.keep_frozen_enrolment()
    member.log.record.decision = "left"
    return member.reset_dataset(now)


def review(member: Member, now: Seconds, number: int, is_approved: bool) -> list[Action]:
    _require_queued(member, number)
    member.log.entries[number].is_approved = is_approved
    is_stopped = (
        not is_approved and member.session is not None and member.session.attempt.number == number
    )
    return member.log.persist_entry(number) + (
        member.interrupt("the owner declined the question", now) if is_stopped else []
    )


def ask(
    member: Member, now: Seconds, question: Question, snapshot: int | None = None
) -> list[Action]:
    """Sign and queue a statistical query for a study's participants, unless an identical one is
    already queued or answered.

    `snapshot` is the number of the discovery for which the question was planned, by default the
    latest one.
    """
    _require_analyst(member)
    log, actions = member.log, list[Action]()
    if (number := find_repeat(member, question)) is None:
        number = len(log.entries) + 1
        if not log.has_room_for(question):
            raise CommandRefused(
                f"the study has used all of its {log.card.questions} questions; create a new study"
            )
        if len(log.unfinished) >= MAX_QUEUED:
            raise CommandRefused(
                f"{MAX_QUEUED} questions are waiting already; remove some with chinwag study cancel"
            )
        try:
            body = replace(question, number=number).encode()
            signed = sign_card(QUESTION, body, member.context.membership.identity.key)
        except WireError:
            raise CommandRefused("the question is too large; ask about fewer columns") from None
        if question.query.kind == "discover" and member.discovery is not None:
            actions += cancel(member, now, member.discovery)
        actions += log.append(signed, now, snapshot or log.snapshot)
    return [*actions, StudyAsked(log.card.name, number)]


def find_repeat(member: Member, question: Question) -> int | None:
    """Return the number of an identical question that is queued or was answered on the study's
    current data, or None.
    """
    log = member.log
    refresh = log.find_awaited_refresh(len(log.entries) + 1)
    for number, entry in log.entries.items():
        earlier = log.questions[number]
        if (earlier.query, earlier.share) != (question.query, question.share):
            continue
        if refresh not in (None, number) and (
            entry.is_finished or log.find_awaited_refresh(number) is None
        ):
            continue  # That question uses the rows which the refresh replaces.
        if earlier.columns != question.columns and not log.is_discovery(number):
            continue
        # A private answer is not worth its budget again.
        is_corrected = question.query.kind in CORRECTED_KINDS and (earlier.revision or 1) < 3
        if entry.is_finished and is_corrected and not log.card.epsilon:
            continue
        if not entry.is_finished and earlier.is_partial == question.is_partial:
            return number
        is_current = (
            entry.answer is not None
            and entry.version == log.record.version
            and not log.is_discovery(number)
        )
        # Under per-site, a repeat is how the analyst gets a returning site into an answer.
        if log.card.is_per_site:
            is_complete = not entry.absent
        else:
            is_complete = question.is_partial or not earlier.is_partial
        if is_current and is_complete:
            return number
    return None


def replan_outdated(member: Member, now: Seconds) -> list[Action]:
    """Ask each waiting question again whose categories have changed since it was planned, and end
    the original.
    """
    log = member.log
    snapshot = log.snapshot
    actions: list[Action] = []
    for number in sorted(log.unfinished):
        entry = log.entries[number]
        if log.is_discovery(number) or entry.snapshot == snapshot:
            continue
        question = replan_question(log, number)
        if lacks_site(log, question):
            actions += log.finish(
                number,
                None,
                "A refresh added a site before this question ran, so it must be asked again.",
            )
            continue
        if question == log.questions[number]:
            entry.snapshot = snapshot
            continue
        actions += log.finish(
            number,
            None,
            "A refresh changed the categories of this question before it ran, so it must be asked again.",
        )
        if _gains_third_code(log.questions[number], question, log.record.binary_columns):
            continue
        try:
            actions += ask(member, now, question)
        except CommandRefused:
            continue
        entry.replaced_by = find_repeat(member, question)
        entry.error = f"A refresh changed the categories of this question, so it was asked again as question {entry.replaced_by}."
        actions += log.persist_entry(number)
    return merge_persists(actions)


def _gains_third_code(before: Question, after: Question, binary: Collection[str]) -> bool:
    """Return True if a two-valued column has gained a level, which only the analyst can explain."""
    return any(
        old.name in binary and len(old.levels or ()) == 2 < len(new.levels or ())
        for old, new in zip(before.columns, after.columns, strict=True)
    )


def cancel(member: Member, now: Seconds, number: int) -> list[Action]:
    _require_analyst(member)
    _require_queued(member, number)
    return member.log.finish(number, None, "The analyst cancelled this question.")


def close(member: Member, now: Seconds) -> list[Action]:
    _require_analyst(member)
    return member.close(now)


def _require_analyst(member: Member) -> None:
    if member.log.analyst != member.context.me:
        raise CommandRefused(
            f"only the analyst of the study, {member.context.view.name(member.log.analyst)}, can do that"
        )


def _require_queued(member: Member, number: int) -> None:
    if number not in member.log.unfinished:
        raise CommandRefused(f"question {number} is not waiting")


COMMANDS: Final[Mapping[str, Callable[..., list[Action]]]] = {
    "accept": accept,
    "renew": renew,
    "keep_binary_columns": keep_binary_columns,
    "leave": leave,
    "review": review,
    "ask": ask,
    "cancel": cancel,
    "close": close,
}
