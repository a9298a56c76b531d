"""The `chinwag predict` and `evaluate` commands, which apply a model locally without using the
network.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ...client.models import (
    ExportedModel,
    StoredModel,
    fetch_task_status,
    load_model,
    select_target_model,
)
from ...client.responses import unwrap_response
from ...learning.errors import DataError
from ...reports.importance_display import HEADER, list_importance_rows
from ...reports.metric_display import (
    METRIC_NAMES,
    format_estimate,
    format_number,
    list_advice,
    list_validation_rows,
)
from ...terminal.output import CommandOutput, align_columns, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable, format_list, format_score, plural
from ..datasets.media_options import encoder_option, reject_media_options, text_option
from ..datasets.options import out_option, sheet_option
from ..root_command import FILE_PATH, Command, is_given
from ..tasks.evaluation_options import add_variant_options, resolve_variant
from ..vertical.handlers import predict_jointly
from ..vertical.options import reject_vertical_options, require_all_option, timezone_option
from ..vertical.selection import find_vertical_task
from .forecast_display import reject_forecast
from .long_recordings import window_option

if TYPE_CHECKING:
    from ...learning.encoded_dataset import Rows
    from ...learning.fitted_models import Model
    from ...learning.metrics import Predictions
    from .media_prediction import MediaModel

MAX_CONFUSION_CLASSES = 12
"""Number of classes up to which the confusion matrix fits a terminal. --json always includes it."""

model_file_option = click.option(
    "--model",
    "exported",
    metavar="FILE",
    type=FILE_PATH,
    help="Use an exported model file, in any format, instead of this device's model.",
)

keep_outliers_option = click.option(
    "--keep-outliers",
    metavar="COLUMN",
    multiple=True,
    help="Predict even where the model has learned from nothing like the values of COLUMN.",
)


@click.command(cls=Command, short_help="Make predictions for the rows of a file.")
@click.argument("file")
@click.argument("more_files", metavar="[FILE]...", nargs=-1)
@out_option
@click.option("--task", "name", help="Task whose model to use. Optional if there is only one.")
@click.option(
    "--form",
    type=click.Choice(("plain", "file")),
    default="plain",
    help="plain: comma-separated UTF-8. file: the separator, decimal mark and encoding of FILE. "
    "Spreadsheet formulas are escaped with --form file, and in OUT unless you pass --form plain.",
)
@click.option(
    "--probabilities",
    is_flag=True,
    help="Also add the probability of each class, in columns named probability_CLASS.",
)
@click.option(
    "--explain",
    is_flag=True,
    help="Also add each column's contribution to the answer, in columns named contribution_COLUMN.",
)
@keep_outliers_option
@sheet_option
@model_file_option
@add_variant_options
@require_all_option
@timezone_option
@text_option
@encoder_option
@window_option
def predict(
    file: str,
    more_files: tuple[str, ...],
    target: str,
    name: str | None,
    form: str,
    sheet: str | None,
    exported: Path | None,
    use: str | None,
    personalized: bool,
    require_all: bool,
    timezone: str | None,
    probabilities: bool,
    explain: bool,
    keep_outliers: tuple[str, ...],
    text: str | None,
    encoder: str | None,
    window_s: float | None,
) -> None:
    """Write the rows of FILE with an added `prediction` column. A transformer adds its output
    columns instead.

    A classifier also adds `probability`, which is that of the predicted class and so measures
    confidence, not risk. To rank rows by the risk of one class, use --probabilities.

    With --explain, a row's contributions add up to the difference between its answer and the
    `average` answer for this device's training rows. `scale` names their unit.

    Columns are matched by name, using the mapping from `data map`. FILE may be - for standard
    input, whose lines are answered as they arrive unless you pass --out.

    Empty cells and unknown categories are imputed. A row gets an empty prediction if it has no
    input, or a value that is unreadable or unlike all that the model has learned from. The exit
    code is then 6. A distant value keeps its answer, with a note, if it lies on the side of an
    alarm that the model raises, or if a regression hardly depends on it.

    A model of pictures, sounds or text also takes files and folders, and writes one line per file.
    Its last column, `unfamiliar`, is true for an input that resembles none of the classes. A
    terminal shows "None of these" for it.
    """
    from ...client.training_rows import load_explainer, load_predictor, restore_input_header
    from ...worker.file_prediction import predict_table
    from .input_source import check_output, name_input, open_source, show_progress
    from .input_stream import answer_standard_input, write_rows

    out = get_output()
    check_output(out, target, exported)
    vertical = None if exported else find_vertical_task(out, name, must_be_unique=True)
    if vertical is not None:
        reject_media_options("a vertical task", text, encoder)
        _reject_more_files(more_files)
        _reject_window(window_s)
        if explain:
            raise click.UsageError("A vertical task has no explanations.")
        check_output(out, target, file)
        predict_jointly(
            vertical,
            file,
            target,
            form,
            sheet,
            require_all,
            timezone,
            probabilities=probabilities,
            keep_outliers=keep_outliers,
        )
        return
    reject_vertical_options()
    loaded = load_model(out.home, name, exported, resolve_variant(use, personalized))
    reject_forecast(loaded.task)
    per_target = loaded.per_target
    if probabilities and not any(
        model.task.is_classification for model in (loaded.model, *per_target)
    ):
        message = f"A {loaded.task.model} model has no classes."
        if per_target:
            message = f"No target of {loaded.task.name} that has a model on this device has classes; chinwag status lists the targets."
        raise ControlError(message, "leave out --probabilities", Exit.USAGE)
    chosen_form = form if is_given("form") else None
    predict_source = partial(
        predict_table,
        load_predictor(loaded, keep_outliers),
        target=target,
        form=chosen_form,
        has_several_targets=bool(per_target),
        with_probabilities=probabilities,
        explainer=load_explainer(out.home, loaded) if explain else None,
    )
    media = _open_media_model(out, loaded, text, encoder, sheet)
    if media is None:
        _reject_more_files(more_files)
    if media is None or media.embedding.medium != "sound":
        _reject_window(window_s)
    with explain_missing_inputs(loaded, file):
        if media is not None:
            files = [file, *more_files]
            check_output(out, target, *files)
            count = media.predict(
                files, target, chosen_form, window_s, with_probabilities=probabilities
            )
        elif file == "-" and target == "-":
            answer_standard_input(out, predict_source, sheet)
        else:
            with open_source(name_input(file, target), sheet) as source:
                # A progress display would mix with rows on the same terminal.
                progress = (
                    nullcontext() if target == "-" else show_progress(out, "Predicting", source)
                )
                with progress as on_progress:
                    named = restore_input_header(out.home, loaded, source)
                    table = predict_source(named, on_progress=on_progress)
                    count = write_rows(
                        out,
                        target,
                        table.header,
                        table.rows,
                        table.style,
                        origins=[file if file == "-" else source],
                        is_in_place=table.is_in_place,
                    )
            for note in table.notes:
                out.note(note)
            refused = table.tally.refused
            if refused.error is not None:
                problem = f"No prediction for {len(refused.lines):,} of {plural(count, 'row')}. {refused.error.sentence}"
                raise DataError(problem, refused.error.next)
    if target != "-":
        result = {
            "task": loaded.task.name,
            "rows": count,
            "out": str(Path(target).absolute()),
            **_identify_model(loaded),
        }
        out.print_result(result, f"{plural(count, 'row')} predicted into {target}")
    _note_model(out, loaded)
    for line in loaded.describe_targets() if isinstance(loaded, StoredModel) else ():
        out.note(line)


def _identify_model(loaded: StoredModel | ExportedModel) -> dict[str, Any]:
    """Return the JSON fields that name the model behind an answer."""
    version = {} if loaded.version is None else {"model_version": loaded.version}
    return {"variant": loaded.variant, "epoch": loaded.epoch, **version}


def _open_media_model(
    out: CommandOutput,
    loaded: StoredModel | ExportedModel,
    text: str | None,
    encoder: str | None,
    sheet: str | None,
) -> MediaModel | None:
    """Return the reader of a model's pictures, sounds or texts, or None if it takes a table."""
    from ...learning.embeddings import find_embedding

    embedding = find_embedding(loaded.task)
    if embedding is None:
        reject_media_options(loaded.task.name, text, encoder)
        return None
    from .media_prediction import MediaModel

    return MediaModel(out, loaded, embedding, text, encoder, sheet)


