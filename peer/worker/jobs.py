"""Dispatch of trainer jobs by their type, and the jobs that load data, compute statistics, train
and score. Datasets stay in this process.

`peer/core/jobs.py` says where each job is declared.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task, open_built_in_task
from protocol.tensors import Array, Arrays

from ..core.jobs import (
    NO_SOURCE,
    ComputeStatistics,
    Job,
    JobDone,
    JobResult,
    ModelScored,
    RowsOpened,
    ScoreModel,
    TrainSecurely,
    UpdateWeights,
    VersionQuery,
    VersionVerdict,
)
from ..core.model_jobs import PredictNewest, UseModel
from ..core.tasks.serving.model_history import can_keep_models
from ..drafting.model_choice import NEURAL_NETWORKS
from ..home.moved_files import suggest_relocation
from ..home.served_files import ServedFile, ServedIndex
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.evaluation import compute_evaluation
from ..learning.fitted_models import Model
from ..learning.local_statistics import compute_statistics, converge_locally
from ..learning.metrics import Predictions, predict_in_blocks
from ..learning.model_diagnostics import compute_error_metrics
from ..learning.models import fit
from ..learning.multi_model_tasks.consent_text import warn_of_lacking_targets
from ..learning.multi_model_tasks.multi_target import (
    is_partly_labelled,
    list_lacking_targets,
    select_target,
)
from ..learning.multi_model_tasks.submodel_selection import compute_mean_score, select_models
from ..learning.score_fields import Detail
from ..learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns
from ..learning.secagg.row_fingerprints import (
    TRAINING_ROWS,
    digest_fingerprints,
    drop_fingerprints,
    fingerprint_rows,
    fingerprint_split,
)
from ..learning.secagg.training import run_training_job
from ..learning.training import gossip_sgd
from ..learning.training.local_baseline import fit_local_baseline
from ..learning.training.rehearsal import Rehearsal
from ..learning.trees.privacy_limits import TreeLimits, check_tree_limits
from ..learning.unknown_labels import describe_unknown_labels
from ..learning.variants.unsent_statistics import Total
from ..tabular.io.file_validation import source_label, source_version
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.loader import check_skipped_labels
from ..tabular.train_test_split_keys import find_time_split
from ..text.user_messages import UserMessage
from .algorithm_steps import advance_algorithm, return_arrays
from .carried_trees import carry_trees
from .dataset_registration import (
    identify_budget,
    predict_budget,
)
from .dataset_split import DatasetSplit, load_split
from .extension_jobs import run_extension_job
from .file_inspection import preview_rows, profile_file
from .final_rows import hash_first_rows, select_final_rows, store_final_rows
from .free_memory import release_free_memory
from .last_reads import OpenedRows, get_last_reads
from .local_networks import obtain_local_network
from .model_evidence import examine_file
from .multi_model_status import evaluate_submodels, score_submodels
from .prediction import RowPredictor
from .remembered_headers import restore_header
from .requests import (
    ExamineFile,
    FileExamined,
    FindTimeSplit,
    JobOutput,
    ModelRenewed,
    OpenRows,
    PreviewRows,
    ProfileFile,
    ReadSettings,
    RenewModel,
)
from .served_answers import answer_query
from .served_model import ServedModel, read_served_model, replace_shared, store_served_model
from .serving import ModelServer, select_scored_rows
from .task_snapshots import TaskSnapshots
from .version_comparison import VersionComparison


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

    def initial_arrays(
        self,
        statistics: Arrays | None = None,
        table: Rows | None = None,
        *,
        with_fingerprints: bool = False,
    ) -> dict[str, NDArray[Any]]:
        """Return the sufficient statistics of a newly loaded training set, as named arrays.

        Iterative models such as k-means add the result of training on these rows alone. Secure
        aggregation tasks, and open ones that are trained in steps, add row hashes for detecting
        later edits, and so does any other task `with_fingerprints`. The `statistics` are computed
        unless they are given. `table` has all rows of the file.
        """
        arrays = dict(statistics or compute_statistics(self.task, self.train))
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
        elif with_fingerprints or self.task.is_stepwise or "weights" in self.task.parts:
            arrays |= fingerprint_split(self.train, self.test, table)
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

    def fit_local_weights(self, own: Arrays) -> dict[str, Array]:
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

    def fit_baselines(
        self, own: Arrays, file: ServedFile | None = None
    ) -> Mapping[int, Model | None]:
        """Fit a baseline for each target that this device has labels for, keyed by the target's
        index. The network of an open task is kept beside the served model's `file`.
        """
        if not self.train:
            return {}
        is_network = self.task.model in NEURAL_NETWORKS.values()
        if file is not None and is_network and not self.task.has_private_sums:
            statistics = self._get_local_statistics(own)
            weights = obtain_local_network(file, self.task, self.train, statistics)
            return {0: fit(self.task, statistics, weights)}
        if self.task.extra_targets:
            return select_models(self.task, self._get_local_statistics(own), None)
        return {0: self.fit_baseline(own)}

    def _get_local_statistics(self, own: Arrays | None) -> Arrays:
        if self.task.has_submodels and self.task.is_stepwise:
            own = select_prefixed("alone/", own or {}) or converge_locally(self.task, self.train)
        return {**(own or compute_statistics(self.task, self.train)), "starter": np.array(1.0)}

    def score(
        self, job: ScoreModel, arrays: Arrays, known: Predictions | None = None
    ) -> tuple[Arrays, ModelScored]:
        """Return the evaluation statistics and the scores of the model in `arrays`. Raises
        NothingLearned if its statistics cover no rows. Its predictions may be `known` already.
        """
        statistics, weights = split_model_arrays(arrays)
        is_evaluated = job.is_evaluated and self.is_held_out
        if self.task.has_submodels:
            scores = score_submodels(self.task, statistics, self.train, self.test)
            if not is_evaluated:
                return {}, scores
            return evaluate_submodels(self.task, statistics, self.train, self.test), scores
        model = fit(self.task, statistics, weights)
        now, detail = _score_rows(model, self.test, select_scored_rows(model, self.test), known)
        evaluation = compute_evaluation(self.task, model, self.test) if is_evaluated else {}
        return evaluation, ModelScored(now, detail)

    def update_weights(self, job: UpdateWeights, arrays: Arrays) -> Arrays:
        """Run local SGD on the training rows, and return the arrays `weights/…`."""
        teacher = select_prefixed("teacher/", arrays)
        rehearsal = Rehearsal(teacher, select_prefixed("absent/", arrays), job.rehearsal_weight)
        after = gossip_sgd.train(
            self.task,
            self.train,
            select_prefixed("statistics/", arrays),
            select_prefixed("weights/", arrays),
            select_prefixed("control/", arrays),
            job.seed,
            job.round,
            job.steps,
            job.rate_factor,
            rehearsal if teacher else None,
        )
        return {f"weights/{name}": value for name, value in after.items()}


def _score_rows(
    model: Model,
    test: Rows,
    scored: NDArray[np.intp] | slice = slice(None),
    known: Predictions | None = None,
) -> tuple[float | None, Detail]:
    """Return a model's score on the rows `scored`, if there are any, and its errors on all rows."""
    truth = test.y[scored]
    if not len(truth) or type(model).score is not Model.score:
        score = model.score(test.take(scored)) if len(truth) else None
        return score, compute_error_metrics(model, test)
    predicted = predict_in_blocks(model, test.X) if known is None else known.predicted
    score = model.score_predictions(truth, predicted[scored])
    return score, compute_error_metrics(model, test, predicted)


