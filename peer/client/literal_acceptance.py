"""The acceptance of a task with generated or bundled rows, whose values mean what they say."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ..text.errors import ControlError
from ..text.reading_doubt import list_doubts

PostFunction = Callable[[str, dict[str, Any], float], object]
"""The `post` method of a REST client, which takes a path, a body and a timeout."""


def accept_literally(
    post: PostFunction, task: str, body: Mapping[str, Any], timeout_s: float
) -> None:
    """Accept a task, and answer every doubt about the rows by keeping their present reading.

    The demo, scenarios and the conformance kit have no owner to ask, and compare the result with a
    model of the same rows. Raises ControlError.
    """
    answers: dict[str, str] = {}
    while True:
        try:
            post(f"/tasks/{task}/accept", {**body, "map": answers}, timeout_s)
        except ControlError as error:
            doubts = list_doubts([error.sentence])
            entries: dict[str, str] = {}
            for doubt in doubts:
                answer = doubt.if_yes if doubt.likely else doubt.if_no
                if doubt.source:
                    post("/datasets", {"source": doubt.format_source(answer)}, timeout_s)
                else:
                    entries |= answer
            if entries.items() <= answers.items() and not any(each.source for each in doubts):
                raise
            answers |= entries
        else:
            return
