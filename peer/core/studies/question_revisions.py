"""Studies with members of release 0.3.0, which cannot decode questions of revision 2 (SPEC 13.6)."""

from __future__ import annotations

from protocol.signed_envelopes import sign_card
from protocol.studies.messages import STUDIES_2
from protocol.studies.queries import Query
from protocol.studies.study_definition import QUESTION, Question

from ..events import Action
from .circuit_router import Channel, Circuit
from .member import Member
from .stored_state import StudyLog


def is_upgraded(link: Channel) -> bool:
    if isinstance(link, Circuit):
        return True
    return link.hello is not None and STUDIES_2 in link.hello.capabilities


def note_capability(log: StudyLog, link: Channel) -> list[Action]:
    """Remember whether a device answers revision 2, so that questions suit it even while it is offline."""
    assert link.peer is not None
    if is_upgraded(link) == (link.peer in log.record.upgraded):
        return []
    log.record.upgraded ^= {link.peer}
    return log.persist()


def get_readable_question(member: Member, number: int, link: Channel) -> bytes:
    """Return the signed question to send to a device.

    A device needs every question in order. If it accepts late and cannot decode one, it gets a plain count in its place. It was not in
    the cohort of that question, so it gets no answer to it.
    """
    question = member.log.questions[number]
    if question.revision is None or is_upgraded(link):
        return member.log.entries[number].signed
    substitute = Question(question.study, number, Query("count", (), (), (), ()), (), (), question.is_partial, question.share)
    return sign_card(QUESTION, substitute.encode(), member.context.membership.identity.key)
