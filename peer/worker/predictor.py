"""The predictor, which turns a table into values and verdicts for every interface.

The store, a model file and a fitted estimator each yield one. The reader refuses the rows that it
cannot encode, and the predictor those whose values the model has learned nothing about. Interfaces
only format the result.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..learning.distant_values import mark_kept_answers
from ..learning.encoded_dataset import MAX_VALUE, InputConventions
from ..learning.fitted_models import Classifier, Model
from ..learning.input_limits import (
    InputLimits,
    LimitCheck,
    add_own_sides,
    find_input_limits,
    lift_limits,
)
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.encoding.local_values import hash_local_values
from ..tabular.encoding.training_reading import InheritedReading, TrainingReading, inherit_reading
from ..tabular.io.delimited.tokenizer import Block
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.text_table import Table
from ..tabular.loader import PredictionInput, Purpose
from ..tabular.profiling.number_conventions import mark_distant_codes
from ..tabular.refused_rows import RefusedRows
from ..text.formatting import plural

type Mask = NDArray[np.bool_]


@dataclass(frozen=True, eq=False)
class Predictor:
    """The `models` of a task's targets, with the column `mapping` of new rows, the reading that
    they inherit from the `training` rows, and their `limits`.
    """

    models: Sequence[Model]
    mapping: Mapping[str, str]
    training: TrainingReading
    limits: InputLimits

    @classmethod
    def build(
        cls,
        models: Sequence[Model],
        conventions: InputConventions | None = None,
        mapping: Mapping[str, str] | None = None,
    ) -> Predictor:
        """Return the predictor of a device. Without its `mapping`, rows have the task's column
        names and units.
        """
        own = conventions.own_values if conventions else None
        first = add_own_sides(models[0], own)
        mapping, training = inherit_reading(mapping or {}, conventions, first)
        training = training.accept_codes(own.confirmed if own else ())
        return cls([first, *models[1:]], mapping, training, find_input_limits(first, own))

    @property
    def task(self) -> Task:
        return self.models[0].task

    @property
    def reading(self) -> InheritedReading:
        return InheritedReading(self.mapping, self.training)

    @property
    def local_columns(self) -> list[str]:
        return [name for model in self.models for name in model.local_columns]

    def select_target(self, name: str) -> Predictor:
        """Return the predictor of one of several targets."""
        return replace(self, models=[each for each in self.models if each.task.target.name == name])

    def keep_outliers(self, names: Collection[str]) -> Predictor:
        """Return a predictor for any value of the named columns, or raise DataError for a name."""
        if not names:
            return self
        limits = lift_limits(self.task, self.limits, names)
        return replace(self, training=self.training.accept_codes(names), limits=limits)


class Output(NamedTuple):
    """One model's values for the `inputs` of a block. Only the rows that are answered count."""

    values: NDArray[Any]
    probabilities: Floats | None
    is_answered: Mask
    inputs: Floats


def apply_model(
    model: Model, X: Floats, is_answered: Mask, local_values: Mapping[str, Floats]
) -> Output:
    """Evaluate a model on the marked rows of X (n, d). It need not be able to take the others."""
    X = model.build_inputs(np.where(is_answered[:, None], X, model.fill), local_values)
    if isinstance(model, Classifier):
        return Output(*model.predict_with_proba(X), is_answered, X)
    return Output(model.predict(X), None, is_answered, X)


class PredictedBlock(NamedTuple):
    """A block of the mapped table, its features (n, d), and the output of each model."""

    block: Block
    X: Floats
    outputs: list[Output]


class PredictionRun:
    """A predictor's work on one input. `refused` collects the verdicts on its rows."""

    def __init__(self, predictor: Predictor, refused: RefusedRows) -> None:
        self.predictor = predictor
        self.refused = refused
        self._check = LimitCheck(predictor.models[0], predictor.limits)

    def open(
        self,
        table: Table,
        on_progress: ProgressCallback | None = None,
        purpose: Purpose = "prediction",
    ) -> PredictionInput:
        """Return the reader of a table. Raises DataError if it does not fit the task."""
        predictor = self.predictor
        return PredictionInput(
            predictor.task,
            table,
            predictor.mapping,
            predictor.models[0].words(),
            on_progress,
            self.refused,
            training=predictor.training,
            purpose=purpose,
        )

    def list_notes(self, reader: PredictionInput) -> list[str]:
        """Return the notes on how a table was read, and on the verdicts so far."""
        return [*reader.list_notes(), *self.refused.describe(reader.table.describe_line)]

    def predict_blocks(self, reader: PredictionInput) -> Iterator[PredictedBlock]:
        for block in reader.blocks():
            yield self.predict(reader, block)

    def predict(self, reader: PredictionInput, block: Block) -> PredictedBlock:
        """Return the values of one block of the reader's mapped table."""
        X = reader.encode(block)
        masks = zip(self.predictor.models, self.judge(block.lines, X), strict=True)
        local = hash_local_values(self.predictor.local_columns, reader.table.names, block.columns)
        return PredictedBlock(
            block, X, [apply_model(model, X, mask, local) for model, mask in masks]
        )

    def judge(self, lines: Sequence[int], X: Floats) -> list[Mask]:
        """Return the rows of X (n, d) that each model answers. A row counts as refused if any of
        the models does not.
        """
        models = self.predictor.models
        is_readable = ~self.refused.mark(lines)
        masks = [is_readable.copy() for _ in models]
        kept = []
        for objection in self._check.inspect(X):
            rows = objection.rows[is_readable[objection.rows]]
            is_kept = np.zeros((len(models), len(rows)), dtype=bool)
            for number, model in enumerate(models):
                if objection.cause == "limit" and len(rows):
                    is_kept[number] = mark_kept_answers(model, X[rows], objection.position)
                masks[number][rows] &= is_kept[number]
            name = self.predictor.task.columns[objection.position].name
            values = X[:, objection.position]
            withheld = rows[~is_kept.all(axis=0)]
            self.refused.add_beyond_limits(name, objection.cause, lines, withheld, values)
            kept.append((name, rows, values))
        is_answered = np.any(masks, axis=0)
        for name, rows, values in kept:
            self.refused.add_distant(name, lines, rows[is_answered[rows]], values)
        return masks

    def remove_codes(self, lines: Sequence[int], X: Floats) -> tuple[Floats, list[str]]:
        """Treat the codes among features (n, d) as a table's reader does. Return the features with
        NaN for the missing values, and a note on each column that has any.
        """
        X = np.where(np.abs(X) > MAX_VALUE, np.nan, X)
        notes = []
        for column, values in zip(self.predictor.task.columns, X.T, strict=True):
            convention = self.predictor.training.numbers.get(column.name)
            if convention is None:
                continue
            is_distant = mark_distant_codes(convention, values)
            is_missing = np.zeros(len(values), dtype=bool)
            if convention.codes or is_distant.any():
                is_missing = np.isin(values, convention.accept_codes().codes)
            withheld = np.flatnonzero(is_distant & ~is_missing)
            self.refused.add_beyond_limits(column.name, "code", lines, withheld, values)
            removed = np.flatnonzero(is_missing)
            if len(removed):
                count = plural(len(removed), "row")
                notes.append(
                    f"{column.name}: {values[removed[0]]:.12g} counts as missing ({count})."
                )
                values[removed] = np.nan
        return X, notes
