"""The mapping that a dataset remembers from its tasks and studies, and the part of it that suits a new one.

A task's or study's mapping has three kinds of entries, all keyed by the card's column names:

    "temp": "Temp_C"        the local column, a constant, or NA for an absent column
    "sex:kvinna": "F"       the meaning of a local value
    "temp: unit": "°F"      the local unit

A dataset stores meanings and units by its own column names, so they also apply when a later card names the column differently.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

UNIT: Final = " unit"
"""The text after the colon in the key of a unit entry."""


class SavedMapping(msgspec.Struct, omit_defaults=True):
    """The column aliases, value recodes and units of one dataset.

    `aliases` maps a card's column name to the local one. `recodes` and `units` are keyed by the local column name.
    """

    aliases: dict[str, str] = {}
    recodes: dict[str, dict[str, str]] = {}
    units: dict[str, str] = {}


class WantedColumn(NamedTuple):
    """A column of a task or study. `values` holds the categories or classes that the card lists, if any."""

    name: str
    is_numeric: bool
    values: Sequence[str] = ()


def remember_mapping(saved: SavedMapping, mapping: Mapping[str, str], names: Collection[str]) -> None:
    """Add the entries of a task's or study's mapping to `saved`. An empty value deletes an entry.

    `names` holds the column names that keys may start with. They are needed because a name can itself contain a colon.
    """
    for key, value in mapping.items():
        column, cell = _split_key(key, names)
        if column is None:
            continue
        local = mapping.get(column) or column
        if cell is None:
            _set_entry(saved.aliases, column, value if value != column else "")
        elif cell == UNIT:
            # A conversion factor leads to one card's unit, so only the local unit is worth keeping.
            _set_entry(saved.units, local, value.partition("*")[0].strip())
        else:
            _set_entry(saved.recodes.setdefault(local, {}), cell, value)
    saved.recodes = {local: meanings for local, meanings in saved.recodes.items() if meanings}


def complete_mapping(
    saved: SavedMapping, local_columns: Collection[str], wanted: Sequence[WantedColumn], given: Mapping[str, str]
) -> dict[str, str]:
    """Return the mapping `given`, completed with the saved entries that suit the `wanted` columns.

    Given entries take precedence, and one with an empty value suppresses the saved entry.
    """
    names = {column.name for column in wanted}
    taken = {given.get(name) or name for name in names}
    proposed: dict[str, str] = {}
    for column in wanted:
        local = given.get(column.name) or column.name
        alias = saved.aliases.get(column.name)
        if column.name not in given and alias is not None and _is_usable_alias(column.name, alias, local_columns, taken):
            proposed[column.name] = alias
            local = alias
            taken.add(alias)
        if column.is_numeric and local in saved.units:
            proposed[f"{column.name}:{UNIT}"] = saved.units[local]
        for cell, meaning in saved.recodes.get(local, {}).items():
            if _is_usable_recode(column, cell, meaning):
                proposed[f"{column.name}:{cell}"] = meaning
    return {key: value for key, value in {**proposed, **given}.items() if value or key not in proposed}


def list_entries(saved: SavedMapping) -> dict[str, str]:
    """Return a saved mapping in the notation of `--map`, with local column names in the keys of recodes and units."""
    entries = saved.aliases | list_recodes(saved)
    for local, unit in saved.units.items():
        entries[f"{local}:{UNIT}"] = unit
    return entries


def list_recodes(saved: SavedMapping) -> dict[str, str]:
    """Return the saved value recodes in the notation of `--map`, keyed by the local column name and the cell."""
    entries = {}
    for local, meanings in saved.recodes.items():
        for cell, meaning in meanings.items():
            entries[f"{local}:{cell}"] = meaning
    return entries


def describe_saved_mapping(mapping: Mapping[str, str], given: Collection[str]) -> list[str]:
    """Return a note that lists the entries of `mapping` that came from the dataset rather than from the owner's request."""
    entries = [f"{key}={value}" for key, value in mapping.items() if key not in given]
    return [f"The dataset's saved mapping applies: {', '.join(entries)}."] if entries else []


def _split_key(key: str, names: Collection[str]) -> tuple[str | None, str | None]:
    """Split a mapping key into its column and its cell. The cell is None for an alias, and both are None for an unknown column."""
    if key in names:
        return key, None
    matches = [name for name in names if key.startswith(f"{name}:")]
    if not matches:
        return None, None
    column = max(matches, key=len)
    return column, key[len(column) + 1 :]


def _set_entry(entries: dict[str, str], key: str, value: str) -> None:
    if value:
        entries[key] = value
    else:
        entries.pop(key, None)


def _is_usable_alias(name: str, alias: str, local_columns: Collection[str], taken: Collection[str]) -> bool:
    if alias in local_columns:
        return alias not in taken
    # NA or a constant stands in for an absent column. It must not hide a column that a later export has gained.
    return name not in local_columns and _is_number_or_missing(alias)


def _is_usable_recode(column: WantedColumn, cell: str, meaning: str) -> bool:
    if column.is_numeric:
        return _is_number_or_missing(meaning)
    # A card that lists the local spelling, but not the recoded one, needs the value as it is.
    listed = {value.strip().casefold() for value in column.values}
    return cell.strip().casefold() not in listed or meaning.strip().casefold() in listed


def _is_number_or_missing(text: str) -> bool:
    try:
        float(text)
    except ValueError:
        return text == "NA"
    return True
