"""Dispatch of trainer jobs: loading data, computing statistics, training, scoring and predicting.
Datasets stay in this process.

A job takes settings and arrays, and returns arrays and JSON facts:

    job        input                                 output
    open       card (signed), source, map, test,     local statistics; rows, train_rows, test_rows,
               holdout, seed, is_growing             missing, classes, metric, alone, detail, notes
    step       the arrays that start an iteration    local statistics of that iteration
    score      statistics/…, weights/…,              evaluation statistics; now, detail, importance
               is_evaluated, is_explained
    aggregate  session, step, size, index; the last  the input to the next secure sum, or the model
               total
    train      statistics/…, weights/…, control/…,   weights/…
               round, seed, steps, rate_factor
    form       card, statistics/…, weights/…         columns (`prediction.py`)
    ask        as for form, plus values              now, alone
    newest     as for form, plus source, map,        now, for the last row of the file
               is_growing
    predict    as for form, plus source, map, out    rows, notes; writes the file with predictions
                                                     to out
    report     as for form, plus serving             scores of all model variants, and plot data
    mistakes   as for form                           the misclassified rows (`media_review.py`)
    export     as for form, plus format, out         variant; writes the served model to out
    look       source, target, said, tasks, …        the profile of a file
    preview    card (signed), source, map            three rows as the task would encode them

Under secure aggregation, `open` also returns the row fingerprints, the file version and `origin`,
which is equal for tasks that use the same table. If it had to use earlier rows, it returns the
reason as `file_problem` (`last_reads.py`). `look` and `preview` need no accepted task, and their
results go only to the owner's web page.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task, open_built_in_task
from protocol.tensors import Arrays

from ..learning.embeddings import find_embedding
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.evaluation import compute_evaluation
from ..learning.fitted_models import Model
from ..learning.local_statistics import compute_statistics, converge_locally
from ..learning.model_diagnostics import compute_error_metrics, compute_importance
from ..learning.models import fit
from ..learning.multi_model_tasks.multi_target import is_partly_labelled, select_target
from ..learning.multi_model_tasks.submodel_selection import compute_mean_score, select_models
from ..learning.secagg.multi_step_algorithm import AlgorithmRuns
from ..learning.secagg.row_fingerprints import (
    digest_fingerprints,
    drop_fingerprints,
    fingerprint_rows,
    fingerprint_split,
)
from ..learning.secagg.training import run_training_job
from ..learning.training import gossip_sgd
from ..learning.training.local_baseline import fit_local_baseline
from ..learning.trees.privacy_limits import check_tree_limits
from ..tabular.io.file_validation import source_label, source_version
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.table import process_table
from ..tabular.mapping.unmatched_values import list_unmatched_values
from ..tabular.preview import inspect_source, preview
from .dataset_registration import (
    add_saved_recodes,
    identify_budget,
    load_saved_mapping,
    predict_budget,
)
from .dataset_split import DatasetSplit
from .last_reads import OpenedRows, get_last_reads
from .multi_model_status import evaluate_submodels, score_submodels
from .multi_target_prediction import MultiTargetPredictor
from .prediction import MODEL_JOBS, RowPredictor
from .remembered_headers import restore_header
from .serving import ModelServer
from .task_snapshots import TaskSnapshots

JobOutput = tuple[dict[str, Any], dict[str, Any]]
"""The result of a job: arrays and JSON facts."""


@dataclass(frozen=True, slots=True, eq=False)
class TaskDataset:
    """A task's local training and test rows, with the worker jobs that train and evaluate on them.

    If no rows are held out, `test` is `train`.
    """

    task: Task
    train: Rows
    test: Rows

    @property
    def is_held_out(self) -> bool:
        """True if the test rows are separate from the training rows."""
        return self.test is not self.train

    def run(self, job: str, settings: Mapping[str, Any], arrays: Arrays) -> JobOutput:
        """Compute local statistics (job "step"), evaluate a model ("score") or run local SGD
        ("train") on this dataset.

        Return arrays and JSON metadata. Raises NothingLearned if the supplied statistics cover no
        rows.
        """
        match job:
            case "step":
                return dict(compute_statistics(self.task, self.train, arrays)), {}
            case "score":
                return self._score(settings, arrays)
            case "train":
                return self._update_locally(settings, arrays), {}
        raise ValueError(f"no job is called {job!r}")

    def initial_arrays(self) -> dict[str, Any]:
        """Return the sufficient statistics of a newly loaded training set, as named arrays.

        Iterative models such as k-means add the result of training on these rows alone. Secure
        aggregation tasks, and open ones that are trained in steps, add row hashes for detecting
        later edits.
        """
        arrays = dict(compute_statistics(self.task, self.train))
        if self.task.is_stepwise:
            arrays |= {
                f"alone/{name}": array
                for name, array in converge_locally(self.task, self.train).items()
            }
        if self.task.has_private_sums:
            arrays["marks"] = fingerprint_rows(self.train)
            if self.task.forecast is not None and self.task.uses_ledger:
                # The stored contributions of forecasts are identified by the hash of this digest.
                arrays["marks"] = digest_fingerprints(arrays["marks"])
        elif self.task.is_stepwise or "weights" in self.task.parts:
            arrays |= fingerprint_split(self.train, self.test)
        return arrays

    def score_baseline(self, own: Arrays | None = None) -> float | None:
        """Return the test score of a model trained on this device's data alone, or None if the task
        has no evaluation metric.
        """
        if self.task.extra_targets:
            return compute_mean_score(
                self.task, self._get_local_statistics(own), self.train, self.test
            )
        model = self.fit_baseline(own)
        return model.score(self.test) if model is not None else None

    def fit_baseline(self, own: Arrays | None = None) -> Model | None:
        """Fit a baseline model on this device's training rows alone, or return None if the task has
        no evaluation metric.

        `own` optionally holds the precomputed sufficient statistics of those rows.
        """
        if self.task.metric is None:
            return None
        statistics = self._get_local_statistics(own)
        if "weights" not in self.task.parts:
            return fit(self.task, statistics)
        weights = select_prefixed("local-weights/", statistics) or fit_local_baseline(
            self.task, self.train, statistics
        )
        return fit(self.task, statistics, weights)

    def fit_local_weights(self, own: Arrays) -> dict[str, Any]:
        """Return the weights with which a secure task predicts until it has a joint model, or {} if
        it needs none.

        A task with noise gets none, because its owner expects a differentially private model.
        """
        task = self.task
        if (
            "weights" not in task.parts
            or not task.has_private_sums
            or task.epsilon is not None
            or not self.train
        ):
            return {}
        weights = fit_local_baseline(task, self.train, self._get_local_statistics(own))
        return {f"local-weights/{name}": array for name, array in weights.items()}

    def fit_baselines(self, own: Arrays) -> Mapping[int, Model | None]:
        """Fit a baseline for each target that this device has labels for, keyed by the target's
        index.
        """
        if not self.train:
            return {}
        if self.task.extra_targets:
            return select_models(self.task, self._get_local_statistics(own), None)
        return {0: self.fit_baseline(own)}

    def _get_local_statistics(self, own: Arrays | None) -> Arrays:
        if self.task.has_submodels and self.task.is_stepwise:
            own = select_prefixed("alone/", own or {}) or converge_locally(self.task, self.train)
        return {**(own or compute_statistics(self.task, self.train)), "starter": np.array(1.0)}

    def _score(self, settings: Mapping[str, Any], arrays: Arrays) -> JobOutput:
        if self.task.has_submodels:
            statistics = select_prefixed("statistics/", arrays)
            is_explained = bool(settings.get("is_explained"))
            scores = score_submodels(
                self.task, statistics, self.train, self.test, is_explained=is_explained
            )
            if not settings.get("is_evaluated") or not self.is_held_out:
                return {}, scores
            return evaluate_submodels(self.task, statistics, self.train, self.test), scores
        model = fit(
            self.task,
            select_prefixed("statistics/", arrays),
            select_prefixed("weights/", arrays) or None,
        )
        facts: dict[str, Any] = {
            "now": model.score(self.test),
            "detail": compute_error_metrics(model, self.test),
        }
        # The columns of an embedding have no meaning of their own.
        if settings.get("is_explained") and find_embedding(self.task) is None:
            facts["importance"] = compute_importance(model, self.test)
        if not settings.get("is_evaluated") or not self.is_held_out:
            return {}, facts
        return dict(compute_evaluation(self.task, model, self.test)), facts

    def _update_locally(self, settings: Mapping[str, Any], arrays: Arrays) -> dict[str, Any]:
        statistics = select_prefixed("statistics/", arrays)
        weights = select_prefixed("weights/", arrays)
        control = select_prefixed("control/", arrays)
        seed = int(settings["seed"])
        after = gossip_sgd.train(
            self.task,
            self.train,
            statistics,
            weights,
            control,
            seed,
            int(settings["round"]),
            settings.get("steps"),
            float(settings.get("rate_factor", 1.0)),
        )
        return {f"weights/{name}": value for name, value in after.items()}


def fit_local_model(task: Task, rows: Rows) -> Model:
    """Fit a predictive task's model on the given rows only."""
    model = TaskDataset(task, rows, rows).fit_baseline()
    assert model is not None, "every predictive task has a metric"
    return model


