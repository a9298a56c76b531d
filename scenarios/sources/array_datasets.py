"""The dataset of a scenario whose source is arrays, or media that an encoder turns into arrays.

The user's own model gets the examples as they are, from an `ExampleStore`. A built-in model gets
them as a table with one column per value.
"""

from __future__ import annotations

import warnings
from dataclasses import replace
from pathlib import Path

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.holdout import split
from peer.tabular.io.file_listing import list_files
from protocol.cards.task_fields import MAX_CLASSES
from protocol.cards.task_record import MAX_COLUMNS
from protocol.cards.tasks import Column, Target, Task
from protocol.model_registry import CLASSIFIERS, KINDS

from ..cells import Cell, ScenarioError
from ..datasets import Dataset, card, concatenate_rows, limit_rows
from .array_sources import IN_MEMORY_PREFIX, Array, ExampleSet, read_npz, select_examples
from .example_store import ExampleStore
from .media_sources import find_media, read_media
from .partition import group_by_site
from .site_order import name_files


def load_array_dataset(cell: Cell, seed: int) -> Dataset:
    """Load a cell's arrays, and hold out test examples unless they are given.

    Raises `ScenarioError` if the arrays or the settings are unusable.
    """
    has_label_table = any(media.file_column for media in find_media(cell))
    for name in ("drop", "define", "where", *(() if has_label_table else ("target",))):
        if getattr(cell.data, name) is not None:
            raise ScenarioError(f"[data] {name} needs named columns, which this source lacks.")
    share = cell.data.test
    if isinstance(share, str):
        raise ScenarioError("[data] test can name a file only if the source is a table.")
    train, test = read_examples(cell)
    sets = [train] if test is None else [train, test]
    targets = np.concatenate([each.y for each in sets])
    labels, n_classes = _encode_targets(cell, targets)
    if test is not None and n_classes:
        _check_test_classes(labels[: len(train.y)], labels[len(train.y) :])
    store = None
    if cell.model.train is None:
        features = _build_table(cell, sets)
    else:
        store = ExampleStore(train, test, n_classes, _keep_negative_labels(cell, targets))
        features = np.arange(1.0, len(labels) + 1)[:, None]
        _check_labels_are_usable(cell, store)
    task = _draft_task(cell, features, n_classes, train.names if store is None else ())
    rows = Rows(features, labels, positions=np.arange(len(labels)))
    training_rows = rows.take(slice(len(train.X)))
    sites = {} if train.sites is None else group_by_site(train.sites.tolist())
    if cell.data.partition == "files":
        # Files keep the order in which they were listed.
        sites = dict(sorted(sites.items(), key=lambda site: site[1][0]))
    batches = tuple(map(training_rows.take, sites.values())) or (training_rows,)
    batches = limit_rows(batches, cell.data.rows, seed)
    has_site_tests = cell.data.partition == "sites"

    if test is None:
        # The split is stratified by the classes of the task, which can list only so many.
        splitter = task if n_classes <= MAX_CLASSES else _draft_regression(task)
        splits = [_split_bursts(splitter, batch, train.bursts, share, seed) for batch in batches]
        batches, tests = zip(*splits, strict=True)
        test_rows = concatenate_rows(tests)
    else:
        test_rows = rows.take(slice(len(train.X), None))
        tests = ()
        if has_site_tests and test.sites is not None:
            tests = tuple(test_rows.take(np.flatnonzero(test.sites == site)) for site in sites)
            _warn_of_unknown_sites(len(test_rows), sum(map(len, tests)))
    if not len(test_rows):
        raise ScenarioError("[data] source: too few distinct examples to hold any out for testing.")
    if has_site_tests and not all(map(len, tests)):
        raise ScenarioError("[data] site: every site needs a training and a test example.")
    return Dataset(
        task, batches, test_rows, tests if has_site_tests else (), store, tuple(map(str, sites))
    )


def _split_bursts(
    task: Task, rows: Rows, bursts: Array | None, fraction: float, seed: int
) -> tuple[Rows, Rows]:
    """Hold out about `fraction` of each class, as whole bursts if there are any."""
    if bursts is None:
        return split(task, rows, fraction, seed)
    own = bursts[rows.positions]
    leaders = rows.take(np.sort(np.unique(own, return_index=True)[1]))
    _, held_out = split(task, leaders, fraction, seed)
    is_test = np.isin(own, bursts[held_out.positions])
    return rows.take(np.flatnonzero(~is_test)), rows.take(np.flatnonzero(is_test))


