"""The column mappings that a command asks the daemon about before it shows a consent form."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ...client import routes
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...tabular.mapping.column_names import ABSENT
from ...text.errors import ControlError

if TYPE_CHECKING:
    from ...web.routes.datasets import ColumnMapping


def list_named_columns(typed: Mapping[str, str]) -> tuple[str, ...]:
    """Return the columns that the owner has mapped with --map, which shares them even if they are
    withheld. An answer to a prompt about a guessed name does not.
    """
    return tuple(name for name, local in typed.items() if local not in ("", ABSENT))


def fetch_task_plan(
    control: Control,
    task_id: str,
    fields: Mapping[str, Any],
    given: Mapping[str, str],
    share: Sequence[str] = (),
) -> ColumnMapping:
    """Return the file and the column mapping with which a task would be accepted, and notes on what
    is carried over. `fields`, the entries `given` and `share` belong to the request.
    """
    body = {"source": fields.get("source"), "map": dict(given), "share": share}
    return routes.TASK_MAPPING.call(control, task_id, body=body, timeout_s=READ_TIMEOUT_S)


def fetch_mappings(control: Control) -> dict[str, dict[str, str]]:
    """Return the column mapping of each accepted task and study, by its id."""
    try:
        datasets = routes.DATASETS.call(control).datasets
    except ControlError:
        return {}  # The daemon is older than this command.
    mappings = {}
    for dataset in datasets:
        for use in dataset.used_by:
            mappings[use.id] = use.map or {}
    return mappings
