"""Studies with members of earlier releases, which cannot decode questions of a later revision
(SPEC 13.6, 13.10 and 13.11).
"""

from __future__ import annotations

from dataclasses import replace

from protocol.signed_envelopes import sign_card
from protocol.studies.messages import (
    CIRCUIT_ID_PREFIX,
    STUDIES_2,
    STUDIES_3,
    STUDIES_4,
    StudyReport,
)
from protocol.studies.queries import Query
from protocol.studies.study_definition import LATEST_REVISION, QUESTION, Question

from ..events import Action
from .circuit_router import Channel, Circuit
from .member import Member
from .stored_state import StudyLog


def announce_revision(report: StudyReport, link: Channel) -> StudyReport:
    """Add this device's revision to a report that travels on a circuit, if the analyst can decode
    that field.
    """
    if isinstance(link, Circuit) and link.id.startswith(CIRCUIT_ID_PREFIX):
        return replace(report, revision=LATEST_REVISION)
    return report


def find_revision(link: Channel, report: StudyReport) -> int:
    """Return the newest revision of questions that the sender of a report answers."""
    if isinstance(link, Circuit):
        return report.revision or 2
    if not link.supports(STUDIES_2):
        return 1
    if not link.supports(STUDIES_3):
        return 2
    if not link.supports(STUDIES_4):
        return 3
    return 4


def get_revision(log: StudyLog, peer: bytes) -> int:
    """Return the newest revision that a device answered when it last reported."""
    if peer not in log.record.upgraded:
        return 1
    if peer not in log.record.upgraded_to_3:
        return 2
    if peer not in log.record.upgraded_to_4:
        return 3
    return 4


def note_capability(log: StudyLog, link: Channel, report: StudyReport) -> list[Action]:
    """Remember which revision a device answers, so that questions suit it even while it is
    offline.
    """
    assert link.peer is not None
    revision = min(find_revision(link, report), LATEST_REVISION)
    if revision == get_revision(log, link.peer):
        return []
    record = log.record
    for needed, devices in (
        (2, record.upgraded),
        (3, record.upgraded_to_3),
        (4, record.upgraded_to_4),
    ):
        if revision >= needed:
            devices.add(link.peer)
        else:
            devices.discard(link.peer)
    return log.persist()


def get_readable_question(member: Member, number: int, link: Channel) -> bytes:
    """Return the signed question to send to a device.

    A device needs every question in order. If it accepts late and cannot decode one, it gets a
    plain count in its place. It was not in the cohort of that question, so it gets no answer to it.
    """
    assert link.peer is not None
    question = member.log.questions[number]
    if (question.revision or 1) <= get_revision(member.log, link.peer):
        return member.log.entries[number].signed
    substitute = Question(
        question.study,
        number,
        Query("count", (), (), (), ()),
        (),
        (),
        question.is_partial,
        question.share,
    )
    return sign_card(QUESTION, substitute.encode(), member.context.membership.identity.key)
