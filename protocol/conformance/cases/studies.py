"""Cases for a device that is offered a study which its owner has not accepted (SPEC 13)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from protocol.cards.task_record import PER_SITE
from protocol.membership.identity import Identity
from protocol.secagg.fixed_cohort_sessions import STEPS, SumKey
from protocol.signed_envelopes import card_id, open_card, sign_card
from protocol.studies.messages import (
    STUDIES,
    STUDIES_2,
    STUDIES_3,
    STUDIES_4,
    STUDY_UNITS,
    Attempt,
    ColumnSpellings,
    StudyAnswer,
    StudyAsk,
    StudyOffer,
    StudyReport,
    StudySpellings,
    StudyState,
)
from protocol.studies.queries import Comparison, Definition, Node, Query, StudyColumn, Variable
from protocol.studies.study_definition import QUESTION, STUDY, Question, StudyCard

from ..case import case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .dissemination import RECORDS

SILENCE_S = 0.3


def make_offer(analyst: Identity, name: str, **changes: Any) -> StudyOffer:
    columns = (StudyColumn("age", True),)
    card = StudyCard(
        analyst.network, analyst.peer, bytes(16), name, "", columns, 5, 10, 1, False, 1.0
    )
    return StudyOffer(sign_card(STUDY, replace(card, **changes).encode(), analyst.key))


def offer_study(t: Trial, name: str, *needs: str) -> tuple[Identity, Wire, StudyOffer]:
    """Offer the tested peer a study, and return the analyst, its connection and the offer."""
    me = t.borrow_member()
    wire = t.handshake(me, needs=(STUDIES, *needs))
    offer = make_offer(me, name)
    wire.send_messages(offer)
    return me, wire, offer


def check_question_ignored(wire: Wire, analyst: Identity, question: Question) -> None:
    wire.send_messages(
        StudyAsk(sign_card(QUESTION, question.encode(), analyst.key)),
        StudyState(question.study, False, False, (1,)),
    )
    wire.expect_silence(SILENCE_S, [StudyReport])


def close_study(wire: Wire, offer: StudyOffer) -> None:
    wire.deliver(StudyState(card_id(offer.card), True, False, ()))


@case(
    "13.1.2", "a study card from another member or for another network is ignored", profile=RECORDS
)
def foreign_cards(t: Trial) -> None:
    wire = t.handshake(me := t.borrow_member(), needs=(STUDIES,))
    wire.send_messages(make_offer(me, "elsewhere", network=bytes(32)), StudyOffer(b"\xc1"))
    t.handshake(needs=(STUDIES,)).send_messages(make_offer(me, "forwarded"))
    wire.expect_silence(SILENCE_S, [StudyReport])


@case("13.3.2", "an offered study is reported to its analyst", profile=RECORDS)
def offer_is_reported(t: Trial) -> None:
    _, wire, offer = offer_study(t, "offered")
    wire.expect(StudyReport, study=card_id(offer.card), decision="offered", known=0)
    close_study(wire, offer)


@case("13.3.3", "questions, attempts and answers are ignored without consent", profile=RECORDS)
def question_without_consent(t: Trial) -> None:
    me, wire, offer = offer_study(t, "unaccepted", STEPS)
    study = wire.expect(StudyReport).study
    question = Question(study, 1, Query("count", (), (), (), ()), (), (), False, 0.5)
    attempt = Attempt(1, bytes(16), tuple(sorted((me.peer, t.kit.target.peer, bytes(32)))))
    wire.send_messages(
        StudyAsk(sign_card(QUESTION, question.encode(), me.key)),
        StudyState(study, False, False, (1,), None, attempt),
    )
    wire.send_messages(StudyAnswer(study, 1, (), bytes(16), 0, "There is no answer."))
    wire.expect_silence(SILENCE_S, [StudyReport, SumKey])
    close_study(wire, offer)


@case("13.6.2", "a question of revision 2 is ignored without consent", profile=RECORDS)
def revision_2_without_consent(t: Trial) -> None:
    me, wire, offer = offer_study(t, "derived", STUDIES_2)
    study = wire.expect(StudyReport).study
    definition = Definition("root", (Node("column", column="age"), Node("sqrt")))
    query = Query("mean", (Variable("root"),), (), (), (), definitions=(definition,))
    question = Question(study, 1, query, (), (), False, 0.5, revision=2)
    check_question_ignored(wire, me, question)
    close_study(wire, offer)


@case("13.10.2", "a question of revision 3 is ignored without consent", profile=RECORDS)
def revision_3_without_consent(t: Trial) -> None:
    me, wire, offer = offer_study(t, "rounded", STUDIES_2, STUDIES_3)
    report = wire.expect(StudyReport)
    if report.revision is not None:
        raise Failed("the target stated its revision on a connection")
    study = report.study
    definition = Definition("magnitude", (Node("column", column="age"), Node("log10")))
    query = Query("mean", (Variable("magnitude"),), (), (), (), definitions=(definition,))
    question = Question(study, 1, query, (), (), False, 0.5, revision=3)
    check_question_ignored(wire, me, question)
    close_study(wire, offer)


@case("13.3.4", "spellings are neither answered nor forwarded", profile=RECORDS)
def spellings_stay_local(t: Trial) -> None:
    _, wire, offer = offer_study(t, "spelt", PER_SITE)
    study = wire.expect(StudyReport).study
    other = t.handshake(needs=(STUDIES, PER_SITE))
    columns = (ColumnSpellings("sex", ("F", "M")),)
    wire.send_messages(StudySpellings(study, columns), StudySpellings(bytes(32), columns))
    wire.expect_silence(SILENCE_S, [StudyReport, StudySpellings])
    other.expect_silence(SILENCE_S, [StudySpellings])
    close_study(wire, offer)


@case("13.10.4", "the list of unreadable files is neither answered nor forwarded", profile=RECORDS)
def unreadable_files_stay_local(t: Trial) -> None:
    _, wire, offer = offer_study(t, "rotated", STUDIES_2, STUDIES_3)
    study = wire.expect(StudyReport).study
    other = t.handshake(needs=(STUDIES, STUDIES_2, STUDIES_3))
    other.expect_alive()
    wire.send_messages(StudyState(study, False, False, (1,), unreadable=(t.kit.target.peer,)))
    wire.expect_silence(SILENCE_S, [StudyReport, StudyState])
    other.expect_silence(SILENCE_S, [StudyState])
    close_study(wire, offer)


@case("13.11.1", "a question of revision 4 is ignored without consent", profile=RECORDS)
def revision_4_without_consent(t: Trial) -> None:
    me, wire, offer = offer_study(t, "competing", STUDIES_2, STUDIES_3, STUDIES_4)
    study = wire.expect(StudyReport).study
    event = Variable("age", "indicator", test=Comparison("age", "in", (1.0,), ()))
    query = Query(
        "km", (Variable("age"), event), (), (), (), competing=Comparison("age", "in", (2.0,), ())
    )
    question = Question(study, 1, query, (), (), False, 0.5, revision=4)
    check_question_ignored(wire, me, question)
    close_study(wire, offer)


@case("13.12.1", "only an exact study may compare units", profile=RECORDS)
def units_are_compared_only_without_noise(t: Trial) -> None:
    wire = t.handshake(me := t.borrow_member(), needs=(STUDIES, STUDY_UNITS))
    _, body = open_card(STUDY, make_offer(me, "noisy units").card)
    fields = msgspec.msgpack.decode(body)
    private = msgspec.msgpack.encode(fields | {"checks_units": True})
    wire.send_messages(StudyOffer(sign_card(STUDY, private, me.key)))
    wire.expect_silence(SILENCE_S, [StudyReport])
    offer = make_offer(me, "units", epsilon=None, checks_units=True)
    wire.send_messages(offer)
    wire.expect(StudyReport, study=card_id(offer.card), decision="offered")
    close_study(wire, offer)
