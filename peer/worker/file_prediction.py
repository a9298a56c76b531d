"""Prediction for every row of a file, shared by `chinwag predict` and the web page."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from ..learning.fitted_models import Classifier, Model, Transformer
from ..learning.learned_ranges import describe_unlearned_values
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.dates.time_zones import add_time_zones
from ..tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ..tabular.loader import read_to_predict


def predict_table(
    model: Model,
    source: str,
    mapping: Mapping[str, str],
    target: str,
    form: str | None,
    per_target: Sequence[Model] = (),
    *,
    with_probabilities: bool = False,
) -> tuple[list[str], Iterator[list[str]], OutputFormat, tuple[str, ...]]:
    """Predict every row of a data file, and return (header, rows, output format, parser warnings)
    for a copy of it with prediction columns appended.

    For a multi-target task, `per_target` holds one model per target. `with_probabilities` adds a
    column for each class.
    """
    X, table = read_to_predict(
        model.task,
        source,
        add_time_zones(mapping, model.about.get("time_zones", {})),
        model.words(),
    )
    models = per_target or [model]
    style = choose_output_format(
        table, target, form, *(name for each in models for name in each.task.target.classes)
    )
    added: list[str] = []
    cells: list[list[str]] = []
    for each in models:
        names, values = format_predictions(each, X, style, with_probabilities)
        added += [f"{each.task.target.name}_{name}" if per_target else name for name in names]
        cells = (
            [left + right for left, right in zip(cells, values, strict=True)] if cells else values
        )
    header = [*table.names, *(make_unique_name(name, table.names) for name in added)]

    def rows() -> Iterator[list[str]]:
        texts = (row for block in table.blocks() for row in zip(*block.columns, strict=True))
        return ([*map(style.text, text), *cell] for text, cell in zip(texts, cells, strict=True))

    notes = (*table.notes, *describe_unlearned_values(model, X))
    return [style.text(name) for name in header], rows(), style, notes


def format_predictions(
    model: Model, X: Floats, style: OutputFormat, with_probabilities: bool
) -> tuple[list[str], list[list[str]]]:
    """Run a model on X, and return the output column names and each row's predictions as text.

    Classifiers also report the predicted class's probability and, on request, that of every class.
    """
    predictions, classes = model.predict(X), model.task.target.classes
    if isinstance(model, Transformer):
        return list(model.outputs), [
            ["" if v != v else style.number(repr(v)) for v in row] for row in predictions.tolist()
        ]
    if isinstance(model, Classifier):
        probabilities = model.predict_proba(X)
        names = ["prediction", "probability"]
        numbers = probabilities[range(len(X)), predictions][:, None]
        if with_probabilities:
            names += [f"probability_{label}" for label in classes]
            numbers = np.hstack([numbers, probabilities])
        rows = zip(predictions.tolist(), numbers.tolist(), strict=True)
        return names, [
            [style.text(classes[k]), *(style.number(f"{p:.6g}") for p in row)] for k, row in rows
        ]
    return ["prediction"], [[style.number(repr(v))] for v in predictions.tolist()]
