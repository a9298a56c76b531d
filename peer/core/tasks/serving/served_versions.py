"""The connection of a task's `ModelHistory` to its weights, its scoring jobs and its owner."""

from __future__ import annotations

from protocol.tensors import Arrays

from ...events import Action, Persist, Trained
from ...gossip.state.weights import WeightsPart
from ...jobs import ModelScored, ScoreModel, VersionQuery
from ...model_state import TaskContext
from ...notifications import CommandRejected, ModelSwitched
from ...persisted_records import KeepResult
from ..scores.score_tracker import ScoreTracker
from .model_history import KeptModel, ModelHistory, can_keep_models


class ServedVersions:
    """Keeps a task's settled models, and reports each change of the version that is served."""

    def __init__(
        self, context: TaskContext, weights: WeightsPart | None, scoring: ScoreTracker
    ) -> None:
        self._task_id = context.task_id
        self._name = context.task.name
        self._weights = weights if can_keep_models(context.task) else None
        self._scoring = scoring
        self.history = ModelHistory(context.task_id, context.results)

    @property
    def _published(self) -> KeepResult | None:
        return None if self._weights is None else self._weights.result

    @property
    def served(self) -> KeptModel | None:
        """The kept model that is served instead of the newest one, if any."""
        return None if self.history.is_outdated(self._published) else self.history.served

    @property
    def awaits_verdict(self) -> bool:
        """True if a scoring job that is due or under way may begin or end a hold."""
        is_scoring = self._scoring.is_due or self._scoring.is_under_way
        return is_scoring and len(self.history.index.models) > 1

    def keep(self, now: float) -> list[KeepResult]:
        """Keep the newest model if it has settled, and return the records to persist."""
        return [] if self._weights is None else self.history.keep(self._weights, now)

    def delete_outdated(self, now: float) -> list[Action]:
        """Delete the kept models once those of another run are served."""
        if not self.history.is_outdated(self._published):
            return []
        before = self.history.served
        return self._report(self.history.end("run", now), before, "deleted")

    def erase(self) -> None:
        self.history = ModelHistory(self._task_id, {})

    def choose(self, version: int | None) -> list[Action]:
        """Pin a kept version, or serve the newest model if `version` is None."""
        if version is not None and self.history.find(version) is None:
            return [CommandRejected(f"this device keeps no version {version} of {self._name}")]
        before = self.history.served
        records = self.history.choose(version, self._published)
        return self._report(records, before, "latest" if version is None else "pinned")

    def plan_comparison(self, *, is_settled: bool) -> tuple[VersionQuery | None, Arrays]:
        """Return the comparison for the next scoring job, and the arrays that it needs."""
        if self.history.is_outdated(self._published):
            return None, {}
        return self.history.plan_comparison(is_settled=is_settled)

    def on_scored(self, event: Trained) -> list[Action]:
        """Begin or end a hold according to the result of a scoring job."""
        assert isinstance(event.job, ScoreModel)
        query = event.job.comparison
        verdict = event.result.verdict if isinstance(event.result, ModelScored) else None
        if query is None or verdict is None:
            return []
        before = self.history.served
        records = self.history.record_verdict(query, verdict)
        return self._report(records, before, "held" if self.history.served else "recovered")

    def _report(
        self, records: list[KeepResult], before: KeptModel | None, reason: str
    ) -> list[Action]:
        actions: list[Action] = [Persist(tuple(records))] if records else []
        if self.history.served == before:
            return actions
        self._scoring.is_due = True  # The scores in the status are those of the served model.
        return [*actions, ModelSwitched(self._name, self.history.index.served, reason)]
