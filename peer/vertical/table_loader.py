"""Loading of a local table with one row per identifier."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from shlex import join as join_words
from shlex import quote
from typing import Any, Final

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from protocol.vertical import MAX_OUTPUTS, MAX_ROWS, JoinRule

from ..core.vertical.stored_state import TableSettings
from ..core.vertical.task_builder import TableInspection, check_width
from ..home.dataset_mappings import list_recodes
from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError
from ..learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ..tabular.encoding.missing_inputs import is_missing_marker
from ..tabular.io.file_validation import source_label
from ..tabular.io.table import Table, process_table, quote_cell
from ..tabular.mapping.column_mapping import suggest
from ..tabular.mapping.column_names import ABSENT
from ..tabular.profiling.column_types import (
    CATEGORICAL_TYPES,
    CATEGORY,
    MIN_CATEGORY_ROWS,
    NUMBER,
    NUMERIC_TYPES,
)
from ..tabular.profiling.dataset_profile import profile_source
from ..tabular.profiling.number_format_inference import infer_column_formats
from ..text.cell_text import category_key
from ..text.reading_doubt import attach_doubts, list_doubts
from ..text.user_messages import add_hint, get_options, get_plain_text, suggest_options
from .features import Columns, clip_gross_errors, propose_features
from .identifiers import (
    are_padded_integers,
    describe_partial_matches,
    normalize_identifiers,
    split_holdout,
)
from .privacy_checks import MIN_MATCHES, MIN_SUPPORT, count_support, describe_small_classes

MAX_FILE_ROWS: Final = 8 * MAX_ROWS
"""Maximum number of rows before duplicates are merged, which allows two years of readings at one
per minute.
"""

_OTHER_TARGET: Final = suggest_options("choose another --target", "choose another target", "target")


@dataclass(frozen=True)
class KeyedTable:
    """A party's local table, indexed by the row identifiers on which the parties join their data.

    Missing values are NaN in numeric columns and "" in categorical ones.
    """

    identifiers: list[str]
    columns: Columns
    notes: tuple[str, ...] = ()
    unreadable: Mapping[tuple[str, str], list[int]] = field(default_factory=dict)
    """The file's rows that have other text in place of a number, by column and text."""

    @cached_property
    def _positions(self) -> dict[str, int]:
        return {identifier: position for position, identifier in enumerate(self.identifiers)}

    def locate(self, identifiers: Iterable[str]) -> NDArray[np.intp]:
        """Return the positions of the rows with the given identifiers."""
        return np.array([self._positions[identifier] for identifier in identifiers], np.intp)

    def select(self, identifiers: Iterable[str]) -> Columns:
        """Return the columns of the rows with the given identifiers, in that order."""
        rows = self.locate(identifiers)
        return {name: values[rows] for name, values in self.columns.items()}


