"""Fitting of an estimator to several targets: locally, with simulated peers or through a task of
the local daemon.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import converge_locally
from peer.learning.multi_model_tasks.multi_target import attach_targets, select_target
from peer.learning.multi_model_tasks.submodel_selection import select_models
from peer.learning.variants.model_selection import ModelVariants
from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..caller_warnings import warn_caller
from .backend_interface import StoppingCriteria, TrainingResult
from .multi_model_task_builder import add_clusters, add_targets, encode_targets, encode_task_targets
from .parameter_checks import check_task_columns
from .site_simulation import SiteSplits, build_variants, score_site, select_variant, split_sites


def fit_targets(estimator: Any, network: Any, card: Task | None, X: Any, y: Any) -> None:
    """Fit one model per column of y and store them on the estimator.

    `card` is the definition of an existing federated task, or None to derive one from X and y.
    """
    card, rows, classes = _encode(estimator, card, X, y)
    splits: SiteSplits = {}
    if network is not None and estimator._sites is not None:
        splits = split_sites(card, rows, estimator._sites, network.holdout, network.seed)
    shared = _learn(estimator, network, card, rows, splits) if network is not None else None
    result = shared or TrainingResult(converge_locally(card, rows), None)
    if splits:
        own = None
    elif hasattr(network, "select_own_rows"):
        own = network.select_own_rows(rows)
    else:
        own = rows
    variant = estimator._get_variant()
    if shared is None and variant != "auto":
        variant = "shared"
    models, _ = _select(card, result.statistics, own, list(classes), variant)
    estimator._store_result(models[0], card, result, is_own=shared is None)
    untrained = np.flatnonzero(result.statistics.get("trained", np.ones(0)) == 0.0)
    local = sorted(classes.keys() & untrained.tolist())
    if local:
        names = ", ".join(list_target_tasks(card)[index].target.name for index in local)
        warn_caller(
            f"These targets could not be aggregated safely and were fitted on local data only: {names}."
        )
    if len(models) > 1:
        estimator.target_models_ = models
    if estimator._does == "classifies":
        estimator.classes_ = (
            list(classes.values()) if len(models) > 1 else next(iter(classes.values()))
        )
    if splits:
        estimator.site_models_, estimator.site_scores_ = {}, []
    for site, (train, test) in splits.items():
        estimator.site_models_[site], variants = _select(
            card, result.statistics, train, list(classes), variant
        )
        estimator.site_scores_ += [
            {"target": k} | score_site(site, each, select_target(card, test, k))
            for k, each in variants.items()
        ]
    if splits and card.clusters:
        estimator.site_clusters_ = {
            site: each[0].about.get("cluster") for site, each in estimator.site_models_.items()
        }


def _encode(estimator: Any, card: Task | None, X: Any, y: Any) -> tuple[Task, Rows, dict[int, Any]]:
    """Validate and encode multi-target training data. Return (task definition, encoded rows, class
    labels by target index).
    """
    is_classification = estimator._does == "classifies"
    if card is None:
        labels, listed = encode_targets(y, is_classification=is_classification)
        classes = dict(enumerate(listed))
    else:
        labels, classes = encode_task_targets(card, y, is_classification=is_classification)
    rows = Rows(*estimator._validate_for_fit(X, np.nan_to_num(labels).min(axis=1)))
    if card is None:
        if is_classification:
            estimator.classes_ = classes[0]
        card = add_targets(estimator._build_task(rows, allow_missing=False), list(classes.values()))
        card = add_clusters(card, estimator.clusters)
    else:
        check_task_columns(
            card, estimator._list_feature_names(), is_ordered=estimator._reader is None
        )
    return card, attach_targets(card, rows, labels), classes


def _learn(
    estimator: Any, network: Any, card: Task, rows: Rows, splits: SiteSplits
) -> TrainingResult:
    """Train with the other peers. Raises NetworkUnavailable."""
    options = StoppingCriteria(estimator.exchanges, estimator.timeout_s), estimator._report_progress
    try:
        if splits:
            result: TrainingResult = network.learn_by_site(card, splits, *options)
        else:
            result = network.learn(card, rows, *options, is_partial=False)
    finally:
        estimator._report_progress("")
    return result


def _select(
    card: Task, statistics: Arrays, rows: Rows | None, targets: list[int], variant: str
) -> tuple[list[Model], dict[int, ModelVariants]]:
    """Build a model for each target index in `targets` from the statistics aggregated across peers.

    `variant` can request a model personalized on the local `rows`. Return the models, and all
    variants of the targets that have local labels, by index. Raises ValueError if too few peers
    have labels for a target.
    """
    models, variants = select_models(card, statistics, rows), {}
    for column, index in enumerate(targets):
        if index not in models:
            raise ValueError(
                f"column {column} of y has no model, because too few peers contribute labels for it"
            )
        if rows and (labelled := select_target(card, rows, index)):
            variants[index] = build_variants(models[index], labelled)
            models[index] = select_variant(card, variants[index], variant)
    return [models[index] for index in targets], variants
