"""The REST client for one study, shared by the commands and the Python API."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from ..local_api.api_client import READ_TIMEOUT_S, Control, quote_segment
from ..text.errors import ControlError, Exit
from .queries.request_schemas import QuestionRequest

POLL_S: Final = 1.0
"""Seconds for which the daemon holds a request for an answer, after which the reason for the wait
is refreshed.
"""

SUCCESSOR_ADVICE: Final = "chinwag study plan {study} --from-log -o plan.toml; rename the study in that file; chinwag study new --plan plan.toml"
"""The commands with which a member repeats the questions of a lost analyst. The owners are asked
again.
"""


@dataclass(frozen=True, slots=True)
class StudyClient:
    """A client for the daemon's REST API for one federated analytics study, given by name or id.
    Every method may raise ControlError.
    """

    control: Control
    reference: str

    @classmethod
    def find(cls, control: Control, reference: str | None) -> StudyClient:
        """Return a client for the analytics study whose name or id is `reference`.

        If that is None, choose among the open studies, preferring those that this device may query.
        Raises ControlError unless there is exactly one candidate.
        """
        if reference is not None:
            return cls(control, reference)
        studies = [
            study for study in control.get("/studies")["studies"] if study["state"] != "closed"
        ]
        studies = [study for study in studies if study["is_analyst"]] or studies
        if not studies:
            raise ControlError(
                "There is no open study.", "chinwag study new NAME --data FILE", Exit.USAGE
            )
        if len(studies) > 1:
            names = ", ".join(study["name"] for study in studies)
            raise ControlError(
                f"There are several studies: {names}.",
                "name one; for questions, add --study NAME",
                Exit.USAGE,
            )
        return cls(control, studies[0]["id"])

    def get(self, path: str = "") -> dict[str, Any]:
        return self.control.get(f"/studies/{quote_segment(self.reference)}{path}")

    def post(self, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        return self.control.post(
            f"/studies/{quote_segment(self.reference)}{path}", body, READ_TIMEOUT_S
        )

    def fetch_answers(self) -> list[dict[str, Any]]:
        """Return the record of every question in the log, with its answer."""
        return [
            self.get(f"/questions/{entry['number']}")
            for entry in self.get("/questions")["questions"]
        ]

    def submit(self, request: QuestionRequest, *, dry_run: bool = False) -> dict[str, Any]:
        """Submit a statistical query to the daemon and return its status record.

        For a repeated query or a dry run, the record already contains the result.
        """
        return self.post(
            "/questions", {"question": msgspec.to_builtins(request), "dry_run": dry_run}
        )

    def wait(
        self,
        entry: dict[str, Any],
        timeout_s: float = math.inf,
        on_wait: Callable[[str], None] | None = None,
    ) -> dict[str, Any]:
        """Poll the daemon until the query with status record `entry` has a result, and return the
        final record.

        `on_wait` is called with a message whenever the reason for waiting changes. Raises
        ControlError on failure or timeout.
        """
        deadline, reported = time.monotonic() + timeout_s, None
        while entry["state"] in ("waiting", "running"):
            if time.monotonic() >= deadline:
                message = f"Question {entry['number']} has no answer yet and stays in the queue. {entry['why'] or ''}".strip()
                raise ControlError(
                    message, entry["next"] or "repeat the question later", Exit.TIMEOUT
                )
            entry = self.get(f"/questions/{entry['number']}?wait_s={POLL_S}")
            if on_wait is not None and entry["why"] not in (None, reported):
                reported = entry["why"]
                on_wait(reported + (f"\nnext: {entry['next']}" if entry["next"] else ""))
        if entry["error"] is not None:
            raise ControlError(entry["error"], None, Exit.REFUSED)
        return entry
