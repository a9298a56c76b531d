"""The choice of the file and the column mapping for an acceptance.

It starts from the record of the work's name, adds what the request names, and completes that with
the dataset's saved mapping. The device's withheld columns are applied last, so that no inherited,
saved or guessed entry can read one.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from functools import partial
from typing import TYPE_CHECKING

from protocol.light_dataclasses import dataclass

from ...daemon.work_history import Work
from ...home.dataset_mappings import complete_mapping
from ...home.datasets import Dataset, WithheldColumns, is_frame
from ...home.withheld_columns import (
    drop_columns,
    find_withheld_reads,
    list_local_names,
    list_unread,
)
from ...home.work_records import WorkRecord
from ...tabular.mapping.column_names import ABSENT, KIND_KEY_SUFFIX, fold_name, split_key
from ...text.errors import ControlError, Exit

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


@dataclass(frozen=True, slots=True)
class DataChoice:
    """The rows with which this device would take part in some work.

    Attributes
    ----------
    source
        The file, or None if the owner must name one.
    dataset
        The dataset whose aliases and budget apply. For a data frame, it is not the one that
        `source` belongs to.
    is_moved
        True if the name was last accepted with another dataset.
    withheld
        The card's columns that earlier decisions keep from the work.
    shared
        The withheld columns that the owner has shared with this work.
    known_withheld
        The device's withheld columns when the choice was made.
    """

    source: str | None
    dataset: Dataset | None
    is_moved: bool
    mapping: dict[str, str]
    withheld: list[str]
    shared: list[str]
    known_withheld: WithheldColumns = WithheldColumns()


async def choose_data(
    daemon: Daemon,
    work: Work,
    earlier: WorkRecord,
    source: str | None,
    given: Mapping[str, str],
    share: Collection[str],
    *,
    has_frame: bool,
) -> DataChoice:
    """Choose the rows for an acceptance that names `source` and the entries `given`.

    An entry with an empty value removes an earlier one. The work's columns in `share` are read
    even if they are withheld. With `has_frame`, `source` holds a data frame from the Python API.
    Raises ControlError if the work cannot do without a withheld column.
    """
    registry = daemon.datasets.registry
    default = daemon.sources.load_defaults().source
    former = registry.find(earlier.source) if earlier.source else None
    if source is not None:
        source = registry.resolve(source)
    elif earlier.source is None:
        source = default
    elif former is not None or not registry.is_removed(earlier.source):
        source = earlier.source
    if source is None:
        return DataChoice(None, None, False, dict(given), [], [])

    has_frame = has_frame or is_frame(daemon.home.path, source)
    dataset = registry.find(source)
    if not has_frame:
        is_forecast = work.task is not None and work.task.forecast is not None
        dataset = await daemon.datasets.inspect(source, selects_columns=is_forecast)
    is_same_dataset = dataset is not None and former is not None and dataset.id == former.id
    is_moved = earlier.source not in (None, source) and not is_same_dataset
    inherited = _inherit_mapping(work, earlier, former, dataset, is_moved, keeps_reading=not given)
    carried = set(list_unread(inherited, work.column_names, former)) - set(earlier.absent)
    if not earlier.id:
        # Only config.toml holds these entries, and it does not tell which columns were absent.
        carried = {name for name in carried if list_local_names(dataset, name)}
    if has_frame:
        # A frame has the card's names and values, so only the withheld columns concern it.
        dataset = _find_parent(daemon, former, default)
        cells = {key: split_key(key, work.column_names)[1] for key in inherited}
        # Answers to doubts about an earlier frame stay. A setting's cell begins with a space.
        answered = [key for key, cell in cells.items() if cell and cell[0] != " " and not is_moved]
        inherited = {key: inherited[key] for key in answered} | dict.fromkeys(carried, ABSENT)
    mapping = {**inherited, **given}
    for name in set(list_unread(inherited, share, former)) - given.keys():
        del mapping[name]
    is_continued = earlier.id in work.ids and not is_moved
    is_settled = work.study is None and is_continued and work.decision != "offered"
    if dataset is not None and not has_frame and not is_settled:
        mapping = complete_mapping(dataset.mapping, dataset.columns, work.columns, mapping)
    mapping = {key: value for key, value in mapping.items() if value}

    device_withheld = registry.load_withheld()
    find_reads = partial(
        find_withheld_reads,
        names=work.column_names,
        dataset=dataset,
        withheld=device_withheld,
        has_frame=has_frame,
    )
    reads = find_reads(mapping)
    earlier_reads = find_reads(earlier.mapping)
    shared = {local for name, local in reads.items() if name in share}
    if earlier.id in work.ids and (has_frame or not is_moved):
        # A column that the owner has withheld from the work again must be shared again.
        shared.update(WithheldColumns.from_names(earlier.shared).select(earlier_reads.values()))
    allowed = set(map(fold_name, shared))
    is_running = work.is_accepted and is_continued
    if is_running:
        # Running work goes on with the columns that it reads, because a change would be an edit.
        allowed.update(map(fold_name, earlier_reads.values()))
    kept = [name for name, local in reads.items() if fold_name(local) not in allowed]
    mapping = drop_columns(mapping, kept) | dict.fromkeys(kept, ABSENT)
    _require_readable(work, {name: reads[name] for name in kept})
    for local in device_withheld.select(list_series(work, dataset, mapping)):
        if local in share or (is_continued and local in earlier.shared):
            shared.add(local)
        elif not is_running:
            command = shlex.join(["chinwag", "data", "withhold", "--remove", local])
            raise _refuse_column(work, local, command)
    unread = list_unread(mapping, work.column_names, dataset)
    withheld = [name for name in unread if name in {*carried, *kept}]
    return DataChoice(source, dataset, is_moved, mapping, withheld, sorted(shared), device_withheld)


def _inherit_mapping(
    work: Work,
    earlier: WorkRecord,
    former: Dataset | None,
    dataset: Dataset | None,
    is_moved: bool,
    *,
    keeps_reading: bool,
) -> dict[str, str]:
    """Return the entries of the name's last mapping with which an acceptance starts.

    Aliases, recodes and units describe one file. They follow to another one only if the owner
    changes nothing but the file of the same task (`keeps_reading`).
    """
    is_same_work = not earlier.id or earlier.id in work.ids
    if is_same_work and not is_moved:
        return dict(earlier.mapping)
    names = work.column_names
    supplied = [name for name in earlier.absent if list_local_names(dataset, name)]
    mapping = drop_columns(earlier.mapping, supplied)
    if is_moved and not (is_same_work and keeps_reading and work.study is None):
        withheld = set(list_unread(mapping, names, former)) - set(earlier.absent)
        # An entry that reads another column in place of one that the file has is a restriction too.
        replaced = set(() if former is None else former.columns)
        return {name: mapping[name] for name in names & mapping.keys() & (withheld | replaced)}
    keys = [key for key in mapping if split_key(key, names)[0] or key.endswith(KIND_KEY_SUFFIX)]
    return {key: mapping[key] for key in keys}


def _find_parent(daemon: Daemon, former: Dataset | None, default: str | None) -> Dataset | None:
    """Return the dataset that a data frame counts as: the one with which the task was accepted, or
    else the default one.
    """
    registry = daemon.datasets.registry
    if former is not None and former.parent:
        return next(dataset for dataset in registry.load() if dataset.id == former.parent)
    if former is not None and not is_frame(daemon.home.path, former.source):
        return former
    return registry.find(default) if default else None


def list_series(work: Work, dataset: Dataset | None, mapping: Mapping[str, str]) -> list[str]:
    """Return the local columns that a forecast of several series selects by a pattern."""
    if work.task is None or work.task.forecast is None or dataset is None:
        return []
    from ...tabular.series.series_selection import find_selection

    selection = find_selection(work.task, dataset.columns, mapping)
    return [] if selection is None else list(selection.columns)


def is_indispensable(work: Work, name: str) -> bool:
    """Return True if a device cannot take part in some work without one of the card's columns."""
    task = work.task
    if task is None:
        return work.study is not None and name == work.study.card.person
    return task.forecast is not None or (name == task.target.name and not task.extra_targets)


def _require_readable(work: Work, kept: Mapping[str, str]) -> None:
    """Raise ControlError if work needs a withheld column. `kept` is {card's column: local one}."""
    for name, local in kept.items():
        if is_indispensable(work, name):
            command = ["chinwag", work.kind, "accept", work.name, "--map", f"{name}={local}"]
            raise _refuse_column(work, local, shlex.join(command))


def _refuse_column(work: Work, local: str, command: str) -> ControlError:
    sentence = f"{work.name} needs the column {local}, which you withhold."
    return ControlError(sentence, command, Exit.REFUSED)
