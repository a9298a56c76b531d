"""The owner's own column names in a consent form, whose card uses the author's names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from ..tabular.mapping.column_names import ABSENT
from .responses import unwrap_response, view_response

if TYPE_CHECKING:
    from ..consent.short_forms import ShortForm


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
