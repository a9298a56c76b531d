"""Profiling of a data file: column types, missing values, ranges, classes and problems.

A profile contains minima and maxima, so it stays on the device. `derive_card_fields` extracts only
column names, units, nullability, frequent categories and class names for a task card. Profiling a
file never imports scikit-learn.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from shlex import quote
from typing import Any, Final

import msgspec

from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_record import MAX_COLUMNS, MAX_LOCAL_COLUMNS
from protocol.cards.tasks import DEFAULT_MIN_ROWS, MAX_CLASSES, Column, Target
from protocol.model_registry import KINDS
from protocol.wire import WireError

from ...expressions.definition_text import format_derived_columns
from ...learning.embeddings import parse_embedding
from ...learning.errors import DataError
from ...learning.measurement_units import canonicalize_unit, split_unit_suffix
from ...text.cell_text import find_similar_name, remove_controls
from ...text.reading_doubt import list_doubts
from ...text.user_messages import UserMessage, add_hint
from ..dates.date_coverage import explain_uncovered_cycles
from ..encoding.derived_table import derive_table
from ..io.cells.label_text import fold_label
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.tokenizer import Block
from ..io.file_validation import source_label
from ..io.growing_file_reader import ProgressCallback
from ..io.source_spec import Source, SourceLike
from ..io.table import Table, process_table, quote_cell
from ..mapping.class_label_mapping import card_key, class_key
from ..mapping.column_names import UNIT_KEY_SUFFIX
from ..mapping.column_request import ColumnRequest, MapCommand, request_study_column
from ..mapping.mapped_table import map_table
from ..mapping.unit_conversion import written_unit
from ..train_test_split_keys import may_be_identifier, may_identify_subjects
from .column_profile import (
    MAP_COMMAND,
    TOO_MANY_VALUES,
    ColumnProfiler,
    ColumnReport,
    category_sort_key,
    describe_excluded_columns,
)
from .column_types import (
    CATEGORICAL_TYPES,
    CATEGORY,
    MAX_INFERRED_CATEGORIES,
    NUMBER,
    ROWS_PER_CATEGORY,
    TEXT,
    accepts_encoded_features,
    is_valid_category,
    make_date_columns,
    make_one_hot_columns,
)
from .column_warnings import describe_column
from .high_cardinality_categories import is_personal_name
from .number_format_inference import infer_column_formats
from .profile_recodes import recode_classes, recode_column
from .reshape_suggestions import propose_reshaping

MAX_PAIRWISE_FEATURES: Final = 128
"""Maximum feature count for proposing a model with pairwise products. Beyond it, an exchange
exceeds 70 kB and is slow on small devices.
"""

WIDE_TABLE_MODELS: Final = {"lda": "logistic", "ridge": "linear-sgd"}
"""Models proposed instead when there are too many features for pairwise products."""

MAX_UNIT_BYTES: Final = 32
"""Maximum length of a unit on a task card (SPEC 7.1.6)."""

USABLE_TYPES_TEXT: Final = "numbers, dates or categories"


@dataclass(frozen=True, slots=True)
class DataReport:
    """Summary statistics of a data file and its columns, with the row count per target class
    (`classes`) and a recommended model (`suggested`), if any.
    """

    source: str
    rows: int
    columns: tuple[ColumnReport, ...]
    target: str | None
    classes: dict[str, int]
    suggested: str | None
    problems: tuple[str, ...]
    notes: tuple[str, ...]
    units: dict[str, str] = field(default_factory=dict)
    """Units of the numeric columns, where the file states them."""
    local_columns: tuple[str, ...] = ()
    """The columns that are left out only for their many values, and seem to identify nobody."""

    def to_json(self) -> dict[str, Any]:
        """Return the report as JSON values, with the questions that its notes raise."""
        questions = msgspec.to_builtins(list_doubts(self.notes))
        fields = {name: value for name, value in asdict(self).items() if name != "local_columns"}
        return fields | {"source": Source.parse(self.source).spelling, "questions": questions}

    def list_many_valued(self) -> tuple[str, ...]:
        """Return the columns that are categories by declaration, despite their many values."""
        limit = min(MAX_INFERRED_CATEGORIES, self.rows / ROWS_PER_CATEGORY)
        return tuple(c.name for c in self.columns if c.holds == CATEGORY and c.distinct > limit)


@dataclass(frozen=True, slots=True)
class CardFields:
    """The features, target and model proposed for a new task from a data file, without any counts
    or measurements.

    `notes` are for the task's author. The table's columns `uncounted` do not count towards the
    width from which the defaults change.
    """

    columns: tuple[Column, ...]
    target: Target
    model: str
    alpha: float
    notes: tuple[str, ...] = ()
    uncounted: Collection[str] = ()
    local_columns: tuple[str, ...] = ()


def profile_source(
    source: SourceLike,
    target: str | None = None,
    kinds: Mapping[str, str] | None = None,
    on_progress: ProgressCallback | None = None,
    overrides: Mapping[str, str] | None = None,
    definitions: TaskDefinitions | None = None,
) -> DataReport:
    """Scan a whole source and return its profile.

    `kinds` overrides column types with values from COLUMN_TYPES. `overrides` maps "column:cell" to
    a number, a category or "NA". With `definitions`, the profile covers their population and
    includes their derived columns.
    `on_progress` receives the fraction read. Raises DataError if the source is no table, lacks the
    target, or contradicts `kinds`.
    """

    def profile(table: Table) -> DataReport:
        if definitions is None:
            return _profile_table(table, target, kinds or {}, on_progress, overrides or {})
        derived = _apply_definitions(table, definitions, overrides or {})
        report = _profile_table(derived, target, kinds or {}, on_progress, overrides or {})
        # A computed value is taken as it is, so there is nothing to ask about how it is written.
        computed = derived.names[len(table.names) :]
        questions = [
            note
            for note in report.notes
            if isinstance(note, UserMessage) and note.column in computed and "map" in note.options
        ]
        return replace(report, notes=tuple(note for note in report.notes if note not in questions))

    return process_table(source, profile)


def _apply_definitions(
    table: Table, definitions: TaskDefinitions, overrides: Mapping[str, str]
) -> Table:
    """Return the table that a new task's definitions make of its author's table."""
    columns = tuple(map(request_study_column, definitions.columns))
    *words, option = MAP_COMMAND.split()
    request = ColumnRequest("task", "NAME", columns, MapCommand(tuple(words), option))
    # The units on the card are those of this table, so nothing is converted.
    units = {column.name + UNIT_KEY_SUFFIX: column.unit for column in columns if column.unit}
    mapped = map_table(request, table, {**overrides, **units})
    names = list(format_derived_columns(definitions))
    return derive_table(mapped, definitions, names, keeps_all_columns=True)[0].table


def _profile_table(
    table: Table,
    target: str | None,
    kinds: Mapping[str, str],
    on_progress: ProgressCallback | None,
    overrides: Mapping[str, str],
) -> DataReport:
    target = target and remove_controls(target)
    unknown = [name for name in (target, *kinds) if name is not None and name not in table.names]
    if unknown := [
        *unknown,
        *(key for key in overrides if not any(key.startswith(f"{name}:") for name in table.names)),
    ]:
        shown = ", ".join(table.names[:12]) + (" …" if len(table.names) > 12 else "")
        near = find_similar_name(unknown[0], table.names)
        hint = f" Did you mean {quote_cell(near)}?" if near else ""
        raise DataError(
            f"{table.source.label} has no column {unknown[0]}; it has {shown}.{hint}",
            "check the name of the column",
        )
    table, profilers, first_block = _scan_columns(table, target, kinds, on_progress, overrides)
    rows = profilers[0].rows
    has_timestamps = any(t.has_timestamps for t in profilers)
    for profiler in profilers:
        profiler.table_has_timestamps = has_timestamps
        profiler.check()
    if not any(t.report().is_usable and not t.is_target for t in profilers):
        for profiler in profilers:
            profiler.index_starts = ()
    columns = tuple(recode_column(t.report(), overrides) for t in profilers)
    target_column = next((t for t in profilers if t.name == target), None)
    classes = {}
    suggested = None
    if target_column is not None:
        classes = recode_classes(target_column.classes(rows), target_column.name, overrides)
        if classes:
            suggested = "lda"
        elif target_column.kind == "number":
            suggested = "ridge"
    problems = (
        *propose_reshaping(profilers, first_block),
        *describe_excluded_columns(profilers),
        *_describe_subject_numbers(profilers, first_block),
        *(p for t in profilers for p in t.problems(rows)),
        *_find_problems(rows, columns, target_column, classes),
    )
    notes = (
        *dict.fromkeys(table.notes),
        *(target_column.describe_target_ambiguity(classes) if target_column is not None else ()),
        *(note for t in profilers for note in describe_column(t)),
    )
    return DataReport(
        str(table.source),
        rows,
        columns,
        target,
        classes,
        suggested,
        problems,
        notes,
        _detect_units(table, columns),
        _list_local_columns(profilers, first_block),
    )


def _list_local_columns(profilers: Sequence[ColumnProfiler], block: Block) -> tuple[str, ...]:
    return tuple(
        column.name
        for column, cells in zip(profilers, block.columns, strict=True)
        if column.find_exclusion_reason() == (TOO_MANY_VALUES, CATEGORY)
        and not is_personal_name(column.name)
        and not may_be_identifier(column.name, cells)
        and is_valid_category(column.name)
    )


def _scan_columns(
    table: Table,
    target: str | None,
    kinds: Mapping[str, str],
    on_progress: ProgressCallback | None,
    overrides: Mapping[str, str],
) -> tuple[Table, list[ColumnProfiler], Block]:
    """Profile every column of a table.

    Return the table with its inferred number formats, each column's profiler and the first batch of
    rows.
    """
    profilers: list[ColumnProfiler] = []
    first_blocks: list[Block] = []
    embedding = parse_embedding(table.names[:1])
    is_from_folders = embedding is not None and embedding.text_column is None

    def make_profiler(k: int, form: ColumnFormat) -> ColumnProfiler:
        name, unit = table.names[k], canonicalize_unit(table.units[k]) if table.units else ""
        return ColumnProfiler(
            name,
            form,
            kinds.get(name),
            name == target,
            is_first=k == 0,
            stated_unit=unit,
            has_folder_names=is_from_folders and name == target,
        )

    def add_block(block: Block, forms: Sequence[ColumnFormat]) -> None:
        if not profilers:
            profilers.extend(make_profiler(k, form) for k, form in enumerate(forms))
            first_blocks.append(block)
        for profiler, cells in zip(profilers, block.columns, strict=True):
            profiler.add(cells, table, block)

    inferred = infer_column_formats(
        table, overrides, on_progress, command=MAP_COMMAND, on_block=add_block
    )
    stale = [
        k
        for k, form in enumerate(inferred.forms)
        if form != profilers[k].form or inferred.dialect != table.dialect
    ]
    for k in stale:
        profilers[k] = make_profiler(k, inferred.forms[k])
    for block in inferred.blocks() if stale else ():
        for k in stale:
            profilers[k].add(block.columns[k], inferred, block)
    return inferred, profilers, first_blocks[0]


def _describe_subject_numbers(profilers: Sequence[ColumnProfiler], block: Block) -> list[str]:
    """Return a warning for each feature that seems to number subjects with several rows, although
    its name does not say so.
    """
    return [
        add_hint(
            f"{column.name} may number subjects that have several rows each. If so, a model would memorize them.",
            f"To leave it out and keep each subject's rows together: task new … --split-by {quote(column.name)}",
        )
        for column, cells in zip(profilers, block.columns, strict=True)
        if column.column_type in (NUMBER, CATEGORY, TEXT)
        and not column.is_target
        and not column.declared_type
        if may_identify_subjects(column.name, cells)
    ]


def _detect_units(table: Table, columns: tuple[ColumnReport, ...]) -> dict[str, str]:
    """Return the unit of each numeric column, taken from its cells, the units row or its name."""
    units = {
        c.name: canonicalize_unit(written_unit(table, k)) or split_unit_suffix(c.name)[1]
        for k, c in enumerate(columns)
        if c.low is not None
    }
    return {
        name: unit
        for name, unit in units.items()
        if 0 < len(unit.encode()) <= MAX_UNIT_BYTES and unit.isprintable()
    }


def derive_card_fields(
    report: DataReport,
    model: str | None = None,
    *,
    leave_out: Collection[str] = (),
    more_classes: Collection[str] = (),
    min_classes: int = 2,
    more_texts: Mapping[str, Collection[str]] | None = None,
    parts: Mapping[str, Collection[str]] | None = None,
    keep_single_categories: bool = False,
    is_noisy: bool = False,
    uncounted: Collection[str] = (),
) -> CardFields:
    """Derive a new task's features, target and model from the profile of a data file. Raises
    DataError if no valid task can be built.

    `more_classes` and `more_texts` add classes and categories that occur only on other devices.
    `parts` selects the features, such as weekday, of each date column. `keep_single_categories`
    includes columns with only one frequent local category, to which other devices may add more.
    A task that `is_noisy` skips every undeclared label, so its file may have any number of them.
    `CardFields` explains `uncounted`.
    """
    name = source_label(report.source)
    chosen = model or report.suggested
    has_selection = is_noisy and bool(more_classes)
    if chosen is None or (KINDS[chosen].does == "classifies" and not has_selection):
        _check_class_limit(report)
    if chosen is None or (report.target is None and KINDS[chosen].has_target):
        raise DataError(
            f"Specify which column of {name} to predict.", "chinwag task new NAME --target COLUMN"
        )
    found = [c for c in report.columns if c.name != report.target and c.name not in leave_out]
    many_valued = [c.name for c in found if c.tree_categories and KINDS[chosen].is_boosted]
    found = [
        replace(c, holds="category", texts=c.tree_categories) if c.name in many_valued else c
        for c in found
    ]
    columns: list[Column] = []
    for column in found:
        taken = {c.name for c in report.columns} | {c.name for c in columns}
        more = (more_texts or {}).get(column.name, ())
        features = _build_features(
            name, column, chosen, taken, more, (parts or {}).get(column.name)
        )
        for feature in features:
            if feature.source is None and not feature.is_category:
                columns.append(replace(feature, unit=report.units.get(feature.name)))
            else:
                columns.append(feature)
    if not columns:
        if KINDS[chosen].has_texts:
            of = "text"
        elif not accepts_encoded_features(KINDS[chosen]):
            of = "numbers"
        else:
            of = USABLE_TYPES_TEXT
        short = [
            c
            for c in found
            if c.uncovered_parts and not c.parts and accepts_encoded_features(KINDS[chosen])
        ]
        if short:
            problem = f"The dates in {short[0].name} cover too short a period to learn from, and {name} has no other usable column."
            option = quote(f"{short[0].name}={','.join(short[0].uncovered_parts)}")
            raise DataError(
                problem,
                f"collect more rows; or use them as they are: chinwag task new NAME --parts {option}",
            )
        purpose = (
            f"predict {report.target} from" if KINDS[chosen].has_target else f"learn {chosen} from"
        )
        raise DataError(
            f"{name} has no column of {of} to {purpose}.",
            "check --model, --target and --drop against: chinwag data check",
        )
    if len(columns) > MAX_COLUMNS:
        remedy = "drop the least useful ones: chinwag task new NAME --drop COLUMN --drop COLUMN …"
        raise DataError(
            f"{name} makes {len(columns):,} columns; a task has {MAX_COLUMNS:,} at most.", remedy
        )
    advice = "The card lists these values, so use --drop on any column that identifies people."
    if many_valued:
        notes = [f"Trees also use the most frequent values of {', '.join(many_valued)}. {advice}"]
    else:
        notes = []
    if accepts_encoded_features(KINDS[chosen]) and KINDS[chosen].has_negatives:
        notes += [
            _describe_uncovered_parts(c)
            for c in found
            if c.uncovered_parts and c.name not in (parts or {})
        ]
    counted = [c for c in columns if c.origin not in uncounted]
    if (
        model is None
        and len(counted) > MAX_PAIRWISE_FEATURES
        and any(c.source is not None for c in counted)
    ):
        statement = f"Categories and dates expand to {len(columns)} columns: {WIDE_TABLE_MODELS[chosen]} is proposed, because it sends less data."
        notes.append(add_hint(statement, f"To keep {chosen}, add --model {chosen}."))
        chosen = WIDE_TABLE_MODELS[chosen]
    if keep_single_categories and accepts_encoded_features(KINDS[chosen]):
        columns += _build_single_category_features(found, columns, {c.name for c in report.columns})
    try:
        if KINDS[chosen].has_target:
            target = _build_target(report, chosen, more_classes, min_classes)
        else:
            target = Target("", ())
        local = [name for name in report.local_columns if name not in (*leave_out, *many_valued)]
        return CardFields(
            tuple(columns),
            target,
            chosen,
            KINDS[chosen].alpha,
            tuple(notes),
            uncounted,
            tuple(local[:MAX_LOCAL_COLUMNS]),
        )
    except WireError as error:
        raise DataError(
            f"A name in {name} is not valid on a task card ({error}); rename it in the file."
        ) from None


def _check_class_limit(report: DataReport) -> None:
    """Raise DataError if the target holds more different texts than a task can have classes."""
    column = next((c for c in report.columns if c.name == report.target), None)
    if column and column.kind == "text" and column.distinct > MAX_CLASSES and not report.classes:
        raise DataError(
            f"The target {column.name} of {source_label(report.source)} has too many different "
            f"values: a task has {MAX_CLASSES} classes at most.",
            "merge its rare values in the file, or choose another --target",
        )


def _describe_uncovered_parts(column: ColumnReport) -> str:
    """Return a note on the calendar features that a new task leaves out, with the option that
    includes them.
    """
    reason = explain_uncovered_cycles(column.name, column.date_range, column.uncovered_parts)
    option = quote(f"{column.name}={','.join((*column.parts, *column.uncovered_parts))}")
    return add_hint(reason, f"To include them: task new … --parts {option}")


def _build_single_category_features(
    found: Collection[ColumnReport], used: Collection[Column], names: Collection[str]
) -> list[Column]:
    """Return placeholder features for the columns that have only one frequent category on this
    device.

    Each is an "any other category" indicator. It keeps the column in the task, so that other
    devices can add their categories later.
    """
    origins = {c.origin for c in used}
    features: list[Column] = []
    for column in found:
        if column.has_single_category and column.name not in origins:
            # An invalid name must not prevent a task that works without the column.
            with suppress(WireError):
                features += make_one_hot_columns(
                    column.name, column.texts, {*names, *(c.name for c in (*used, *features))}
                )
    return features[: MAX_COLUMNS - len(used)]


def _build_features(
    file: str,
    column: ColumnReport,
    model: str,
    taken: Collection[str],
    more: Collection[str],
    parts: Collection[str] | None,
) -> tuple[Column, ...]:
    """Return the feature definitions for one table column, or () if the model cannot use it.

    Raises DataError if the protocol does not allow its name.
    """
    kind, is_gappy = KINDS[model], column.missing > 0
    try:
        if kind.has_texts:
            return (
                (Column(column.name, is_gappy, is_category=True),) if column.kind == "text" else ()
            )
        if column.low is not None:
            return (Column(column.name, is_gappy),)
        if not accepts_encoded_features(kind):
            return ()
        if column.holds in CATEGORICAL_TYPES:
            known = {card_key(text) for text in column.texts}
            added = {card_key(text): text for text in more if card_key(text) not in known}
            texts = sorted([*column.texts, *added.values()], key=category_sort_key)
            return make_one_hot_columns(column.name, texts, taken) if len(texts) > 1 else ()
        # The sine and cosine features for hour and season can be negative.
        wanted = [part for part in parts or column.parts if kind.has_negatives or part == "weekday"]
        # A placeholder can be mapped to a missing value only if the task allows missing values.
        return make_date_columns(
            column.name, wanted, taken, is_gappy=is_gappy or column.has_placeholders
        )
    except WireError as error:
        remedy = f"chinwag task new NAME --drop {quote(column.name)}, or rename it in the file"
        raise DataError(
            f"The column {quote_cell(column.name)} in {file} is not valid on a task card ({error}).",
            remedy,
        ) from None


def _build_target(
    report: DataReport, model: str, more_classes: Collection[str], min_classes: int
) -> Target:
    """Build the task's target definition. Raises DataError if the column does not suit the
    model.
    """
    name = source_label(report.source)
    target_column = next(c for c in report.columns if c.name == report.target)
    if KINDS[model].does == "estimates":
        if target_column.kind != "number":
            raise DataError(
                f"{model} predicts a number, and the column {target_column.name} of {name} holds text.",
                "choose a classifier with --model, or another --target",
            )
        return Target(target_column.name, ())
    known = {fold_label(text) for text in report.classes}
    more = {
        fold_label(text): text
        for text in map(class_key, more_classes)
        if fold_label(text) not in known
    }
    classes = tuple(sorted([*report.classes, *more.values()], key=category_sort_key))
    if len(classes) > MAX_CLASSES:
        raise DataError(
            f"{target_column.name} would have {len(classes):,} classes, and a task has {MAX_CLASSES} at most.",
            "give fewer with --class",
        )
    if len(classes) < min_classes:
        amounts = f"amounts, or over {MAX_CLASSES} different values"
        holds = f"only the class {classes[0]}" if classes else amounts
        if 1 < target_column.distinct <= MAX_CLASSES:
            remedy = (
                f"chinwag task new NAME --model {model} --kind {quote(target_column.name)}=category"
            )
        else:
            remedy = None
        raise DataError(
            f"{model} predicts one of several classes, and the column {target_column.name} of {name} holds {holds}.",
            remedy,
        )
    return Target(target_column.name, classes)


def _find_problems(
    rows: int,
    columns: tuple[ColumnReport, ...],
    target_column: ColumnProfiler | None,
    classes: dict[str, int],
) -> list[str]:
    problems = []
    if rows < DEFAULT_MIN_ROWS:
        subject = "1 row is" if rows == 1 else f"{rows:,} rows are"
        problems.append(
            f"{subject} too few: a task requires {DEFAULT_MIN_ROWS} or more before a device contributes."
        )
    if target_column is None:
        return problems
    if not any(c.is_usable and c.name != target_column.name for c in columns):
        problems.append(
            f"There is no column of {USABLE_TYPES_TEXT} to predict {target_column.name} from."
        )
    if target_column.kind == "text" and not classes:
        problems.append(
            f"The target {target_column.name} has more than {MAX_CLASSES} distinct text values, the maximum number of classes."
        )
    if not target_column.numbers and not target_column.category_counts:
        problems.append(f"The target {target_column.name} has no values.")
    if len(classes) == 1:
        problems.append(
            f"Every row has the same {target_column.name}, {next(iter(classes))}; other classes must come from other devices or --class."
        )
    return problems
