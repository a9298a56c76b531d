"""Facts about this device's own training rows, for the commands that apply a model."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..daemon.model_update_times import ModelUpdateTimes
from ..home.config import ConfigError
from ..home.datasets import DatasetRegistry
from ..home.served_files import ServedFile
from ..learning.encoded_dataset import InputConventions, OwnValues, Rows
from ..learning.errors import DataError
from ..learning.explanations import Explainer, check_explainable
from ..learning.export.formats import read_missing_words, read_number_formats
from ..learning.fitted_models import Classifier, Model
from ..learning.holdout import Hashes, hash_columns
from ..learning.importance import compute_importance
from ..learning.metrics import get_positive_class
from ..learning.stats.sufficient_statistics import Floats, get_clipping_bounds
from ..learning.validation import list_odds_ratios, validate_risks
from ..schemas.task_headline import summarize_export
from ..tabular.dates.date_coverage import DateRange
from ..text.errors import ControlError, Exit
from ..worker.dataset_split import DatasetSplit
from ..worker.predictor import Predictor
from ..worker.remembered_headers import restore_header
from ..worker.served_model import read_served_model
from .models import ExportedModel, StoredModel, load_own_split, load_stored_model

CHANCE_DEVIATIONS = 3.0
"""Standard deviations by which the matching rows must exceed those expected by chance. In a table
of few categories, most rows match.
"""


def restore_input_header(home: Path, loaded: StoredModel | ExportedModel, source: str) -> str:
    """Return `source` with the column names of the model's dataset if it has no header, as a
    rotated log may not.
    """
    if isinstance(loaded, ExportedModel) or not loaded.table.source:
        return source
    dataset = DatasetRegistry(home).find(loaded.table.source)
    if dataset is None:
        return source
    return restore_header(home, source, dataset.name)


def load_predictor(
    loaded: StoredModel | ExportedModel, keep_outliers: Sequence[str] = ()
) -> Predictor:
    """Return the predictor of this device's files. The columns `keep_outliers`, which may have the
    device's own names, have no limits. Raises DataError if the model lacks one of them.
    """
    models = loaded.per_target or [loaded.model]
    predictor = Predictor.build(models, load_conventions(loaded), loaded.mapping)
    return predictor.keep_outliers(find_task_names(loaded, keep_outliers))


def load_explainer(home: Path, loaded: StoredModel | ExportedModel) -> Explainer:
    """Return the explainer of the first target, whose reference is this device's training rows.

    Raises DataError or ControlError if the model has no explanations here.
    """
    if isinstance(loaded, ExportedModel):
        raise ControlError(
            "An explanation needs reference rows, and a model file holds none.",
            "leave out --model; or in Python, call load_model(FILE).explain(X, reference)",
            Exit.USAGE,
        )
    check_explainable(loaded.task)
    split = load_own_split(
        home, loaded.task_id, loaded.task, loaded.table, loaded.model.local_columns
    )
    return Explainer(loaded.model, split.train)


def find_task_names(loaded: StoredModel | ExportedModel, names: Sequence[str]) -> list[str]:
    """Return the task's names of columns, which may be given by this device's names."""
    in_task = {local: name for name, local in loaded.mapping.items()}
    in_task |= {column.name: column.name for column in loaded.task.columns}
    return [in_task.get(name, name) for name in names]


def load_conventions(loaded: StoredModel | ExportedModel) -> InputConventions | None:
    """Return how a model's training rows wrote their dates and numbers, or None if unknown."""
    if isinstance(loaded, ExportedModel):
        about = loaded.model.about
        return InputConventions(
            spellings={},
            time_zones=about.get("time_zones", {}),
            date_ranges=about.get("date_ranges", {}),
            date_orders=about.get("date_orders", {}),
            numbers=read_number_formats(about),
            own_values=OwnValues(missing_words=read_missing_words(about)),
        )
    conventions = loaded.conventions
    updated_at = ModelUpdateTimes(loaded.saved).get(loaded.task_id.hex())
    if conventions is not None and updated_at is not None:
        now = time.time()
        ranges = {
            name: str(DateRange.parse(text).end_at_update(updated_at, now))
            for name, text in conventions.date_ranges.items()
        }
        conventions = conventions._replace(date_ranges=ranges)
    return conventions


