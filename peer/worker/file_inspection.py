"""The jobs that inspect a file for its owner. They need no accepted task, and their results never
leave the device.
"""

from __future__ import annotations

from pathlib import Path

from protocol.cards.tasks import open_built_in_task

from ..home.datasets import DatasetRegistry
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.table import process_table, read_table
from ..tabular.mapping.unmatched_values import list_unmatched_values
from ..tabular.preview import inspect_source, preview
from .dataset_registration import (
    add_saved_recodes,
    load_saved_mapping,
    predict_budget,
)
from .remembered_headers import restore_header
from .requests import FileProfiled, FormatOverrides, PreviewRows, ProfileFile, RowsPreviewed


def profile_file(
    job: ProfileFile, home: str | None, on_progress: ProgressCallback | None
) -> FileProfiled:
    """Profile a file with the answers and units that its dataset has saved. Raises DataError."""
    source = restore_header(home, job.source) if job.source else job.source
    tasks = {key: (open_built_in_task(each.card), each.mapping) for key, each in job.tasks.items()}
    overrides = _add_saved_answers(home, source, job.overrides)
    units = {} if home is None else load_saved_mapping(Path(home), source).units
    profile = inspect_source(
        source,
        job.target,
        overrides,
        tasks,
        on_progress,
        require_target=job.require_target,
        units=units,
        define=job.define,
        where=job.where,
        withheld=() if home is None else DatasetRegistry(Path(home)).load_withheld(),
    )
    profile["dataset"] = predict_budget(home, source)
    columns = [column["name"] for column in profile["columns"]]
    return FileProfiled(profile, profile["target"], columns, list(profile["unfit"]))


def _add_saved_answers(
    home: str | None, source: str, overrides: FormatOverrides
) -> FormatOverrides:
    """Complete the owner's new answers with the saved ones. An empty answer removes a saved one."""
    dataset = None if home is None else DatasetRegistry(Path(home)).find(source)
    kinds = dict(overrides["kinds"])
    if dataset is not None and dataset.kinds:
        for name in set(read_table(source).names).intersection(dataset.kinds):
            kinds.setdefault(name, dataset.kinds[name])
    recodes = add_saved_recodes(home, source, overrides)["map"]
    return {
        "kinds": {name: kind for name, kind in kinds.items() if kind},
        "map": {key: meaning for key, meaning in recodes.items() if meaning},
    }


def preview_rows(
    job: PreviewRows, home: str | None, on_progress: ProgressCallback | None
) -> RowsPreviewed:
    """Show how a task would read a file. Raises DataError if the file is not a table."""
    source = restore_header(home, job.source) if job.source else job.source
    task = open_built_in_task(job.card)
    unmatched = process_table(source, lambda table: list_unmatched_values(task, table, job.mapping))
    previewed = preview(task, source, job.mapping, on_progress)
    if "dataset" in previewed:
        previewed["dataset"] = predict_budget(home, source)
    previewed["unmatched"] = unmatched
    return RowsPreviewed(previewed)
