"""The columns that the owner of a dataset withholds from every later task and study.

A mapping entry such as `hiv=NA` has two meanings. If the file has the column, the entry withholds
it. Otherwise it only stands in for an absent column, which a later export may supply. A dataset
therefore lists its withheld columns apart from its saved mapping, by their local names.

The reader matches names in any case, so this module does too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ..tabular.mapping.column_names import ABSENT
from .dataset_mappings import is_number_or_missing
from .datasets import Dataset


def list_unread(
    mapping: Mapping[str, str], names: Iterable[str], dataset: Dataset | None
) -> list[str]:
    """Return those of a card's column `names` that a mapping replaces by NA or by a constant.

    Only the dataset tells a column named 2024 from a constant.
    """
    local_names = set(() if dataset is None else dataset.columns) - {ABSENT}
    entries = {name: mapping[name] for name in names if mapping.get(name, name) != name}
    constants = [name for name, value in entries.items() if is_number_or_missing(value)]
    return [name for name in constants if entries[name] not in local_names]


def list_local_names(dataset: Dataset | None, name: str) -> list[str]:
    """Return the columns of a dataset that stand for a card's column, by name or saved alias."""
    if dataset is None:
        return []
    spellings = {name.casefold(), dataset.mapping.aliases.get(name, name).casefold()}
    return [local for local in dataset.columns if local.casefold() in spellings]


def find_withheld(dataset: Dataset | None, local_name: str) -> str | None:
    """Return the withheld column of a dataset that has this name in any case, or None."""
    withheld = () if dataset is None else dataset.withheld
    if dataset is not None and local_name in dataset.columns:
        return local_name if local_name in withheld else None
    return next((each for each in withheld if each.casefold() == local_name.casefold()), None)


def withhold(dataset: Dataset, names: Iterable[str]) -> None:
    """Withhold the columns of a dataset that stand for these columns of a card."""
    local_names = [local for name in names for local in list_local_names(dataset, name)]
    dataset.withheld = list(dict.fromkeys([*dataset.withheld, *local_names]))


def apply_dataset_entries(dataset: Dataset, mapping: Mapping[str, str]) -> dict[str, str]:
    """Withhold or release the columns that the owner's entries for a dataset itself name, and
    return the other entries.
    """
    unread = list_unread(mapping, mapping, dataset)
    withheld = [name for name in unread if list_local_names(dataset, name)]
    withhold(dataset, withheld)
    released = {find_withheld(dataset, key) for key, value in mapping.items() if value in ("", key)}
    dataset.withheld = [local for local in dataset.withheld if local not in released]
    return {key: value for key, value in mapping.items() if key not in withheld}


def drop_columns(mapping: Mapping[str, str], names: Collection[str]) -> dict[str, str]:
    """Return a mapping without the entries for these columns, their values and their units."""
    prefixes = tuple(f"{name}:" for name in names)
    kept = [key for key in mapping if key not in names and not key.startswith(prefixes)]
    return {key: mapping[key] for key in kept}