def inspect_table(
    settings: TableSettings,
    join: JoinRule,
    model: str | None = None,
    drop: Collection[str] = (),
    kinds: Mapping[str, str] | None = None,
) -> TableInspection:
    """Infer a local table's column types, target classes and size. Raises DataError if it is
    unsuitable for vertical federated learning.
    """
    target, kinds = settings.target, dict(kinds or {})
    if target == settings.join_on:
        raise DataError(
            f"The column {target} cannot be both the identifier and the target.", _OTHER_TARGET
        )
    # Check the identifiers first, so that a table past the limit is refused before it is profiled.
    process_table(settings.source, lambda table: _check_table(table, settings, join, drop))
    if target is not None and model is not None:
        kinds[target] = NUMBER if model == "ridge" else CATEGORY
    profile = profile_source(settings.source, target, kinds)
    classes = () if model == "ridge" else tuple(profile.classes)
    if target is not None and (
        profile.suggested is None or len(classes) == 1 or len(classes) > MAX_OUTPUTS + 1
    ):
        raise DataError(
            f"The target {target} must hold numbers, or 2 to {MAX_OUTPUTS + 1} classes.",
            _OTHER_TARGET,
        )
    types = {
        column.name: column.holds
        for column in profile.columns
        if column.name not in (settings.join_on, target, *drop)
    }
    usable = dict.fromkeys(NUMERIC_TYPES, NUMBER) | dict.fromkeys(CATEGORICAL_TYPES, CATEGORY)
    settings = replace(
        settings,
        columns={name: usable[kind] for name, kind in types.items() if kind in usable},
        classes=classes,
    )
    check_width(len(settings.columns))
    table = load_table(settings, join)
    if len(table.identifiers) < MIN_MATCHES:
        remedy = "use a table with more rows"
        if join.bucket_s:
            remedy = suggest_options(
                f"{remedy}, or a shorter --bucket", f"{remedy}, or a shorter period", "bucket"
            )
        raise DataError(
            f"{source_label(settings.source)} has {len(table.identifiers)} identifiers, but a vertical task needs at least {MIN_MATCHES}.",
            remedy,
        )

    # Training takes a frequent word, such as "pending", for a missing value, and so do predictions.
    words = [
        ":".join(key) for key, rows in table.unreadable.items() if len(rows) >= MIN_CATEGORY_ROWS
    ]
    settings = replace(settings, map=settings.map | dict.fromkeys(words, ABSENT))
    class_rows = _count_class_rows(table, settings, join)

    def count_features(splines: bool) -> int:
        proposed = propose_features(table.columns, settings.columns, splines)
        return sum(count_support(each.encode(table.columns)) >= MIN_SUPPORT for each in proposed)

    width = count_features(splines=False)
    spline_width = count_features(splines=True)
    unused = [f"{name} ({kind})" for name, kind in types.items() if kind not in usable]
    if unused:
        notes = [
            f"Only numbers and categories are used, so these columns are left out: {', '.join(unused)}."
        ]
    else:
        notes = []
    clipped = clip_gross_errors(table.columns, _list_kept_columns(settings.map))
    notes += [_describe_clipping(name, settings.source) for name in clipped]
    is_padded = join.kind == "text" and are_padded_integers(table.identifiers)
    return TableInspection(
        settings,
        len(table.identifiers),
        width,
        spline_width,
        (*table.notes, *notes),
        is_padded,
        class_rows,
    )


def _count_class_rows(table: KeyedTable, settings: TableSettings, join: JoinRule) -> dict[str, int]:
    """Count each class's training rows, assuming that the partners know every identifier.

    Raises DataError if a class is too small for any partner.
    """
    if settings.target is None or not settings.classes:
        return {}
    train, _ = split_holdout(table.identifiers, join)
    counts = Counter(table.select(train)[settings.target])
    class_rows = {label: counts[category_key(label)] for label in settings.classes}
    problem = describe_small_classes(class_rows, MIN_SUPPORT)
    if problem:
        raise DataError(problem, "add rows, or merge or remove these classes in the file")
    return class_rows


def list_confirmed_columns(home: Path, settings: TableSettings) -> list[str]:
    """Return the columns whose outliers the owner has confirmed for the table's dataset."""
    dataset = DatasetRegistry(home).find(settings.original or settings.source)
    saved = {} if dataset is None else list_recodes(dataset.mapping)
    return _list_kept_columns(saved | settings.map)


def _list_kept_columns(mapping: Mapping[str, str]) -> list[str]:
    return [
        key.removesuffix(OUTLIERS_KEY_SUFFIX)
        for key, meaning in mapping.items()
        if key.endswith(OUTLIERS_KEY_SUFFIX) and meaning == KEEP
    ]


def _describe_clipping(name: str, source: str) -> str:
    command = join_words(
        ["chinwag", "data", "add", source, "--map", f"{name}{OUTLIERS_KEY_SUFFIX}={KEEP}"]
    )
    return add_hint(
        f"A few values of {name} lie far from its usual ones, and are clipped unless you have confirmed them.",
        f"If such values are right, run this before the training: {command}",
    )


