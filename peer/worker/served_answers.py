"""Prediction, evaluation and export for a task with several targets, each of which is served like
an ordinary task.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

import msgspec

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..core.jobs import JobResult
from ..core.model_jobs import (
    DescribeForm,
    ModelQuery,
    PredictFile,
    Prediction,
    PredictNewest,
    PredictRow,
    RowPredicted,
    Serving,
    TargetPrediction,
)
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.multi_model_tasks.submodel_selection import select_models
from ..learning.score_fields import Assessment
from .prediction import RowPredictor, are_arrays_equal, write_predictions
from .serving import get_target_serving


class MultiTargetPredictor:
    """Runs prediction, evaluation and export jobs for a task with several target columns, using one
    model per target.
    """

    def __init__(self, task: Task, train: Rows | None, predictors: Sequence[RowPredictor]) -> None:
        self._task, self._train, self._predictors = task, train, predictors
        self._statistics: Arrays = {}
        self._models: dict[int, Model] = {}

    def run_job(
        self,
        query: ModelQuery[JobResult],
        serving: Serving,
        statistics: Arrays,
        weights: Arrays | None,
    ) -> JobResult:
        """Answer a query. Predictions cover all target columns. A report or export covers the
        query's target, which defaults to the first.
        """
        models = self._fit_models(statistics)
        indices = {model.task.target.name: index for index, model in models.items()}
        settings = msgspec.structs.asdict(serving)
        servings = {index: Serving(**get_target_serving(settings, index)) for index in models}

        def run(index: int) -> JobResult:
            return self._predictors[index].run(query, servings[index], models[index])

        match query:
            case DescribeForm():
                return RowPredictor(self._task, self._train).describe_form(models[min(models)])
            case PredictFile():
                served = [
                    self._predictors[index].select(model, servings[index])
                    for index, model in models.items()
                ]
                mapping = RowPredictor(self._task, self._train).add_conventions(query.mapping)
                return write_predictions(served[0], query, mapping, served)
            case PredictRow() | PredictNewest():
                results = {name: cast(RowPredicted, run(index)) for name, index in indices.items()}
                targets = [
                    TargetPrediction(name, each.now, each.alone) for name, each in results.items()
                ]
                first = msgspec.structs.replace(next(iter(results.values())), targets=targets)
                if 0 in models:
                    return first
                return msgspec.structs.replace(first, now=Prediction(), alone=None)
        name = query.target or self._task.target.name
        if name not in indices:
            raise DataError(
                f"{self._task.name} has no model for {name!r}.",
                f"choose one of the targets {', '.join(indices)}",
            )
        return run(indices[name])

    def assess(
        self, statistics: Arrays, weights: Arrays | None, *, is_settled: bool
    ) -> Assessment | None:
        """Summarize the scores of the first target for status output, or return None if it has no
        model or no test rows.
        """
        model, server = self._fit_models(statistics).get(0), self._predictors[0].server
        if model is not None and server is not None:
            return server.assess(model, is_settled=is_settled)
        return None

    def _fit_models(self, statistics: Arrays) -> dict[int, Model]:
        if not are_arrays_equal(self._statistics, statistics):
            self._models = select_models(self._task, statistics, self._train)
            self._statistics = statistics
        return self._models