def fit_local_model(task: Task, rows: Rows) -> Model:
    """Fit a predictive task's model on the given rows only."""
    model = TaskDataset(task, rows, rows).fit_baseline()
    assert model is not None, "every predictive task has a metric"
    return model


def compare_versions(
    task: Task, comparison: VersionComparison, query: VersionQuery, arrays: Arrays
) -> VersionVerdict:
    """Compare the model in a scoring job's arrays with the kept models in them."""
    kept = {
        version: fit(task, *split_model_arrays(select_prefixed(f"kept/{version}/", arrays)))
        for version in query.versions
    }
    return comparison.judge(fit(task, *split_model_arrays(arrays)), kept, query)


class JobRunner:
    """Runs all jobs in the worker process, and keeps each task's dataset in memory between them.

    Without a `home` folder, nothing is stored, and only the jobs of ordinary tasks can run.
    """

    def __init__(
        self, home: str | None = None, on_progress: ProgressCallback | None = None
    ) -> None:
        self._home = home
        self._snapshot_folder = None if home is None else str(Path(home, "snapshots"))
        self._on_progress = on_progress
        self._datasets: dict[bytes, TaskDataset] = {}
        self._snapshots = TaskSnapshots(self._snapshot_folder)
        self._runs: dict[bytes, AlgorithmRuns[JobOutput]] = {}
        self._tree_limits: dict[bytes, TreeLimits] = {}
        self._predictors: dict[bytes, RowPredictor] = {}
        self._comparisons: dict[bytes, VersionComparison] = {}

    def run(self, job: Job[JobResult], task: bytes, arrays: Arrays) -> JobOutput:
        """Run a job for a task, and return its arrays and its result.

        Raises DataError for unusable data, and NothingLearned if the supplied statistics cover no
        rows.
        """
        match job:
            case OpenRows():
                return self._open(task, job, arrays)
            case ComputeStatistics():
                dataset = self._get_dataset(task)
                return compute_statistics(dataset.task, dataset.train, arrays), JobDone()
            case UpdateWeights():
                return self._get_dataset(task).update_weights(job, arrays), JobDone()
            case ScoreModel():
                return self._score(task, job, arrays)
            case TrainSecurely():
                return self._train_securely(task, job, arrays)
            case UseModel():
                return {}, self._use_model(task, job, arrays)
            case RenewModel():
                return {}, self._renew_model(task, job, arrays)
            case ProfileFile():
                return {}, profile_file(job, self._home, self._on_progress)
            case ExamineFile():
                return {}, examine_file(job.task, job.source, job.mapping, with_gain=job.with_gain)
            case FindTimeSplit():
                return {}, FileExamined(find_time_split(job.source, job.target))
            case PreviewRows():
                return {}, preview_rows(job, self._home, self._on_progress)
        assert self._home is not None, "this job needs a home folder"
        return run_extension_job(job, task, arrays, self._home)

    def _get_dataset(self, task: bytes) -> TaskDataset:
        if task not in self._datasets:
            raise DataError("The rows of this task have not been opened.")
        return self._datasets[task]

    def _score(self, task: bytes, job: ScoreModel, arrays: Arrays) -> JobOutput:
        dataset = self._get_dataset(task)
        if dataset.task.epsilon is not None and not len(dataset.train):
            return {}, ModelScored(now=None)
        predictor = self._predictors[task]
        query = job.comparison
        served = arrays
        if query is not None and query.served is not None:
            served = select_prefixed(f"kept/{query.served}/", arrays)
        assessment = predictor.assess(*split_model_arrays(served), is_settled=job.is_explained)
        evaluation, scores = dataset.score(job, served, predictor.get_assessed_predictions())
        released_test = self._snapshots.released_test.get(task, dataset.test)
        # The joint score is that of the newest model, whichever this device serves.
        if job.is_evaluated and (released_test is not dataset.test or served is not arrays):
            evaluation = {}
            if len(released_test):
                released = TaskDataset(dataset.task, dataset.train, released_test)
                evaluation, _ = released.score(ScoreModel(is_evaluated=True), arrays)
        verdict = None
        if query is not None and len(dataset.train):
            verdict = compare_versions(dataset.task, self._comparisons[task], query, arrays)
        return evaluation, msgspec.structs.replace(scores, assessment=assessment, verdict=verdict)

    def _train_securely(self, task: bytes, job: TrainSecurely, arrays: Arrays) -> JobOutput:
        dataset = self._get_dataset(task)

        def start() -> Algorithm[JobOutput]:
            rows = self._snapshots.select_training_rows(
                task, dataset.task, job.view, dataset.train, dataset.test
            )
            rows = replace(rows, max_bins=self._tree_limits[task].max_bins)
            return return_arrays(run_training_job(dataset.task, rows, job.plan, arrays))

        runs = self._runs.setdefault(task, AlgorithmRuns(max_runs=1))
        return advance_algorithm(runs, job, arrays, start)

    def _use_model(self, task: bytes, job: UseModel[JobResult], arrays: Arrays) -> JobResult:
        query = job.query
        if isinstance(query, PredictNewest) and query.source:
            query = msgspec.structs.replace(query, source=restore_header(self._home, query.source))
        if task not in self._predictors:
            self._predictors[task] = RowPredictor(open_built_in_task(job.card))
        predictor = self._predictors[task]
        if not job.is_stored:
            return predictor.run(query, job.serving, fit_shared_models(predictor, arrays))
        assert self._home is not None
        served = read_served_model(ServedFile(self._home, task), predictor.task)
        if served is None:
            raise DataError("The stored model has just been deleted.", "try again")
        if not job.serving.local_columns:
            served = served.public
        if arrays and job.serving.is_plain(predictor.task):
            served = replace_shared(served, fit_shared_models(predictor, arrays)[0])
        return answer_query(served, query, predictor.train)

    def _renew_model(self, task_id: bytes, job: RenewModel, arrays: Arrays) -> ModelRenewed:
        assert self._home is not None
        started = time.process_time()
        opened = self._predictors[task_id] if job.settings is None else None
        renew_model(self._home, task_id, job, arrays, opened)
        return ModelRenewed(time.process_time() - started)

    def _open(self, task_id: bytes, job: OpenRows, earlier_arrays: Arrays) -> JobOutput:
        for freed in job.freed_ids:
            self._free_rows(freed)
        source = job.settings["source"]
        if source:
            source = restore_header(self._home, source)
        task = open_built_in_task(job.card)
        check_tree_limits(task, job.tree_limits)
        self._tree_limits[task_id] = job.tree_limits
        if not source:
            remedy = shlex.join(["chinwag", "task", "accept", task.name, "--data", "FILE"])
            problem = UserMessage(f"No data file is configured for {task.name}.", cause=NO_SOURCE)
            raise DataError(problem, remedy)
        file_version = source_version(source) if task.has_private_sums else 0.0
        opened = self._read_split(task_id, task, {**job.settings, "source": source}, job)
        split = opened.data
        notes = list(split.notes)
        if opened.problem is None:
            budget, budget_notes = identify_budget(
                self._home, source, is_private=task.epsilon is not None
            )
            notes += budget_notes
        else:
            budget = predict_budget(self._home, source)
        notes += _describe_lacking_rows(task, split)
        if split.rows.unknown_labels:
            notes.append(describe_unknown_labels(split.rows.unknown_labels, task.name))
        lacking = list_lacking_targets(task, split.train)
        if lacking and task.hides_device_totals:
            notes.append(
                warn_of_lacking_targets(
                    task, f"This device has no labels for {', '.join(lacking)}."
                )
            )
        dataset = TaskDataset(task, split.train, split.test if len(split.test) else split.train)
        arrays = self._fit_locally(dataset, opened, job, earlier_arrays)
        file = None if self._home is None else ServedFile(self._home, task_id)
        baselines = dataset.fit_baselines(arrays, file)
        scored = select_target(task, dataset.test)
        baseline = baselines.get(0) if scored else None
        alone, detail = (None, None) if baseline is None else _score_rows(baseline, scored)
        result = RowsOpened(
            rows=len(split.rows),
            train_rows=len(split.train),
            test_rows=len(split.test),
            missing=_count_missing(task, split.rows),
            classes=_count_classes(task, split.rows),
            train_classes=_count_classes(task, split.train),
            metric=task.metric,
            alone=alone,
            detail=detail,
            notes=notes,
            origin=budget,
            origin_label=source_label(source),
            view=opened.view,
            file_problem=None if opened.problem is None else opened.problem.sentence,
            file_advice=None if opened.problem is None else opened.problem.next,
            unknown_labels=split.rows.unknown_labels,
            lacks_newest_rows=split.rows.lacks_newest_rows,
            is_partly_labelled=is_partly_labelled(split.rows) if task.extra_targets else None,
            ignored_columns=split.ignored_columns,
            suspect_cells=split.rows.suspect_cells,
            lacks_target=bool(lacking),
            first_rows_hash=hash_first_rows(task, split.train, job.n_first_rows),
        )
        if task.has_private_sums:
            arrays["version"] = np.array(file_version)
            if task.uses_ledger:
                # The ledger counts changed rows in this process, so the daemon need not hold
                # megabytes for a long log.
                arrays = drop_fingerprints(arrays)
        self._datasets[task_id] = dataset
        self._predictors[task_id] = _create_predictor(task, split, baselines)
        if can_keep_models(task):
            self._comparisons[task_id] = VersionComparison(split, partial(fit_local_model, task))
        return arrays, result

    def _fit_locally(
        self,
        dataset: TaskDataset,
        opened: OpenedRows[DatasetSplit],
        job: OpenRows,
        known: Arrays,
    ) -> dict[str, Array]:
        """Return the arrays of a read. Those of the job's earlier read are `known`, and are reused
        as far as its rows are the same.
        """
        view = opened.view
        earlier = job.earlier
        lacks_fingerprints = job.with_fingerprints and TRAINING_ROWS not in known
        if earlier is not None and earlier.view == view and not lacks_fingerprints:
            return dict(known)
        trees = None
        if earlier is not None and self._snapshots.have_same_rows(earlier.view, view):
            trees = carry_trees(
                open_built_in_task(earlier.card), known, dataset.task, dataset.train
            )
        arrays = dataset.initial_arrays(
            trees, opened.data.rows, with_fingerprints=job.with_fingerprints
        )
        return arrays | dataset.fit_local_weights(arrays)

    def _free_rows(self, task: bytes) -> None:
        self._datasets.pop(task, None)
        self._predictors.pop(task, None)
        self._comparisons.pop(task, None)
        self._snapshots.detach_released_test(task)
        release_free_memory()

    def _read_split(
        self, task_id: bytes, task: Task, settings: ReadSettings, job: OpenRows
    ) -> OpenedRows[DatasetSplit]:
        """Load a task's train/test split, or that of its last usable read while the file is short
        or unreadable. Raises DataError.
        """

        def open_rows(chosen: ReadSettings) -> OpenedRows[DatasetSplit]:
            try:
                split, view = self._snapshots.open(task_id, task, chosen, self._on_progress)
            except DataError as error:
                if self._home is not None and not job.is_new_source:
                    error.next = (
                        suggest_relocation(Path(self._home), chosen["source"]) or error.next
                    )
                raise
            if job.is_new_source:
                check_skipped_labels(task, chosen["source"], chosen.get("map") or {}, split.rows)
            return OpenedRows(split, len(split.train), view)

        # A private task trains once, so it has no contribution to keep up to date. Without a home
        # folder, nothing can be remembered.
        if task.epsilon is not None or self._snapshot_folder is None:
            return open_rows(settings)
        return get_last_reads(self._snapshot_folder).open(
            task_id, settings, task.thresholds.min_rows, open_rows, is_trial=job.is_trial
        )