def read_examples(cell: Cell) -> tuple[ExampleSet, ExampleSet | None]:
    """Return the training set and any test set. With one peer per file, the files are the sites."""
    trains = {media.source: read_media(cell, media) for media in find_media(cell)}
    tests: list[ExampleSet] = []
    if not trains:
        trains, tests = _read_arrays(cell)
    sets = list(trains.values())
    if cell.data.partition == "files":
        named = zip(name_files(list(trains)), sets, strict=True)
        sets = [replace(each, sites=np.full(len(each.X), name)) for name, each in named]
    return _concatenate_sets(sets), _concatenate_sets(tests) if tests else None


def _read_arrays(cell: Cell) -> tuple[dict[str, ExampleSet], list[ExampleSet]]:
    """Return the training sets by the paths of their files, and the test sets."""
    source = cell.data.source
    if source in cell.functions:
        files = {source: cell.functions[source]()}
    elif source.startswith(IN_MEMORY_PREFIX):
        raise ScenarioError(
            "The arrays of this scenario were passed from Python and have no file.",
            "run it from Python, or save them with numpy.savez and name that file as the source",
        )
    else:
        path = Path(cell.folder) / Path(source).expanduser()
        files = {str(each): read_npz(each) for each in list_files(path) or [path]}
    site = cell.data.site if cell.data.partition == "sites" else None
    trains = {
        name: each for name, file in files.items() if (each := select_examples(file, "train", site))
    }
    tests = [each for file in files.values() if (each := select_examples(file, "test", site))]
    if len({(each.X.shape[1:], each.y.shape[1:]) for each in (*trains.values(), *tests)}) > 1:
        raise ScenarioError(f"[data] source: the examples of {source} differ in their shapes.")
    return trains, tests


def _concatenate_sets(sets: list[ExampleSet]) -> ExampleSet:
    if len(sets) == 1:
        return sets[0]
    sites = [each.sites for each in sets if each.sites is not None]
    bursts = [each.bursts for each in sets if each.bursts is not None]
    return ExampleSet(
        np.concatenate([each.X for each in sets]),
        np.concatenate([each.y for each in sets]),
        np.concatenate(sites) if len(sites) == len(sets) else None,
        np.concatenate(bursts) if bursts else None,
        sets[0].names,
    )


def _encode_targets(cell: Cell, y: Array) -> tuple[Array, int]:
    """Return one class index or number per example, and the number of classes."""
    model = cell.protocol.model
    is_own_model = cell.model.train is not None
    if not KINDS[model].has_target:
        return np.zeros(len(y)), 0
    is_text = y.dtype.kind in "US"
    if not is_text and not np.isfinite(y).all():
        raise ScenarioError("[data] source: some targets are missing or infinite.")
    if y.ndim > 1:
        if y.ndim == 2 and np.isin(y, (0, 1)).all() and (y.sum(axis=1) == 1).all():
            return y.argmax(axis=1), y.shape[1]  # The labels are one-hot.
        if is_text or cell.model.score is None:
            raise ScenarioError(
                f"[data] source: targets of the shape {y.shape[1:]} need numbers, and [model] with a function score."
            )
        return np.zeros(len(y), np.int64), int(y.max()) + 1 if y.dtype.kind in "iu" else 0
    if model not in CLASSIFIERS:
        try:
            return y.astype(np.float64), 0
        except ValueError:
            raise ScenarioError("[data] source: a regression needs numbers as targets.") from None
    if not is_text and (y != y.astype(np.int64)).any():
        advice = 'set [model] task = "regression"' if is_own_model else "choose a regression model"
        raise ScenarioError("[data] source: the targets are fractions, and not classes.", advice)
    classes, indices = np.unique(y, return_inverse=True)
    if len(classes) < 2:
        raise ScenarioError("[data] source: all examples have the same class.")
    if is_own_model and not is_text and classes[0] >= 0:
        return y.astype(np.int64), int(classes[-1]) + 1  # The user's model expects these numbers.
    return indices.astype(np.int64), len(classes)