def load_table(settings: TableSettings, join: JoinRule) -> KeyedTable:
    """Load a party's training table, merging rows with the same join identifier and skipping those
    without an identifier or target.

    Raises DataError if the table is invalid.
    """
    table = process_table(settings.source, lambda table: _read_rows(table, settings, join))
    is_usable = np.array([bool(identifier) for identifier in table.identifiers], bool)
    if settings.target is not None:
        target = table.columns[settings.target]
        if settings.classes:
            is_usable &= np.isin(target, [category_key(label) for label in settings.classes])
        else:
            is_usable &= np.isfinite(target)
    groups: dict[str, list[int]] = {}
    for row in np.flatnonzero(is_usable).tolist():
        groups.setdefault(table.identifiers[row], []).append(row)
    rule = "first" if len(groups) == is_usable.sum() else settings.duplicates or "mean"
    columns = {
        name: _merge_duplicates(values, list(groups.values()), rule)
        for name, values in table.columns.items()
    }
    lacking = "an identifier or a known target" if settings.target else "an identifier"
    if is_usable.all():
        notes = []
    else:
        notes = [f"Rows without {lacking} were skipped: {np.count_nonzero(~is_usable):,}."]
    notes += describe_partial_matches(settings.join_on, groups, join)
    return KeyedTable(list(groups), columns, (*table.notes, *notes), table.unreadable)


def load_prediction_rows(settings: TableSettings, join: JoinRule) -> KeyedTable:
    """Load the rows to predict, in file order, keeping those with a repeated or missing join
    identifier. Raises DataError.
    """
    if (
        not settings.columns
        and (cells := read_identifier_list(settings.source, settings.join_on)) is not None
    ):
        rows = KeyedTable(
            normalize_identifiers(cells, join, settings.timezone, lambda index: f"row {index + 1}"),
            {},
        )
    else:
        settings = replace(settings, target=None, duplicates="first")
        rows = process_table(settings.source, lambda table: _read_rows(table, settings, join))
    if not 0 < len(rows.identifiers) <= MAX_ROWS:
        raise DataError(
            f"A joint prediction takes 1 to {MAX_ROWS:,} rows, not {len(rows.identifiers):,}.",
            "use a file within this limit",
        )
    return rows


def read_identifier_list(source: str, name: str) -> list[str] | None:
    """Return the cells of a text file whose only column is `name`, or None for any other source.

    Such files are handled here because the general table reader requires at least two columns.
    """
    try:
        if not Path(source).is_file():
            return None
        with Path(source).open(encoding="utf-8-sig") as file:
            header = file.readline(1024).strip().strip('"')
            if header.casefold() == name.casefold():
                return [line.strip().strip('"') for line in file if line.strip()]
            return None
    except OSError, ValueError:
        return None


def _locate_column(table: Table, name: str, *, ignores_case: bool = True) -> int:
    """Return the position of the column `name`, or of the only one whose name differs just in case.
    Raises DataError if there is none.
    """
    if name in table.names:
        return table.names.index(name)
    places = [k for k, other in enumerate(table.names) if other.casefold() == name.casefold()]
    if ignores_case and len(places) == 1:
        return places[0]
    if similar := suggest([name], table.names).get(name):
        hint = f" Did you mean {quote_cell(similar)}?"
    else:
        hint = ""
    problem = f"{source_label(table.source)} has no column {quote_cell(name)}; it has {', '.join(table.names[:12])}.{hint}"
    raise DataError(problem, f"chinwag data check {quote(table.source.spelling)}")


def _check_table(
    table: Table, settings: TableSettings, join: JoinRule, drop: Iterable[str]
) -> None:
    """Raise DataError if a column that the owner named is missing, or if the identifiers are
    unusable.
    """
    for name in (settings.join_on, *drop):
        # These columns are excluded from the features by their exact names.
        _locate_column(table, name, ignores_case=False)
    _read_identifiers(table, settings, join)


