"""The wording of the labels that a file has and a study lacks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .formatting import plural


def format_unmatched(unmatched: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return one line per column that compares this file's differing values with the study's."""
    lines = []
    for column in dict.fromkeys(entry["column"] for entry in unmatched):
        entries = [entry for entry in unmatched if entry["column"] == column]
        own = ", ".join(f"{entry['value']} ({plural(entry['rows'], 'row')})" for entry in entries)
        lines.append(
            f"{column}: this file has {own}, but the study has {', '.join(entries[0]['choices'])}."
        )
    return lines
