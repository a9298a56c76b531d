"""One trial: three sites' CSV files, read and trained by the default path of `chinwag task new`,
and scored on untouched rows beside scikit-learn.

The sums of secure aggregation are added in this process, so no daemon runs. scikit-learn gets the
numbers of the same training rows, without reading a file.
"""

from __future__ import annotations

import csv
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.linear_model import Ridge
from sklearn.metrics import accuracy_score, r2_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.task_request import NewTask
from peer.learning.errors import DataError
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.tabular.loader import PredictionInput, open_to_predict
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.text.user_messages import get_cause
from peer.worker.dataset_split import DatasetSplit, load_split
from protocol.cards.tasks import Task

TOLERANCE: Final = 0.02
"""The loss of R² or accuracy from which a trial counts as lost."""

MEMBERS: Final = (Member("1" * 64, "second"), Member("2" * 64, "third"))
NETWORK: Final = NetworkView("0" * 64, "first", MEMBERS)

Cells = NDArray[Any]
"""The text of a table's cells, of shape (n_rows, n_columns). The last column is the target."""


@dataclass(frozen=True, slots=True)
class Trial:
    """The cells of three sites and of the test rows. `classes` is empty for a numeric target."""

    group: str
    name: str
    columns: Sequence[str]
    sites: Sequence[Cells]
    test: Cells
    classes: Sequence[str] = ()


class Outcome(msgspec.Struct, frozen=True):
    """The R² or accuracy of both libraries. A negative R² counts as 0, and so does a refusal.

    `n_contradicted` counts the sites that got the note about contradicting rows, and `remark` says
    how Chinwag's reading differs from the numbers.
    """

    group: str
    name: str
    chinwag: float
    scikit_learn: float
    n_contradicted: int = 0
    remark: str = ""

    @property
    def is_lost(self) -> bool:
        return self.chinwag < self.scikit_learn - TOLERANCE


def format_numbers(values: NDArray[np.float64], form: str = "%.10g") -> Cells:
    """Write numbers as a program would."""
    return np.char.mod(form, values).astype(object)


def run_trial(trial: Trial, folder: Path) -> Outcome:
    """Write the files of a trial into `folder`, and score both libraries."""
    paths = [_write(folder / f"site{k}.csv", trial, site) for k, site in enumerate(trial.sites)]
    test_path = _write(folder / "new.csv", trial, trial.test)
    try:
        task = _draft_task(paths[0], trial)
        splits = [load_split(task, {"source": path}) for path in paths]
        score = _score_chinwag(task, splits, test_path, trial)
    except DataError as error:
        reference = _score_scikit_learn(np.vstack(trial.sites), trial)
        return Outcome(trial.group, trial.name, 0.0, reference, remark=f"refused: {error}")
    rows = [site[split.train.positions] for site, split in zip(trial.sites, splits, strict=True)]
    reference = _score_scikit_learn(np.vstack(rows), trial)
    causes = [get_cause(note) for split in splits for note in split.notes]
    remark = _describe_reading(task, splits, trial)
    n_contradicted = causes.count("contradicting-rows")
    return Outcome(trial.group, trial.name, score, reference, n_contradicted, remark)


def _write(path: Path, trial: Trial, cells: Cells) -> str:
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([trial.columns, *cells.tolist()])
    return str(path)


def _draft_task(path: str, trial: Trial) -> Task:
    """Return the default task. Only a target of few whole numbers needs `--kind` to stay one."""
    target = trial.columns[-1]
    profile = profile_source(path, target)
    if profile.classes and not trial.classes:
        profile = profile_source(path, target, {target: "number"})
    card = propose_card(derive_card_fields(profile, more_classes=trial.classes))
    schema = msgspec.convert({"name": "trial", **card}, NewTask)
    return build_task(schema, TaskOptions(), NETWORK, now=0).task


def _score_chinwag(task: Task, splits: Sequence[DatasetSplit], path: str, trial: Trial) -> float:
    cohorts = [CohortInfo(len(splits), position) for position in range(len(splits))]
    sites = zip(splits, cohorts, strict=True)
    parts = run_locally([train(task, split.train, cohort) for split, cohort in sites])[0]
    model = fit(task, parts["statistics"], parts.get("weights"))
    reader = PredictionInput(task, open_to_predict(task, path, {}), {})
    X = np.concatenate([features for _, features in reader.encode_blocks()])
    predicted = model.predict(X)
    if trial.classes:
        predicted = np.array(task.target.classes, dtype=object)[predicted]
    return _score(predicted, trial)


def _score_scikit_learn(cells: Cells, trial: Trial) -> float:
    X = cells[:, :-1].astype(float)
    if trial.classes:
        model = make_pipeline(StandardScaler(), LinearDiscriminantAnalysis())
        model.fit(X, cells[:, -1])
    else:
        model = make_pipeline(StandardScaler(), Ridge())
        model.fit(X, cells[:, -1].astype(float))
    return _score(model.predict(trial.test[:, :-1].astype(float)), trial)


def _score(predicted: NDArray[Any], trial: Trial) -> float:
    truth = trial.test[:, -1]
    if trial.classes:
        return float(accuracy_score(truth, predicted))
    return max(float(r2_score(truth.astype(float), predicted)), 0.0)


def _describe_reading(task: Task, splits: Sequence[DatasetSplit], trial: Trial) -> str:
    """Name the columns that the task leaves out, clips, or reads with missing values."""
    used = {column.origin for column in task.columns}
    cells = [cell for split in splits for cell in split.rows.suspect_cells if cell.is_clipped]
    has_gaps = np.any([np.isnan(split.rows.X).any(axis=0) for split in splits], axis=0)
    findings = {
        "not used": [name for name in trial.columns[:-1] if name not in used],
        "clipped": sorted({cell.column for cell in cells}),
        "codes read as missing": [task.columns[k].name for k in np.flatnonzero(has_gaps)],
    }
    return "; ".join(f"{what}: {', '.join(names)}" for what, names in findings.items() if names)
