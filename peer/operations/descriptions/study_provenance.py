"""The sites and the snapshot of their rows that the answer to a study's question rests on."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from ...core.studies.stored_state import StudyLog
from ...schemas.study_schemas import StudyQuestion, StudySnapshot
from ...text.formatting import format_list


def add_provenance(
    question: StudyQuestion,
    log: StudyLog,
    number: int,
    list_names: Callable[[Iterable[bytes]], list[str]],
) -> StudyQuestion:
    """Return the description of a question with its absent sites and its snapshot, and with a
    footnote that states them.
    """
    entry = log.entries[number]
    offline = list_names(entry.absent)
    unapproved: list[str] = []
    outdated: list[str] = []
    snapshot = None
    if entry.answer is not None and entry.snapshot is not None:
        discovery = log.entries[entry.snapshot]
        snapshot = StudySnapshot(number=entry.snapshot, at=discovery.at)
        unapproved = list_names(
            peer for peer in discovery.held_back if peer not in discovery.members
        )
        outdated = list_names(peer for peer in discovery.held_back if peer in entry.members)
    described = replace(
        question, absent=sorted(offline + unapproved), outdated=outdated, snapshot=snapshot
    )
    if question.display is None or not question.devices:
        return described

    sentences = [f"Sites: {format_list(question.devices)}."]
    if offline:
        sentences.append(f"Not included: {format_list(offline)}.")
    if unapproved:
        sentences.append(
            f"Not included: {format_list(unapproved)}, where a few new or changed rows were waiting for the owner's approval."
        )
    if entry.snapshot is not None:
        day = time.strftime("%Y-%m-%d %H:%M %Z", time.localtime(log.entries[entry.snapshot].at))
        sentences.append(
            f"The rows are those of the {'start' if entry.snapshot == 1 else 'refresh'} of {day} (log entry {entry.snapshot})."
        )
    if outdated:
        sentences.append(
            f"Earlier rows were used for {format_list(outdated)}, where a small change was waiting for approval or for more rows."
        )
    footnotes = [*question.display.footnotes, " ".join(sentences)]
    return replace(described, display=replace(question.display, footnotes=footnotes))
