"""Prediction for every row of a file, shared by `chinwag predict` and the web page.

Only one block of rows is in memory at a time.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ..learning.fitted_models import Classifier, Model, Transformer
from ..learning.input_limits import InputLimits, find_input_limits
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.dates.time_zones import add_time_zones
from ..tabular.io.delimited.tokenizer import NO_GAP, Gap
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ..tabular.loader import PredictionInput, open_to_predict
from ..tabular.refused_rows import RefusedRows
from .in_place_prediction import check_rewritable, require_every_line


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
    model: Model,
    source: str,
    mapping: Mapping[str, str],
    target: str,
    form: str | None,
    per_target: Sequence[Model] = (),
    *,
    limits: InputLimits | None = None,
    with_probabilities: bool = False,
    on_progress: ProgressCallback | None = None,
    gap: Gap = NO_GAP,
) -> PredictedTable:
    """Return a copy of a data file with prediction columns appended, in the format for `target`.

    For a multi-target task, `per_target` holds one model per target. `with_probabilities` adds a
    column for each class. `gap` describes a source that is an excerpt of a stream.

    A row that cannot be predicted gets empty cells, and is recorded in the table's `tally`. By
    default, the `limits` are those that follow from the model alone.
    """
    mapping = add_time_zones(mapping, model.about.get("time_zones", {}))
    opened = open_to_predict(model.task, source, mapping)
    if opened.dialect is not None:
        opened = replace(opened, dialect=replace(opened.dialect, gap=gap))
    tally = RowTally()
    if limits is None:
        limits = find_input_limits(model)
    reader = PredictionInput(
        model.task, opened, mapping, model.words(), on_progress, tally.refused, limits
    )
    table = reader.table
    models = per_target or [model]
    style = choose_output_format(
        table, target, form, *(name for each in models for name in each.task.target.classes)
    )
    header = list(table.names)
    for each in models:
        prefix = f"{each.task.target.name}_" if per_target else ""
        names = list_output_names(each, with_probabilities)
        header += [make_unique_name(prefix + name, table.names) for name in names]
    notes: list[str] = []
    is_value = [column.texts is None and not column.is_category for column in model.task.columns]
    tally.has_values = not any(is_value)

    def predict_blocks() -> Iterator[Iterator[Sequence[str]]]:
        for block, X in reader.encode_blocks():
            tally.last_line = block.lines[-1]
            tally.has_values = tally.has_values or not np.isnan(X[:, is_value]).all()
            refused = [row for row, line in enumerate(block.lines) if line in tally.refused.lines]
            X[refused] = model.fill  # The model need not be able to take their values.
            columns = [style.texts(cells) for cells in block.columns]
            for each in models:
                for cells in format_predictions(each, X, style, with_probabilities):
                    for row in refused:
                        cells[row] = ""
                    columns.append(cells)
            yield zip(*columns, strict=True)
        notes.extend(reader.list_notes())

    blocks = predict_blocks()
    first = list(islice(blocks, 1))  # A short file then fails before anything is written.
    rows: Iterator[Sequence[str]] = chain.from_iterable(chain(first, blocks))
    is_in_place = target != "-" and os.path.isfile(target) and table.source.includes(Path(target))
    if is_in_place:
        rows = require_every_line(rows, table)
        style = replace(style, sheet=check_rewritable(table))
    return PredictedTable(list(style.texts(header)), rows, style, notes, tally, is_in_place)


def list_output_names(model: Model, with_probabilities: bool) -> list[str]:
    """Return the names of the columns of `format_predictions`."""
    if isinstance(model, Transformer):
        return list(model.outputs)
    if not isinstance(model, Classifier):
        return ["prediction"]
    classes = model.task.target.classes if with_probabilities else ()
    return ["prediction", "probability", *(f"probability_{label}" for label in classes)]


def format_predictions(
    model: Model, X: Floats, style: OutputFormat, with_probabilities: bool
) -> list[list[str]]:
    """Run a model on X, and return each output column as text.

    Classifiers also report the predicted class's probability and, on request, that of every class.
    """
    if isinstance(model, Transformer):
        outputs = model.predict(X).T.tolist()
        return [["" if v != v else style.number(repr(v)) for v in column] for column in outputs]
    if not isinstance(model, Classifier):
        return [[style.number(repr(v)) for v in model.predict(X).tolist()]]
    predictions, probabilities = model.predict_with_proba(X)
    numbers = [probabilities[np.arange(len(X)), predictions].tolist()]
    if with_probabilities:
        numbers += probabilities.T.tolist()
    classes = style.texts(model.task.target.classes)
    labels = [classes[k] for k in predictions.tolist()]
    return [labels, *([style.number(f"{p:.6g}") for p in column] for column in numbers)]
