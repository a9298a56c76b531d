"""The trainer of a simulated peer, which runs the jobs of `peer/worker/jobs.py` in process on the
peer's partition.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import numpy as np

from peer.core.events import Train, Trained
from peer.core.jobs import (
    ComputeStatistics,
    JobDone,
    JobFailed,
    LoadRows,
    ModelScored,
    RowsOpened,
    ScoreModel,
    TrainSecurely,
    UpdateWeights,
)
from peer.core.release_rule.jobs import CompareRows, DeleteCopies, LoadLegacyRows
from peer.core.tasks.removal.removed_rows import drop_row_fingerprints
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.models.forecast import fit_pooled
from peer.learning.multi_model_tasks.multi_target import list_lacking_targets
from peer.learning.multi_model_tasks.submodel_selection import compute_mean_score
from peer.learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns
from peer.learning.secagg.table_cell_hashes import Cells
from peer.learning.secagg.training import run_training_job
from peer.learning.stats.pooled_moments import NothingLearned
from peer.learning.variants.model_selection import ModelVariants
from peer.worker.algorithm_steps import advance_algorithm, return_arrays
from peer.worker.dataset_snapshots import SnapshotStore
from peer.worker.jobs import TaskDataset, fit_local_model, select_prefixed
from peer.worker.release_rule.jobs import run_ledger_job
from peer.worker.requests import JobOutput, ReadSettings
from protocol.cards.tasks import Task
from protocol.secagg.masking import hash_arrays
from protocol.tensors import Arrays

from .scoring import Scorer


class SimulatedTrainer:
    """An in-process replacement for the daemon's trainer process, holding one peer's data.

    Models are scored on the scenario's test set. Fitting a model costs as much as ten exchanges, so
    a score is cached for `score_every_s` seconds.
    """

    def __init__(self, task: Task, rows: Rows | None, test: Rows, score_every_s: float) -> None:
        self.task, self.rows, self.test = task, rows, test
        self.distort: Callable[[Arrays, Arrays | None], Arrays] = lambda arrays, before: arrays
        """A hook through which attacks alter local statistics or updated weights. For weights, it
        also receives the previous values.
        """
        self.scorer = Scorer()
        self.variant = "shared"
        """The metric and the variant of the samples. Neither changes what the core is told."""
        self.fingerprints_every_task = False
        """True if summed open tasks have row fingerprints too, which matters only for revisions."""
        self.unhashed_test: Rows | None = None
        """A test set that is left out of the fingerprints, which only serve to detect edits."""
        self.snapshots = SnapshotStore()
        self.snapshots_every_task = False
        """True if tasks without an update policy take snapshots too, which matters only beside
        other tasks.
        """
        self.sources: list[Rows] = []
        """Every version of the rows that was opened. A snapshot's source is an index into this
        list.
        """
        self.reports_scores = True
        """False if nobody reads the scores that the core is told, which are then not computed."""
        self._statistics: tuple[Task, Rows, Arrays] | None = None
        self._variants: ModelVariants | None = None
        self._every_s = score_every_s
        self._runs: dict[bytes, AlgorithmRuns[JobOutput]] = {}
        self._scored: tuple[float, float] | None = None
        self._sampled: tuple[Arrays, Arrays, float | None] | None = None
        self._variant_score: tuple[bytes, Rows | None, float | None] | None = None
        """The last model, rows and score of the variant, which takes long to fit."""
        self._alone: tuple[Rows, float | None] | None = None

    def run(self, request: Train, now: float) -> Trained:
        """Run a worker job, such as loading data, training or scoring, on this peer's rows and
        return an event with its result or error.
        """
        if self.rows is None:
            return request.answer(JobFailed("there are no rows here", "chinwag init --data FILE"))
        job = request.job
        arrays = request.arrays
        dataset = TaskDataset(self.task, self.rows, self.test)
        match job:
            case CompareRows() | DeleteCopies():
                return request.answer(run_ledger_job(self.snapshots, job))
            case LoadRows() | LoadLegacyRows():
                return self._open(request, dataset)
            case ComputeStatistics():
                computed = compute_statistics(self.task, self.rows, arrays)
                return request.answer(JobDone(), self.distort(computed, None))
            case TrainSecurely():
                return self._train_securely(request, job)
            case UpdateWeights():
                updated = select_prefixed("weights/", dataset.update_weights(job, arrays))
                after = self.distort(updated, select_prefixed("weights/", arrays))
                outputs = {f"weights/{name}": value for name, value in after.items()}
                return request.answer(JobDone(), outputs)
            case ScoreModel():
                weights = select_prefixed("weights/", arrays)
                statistics = select_prefixed("statistics/", arrays)
                score = self.score(statistics, weights, now) if self.reports_scores else None
                evaluation: Arrays = {}
                if job.is_evaluated:
                    # The simulator needs none of the other scoring output.
                    evaluation, _ = dataset.score(ScoreModel(is_evaluated=True), arrays)
                return request.answer(ModelScored(score), evaluation)
        raise TypeError(f"the simulator cannot run {type(job).__name__}")

    def _train_securely(self, request: Train, job: TrainSecurely) -> Trained:
        if not job.step and job.view and job.view not in self.snapshots.views:
            return request.answer(JobFailed("the snapshot is missing"))

        def start() -> Algorithm[JobOutput]:
            rows = self.get_rows(job.view)
            return return_arrays(run_training_job(self.task, rows, job.plan, request.arrays))

        runs = self._runs.setdefault(request.task, AlgorithmRuns(max_runs=1))
        outputs, result = advance_algorithm(runs, job, request.arrays, start)
        return request.answer(result, outputs)

    def get_rows(self, view: str | None) -> Rows:
        """Return the current training rows, or an earlier snapshot of them if its id is passed as
        `view`.
        """
        rows = self.sources[int(self.snapshots.views[view].snapshot)] if view else self.rows
        assert rows is not None
        return rows

    def get_statistics(self, task: Task, rows: Rows) -> Arrays:
        """Return the statistics of this peer's rows. The last ones are cached, because those of
        trees are a whole ensemble.
        """
        cached = self._statistics
        if cached is None or cached[0] != task or cached[1] is not rows:
            cached = self._statistics = task, rows, compute_statistics(task, rows)
        return cached[2]

    def take_snapshot(self, scope: bytes, task: Task) -> str:
        """Save a snapshot of the current training rows and return its id. `scope` is the id of the
        task or study that will use it.
        """
        assert self.rows is not None
        if not self.sources or self.sources[-1] is not self.rows:
            self.sources.append(self.rows)
        settings = ReadSettings(source=str(len(self.sources) - 1))
        return self.snapshots.open(
            scope,
            settings,
            lambda located: (None, Cells.from_rows(task, self.sources[int(located["source"])])),
        )[1]

    def score(self, statistics: Arrays, weights: Arrays, now: float) -> float | None:
        """Return the test score of the model built from `statistics` and `weights`, or None if the
        task has no metric.

        To save time, the previous score is returned if it is less than `score_every_s` seconds old.
        """
        if self.task.metric is None and self.task.forecast is None:
            return None
        if self._scored is None or now >= self._scored[0] + self._every_s:
            try:
                if self.task.has_submodels:
                    score = compute_mean_score(self.task, statistics, self.rows, self.test)
                else:
                    score = fit(self.task, statistics, weights or None).score(self.test)
            except NothingLearned:
                score = 0.0
            self._scored = now, round(score, 9)
        return self._scored[1]

    def sample(self, statistics: Arrays, weights: Arrays, now: float) -> float | None:
        """Return the test score of the model built from `statistics` and `weights`.

        Unlike `score`, this never returns an older model's score.
        """
        if (
            self._sampled is None
            or self._sampled[0] is not statistics
            or self._sampled[1] is not weights
        ):
            self._scored = None
            score = self.score(statistics, weights, now)
            if self.scorer.metric is not None or self.variant != "shared":
                model = hash_arrays(statistics) + hash_arrays(weights)
                last = self._variant_score
                if last is None or last[0] != model or last[1] is not self.rows:
                    last = model, self.rows, self._score_variant(statistics, weights)
                self._variant_score = last
                score = last[2]
            self._sampled = statistics, weights, score
        return self._sampled[2]

    def _score_variant(self, statistics: Arrays, weights: Arrays) -> float | None:
        try:
            model = fit(self.task, statistics, weights or None)
        except NothingLearned:
            return None
        if self.rows is not None:
            if self._variants is None or self._variants.train is not self.rows:
                self._variants = ModelVariants(
                    model, self.rows, partial(fit_local_model, self.task)
                )
            self._variants = self._variants.with_shared(model)
            model = self._variants.get(self.variant)
        return round(self.scorer.score(model, self.test), 9)

    def score_alone(self) -> float | None:
        """Return the local baseline in the scenario's metric."""
        if self.scorer.metric is None or not self.rows:
            return self.score_local_baseline()
        return round(self.scorer.score(fit_local_model(self.task, self.rows), self.test), 9)

    def keep(self, share: float) -> None:
        """Truncate the local data to the leading fraction `share`, keeping at least one row."""
        if self.rows is not None:
            self.rows = self.rows.take(np.arange(max(round(len(self.rows) * share), 1)))

    def score_local_baseline(self) -> float | None:
        """Return the test score of a model trained on this peer's data only.

        The score is cached because it is requested at every boot and at the end, and a neural
        network takes seconds to train.
        """
        if self.rows is None or not len(self.rows):
            return None
        if self._alone is None or self._alone[0] is not self.rows:
            dataset = TaskDataset(self.task, self.rows, self.test)
            score = dataset.score_baseline(self.get_statistics(self.task, self.rows))
            if self.task.forecast is not None:
                score = fit_pooled(self.task, [self.rows]).score(self.test)
            self._alone = self.rows, None if score is None else round(score, 9)
        return self._alone[1]

    def _open(self, request: Train, rows: TaskDataset) -> Trained:
        alone = self.score_local_baseline() if self.reports_scores else None
        statistics = self.get_statistics(rows.task, rows.train)
        hashed = rows
        if self.test is self.unhashed_test:
            hashed = TaskDataset(rows.task, rows.train, rows.train)
        arrays = hashed.initial_arrays(statistics, with_fingerprints=self.fingerprints_every_task)
        shared = drop_row_fingerprints(arrays)
        own = self.distort(
            {name: array for name, array in shared.items() if not name.startswith("alone/")}, None
        )
        view = None
        if (self.task.uses_ledger or self.snapshots_every_task) and self.task.epsilon is None:
            view = self.take_snapshot(request.task, self.task)
        origin = None
        if self.task.has_private_sums:
            origin = "rows"
            own = {**own, "version": np.array(float(len(rows.train)))}
        result = RowsOpened(
            rows=len(rows.train),
            train_rows=len(rows.train),
            test_rows=len(rows.test),
            metric=self.task.metric,
            alone=alone,
            origin=origin,
            view=view,
            lacks_target=bool(list_lacking_targets(self.task, rows.train)),
        )
        return request.answer(result, {**arrays, **own})
