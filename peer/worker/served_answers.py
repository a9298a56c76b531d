"""The queries that need only the served model: predictions, their input form and exports.

Rows that the user enters are not stored.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task

from ..core.jobs import JobResult
from ..core.model_jobs import (
    DescribeForm,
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
from ..learning.errors import DataError
from ..learning.export.formats import serialize_model
from ..learning.fitted_models import Classifier, Model, Transformer
from ..learning.input_limits import InputLimits, lift_limits
from ..learning.stats.sufficient_statistics import Floats
from ..learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ..tabular.encoding.encoders import add_conventions
from ..tabular.io.delimited.tokenizer import Block
from ..tabular.io.output_format import write_table
from ..tabular.io.reshaping import FilledRows
from ..tabular.io.source_spec import Source
from ..tabular.io.text_table import Table
from ..tabular.loader import PredictionInput, open_manual_row, open_to_predict
from ..tabular.refused_rows import RefusedRows
from ..tabular.series.log_tail import ends_in_empty_row
from ..tabular.series.newest_row import NewestRow, drop_overdue_readings, find_newest_row
from ..text.user_messages import add_hint
from .file_prediction import predict_table
from .margins import widen_margin
from .served_model import ServedModel


def answer_query(served: ServedModel, query: ModelQuery[JobResult]) -> JobResult:
    """Answer a query. Predictions cover all targets, and an export covers the query's target."""
    match query:
        case DescribeForm():
            return served.form
        case PredictRow():
            return predict_values(served, query.values, query.keep_outliers)
        case PredictRows():
            rows = [predict_values(served, row, query.keep_outliers) for row in query.rows]
            return RowsPredicted(rows)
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
    served: ServedModel, values: Values, keep_outliers: Collection[str] = ()
) -> RowPredicted:
    """Predict one entered row with the served model and the local baseline. The columns
    `keep_outliers` may have any value. Raises DataError for an unknown column.
    """
    model = served.first.model
    mapping = add_conventions({}, served.conventions, model)
    table = open_manual_row(model.task, values, mapping)
    limits = lift_limits(model.task, served.find_limits(), keep_outliers)
    reader = open_judging_reader(served, table, mapping, limits)
    [row] = reader.inputs.mapped.table.blocks()
    predicted = _predict_row(served, reader, row, with_baseline=True)
    return msgspec.structs.replace(predicted, notes=list(reader.list_notes()))


def open_judging_reader(
    served: ServedModel, table: Table, mapping: Mapping[str, str], limits: InputLimits
) -> PredictionInput:
    """Return a reader that gives single rows their verdict."""

    def advise_keeping(column: str) -> str:
        entry = f"{column}{OUTLIERS_KEY_SUFFIX}={KEEP}"
        return f"run: {shlex.join(['chinwag', 'data', 'map', served.task.name, entry])}"

    model = served.first.model
    refused = RefusedRows(advise_keeping)
    return PredictionInput(model.task, table, mapping, model.words(), None, refused, limits)


def predict_last_row(
    served: ServedModel, source: str, mapping: Mapping[str, str], *, is_growing: bool
) -> NewestPredicted:
    """Predict the last row with inputs. Raises DataError if the file is unusable or empty."""
    model = served.first.model
    words = served.conventions.missing_words if served.conventions else {}
    mapping = {**words, **mapping}
    table = open_to_predict(model.task, source, mapping, is_growing=is_growing)
    table = drop_overdue_readings(table)
    limits = served.find_limits()
    reader = open_judging_reader(served, table, mapping, limits)
    newest = find_newest_row(model.task, reader)
    if isinstance(table.derived, FilledRows):
        # An earlier row would only repeat the readings that are overdue.
        newest.is_blank |= newest.line != table.derived.rows[-1][0]
    predicted = predict_newest_row(served, reader, newest, table.source)
    imputed_margins = served.first.imputed_margins
    return msgspec.structs.replace(
        predicted, imputed_margins=imputed_margins, limits=limits, missing_words=words
    )


