"""Registration of data files as datasets. It reads the files, so it runs in the trainer or in a
command, but not in the daemon.

A new dataset takes its file's `source_id` as its id. Releases up to 0.3.0 keyed budgets by that
value, so their budgets carry over.
"""

from __future__ import annotations

import dataclasses
import re
import secrets
import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, compress, islice
from pathlib import Path
from typing import Final

import msgspec
import numpy as np

from ..home.config import Home, load_config, save_config
from ..home.dataset_mappings import SavedMapping, list_recodes
from ..home.datasets import (
    Dataset,
    DatasetRegistry,
    StoredEncoding,
    find_by_reference,
    find_by_source,
    identify_location,
    merge_budgets,
    remember_answers,
    split_source,
)
from ..home.withheld_columns import list_withheld_by
from ..learning.errors import DataError
from ..tabular.io.file_validation import LEGACY_ENCODING, source_id, source_label
from ..tabular.io.source_spec import Source
from ..tabular.io.table import Table, process_table
from ..tabular.mapping.column_names import fold_name
from ..text.errors import ControlError
from ..text.user_messages import get_cause
from .declared_headers import check_declared_header
from .live_logs import limit_to_newest_part
from .remembered_headers import restore_header
from .repeated_rows import RowHashes, hash_rows, load_row_hashes, remember_row_hashes
from .requests import DatasetAdded
from .stored_encodings import restore_encoding
from .stored_readings import separate_answers, store_answers

SKETCH_SIZE: Final = 128
"""Number of row hashes in the registry. They stand in for a file that was never hashed in full and
can no longer be read.
"""

MAX_SKETCHED_CELLS: Final = 1_000_000
"""Number of cells after which hashing stops unless a privacy budget is at stake, so that
registering takes a fraction of a second.
"""

MAX_NAME_CHARS: Final = 64

NAME_PATTERN: Final = re.compile(r"\w[\w .()-]*")
"""Names contain no path separator, `#` or wildcard, so that `--data` can tell most of them from a
source.
"""


@dataclass(frozen=True, slots=True)
class Inspection:
    """The facts about a data file that the registry keeps. `rows` is None unless all of them were
    read and hashed.
    """

    source: str
    origin: str
    columns: list[str]
    hashes: RowHashes
    rows: int | None
    encoding_notes: tuple[str, ...] = ()


def register_sources(home: Path, sources: Sequence[str], *, adopt_layout: bool = False) -> None:
    """Register each source that can be read. The tasks that use the others report why they
    cannot.
    """
    for source in sources:
        with suppress(DataError):
            register_source(home, source, adopt_layout=adopt_layout)


def register_source(
    home: Path,
    source: str,
    *,
    adopt_layout: bool = False,
    update_sketch: bool = True,
    compare_all_rows: bool = False,
) -> Dataset:
    """Return the dataset that `source` belongs to, registering it if it is new. Raises DataError.

    With `adopt_layout`, the path and layout options of `source` become the dataset's own. Without
    `update_sketch`, only the header of a known file is read. `compare_all_rows` is needed before a
    privacy budget is spent, because any row may be in another dataset.
    """
    registry = DatasetRegistry(home)
    try:
        if adopt_layout:
            registry.confirm_header(source)
        with_sketch = update_sketch or compare_all_rows or registry.find(source) is None
        inspection = inspect_file(
            home, source, with_sketch=with_sketch, count_rows=compare_all_rows
        )
        repeated = _find_repeated(home, inspection)
        with registry.edit() as datasets:
            dataset = _find_or_create(datasets, inspection, repeated)
            if adopt_layout:
                dataset.source = source
            _update(home, datasets, dataset, inspection, repeated)
        check_declared_header(home, dataset, restore_encoding(home, dataset, Source.parse(source)))
    except ControlError as error:
        raise DataError(error.sentence, error.next) from None
    return dataset


