"""Loading of the model that a device serves, as a fitted estimator."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.client import models
from peer.client.forecast_tasks import load_forecast_task
from peer.client.models import VARIANTS, ExportedModel, StoredModel, load_served_model
from peer.client.raw_rows import RawRowEncoder
from peer.client.task_lookup import describe_model_caveat, has_saved_task, load_saved_task
from peer.client.training_rows import find_task_names, load_conventions, load_predictor
from peer.home.config import ConfigError, Home
from peer.home.store import StoreError
from peer.learning.embeddings import find_embedding
from peer.learning.encoded_dataset import OwnValues
from peer.learning.errors import DataError
from peer.learning.export.formats import EXPORT_FORMATS
from peer.learning.fitted_models import Model
from peer.learning.models.forecast import ForecastModel
from peer.text.cell_text import parse_float
from peer.text.errors import ControlError
from peer.text.shell_quoting import append_next_step

from .caller_warnings import warn_caller
from .dataframe_encoding import FrameReader
from .estimators.backend_interface import TrainingResult
from .forecaster import GossipForecaster
from .networks import GossipClassifier, GossipClusterer, GossipRegressor, GossipTransformer, Network

ESTIMATORS: Final = {
    "classifies": GossipClassifier,
    "estimates": GossipRegressor,
    "transforms": GossipTransformer,
    "clusters": GossipClusterer,
}


def load_model(
    task: str | Path,
    *,
    home: str | Path | None = None,
    use: str | None = None,
    encoder: str | Path | None = None,
    keep_outliers: Sequence[str] = (),
) -> Any:
    """Return the model that this device serves for a task, as a fitted estimator. Nothing is sent,
    and the daemon need not run.

    Parameters
    ----------
    task : str or Path
        The task's name, a prefix of its id, or a file from `chinwag model export`.
    home : str or Path, optional
        The device's home folder, if it is not the default one.
    use : {"shared", "personalized", "local", "best", "auto"}, optional
        The variant of the model. The default is the one that `chinwag model use` has set.
    encoder : str or Path, optional
        For a model of pictures, sounds or text, the folder of its encoder, if no dataset of this
        device uses it and it is not in the Hugging Face cache. Nothing is downloaded.
    keep_outliers : sequence of str
        The columns that are predicted even where the model has learned from nothing like their
        values.

    Returns
    -------
    estimator
        A `GossipClassifier`, `GossipRegressor`, `GossipTransformer`, `GossipClusterer` or
        `GossipForecaster`. It takes data frames with the task's column names and units, or arrays
        in the order of the task's columns. Derived columns are computed from their sources, and a
        frame with the device's own column names is mapped. Call this function again for a newer
        model. A model of pictures or sounds takes a list of files, folders or bytes instead, and a
        model of text a list of texts or a frame with the text column. Their method
        `predict_unfamiliar` marks the inputs that resemble none of the classes. Where the command
        `predict` leaves a prediction empty, the estimator raises a ValueError, whose attribute
        `rows` has the positions of those rows. `model_variant_` and `model_epoch_` name the model.
        `model_version_` names the kept model that is pinned or served under a hold, and is None for
        the newest model.

    Raises
    ------
    ValueError
        If there is no such task, or it has no model on this device yet.
    """
    if use not in (None, *VARIANTS):
        raise ValueError(f"use is None or one of {', '.join(VARIANTS)}, not {use!r}")
    folder = Home.find(None if home is None else str(home)).path
    try:
        if isinstance(task, Path) or _names_file(task, folder):
            exported = models.load_model(folder, None, Path(task), use)
            return _wrap(exported, None, folder, encoder, keep_outliers)
        network = Network.task(task, home)
        if load_saved_task(folder, task)[1].forecast is None:
            return _wrap(
                load_served_model(folder, task, use), network, folder, encoder, keep_outliers
            )
        if encoder is not None:
            raise ValueError("a forecast has no encoder")
        if use not in (None, "shared"):
            raise ValueError("a forecast has only a shared model")
        return GossipForecaster(network=network)._load(load_forecast_task(folder, task), folder)
    except (ControlError, ConfigError, StoreError, DataError) as error:
        raise ValueError(append_next_step(error.sentence, error.next)) from None


def _names_file(reference: str, home: Path) -> bool:
    """Return True if `reference` has the suffix of a model file, and no task has that name."""
    if Path(reference).suffix.removeprefix(".") not in EXPORT_FORMATS:
        return False
    return not (Home(home).config.exists() and has_saved_task(home, reference))


def _wrap(
    stored: StoredModel | ExportedModel,
    network: Any,
    home: Path,
    encoder: str | Path | None,
    keep_outliers: Sequence[str],
) -> Any:
    task = stored.model.task
    embedding = find_embedding(task)
    if embedding is None and encoder is not None:
        raise ValueError(f"{task.name} has no encoder")
    if isinstance(stored.model, ForecastModel):
        return GossipForecaster()._load_exported(stored.model)
    kept = [keep_outliers] if isinstance(keep_outliers, str) else keep_outliers
    predictor = load_predictor(stored, kept)
    model = predictor.models[0]
    if isinstance(stored, StoredModel) and stored.conventions is not None:
        # An estimator may be pickled and passed on, so it must not hold the unlisted categories or
        # the extremes.
        own = stored.conventions.own_values or OwnValues()
        own = OwnValues(confirmed=own.confirmed, missing_words=own.missing_words)
        public = stored.conventions._replace(unlisted={}, own_values=own)
        stored = replace(stored, conventions=public)
    conventions = load_conventions(stored)
    plain = load_predictor(replace(stored, mapping={}), find_task_names(stored, kept))
    raw_encoder = RawRowEncoder(model, plain.reading, load_predictor(stored, kept).reading)
    peers = model.about.get("peers") or 1
    targets = []
    if isinstance(stored, StoredModel):
        conventions = stored.conventions
        peers = stored.result.facts["peers"]
        targets = [each for each in predictor.models if each.task.does == task.does]
        caveat = describe_model_caveat(stored.saved, stored.task_id, stored.task)
        for warning in filter(None, (caveat, stored.fallback_note)):
            warn_caller(warning)

    estimator = ESTIMATORS[task.does](task.model, network=network)
    estimator._store_result(
        model, stored.task, TrainingResult({}, None, peers=float(peers)), is_own=False
    )
    names = list(dict.fromkeys(column.origin for column in task.columns))
    estimator.feature_names_in_ = np.array(names, dtype=object)
    estimator.n_features_in_ = len(names)
    estimator._selects_columns = True
    estimator._reader = None
    if any(column.source is not None for column in task.columns):
        estimator._reader = FrameReader(task.columns, {}, conventions=conventions, model=model)
    estimator._raw_encoder = raw_encoder
    estimator.model_variant_ = stored.variant
    estimator.model_epoch_ = stored.epoch
    estimator.model_version_ = stored.version
    estimator._input_limits = dict(predictor.limits)
    if embedding is not None:
        from .media_inputs import MediaInputs

        estimator._media_inputs = MediaInputs.for_model(stored, embedding, home, encoder)

    if len(targets) > 1:
        estimator.target_models_ = targets
    if task.is_classification:
        estimator.classes_ = (
            list(map(_list_classes, targets)) if len(targets) > 1 else _list_classes(model)
        )
    return estimator


def _list_classes(model: Model) -> Any:
    """Return a classifier's labels, as numbers if a data frame read from the task's file would hold
    numbers.
    """
    classes = model.task.target.classes
    numbers = [parse_float(label) for label in classes]
    if any(
        number is None or f"{number:.15g}" != label
        for number, label in zip(numbers, classes, strict=True)
    ):
        return np.array(classes, dtype=object)
    values = np.array(numbers, dtype=np.float64)
    return values.astype(np.int64) if np.array_equal(values, np.round(values)) else values