def predict_newest_row(
    served: ServedModel, reader: PredictionInput, newest: NewestRow, log: Source
) -> NewestPredicted:
    """Predict the last row with inputs, unless the later rows of the `log` rule it out."""
    margin = served.targets[0].margin if 0 in served.targets else None
    if newest.has_failed or newest.is_blank or (not newest.is_falling and ends_in_empty_row(log)):
        return NewestPredicted(None, margin)
    row = Block([newest.line], tuple([cell] for cell in newest.cells))
    return NewestPredicted(
        _predict_row(served, reader, row, with_baseline=False),
        margin,
        newest.n_rows,
        newest.stale_at,
        newest.written_at,
        newest.has_zone,
        newest.row_at,
    )


def _predict_row(
    served: ServedModel, reader: PredictionInput, row: Block, *, with_baseline: bool
) -> RowPredicted:
    """Predict a block of one row of the reader's mapped table, unless the reader refuses it."""
    X = reader.encode(row)
    assert reader.refused is not None
    error = reader.refused.error
    imputed = reader.inputs.list_names(row)
    blanked = {
        column.origin
        for column, value in zip(served.task.columns, X[0].tolist(), strict=True)
        if math.isnan(value) or column.origin in imputed
    }
    answers = []
    for target in served.targets.values():
        now = Prediction()
        alone = None
        if error is None:
            margin = widen_margin(target.margin, target.imputed_margins, blanked)
            now = _predict(target.model, X, margin)
        if error is None and with_baseline and target.baseline is not None:
            alone = _predict(target.baseline, X, None if blanked else target.baseline_margin)
        answers.append(TargetPrediction(target.model.task.target.name, now, alone))
    first = answers[0] if 0 in served.targets else TargetPrediction("", Prediction(), None)
    refusal = None
    if error is not None:
        refusal = add_hint(error.sentence, f"To get a prediction, {error.next}")
    return RowPredicted(
        served.first.variant,
        first.now,
        first.alone,
        targets=answers if served.task.extra_targets else msgspec.UNSET,
        imputed=imputed,
        has_inputs=not reader.inputs.mark_rows_without_inputs(row)[0],
        is_doubtful=bool(first.now.unfamiliar) or reader.is_doubtful(row),
        refusal=refusal,
    )


def _predict(model: Model, X: Floats, margin: float | None) -> Prediction:
    prediction = model.predict(X)[0]
    if isinstance(model, Classifier):
        classes = model.task.target.classes
        chances = dict(zip(classes, model.predict_proba(X)[0].tolist(), strict=True))
        answer = Prediction(answer=classes[int(prediction)], chances=chances)
        if model.regions is None:
            return answer
        is_unfamiliar = bool(model.regions.find_unfamiliar(model.filled(X))[0])
        return msgspec.structs.replace(answer, unfamiliar=is_unfamiliar)
    if isinstance(model, Transformer):
        made = dict(zip(model.outputs, map(to_json_number, prediction), strict=True))
        return Prediction(made=made)
    return Prediction(answer=to_json_number(prediction), margin=margin)


def _predict_file(served: ServedModel, query: PredictFile) -> FilePredicted:
    """Copy the query's file with prediction columns appended."""
    mapping = add_conventions(query.mapping, served.conventions, served.first.model)
    models = [target.model for target in served.targets.values()]
    per_target = models if served.task.extra_targets else []
    table = predict_table(
        models[0],
        query.source,
        mapping,
        query.out,
        "file",
        per_target,
        limits=served.find_limits(),
        with_probabilities=True,
    )
    with open(query.out, "wb") as file:
        count = write_table(file, query.out, table.header, table.rows, table.style)
    return FilePredicted(served.first.variant, count, table.notes, len(table.tally.refused.lines))


def _export(served: ServedModel, query: ExportModel) -> ModelExported:
    target = served.targets[find_target(served.task, served.targets, query.target)]
    card = {**target.model.describe(), **query.count}
    # Only `chinwag model export` tells the owner that a file describes the device's numbers.
    conventions = served.conventions and served.conventions._replace(numbers={}, own_values=None)
    content = serialize_model(target.model, query.format, card, conventions)
    Path(query.out).write_bytes(content)
    return ModelExported(target.variant)


def to_json_number(value: Any) -> float | None:
    """Convert a number to a JSON-compatible float, or to None if it is not finite."""
    return float(value) if np.isfinite(value) else None
