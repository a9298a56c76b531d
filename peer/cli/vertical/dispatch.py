"""Decorators that let the general task commands also handle vertical tasks."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterable
from typing import Any

import click
from click.core import ParameterSource

from ..output import CommandOutput, get_output

Callback = Callable[..., None]
Decorator = Callable[[Callback], Callback]


def add_variant(variant: Callback, select: Callable[[dict[str, Any]], tuple[Any, ...] | None], *options: Decorator) -> Decorator:
    """Return a decorator that makes a click command call the handler `variant` when its task uses vertical federated learning.

    `select` maps the command's parameters to the handler's positional arguments, or to None for a horizontal task. `options` are extra
    click options for vertical tasks. An inapplicable option is an error, so that no privacy setting is silently ignored.
    """

    def decorate(command: Callback) -> Callback:
        @functools.wraps(command)
        def dispatch(**given: Any) -> None:
            if (arguments := select(given)) is None:
                _reject_options(added, "applies only to vertical tasks (see --join-on of chinwag task new)")
                return command(**{name: value for name, value in given.items() if name not in added})
            accepted = {p.name for p in inspect.signature(variant).parameters.values() if p.kind is p.KEYWORD_ONLY}
            _reject_options(given.keys() - accepted - added - {"name", "task"}, "does not apply to vertical tasks")
            return variant(*arguments, **{name: given[name] for name in accepted | added})

        for option in reversed(options):
            option(dispatch)
        added = {parameter.name for parameter in vars(dispatch).get("__click_params__", [])[::-1][: len(options)]}
        return dispatch

    return decorate


def _reject_options(names: Iterable[str], reason: str) -> None:
    context = click.get_current_context()
    for parameter in context.command.params:
        if parameter.name and parameter.name in names and context.get_parameter_source(parameter.name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{max(parameter.opts, key=len)} {reason}.")


def select_named_task(given: dict[str, Any]) -> tuple[dict[str, Any]] | None:
    """Return the vertical federated learning task named in a command's parameters as a one-element tuple, or None if there is none."""
    name = given.get("name") or given.get("task")
    task = find_vertical_task(get_output(), name) if name else None
    return None if task is None else (task,)


def list_accepted_vertical_tasks(out: CommandOutput) -> list[dict[str, Any]]:
    """Return the vertical tasks in which this device takes part."""
    from ...api_client import Control

    status = Control.of(out.home).get("/status") if _is_feature_used(out) else {}
    return [task for task in status.get("vertical", {}).get("tasks", ()) if task["state"] not in ("offered", "left")]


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