class JobRunner:
    """Runs data loading, training and prediction jobs in the worker process, and keeps each task's
    dataset in memory between jobs.
    """

    def __init__(self, on_progress: ProgressCallback | None = None) -> None:
        self._on_progress = on_progress
        self._datasets: dict[bytes, TaskDataset] = {}
        self._snapshots = TaskSnapshots()
        self._runs: dict[bytes, AlgorithmRuns] = {}
        self._max_bins: dict[bytes, int | None] = {}
        self._predictors: dict[bytes, RowPredictor | MultiTargetPredictor] = {}

    def run(self, job: str, task: bytes, settings: Mapping[str, Any], arrays: Arrays) -> JobOutput:
        """Run the named worker job for a task, such as loading data, training or predicting, and
        return arrays and JSON metadata.

        Raises DataError for unusable data, and NothingLearned if the supplied statistics cover no
        rows.
        """
        if job in ("open", "newest", "look", "preview") and settings["source"]:
            settings = {
                **settings,
                "source": restore_header(settings.get("home"), settings["source"]),
            }
        if job == "open":
            return self._open(task, settings)
        if job == "look":
            tasks = {
                key: (open_built_in_task(entry["card"]), entry["map"])
                for key, entry in settings.get("tasks", {}).items()
            }
            source = settings["source"]
            target = settings["target"]
            is_meant = bool(settings.get("is_target_meant"))
            overrides = add_saved_recodes(settings.get("home"), source, settings["said"])
            if settings.get("home"):
                units = load_saved_mapping(Path(settings["home"]), source).units
            else:
                units = {}
            expressions = {"define": settings.get("define", ()), "where": settings.get("where", ())}
            profile = inspect_source(
                source,
                target,
                overrides,
                tasks,
                self._on_progress,
                require_target=is_meant,
                units=units,
                **expressions,
            )
            return {}, profile | {"dataset": predict_budget(settings.get("home"), source)}
        if job == "preview":
            card = open_built_in_task(settings["card"])
            unmatched = process_table(
                settings["source"],
                lambda table: list_unmatched_values(card, table, settings["map"]),
            )
            previewed = preview(card, settings["source"], settings["map"], self._on_progress)
            if "dataset" in previewed:
                previewed["dataset"] = predict_budget(settings.get("home"), settings["source"])
            return {}, previewed | {"unmatched": unmatched}
        if job in MODEL_JOBS:
            if task not in self._predictors:
                self._predictors[task] = _create_predictor(
                    open_built_in_task(settings["card"]), None, {}
                )
            statistics = select_prefixed("statistics/", arrays)
            weights = select_prefixed("weights/", arrays) or None
            return {}, self._predictors[task].run_job(job, statistics, weights, settings)
        if task not in self._datasets:
            raise DataError("The rows of this task have not been opened.")
        if job == "aggregate":
            dataset = self._datasets[task]
            runs = self._runs.setdefault(task, AlgorithmRuns(max_runs=1))
            select_rows = partial(
                self._snapshots.select_training_rows,
                task,
                settings.get("view"),
                dataset.train,
                dataset.test,
            )
            max_bins = self._max_bins[task]
            return runs.advance(
                settings,
                arrays,
                lambda: run_training_job(
                    dataset.task, replace(select_rows(), max_bins=max_bins), settings, arrays
                ),
            )
        dataset = self._datasets[task]
        if job == "score" and dataset.task.epsilon is not None and not len(dataset.train):
            return {}, {"now": None}
        outputs, facts = dataset.run(job, settings, arrays)
        if (
            settings.get("is_evaluated")
            and (test := self._snapshots.released_test.get(task, dataset.test)) is not dataset.test
        ):
            if len(test):
                outputs = TaskDataset(dataset.task, dataset.train, test).run(
                    job, {"is_evaluated": True}, arrays
                )[0]
            else:
                outputs = {}
        if job == "score":
            statistics = select_prefixed("statistics/", arrays)
            weights = select_prefixed("weights/", arrays) or None
            facts["assessment"] = self._predictors[task].assess(
                statistics, weights, is_settled=bool(settings.get("is_explained"))
            )
        return outputs, facts

    def _open(self, task_id: bytes, settings: Mapping[str, Any]) -> JobOutput:
        task = open_built_in_task(settings["card"])
        min_leaf, max_bins, max_depth = settings.get("tree_limits", (None, None, None))
        check_tree_limits(task, min_leaf, max_bins, max_depth)
        self._max_bins[task_id] = max_bins
        source = settings["source"]
        if not source:
            remedy = shlex.join(["chinwag", "task", "accept", task.name, "--data", "FILE"])
            raise DataError(f"No data file is configured for {task.name}.", remedy)
        file_version = source_version(source) if task.has_private_sums else 0.0
        opened = self._read_split(task_id, task, settings)
        split = opened.data
        rows, train, test, notes = split.rows, split.train, split.test, list(split.notes)
        view_facts: dict[str, Any] = {} if opened.view is None else {"view": opened.view}
        if opened.problem is None:
            budget, budget_notes = identify_budget(
                settings.get("home"), source, is_private=task.epsilon is not None
            )
        else:
            budget, budget_notes = predict_budget(settings["home"], source), []
            view_facts["file_problem"] = opened.problem.sentence
        notes += budget_notes
        dataset, test_rows = TaskDataset(task, train, test), len(test)
        if task.epsilon is not None and not len(train):
            notes.append(
                "This device has no training row, so it adds only noise. The other devices are not told."
            )
        elif len(train) < task.thresholds.min_rows:
            notes.append(
                f"The task needs {task.thresholds.min_rows} training rows, so this device only predicts until it has that many."
            )
        if not test_rows and len(train) and task.metric is not None:
            notes.append(
                "No row is held out, so scores are computed on the training rows and are too optimistic."
            )
        if not test_rows:
            dataset = TaskDataset(task, dataset.train, dataset.train)
        arrays = dataset.initial_arrays()
        arrays |= dataset.fit_local_weights(arrays)
        baselines, scored = dataset.fit_baselines(arrays), select_target(task, dataset.test)
        baseline, labels = baselines.get(0) if scored else None, select_target(task, rows).y
        facts = {
            "rows": len(rows),
            "train_rows": len(dataset.train),
            "test_rows": test_rows,
            "missing": _count_missing(task, rows),
            "classes": {
                name: int((labels == k).sum()) for k, name in enumerate(task.target.classes)
            },
            "metric": task.metric,
            "alone": baseline.score(scored) if baseline is not None else None,
            "detail": compute_error_metrics(baseline, scored) if baseline is not None else None,
            "notes": notes,
            "origin": budget,
            "origin_label": source_label(source),
            **view_facts,
        }
        if task.extra_targets:
            facts["is_partly_labelled"] = is_partly_labelled(rows)
        if task.has_private_sums:
            arrays["version"] = np.array(file_version)
            if task.uses_ledger:
                # The ledger counts changed rows in this process, so the daemon need not hold
                # megabytes for a long log.
                arrays = drop_fingerprints(arrays)
        self._datasets[task_id] = dataset
        self._predictors[task_id] = _create_predictor(task, split, baselines)
        return arrays, facts

    def _read_split(
        self, task_id: bytes, task: Task, settings: Mapping[str, Any]
    ) -> OpenedRows[DatasetSplit]:
        """Load a task's train/test split, or that of its last usable read while the file is short
        or unreadable. Raises DataError.
        """

        def open_rows(chosen: Mapping[str, Any]) -> OpenedRows[DatasetSplit]:
            split, facts = self._snapshots.open(task_id, task, chosen, self._on_progress)
            return OpenedRows(split, len(split.train), facts.get("view"))

        # A private task trains once, so it has no contribution to keep up to date. Without a home
        # folder, nothing can be remembered.
        if task.epsilon is not None or not settings.get("snapshots"):
            return open_rows(settings)
        return get_last_reads(settings["snapshots"]).open(
            task_id, settings, task.thresholds.min_rows, open_rows
        )


