"""The doubts that `task new`, `task accept` and `status` express about the files of a network.

The product's own functions read the files, add the secure sums, track the scores and word the
warnings. They run in this process, without a daemon.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import msgspec
import pandas as pd

from peer.core.events import TaskId, Trained
from peer.core.jobs import ModelScored, RowsOpened, ScoreModel
from peer.core.tasks.reporting import cell_warnings
from peer.core.tasks.scores.score_tracker import ScoreTracker
from peer.drafting.builder import build_task
from peer.drafting.options import TaskOptions
from peer.drafting.task_request import NewTask
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.learning.stats.unit_mismatch import describe_unit_mismatch
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.worker.dataset_split import DatasetSplit, load_split
from peer.worker.jobs import fit_local_model
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..default_model.trials import NETWORK

STATEMENTS: Final = re.compile(
    r"not used for training|that the card doesn't know|features are left out|expand to \d+ columns"
    r"|is in UTC|is read as a duration|counts as (?!missing)"
)
"""The notes that say how a file is used, without doubting it. They concern rows without a label,
categories that count as "other", spellings, the reading of times, and the choice of features.
Every other note is a doubt.
"""

KINDS: Final = {
    "contradiction": "contradict the earlier ones",
    "cell": "far from its usual values",
    "unit": "the same unit",
    "score": "own rows fell",
}
"""The words by which each kind of doubt is recognized. Any other doubt is about the reading."""


@dataclass(frozen=True, slots=True)
class Doubt:
    device: int
    text: str

    @property
    def kind(self) -> str:
        return next((kind for kind, words in KINDS.items() if words in self.text), "reading")


class Devices:
    """The devices of one task, which the first one creates from its file `frame`."""

    def __init__(self, frame: Any, classes: Sequence[str], folder: Path) -> None:
        self._folder = folder
        path = self._write(0, frame)
        profile = profile_source(path, "y", {} if classes else {"y": "number"})
        fields = derive_card_fields(profile, more_classes=classes)
        schema = msgspec.convert({"name": "trial", **propose_card(fields)}, NewTask)
        self.task = build_task(schema, TaskOptions(), NETWORK, now=0).task
        self.author_doubts = _select_doubts(0, [*profile.notes, *fields.notes])
        self.splits: dict[int, DatasetSplit] = {}
        self._trackers: dict[int, ScoreTracker] = {}
        self._now = 0.0

    def read(self, device: int, frame: Any) -> None:
        """Replace the file of a device, and read it."""
        self.splits[device] = load_split(self.task, {"source": self._write(device, frame)})
        self._trackers.setdefault(device, ScoreTracker(TaskId(bytes(32)), self.task, ()))

    def update(self) -> list[Doubt]:
        """Train the shared model, and return the doubts on all devices."""
        self._now += 3600.0
        pooled = aggregate(self.task, [split.train for split in self.splits.values()])
        model = fit(self.task, pooled["statistics"], pooled.get("weights"))
        doubts = []
        for device, split in self.splits.items():
            warnings = self._list_warnings(device, model, pooled["statistics"])
            doubts += _select_doubts(device, [*split.notes, *filter(None, warnings)])
        return doubts

    def _list_warnings(self, device: int, model: Model, pooled: Arrays) -> list[str | None]:
        """Score the shared model on a device, and return what `status` adds to the file's notes."""
        task = self.task
        split = self.splits[device]
        opened = RowsOpened(
            rows=len(split.rows),
            train_rows=len(split.train),
            test_rows=len(split.test),
            alone=fit_local_model(task, split.train).score(split.test),
            suspect_cells=split.rows.suspect_cells,
        )
        tracker = self._trackers[device]
        scored = Trained(TaskId(bytes(32)), ScoreModel(), ModelScored(model.score(split.test)))
        tracker.on_scored(scored, 0, opened, self._now)
        # Only these attributes of a device's participation are read.
        state: Any = SimpleNamespace(task=task, opened=opened, scoring=tracker, decision="accepted")
        own = aggregate(task, [split.train])["statistics"]
        has_worsened = cell_warnings.has_worsened(state)
        units = describe_unit_mismatch(task, own, pooled, ignores_spread=has_worsened)
        status: Any = {"warning": None, "notice": None, "alarm": None}
        cells = cell_warnings.describe_suspect_cells(state, status, scales_differ=units is not None)
        return [units, cells.get("warning"), tracker.alarm]

    def _write(self, device: int, frame: Any) -> str:
        path = self._folder / f"site{device}.csv"
        frame.to_csv(path, index=False)
        return str(path)


def list_classes(frames: Sequence[Any]) -> list[str]:
    """Return the classes of the target, or none if it is a measurement."""
    labels = pd.concat(frames)["y"].dropna()
    if pd.api.types.is_numeric_dtype(labels) and labels.nunique() > 2:
        return []
    return sorted(set(labels.astype(str)))


def aggregate(task: Task, sites: Sequence[Rows]) -> Any:
    runs = [train(task, rows, CohortInfo(len(sites), k)) for k, rows in enumerate(sites)]
    return run_locally(runs)[0]


def _select_doubts(device: int, notes: Iterable[str]) -> list[Doubt]:
    return [Doubt(device, str(note)) for note in notes if not STATEMENTS.search(note)]
