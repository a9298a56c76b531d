"""The jobs that score a task's model whenever it has changed. `ScoreTracker` has the results."""

from __future__ import annotations

from ....learning.stats.sufficient_statistics import has_several_peers
from ...events import Action, Persist, Train, Trained, merge_persists
from ...gossip.state.evaluation import EvaluationPart
from ...gossip.state.statistics import StatisticsPart
from ...gossip.state.weights import WeightsPart
from ...jobs import RowsOpened, ScoreModel
from ...model_state import Part, TaskContext
from ...model_state.base import flatten_parts
from ..serving.served_versions import ServedVersions
from .score_tracker import ScoreTracker


class ScoreJobs:
    """Passes the model of the part `model` to the trainer, and its scores to the joint score."""

    def __init__(
        self,
        context: TaskContext,
        statistics: StatisticsPart,
        model: Part,
        tracker: ScoreTracker,
        versions: ServedVersions,
    ) -> None:
        self._task_id = context.task_id
        self._parts = context.parts
        self._statistics = statistics
        self._model = model
        self._tracker = tracker
        self._versions = versions

    @property
    def is_wanted(self) -> bool:
        return self._statistics.result is not None and self._tracker.is_wanted

    @property
    def needs_epoch(self) -> bool:
        """True if the joint score holds sums of a discarded run, which only a new epoch removes."""
        evaluation = self._parts.get("evaluation")
        return isinstance(evaluation, EvaluationPart) and evaluation.needs_epoch

    def begin_due(self, now: float, *, is_in_training_run: bool) -> list[Action]:
        """Request a scoring job if the current model has changed since it was last scored."""
        tracker = self._tracker
        weights = self._parts.get("weights")
        is_resting = isinstance(weights, WeightsPart) and weights.served.is_resting
        if is_resting and self._statistics.has_new_model:
            self._statistics.has_new_model = False  # The hourly epoch must not start the trainer.
            self._reuse_scores()
        for part in self._parts.values():
            if part.has_new_model:
                part.has_new_model = False
                tracker.is_due = True
        if not self.is_wanted or now < tracker.not_before:
            return []
        model = self._model.get_current_model()
        if model is None:
            tracker.defer(now)
            return []
        epoch = model.epoch if "evaluation" in self._parts else None
        is_evaluated = epoch is not None and self._statistics.is_taking_part
        result = self._model.result
        is_settled = result is not None and bool(result.facts["is_settled"])
        is_joint = result is not None and has_several_peers(result.facts["peers"])
        tracker.begin(now, epoch, is_final=is_settled and is_joint)
        is_explained = is_settled and (is_in_training_run or tracker.may_explain(now))
        comparison, kept = self._versions.plan_comparison(is_settled=is_settled)
        job = ScoreModel(is_evaluated, is_explained, comparison)
        published: list[Action] = [Persist(model.records)] if model.records else []
        return [*published, Train(self._task_id, job, {**flatten_parts(model.arrays), **kept})]

    def _reuse_scores(self) -> None:
        """Carry the shared scores of a resting model into the epoch of the new statistics."""
        evaluation = self._parts.get("evaluation")
        model = self._statistics.get_current_model()
        if not isinstance(evaluation, EvaluationPart) or model is None or model.epoch is None:
            return
        evaluation.reuse_scores(model.epoch)
        # A job that is under way reports for the old epoch.
        self._tracker.is_due |= self._tracker.is_under_way or evaluation.own is None

    def on_scored(
        self, event: Trained, n_exchanges: int, opened: RowsOpened | None, now: float
    ) -> list[Action]:
        """Record the result of a scoring job, and return the writes and notifications."""
        actions = self._tracker.on_scored(event, n_exchanges, opened, now)
        if (scores := self._tracker.take_evaluation()) is not None:
            for part in self._parts.values():
                part.on_scored(*scores)
        return merge_persists([*actions, *self._versions.on_scored(event)])
