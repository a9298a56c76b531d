"""The mapping that a dataset remembers from its tasks and studies, and the part of it that suits a
new one.

`tabular/mapping/column_names.py` describes the entries of a mapping, which are keyed by the card's
column names. A dataset stores meanings and units by its own column names, so they also apply when a
later card names the column differently.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from ..learning.suspect_cells import OUTLIERS_KEY_SUFFIX
from ..tabular.mapping.column_names import (
    KIND_KEY_SUFFIX,
    UNIT_KEY_SUFFIX,
    WITH_FACTOR,
    match_ignoring_case,
    resolve_mapping,
    split_key,
)

UNIT: Final = UNIT_KEY_SUFFIX.removeprefix(":")
"""The text after the colon in the key of a unit entry."""


class SavedMapping(msgspec.Struct, omit_defaults=True):
    """The column aliases, value recodes and units of one dataset.

    `aliases` maps a card's column name to the local one. The other fields are keyed by the local
    column name. A conversion factor leads to one unit only, so `factors` holds declarations such as
    "umol/L*0.0113" by the unit that they convert to.
    """

    aliases: dict[str, str] = {}
    recodes: dict[str, dict[str, str]] = {}
    units: dict[str, str] = {}
    factors: dict[str, dict[str, str]] = {}


class WantedColumn(NamedTuple):
    """A column of a task or study. `values` holds the categories or classes that the card lists, if
    any.

    `unit` identifies the unit that the card states for the column, whatever its spelling.
    """

    name: str
    is_numeric: bool
    values: Sequence[str] = ()
    unit: str = ""


def remember_mapping(
    saved: SavedMapping,
    mapping: Mapping[str, str],
    names: Collection[str],
    card_units: Mapping[str, str] | None = None,
) -> None:
    """Add the entries of a task's or study's mapping to `saved`. An empty value deletes an entry.

    `names` holds the column names that keys may start with, and `card_units` their
    `WantedColumn.unit`.
    """
    for key, value in mapping.items():
        column, cell = split_key(key, names)
        if column is None:
            continue
        local = mapping.get(column) or column
        if cell is None:
            _set_entry(saved.aliases, column, value if value != column else "")
        elif cell == UNIT:
            _remember_unit(saved, local, value, (card_units or {}).get(column) or column)
        else:
            _set_entry(saved.recodes.setdefault(local, {}), cell, value)
    saved.recodes = {local: meanings for local, meanings in saved.recodes.items() if meanings}
    saved.factors = {local: factors for local, factors in saved.factors.items() if factors}


def _remember_unit(saved: SavedMapping, local: str, declaration: str, target: str) -> None:
    """Save a column's unit. `target` is the card's unit or, if it states none, its name for the
    column.
    """
    scaled = WITH_FACTOR.fullmatch(declaration)
    unit = (scaled[1] if scaled else declaration).strip()
    if unit != saved.units.get(local):
        saved.factors.pop(local, None)
    _set_entry(saved.units, local, unit)
    _set_entry(saved.factors.setdefault(local, {}), target, declaration if scaled else "")


def complete_mapping(
    saved: SavedMapping,
    local_columns: Collection[str],
    wanted: Sequence[WantedColumn],
    given: Mapping[str, str],
) -> dict[str, str]:
    """Return the mapping `given`, completed with the saved entries that suit the `wanted` columns.

    Given entries take precedence, and one with an empty value suppresses the saved entry. Names
    that differ only in case are matched too.
    """
    names = [column.name for column in wanted]
    taken = {given.get(name) or name for name in names}
    aliases = {name: given[name] for name in names if given.get(name)}
    for name in names:
        alias = saved.aliases.get(name)
        if (
            name not in given
            and alias is not None
            and _is_usable_alias(name, alias, local_columns, taken)
        ):
            aliases[name] = alias
            taken.add(alias)
    aliases |= match_ignoring_case(names, local_columns, aliases)
    proposed: dict[str, str] = {}
    for column in wanted:
        if column.name in aliases:
            proposed[column.name] = aliases[column.name]
        proposed |= _propose_entries(saved, column, aliases.get(column.name, column.name))
    cleared = {name: "" for name in names if given.get(name) == "" and name not in aliases}
    entries = proposed | resolve_mapping(names, local_columns, {**given, **aliases}) | cleared
    return {key: value for key, value in entries.items() if value or key not in proposed}


def _propose_entries(saved: SavedMapping, column: WantedColumn, local: str) -> dict[str, str]:
    """Return the saved unit and recodes of the local column `local` that suit a card's column,
    keyed by the card's name.
    """
    entries = {}
    if column.is_numeric:
        declaration = saved.factors.get(local, {}).get(column.unit or column.name)
        # Without a factor, there is nothing to convert to unless the card states a unit.
        if declaration is None and column.unit:
            declaration = saved.units.get(local)
        if declaration is not None:
            entries[column.name + UNIT_KEY_SUFFIX] = declaration
    for cell, meaning in saved.recodes.get(local, {}).items():
        if is_usable_recode(column, cell, meaning):
            entries[f"{column.name}:{cell}"] = meaning
    return entries


def list_entries(saved: SavedMapping) -> dict[str, str]:
    """Return a saved mapping in the notation of `--map`, with local column names in the keys of
    recodes and units.
    """
    entries = saved.aliases | list_recodes(saved)
    for local, unit in saved.units.items():
        entries[f"{local}:{UNIT}"] = unit
    return entries


def list_recodes(saved: SavedMapping) -> dict[str, str]:
    """Return the saved value recodes in the notation of `--map`, keyed by the local column name and
    the cell.
    """
    entries = {}
    for local, meanings in saved.recodes.items():
        for cell, meaning in meanings.items():
            entries[f"{local}:{cell}"] = meaning
    return entries


def describe_saved_mapping(mapping: Mapping[str, str], given: Collection[str]) -> list[str]:
    """Return a note that lists the entries of `mapping` that came from the dataset rather than from
    the owner's request.
    """
    entries = [
        f"{key}={value}"
        for key, value in mapping.items()
        if key not in given and key.casefold() != value.casefold()
    ]
    return [f"The dataset's saved mapping applies: {', '.join(entries)}."] if entries else []


def is_number_or_missing(text: str) -> bool:
    """Return True if the value of a mapping entry is a constant, and so names no column."""
    try:
        float(text)
    except ValueError:
        return text == "NA"
    return True


def _set_entry(entries: dict[str, str], key: str, value: str) -> None:
    if value:
        entries[key] = value
    else:
        entries.pop(key, None)


def _is_usable_alias(
    name: str, alias: str, local_columns: Collection[str], taken: Collection[str]
) -> bool:
    if alias in local_columns:
        return alias not in taken
    # NA or a constant stands in for an absent column. It must not hide a column that a later export
    # has gained.
    return name not in local_columns and is_number_or_missing(alias)


def is_usable_recode(column: WantedColumn, cell: str, meaning: str) -> bool:
    """Return True if the saved meaning of a cell suits a card's column."""
    if column.is_numeric:
        is_setting = f":{cell}" in (KIND_KEY_SUFFIX, OUTLIERS_KEY_SUFFIX)
        return is_setting or is_number_or_missing(meaning)
    # A card that lists the local spelling, but not the recoded one, needs the value as it is.
    listed = {value.strip().casefold() for value in column.values}
    return cell.strip().casefold() not in listed or meaning.strip().casefold() in listed
