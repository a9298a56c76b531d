"""The running work that still reads a withheld column, and the command that ends that.

Withholding does not change running work by itself, because the change would be an edit under the
release rule, and some work cannot do without the column.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..core.studies.coordinator import Studies
from ..core.tasks.activity import ActivityKind
from ..core.vertical.coordinator import VerticalCoordinator
from ..daemon.dataset_catalog import DatasetUse
from ..home.datasets import WithheldColumns, is_frame
from ..home.withheld_columns import find_withheld_reads
from ..schemas.responses import ResponseModel
from ..status.references import SHORT_ID_DIGITS, format_reference
from ..tabular.mapping.column_names import ABSENT
from .acceptance.data_choice import is_indispensable, list_series

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon


class ColumnReader(ResponseModel, frozen=True):
    """Running work that reads withheld `columns`, by their local names. `next` ends that.

    So does accepting the work again with the entries `map`, or without sample weights if the
    column `is_weight`. Otherwise the work cannot do without the columns, and the device must leave.
    """

    id: str
    name: str
    kind: ActivityKind
    columns: list[str]
    next: str
    map: dict[str, str]
    is_weight: bool = False


def list_readers(daemon: Daemon, withheld: WithheldColumns) -> list[ColumnReader]:
    """Return the open work that reads any of these columns. Raises ControlError."""
    tasks = daemon.tasks()
    closed = {task["id"] for task in tasks if task["is_closed"]}
    names = [task["name"] for task in tasks if not task["is_closed"]]
    for member in daemon.node.extensions.get(Studies).members.values():
        if not member.log.record.is_closed:
            names.append(member.log.card.name)
    readers = []
    for use in daemon.datasets.list_uses():
        if use.id in closed:
            continue
        reference = format_reference(use.name, use.id)
        if names.count(use.name) > 1:
            reference = use.id[:SHORT_ID_DIGITS]
        columns, mapping = _find_reads(daemon, use, withheld)
        command = f"{use.leave_command} {reference}"
        if mapping:
            entries = [f"{name}={value}" for name, value in mapping.items()]
            command = use.format_mapping_command(reference, entries)
        if columns:
            readers.append(ColumnReader(use.id, use.name, use.kind, columns, command, mapping))
        if use.sample_weight and use.sample_weight in withheld:
            command = f"chinwag task accept {reference} --sample-weight ''"
            weights = [use.sample_weight]
            reader = ColumnReader(use.id, use.name, use.kind, weights, command, {}, is_weight=True)
            readers.append(reader)
    return readers


def _find_reads(
    daemon: Daemon, use: DatasetUse, withheld: WithheldColumns
) -> tuple[list[str], dict[str, str]]:
    """Return the withheld columns that some work reads, and the mapping entries that end that."""
    vertical = daemon.node.extensions.get(VerticalCoordinator).tasks.get(bytes.fromhex(use.id))
    if vertical is not None:
        return withheld.select(vertical.table.read_columns), {}
    registry = daemon.datasets.registry
    work = daemon.history.find_work(bytes.fromhex(use.id))
    dataset = registry.find(use.source)
    has_frame = is_frame(daemon.home.path, use.source)
    if dataset is not None and dataset.parent:
        dataset = next(each for each in registry.load() if each.id == dataset.parent)
    reads = find_withheld_reads(use.mapping, use.columns, dataset, withheld, has_frame=has_frame)
    series = withheld.select(list_series(work, dataset, use.mapping))
    columns = list(dict.fromkeys([*reads.values(), *series]))
    if series or any(is_indispensable(work, name) for name in reads):
        return columns, {}
    return columns, dict.fromkeys(reads, ABSENT)
