"""The keys of a column mapping, and the matching of a card's column names to those of a file.

The mapping of a task or study has these entries, keyed by the card's column names:

    "temp": "Temp_C"          the local column, a constant, or NA for an absent column
    "sex:kvinna": "F"         the meaning of a local value
    "temp: unit": "°F"        the local unit
    "kwh: readings": "total"  the kind of a forecast's series, keyed by the series' name
    "kwh: outliers": "keep"   no value of the column is clipped
    "born: latest year": "2026"  two-digit years stand for 1927 to 2026
    "weight: scale": "same"   the values are in the unit of a study's other sites

The daemon and the commands use this module too, so it imports nothing from the reader.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final

ABSENT: Final = "NA"
"""The mapping for a column that a device lacks altogether. It is missing in every row."""

ABSENCE_COST: Final = (
    "The column is then missing in all of this device's rows, which can make the shared model worse for every device. "
    "If the rows were already shared in batched updates, the change may also need a permanent waiver from every owner."
)
"""The consequences of declaring a column absent, which an owner is told beforehand."""

UNIT_KEY_SUFFIX: Final = ": unit"
"""Suffix of the key that declares a column's unit. It cannot collide with a value, because cells
never start with a space.
"""

KIND_KEY_SUFFIX: Final = ": readings"
"""Suffix of the key that says whether a series is a level, an amount, a total or an angle."""

SCALE_KEY_SUFFIX: Final = ": scale"
SAME_SCALE: Final = "same"
"""The entry that confirms a column's unit in one study. The next may use another unit, so a dataset
does not propose it again.
"""

WITH_FACTOR: Final = re.compile(
    r"(.*?(?<!10))\*([0-9]{0,12}\.?[0-9]{1,18}(?:e[+-]?[0-9]{1,2})?|FACTOR)"
)
"""Pattern for a declared unit with the factor that converts it to the card's unit, as in
mmol/L*18.016.
"""


def resolve_mapping(
    names: Collection[str], local_names: Collection[str], mapping: Mapping[str, str]
) -> dict[str, str]:
    """Return a mapping that also matches the columns whose names differ only in case, and whose
    keys use the card's names.

    Parameters
    ----------
    names : collection of str
        The card's column names.
    local_names : collection of str
        The file's column names.
    mapping : mapping of str to str
        The owner's entries. The key of a value or a unit may begin with the local name of its
        column.
    """
    resolved = {key: value for key, value in mapping.items() if value or key not in names}
    resolved |= match_ignoring_case(names, local_names, resolved)
    card_names = {resolved[name]: name for name in names if name in resolved}
    for key in list(resolved):
        if split_key(key, names)[0] is not None:
            continue
        local, cell = split_key(key, card_names)
        if local is not None and cell is not None:
            resolved[f"{card_names[local]}:{cell}"] = resolved.pop(key)
    return resolved


def match_ignoring_case(
    names: Collection[str],
    local_names: Collection[str],
    mapping: Mapping[str, str],
    *,
    includes_letters: bool = False,
) -> dict[str, str]:
    """Return {card name: local name} for the columns that the file lacks, but of which it has
    exactly one in another case.

    Names of one letter match only if `includes_letters` is true, because their case has a meaning:
    T is a temperature and t a time.
    """
    wanted = {name: mapping.get(name) or name for name in names}
    taken = set(wanted.values())
    unused: dict[str, list[str]] = {}
    for local in local_names:
        if local not in taken:
            unused.setdefault(local.casefold(), []).append(local)
    present = set(local_names)
    matches = {}
    for name, local in wanted.items():
        is_declared_absent = mapping.get(name) == ABSENT
        if local in present or is_declared_absent:
            continue
        if len(local) == 1 and not includes_letters:
            continue
        candidates = unused.pop(local.casefold(), [])
        if len(candidates) == 1:
            matches[name] = candidates[0]
    return matches


def fold_name(name: str) -> str:
    """Return the form that all spellings of a column's name share. One letter keeps its case."""
    return name if len(name) == 1 else name.casefold()


def split_key(key: str, names: Collection[str]) -> tuple[str | None, str | None]:
    """Split a mapping key into its column and its cell. The cell is None for an alias, and both are
    None for an unknown column.

    `names` holds the column names that a key may start with. They are needed because a name can
    itself contain a colon.
    """
    if key in names:
        return key, None
    matches = [name for name in names if key.startswith(f"{name}:")]
    if not matches:
        return None, None
    column = max(matches, key=len)
    return column, key[len(column) + 1 :]
