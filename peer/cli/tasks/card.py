"""Construction of a task definition from the options of `chinwag task new` and the columns of the local data file."""

from __future__ import annotations

import difflib
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

import click
import msgspec

from protocol.identity import PeerId, format_short_id
from protocol.model_registry import KINDS
from protocol.tasks import Settings, Task
from protocol.wire import WireError

from ...api_client import Control, ControlError, Exit
from ...core.new_task_defaults import TaskChoices, TaskPlan, min_secagg_peers, plan_task
from ...core.tasks.consent_text import describe_update_policies, join_names
from ...core.tasks.summary import check_size, describe
from ...home.config import Home, load_config, load_default_privacy
from ...learning.measurement_units import needs_unit_conversion
from ...tabular.column_profile import MAX_INTEGER_CLASSES
from ...tabular.column_types import CATEGORY, DATE, PARTS
from ...tabular.dataset_profile import CardFields, DataReport, derive_card_fields
from ...tabular.new_task_request import propose_card, with_secure_aggregation
from ...tabular.unit_conversion import UNIT_KEY_SUFFIX
from ...web.requests import NewTask
from ..datasets.profile_cache import load_profile
from ..output import CommandOutput
from .option_hooks import call_hooks

SETTINGS: Final = tuple(Settings.__dataclass_fields__)
"""Model hyperparameters other than the penalty. Each is set by the option of the same name."""


@dataclass(frozen=True, slots=True)
class CardDraft:
    """A task definition that has not been published yet, with the summary and warnings that its author reviews first."""

    request: dict[str, Any]
    summary: dict[str, Any]
    mapping: dict[str, str]
    notes: list[str]
    warnings: list[str]


def draft_card(out: CommandOutput, control: Control, name: str, source: str, chosen: dict[str, Any]) -> CardDraft:
    """Build and validate a task definition from the command options in `chosen` and the columns of the data file `source`."""
    if chosen["ends"] is not None and chosen["ends"] <= time.time():
        raise click.UsageError("The task would be over before it begins.")
    target = _choose_target(out, chosen)
    profile = _load_profile(out, source, target, chosen)
    units, ranges = dict(chosen["units"]), {column: _parse_range(text) for column, text in chosen["ranges"]}
    for column in [*units, *ranges, *chosen["drop"]]:
        _require_column(column, [c.name for c in profile.columns])
    fields = _derive_fields(profile, target, chosen, min_classes=1)
    if notes := (*(profile.notes if chosen["model"] is None else ()), *fields.notes):
        out.print_info(*notes)
    proposed = {"name": name, **propose_card(fields, units=units, ranges=ranges, has_gaps=chosen["has_gaps"]), **_collect_options(chosen)}
    status = _get_status(control)
    if chosen.get("min_version"):
        proposed["min_version"] = chosen["min_version"]
    if chosen.get("extra_targets"):
        proposed["extra_targets"] = [_describe_extra_target(out, source, each, chosen, ranges) for each in chosen["extra_targets"]]
    plan = _plan(out, proposed | chosen.get("submodel_fields", {}), chosen, status)
    card = with_secure_aggregation(plan.card, profile, ranges) if plan.needs_ranges else plan.card
    if card.get("updates") and target in ranges and KINDS[fields.model].does == "estimates":
        card["target"] |= dict(zip(("low", "high"), ranges[target], strict=True))
    if len(fields.target.classes) == 1 and not (card.get("updates") and card["is_extensible"]):
        _derive_fields(profile, target, chosen, min_classes=2)  # Nobody can add a second class, so this raises the usual error.
    call_hooks("edit_card", out, card, chosen)
    task = _validate_card(card)
    if task.epsilon is not None:
        from ...learning.differential_privacy.error_forecast import describe_expected_error

        out.print_info(*describe_expected_error(task, profile.rows))
    out.print_info(*_describe_unused_columns(task, profile, chosen["drop"]))
    summary = describe(bytes(32), task) | {"author": "", "created": None}
    # A unit given with --unit corrects the one in the file's header, so the values must not be converted.
    corrected = [c.name for c in fields.columns if c.unit and needs_unit_conversion(c.unit, units.get(c.name, c.unit))]
    mapping = dict(chosen["meanings"]) | {column + UNIT_KEY_SUFFIX: units[column] for column in corrected}
    return CardDraft(card, summary, mapping, _describe_privacy(task, plan.open_reason, status), plan.warnings)


# Columns and target


def _describe_unused_columns(task: Task, profile: DataReport, dropped: Iterable[str]) -> list[str]:
    """Return messages that name the columns which were automatically excluded from a supervised task's features."""
    used = {*dropped, task.target.name, *(each.name for each in task.extra_targets or ()), *(column.origin for column in task.columns)}
    if not task.has_target or not (unused := [column for column in profile.columns if column.name not in used]):
        return []
    notes = [f"Not used: {', '.join(column.name for column in unused)}. `chinwag data check` gives the reasons."]
    if task.uses_ledger and task.is_extensible and (single := [column.name for column in unused if column.has_single_category]):
        notes.append(f"Add --propose to keep {', '.join(single)}, to which other devices can add categories.")
    return notes