def _describe_lacking_rows(task: Task, split: DatasetSplit) -> list[str]:
    """Return notes for an owner who has too few training rows, or no test rows."""
    notes = []
    if task.epsilon is not None and not len(split.train):
        notes.append(
            "This device has no training row, so it adds only noise. The other devices are not told."
        )
    elif len(split.train) < task.thresholds.min_rows:
        notes.append(
            f"The task needs {task.thresholds.min_rows} training rows, so this device only predicts until it has that many."
        )
    if not len(split.test) and len(split.train) and task.metric is not None:
        notes.append(
            "No row is held out, so scores are computed on the training rows and are too optimistic."
        )
    return notes


def renew_model(
    home: Path | str,
    task_id: bytes,
    job: RenewModel,
    arrays: Arrays,
    predictor: RowPredictor | None = None,
) -> tuple[ServedModel, ServedIndex]:
    """Derive a task's served model, store it and return it. Without a `predictor`, read the rows.

    If they cannot be read, the stored model is kept. The shared one takes its place if there is
    none for the owner's present choice.
    """
    task = open_built_in_task(job.card)
    file = ServedFile(home, task_id)
    problem = job.problem
    epoch = job.epoch
    gain = None
    report = None
    importance = None
    try:
        predictor = predictor or _read_predictor(home, file, task, job.settings)
    except DataError as error:
        problem = error.sentence
        served, epoch = _serve_without_rows(file, task, job, arrays)
    else:
        if job.is_final and predictor.train:
            with suppress(OSError):  # The next renewal tries again.
                store_final_rows(file, predictor.train)
        shared = fit_shared_models(predictor, arrays)
        served = predictor.serve(shared, job.basis.serving)
        importance = predictor.measure_importance(served)
        before = file.read_index()
        known = before.gain if before and before.basis.has_settings_of(job.basis) else None
        gain = known if job.is_interim else predictor.measure_gain(shared, job.basis.serving, known)
        if gain is not None and gain is not known and gain.favours_network:
            is_log = examine_file(task, job.basis.rows.source, {}, with_gain=False).time_axis
            gain = msgspec.structs.replace(
                gain, favours_network=not is_log and not task.has_submodels
            )
        if job.with_report:
            report = predictor.report_variant(shared, job.basis.serving)
    index = ServedIndex(
        job.basis,
        served.first.variant,
        problem,
        gain,
        epoch=epoch,
        importance=importance,
        local_columns=[each.name for each in served.form.columns if each.is_local],
    )
    store_served_model(file, served, index, report)
    return served, index