def _reject_window(window_s: float | None) -> None:
    if window_s is not None:
        raise click.UsageError("--window applies only to a model of sounds.")


def _reject_more_files(files: tuple[str, ...]) -> None:
    if files:
        raise click.UsageError(f"This model takes one table, so {files[0]} is one too many.")


@click.command(cls=Command, short_help="Score the model on labelled data.")
@click.argument("file")
@click.option("--task", "name", help="Task whose model to use. Optional if there is only one.")
@sheet_option
@model_file_option
@add_variant_options
@click.option(
    "--target",
    metavar="COLUMN",
    help="For a task with several targets, the one to score (default: the first).",
)
@keep_outliers_option
@text_option
@encoder_option
def evaluate(
    file: str,
    name: str | None,
    sheet: str | None,
    exported: Path | None,
    use: str | None,
    personalized: bool,
    target: str | None,
    keep_outliers: tuple[str, ...],
    text: str | None,
    encoder: str | None,
) -> None:
    """Score the model on FILE, which must include the target column, or on a folder with one
    subfolder per class.

    Each metric has a 95 % interval and the score of a trivial baseline. It covers the rows that
    `predict` answers, and the first line counts the others. A warning counts this device's training
    rows in FILE. For two classes, a table compares several decision thresholds. The last table has
    the columns that clearly matter to the model, unless FILE has training rows.
    """
    from ...client.file_scores import predict_labelled_file
    from ...client.training_rows import count_training_rows, load_predictor, restore_input_header
    from ...learning.importance import compute_importance
    from ...learning.threshold_table import tabulate_thresholds
    from ...local_api.response_model import expand_records
    from .input_source import open_source, show_progress
    from .threshold_display import format_thresholds

    out = get_output()
    variant = resolve_variant(use, personalized)
    loaded = load_model(out.home, name, exported, variant)
    reject_forecast(loaded.task)
    # A threshold applies only to the first target of a task on this device.
    can_choose = exported is None and target in (None, loaded.task.target.name)
    predictor = load_predictor(loaded, keep_outliers)
    if isinstance(loaded, StoredModel):
        loaded = select_target_model(loaded, target)
        predictor = predictor.select_target(loaded.task.target.name)
    elif target not in (None, loaded.task.target.name):
        raise ControlError(f"The exported model does not predict {target!r}.", None, Exit.USAGE)
    if loaded.metric is None:
        raise ControlError(
            f"A {loaded.task.model} model predicts nothing, so there is nothing to score.",
            "chinwag predict FILE",
            Exit.USAGE,
        )
    media = _open_media_model(out, loaded, text, encoder, sheet)
    opened = open_source(file, sheet) if media is None else media.open_labelled(file)
    with opened as source, explain_missing_inputs(loaded, file):
        named = restore_input_header(out.home, loaded, source)
        with show_progress(out, "Scoring", source) as on_progress:
            scored = predict_labelled_file(predictor, named, on_progress)
        rows, predictions, n_refused, sample = scored
        if loaded.task.has_target:
            value = loaded.model.score_predictions(rows.y, predictions.predicted)
            n_trained = count_training_rows(out.home, loaded, rows, source)
        else:
            value = loaded.model.score(rows)
            n_trained = 0
    for note in rows.notes:
        out.note(note)
    result: dict[str, Any] = {
        "task": loaded.task.name,
        "metric": loaded.metric,
        "score": value,
        "rows": len(rows),
        "refused": n_refused,
        "training_rows": n_trained,
        **_identify_model(loaded),
    }
    lines = [
        f"{'R²' if loaded.metric == 'r2' else loaded.metric} {out.strong(format_score(value, loaded.metric))} on {plural(len(rows), 'row')}"
    ]
    if n_refused:
        total = plural(n_refused + len(rows), "row")
        lines.insert(0, f"No prediction for {n_refused:,} of {total}. The scores cover the others.")
    if n_trained:
        lines.append(
            f"Warning: {n_trained:,} of these rows were used for training, so the scores are too optimistic. "
            "For scores on the held-out rows, run: chinwag compare"
        )
    if loaded.task.is_classification:
        is_correct = predictions.predicted == rows.y
        table = [["class", "rows", "right"]]
        result["classes"] = {}
        for index, label in enumerate(loaded.task.target.classes):
            count, hits = int((rows.y == index).sum()), int(is_correct[rows.y == index].sum())
            result["classes"][label] = {"rows": count, "right": hits}
            table.append([label, f"{count:,}", f"{100 * hits / count:.0f} %" if count else "–"])
        lines += align_columns(table)
    if loaded.task.has_target:
        fields, details = _evaluate_predictions(loaded.model, rows, predictions)
        result = result | fields
        lines = lines + details
        thresholds = tabulate_thresholds(loaded.model, predictions)
        result["thresholds"] = expand_records(thresholds)
        if thresholds is not None:
            command = ["chinwag", "model", "use", loaded.task.name, *filter(None, [variant])]
            lines += format_thresholds(thresholds, command if can_choose else [])
        # Training rows would credit the columns that the model has only memorized.
        importance = None if n_trained else compute_importance(loaded.model, sample)
        result |= importance.describe() if importance else {"importance": None}
        if importance is not None:
            ranking = list_importance_rows(importance.shares, importance.intervals)
            lines += ["", *align_columns([HEADER, *ranking])]
    out.print_result(result, *lines)
    _note_model(out, loaded)


