"""The owner's own column names in a consent form, whose card uses the author's names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...text.errors import ControlError

if TYPE_CHECKING:
    from ...consent.short_forms import ShortForm
    from ...web.routes.datasets import ColumnMapping


ABSENT: Final = "NA"
"""The mapping of a column that this device does not have."""


def label_columns(names: Sequence[str], mapping: Mapping[str, str]) -> list[str]:
    """Label each of a card's columns with the local column that is read for it, as in "Alter (as
    age)". Absent columns are left out.
    """
    labels = []
    for name in names:
        local_name = mapping.get(name) or name
        if local_name == name:
            labels.append(name)
        elif local_name != ABSENT:
            labels.append(f"{local_name} (as {name})")
    return labels


def name_own_columns(form: ShortForm, mapping: Mapping[str, str]) -> ShortForm:
    """Return a copy of a request's short form that names the local columns."""
    fields = unwrap_response(form)
    fields["columns"] = label_columns(form.columns, mapping)
    fields["targets"] = label_columns(form.targets, mapping)
    renamed: ShortForm = view_response(fields)
    return renamed


def fetch_task_plan(
    control: Control, task_id: str, fields: Mapping[str, Any], given: Mapping[str, str]
) -> ColumnMapping:
    """Return the file and the column mapping with which a task would be accepted, and notes on what
    is carried over. `fields` and the entries `given` belong to the request.
    """
    body = {"source": fields.get("source"), "map": dict(given)}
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
