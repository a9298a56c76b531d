"""The choice between a horizontal and a vertical task in commands that handle both."""

from __future__ import annotations

from typing import Any

from ..output import CommandOutput


def _is_feature_used(out: CommandOutput) -> bool:
    return (out.home / "vertical").is_dir()  # The worker creates it when it first inspects a table.


def find_vertical_task(out: CommandOutput, name: str | None, *, must_be_unique: bool = False) -> dict[str, Any] | None:
    """Find a vertical federated learning task by name or id prefix. Without a name, prefer one that this device created.

    Return None if the name refers to a horizontal task. If it also refers to a vertical task created here, `must_be_unique` makes that
    ambiguity a ControlError.
    """
    if not _is_feature_used(out):
        return None
    from ...api_client import Control, ControlError
    from ..tasks.display import load_saved_task

    try:
        status = Control.of(out.home).get("/status")
    except ControlError as not_running:
        try:
            load_saved_task(out.home, name)
        except ControlError:
            raise not_running from None
        return None
    return select_vertical_task(status, name, must_be_unique=must_be_unique)


def select_vertical_task(status: dict[str, Any], name: str | None, *, must_be_unique: bool = False) -> dict[str, Any] | None:
    """Return the vertical learning task in the daemon's `status` whose name or id prefix is `name`, or None.

    `find_vertical_task` describes how several matches are resolved.
    """
    from ...api_client import ControlError, Exit

    matches: list[dict[str, Any]] = [
        task
        for task in status.get("vertical", {}).get("tasks", ())
        if name in (None, task["name"]) or (name is not None and len(name) >= 6 and task["id"].startswith(name.lower()))
    ]
    current = [task for task in matches if task["state"] != "left"]
    own = [task for task in current if task["is_lead"]]
    horizontal = [task for task in status["tasks"] if (task["name"] == name if name else task["state"] != "offered")]
    if own or (name and current):
        horizontal = [task for task in horizontal if task["state"] != "left"]
    if horizontal and not (must_be_unique and own):
        return None
    matches = horizontal + (own if own and name is None else current or matches[-1:])
    if len(matches) > 1:
        listed = ", ".join(f"{task['name']} ({task['id'][:8]})" for task in matches)
        remedy = "give the id of one" if name else "name one with --task" if must_be_unique else "chinwag status"
        raise ControlError(f"More than one task matches: {listed}.", remedy, Exit.USAGE)
    return matches[0] if matches else None
