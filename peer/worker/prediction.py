"""Jobs that use a task's served model: predictions, their input form, evaluation and export.

This runs in the trainer process, which holds the local data and the baseline. Rows entered by the
user are not stored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from protocol.cards.task_record import list_derived_names
from protocol.cards.tasks import Column, Task
from protocol.studies.queries import StudyColumn
from protocol.tensors import Arrays

from ..core.jobs import JobResult
from ..core.model_jobs import (
    CompareVariants,
    DescribeForm,
    ExportModel,
    FilePredicted,
    FormField,
    InputForm,
    ModelExported,
    ModelQuery,
    PredictFile,
    Prediction,
    PredictNewest,
    PredictRow,
    RowPredicted,
    Serving,
    Values,
    VariantsCompared,
)
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.fitted_models import Classifier, Model, Transformer
from ..learning.learned_ranges import describe_unlearned_values
from ..learning.models import fit
from ..learning.score_fields import Assessment
from ..learning.stats.sufficient_statistics import Floats
from ..learning.unsent_statistics import Total, is_summed_classifier
from ..tabular.encoding.encoders import HOURS, CategoryEncoder, add_conventions
from ..tabular.io.output_format import write_table
from ..tabular.loader import read_manual_row, read_to_predict
from ..tabular.mapping.column_request import request_task_columns
from .file_prediction import predict_table
from .media_review import review_model
from .requests import ModelReviewed, ReviewModel
from .serving import ModelServer, require_test_rows

HISTOGRAM_BINS: Final = 18
"""Number of histogram bins, limited to what is legible on a phone."""

MARGIN_QUANTILE: Final = 0.8
"""Quantile of the held-out absolute errors that is reported as the margin. "8 out of 10" is easy to
explain.
"""

MIN_MARGIN_ROWS: Final = 10
"""Minimum number of held-out rows needed to estimate an error margin."""


class RowPredictor:
    """Runs prediction, evaluation and export jobs for a single-target model, and describes the
    input form for entering a row.
    """

    def __init__(
        self,
        task: Task,
        train: Rows | None = None,
        test: Rows | None = None,
        baseline: Model | None = None,
        server: ModelServer | None = None,
    ) -> None:
        """Create a predictor for a task.

        `baseline` is the model trained on local data only, and `server` picks the model to predict
        with.
        """
        self.server = server
        self._task, self._train, self._test = task, train, test
        self._local_rows = train.X if train is not None and len(train) else None
        self._conventions = train.conventions if train is not None else None
        self._baseline = baseline
        self._model_inputs: tuple[Arrays, Arrays] = {}, {}
        self._federated: Model | None = None

    def run_job(
        self,
        query: ModelQuery[JobResult],
        serving: Serving,
        statistics: Arrays,
        weights: Arrays | None,
    ) -> JobResult:
        """Build the federated model from its statistics and weights, and answer a query with it.

        Without statistics, the local model stands in for it.
        """
        if query.target not in (None, self._task.target.name):
            raise DataError(f"{self._task.name} has no model for {query.target!r}.")
        if statistics:
            return self.run(query, serving, self.fit_model(statistics, weights))
        if self._baseline is None:
            raise DataError(f"There is no model of {self._task.name} on this device yet.")
        return self.run(query, serving, self._baseline)

    def set_total(self, total: Total) -> None:
        """Name the total of the next job, which a personalized model brings up to date."""
        if self.server is not None and is_summed_classifier(self._task):
            self.server.total = total if total.statistics else None

    def select(self, shared: Model, serving: Serving) -> Model:
        """Return the federated, personalized or local model, as the `serving` settings specify.
        Without labelled rows, return `shared`.
        """
        if self.server is None:
            return shared
        return self.server.select(shared, msgspec.structs.asdict(serving))

    def run(self, query: ModelQuery[JobResult], serving: Serving, shared: Model) -> JobResult:
        """Answer a query with the federated model `shared`, or the variant that is served."""
        if isinstance(query, DescribeForm):
            return self.describe_form(shared)
        if isinstance(query, CompareVariants):
            server = require_test_rows(self.server, self._task.name)
            return VariantsCompared(server.report(shared, msgspec.structs.asdict(serving)))
        model = self.select(shared, serving)
        match query:
            case PredictRow():
                return self.predict_values(model, query.values)
            case PredictNewest():
                return self.predict_last_row(
                    model, query.source, query.mapping, is_growing=query.is_growing
                )
            case PredictFile():
                return write_predictions(model, query, self.add_conventions(query.mapping))
            case ReviewModel():
                return ModelReviewed(review_model(model, self._train, self._test))
            case ExportModel():
                return self._export(model, query)
        raise TypeError(f"a model cannot answer {type(query).__name__}")

    def _export(self, model: Model, query: ExportModel) -> ModelExported:
        from ..learning.export.formats import serialize_model

        card = {**model.describe(), **query.count}
        Path(query.out).write_bytes(serialize_model(model, query.format, card, self._conventions))
        return ModelExported(_get_variant(model))

    def add_conventions(self, mapping: Mapping[str, str]) -> dict[str, str]:
        """Return a column mapping that converts times to the time zones of the training rows, and
        states their range of dates.
        """
        return add_conventions(mapping, self._conventions)

    def assess(
        self, statistics: Arrays, weights: Arrays | None, *, is_settled: bool
    ) -> Assessment | None:
        """Summarize the shared model's scores for status output, or return None without labelled
        test rows.
        """
        if self.server is not None:
            return self.server.assess(self.fit_model(statistics, weights), is_settled=is_settled)
        return None

    def predict_values(self, model: Model, values: Values) -> RowPredicted:
        """Predict one entered row with the served model and the local baseline. Raises DataError
        for an invalid value.
        """
        X, notes = read_manual_row(self._task, values, model.words(), self.add_conventions({}))
        notes += describe_unlearned_values(model, X)
        baseline = self._predict(self._baseline, X) if self._baseline is not None else None
        return RowPredicted(_get_variant(model), self._predict(model, X), baseline, notes)

    def predict_last_row(
        self, model: Model, source: str, mapping: Mapping[str, str], *, is_growing: bool
    ) -> RowPredicted:
        """Predict the last row of a file with the served model. Raises DataError if the file is
        unusable or empty.
        """
        X, _ = read_to_predict(self._task, source, mapping, model.words(), is_growing=is_growing)
        if not len(X):
            raise DataError("There is no row to predict for yet.")
        notes = describe_unlearned_values(model, X[-1:])
        return RowPredicted(_get_variant(model), self._predict(model, X[-1:]), notes=notes)

    def describe_form(self, model: Model) -> InputForm:
        """Describe the input form, with one field per source column however many features it is
        encoded as.
        """
        features: dict[str, list[int]] = {}
        for k, column in enumerate(self._task.columns):
            features.setdefault(column.origin, []).append(k)
        derived = list_derived_names(self._task)
        fields = [
            self._describe_field(name, indices, model.words())
            for name, indices in features.items()
            if name not in derived
        ]
        definitions = request_task_columns(
            self._task, needs_target=False, has_population=False
        ).definitions
        if definitions is not None:
            fields += [
                _describe_source_field(column)
                for column in definitions.columns
                if column.name not in features
            ]
        return InputForm(fields)

    def fit_model(self, statistics: Arrays, weights: Arrays | None) -> Model:
        """Fit the federated model, reusing the previous one if the arrays are unchanged. Raises
        NothingLearned if they cover no rows.
        """
        inputs = statistics, weights or {}
        if self._federated is None or not all(map(are_arrays_equal, self._model_inputs, inputs)):
            self._federated = fit(self._task, statistics, weights, self._train)
            self._model_inputs = inputs
        return self._federated

    def _describe_field(
        self, name: str, features: list[int], categories: Sequence[Sequence[str]]
    ) -> FormField:
        columns = [self._task.columns[k] for k in features]
        column = columns[0]
        local_rows = self._local_rows[:, features] if self._local_rows is not None else None
        if column.is_category:
            return FormField(name=name, kind="text", texts=list(categories[features[0]]))
        if column.texts is not None:
            return _describe_categorical(name, columns, local_rows)
        if column.part is None:
            return _describe_numeric(name, column, local_rows)
        is_hour = [each.part in HOURS for each in columns]
        if not any(is_hour):
            return FormField(name=name, kind="date")
        return FormField(name=name, kind="time" if all(is_hour) else "moment")

    def _predict(self, model: Model, X: Floats) -> Prediction:
        prediction = model.predict(X)[0]
        if isinstance(model, Classifier):
            classes = self._task.target.classes
            chances = dict(zip(classes, model.predict_proba(X)[0].tolist(), strict=True))
            answer = Prediction(answer=classes[int(prediction)], chances=chances)
            if model.regions is None:
                return answer
            is_unfamiliar = bool(model.regions.find_unfamiliar(model.filled(X))[0])
            return msgspec.structs.replace(answer, unfamiliar=is_unfamiliar)
        if isinstance(model, Transformer):
            made = dict(zip(model.outputs, map(_to_json_number, prediction), strict=True))
            return Prediction(made=made)
        return Prediction(answer=_to_json_number(prediction), margin=self._margin(model))

    def _margin(self, model: Model) -> float | None:
        """Return a regression model's error margin: the `MARGIN_QUANTILE` quantile of its absolute
        errors on the test rows.

        Return None for other tasks, or if there are too few test rows.
        """
        if self._task.metric != "r2" or self._test is None or len(self._test) < MIN_MARGIN_ROWS:
            return None
        return _to_json_number(
            np.quantile(np.abs(self._test.y - model.predict(self._test.X)), MARGIN_QUANTILE)
        )


def write_predictions(
    model: Model, query: PredictFile, mapping: Mapping[str, str], per_target: Sequence[Model] = ()
) -> FilePredicted:
    """Copy the query's file with prediction columns appended, reading it by `mapping`."""
    header, rows, style, notes = predict_table(
        model, query.source, mapping, query.out, "file", per_target, with_probabilities=True
    )
    count = write_table(query.out, header, rows, style)
    return FilePredicted(_get_variant(model), count, list(notes))