def identify_budget(home: str | None, source: str, *, is_private: bool) -> tuple[str, list[str]]:
    """Register a source, and return the id of its privacy budget. Raises DataError.

    If the rows are read under differential privacy (`is_private`), also return a note about a
    shared budget. Without a home folder, as in simulations, the budget is identified by the file
    alone.
    """
    if home is None:
        return source_id(source), []
    if not is_private and limit_to_newest_part(source) != source:
        # A forecast goes on above the size limit, where the file can no longer be inspected.
        return predict_budget(home, source), []
    dataset = register_source(Path(home), source, update_sketch=False, compare_all_rows=is_private)
    restore_header(home, source, may_extend=False, is_used=True)
    notes = (
        describe_shared_budget(DatasetRegistry(Path(home)).load(), dataset) if is_private else []
    )
    return dataset.budget, notes


def predict_budget(home: str | None, source: str) -> str:
    """Return the id of the privacy budget that a source would spend, without registering it. Raises
    DataError.
    """
    if home is None:
        return source_id(source)
    return predict_dataset(Path(home), source).budget


def predict_dataset(home: Path, source: str) -> Dataset:
    """Return the dataset that a source belongs to or would become, without registering it. Raises
    DataError.
    """
    datasets = DatasetRegistry(home).load()
    dataset = find_by_source([each for each in datasets if not each.is_removed], source)
    dataset = dataset or find_by_source(datasets, source)
    if dataset is None:
        inspection = inspect_file(home, source)
        dataset = _find_or_create(datasets, inspection, _find_repeated(home, inspection))
        dataset.columns = inspection.columns
    return dataset


def load_saved_mapping(home: Path, source: str) -> SavedMapping:
    """Return the recodes and units that a source's dataset has saved for the columns that the
    source has now. Raises DataError.
    """
    dataset = DatasetRegistry(home).find(source)
    if dataset is None or not (dataset.mapping.recodes or dataset.mapping.units):
        return SavedMapping()
    columns = inspect_file(home, source, with_sketch=False).columns
    recodes = {
        name: meanings for name, meanings in dataset.mapping.recodes.items() if name in columns
    }
    units = {name: unit for name, unit in dataset.mapping.units.items() if name in columns}
    return SavedMapping(recodes=recodes, units=units)


def add_saved_recodes(
    home: str | None, source: str, overrides: Mapping[str, Mapping[str, str]]
) -> Mapping[str, Mapping[str, str]]:
    """Return the owner's corrections to a profile, with the saved recodes of the source's dataset
    added under "map".
    """
    if home is None:
        return overrides
    recodes = list_recodes(load_saved_mapping(Path(home), source))
    return {**overrides, "map": {**recodes, **overrides["map"]}}


def add_dataset(
    home: Path, source: str, name: str | None, *, replace: bool, mapping: Mapping[str, str]
) -> DatasetAdded:
    """Add a dataset at the owner's request. Raises DataError.

    If the file is registered already, its dataset gets the new name, layout and mapping entries.
    With `replace`, the existing dataset `name` is pointed at `source`, and its tasks and studies
    follow.
    """
    if name is not None and (len(name) > MAX_NAME_CHARS or not NAME_PATTERN.fullmatch(name)):
        advice = (
            f"use up to {MAX_NAME_CHARS} letters, digits, spaces, dots, hyphens and parentheses"
        )
        raise DataError(f"{name[:MAX_NAME_CHARS]!r} cannot be the name of a dataset.", advice)
    try:
        if replace:
            DatasetRegistry(home).confirm_header(source)
        dataset_name = name if replace else None
        inspection = inspect_file(home, source, count_rows=True, dataset_name=dataset_name)
        source, answers = separate_answers(source)
        inspection = dataclasses.replace(inspection, source=source)
        notes = list(inspection.encoding_notes)
        repeated = _find_repeated(home, inspection)
        with DatasetRegistry(home).edit() as datasets:
            named = find_by_reference(datasets, name) if name is not None else None
            if replace:
                if named is None:
                    raise DataError(
                        "--replace needs the name of an existing dataset.", "chinwag data list"
                    )
                dataset = named
                notes += _repoint(home, datasets, dataset, inspection)
            else:
                dataset = _find_or_create(datasets, inspection, repeated)
                if named is not None and named is not dataset:
                    command = shlex.join(
                        ["chinwag", "data", "add", source, "--name", named.name, "--replace"]
                    )
                    raise DataError(
                        f"The dataset {named.name} reads {source_label(named.source)}.",
                        f"{command}   or choose another name",
                    )
                if name is not None and named is None:
                    dataset.name = name
            dataset.source = source
            dataset.is_kept = True
            _update(home, datasets, dataset, inspection, repeated)
            _remember_entries(dataset, mapping)
        store_answers(home, dataset, answers)
        check_declared_header(home, dataset, restore_encoding(home, dataset, Source.parse(source)))
    except ControlError as error:
        raise DataError(error.sentence, error.next) from None
    return DatasetAdded(
        dataset.id, inspection.rows, notes + describe_shared_budget(datasets, dataset)
    )


