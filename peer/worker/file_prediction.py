"""Prediction for every row of a file, shared by `chinwag predict` and the web page.

Only one block of rows is in memory at a time.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ..learning.explanations import Explainer
from ..learning.fitted_models import Classifier, Model, Transformer
from ..tabular.io.delimited.tokenizer import NO_GAP, Gap
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ..tabular.loader import open_to_predict
from ..tabular.refused_rows import RefusedRows
from .in_place_prediction import check_rewritable, require_every_line
from .predictor import Output, PredictionRun, Predictor


@dataclass(slots=True)
class RowTally:
    """A summary of the rows that a `PredictedTable` has yielded or refused so far."""

    refused: RefusedRows = field(default_factory=RefusedRows)
    last_line: int = 0
    has_values: bool = False
    """False while every number and date is missing, as in a row of units."""


class PredictedTable(NamedTuple):
    """The rows of a table with their predictions, as text.

    The file is read as `rows` are taken, which may raise DataError. `notes` is filled after the
    last row, so that each note stands once and counts the whole file.
    """

    header: list[str]
    rows: Iterator[Sequence[str]]
    style: OutputFormat
    notes: list[str]
    tally: RowTally
    is_in_place: bool = False
    """True if the target is the table's own file, and the rows repeat all of its content."""


def predict_table(
    predictor: Predictor,
    source: str,
    target: str,
    form: str | None,
    *,
    has_several_targets: bool = False,
    with_probabilities: bool = False,
    explainer: Explainer | None = None,
    on_progress: ProgressCallback | None = None,
    gap: Gap = NO_GAP,
) -> PredictedTable:
    """Return a copy of a data file with prediction columns appended, in the format for `target`.

    If the task `has_several_targets`, each one's columns start with its name. `with_probabilities`
    adds a column for each class, and the `explainer` of the first model one for each input. `gap`
    describes a source that is an excerpt of a stream.

    A row that cannot be predicted gets empty cells, and is recorded in the table's `tally`.
    """
    task = predictor.task
    opened = open_to_predict(task, source, predictor.mapping)
    if opened.dialect is not None:
        opened = replace(opened, dialect=replace(opened.dialect, gap=gap))
    tally = RowTally()
    run = PredictionRun(predictor, tally.refused)
    reader = run.open(opened, on_progress)
    table = reader.table
    models = predictor.models
    style = choose_output_format(
        table, target, form, *(name for each in models for name in each.task.target.classes)
    )
    header = list(table.names)
    for each in models:
        prefix = f"{each.task.target.name}_" if has_several_targets else ""
        names = list_output_names(each, with_probabilities)
        header += [make_unique_name(prefix + name, table.names) for name in names]
    if explainer is not None:
        names = ["scale", "average", *(f"contribution_{name}" for name in explainer.names)]
        header += [make_unique_name(name, table.names) for name in names]
    notes: list[str] = []
    is_value = [column.texts is None and not column.is_category for column in task.columns]
    tally.has_values = not any(is_value)

    def predict_blocks() -> Iterator[Iterator[Sequence[str]]]:
        for block, X, outputs in run.predict_blocks(reader):
            tally.last_line = block.lines[-1]
            tally.has_values = tally.has_values or not np.isnan(X[:, is_value]).all()
            columns = [style.texts(cells) for cells in block.columns[: len(table.names)]]
            for model, output in zip(models, outputs, strict=True):
                columns += format_predictions(model, output, style, with_probabilities)
            rows: Iterator[Sequence[str]] = zip(*columns, strict=True)
            if explainer is not None:
                rows = _append_explanations(rows, explainer, outputs[0], style)
            yield rows
        notes.extend(run.list_notes(reader))

    blocks = predict_blocks()
    first = list(islice(blocks, 1))  # A short file then fails before anything is written.
    rows: Iterator[Sequence[str]] = chain.from_iterable(chain(first, blocks))
    is_in_place = target != "-" and os.path.isfile(target) and table.source.includes(Path(target))
    if is_in_place:
        rows = require_every_line(rows, table)
        style = replace(style, sheet=check_rewritable(table))
    return PredictedTable(list(style.texts(header)), rows, style, notes, tally, is_in_place)


def _append_explanations(
    rows: Iterator[Sequence[str]],
    explainer: Explainer,
    output: Output,
    style: OutputFormat,
) -> Iterator[Sequence[str]]:
    """Yield each row with the scale, the average answer and the contributions, as they are made."""
    for cells, inputs, is_answered in zip(rows, output.inputs, output.is_answered, strict=True):
        if not is_answered:
            yield [*cells, *[""] * (2 + len(explainer.names))]
            continue
        explanation = explainer.explain(inputs)
        scale = " of ".join(filter(None, (explanation.scale, explanation.label)))
        numbers = [explanation.average, *map(explanation.contributions.get, explainer.names)]
        yield [*cells, *style.texts([scale]), *(style.number(repr(each)) for each in numbers)]


def list_output_names(model: Model, with_probabilities: bool) -> list[str]:
    """Return the names of the columns of `format_predictions`."""
    if isinstance(model, Transformer):
        return list(model.outputs)
    if not isinstance(model, Classifier):
        return ["prediction"]
    classes = model.task.target.classes if with_probabilities else ()
    return ["prediction", "probability", *(f"probability_{label}" for label in classes)]


def format_predictions(
    model: Model, output: Output, style: OutputFormat, with_probabilities: bool
) -> list[list[str]]:
    """Return each column of a model's output as text, with empty cells where it has no answer.

    Classifiers also report the predicted class's probability and, on request, that of every class.
    """
    values, probabilities, is_answered, _ = output
    if probabilities is None:
        numbers = values.reshape(len(values), -1).T.tolist()
        columns = [["" if v != v else style.number(repr(v)) for v in each] for each in numbers]
    else:
        numbers = [probabilities[np.arange(len(values)), values].tolist()]
        if with_probabilities:
            numbers += probabilities.T.tolist()
        classes = style.texts(model.task.target.classes)
        columns = [[classes[k] for k in values.tolist()]]
        columns += [[style.number(f"{p:.6g}") for p in each] for each in numbers]
    for row in np.flatnonzero(~is_answered).tolist():
        for cells in columns:
            cells[row] = ""
    return columns
