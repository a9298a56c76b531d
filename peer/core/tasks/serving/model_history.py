"""The settled models that a device keeps of a gossip-trained task, and the one that it serves.

A device serves the version that its owner has pinned, or else the best kept one while the newest
model is held back, or else the newest. `peer/worker/version_comparison.py` has the rule for a hold.
The choice is local. Training, the weights that neighbours download and the joint score always use
the newest model.

A device learns of another's deletion only through a new run of training, so a kept model must not
outlive its run. Published weights name their run, and the history counts only while that is the
run of its models. This holds for a reader of the store too, even if a crash has prevented the
deletion.

The index and the models are stored among the task's results. Neighbours cannot download results of
those names, and erasing the task deletes them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final, Literal

import msgspec
from msgspec import Struct

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.embeddings import find_embedding
from ...events import TaskId
from ...gossip.state.served_weights import ServedPhase
from ...gossip.state.weights import WeightsPart
from ...jobs import VersionQuery, VersionVerdict
from ...model_state.base import flatten_parts
from ...model_state.model_count import ModelCount, count_model
from ...persisted_records import KeepResult, Saved

INDEX_PART: Final = "kept"

MAX_KEPT: Final = 5
"""Number of kept models. Each takes as much disk space and memory as the served one."""

NO_EPOCH: Final = Epoch(0, PeerId(b""))

EndCause = Literal["run", "revision"]


class KeptModel(Struct, frozen=True):
    """A settled model, whose arrays are stored in one of the `MAX_KEPT` slots.

    `stamps` identifies each device's signed statistics at the time, if the task has such.
    """

    version: int
    slot: int
    kept_at: float
    exchanges: int
    count: ModelCount
    contributors: list[str]
    stamps: dict[str, list[float]]


class Hold(Struct, frozen=True):
    """The version that is served instead of the newest model, and the last scores of both.

    A hold `is_confirmed` once a settled model has met its rule.
    """

    version: int
    kept_score: float
    newest_score: float
    is_confirmed: bool


class HistoryEnd(Struct, frozen=True):
    """The deletion of all kept models, of which `version` was pinned or served under a hold."""

    cause: EndCause
    at: float
    version: int | None


class HistoryIndex(Struct):
    """The kept models of one run, oldest first, and their scores on this device's present rows.

    The owner has accepted a loss against the versions before `first_rival`, so they cause no hold.
    """

    run: int | None = None
    models: list[KeptModel] = []
    scores: dict[int, float] = {}
    next_version: int = 1
    first_rival: int = 0
    pinned: int | None = None
    hold: Hold | None = None
    end: HistoryEnd | None = None

    @property
    def held(self) -> int | None:
        """The version against which the newest model is clearly worse, if any."""
        return None if self.hold is None else self.hold.version

    @property
    def served(self) -> int | None:
        """The version that is served instead of the newest model, if any."""
        return self.pinned or self.held


def can_keep_models(task: Task) -> bool:
    """Return True for an open table task with one target that gossip trains in runs."""
    is_gossiped = "weights" in task.parts and not task.has_private_sums
    is_table = task.has_target and find_embedding(task) is None
    return is_gossiped and is_table and task.protocol != "robust"


def get_stamps(statistics: KeepResult | None) -> dict[str, list[float]]:
    """Return the rows and the signing time of each device's statistics, if they are known."""
    return {} if statistics is None else dict(statistics.facts.get("devices", {}))


