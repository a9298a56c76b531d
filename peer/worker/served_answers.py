"""The queries that need only the served model: predictions, their input form and exports.

Rows that the user enters are not stored.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task

from ..core.jobs import JobResult
from ..core.model_jobs import (
    REFUSAL,
    DescribeForm,
    ExplainRow,
    ExportModel,
    FilePredicted,
    ModelExported,
    ModelQuery,
    NewestPredicted,
    PredictFile,
    Prediction,
    PredictNewest,
    PredictRow,
    PredictRows,
    RowPredicted,
    RowsPredicted,
    TargetPrediction,
    Values,
)
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.explanations import Explainer
from ..learning.export.formats import prepare_export, serialize_model
from ..learning.fitted_models import Model, Transformer
from ..learning.score_fields import Explanation
from ..learning.stats.sufficient_statistics import Floats
from ..learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ..learning.variants.adapted_models import mark_local_rows
from ..tabular.entered_rows import open_entered_rows
from ..tabular.io.delimited.tokenizer import Block
from ..tabular.io.output_format import write_table
from ..tabular.io.reshaping import FilledRows
from ..tabular.io.source_spec import Source
from ..tabular.loader import PredictionInput, open_to_predict
from ..tabular.refused_rows import RefusedRows
from ..tabular.series.log_tail import ends_in_empty_row
from ..tabular.series.newest_row import NewestRow, drop_overdue_readings, find_newest_row
from ..text.user_messages import add_hint
from .file_prediction import predict_table
from .margins import widen_margin
from .predictor import Output, PredictionRun, Predictor, apply_model
from .served_model import ServedModel, ServedTarget

MAX_EXPLAINED_ROWS: Final = 20
"""The odd rows of a list that get notes of their own. Each costs as much as a hundred others."""


def answer_query(
    served: ServedModel, query: ModelQuery[JobResult], train: Rows | None = None
) -> JobResult:
    """Answer a query. Predictions cover all targets, and an export covers the query's target.

    Only an explanation needs the training rows.
    """
    match query:
        case DescribeForm():
            return served.form
        case ExplainRow():
            explainer = Explainer(served.first.model, train)
            return predict_values(served, query.values, query.keep_outliers, explainer)
        case PredictRow():
            return predict_values(served, query.values, query.keep_outliers)
        case PredictRows():
            return predict_rows(served, query.rows, query.keep_outliers)
        case PredictNewest():
            return predict_last_row(
                served, query.source, query.mapping, is_growing=query.is_growing
            )
        case PredictFile():
            return _predict_file(served, query)
        case ExportModel():
            return _export(served, query)
    raise TypeError(f"a model cannot answer {type(query).__name__}")


def find_target(task: Task, trained: Collection[int], name: str | None) -> int:
    """Return the index of the target `name`, by default the first. Raises DataError unless it is
    among those that are `trained`.
    """
    tasks = list_target_tasks(task)
    indices = {tasks[index].target.name: index for index in trained}
    name = name or task.target.name
    if name not in indices:
        raise DataError(
            f"{task.name} has no model for {name!r}.",
            f"choose one of the targets {', '.join(indices)}",
        )
    return indices[name]


def predict_values(
    served: ServedModel,
    values: Values,
    keep_outliers: Collection[str] = (),
    explainer: Explainer | None = None,
) -> RowPredicted:
    """Predict one entered row with the served model and the local baseline. The columns
    `keep_outliers` may have any value. Raises DataError for an unknown column.
    """
    predictor = served.predictor.keep_outliers(keep_outliers)
    predicted = _predict_together(served, predictor, [values], explainer)
    return msgspec.structs.replace(predicted.rows[0], notes=predicted.notes)


def predict_rows(
    served: ServedModel, rows: Sequence[Values], keep_outliers: Collection[str] = ()
) -> RowsPredicted:
    """Predict entered rows as a file. A reader words its notes for a whole table, so the first odd
    rows are read again, one by one, for their own notes.
    """
    predicted = _predict_together(served, served.predictor.keep_outliers(keep_outliers), rows)
    answers = predicted.rows
    odd = [k for k, each in enumerate(answers) if each.refusal or each.is_doubtful]
    odd += [k for k, each in enumerate(answers) if each.imputed and predicted.notes]
    for k in list(dict.fromkeys(odd))[:MAX_EXPLAINED_ROWS]:
        alone = predict_values(served, rows[k], keep_outliers)
        # Only the whole list can show that a column is in another unit.
        if bool(alone.refusal) == bool(answers[k].refusal):
            answers[k] = msgspec.structs.replace(
                answers[k], notes=alone.notes, refusal=alone.refusal
            )
    return predicted


def _predict_together(
    served: ServedModel,
    predictor: Predictor,
    rows: Sequence[Values],
    explainer: Explainer | None = None,
) -> RowsPredicted:
    run = start_run(served, predictor)
    answers: dict[int, RowPredicted] = {}
    notes: list[str] = []
    for table in open_entered_rows(predictor.task, rows, predictor.training, served.local_columns):
        reader = run.open(table)
        for block in reader.blocks():
            found = _answer_block(
                served, run, reader, block, with_baseline=True, explainer=explainer
            )
            answers.update(zip(block.lines, found, strict=True))
        notes += reader.list_notes()
    notes += run.refused.describe(lambda line: f"row {line} of the entered values")
    return RowsPredicted([answers[line] for line in sorted(answers)], list(dict.fromkeys(notes)))


def start_run(served: ServedModel, predictor: Predictor) -> PredictionRun:
    """Return a run whose advice suits the owner of a daemon."""

    def advise_keeping(column: str) -> str:
        entry = f"{column}{OUTLIERS_KEY_SUFFIX}={KEEP}"
        return f"run: {shlex.join(['chinwag', 'data', 'map', served.task.name, entry])}"

    return PredictionRun(predictor, RefusedRows(advise_keeping))


def predict_last_row(
    served: ServedModel, source: str, mapping: Mapping[str, str], *, is_growing: bool
) -> NewestPredicted:
    """Predict the last row with inputs. Raises DataError if the file is unusable or empty."""
    # A log's newest row is always later than the training rows, and this answer has no notes.
    conventions = served.conventions and served.conventions._replace(date_ranges={}, unlisted={})
    predictor = replace(served, conventions=conventions).build_predictor(mapping)
    table = open_to_predict(predictor.task, source, predictor.mapping, is_growing=is_growing)
    table = drop_overdue_readings(table)
    run = start_run(served, predictor)
    reader = run.open(table)
    newest = find_newest_row(predictor.task, reader)
    if isinstance(table.derived, FilledRows):
        # An earlier row would only repeat the readings that are overdue.
        newest.is_blank |= newest.line != table.derived.rows[-1][0]
    predicted = predict_newest_row(served, run, reader, newest, table.source)
    return msgspec.structs.replace(
        predicted, imputed_margins=served.first.imputed_margins, conventions=conventions
    )


def predict_newest_row(
    served: ServedModel, run: PredictionRun, reader: PredictionInput, newest: NewestRow, log: Source
) -> NewestPredicted:
    """Predict the last row with inputs, unless the later rows of the `log` rule it out."""
    margin = served.targets[0].margin if 0 in served.targets else None
    if newest.has_failed or newest.is_blank or (not newest.is_falling and ends_in_empty_row(log)):
        return NewestPredicted(None, margin)
    row = Block([newest.line], tuple([cell] for cell in newest.cells))
    return NewestPredicted(
        next(_answer_block(served, run, reader, row, with_baseline=False)),
        margin,
        newest.n_rows,
        newest.stale_at,
        newest.written_at,
        newest.has_zone,
        newest.row_at,
    )


def _answer_block(
    served: ServedModel,
    run: PredictionRun,
    reader: PredictionInput,
    block: Block,
    *,
    with_baseline: bool,
    explainer: Explainer | None = None,
) -> Iterator[RowPredicted]:
    """Yield the answer to each row of a block of the reader's mapped table."""
    _, X, outputs = run.predict(reader, block)
    imputed = reader.inputs.list_names(block)
    origins = [column.origin for column in served.task.columns]
    blanked = [frozenset(names).intersection(origins) for names in imputed]
    for row, k in np.argwhere(np.isnan(X)).tolist():
        blanked[row] |= {origins[k]}
    per_target = [
        _answer_target(target, X, output, blanked, with_baseline=with_baseline)
        for target, output in zip(served.targets.values(), outputs, strict=True)
    ]
    measured = {column.name for column in reader.inputs.measured}
    is_doubtful = reader.mark_doubtful(block, X).tolist()
    refusal = REFUSAL
    if len(X) == 1 and (error := run.refused.error) is not None and len(run.refused.lines) == 1:
        refusal = add_hint(error.sentence, f"To get a prediction, {error.next}")
    for row, (line, *answers) in enumerate(zip(block.lines, *per_target, strict=True)):
        first = answers[0] if 0 in served.targets else TargetPrediction("", Prediction(), None)
        is_distant = line in run.refused.distant_lines
        explanation: Explanation | msgspec.UnsetType = msgspec.UNSET
        if explainer is not None and outputs[0].is_answered[row]:
            explanation = explainer.explain(outputs[0].inputs[row])
        yield RowPredicted(
            served.first.variant,
            first.now,
            first.alone,
            targets=answers if served.task.extra_targets else msgspec.UNSET,
            imputed=imputed[row],
            has_inputs=not measured.issubset(imputed[row]),
            is_doubtful=bool(first.now.unfamiliar) or is_doubtful[row] or is_distant,
            is_distant=is_distant,
            refusal=refusal if line in run.refused.lines else None,
            explanation=explanation,
        )


