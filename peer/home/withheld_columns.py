"""The mapping entries by which an owner withholds a column from every later task and study.

An entry such as `hiv=NA` has two meanings. If the file has the column, the entry withholds it.
Otherwise it only stands in for an absent column, which a later export may supply. The device
therefore lists its withheld columns apart from any mapping, by their local names
(`DatasetRegistry.load_withheld`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ..tabular.mapping.column_names import ABSENT
from .dataset_mappings import is_number_or_missing
from .datasets import Dataset, WithheldColumns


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


def list_withheld_by(
    mapping: Mapping[str, str], names: Iterable[str], dataset: Dataset | None
) -> list[str]:
    """Return the columns of a dataset that a mapping keeps from those of a card, `names`."""
    unread = list_unread(mapping, names, dataset)
    return [local for name in unread for local in list_local_names(dataset, name)]


def find_withheld_reads(
    mapping: Mapping[str, str],
    names: Collection[str],
    dataset: Dataset | None,
    withheld: WithheldColumns,
    *,
    has_frame: bool = False,
) -> dict[str, str]:
    """Return {card's column: local column} for each withheld column that a mapping would read.

    A data frame has the card's names, which the aliases of its `dataset` translate.
    """
    reads = {}
    unread = list_unread(mapping, names, dataset)
    for name in names:
        local_names = [mapping.get(name) or name]
        if has_frame:
            local_names += list_local_names(dataset, name)
        found = withheld.select(local_names)
        if found and name not in unread:
            reads[name] = found[0]
    return reads


def drop_columns(mapping: Mapping[str, str], names: Collection[str]) -> dict[str, str]:
    """Return a mapping without the entries for these columns, their values and their units."""
    prefixes = tuple(f"{name}:" for name in names)
    kept = [key for key in mapping if key not in names and not key.startswith(prefixes)]
    return {key: mapping[key] for key in kept}