def _get_variant(model: Model) -> str:
    return str(model.about.get("variant", "shared"))


def _describe_source_field(column: StudyColumn) -> FormField:
    """Describe the field of a column that is no feature itself, but from which one is derived."""
    if column.is_date:
        return FormField(name=column.name, kind="date")
    if column.is_numeric:
        return FormField(name=column.name, kind="number", unit=column.unit)
    return FormField(name=column.name, kind="text", texts=list(column.levels or ()))


def _describe_numeric(name: str, column: Column, local_rows: Floats | None) -> FormField:
    """Describe a numeric field by its local range, median and histogram. Without local values, use
    the task's range.
    """
    observed = local_rows[~np.isnan(local_rows)] if local_rows is not None else np.empty(0)
    if not observed.size:
        return FormField(
            name=name, kind="number", unit=column.unit, low=column.low, high=column.high
        )
    low, high = float(observed.min()), float(observed.max())
    counts, _ = np.histogram(observed, HISTOGRAM_BINS, (low, high if high > low else low + 1.0))
    is_integer = bool((observed == np.round(observed)).all())
    median = float(np.quantile(observed, 0.5, method="nearest"))
    return FormField(
        name=name,
        kind="number",
        unit=column.unit,
        low=low,
        high=high,
        usual=median,
        histogram=counts.tolist(),
        is_whole=is_integer,
    )


def _describe_categorical(
    name: str, columns: Sequence[Column], local_rows: Floats | None
) -> FormField:
    """Describe a categorical field by its listed categories and the most frequent local one."""
    texts = list(dict.fromkeys(text for column in columns for text in column.texts or ()))
    if local_rows is None:
        return FormField(name=name, kind="text", texts=texts)
    encoded = CategoryEncoder(columns, {}).encode(texts)
    counts = [(local_rows == row).all(axis=1).sum() for row in encoded]
    return FormField(name=name, kind="text", texts=texts, usual=texts[int(np.argmax(counts))])


def are_arrays_equal(before: Arrays, now: Arrays) -> bool:
    """Return True if both mappings hold equal arrays under the same names."""
    return before.keys() == now.keys() and all(
        np.array_equal(before[name], now[name]) for name in now
    )


def _to_json_number(value: Any) -> float | None:
    """Convert a number to a JSON-compatible float, or to None if it is not finite."""
    return float(value) if np.isfinite(value) else None