def _read_identifiers(table: Table, settings: TableSettings, join: JoinRule) -> list[str]:
    """Return the normalized values of the column on which the parties join their tables.

    Raises DataError if that column is missing, or if there are too many rows or forbidden
    duplicates.
    """
    label = source_label(settings.source)
    place = _locate_column(table, settings.join_on)
    may_repeat = settings.duplicates is not None or join.kind == "time"
    cells: list[str] = []
    lines: list[int] = []
    for block in table.blocks():
        cells += block.columns[place]
        lines += block.lines
        if len(cells) > (limit := MAX_FILE_ROWS if may_repeat else MAX_ROWS):
            raise DataError(
                f"{label} has more than {limit:,} rows, the limit of a vertical task.",
                "use a file with fewer rows",
            )
    identifiers = normalize_identifiers(
        cells, join, settings.timezone, lambda index: table.describe_line(lines[index])
    )
    first_lines: dict[str, int] = {}
    for identifier, cell, line in zip(identifiers, cells, lines, strict=True):
        if identifier and first_lines.setdefault(identifier, line) != line and not may_repeat:
            raise DataError(
                f"The identifier {quote_cell(cell)} occurs in lines {first_lines[identifier]} and {line} of {label}.",
                suggest_options(
                    "remove the duplicates, or add --duplicates first, last or mean",
                    "remove the duplicates",
                    "duplicates",
                ),
            )
    if len(first_lines) > MAX_ROWS:
        raise DataError(
            f"{label} has more than {MAX_ROWS:,} identifiers, the limit of a vertical task.",
            suggest_options(
                "use fewer rows or a longer --bucket", "use fewer rows or a longer period", "bucket"
            ),
        )
    return identifiers


def _read_rows(table: Table, settings: TableSettings, join: JoinRule) -> KeyedTable:
    kinds = settings.columns | (
        {settings.target: CATEGORY if settings.classes else NUMBER} if settings.target else {}
    )
    places = {name: _locate_column(table, name) for name in kinds}
    numeric = {table.names[places[name]]: name for name, kind in kinds.items() if kind == NUMBER}
    aliases = {name: local for local, name in numeric.items()}
    table = infer_column_formats(table, aliases | settings.map, used=numeric)
    identifiers = _read_identifiers(table, settings, join)
    pieces: dict[str, list[NDArray[Any]]] = {name: [np.empty(0)] for name in kinds}
    invalid: Counter[str] = Counter()
    unreadable: dict[tuple[str, str], list[int]] = {}
    n_rows = 0
    for block in table.blocks():
        for name, kind in kinds.items():
            cells = block.columns[place := places[name]]
            if kind == NUMBER:
                values, failures = table.parse_numbers(place, cells)
                invalid[name] += len(failures)
                for row in np.flatnonzero(np.isnan(values)).tolist():
                    cell = cells[row]
                    if not is_missing_marker(name, cell, settings.map):
                        unreadable.setdefault((name, cell), []).append(n_rows + row)
            else:
                keys = {cell: category_key(cell, table.has_decimal_comma) for cell in set(cells)}
                values = np.array([keys[cell] for cell in cells], object)
            pieces[name].append(values)
        n_rows += len(block.lines)
    notes = [_reword_mapping_hint(note) for note in table.notes]
    notes += [
        f"Cells of {name} that are not numbers count as missing: {count:,}."
        for name, count in invalid.items()
        if count
    ]
    columns = {name: np.concatenate(pieces.pop(name)) for name in kinds}
    return KeyedTable(identifiers, columns, tuple(notes), unreadable)


def _merge_duplicates(values: NDArray[Any], groups: Sequence[list[int]], rule: str) -> NDArray[Any]:
    """Reduce a column to one value per group of duplicate rows by `rule`: "first", "last" or "mean"
    (the mode, for categories).
    """
    if rule != "mean":
        return values[[rows[0 if rule == "first" else -1] for rows in groups]]
    if values.dtype == object:
        counts = (Counter(filter(None, values[rows])) for rows in groups)
        return np.array([max(count, key=count.__getitem__, default="") for count in counts], object)
    ordered = values[[row for rows in groups for row in rows]]
    group = np.repeat(np.arange(len(groups)), [len(rows) for rows in groups])
    present = np.bincount(group, ~np.isnan(ordered))
    return np.asarray(
        np.bincount(group, np.nan_to_num(ordered)) / np.where(present > 0, present, np.nan)
    )


def _reword_mapping_hint(note: str) -> str:
    """Replace a note's command with the option --map, because `data map` takes no vertical task."""
    entry = get_options(note).get("map")
    if entry is None:
        return note
    hint = f"If that is wrong, offer, create or accept with: --map {quote(entry)}"
    return attach_doubts(add_hint(get_plain_text(note), hint), list_doubts([note]))
