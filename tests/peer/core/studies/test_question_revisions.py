"""Questions of an earlier revision, whose disclosure rules were weaker."""

from dataclasses import replace

import pytest

from peer.analytics.queries.query_builder import build_question
from peer.analytics.queries.request_schemas import QuestionRequest
from peer.core.studies.commands import find_repeat
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.studies import SimulatedStudy

pytestmark = pytest.mark.slow_file


def start_study():
    world = Consortium(3)
    study = SimulatedStudy(world)
    study.accept(world.devices)
    study.wait(study.start())
    return study


def build(study, **fields):
    return build_question(study.id, study.card, study.card.columns, QuestionRequest(**fields), ())


@pytest.mark.parametrize("revision", [None, 2, 3])
def test_question_of_an_earlier_revision_is_refused_and_can_be_asked_again(revision):
    study = start_study()
    question = build(study, kind="mean", columns=["u"])
    study.command(study.analyst, "ask", question=replace(question, revision=revision))
    assert "earlier disclosure rules" in study.wait(2)
    study.command(study.analyst, "ask", question=question)
    assert study.wait(3).devices == 3


@pytest.mark.parametrize(
    ("fields", "is_repeat"),
    [
        ({"kind": "mean", "columns": ["u"]}, True),
        ({"kind": "km", "columns": ["abs(u)", "v > 0.5"]}, False),
    ],
)
def test_stored_answer_of_an_earlier_revision_is_kept_unless_it_may_be_wrong(fields, is_repeat):
    study = start_study()
    question = build(study, **fields)
    study.command(study.analyst, "ask", question=question)
    assert study.wait(2).devices == 3
    member = study.get_member(study.analyst)
    member.log.questions[2] = replace(member.log.questions[2], revision=2)
    assert (find_repeat(member, question) == 2) == is_repeat
