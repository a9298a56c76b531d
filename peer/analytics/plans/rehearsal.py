"""The rehearsal of a plan on local files."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from ...expressions.errors import StudyError
from ...text.reading_doubt import list_doubts
from ...text.user_messages import get_plain_text
from ..dataset_snapshots import clean_label, infer_columns, read_frame
from ..local_simulation import LocalStudy
from ..queries.query_builder import build_card
from ..queries.request_schemas import QuestionRequest, StudyOptions
from ..site_mappings import order_mappings, require_site_answers
from .plan_check import Allowance, check_requests
from .plan_file import Plan
from .plan_run import Entry


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """A simulated study as the target of a plan."""

    study: LocalStudy

    def describe(self) -> Mapping[str, Any]:
        return self.study.describe()

    def check(self, requests: Sequence[QuestionRequest]) -> Sequence[str | None]:
        study = self.study
        asked = study.list_asked()
        allowance = Allowance(
            study.card.questions + 1 - len(asked), 1 - study.spent, study.has_answer
        )
        return check_requests(
            bytes(32),
            study.card,
            study.schema,
            requests,
            asked,
            study.sites,
            allowance,
            study.binary_columns,
        )

    def ask(self, request: QuestionRequest) -> Entry:
        question = self.study.plan(request)
        self.study.answer(question)
        return self.study.describe_answer(question.query, question.share)

    def find_task(self, name: str) -> str | None:
        return None

    def fetch_validation(self, task: str | None) -> Entry:
        return {"result": None}


def start_rehearsal(
    plan: Plan,
    sources: Sequence[str],
    on_note: Callable[[str], None],
    mappings: Mapping[int | str, Mapping[str, str]] | None = None,
) -> Rehearsal:
    """Simulate the study of a plan with one site per file. A single file is dealt out to several.
    Raises DataError or StudyError.
    """
    options = msgspec.convert({"name": "rehearsal", **plan.terms}, StudyOptions)
    card = build_card(
        options,
        infer_columns(sources[0], options.columns, options.unit),
        bytes(32),
        bytes(32),
        bytes(16),
    )
    site_mappings = order_mappings(mappings or {}, len(sources), ())
    frames = []
    for number, source in enumerate(sources, 1):
        frame, notes = read_frame(card, source, site_mappings[number - 1])
        require_site_answers(number, list_doubts(notes))
        frames.append(frame)
        for note in notes:
            # The commands that the notes suggest apply only to real devices.
            on_note(f"{source}: {get_plain_text(note)}")
    names = [clean_label(Path(source).stem) for source in sources]
    if len(frames) == 1:
        n_sites = max(card.quorum, 3)
        site_mappings *= n_sites
        on_note(f"The rows of {sources[0]} are dealt out to {n_sites} simulated sites.")
        frames = [
            frames[0].select(np.arange(len(frames[0])) % n_sites == index)
            for index in range(n_sites)
        ]
    elif len(frames) < card.quorum:
        raise StudyError(
            f"This study needs {card.quorum} sites. Give that many files, or one file to deal out."
        )
    study = LocalStudy(card, frames, mappings=site_mappings)
    if len({name.casefold() for name in names if name}) == len(frames):
        study.sites = [
            replace(site, name=name) for site, name in zip(study.sites, names, strict=True)
        ]
    return Rehearsal(study)