def _keep_negative_labels(cell: Cell, y: Array) -> Array | None:
    """Return the label of each class index, if some are negative and the user's model gets them.

    The default score takes a model's outputs for the classes 0, 1 and so on, so it needs indices.
    """
    is_signed = y.ndim == 1 and y.dtype.kind in "if"
    if cell.protocol.model not in CLASSIFIERS or not is_signed or y.min() >= 0:
        return None
    classes = np.unique(y).astype(np.int64)
    if cell.model.score is not None:
        return classes
    warnings.warn(
        f"[data] source: the labels {classes[0]} to {classes[-1]} are renumbered 0 to {len(classes) - 1}, because some are negative. To keep them, add a function score to [model].",
        stacklevel=2,
    )
    return None


def _warn_of_unknown_sites(n_tests: int, n_at_known_sites: int) -> None:
    if n_at_known_sites < n_tests:
        warnings.warn(
            f"[data] site: {n_tests - n_at_known_sites:,} of {n_tests:,} test examples belong to a site without training examples, so no peer is scored on them.",
            stacklevel=2,
        )


def _check_test_classes(train: Array, test: Array) -> None:
    """Warn of test classes that cannot be learned, and refuse a test set that has no others."""
    n_unknown = np.count_nonzero(~np.isin(test, train))
    if n_unknown == len(test):
        raise ScenarioError(
            "[data] source: the training and test examples have no class in common.",
            "label both sets in the same way",
        )
    if n_unknown:
        warnings.warn(
            f"[data] source: {n_unknown:,} of {len(test):,} test examples have a class that no training example has.",
            stacklevel=2,
        )


def _check_labels_are_usable(cell: Cell, store: ExampleStore) -> None:
    """Refuse the settings that read or change labels of a kind that these examples lack."""
    partition = cell.data.partition
    changes_labels = partition == "permuted" or cell.attack.kind == "label_flip"
    if changes_labels and (store.has_array_targets or store.n_classes > MAX_CLASSES):
        raise ScenarioError(
            f"permuted and label_flip need one label per example, of at most {MAX_CLASSES} classes."
        )
    is_one_hot = store.train.y.shape[1:] == (store.n_classes,) and store.train.y.max() == 1
    if partition in ("dirichlet", "shards") and store.has_array_targets and not is_one_hot:
        raise ScenarioError(f'[data] partition = "{partition}" needs one label per example.')
    if partition == "shifted" and store.train.X.dtype.kind != "f":
        raise ScenarioError('[data] partition = "shifted" needs floating-point examples.')


def _build_table(cell: Cell, sets: list[ExampleSet]) -> Array:
    model = cell.protocol.model
    kind = KINDS[model]
    n_features = sets[0].X[0].size
    if n_features > MAX_COLUMNS:
        raise ScenarioError(
            f"[data] source: an example has {n_features:,} values, and {model} takes at most {MAX_COLUMNS:,}.",
            "add a [model] of your own, which gets the examples in their own shape",
        )
    flat = [each.X.reshape(len(each.X), -1) for each in sets]
    table = np.concatenate(flat, dtype=np.float64)
    if kind.has_texts:
        raise ScenarioError(f"[data] source: {model} needs columns of text, which arrays lack.")
    if np.isinf(table).any():
        raise ScenarioError("[data] source: some values are infinite.", "use NaN if one is missing")
    if not kind.has_negatives and (table < 0).any():
        raise ScenarioError(f"[data] source: {model} cannot use negative values.")
    return table


def _draft_task(cell: Cell, features: Array, n_classes: int, names: tuple[str, ...]) -> Task:
    model = cell.protocol.model
    kind = KINDS[model]
    if cell.model.train is None and n_classes > MAX_CLASSES:
        raise ScenarioError(f"[data] source: {model} takes at most {MAX_CLASSES} classes.")
    has_missing = [bool(count) for count in np.isnan(features).sum(axis=0)]
    columns = tuple(
        map(Column, names or [f"x{k}" for k in range(len(has_missing))], has_missing, strict=False)
    )
    classes: tuple[str, ...] = ()
    if model in CLASSIFIERS:
        classes = tuple(map(str, range(min(max(n_classes, 2), MAX_CLASSES))))
    target = Target("y" if kind.has_target else "", classes)
    alpha = cell.protocol.alpha
    if alpha is None:
        # As in `task new`, the penalty of a ridge model on vectors is chosen from the data.
        alpha = 0.0 if names and model in ("ridge", "ridge-classifier") else kind.alpha
    return card(columns, target, model, alpha)


def _draft_regression(task: Task) -> Task:
    return card(task.columns, Target("y", ()), "linear-sgd", task.alpha)
