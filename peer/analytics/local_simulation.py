"""An in-process simulation of federated analytics for rehearsal and tests.

It suppresses small counts and adds noise, but sums in the clear.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from protocol.studies.queries import Query
from protocol.studies.study_definition import Question, Site, StudyCard

from ..expressions.errors import StudyError
from ..expressions.local_table import OTHER, Frame
from ..expressions.query_text import format_query
from ..learning.secagg.multi_step_algorithm import Algorithm, run_locally
from ..privacy.mechanism import GaussianMechanism
from .disclosure.local_suppression import create_suppressor, explain_local_rule
from .display import format_display
from .queries.category_discovery import read_schema
from .queries.query_builder import Asked, build_discovery, build_question
from .queries.query_execution import answer_question
from .queries.query_results import Answer
from .queries.request_schemas import QuestionRequest
from .queries.unit_check import UnitReview
from .site_mappings import require_site_answers
from .spellings import list_binary_columns
from .titles import format_title


class LocalStudy:
    """An in-process simulation of federated analytics, with one table per device. `spent` is the
    used fraction of the privacy budget, and `mappings` holds each site's answers about its file.
    """

    def __init__(
        self,
        card: StudyCard,
        frames: Sequence[Frame],
        random_bytes: Callable[[int], bytes] = os.urandom,
        mappings: Sequence[Mapping[str, str]] = (),
    ) -> None:
        if (
            len(frames) == 2
            and card.colluders == 1
            and card.update_policy == "batched"
            and card.epsilon is None
        ):
            raise StudyError(
                'A study needs at least 3 devices, not 2. Two sites can work together with updates="per-site".'
            )
        if not card.quorum <= len(frames) <= card.site_limit:
            raise StudyError(
                f"This study needs {card.quorum} to {card.site_limit} devices, not {len(frames)}."
            )
        self.card, self.frames, self.spent = card, frames, 0.0
        self.sites = [Site(bytes([role]) * 32, f"site {role + 1}") for role in range(len(frames))]
        self._random_bytes = random_bytes
        self._mappings = mappings or [{}] * len(frames)
        # The first site stands for the analyst.
        self.binary_columns = [] if card.epsilon else list_binary_columns(frames[0])
        self._answers: dict[tuple[Query, float | None], Answer] = {}
        self.schema = read_schema(
            card.columns, self.answer(build_discovery(bytes(32), card, card.columns))
        )

    def plan(self, request: QuestionRequest) -> Question:
        """Parse and validate a user's query, and return it in the form that `answer` takes."""
        return build_question(
            bytes(32),
            self.card,
            self.schema,
            request,
            self.list_asked(),
            self.sites,
            binary=self.binary_columns,
        )

    def list_asked(self) -> list[Asked]:
        return [
            Asked(number, key[0], partial(self._answers.get, key))
            for number, key in enumerate(self._answers, 1)
        ]

    def has_answer(self, question: Question) -> bool:
        return (question.query, question.share) in self._answers

    def describe(self) -> dict[str, Any]:
        """Return the parts of the REST API's description of a study that a report needs."""
        card = self.card
        remark = "This is a rehearsal, in which one computer simulated all sites."
        about = " ".join(filter(None, [card.about, remark]))
        columns = [
            {
                "name": column.name,
                "unit": column.unit,
                "levels": [
                    *(column.levels or ()),
                    *[OTHER] * bool(column.levels and column.has_other),
                ],
            }
            for column in self.schema
        ]
        return {
            "name": card.name,
            "about": about,
            "epsilon": card.epsilon,
            "min_cell": card.min_cell,
            "exact_times": card.has_exact_times,
            "columns": columns,
        }

    def describe_answer(self, query: Query, share: float | None) -> dict[str, Any]:
        """Return the entry of an answered query as the REST API describes it."""
        answer = self._answers[query, share]
        return {
            "number": list(self._answers).index((query, share)) + 1,
            "title": format_title(query, answer.event),
            "text": format_query(query),
            "at": None,
            "share": share,
            "devices": [site.name for site in self.sites],
            "snapshot": {"number": 1},
            "answer": msgspec.to_builtins(answer),
            "display": format_display(answer, share),
        }

    def list_answers(self) -> list[tuple[Query, float | None, Answer]]:
        """Return each query that has been answered, with its share of the privacy budget and its
        answer.
        """
        return [(query, share, answer) for (query, share), answer in self._answers.items()]

    def answer(self, question: Question) -> Answer:
        """Run a statistical query over the simulated devices and return its result. A repeated
        query is served from a cache for free.

        Raises StudyError if the query is invalid or exceeds the query limit or the privacy budget.
        """
        if (key := (question.query, question.share)) not in self._answers:
            if len(self._answers) > self.card.questions:
                raise StudyError(f"The study has used all of its {self.card.questions} questions.")
            if self.spent + (share := question.share or 0.0) > 1 + 1e-9:
                raise StudyError(
                    f"The question needs {share:.1%} of the privacy budget, but only {abs(1 - self.spent):.1%} is left."
                )
            self.spent += share
            secret = self._random_bytes(32)
            reviews = list(map(UnitReview.from_mapping, self._mappings))
            members = [
                self._run_member(question, role, secret, each) for role, each in enumerate(reviews)
            ]
            try:
                self._answers[key] = run_locally(members)[0]
            except StudyError:
                # One person holds all files of a rehearsal, so the site can be named.
                for number, review in enumerate(reviews, 1):
                    require_site_answers(number, review.doubts)
                raise
        return self._answers[key]

    def _run_member(
        self, question: Question, role: int, secret: bytes, review: UnitReview
    ) -> Algorithm[Answer]:
        devices = len(self.frames)
        suppressor = create_suppressor(
            devices, self.card.min_cell, role, secret, self._random_bytes
        )
        answering = answer_question(
            self.card,
            question,
            self.frames[role],
            devices,
            suppressor,
            self.sites[role].peer,
            review,
        )
        algorithm = explain_local_rule(answering, suppressor)
        try:
            step = next(algorithm)
            while True:
                if step.rho is not None:
                    mechanism = GaussianMechanism(step.rho, devices, self.card.colluders)
                    step = replace(
                        step, values=mechanism.add_noise(step.values, self._random_bytes)
                    )
                step = algorithm.send((yield step))
        except StopIteration as stop:
            answer: Answer = stop.value
            return answer
