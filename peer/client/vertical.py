"""Requests about vertical tasks, and the checks of their arguments."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

import click

from ..text.durations import parse_whole_seconds
from ..text.formatting import plural

if TYPE_CHECKING:
    from ..local_api.api_client import Control
    from ..schemas.responses import Status, TaskStatus, VerticalTaskStatus
    from ..schemas.responses.vertical import JointPredictions


def post_vertical(control: Control, path: str, /, **body: Any) -> dict[str, Any]:
    """Send the fields that are not None to a REST route under /vertical. Raises ControlError."""
    from ..local_api.api_client import READ_TIMEOUT_S

    return control.post(
        f"/vertical{path}",
        {name: value for name, value in body.items() if value is not None},
        READ_TIMEOUT_S,
    )


def read_predictions(response: object, *, require_all: bool) -> JointPredictions:
    """Decode the predictions of a vertical task. With `require_all`, raise ControlError if the
    local model predicted any row.
    """
    from ..schemas.responses.vertical import JointPredictions
    from ..text.errors import ControlError, Exit
    from .responses import decode_response

    result = decode_response(response, JointPredictions)
    n_local = len(result.rows) - result.joint_rows - result.refused
    if require_all and n_local:
        message = " ".join(
            [f"{plural(n_local, 'row')} cannot be predicted jointly.", *result.notes]
        )
        raise ControlError(
            message,
            result.next or "omit --require-all to use the local model for them",
            Exit.UNREACHABLE,
        )
    return result


def check_policy(text: str) -> str:
    """Return `text` if it is a valid prediction grant. Raises BadParameter."""
    if not re.fullmatch(r"never|ask|[1-9][0-9]{0,8}/day", text):
        raise click.BadParameter(
            f"{text!r} is not a prediction grant; write never, ask or a quota such as 1000/day"
        )
    return text


def parse_bucket(text: str | None) -> int | None:
    """Convert a duration such as "15m" to seconds. Raises BadParameter."""
    if text is None:
        return None
    if seconds := parse_whole_seconds(text):
        return seconds
    raise click.BadParameter(f"{text!r} is not a duration; write 30s, 15m, 1h or 1d")


def select_vertical_task(
    status: Status, name: str | None, *, must_be_unique: bool = False
) -> VerticalTaskStatus | None:
    """Return the vertical learning task in the daemon's `status` whose name or id prefix is `name`,
    or None.

    `find_vertical_task` describes how several matches are resolved.
    """
    from ..text.errors import ControlError, Exit

    matches = status.vertical.tasks if status.vertical else []
    if name is not None:
        matches = [
            task
            for task in matches
            if task.name == name or (len(name) >= 6 and task.id.startswith(name.lower()))
        ]
    current = [task for task in matches if task.state != "left"]
    own = [task for task in current if task.is_lead]
    horizontal = [
        task for task in status.tasks if (task.name == name if name else task.state != "offered")
    ]
    if own or (name and current):
        horizontal = [task for task in horizontal if task.state != "left"]
    if horizontal and not (must_be_unique and own):
        return None
    matches = current or matches[-1:]
    if own and name is None:
        matches = own
    candidates: list[TaskStatus | VerticalTaskStatus] = [*horizontal, *matches]
    if len(candidates) > 1:
        listed = ", ".join(f"{task.name} ({task.id[:8]})" for task in candidates)
        if name:
            remedy = "give the id of one"
        elif must_be_unique:
            remedy = "name one with --task"
        else:
            remedy = "chinwag status"
        raise ControlError(f"More than one task matches: {listed}.", remedy, Exit.USAGE)
    return matches[0] if matches else None
