"""The `[[cell]]` entries of a scenario, which list its cells instead of a product of values.

An entry replaces some settings of the scenario's tables. Lists in either still define a sweep.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from peer.home.toml import SettingError, suggest_spelling

from .cells import Variant
from .settings import TABLES

Tables = Mapping[str, Mapping[str, Any]]


def parse_listed_cells(entries: object, inherited: Tables) -> tuple[Variant, ...]:
    """Merge each entry into the `inherited` tables and faults. Raise `SettingError`."""
    if not isinstance(entries, list) or not all(isinstance(each, dict) for each in entries):
        raise SettingError((), "cell", "put [[cell]] above the settings of each cell.")
    return tuple(_parse_entry(entry, inherited) for entry in entries)


def _parse_entry(entry: Mapping[str, Any], inherited: Tables) -> Variant:
    own = dict(entry)
    name = own.pop("name", "")
    if not isinstance(name, str):
        raise _make_error(f"name must be text, not {name!r}.")
    known = dict.fromkeys((*TABLES, "parameters", *inherited))
    tables = dict(inherited)
    for table, settings in own.items():
        if table not in known:
            raise _make_error(f"has no table {table!r}.{suggest_spelling(table, known)}")
        if not isinstance(settings, dict):
            raise _make_error(f"takes the settings of [{table}] as {table}.NAME = VALUE.")
        if [] in settings.values():
            raise _make_error(f"has an empty list in {table}.")
        tables[table] = {**inherited.get(table, {}), **settings}
    changed = tuple((table, key) for table, settings in own.items() for key in settings)
    return Variant(name, tables, changed)


def _make_error(problem: str) -> SettingError:
    return SettingError(("[cell]",), None, f"[[cell]] {problem}")
