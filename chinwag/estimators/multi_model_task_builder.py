"""Task definitions and label encoding for estimators with `clusters` or a two-dimensional `y`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray
from sklearn.metrics import r2_score
from sklearn.utils.multiclass import check_classification_targets

from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.mapping.class_label_mapping import class_key
from protocol.cards.multi_model_tasks import AUTO_CLUSTERS, draft_submodels, list_target_tasks
from protocol.cards.task_record import MAX_CLUSTERS, MAX_TARGETS
from protocol.cards.tasks import Target, Task
from protocol.wire import WireError


def check_clusters(clusters: Any, card: Task | None) -> None:
    """Raise ValueError if the `clusters` parameter is invalid or contradicts an existing task."""
    if clusters not in (None, "auto", *range(2, MAX_CLUSTERS + 1)):
        raise ValueError(
            f'clusters is None, "auto" or a number from 2 to {MAX_CLUSTERS}, not {clusters!r}'
        )
    if card is not None and clusters not in (
        None,
        "auto" if card.prunes_clusters else card.clusters,
    ):
        raise ValueError(f"the task {card.name} fixes the clusters for all peers; omit `clusters`")


def add_clusters(task: Task, clusters: int | str | None) -> Task:
    """Return the task configured for clustered federated learning, which trains one model per group
    of devices.

    `clusters` is the number of groups, "auto" to infer it, or None to leave the task unchanged.
    """
    if clusters == "auto":
        return draft_submodels(task, clusters=AUTO_CLUSTERS, prunes_clusters=True)
    return task if clusters is None else draft_submodels(task, clusters=int(clusters))


def has_several_targets(y: Any, card: Task | None = None) -> bool:
    """Return True if `y` has more than one column, or if the task definition `card` declares more
    than one target.
    """
    shape = np.asarray(y).shape
    return (len(shape) == 2 and shape[1] > 1) or (
        card is not None and card.extra_targets is not None
    )


def find_target_task(card: Task, does: str) -> Task:
    """Reduce a multi-target task definition to its first classification or regression target.

    `does` is "classifies" or "estimates" (regression). If no target has that type, return `card`
    unchanged.
    """
    return next((each for each in list_target_tasks(card) if each.does == does), card)


def encode_targets(y: Any, *, is_classification: bool) -> tuple[Floats, list[NDArray[Any]]]:
    """Return the labels (n, t) as class indices or numbers, with NaN for missing ones, and the
    classes of each column.
    """
    columns = _read_columns(y)
    labels, classes = np.full((len(y), len(columns)), np.nan), []
    for index, (is_known, values) in enumerate(columns):
        names, codes = np.empty(0), values
        if is_classification:
            check_classification_targets(values)
            names, codes = np.unique(values, return_inverse=True)
        labels[is_known, index] = codes
        if not is_known.any() or len(names) == 1:
            raise ValueError(
                f"column {index} of y needs {'two classes or more' if is_classification else 'finite values'}"
            )
        classes.append(names)
    return labels, classes


def encode_task_targets(
    card: Task, y: Any, *, is_classification: bool
) -> tuple[Floats, dict[int, NDArray[Any]]]:
    """Encode the columns of y as labels for a multi-target task, matching them to its targets by
    name.

    Return an (n_samples, n_targets) array with NaN for missing labels, and a dict from target index
    to class labels.
    """
    if card.extra_targets is None:
        raise ValueError(
            f"the task {card.name} has one target, {card.target.name}, but y has several columns"
        )
    targets = (card.target, *card.extra_targets)
    names = list(getattr(y, "columns", [getattr(y, "name", None)]))
    indices = {
        target.name: k
        for k, target in enumerate(targets)
        if bool(target.classes) == is_classification
    }
    if len(indices.keys() & names) != len(names):
        raise ValueError(
            f"y must be a frame or series named after targets of {card.name} that suit this estimator: {', '.join(indices)}"
        )
    labels, classes = np.full((len(y), len(targets)), np.nan), {}
    for index, (is_known, values) in zip(
        (indices[name] for name in names), _read_columns(y), strict=True
    ):
        labels[is_known, index], classes[index] = (
            _encode_classes(targets[index], values) if is_classification else (values, np.empty(0))
        )
    return labels, classes


def match_labels(y: Any, predicted: NDArray[Any]) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return masks of the rows of y (n, t) that have any label, and of those whose known labels all
    equal the predicted ones.
    """
    _check_shape(y, predicted)
    is_labelled, is_correct = np.zeros(len(y), bool), np.ones(len(y), bool)
    for (is_known, values), column in zip(_read_columns(y), predicted.T, strict=True):
        is_labelled |= is_known
        is_correct[is_known] &= column[is_known] == values
    if not is_labelled.any():
        raise ValueError("y has no labels")
    return is_labelled, is_correct