def describe_shared_budget(datasets: Sequence[Dataset], dataset: Dataset) -> list[str]:
    """Return a note that names the datasets with which `dataset` shares a budget, or no note if the
    budget is its own.
    """
    if dataset.budget == dataset.id:
        return []
    names = [
        other.name
        for other in datasets
        if other.budget == dataset.budget and other.id != dataset.id
    ]
    label = source_label(dataset.source)
    if len(names) == 1:
        return [
            f"{label} repeats rows of the dataset {names[0]}, so the two share one privacy budget."
        ]
    if names:
        return [
            f"{label} and the datasets {', '.join(names)} repeat rows among them, so they all share one privacy budget."
        ]
    return []


def inspect_file(
    home: Path,
    source: str,
    *,
    with_sketch: bool = True,
    count_rows: bool = False,
    dataset_name: str | None = None,
    columns: Collection[str] | None = None,
) -> Inspection:
    """Read the column names of a source and, on request, hash its first rows. `count_rows` hashes
    all of them. Raises DataError.

    A file without a header gets the column names of the source's dataset, or of the dataset
    `dataset_name`. If folded names are given as `columns`, only those are hashed.
    """

    def scan(table: Table) -> Inspection:
        max_rows = None if count_rows else max(MAX_SKETCHED_CELLS // len(table.names), SKETCH_SIZE)
        blocks = table.blocks() if with_sketch else ()
        is_hashed = [columns is None or fold_name(name) in columns for name in table.names]
        rows = chain.from_iterable(
            zip(*compress(block.columns, is_hashed), strict=True) for block in blocks
        )
        values = hash_rows(islice(rows, max_rows))
        distinct = np.unique(values)
        # If most rows are duplicates, as in a table of a few categories, unrelated files have equal
        # rows too.
        hashes = RowHashes.from_values(distinct if 2 * len(distinct) > len(values) else [])
        return Inspection(
            Source.parse(source).spelling,
            source_id(source),
            list(table.names),
            hashes,
            len(values) if count_rows else None,
            tuple(note for note in table.notes if get_cause(note) == LEGACY_ENCODING),
        )

    return process_table(restore_header(home, source, dataset_name, may_extend=False), scan)


def _find_repeated(home: Path, inspection: Inspection) -> set[str]:
    """Return the ids of the other datasets whose rows the inspected table repeats, or the reverse.
    This may read their files.
    """
    if not inspection.hashes.values.size:
        return set()
    datasets = DatasetRegistry(home).load()
    own = find_by_source(datasets, inspection.source)
    repeated = set()
    for other in datasets:
        if other is own:
            continue
        found = inspection
        known = set(map(fold_name, other.columns))
        if known and known < set(map(fold_name, inspection.columns)):
            if own is not None and own.budget == other.budget:
                continue
            # A column that an export has gained changes every hash, but not the people in its rows.
            count_rows = inspection.rows is not None
            found = inspect_file(home, inspection.source, count_rows=count_rows, columns=known)
        hashes = load_row_hashes(home, other.id)
        is_comparable = found is not inspection or len(other.columns) == len(inspection.columns)
        if hashes is None and inspection.rows is not None and is_comparable:
            hashes = _hash_dataset(home, other)
        # The sketch also remembers the rows of a file that has changed since it was registered.
        sketch = RowHashes.from_values(other.sketch, SKETCH_SIZE)
        if found.hashes.repeats(sketch) or (hashes is not None and found.hashes.repeats(hashes)):
            repeated.add(other.id)
    return repeated


def _hash_dataset(home: Path, dataset: Dataset) -> RowHashes | None:
    """Hash all rows of a dataset for the first time, and store the result. Return None if its file
    cannot be read.
    """
    try:
        hashes = inspect_file(home, dataset.source, count_rows=True).hashes
    except DataError:
        return None
    with suppress(OSError):  # The file can be read again next time.
        remember_row_hashes(home, dataset.id, hashes)
    return hashes


def _find_or_create(
    datasets: list[Dataset], inspection: Inspection, repeated: Collection[str]
) -> Dataset:
    """Return the dataset that reads the inspected table. A new one is appended to `datasets`.

    It starts from the settings of the latest dataset whose id is in `repeated`.
    """
    current = [dataset for dataset in datasets if not dataset.is_removed]
    dataset = (
        find_by_source(current, inspection.source)
        or _find_by_part(current, inspection)
        or find_by_source(datasets, inspection.source)
    )
    if dataset is not None:
        if dataset.is_removed:
            dataset.name = _choose_name(datasets, inspection.source)
            dataset.source = inspection.source
            dataset.is_removed = False
            dataset.headers = {}
            dataset.encoding = StoredEncoding()
        return dataset
    is_id_taken = any(other.id == inspection.origin for other in datasets)
    key = secrets.token_hex(8) if is_id_taken else inspection.origin
    dataset = Dataset(
        id=key,
        name=_choose_name(datasets, inspection.source),
        source=inspection.source,
        budget=key,
        encoding=StoredEncoding(),
        has_reading=True,
    )
    for other in reversed(datasets):
        if inspection.origin in other.origins or other.id in repeated:
            dataset.budget = other.budget
            dataset.mapping = msgspec.json.decode(
                msgspec.json.encode(other.mapping), type=SavedMapping
            )
            dataset.has_collected_withheld = other.has_collected_withheld
            dataset.split_by = other.split_by if other.split_by in inspection.columns else None
            dataset.split_time = (
                other.split_time if other.split_time in inspection.columns else None
            )
            break
    datasets.append(dataset)
    return dataset


def _find_by_part(datasets: Sequence[Dataset], inspection: Inspection) -> Dataset | None:
    """Return the dataset that reads the same sheet under another spelling, such as `book.xlsx` for
    `book.xlsx#Sheet1`.
    """
    path = Path(split_source(inspection.source)[0]).resolve()
    for dataset in datasets:
        if (
            dataset.origins[-1:] == [inspection.origin]
            and Path(split_source(dataset.source)[0]).resolve() == path
        ):
            return dataset
    return None


def _update(
    home: Path,
    datasets: Sequence[Dataset],
    dataset: Dataset,
    inspection: Inspection,
    repeated: Collection[str],
) -> None:
    """Record the current state of a dataset's file. Its budget becomes one with that of each
    dataset that has read the file or its rows.
    """
    for other in datasets:
        if inspection.origin in other.origins:
            merge_budgets(datasets, kept=dataset.budget, merged=other.budget)
        elif other.id in repeated:
            merge_budgets(datasets, kept=other.budget, merged=dataset.budget)
    dataset.origins = [origin for origin in dataset.origins if origin != inspection.origin] + [
        inspection.origin
    ]
    part = split_source(inspection.source)[1]
    if part not in dataset.parts:
        dataset.parts.append(part)
    if Source.parse(inspection.source).layout != Source.parse(dataset.source).layout:
        # One task reshapes the table, which says nothing about the dataset's own columns and rows.
        return
    dataset.columns = inspection.columns
    dataset.sketch = inspection.hashes.values[:SKETCH_SIZE].tolist() or dataset.sketch
    if inspection.rows is not None:
        remember_row_hashes(home, dataset.id, inspection.hashes)


def _repoint(
    home: Path, datasets: Sequence[Dataset], dataset: Dataset, inspection: Inspection
) -> list[str]:
    """Move a dataset and the settings that name its file to the inspected file, and return notes
    for the owner.
    """
    label = source_label(inspection.source)
    missing = [name for name in dataset.columns if name not in inspection.columns]
    if 2 * len(missing) > len(dataset.columns):
        command = shlex.join(["chinwag", "data", "add", inspection.source])
        raise DataError(
            f"{label} lacks most columns of the dataset {dataset.name}, so it is another table.",
            command,
        )
    duplicate = find_by_source(
        [other for other in datasets if other is not dataset], inspection.source
    )

    def move(source: str | None) -> str | None:
        if source is not None and find_by_source([dataset], source):
            return inspection.source
        return source

    # The configuration is written first. If the process is killed in between, repeating the command
    # completes the change.
    config = load_config(Home(home))
    rows = msgspec.structs.replace(config.rows, source=move(config.rows.source))
    tasks = {
        key: msgspec.structs.replace(table, source=move(table.source))
        for key, table in config.tasks.items()
    }
    save_config(Home(home), msgspec.structs.replace(config, rows=rows, tasks=tasks))
    if duplicate is not None:
        merge_budgets(datasets, kept=dataset.budget, merged=duplicate.budget)
        duplicate.is_removed = True
    path, _ = identify_location(dataset.source)
    former = [*dataset.former_locations, *((path, part) for part in dataset.parts)]
    dataset.former_locations = [
        location for location in former if location != identify_location(inspection.source)
    ]
    dataset.parts = []
    dataset.headers.pop(Source.parse(inspection.source).layout.get("header", ""), None)
    dataset.encoding = StoredEncoding()
    return [f"{label} lacks {', '.join(missing)}, which the previous file had."] if missing else []


def _remember_entries(dataset: Dataset, mapping: Mapping[str, str]) -> None:
    """Save mapping entries that the owner gave for the dataset itself, where no card says which
    column names exist.
    """
    names = list(dataset.columns)
    for key, value in mapping.items():
        if any(key.startswith(f"{name}:") for name in (*dataset.columns, *mapping)):
            continue
        if value not in (*dataset.columns, "NA", ""):
            problem = f"{source_label(dataset.source)} has no column {key.partition(':')[0] if ':' in key else value!r}."
            raise DataError(problem, "write --map THEIRS=OURS or --map COLUMN:CELL=VALUE")
        names.append(key)
    # An entry that withholds a column must not replace the alias by which that column is found.
    withholding = [key for key in mapping if list_withheld_by(mapping, [key], dataset)]
    dataset.withheld += list_withheld_by(mapping, withholding, dataset)
    entries = {key: value for key, value in mapping.items() if key not in withholding}
    remember_answers(dataset, entries, names)


def _choose_name(datasets: Sequence[Dataset], source: str) -> str:
    """Return an unused name that is derived from the file name and the sheet."""
    path, part = split_source(source)
    file = Path(path.replace("sklearn:", ""))
    words = re.findall(r"\w+", f"{file.name.partition('.')[0]} {Path(part).stem}") or re.findall(
        r"\w+", file.parent.name
    )
    stem = "-".join(words)[: MAX_NAME_CHARS - 8] or "data"
    name = stem
    count = 1
    while find_by_reference(datasets, name) is not None:
        count += 1
        name = f"{stem}-{count}"
    return name
