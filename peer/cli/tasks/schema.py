"""The columns, target and model of a new task, as inferred from the author's data file and the
options of `chinwag task new`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import click

from protocol.cards.task_definitions import TaskDefinitions
from protocol.model_registry import KINDS

from ...drafting.task_request import NewTarget
from ...expressions.definition_text import format_derived_columns
from ...expressions.task_definitions import list_leaking_columns
from ...home.dataset_mappings import describe_saved_mapping, list_recodes
from ...home.datasets import DatasetRegistry, WithheldColumns
from ...learning.measurement_units import needs_unit_conversion
from ...tabular.mapping.column_names import UNIT_KEY_SUFFIX
from ...tabular.profiling.column_inference import infer_definitions
from ...tabular.profiling.column_profile import MAX_INTEGER_CLASSES
from ...tabular.profiling.column_types import CATEGORY, DATE, PARTS
from ...tabular.profiling.dataset_profile import CardFields, DataReport, derive_card_fields
from ...terminal.output import CommandOutput
from ...text.cell_text import find_similar_name
from ...text.errors import ControlError, Exit
from ...worker.dataset_registration import load_saved_mapping
from ...worker.remembered_headers import restore_header
from ..datasets.profile_cache import load_profile
from .evaluation_options import get_evaluation_fields
from .rare_classes import settle_rare_classes

if TYPE_CHECKING:
    from .option_records import NewOptions


@dataclass(frozen=True, slots=True)
class TableSchema:
    """The author's table, and the features and target that a task would use.

    `dropped` names the columns that the options exclude. `mapping` is the column mapping with which
    the author joins the task.
    """

    profile: DataReport
    fields: CardFields
    dropped: frozenset[str]
    mapping: dict[str, str]
    definitions: TaskDefinitions | None = None


def add_saved_choices(out: CommandOutput, source: str, chosen: NewOptions) -> NewOptions:
    """Return the options of `task new`, completed with the recodes and units that the source's
    dataset has saved.

    The options take precedence. A note names the saved entries that apply.
    """
    saved = load_saved_mapping(out.home, source)
    meanings = list_recodes(saved) | dict(chosen.meanings)
    units = saved.units | dict(chosen.units)
    entries = meanings | {name + UNIT_KEY_SUFFIX: unit for name, unit in units.items()}
    given = {*dict(chosen.meanings), *(name + UNIT_KEY_SUFFIX for name, _ in chosen.units)}
    out.print_info(*describe_saved_mapping(entries, given))
    return replace(chosen, meanings=tuple(meanings.items()), units=tuple(units.items()))


def infer_schema(out: CommandOutput, source: str, chosen: NewOptions) -> TableSchema:
    """Read the file `source` and infer a task's columns from it. Raises DataError or ControlError
    if the options do not fit the file.
    """
    target = _choose_target(out, chosen)
    units = dict(chosen.units)
    chosen, shared, device_withheld = separate_withheld(out, chosen)
    source = restore_header(out.home, source)
    definitions = infer_definitions(
        source,
        chosen.define,
        chosen.where,
        kinds=dict(chosen.kinds),
        recodes=dict(chosen.meanings),
        units=units,
    )
    profile = _load_profile(out, source, target, chosen.model, chosen, definitions)
    for column in [
        *units,
        *dict(chosen.ranges),
        *_list_dropped_columns(chosen),
        *chosen.keep,
    ]:
        _require_column(column, [each.name for each in profile.columns])
    leaking = _list_leaking_columns(definitions, target, chosen)
    needed = [target, *list_targets(chosen)]
    needed += [column.name for column in definitions.columns] if definitions else []
    withheld = device_withheld.select(column.name for column in profile.columns)
    leave_out_withheld(out, withheld, needed)
    chosen = replace(chosen, drop=(*chosen.drop, *leaking, *withheld))
    dropped = _list_dropped_columns(chosen)
    # A column of many values changes neither the model nor the allowance for blanks.
    uncounted = profile.list_many_valued()
    fields = _derive_fields(
        profile,
        target,
        chosen.model,
        list_named_classes(profile, chosen),
        chosen,
        min_classes=1,
        uncounted=uncounted,
    )
    if leaking:
        note = f"Left out, because they would give away the target: {', '.join(leaking)}. To use one anyway, add --keep COLUMN."
        fields = replace(fields, notes=(*fields.notes, note))

    mapping = dict(chosen.meanings) | shared
    for feature in fields.columns:
        # A unit given with --unit states or corrects that of the file, so the values must not be
        # converted, and the dataset keeps it.
        if feature.name in units and (
            not feature.unit or needs_unit_conversion(feature.unit, units[feature.name])
        ):
            mapping[feature.name + UNIT_KEY_SUFFIX] = units[feature.name]
    for source_column in definitions.columns if definitions is not None else ():
        if source_column.name in units and source_column.unit == units[source_column.name]:
            mapping[source_column.name + UNIT_KEY_SUFFIX] = units[source_column.name]
    return TableSchema(profile, fields, frozenset(dropped), mapping, definitions)


def separate_withheld(
    out: CommandOutput, chosen: NewOptions
) -> tuple[NewOptions, dict[str, str], WithheldColumns]:
    """Return the options without the entries of --map that share a withheld column, those entries,
    and the columns that stay withheld.
    """
    withheld = DatasetRegistry(out.home).load_withheld()
    shared = {name: name for name, local in chosen.meanings if name == local and name in withheld}
    meanings = tuple(entry for entry in chosen.meanings if entry[0] not in shared)
    released = WithheldColumns.from_names(shared)
    remaining = WithheldColumns.from_names(name for name in withheld.names if name not in released)
    return replace(chosen, meanings=meanings), shared, remaining


def leave_out_withheld(out: CommandOutput, withheld: list[str], needed: list[str | None]) -> None:
    """Say which withheld columns a new task lacks. Raises ControlError if it needs one of them."""
    for name in withheld:
        if name in needed:
            remedy = out.settings.extend_command("--map", f"{name}={name}")
            sentence = f"The task needs the column {name}, which you withhold."
            raise ControlError(sentence, remedy, Exit.REFUSED)
    if withheld:
        advice = "To use one in this task, add --map COLUMN=COLUMN."
        out.print_info(f"Left out, because you withhold them: {', '.join(withheld)}. {advice}")


def _list_leaking_columns(
    definitions: TaskDefinitions | None, target: str | None, chosen: NewOptions
) -> list[str]:
    """Return the columns that are left out because the targets depend on them, or they on a target.
    --keep exempts a column.
    """
    targets = list_targets(chosen) or [target or ""]
    leaking = [] if definitions is None else list_leaking_columns(definitions, targets)
    for name in chosen.keep:
        if name not in leaking or name in chosen.drop:
            raise click.UsageError(
                f"--keep {name} has no effect. It applies to a column that a definition of the target would leave out."
            )
    if definitions is None:
        named = []
    else:
        named = [
            *(column.name for column in definitions.columns),
            *format_derived_columns(definitions),
        ]
    return [name for name in leaking if name in named and name not in (*chosen.keep, *chosen.drop)]


def infer_extra_target(
    out: CommandOutput,
    task: str,
    source: str,
    name: str,
    chosen: NewOptions,
    definitions: TaskDefinitions | None = None,
) -> tuple[NewTarget, list[str]]:
    """Return the classes or the declared range of a further target column, and the warnings about
    the classes that it omits.
    """
    profile = _load_profile(out, source, name, None, chosen, definitions)
    classes = group_values(chosen.texts).get(name, [])
    fields = _derive_fields(profile, name, None, classes, chosen, min_classes=2)
    fields, warnings = settle_rare_classes(out, task, profile, fields, classes, chosen)
    low, high = parse_ranges(chosen.ranges).get(name, (None, None))
    return NewTarget(name, tuple(fields.target.classes), low, high), warnings


def list_named_classes(profile: DataReport, chosen: NewOptions) -> list[str]:
    """Return the classes that --class names. A label of the file may contain commas."""
    labels = [text for text in chosen.classes if text in profile.classes]
    return labels + split_values(text for text in chosen.classes if text not in labels)


def list_targets(chosen: NewOptions) -> list[str]:
    """Return the distinct columns that --target names, in the order given."""
    return list(dict.fromkeys(chosen.target))


def _list_dropped_columns(chosen: NewOptions) -> list[str]:
    """Return the columns that are no features: dropped ones, further targets, and those that split
    or weight the rows.
    """
    evaluation = get_evaluation_fields()
    auxiliary = [evaluation[name] for name in ("split_by", "sample_weight") if evaluation.get(name)]
    return [*chosen.drop, *auxiliary, *list_targets(chosen)[1:]]


def _is_supervised(model: str | None) -> bool:
    return model is None or KINDS[model].has_target


def _choose_target(out: CommandOutput, chosen: NewOptions) -> str | None:
    model = chosen.model
    targets = list_targets(chosen)
    if targets and not _is_supervised(model):
        remedy = out.settings.extend_command("--drop", targets[0])
        raise ControlError(f"{model} predicts nothing, so it has no target.", remedy, Exit.USAGE)
    if targets:
        return targets[0]
    target = out.load_config().rows.target
    if target is None and _is_supervised(model):
        raise ControlError(
            "Specify the column to predict.",
            out.settings.extend_command("--target", "COLUMN"),
            Exit.USAGE,
        )
    return target


def _load_profile(
    out: CommandOutput,
    source: str,
    target: str | None,
    model: str | None,
    chosen: NewOptions,
    definitions: TaskDefinitions | None = None,
) -> DataReport:
    parts = group_values(chosen.parts)
    unknown = [part for values in parts.values() for part in values if part not in PARTS]
    if unknown:
        raise click.UsageError(
            f"{unknown[0]!r} is not a date feature; there are: {', '.join(PARTS)}."
        )
    kinds = (
        dict.fromkeys(group_values(chosen.texts), CATEGORY)
        | dict.fromkeys(parts, DATE)
        | dict(chosen.kinds)
    )
    meanings = dict(chosen.meanings)
    if not _is_supervised(model):
        return load_profile(out, source, None, kinds, meanings, definitions)
    profile = load_profile(out, source, target, kinds, meanings, definitions)
    if target not in kinds and _needs_categorical_target(profile, model):
        return load_profile(
            out, source, target, kinds | {str(target): CATEGORY}, meanings, definitions
        )
    return profile


def _needs_categorical_target(profile: DataReport, model: str | None) -> bool:
    """Return True if the user chose a classifier, but the target column's integer labels were
    detected as a numeric quantity.
    """
    if model is None or KINDS[model].does != "classifies" or profile.classes:
        return False
    target = next(column for column in profile.columns if column.name == profile.target)
    return MAX_INTEGER_CLASSES < target.distinct <= 2 * MAX_INTEGER_CLASSES


def _derive_fields(
    profile: DataReport,
    target: str | None,
    model: str | None,
    classes: Sequence[str],
    chosen: NewOptions,
    min_classes: int,
    uncounted: Sequence[str] = (),
) -> CardFields:
    return derive_card_fields(
        profile,
        model,
        # Exclude the configured target from unsupervised tasks too, because their output may later
        # be used to predict it.
        leave_out={*_list_dropped_columns(chosen), target or ""},
        more_classes=classes,
        min_classes=min_classes,
        more_texts=group_values(chosen.texts),
        keep_single_categories=True,  # Planning removes them unless the card is extensible.
        parts=group_values(chosen.parts),
        is_noisy=chosen.epsilon is not None,
        uncounted=uncounted,
    )


def _require_column(name: str, names: list[str]) -> None:
    if name in names:
        return
    near = find_similar_name(name, names)
    hint = f"did you mean {near!r}?" if near else f"it has {', '.join(names[:12])}."
    raise ControlError(
        f"The file has no column {name!r}; {hint}", "chinwag data check", Exit.SCHEMA
    )


def split_values(options: Iterable[str]) -> list[str]:
    """Flatten comma-separated option values into one list: ["A,B", "C"] becomes ["A", "B", "C"]."""
    return [value.strip() for text in options for value in text.split(",") if value.strip()]


def group_values(options: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Collect comma-separated option values by column: [("ward", "A,B")] becomes {"ward": ["A",
    "B"]}.
    """
    values: dict[str, list[str]] = {}
    for column, text in options:
        values.setdefault(column, []).extend(split_values([text]))
    return values


def parse_ranges(options: Iterable[tuple[str, str]]) -> dict[str, tuple[float, float]]:
    """Parse the values of --range: [("temp", "-40:120")] becomes {"temp": (-40.0, 120.0)}. Raises
    UsageError.
    """
    ranges = {}
    for column, text in options:
        low, _, high = text.partition(":")
        try:
            ranges[column] = (float(low), float(high))
        except ValueError:
            raise click.UsageError(f"{text!r} is not a range; write -40:120.") from None
    return ranges
