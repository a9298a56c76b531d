"""The `chinwag model` command, which selects the served model and exports it for use in other
programs.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import msgspec

from ... import __version__
from ...client.models import (
    VARIANTS,
    StoredModel,
    fetch_task_status,
    find_published_result,
    load_served_model,
    load_stored_model,
    open_model_servers,
    select_target_model,
    store_chosen_model,
)
from ...client.task_lookup import has_saved_task, load_saved_task, open_data_sources
from ...reports.metric_display import describe_serving
from ...terminal.output import get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable, format_bytes, plural
from ..output_option import OUTPUT_FILE
from ..root_command import Command, Group
from ..tasks.evaluation_options import OPTIONS, add_variant_options, resolve_variant
from .compare import compare
from .history import choose_version, history, summarize_versions
from .predict import evaluate
from .scores import scores
from .token import token

FORMATS = ("safetensors", "npz", "onnx", "skops", "lightgbm")


@click.group(cls=Group)
def model() -> None:
    """Evaluate, compare, choose or export a trained model."""


model.add_command(evaluate)
model.add_command(compare)
model.add_command(scores)
model.add_command(history)
model.add_command(token)


@model.command("use", cls=Command, short_help="Choose the model that this device serves.")
@click.argument("task")
@click.argument("use", type=click.Choice([*VARIANTS, "mixture"]), required=False)
@click.option("--class-weight", **OPTIONS["--class-weight"])
@click.option("--threshold", **OPTIONS["--threshold"])
@click.option("--positive", **OPTIONS["--positive"])
@click.option(
    "--version",
    type=click.IntRange(min=1),
    metavar="N",
    help="Pin a kept model that chinwag model history lists.",
)
@click.option("--latest", is_flag=True, help="Serve the newest model, and end a pin or a hold.")
def use_model(task: str, version: int | None, latest: bool, **choices: Any) -> None:
    """Choose the model of TASK that this device serves in commands, on the page and over REST and
    MQTT. Without a choice, show it.

    \b
    shared        the model that all devices trained together
    personalized  the shared model, corrected on this device's training rows
    local         a model of this device's training rows only
    best          whichever of these wins in cross-validation on those rows
    auto          best, plus local trees where they clearly help (recommended)
    mixture       for a forecast, the shared model mixed with simple forecasts

    The choice is local and sends nothing. Class weights and the threshold change the predicted
    class, not the probabilities. If you publish predictions, those of any other model
    reveal more about your rows than those of the shared one.

    With --version, these variants build on a kept shared model. The pin lasts until --latest, or
    until rows are withdrawn or the task is revised.
    """
    from ...home.config import TaskTable
    from ...learning.fitted_models import POSITIVE_CLASS
    from ...schemas.requests import ServingChoice
    from .mixture_choice import choose_forecast_method, print_forecast_method

    out = get_output()
    if version is not None and latest:
        raise ControlError("Give either --version or --latest.", None, Exit.USAGE)
    if (
        task in (*VARIANTS, "mixture")
        and choices["use"] is None
        and not has_saved_task(out.home, task)
    ):
        choices["use"] = task  # `chinwag model use best` refers to the only task.
        task = load_saved_task(out.home, None)[1].name
    task_id, card, saved = load_saved_task(out.home, task)
    sources = open_data_sources(out.home, saved)
    before = sources.table(task_id, card.name)
    description = {"name": card.name, "target": card.target.name, "classes": card.target.classes}
    if version is not None or latest:
        ServingChoice(**choices).apply(before, description)  # Refuse before anything changes.
        choose_version(out.home, task, version)
        task_id, card, saved = load_saved_task(out.home, task)
    if card.forecast is not None or choices["use"] == "mixture":
        use = choices.pop("use")
        table = choose_forecast_method(
            card, ServingChoice(**choices).apply(before, description), use
        )
        if table != before:
            sources.save_table(task_id, card.name, before, table, is_name_taken=False)
        print_forecast_method(out, card, table)
        return
    table = ServingChoice(**choices).apply(before, description)
    lines = [f"{out.strong(card.name)}: this device serves {describe_serving(table.serving)}."]
    if card.clusters and table.variant == "shared":
        lines.append(
            "While no cluster fits this device, a model of its own rows takes its place, except with predict --use shared."
        )
    versions = summarize_versions(out.home, task_id, card, saved)
    if versions.is_notable:
        lines.append(str(versions.summary))
    elif latest:
        lines.append("It serves the newest model.")
    served = None
    has_model = find_published_result(saved, task_id, card) is not None
    if has_model and table.serving != TaskTable().serving:
        stored = load_stored_model(out.home, task, table.variant)
        servers = open_model_servers(out.home, stored, table.serving)
        abouts = {
            shared.task.target.name: server.select(shared, serving).about
            for shared, server, serving in servers
        }
        served = next(iter(abouts.values())).get("variant", "shared")
        lines += _describe_choices(stored, abouts, table.serving)
        positive = abouts.get(card.target.name, {}).get(POSITIVE_CLASS)
        if positive and table.positive is None:
            sources.save_positive(task_id, card.name, positive)
        table = msgspec.structs.replace(table, positive=positive or table.positive)
    if table != before:
        sources.save_table(task_id, card.name, before, table, is_name_taken=False)
        if has_model:
            store_chosen_model(out.home, task)
    result = {
        "task": card.name,
        **table.serving,
        "served": served if table.variant in ("best", "auto") else table.variant,
    }
    if versions.models:
        result["model_version"] = versions.pinned or versions.held
    out.print_result(result, *lines)
    out.next(shlex.join(["chinwag", "compare", task]) if card.has_target else None)


def _describe_choices(
    stored: StoredModel, abouts: Mapping[str, Mapping[str, Any]], serving: Mapping[str, Any]
) -> list[str]:
    """Describe the effect of the `serving` settings, given the metadata of the served model of each
    target that has local labels.
    """
    rule = abouts.get(stored.task.target.name, {}).get("decision_rule")
    lines = [f"It predicts {rule}."] if rule and serving["threshold"] != 0.5 else []
    for name in (each.task.target.name for each in stored.per_target or [stored.model]):
        if name not in abouts:
            lines.append(
                f"These settings do not apply to {name}, because this device has no labels for it."
            )
        elif serving["use"] in ("best", "auto") and abouts[name].get("variant") != "auto":
            suffix = f" for {name}" if stored.per_target else ""
            lines.append(
                f"Cross-validation currently chooses the {abouts[name].get('variant', 'shared')} model{suffix}."
            )
    return lines


@model.command(cls=Command)
@click.argument("task")
@click.option(
    "-o", "--out", "target", required=True, metavar="FILE", type=OUTPUT_FILE, help="Output file."
)
@click.option(
    "--format",
    "form",
    type=click.Choice(FORMATS),
    help="File format (default: from the file extension, otherwise safetensors).",
)
@add_variant_options
@click.option(
    "--best",
    "is_best",
    is_flag=True,
    help="For a custom model, export the weights with the best monitored metric.",
)
@click.option(
    "--with-local",
    is_flag=True,
    help="For a custom model, add the layers that this device keeps to itself.",
)
@click.option(
    "--replaced",
    "is_replaced",
    is_flag=True,
    help="For a custom model, the one with which this device finished apart from the others.",
)
@click.option(
    "--target",
    "column",
    metavar="COLUMN",
    help="For a task with several targets, the one to export (default: the first).",
)
def export(
    task: str,
    target: Path,
    form: str | None,
    use: str | None,
    personalized: bool,
    is_best: bool,
    with_local: bool,
    is_replaced: bool,
    column: str | None,
) -> None:
    """Export the model of TASK to FILE.

    That is the shared model, unless you have chosen another by name. Until a joint model exists,
    the command fails, or on a device that is alone in its network writes the local model under that
    name. A model card is written next to it, as JSON and as HTML.

    \b
    safetensors  the parameters; load them with chinwag predict --model FILE
    npz          the parameters as NumPy arrays
    onnx         a computation graph for ONNX Runtime and other runtimes
    skops        a fitted scikit-learn estimator, stored without pickle
    lightgbm     boosted trees in LightGBM's text format, which SHAP reads

    None of these files contains executable code, so they are safe to open.
    """
    from ...client.file_replacement import is_stream
    from ...client.output_files import OutputWriter, has_signature
    from ...client.task_lookup import describe_model_caveat
    from ...core.model_jobs import explain_missing_joint_model
    from ...learning.export.formats import (
        can_reveal_rows,
        list_derived_inputs,
        list_encoded_inputs,
        prepare_export,
        serialize_model,
    )
    from ...reports.card_html import render_model_card
    from ..tasks.custom_models import export_custom
    from .participants import load_device_names

    out = get_output()
    extension = target.suffix.removeprefix(".")
    if form is None and extension and extension not in FORMATS:
        raise ControlError(
            f"Unknown format {extension!r}. Choose one of {', '.join(FORMATS)}.",
            f"-o {target.stem}.safetensors",
            Exit.USAGE,
        )
    form = form or extension or "safetensors"
    writer = OutputWriter(out.home)
    writer.check(target)
    if export_custom(
        out, task, target, form, is_best=is_best, with_local=with_local, is_replaced=is_replaced
    ):
        return
    card_path, page_path = target.with_suffix(".json"), target.with_suffix(".html")
    if target in (card_path, page_path):
        raise ControlError(
            "The extensions .json and .html are reserved for the model card.",
            f"-o FILE.{form}",
            Exit.USAGE,
        )
    variant = resolve_variant(use, personalized)
    task_id, definition, saved = load_saved_task(out.home, task, for_model=True)
    table = open_data_sources(out.home, saved).table(task_id, definition.name)
    is_kept_private = variant is None and table.is_variant_private
    if is_kept_private:
        variant = "shared"
    stored = select_target_model(load_served_model(out.home, task, variant), column)
    is_substitute = (variant or table.variant) == "shared" and not stored.has_joint_model
    if is_substitute and len(load_device_names(out.home, saved)) > 1:
        raise explain_missing_joint_model(stored.task.name)
    if is_kept_private and stored.has_joint_model:
        out.note(
            "This device serves the auto model, which can reveal its rows. The file holds the shared model, unless you add --use auto."
        )
    exported, warning = prepare_export(stored.model, form)
    stored = replace(stored, model=exported)
    card = _build_model_card(stored, out.home)
    content = serialize_model(stored.model, form, card, stored.conventions)
    files = {target: content}
    arrays = plural(len(stored.model.arrays()), "array")
    summary = f"{target}: {form}, {arrays}, {format_bytes(len(content))}"
    if not is_stream(target):
        writer.check_unnamed(card_path, is_own=has_signature(card_path, '"took_part": '))
        writer.check_unnamed(page_path, is_own=has_signature(page_path, ">Chinwag model</p>"))
        files[card_path] = (json.dumps(card, indent=2, ensure_ascii=False) + "\n").encode()
        files[page_path] = render_model_card(card).encode()
        summary += f"; {card_path} and {page_path}: model card"
    is_private = can_reveal_rows(stored.model)
    OutputWriter(out.home, origins=[stored.table.source] if is_private else []).write(files)
    result = {
        "task": stored.task.name,
        "format": form,
        "out": str(target.absolute()),
        "card": str(card_path.absolute()) if card_path in files else None,
        "page": str(page_path.absolute()) if page_path in files else None,
        "bytes": len(content),
        "variant": card["variant"],
        "epoch": card["epoch"],
    }
    if stored.version is not None:
        result["model_version"] = stored.version
    out.print_result(result, summary)
    if warning is not None:
        click.echo(escape_unprintable(warning), err=True)
    if not out.is_json:
        out.note(f"model: {stored.about()}")
        if stored.fallback_note:
            out.note(stored.fallback_note)
        caveat = describe_model_caveat(stored.saved, stored.task_id, stored.task)
        if caveat is None or stored.model.about.get("variant", "shared") != "shared":
            out.note(f"This is the {card['variant']} model.")
        if caveat is not None:
            out.note(caveat)
        if is_private:
            out.note(
                "It is fitted to this device's rows, so it may reveal them to whoever receives it."
            )
        has_numbers = stored.conventions is not None and stored.conventions.numbers
        if has_numbers and stored.task.epsilon is None and form != "lightgbm":
            out.note(
                "To read new rows, the file names this device's decimal marks and missing-value codes, and roughly how large each column's values are."
            )
        if encoded := list_encoded_inputs(stored.task, form):
            out.note(
                f"Outside Chinwag, the file takes the features of {', '.join(encoded)} that {card_path} lists, not the columns themselves."
            )
        derived = list_derived_inputs(stored.task)
        if derived:
            out.note(
                f"Outside Chinwag, compute {', '.join(derived)} first. {card_path} has the definitions under derived_columns."
            )
        if form == "lightgbm" and (rule := card.get("decision_rule")):
            out.note(
                f"The file gives probabilities only. To keep the decision rule ({rule}), export to ONNX."
            )


def _build_model_card(stored: StoredModel, home: Path) -> dict[str, Any]:
    """Build the model card, which records the model's description, participants and scores."""
    from ...client.training_rows import describe_test_results
    from ...consent.disclosures import Kind
    from ...consent.task_disclosures import derive_task_record
    from ...schemas.task_headline import is_training
    from .participants import list_participants, load_device_names

    record = derive_task_record(stored.task)
    names = load_device_names(home, stored.saved)
    points = stored.saved.scores.get(stored.task_id, ())
    live = fetch_task_status(home, stored)
    scores: dict[str, Any] = {
        "metric": stored.metric,
        "alone": None,
        "now": None,
        "exchanges": 0,
        "network": None,
    }
    by_target = {}
    if live is not None:
        scores["alone"] = live.alone
        # The joint score is that of the newest model.
        scores["network"] = live.evaluation if stored.kept is None else None
        if live.submodels:
            by_target = {target.name: target.score for target in live.submodels.targets}
    if points:
        scores |= {"now": points[-1].now, "exchanges": points[-1].exchanges}
    if stored.per_target:  # The stored scores are those of the first target.
        scores |= {"alone": None, "now": by_target.get(stored.task.target.name)}
    if stored.model.about.get("variant", "shared") != "shared":
        scores |= {"now": None, "network": None}  # These are the shared model's.
    results = describe_test_results(home, stored, is_training=bool(live and is_training(live)))
    epsilon = stored.task.epsilon
    if round(stored.result.facts["peers"]) == 1:
        epsilon = None  # The local model of a task that still waits has no noise.
    return {
        **stored.model.describe(),
        "variant": stored.variant,
        "id": stored.task_id.hex(),
        "about": stored.task.about,
        "protocol": "secure-aggregation" if stored.task.has_private_sums else stored.task.protocol,
        "epsilon": epsilon,
        "privacy": stored.task.privacy,
        "disclosures": [kind.value for kind in Kind if kind in record.kinds],
        "encoding": stored.task.encoding,
        "epoch": stored.epoch,
        "took_part": list_participants(home, stored, names),
        **results,
        "scores": scores | results.get("scores", {}),
        **_describe_site_validation(stored, names),
        "made": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "version": __version__,
    }


def _describe_site_validation(stored: StoredModel, names: Mapping[bytes, str]) -> dict[str, Any]:
    """Return the model card's field for leave-one-site-out validation, if the task has a result and
    the model is the shared one.
    """
    import msgspec

    from ...analytics.validation_report import read_report

    statistics = stored.saved.results.get((stored.task_id, "statistics"))
    if statistics is None or stored.model.about.get("variant", "shared") != "shared":
        return {}
    report = read_report(stored.task, statistics.arrays, names)
    if report is None:
        return {}
    return {"site_validation": msgspec.to_builtins(report)}