def score_known_labels(y: Any, predicted: Floats, weights: Floats | None) -> float:
    """Return the mean R² of the columns of y (n, t), each over its labelled rows. Columns without
    labels are ignored.
    """
    _check_shape(y, predicted)
    scores = [
        r2_score(
            values, column[is_known], sample_weight=None if weights is None else weights[is_known]
        )
        for (is_known, values), column in zip(_read_columns(y), predicted.T, strict=True)
        if is_known.any()
    ]
    if not scores:
        raise ValueError("y has no labels")
    return float(np.mean(scores))


def _check_shape(y: Any, predicted: NDArray[Any]) -> None:
    if np.shape(y) != predicted.shape:
        raise ValueError(
            f"y must have the shape {predicted.shape}, with one column per target, not {np.shape(y)}"
        )


def _read_columns(y: Any) -> list[tuple[NDArray[np.bool_], NDArray[Any]]]:
    """Return a mask of the labelled rows and their labels for each column of y. Raises ValueError
    for an infinite label.
    """
    if hasattr(y, "isna"):
        table = y.to_numpy(dtype=object, na_value=None)
    else:
        table = np.asarray(y, dtype=object)
    table = table.reshape(len(y), -1)
    if ((table == np.inf) | (table == -np.inf)).any():
        raise ValueError("y needs finite values; mark a missing label with None or NaN")
    masks = [
        np.array([value is not None and value == value for value in column]) for column in table.T
    ]
    return [
        (mask, np.array(column[mask].tolist())) for mask, column in zip(masks, table.T, strict=True)
    ]


def _encode_classes(target: Target, values: NDArray[Any]) -> tuple[NDArray[Any], NDArray[Any]]:
    """Encode the labels in `values` as class indices, and return them with an array of all the
    target's class labels.
    """
    keys = [class_key(text) for text in target.classes]
    distinct, inverse = np.unique(values, return_inverse=True)
    spellings = [class_key(str(label)) for label in distinct.tolist()]
    if unknown := [key for key in spellings if key not in keys]:
        raise ValueError(
            f"y has labels that the target {target.name} does not: {', '.join(unknown)}"
        )
    indices = np.array([keys.index(key) for key in spellings], dtype=np.intp)
    classes = np.array(target.classes, dtype=object)
    classes[indices] = distinct.tolist()
    if len(values) and values.dtype.kind in "iufb":
        with suppress(ValueError):  # A class that this device lacks may not be a number.
            classes = classes.astype(values.dtype)
    return indices[inverse], classes


def add_targets(task: Task, classes: Sequence[NDArray[Any]]) -> Task:
    """Return a multi-target copy of a task definition. `classes[k]` holds the class labels of
    target k, and is empty for regression.
    """
    if len(classes) > MAX_TARGETS:
        raise ValueError(f"{len(classes)} targets are too many: a task has {MAX_TARGETS} at most.")
    try:
        targets = [
            Target(f"{task.target.name} {k}", tuple(map(str, names)))
            for k, names in enumerate(classes)
        ]
        first, *others = targets
        return draft_submodels(replace(task, target=first), extra_targets=tuple(others))
    except WireError as error:
        raise ValueError(str(error)) from None