def _is_predicting(chosen: Mapping[str, Any]) -> bool:
    return chosen["model"] is None or KINDS[chosen["model"]].has_target


def _choose_target(out: CommandOutput, chosen: Mapping[str, Any]) -> str | None:
    if chosen["target"] and not _is_predicting(chosen):
        remedy = out.settings.extend_command("--drop", chosen["target"])
        raise ControlError(f"{chosen['model']} predicts nothing, so it has no target.", remedy, Exit.USAGE)
    target: str | None = chosen["target"] or load_config(Home(out.home)).rows.target
    if target is None and _is_predicting(chosen):
        raise ControlError("Specify the column to predict.", out.settings.extend_command("--target", "COLUMN"), Exit.USAGE)
    return target


def _load_profile(out: CommandOutput, source: str, target: str | None, chosen: Mapping[str, Any]) -> DataReport:
    texts, parts, is_predicting = group_values(chosen["texts"]), group_values(chosen["parts"]), _is_predicting(chosen)
    if unknown := [part for values in parts.values() for part in values if part not in PARTS]:
        raise click.UsageError(f"{unknown[0]!r} is not a date feature; there are: {', '.join(PARTS)}.")
    kinds = dict.fromkeys(texts, CATEGORY) | dict.fromkeys(parts, DATE) | dict(chosen["kinds"])
    values = dict(chosen["meanings"])
    profile = load_profile(out, source, target if is_predicting else None, kinds, values)
    if is_predicting and target not in kinds and _needs_categorical_target(profile, chosen["model"]):
        profile = load_profile(out, source, target, kinds | {str(target): "category"}, values)
    return profile


def _derive_fields(profile: DataReport, target: str | None, chosen: Mapping[str, Any], min_classes: int) -> CardFields:
    return derive_card_fields(
        profile,
        chosen["model"],
        # Exclude the configured target from unsupervised tasks too, because their output may later be used to predict it.
        leave_out={*chosen["drop"], target or ""},
        more_classes=split_values(chosen["classes"]),
        min_classes=min_classes,
        more_texts=group_values(chosen["texts"]),
        # Planning removes them unless the card is secure and extensible. Scripts keep their columns unless they pass --propose.
        keep_single_categories=bool(chosen["propose"] or not chosen["is_sure"] or (chosen["model"] and KINDS[chosen["model"]].is_boosted)),
        parts=group_values(chosen["parts"]),
    )


def _describe_extra_target(
    out: CommandOutput, source: str, name: str, chosen: Mapping[str, Any], ranges: Mapping[str, tuple[float, float]]
) -> dict[str, Any]:
    """Return the name and the classes or numeric range of an additional target column in a multi-target task."""
    options = {**chosen, "model": None, "classes": group_values(chosen["texts"]).get(name, ())}
    target = _derive_fields(_load_profile(out, source, name, options), name, options, min_classes=2).target
    return {"name": name, "classes": list(target.classes), **dict(zip(("low", "high"), ranges.get(name, ()), strict=False))}


def _needs_categorical_target(profile: DataReport, model: str | None) -> bool:
    """Return True if the user chose a classifier, but the target column's integer labels were detected as a numeric quantity."""
    if model is None or KINDS[model].does != "classifies" or profile.classes:
        return False
    target = next(column for column in profile.columns if column.name == profile.target)
    return MAX_INTEGER_CLASSES < target.distinct <= 2 * MAX_INTEGER_CLASSES


# Privacy and start condition


def _get_status(control: Control) -> dict[str, Any]:
    """Fetch the daemon's status, filling in a placeholder member list if the daemon is too old (0.2.0) to report one."""
    status = control.get("/status")
    if "members" not in status:
        older = {"id": "", "is_online": True, "is_capable": True, "is_current": False}
        status["members"] = [older | {"name": f"device {k + 2}"} for k in range(status["summing_peers"])]
    if any(task.get("is_included") for task in status.get("tasks", ())):
        status["cards"] = control.get("/tasks")["tasks"]
    return status