def _answer_target(
    target: ServedTarget,
    X: Floats,
    output: Output,
    blanked: Sequence[frozenset[str]],
    *,
    with_baseline: bool,
) -> list[TargetPrediction]:
    """Return one target's answers, given the inputs that are `blanked` in each row."""
    widened = {
        names: widen_margin(target.margin, target.imputed_margins, names) for names in set(blanked)
    }
    is_local = mark_local_rows(target.model, output.inputs) & (target.local_margin is not None)
    margins = [
        target.local_margin if is_local[row] and not names else widened[names]
        for row, names in enumerate(blanked)
    ]
    now = _format_output(target.model, X, output, margins)
    alone: Sequence[Prediction | None] = [None] * len(X)
    if with_baseline and target.baseline is not None:
        margins = [None if names else target.baseline_margin for names in blanked]
        own = apply_model(target.baseline, X, output.is_answered, {})
        alone = _format_output(target.baseline, X, own, margins)
    name = target.model.task.target.name
    return [TargetPrediction(name, a or Prediction(), b) for a, b in zip(now, alone, strict=True)]


def _format_output(
    model: Model, X: Floats, output: Output, margins: Sequence[float | None]
) -> list[Prediction | None]:
    """Return each row's prediction, or None if it has none."""
    classes = model.task.target.classes
    flags = [msgspec.UNSET] * len(X)
    if model.regions is not None:
        flags = model.regions.find_unfamiliar(model.filled(X)).tolist()
    predictions: list[Prediction | None] = [None] * len(X)
    for row in np.flatnonzero(output.is_answered).tolist():
        value = output.values[row]
        if output.probabilities is not None:
            chances = dict(zip(classes, output.probabilities[row].tolist(), strict=True))
            predictions[row] = Prediction(classes[value], chances, unfamiliar=flags[row])
        elif isinstance(model, Transformer):
            made = dict(zip(model.outputs, map(to_json_number, value), strict=True))
            predictions[row] = Prediction(made=made)
        else:
            predictions[row] = Prediction(to_json_number(value), margin=margins[row])
    return predictions


