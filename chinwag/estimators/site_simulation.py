"""Simulation of real sites: one peer per value of a data frame's site column, each scored on its
own test rows.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.holdout import split
from peer.learning.model_comparison import Comparison
from peer.learning.variants.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model
from protocol.cards.tasks import Task
from scenarios.sources.partition import group_by_site

SiteSplits = Mapping[str, tuple[Rows, Rows]]
"""The training and test rows of each site."""


def pop_site_column(X: Any, name: str | None) -> tuple[Any, NDArray[np.str_] | None]:
    """Split off the data frame column `name`, which identifies each row's site.

    Return (other columns, site labels), or (X, None) if it is absent.
    """
    if name is None or name not in getattr(X, "columns", ()):
        return X, None
    return X[[column for column in X.columns if column != name]], np.array(
        [str(value) for value in X[name]]
    )


def choose_sites(
    column: NDArray[np.str_] | None, groups: Any, n_rows: int
) -> NDArray[np.str_] | None:
    """Return the site of each row, from the values of the site column or from `groups`.

    Raises ValueError if both are given, or if `groups` does not have the shape (n_rows,).
    """
    if groups is None:
        return column
    if column is not None:
        raise ValueError("give either groups or the site column, not both")
    if np.shape(groups) != (n_rows,):
        raise ValueError(f"groups has the shape {np.shape(groups)}, and X has {n_rows} rows")
    return np.array([str(value) for value in groups])


def split_sites(
    task: Task, rows: Rows, sites: NDArray[np.str_], holdout: float, seed: int
) -> SiteSplits:
    """Group the rows by site and hold out a fraction of each site's rows."""
    return {
        site: split(task, rows.take(indices), holdout, seed)
        for site, indices in group_by_site(sites.tolist()).items()
    }


def build_variants(shared: Model, train: Rows) -> ModelVariants:
    """Return the local, federated and personalized models of one simulated site, given the
    federated model and its training rows.
    """
    return ModelVariants(shared, train, partial(fit_local_model, shared.task))


def select_variant(card: Task, variants: ModelVariants, use: str) -> Model:
    """Return the variant `use`. As on a daemon, another one replaces the shared model of a task
    with clusters if that fits badly.
    """
    if card.clusters and use == "shared":
        use = variants.cluster_default
    return variants.get(use)


def score_site(site: str, variants: ModelVariants, test: Rows) -> dict[str, Any]:
    """Score the local, federated, personalized and automatically selected models on one site's test
    rows.

    Return the scores and a trivial baseline as one record for `pandas.DataFrame`.
    """
    record = {"site": site, "train_rows": len(variants.train), "test_rows": len(test)}
    if not len(test):
        return record
    models = {name: variants.get(name) for name in ("local", "shared", "personalized", "best")}
    comparison = Comparison(models, variants.train, test)
    scores = {name: values[comparison.metric] for name, values in comparison.values.items()}
    return record | {"metric": comparison.metric} | scores