def _serve_without_rows(
    file: ServedFile, task: Task, job: RenewModel, arrays: Arrays
) -> tuple[ServedModel, int | None]:
    """Return the model that is served while the rows cannot be read, and its epoch."""
    basis = job.basis
    index = file.read_index()
    stored = read_served_model(file, task)
    if index and stored and index.basis.has_choice_of(basis) and stored.first.has_labels:
        return stored, index.epoch
    predictor = RowPredictor(task)
    served = predictor.serve(fit_shared_models(predictor, arrays), basis.serving)
    # New rows must still be converted to the time zones of the training rows.
    return replace(served, conventions=stored.conventions if stored else None), job.epoch


def fit_shared_models(predictor: RowPredictor, arrays: Arrays) -> Mapping[int, Model]:
    """Return the shared models in a job's arrays, and tell the predictor their total."""
    statistics, weights = split_model_arrays(arrays)
    predictor.set_total(Total.from_arrays(statistics, arrays))
    return predictor.fit_models(statistics, weights)


def _read_predictor(
    home: Path | str, file: ServedFile, task: Task, settings: ReadSettings | None
) -> RowPredictor:
    """Create a task's predictor from its file, without a snapshot. Raises DataError."""
    if settings is None or not settings["source"]:
        return RowPredictor(task)
    split = load_split(task, {**settings, "source": restore_header(home, settings["source"])})
    split = select_final_rows(file, split)
    baselines = TaskDataset(task, split.train, split.test).fit_baselines({}, file)
    return _create_predictor(task, split, baselines)