def _predict_file(served: ServedModel, query: PredictFile) -> FilePredicted:
    """Copy the query's file with prediction columns appended."""
    table = predict_table(
        served.build_predictor(query.mapping),
        query.source,
        query.out,
        "file",
        has_several_targets=bool(served.task.extra_targets),
        with_probabilities=True,
    )
    with open(query.out, "wb") as file:
        count = write_table(file, query.out, table.header, table.rows, table.style)
    return FilePredicted(served.first.variant, count, table.notes, len(table.tally.refused.lines))


def _export(served: ServedModel, query: ExportModel) -> ModelExported:
    target = served.targets[find_target(served.task, served.targets, query.target)]
    model, warning = prepare_export(target.model, query.format)
    card = {**model.describe(), **query.count}
    # Only `chinwag model export` tells the owner that a file describes the device's numbers.
    conventions = served.conventions and served.conventions._replace(numbers={}, own_values=None)
    content = serialize_model(model, query.format, card, conventions)
    Path(query.out).write_bytes(content)
    return ModelExported(model.about.get("variant", "shared"), warning=warning or msgspec.UNSET)


def to_json_number(value: Any) -> float | None:
    """Convert a number to a JSON-compatible float, or to None if it is not finite."""
    return float(value) if np.isfinite(value) else None
