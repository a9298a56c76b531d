"""A check of all questions of a plan against a study, which reads no rows and spends nothing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from protocol.studies.queries import Query, StudyColumn
from protocol.studies.study_definition import Question, Site, StudyCard

from ...expressions.errors import StudyError
from ...text.user_messages import get_error_message
from ..queries.query_builder import Asked, build_question
from ..queries.request_schemas import QuestionRequest


class Allowance(NamedTuple):
    """The remaining number of questions and fraction of the privacy budget of a study. A repeated
    question costs neither.
    """

    questions: int
    share: float
    is_repeat: Callable[[Question], bool]


def check_requests(
    study: bytes,
    card: StudyCard,
    schema: Sequence[StudyColumn],
    requests: Sequence[QuestionRequest],
    asked: Sequence[Asked],
    sites: Sequence[Site],
    allowance: Allowance,
    binary: Collection[str] = (),
) -> list[str | None]:
    """Return the reason why each request would be refused if all were asked in order, or None for
    one that is valid.
    """
    # Only the definitions matter here. The comparison with earlier answers depends on the rows.
    named = [earlier for earlier in asked if earlier.query.name is not None]
    new: dict[tuple[Query, float | None], float] = {}
    errors: list[str | None] = []
    for request in requests:
        try:
            question = build_question(study, card, schema, request, named, sites, binary)
        except StudyError as error:
            errors.append(get_error_message(error))
            continue
        if question.query.name is not None:
            named.append(Asked(0, question.query, lambda: None))
        if allowance.is_repeat(question):
            errors.append(None)
            continue
        new[question.query, question.share] = question.share or 0.0
        errors.append(_find_shortage(len(new), sum(new.values()), allowance))
    return errors


def _find_shortage(n_questions: int, share: float, allowance: Allowance) -> str | None:
    if n_questions > allowance.questions:
        return f"This is new question {n_questions} of the plan, but the study allows only {allowance.questions} more."
    if share > allowance.share + 1e-9:
        return f"Up to here, the plan needs {share:.1%} of the privacy budget, but only {allowance.share:.1%} is left. Lower spend."
    return None