def _evaluate_predictions(
    model: Model, rows: Rows, predictions: Predictions
) -> tuple[dict[str, Any], list[str]]:
    """Score a model on labelled rows, and return its metrics and diagnostics both as JSON fields
    and as lines of text.
    """
    from ...learning.metrics import compute_diagnostics
    from ...learning.model_comparison import Comparison
    from ...learning.validation import validate_risks

    comparison = Comparison({"model": model}, rows, rows, predictions={"model": predictions})
    classes = model.task.target.classes
    metrics = comparison.describe("model")
    baseline = comparison.describe("baseline")
    verdict = comparison.judge("model", "baseline")
    diagnostics = compute_diagnostics(comparison.predictions["model"], comparison.positive)
    positive = classes[comparison.positive] if len(classes) == 2 else None
    table = [
        [METRIC_NAMES[name], format_estimate(metrics[name]), format_number(baseline[name]["value"])]
        for name in metrics
    ]
    lines = ["", *align_columns([["metric", "model (95 % interval)", "baseline"], *table])]
    lines.append(
        f"The baseline always predicts this file's {'most frequent class' if classes else 'mean'}."
    )
    lines[-1] += "" if verdict == "better" else " The model is not clearly better."
    lines += [f"The positive class is {positive}."] if positive else []
    validation = None
    if positive is not None:
        probabilities = comparison.predictions["model"].probabilities
        assert probabilities is not None, "a model with classes has probabilities"
        validation = validate_risks(
            rows.y == comparison.positive, probabilities[:, comparison.positive]
        ).describe()
        measures = [row for row in list_validation_rows(validation) if row[0] != "AUC"]
        lines += [
            "",
            *align_columns(measures),
            "Perfect calibration has a slope of 1 and an intercept of 0.",
        ]
    if 0 < len(classes) <= MAX_CONFUSION_CLASSES:
        counts = [
            [label, *(f"{n:,}" for n in row)]
            for label, row in zip(classes, diagnostics["confusion"], strict=True)
        ]
        lines += [
            "",
            "confusion matrix",
            *align_columns([["true \\ predicted", *classes], *counts]),
        ]
    if classes:
        bins = [
            [f"{predicted:.2f}", f"{observed:.2f}", f"{n:,}"]
            for predicted, observed, n in diagnostics["calibration"]
        ]
        lines += ["", "calibration", *align_columns([["predicted", "observed", "rows"], *bins])]
    return {
        "metrics": metrics,
        "baseline": baseline,
        "versus_baseline": verdict,
        "positive": positive,
        "validation": validation,
        **diagnostics,
    }, lines


