"""The choice between a horizontal and a vertical task in commands that handle both."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ...client import routes
from ...client.vertical import select_vertical_task
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput
from ...text.errors import ControlError

if TYPE_CHECKING:
    from ...schemas.responses import VerticalTaskStatus


def find_vertical_task(
    out: CommandOutput, name: str | None, *, must_be_unique: bool = False
) -> VerticalTaskStatus | None:
    """Find a vertical federated learning task by name or id prefix. Without a name, prefer one that
    this device created.

    Return None if the name refers to a horizontal task. If it also refers to a vertical task
    created here, `must_be_unique` makes that ambiguity a ControlError.
    """
    # The worker creates this folder when it first inspects a table.
    if not (out.home / "vertical").is_dir():
        return None
    from ...client.task_lookup import load_saved_task

    try:
        status = routes.STATUS.call(Control.of(out.home))
    except ControlError as not_running:
        try:
            load_saved_task(out.home, name)
        except ControlError:
            raise not_running from None
        return None
    return select_vertical_task(status, name, must_be_unique=must_be_unique)
