"""REST endpoints that read and set the default update policy, which the page asks for at its first
run.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from starlette.requests import Request

from ...home.config import ConfigError, UpdatePolicy, load_config
from ...home.config_changes import save_changes
from ...home.default_updates import (
    CHOICES,
    ENVIRONMENT_VARIABLE,
    QUESTION,
    load_default_updates,
    with_default_updates,
)
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit
from ..routing import ApiRoute, json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class DefaultUpdatesChange(RequestModel, frozen=True):
    """A request to set the update policy of new tasks and studies."""

    updates: UpdatePolicy


class UpdatesChoice(ResponseModel, frozen=True):
    """One answer to the question about whose data the device holds."""

    updates: str
    label: str
    consequence: str
    sentence: str


class DefaultUpdates(ResponseModel, frozen=True):
    """The update policy of new tasks and studies. `updates` is null until the owner has answered
    `question` with one of `choices`.
    """

    updates: str | None
    question: str
    choices: list[UpdatesChoice]


def read_default_updates(daemon: Daemon) -> str | None:
    """Return the default update policy, or None if there is none. Raises ControlError if the
    setting is invalid.
    """
    try:
        return load_default_updates(daemon.home)
    except ConfigError as error:
        raise ControlError(error.sentence, error.next, Exit.USAGE) from None


def save_default_updates(daemon: Daemon, policy: str) -> None:
    """Save the default update policy. Raises ControlError if the environment sets another."""
    current = read_default_updates(daemon)
    if os.environ.get(ENVIRONMENT_VARIABLE) and current != policy:
        raise ControlError(
            f"{ENVIRONMENT_VARIABLE} sets the policy to {current}.",
            "unset it, then restart Chinwag",
            Exit.REFUSED,
        )
    config = load_config(daemon.home)
    save_changes(daemon.home, config, with_default_updates(config, policy))


def routes(daemon: Daemon) -> list[ApiRoute]:
    async def get_default(request: Request) -> DefaultUpdates:
        """Return the update policy of new tasks and studies, with the question that chooses it."""
        choices = [
            UpdatesChoice(each.updates, each.label, each.consequence, each.sentence)
            for each in CHOICES
        ]
        return DefaultUpdates(read_default_updates(daemon), QUESTION, choices)

    async def set_default(request: Request, params: DefaultUpdatesChange) -> DefaultUpdates:
        """Set the update policy of new tasks and studies."""
        save_default_updates(daemon, params.updates)
        return await get_default(request)

    command = "chinwag init --updates"
    return [
        json_route("GET", "/default-updates", get_default, command=command),
        json_route("POST", "/default-updates", set_default, command=command),
    ]