def _note_model(out: CommandOutput, loaded: StoredModel | ExportedModel) -> None:
    """Print to stderr which model made the predictions, and suggest another if its test scores are
    clearly better.
    """
    from ...client.task_lookup import describe_model_caveat
    from ..tasks.status import describe_waiting_classes

    if isinstance(loaded, StoredModel):
        caveat = describe_model_caveat(loaded.saved, loaded.task_id, loaded.task)
        for warning in filter(None, (caveat, loaded.fallback_note)):
            click.echo(escape_unprintable(warning), err=True)
    if out.is_json:
        return
    out.note(f"model: {loaded.about()}")
    if isinstance(loaded, StoredModel) and "variant" not in loaded.model.about:
        status = fetch_task_status(out.home, loaded)
        if status and status.classes:
            waiting, command = describe_waiting_classes(status, status.classes)
            if command is not None:
                out.note(f"{waiting}. Run: {command}")
        assessment = status and status.assessment
        if assessment:
            for advice in list_advice(
                loaded.task.name, unwrap_response(assessment), loaded.table.serving
            ):
                out.note(advice)


@contextmanager
def explain_missing_inputs(loaded: StoredModel | ExportedModel, file: str) -> Iterator[None]:
    """Convert a ColumnMismatch for `file` to a ControlError whose remedy concerns that file.

    The mismatch itself suggests `chinwag data map`, which would change how the training rows are
    read.
    """
    from ...tabular.mapping.column_mapping import ColumnMismatch

    try:
        yield
    except ColumnMismatch as error:
        # The file must use the owner's names for the columns, which may differ from the task's.
        missing = {
            loaded.mapping.get(name, name): error.suggested.get(name) for name in error.missing
        }
        renames = {name: similar for name, similar in missing.items() if similar in error.found}
        absent = [name for name in missing if name not in renames]
        label = "The input" if file == "-" else file
        problem = f"{label} has no column {format_list(missing)}, which the model of {loaded.task.name} needs. It has {format_list(error.found)}."
        if 2 * len(absent) > len(error.wanted):
            remedy = (
                "check that this is the right file, or choose another model with --task or --model"
            )
        else:
            remedy = _suggest_columns(renames, absent)
        raise ControlError(problem, remedy, Exit.SCHEMA) from None


def _suggest_columns(renames: Mapping[str, str | None], absent: Collection[str]) -> str:
    """Say which columns of the file to rename and which to add."""
    steps = []
    if renames:
        pairs = [f"{similar} to {name}" for name, similar in renames.items()]
        steps.append(f"rename {format_list(pairs)} if the meaning and the unit are the same")
    if absent:
        steps.append(f"add {format_list(absent)}")
    return "in the file, " + ", and ".join(steps)
