"""The derivation of a task's served model from the shared model and the local rows, and the
queries that need those rows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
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
    FormField,
    InputForm,
    ModelQuery,
    Serving,
    VariantsCompared,
)
from ..drafting.model_choice import find_neural_network
from ..learning.encoded_dataset import InputConventions, Rows
from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.importance import compute_importance
from ..learning.input_limits import summarize_own_values
from ..learning.metrics import Predictions
from ..learning.models import fit
from ..learning.multi_model_tasks.submodel_selection import select_models
from ..learning.score_fields import Assessment, Importance, TreeGain
from ..learning.stats.sufficient_statistics import Floats
from ..learning.variants.local_trees import can_have_trees
from ..learning.variants.unsent_statistics import Total, is_summed_classifier
from ..tabular.encoding.encoders import HOURS, CategoryEncoder
from ..tabular.mapping.column_request import request_task_columns
from .margins import estimate_imputed_margins, estimate_local_margin, estimate_margin
from .media_review import review_model
from .requests import ModelReviewed, ReviewModel
from .served_answers import answer_query, find_target
from .served_model import ServedModel, ServedTarget
from .serving import ModelServer, get_target_serving, require_test_rows

HISTOGRAM_BINS: Final = 18
"""Number of histogram bins, limited to what is legible on a phone."""

MAX_COUNTED_ROWS: Final = 10_000
"""Number of evenly spread rows among which a form finds the most frequent category."""


class RowPredictor:
    """Derives the served model of each of a task's targets, and evaluates it.

    `baselines` holds the models of the local rows alone, and `servers` choose the variant. Both are
    keyed by the index of a target for which this device has labels.
    """

    def __init__(
        self,
        task: Task,
        train: Rows | None = None,
        baselines: Mapping[int, Model | None] | None = None,
        servers: Mapping[int, ModelServer] | None = None,
    ) -> None:
        self.task = task
        self.train = train
        self._local_rows = train.X if train else None
        self._baselines = baselines or {}
        self._servers = servers or {}
        self._model_inputs: tuple[Arrays, Arrays] = {}, {}
        self._shared: Mapping[int, Model] = {}

    def fit_models(self, statistics: Arrays, weights: Arrays | None) -> Mapping[int, Model]:
        """Return the shared model of each target that has one, fitting it only if the arrays have
        changed. Raises NothingLearned if they cover no rows.

        Without statistics, the local model stands in for it.
        """
        if not statistics:
            baseline = self._baselines.get(0)
            if baseline is None:
                raise DataError(f"There is no model of {self.task.name} on this device yet.")
            return {0: baseline}
        inputs = statistics, weights or {}
        if not all(map(are_arrays_equal, self._model_inputs, inputs, strict=True)):
            if self.task.extra_targets:
                self._shared = select_models(self.task, statistics, self.train)
            else:
                self._shared = {0: fit(self.task, statistics, weights, self.train)}
            self._model_inputs = inputs
            for server in self._servers.values():
                server.model_arrays = inputs
        return self._shared

    def set_total(self, total: Total) -> None:
        """Name the total of the next job, which a personalized model brings up to date."""
        if self._servers and is_summed_classifier(self.task):
            self._servers[0].total = total if total.statistics else None

    def serve(self, shared: Mapping[int, Model], serving: Serving) -> ServedModel:
        """Return the variants of the `shared` models that `serving` names. A target without
        labelled rows keeps its shared model.
        """
        targets = {}
        for index, model in shared.items():
            server = self._servers.get(index)
            baseline = self._baselines.get(index)
            if server is None:
                targets[index] = ServedTarget(model, baseline)
                continue
            settings = get_target_serving(msgspec.structs.asdict(serving), index)
            variant = server.select(model, settings)
            test = server.split.test
            margin, imputed = _estimate_margins(variant, test)
            target = ServedTarget(
                variant,
                baseline,
                margin,
                estimate_margin(baseline, test),
                has_labels=True,
                imputed_margins=imputed,
                local_margin=estimate_local_margin(variant, test),
            )
            if target.variant != "shared":
                margin, imputed = _estimate_margins(model, test)
                target = replace(target, shared_margin=margin, shared_imputed_margins=imputed)
            targets[index] = target
        form = self.describe_form(shared[min(shared)])
        kept = dict.fromkeys(name for each in targets.values() for name in each.model.local_columns)
        form.columns.extend(FormField(name=name, kind="text", is_local=True) for name in kept)
        names = tuple(self.train.local_values) if self.train else ()
        return ServedModel(self.task, targets, form, self._conventions, names)

    @cached_property
    def _conventions(self) -> InputConventions | None:
        """The conventions of the file, with the values of the training rows alone. The file may
        hold error codes in rows that the model has not learned from.
        """
        if self.train is None or self.train.conventions is None:
            return None
        own_values = summarize_own_values(self.task, self.train)
        return self.train.conventions._replace(own_values=own_values)

    def measure_importance(self, served: ServedModel) -> Importance | None:
        """Return the importance of the columns for the first target, if it has test rows."""
        if 0 not in self._servers or 0 not in served.targets:
            return None
        return compute_importance(served.first.model, self._servers[0].split.test)

    def measure_gain(
        self, shared: Mapping[int, Model], serving: Serving, known: TreeGain | None
    ) -> TreeGain | None:
        """Return the first target's gain from the variant `auto`, if that applies.

        The owner of a task with noise expects a private model, which `auto` is not.
        """
        has_advice = serving.use != "auto" or find_neural_network(self.task) is not None
        is_offered = has_advice and can_have_trees(self.task) and not self.task.epsilon
        if not is_offered or 0 not in self._servers or 0 not in shared:
            return None
        return self._servers[0].measure_gain(shared[0], serving.use, known, serving.local_columns)

    def report_variant(
        self, shared: Mapping[int, Model], serving: Serving
    ) -> Mapping[str, Any] | None:
        """Return the report on the first target, unless it has no test rows, or the status scores
        its served model anyway.
        """
        server = self._servers.get(0)
        if serving == Serving() or server is None or 0 not in shared or not server.split.test:
            return None
        return server.report(shared[0], msgspec.structs.asdict(serving))

    def run(
        self, query: ModelQuery[JobResult], serving: Serving, shared: Mapping[int, Model]
    ) -> JobResult:
        """Answer a query without a stored model. A report covers the query's target."""
        if not isinstance(query, CompareVariants | ReviewModel):
            return answer_query(self.serve(shared, serving), query, self.train)
        index = find_target(self.task, shared, query.target)
        server = self._servers.get(index)
        settings = get_target_serving(msgspec.structs.asdict(serving), index)
        if isinstance(query, CompareVariants):
            server = require_test_rows(server, self.task.name)
            return VariantsCompared(server.report(shared[index], settings))
        if server is None:
            return ModelReviewed(review_model(shared[index], self.train, None))
        model = server.select(shared[index], settings)
        return ModelReviewed(review_model(model, self.train, server.split.test or None))

    def assess(
        self, statistics: Arrays, weights: Arrays | None, *, is_settled: bool
    ) -> Assessment | None:
        """Summarize the scores of the first target for status output, or return None if it has no
        model or no labelled test rows.
        """
        server = self._servers.get(0)
        model = self.fit_models(statistics, weights).get(0)
        if server is None or model is None:
            return None
        return server.assess(model, is_settled=is_settled)

    def get_assessed_predictions(self) -> Predictions | None:
        """Return what the model of the last call of `assess` predicted for the test rows."""
        server = self._servers.get(0)
        return None if server is None else server.predictions.get("shared")

    def describe_form(self, model: Model) -> InputForm:
        """Describe the input form, with one field per source column however many features it is
        encoded as.
        """
        features: dict[str, list[int]] = {}
        for k, column in enumerate(self.task.columns):
            features.setdefault(column.origin, []).append(k)
        derived = list_derived_names(self.task)
        fields = [
            self._describe_field(name, indices, model.words())
            for name, indices in features.items()
            if name not in derived
        ]
        definitions = request_task_columns(
            self.task, needs_target=False, has_population=False
        ).definitions
        if definitions is not None:
            fields += [
                _describe_source_field(column)
                for column in definitions.columns
                if column.name not in features
            ]
        return InputForm(fields)

    def _describe_field(
        self, name: str, features: list[int], categories: Sequence[Sequence[str]]
    ) -> FormField:
        columns = [self.task.columns[k] for k in features]
        column = columns[0]
        X = self._local_rows
        if column.is_category:
            return FormField(name=name, kind="text", texts=list(categories[features[0]]))
        if column.texts is not None:
            sample = None if X is None else X[:: 1 + len(X) // MAX_COUNTED_ROWS, features]
            return _describe_categorical(name, columns, sample)
        if column.part is None:
            return _describe_numeric(name, column, None if X is None else X[:, features])
        is_hour = [each.part in HOURS for each in columns]
        if not any(is_hour):
            return FormField(name=name, kind="date")
        return FormField(name=name, kind="time" if all(is_hour) else "moment")


def _estimate_margins(model: Model, test: Rows) -> tuple[float | None, Mapping[str, float]]:
    """Return the margin of a regression, and its margins without each input."""
    margin = estimate_margin(model, test)
    return margin, {} if margin is None else estimate_imputed_margins(model, test)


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