def _create_predictor(
    task: Task, split: DatasetSplit, baselines: Mapping[int, Model | None]
) -> RowPredictor:
    """Create the predictor for a task with one or several targets."""
    servers = {}
    for index, target_task in enumerate(list_target_tasks(task)):
        labelled = split.select_target(task, index)
        if task.has_target and labelled.train:
            fit_local = partial(fit_local_model, target_task)
            servers[index] = ModelServer(
                labelled, fit_local, baselines.get(index), has_clusters=bool(task.clusters)
            )
    return RowPredictor(task, split.train, baselines, servers)


def _count_classes(task: Task, rows: Rows) -> dict[str, int]:
    labels = select_target(task, rows).y
    return {name: int((labels == k).sum()) for k, name in enumerate(task.target.classes)}


def _count_missing(task: Task, rows: Rows) -> int:
    """Count missing values in the source columns, so that a date counts once however many features
    it yields.
    """
    first = {column.origin: k for k, column in reversed(list(enumerate(task.columns)))}
    return sum(int(np.isnan(rows.X[:, k]).sum()) for k in first.values())


def split_model_arrays(arrays: Arrays) -> tuple[Arrays, Arrays | None]:
    """Return the statistics in a job's arrays, and the weights if there are any."""
    return select_prefixed("statistics/", arrays), select_prefixed("weights/", arrays) or None


def select_prefixed(prefix: str, arrays: Arrays) -> dict[str, Array]:
    """Select the arrays whose names start with `prefix`, and strip the prefix."""
    return {
        name.removeprefix(prefix): value
        for name, value in arrays.items()
        if name.startswith(prefix)
    }