def _plan(out: CommandOutput, card: Mapping[str, Any], chosen: Mapping[str, Any], status: Mapping[str, Any]) -> TaskPlan:
    """Complete a new task's definition by deciding whether it uses secure aggregation and which devices must join before training.

    In a terminal, the user may be prompted for choices that the command line leaves open.
    """
    if chosen["privacy"] == "open" and (chosen["updates"] or chosen["expect"]):
        raise click.UsageError("--updates and --expect apply only to secure aggregation, not to --privacy open.")
    members = status["members"]
    expected = [_find_member(status, name) for name in chosen["expect"]] or None
    default = load_default_privacy(Home(out.home))
    choices = TaskChoices(chosen["privacy"], chosen["updates"], chosen["min_peers"], expected, chosen["propose"], default)
    plan = plan_task(card, choices, status)
    if not plan.card.get("updates") or chosen["is_sure"] or not out.is_terminal:
        return plan
    if choices.updates is None:
        policies = describe_update_policies(min_secagg_peers(chosen["colluders"]))
        out.print_info(*policies.values())
        choices = replace(choices, updates=click.prompt("Update policy", type=click.Choice(list(policies)), default="batched"))
    offline = [member["name"] for member in members if member["is_current"] and not member["is_online"]]
    if offline and expected is None and choices.min_peers is None:
        out.print_info(f"Offline now: {join_names(offline)}.")
        if click.confirm("Should the first model wait for them, for up to 24 hours?", default=True):
            choices = replace(choices, expected=[member["id"] for member in members if member["is_current"]])
    return plan_task(card, choices, status)


def _find_member(status: Mapping[str, Any], reference: str) -> str:
    """Resolve a device's name, short id or full id to its full id. Raise ControlError unless exactly one device matches."""
    names = {status["peer"]: status["name"]} | {member["id"]: member["name"] for member in status["members"] if member["id"]}
    matches = [id for id, name in names.items() if reference in (name, id, format_short_id(PeerId(bytes.fromhex(id))))]
    if len(matches) != 1:
        problem = (
            f"{len(matches)} devices are called {reference!r}; name one by its id." if matches else f"No device is called {reference!r}."
        )
        raise ControlError(problem, "chinwag peers", Exit.USAGE)
    return str(matches[0])


def _describe_privacy(task: Task, open_reason: str | None, status: Mapping[str, Any]) -> list[str]:
    """Return sentences that say whether a new task uses secure aggregation and when training starts.

    `open_reason` explains why secure aggregation is unavailable, and is None if the author turned it off.
    """
    if not task.has_private_sums:
        return [f"The task is open, so others see a single device's statistics: {open_reason}."] if open_reason else []
    begins = f"Learning begins once {task.thresholds.min_peers} devices take part; change this with --min-peers."
    if expected := [member["name"] for member in status["members"] if bytes.fromhex(member["id"]) in (task.expected or ())]:
        begins = (
            f"Learning needs {task.thresholds.min_peers} devices, and waits for an answer from {join_names(expected)} for 24 hours or "
            "until you run chinwag task start."
        )
    seen = "totals over groups of devices" if task.has_submodels else "the total of all devices"
    return [f"The task uses secure aggregation: the others see only {seen}. {begins}"]


# Options


def _collect_options(chosen: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a task definition that are copied directly from the command options."""
    settings = {name: chosen[name] for name in SETTINGS if chosen.get(name) is not None}
    return {
        "about": chosen["about"],
        **({} if chosen["alpha"] is None else {"alpha": chosen["alpha"]}),
        "encoding": chosen["encoding"],
        "thresholds": {name: chosen[name] for name in ("min_rows", "max_rows", "colluders") if chosen[name] is not None},
        "ends": chosen["ends"],
        **({"settings": settings} if settings else {}),
        **({"is_evaluated": True} if chosen["is_evaluated"] else {}),
    }


def _validate_card(card: dict[str, Any]) -> Task:
    """Validate a draft task definition as the daemon would, and return it as a `Task`. Raise ControlError if it is invalid."""
    try:
        task = msgspec.convert(card, NewTask).build_card(bytes(32), bytes(32), int(time.time()))
        check_size(task)
    except (WireError, msgspec.ValidationError) as error:
        raise ControlError(f"The task cannot be created: {error}.", "chinwag task new --help", Exit.USAGE) from None
    return task


def split_values(options: Iterable[str]) -> list[str]:
    """Flatten comma-separated option values into one list: ["A,B", "C"] becomes ["A", "B", "C"]."""
    return [value.strip() for text in options for value in text.split(",") if value.strip()]


def group_values(options: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Collect comma-separated option values by column: [("ward", "A,B")] becomes {"ward": ["A", "B"]}."""
    values: dict[str, list[str]] = {}
    for column, text in options:
        values.setdefault(column, []).extend(split_values([text]))
    return values


def _parse_range(text: str) -> tuple[float, float]:
    low, _, high = text.partition(":")
    try:
        return float(low), float(high)
    except ValueError:
        raise click.UsageError(f"{text!r} is not a range; write -40:120.") from None


def _require_column(name: str, names: list[str]) -> None:
    if name not in names:
        near = difflib.get_close_matches(name, names, 1)
        hint = f"; did you mean {near[0]!r}?" if near else f"; it has {', '.join(names[:12])}."
        raise ControlError(f"The file has no column {name!r}{hint}", "chinwag data check", Exit.SCHEMA)
