"""Prediction for every row of a file, shared by `chinwag predict` and the web page.

Only one block of rows is in memory at a time.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple

import numpy as np

from ..learning.errors import DataError
from ..learning.fitted_models import Classifier, Model, Transformer
from ..learning.learned_ranges import UnlearnedValues
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.dates.time_zones import add_time_zones
from ..tabular.io.file_listing import list_files
from ..tabular.io.growing_file_reader import ProgressCallback, open_prefix
from ..tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ..tabular.io.source_spec import Source
from ..tabular.io.text_table import Table
from ..tabular.io.workbooks import has_one_sheet
from ..tabular.loader import PredictionInput, open_to_predict
from ..text.formatting import plural

OTHER_OUTPUT_ADVICE: Final = "choose another file with --out"


class PredictedTable(NamedTuple):
    """The rows of a table with their predictions, as text.

    The file is read as `rows` are taken, which may raise DataError. `notes` is filled after the
    last row, so that each note stands once and counts the whole file.
    """

    header: list[str]
    rows: Iterator[Sequence[str]]
    style: OutputFormat
    notes: list[str]


def predict_table(
    model: Model,
    source: str,
    mapping: Mapping[str, str],
    target: str,
    form: str | None,
    per_target: Sequence[Model] = (),
    *,
    with_probabilities: bool = False,
    on_progress: ProgressCallback | None = None,
) -> PredictedTable:
    """Return a copy of a data file with prediction columns appended, in the format for `target`.

    For a multi-target task, `per_target` holds one model per target. `with_probabilities` adds a
    column for each class.
    """
    mapping = add_time_zones(mapping, model.about.get("time_zones", {}))
    opened = open_to_predict(model.task, source, mapping)
    reader = PredictionInput(model.task, opened, mapping, model.words(), on_progress)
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

    def predict_blocks() -> Iterator[Iterator[Sequence[str]]]:
        unlearned = UnlearnedValues(model)
        for block, X in reader.encode_blocks():
            unlearned.add(X)
            columns = [style.texts(cells) for cells in block.columns]
            for each in models:
                columns += format_predictions(each, X, style, with_probabilities)
            yield zip(*columns, strict=True)
        notes.extend([*reader.list_notes(), *unlearned.describe()])

    blocks = predict_blocks()
    first = list(islice(blocks, 1))  # A short file then fails before anything is written.
    rows: Iterator[Sequence[str]] = chain.from_iterable(chain(first, blocks))
    if is_file_of(target, table.source):
        rows = _require_every_line(rows, table)
    return PredictedTable(list(style.texts(header)), rows, style, notes)


def is_file_of(target: str, source: Source) -> bool:
    """Return True if an output path is a source's file under any name, or one in its folder."""
    if target == "-" or not os.path.isfile(target):
        return False
    files = list_files(source.path) or [source.path]
    return any(os.path.isfile(file) and file.samefile(target) for file in files)


def _require_every_line(rows: Iterator[Sequence[str]], table: Table) -> Iterator[Sequence[str]]:
    """Yield the rows that are to replace a table's own file, and raise DataError unless they and
    the header account for all its lines. A file is written atomically, so it then stays as it was.
    """
    dialect = table.dialect
    label = table.source.label
    path = table.source.path
    is_converted = dialect is not None and dialect.converted is not None
    if dialect is None or not path.is_file() or (is_converted and not has_one_sheet(path)):
        raise DataError(
            f"Only a CSV file or a workbook with one sheet can be replaced by its predictions, and {label} is neither.",
            OTHER_OUTPUT_ADVICE,
        )
    n_kept = min(dialect.above, 1)  # Of the lines above the rows, only the header is written.
    for row in rows:
        n_kept += _count_lines(",".join(row))
        yield row
    content = open_prefix(path, dialect.end, converted=dialect.converted)
    with io.TextIOWrapper(content, dialect.encoding, errors="replace") as file:
        n_lost = sum(map(_count_lines, file)) - n_kept
    if n_lost > 0:
        raise DataError(
            f"{label} was not overwritten, because it would lose {plural(n_lost, 'line')} "
            "without a prediction, such as damaged rows, comments or totals.",
            OTHER_OUTPUT_ADVICE,
        )


def _count_lines(text: str) -> int:
    """Count the lines that are not blank."""
    return sum(1 for line in text.splitlines() if line.strip())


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