class ModelHistory:
    """The kept models of one revision of a task. Methods that change it return what to persist."""

    def __init__(self, task_id: TaskId, results: Mapping[str, KeepResult]) -> None:
        self._task_id = task_id
        stored = results.get(INDEX_PART)
        facts = {} if stored is None else stored.facts
        self.index = msgspec.convert(facts, HistoryIndex, str_keys=True)
        self._slots = {slot: results.get(_name_slot(slot)) for slot in range(MAX_KEPT)}
        self.lost = [each.version for each in self.index.models if self._slots[each.slot] is None]
        """The versions whose arrays were damaged when the history was loaded."""
        self._drop_lost()

    def _drop_lost(self) -> None:
        """Forget the lost versions, and a pin or hold of one."""
        index = self.index
        lost = self.lost
        index.models = [each for each in index.models if each.version not in lost]
        index.scores = {key: score for key, score in index.scores.items() if key not in lost}
        if index.pinned in lost:
            index.pinned = None
        if index.held in lost:
            index.hold = None

    @classmethod
    def from_saved(cls, saved: Saved, task_id: TaskId) -> ModelHistory:
        """Return the history in a store, without the models that the daemon has yet to delete."""
        results = {part: each for (task, part), each in saved.results.items() if task == task_id}
        history = cls(task_id, results)
        if history.is_outdated(results.get("weights")):
            history.end("run", history.index.models[-1].kept_at)
        return history

    # The served model

    def is_outdated(self, published: KeepResult | None) -> bool:
        """Return True if the `published` weights are of another run."""
        if not self.index.models:
            return False
        return published is None or published.facts.get("run") != self.index.run

    @property
    def served(self) -> KeptModel | None:
        """The kept model that is served instead of the newest one, if any."""
        return self.find(self.index.served)

    def find(self, version: int | None) -> KeptModel | None:
        return next((each for each in self.index.models if each.version == version), None)

    def get_result(self, model: KeptModel) -> KeepResult:
        """Return the record with a kept model's arrays `statistics/…` and `weights/…`."""
        result = self._slots[model.slot]
        assert result is not None
        return result

    def choose(self, version: int | None, published: KeepResult | None) -> list[KeepResult]:
        """Pin a kept version, or serve the newest model if `version` is None."""
        index = self.index
        if not index.models:
            return []
        index.pinned = version
        index.end = None
        self.lost = []
        if version is None and index.hold is not None:
            assert published is not None
            newest = index.models[-1]
            is_kept = newest.exchanges == published.facts["exchanges"]
            index.first_rival = newest.version if is_kept else index.next_version
            index.hold = None
        return [self.to_record()]

    # Keeping and deleting

    def keep(self, weights: WeightsPart, now: float) -> list[KeepResult]:
        """Keep the served weights if they are the outcome of a joint training, and are new."""
        index = self.index
        served = weights.served
        result = served.result
        if not served.is_resting or served.phase is not ServedPhase.CURRENT:
            return []
        assert result is not None
        is_known = bool(index.models) and index.models[-1].exchanges == result.facts["exchanges"]
        if is_known or weights.run_number is None or self.is_outdated(result):
            return []
        records = []
        index.run = weights.run_number
        if "run" not in result.facts:  # The weights were published before an upgrade.
            served.result = replace(result, facts={**result.facts, "run": index.run})
            records.append(served.result)
        if len(index.models) == MAX_KEPT:
            self._thin()
        parts = served.get_arrays()
        assert parts is not None
        statistics = weights.state.statistics.result
        model = KeptModel(
            version=index.next_version,
            slot=min(self._slots.keys() - {each.slot for each in index.models}),
            kept_at=now,
            exchanges=result.facts["exchanges"],
            count=count_model(statistics, result, parts["statistics"]),
            contributors=sorted(peer.hex() for peer in served.contributors),
            stamps=get_stamps(statistics),
        )
        index.models.append(model)
        index.next_version += 1
        stored = replace(result, part=_name_slot(model.slot), arrays=flatten_parts(parts))
        self._slots[model.slot] = stored
        return [*records, stored, self.to_record()]

    def _thin(self) -> None:
        """Drop the model that leaves the smallest gap for its age, so that gaps grow with age.

        The oldest, the best and the served one stay. That leaves at least two to choose from.
        """
        index = self.index
        versions = [*(each.version for each in index.models), index.next_version]
        spared = (self._find_best(), index.pinned, index.held)
        gaps = {
            version: (later - earlier) / (index.next_version - earlier)
            for earlier, version, later in zip(versions, versions[1:], versions[2:], strict=False)
            if version not in spared
        }
        dropped = min(gaps, key=gaps.__getitem__)
        index.models = [each for each in index.models if each.version != dropped]
        index.scores.pop(dropped, None)

    def end(self, cause: EndCause, now: float) -> list[KeepResult]:
        """Delete the kept models, which ends a pin or a hold."""
        if not self.index.models:
            return []
        end = HistoryEnd(cause, now, self.index.served)
        emptied = [
            KeepResult(self._task_id, _name_slot(each.slot), NO_EPOCH, {}, {})
            for each in self.index.models
        ]
        self.index = HistoryIndex(next_version=self.index.next_version, end=end)
        self._slots = dict.fromkeys(self._slots)
        return [*emptied, self.to_record()]

    def succeed(self, earlier: ModelHistory, now: float) -> list[KeepResult]:
        """End the history of the revision before this one, and go on with its version numbers."""
        records = earlier.end("revision", now)
        if earlier.index.end is None:
            return records
        self.index.end = earlier.index.end
        self.index.next_version = earlier.index.next_version
        return [*records, self.to_record()]

    # Comparing

    def plan_comparison(self, *, is_settled: bool) -> tuple[VersionQuery | None, Arrays]:
        """Return the comparison for the next scoring job, and the arrays `kept/<version>/…`.

        The job gets only the best model, the served one, and those that have no score yet.
        """
        index = self.index
        if not index.models:
            return None, {}
        served = index.served
        needed = (self._find_best(), served)
        models = [m for m in index.models if m.version in needed or m.version not in index.scores]
        arrays = flatten_parts({f"kept/{m.version}": self.get_result(m).arrays for m in models})
        versions = tuple(model.version for model in models)
        is_confirmed = index.hold is not None and index.hold.is_confirmed
        return VersionQuery(versions, index.first_rival, served, is_settled, is_confirmed), arrays

    def record_verdict(self, query: VersionQuery, verdict: VersionVerdict) -> list[KeepResult]:
        """Begin, continue or end a hold. A score that changes during a training is not stored."""
        index = self.index
        if query.first_rival != index.first_rival or not all(map(self.find, query.versions)):
            return []  # The history has changed since the job began, so another job is due.
        before = self.to_record()
        served = self.served
        index.scores.update(verdict.scores)
        # Weights in training waver around the limit, so they must do better to end a hold.
        is_recovering = index.hold is not None and not (query.is_settled or verdict.has_recovered)
        index.hold = None
        if verdict.best is not None and (verdict.is_worse or is_recovering):
            is_confirmed = query.is_settled or query.is_confirmed
            kept_score = verdict.scores[verdict.best]
            index.hold = Hold(verdict.best, kept_score, verdict.newest_score, is_confirmed)
        after = self.to_record()
        is_stored = self.served != served or (query.is_settled and after.facts != before.facts)
        return [after] if is_stored else []

    def _find_best(self) -> int | None:
        """Return the version with the best known score that can cause a hold, or the newer one."""
        scores = self.index.scores
        rivals = [version for version in scores if version >= self.index.first_rival]
        return max(rivals, key=lambda version: (scores[version], version), default=None)

    def to_record(self) -> KeepResult:
        facts = msgspec.json.decode(msgspec.json.encode(self.index))
        return KeepResult(self._task_id, INDEX_PART, NO_EPOCH, {}, facts)


def _name_slot(slot: int) -> str:
    return f"{INDEX_PART}/{slot}"