def _create_predictor(
    task: Task, split: DatasetSplit | None, baselines: Mapping[int, Model | None]
) -> RowPredictor | MultiTargetPredictor:
    """Create the predictor for a task with one or several targets. `split` holds the local training
    and test rows, if there are any.
    """

    def create(served: Task, index: int) -> RowPredictor:
        if split is None:
            return RowPredictor(served)
        labelled = split.select_target(task, index)
        fit_local = partial(fit_local_model, list_target_tasks(task)[index])
        if task.has_target and labelled.train:
            server = ModelServer(labelled, fit_local, baselines.get(index))
        else:
            server = None
        return RowPredictor(
            served, labelled.train, labelled.test or None, baselines.get(index), server
        )

    if not task.extra_targets:
        return create(task, 0)
    return MultiTargetPredictor(
        task,
        split.train if split else None,
        [create(each, k) for k, each in enumerate(list_target_tasks(task))],
    )


def _count_missing(task: Task, rows: Rows) -> int:
    """Count missing values in the source columns, so that a date counts once however many features
    it yields.
    """
    first = {column.origin: k for k, column in reversed(list(enumerate(task.columns)))}
    return sum(int(np.isnan(rows.X[:, k]).sum()) for k in first.values())


def select_prefixed(prefix: str, arrays: Arrays) -> dict[str, Any]:
    """Select the arrays whose names start with `prefix`, and strip the prefix."""
    return {
        name.removeprefix(prefix): value
        for name, value in arrays.items()
        if name.startswith(prefix)
    }