def count_training_rows(
    home: Path, loaded: StoredModel | ExportedModel, rows: Rows, source: str
) -> int:
    """Return how many of the labelled `rows` from `source` this device trained the model on, or 0
    if chance explains the matches. The first column of `rows.X` holds their `hash_features`.
    """
    try:
        if isinstance(loaded, ExportedModel) and "id" not in loaded.model.about:
            return 0
        stored = load_stored_model(
            home,
            loaded.model.about["id"] if isinstance(loaded, ExportedModel) else loaded.task_id.hex(),
        )
        split = load_own_split(home, stored.task_id, stored.task, stored.table)
        targets = [
            target.name for target in (stored.task.target, *(stored.task.extra_targets or ()))
        ]
        train = split.select_target(stored.task, targets.index(loaded.task.target.name)).train
    except ControlError, ConfigError, DataError, ValueError:
        # The model does not come from this device's rows.
        return 0
    if source == stored.table.source:
        return len(train)
    if train.X.shape[1] != len(loaded.task.columns) or not len(train):
        return 0

    own_keys = _build_keys(loaded.task, hash_features(loaded.task, train.X), train.y)
    keys = np.concatenate([own_keys, _build_keys(loaded.task, rows.X[:, 0], rows.y)])
    indices = np.unique(keys, return_inverse=True)[1]
    n_copies = np.bincount(indices[: len(train)], minlength=len(keys))
    n_matches = int(np.count_nonzero(n_copies[indices[len(train) :]]))
    is_copy = (
        len(rows) == len(split.rows)
        and (np.bincount(indices[len(train) :], minlength=len(keys)) >= n_copies).all()
    )
    if is_copy:
        return len(train)
    # A new row matches by chance about as often as a training row matches another.
    n_expected = len(rows) * float(np.mean(n_copies[indices[: len(train)]] > 1))
    return n_matches if n_matches > n_expected + CHANCE_DEVIATIONS * math.sqrt(n_expected) else 0


def describe_test_results(home: Path, stored: StoredModel, *, is_training: bool) -> dict[str, Any]:
    """Return the model card's fields that rest on this device's test rows. They describe
    `stored.model`, whichever variant the device serves.

    They are left out if the rows cannot be read, or if the task is private, because they are exact.
    """
    from ..worker.jobs import fit_local_model
    from ..worker.serving import ModelServer

    model = stored.model
    split = None
    if stored.task.epsilon is None and not stored.per_target:
        with suppress(DataError):
            split = load_own_split(
                home, stored.task_id, stored.task, stored.table, model.local_columns
            )
    fields = _describe_risk_model(model, split)
    if split is None or not split.train or not split.test:
        return fields
    served = read_served_model(ServedFile(home, stored.task_id), stored.task)
    local = None if served is None else served.first.baseline
    server = ModelServer(split, partial(fit_local_model, stored.task), local)
    assessment = server.assess_export(model, stored.table.serving)
    headline = summarize_export(assessment, stored.variant, is_training=is_training)
    fields["verdict"] = headline.list_lines()
    names = {"now": "shared", "alone": "local", "baseline": "baseline"}
    metric = str(stored.metric)
    fields["scores"] = {key: assessment.scores[name][metric].value for key, name in names.items()}
    importance = compute_importance(model, split.test)
    return fields | importance.describe() if importance else fields


def _describe_risk_model(model: Model, split: DatasetSplit | None) -> dict[str, Any]:
    """Return a two-class model's odds ratios, and its validation if there are test rows."""
    if not isinstance(model, Classifier) or len(model.task.target.classes) != 2:
        return {}
    positive = 1 if split is None else get_positive_class(model, split.train.y)
    fields: dict[str, Any] = {
        "positive": model.task.target.classes[positive],
        "odds_ratios": list_odds_ratios(model, positive),
    }
    if split is not None and len(split.test):
        risks = model.predict_proba(model.build_inputs(split.test.X, split.test.local_values))[
            :, positive
        ]
        fields["validation"] = validate_risks(split.test.y == positive, risks).describe()
    return fields


def hash_features(task: Task, X: Floats) -> Floats:
    """Return a 53-bit hash of each row as training clips it, in single precision so that a file
    that was saved again still matches.
    """
    bounds = get_clipping_bounds(task)
    clipped = X if bounds is None else np.clip(X, *bounds)
    with np.errstate(over="ignore"):
        hashes = hash_columns(clipped.astype(np.float32).T, len(X))
    return (hashes >> np.uint64(11)).astype(np.float64)


def _build_keys(task: Task, feature_hashes: Floats, y: NDArray[Any]) -> Hashes:
    target = task.target
    clipped = y if target.low is None else np.clip(y, target.low, target.high)
    with np.errstate(over="ignore"):
        return hash_columns([feature_hashes, clipped.astype(np.float32)], len(y))
