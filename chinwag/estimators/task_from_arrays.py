"""Construction of a task definition (model, features and target) and a dataset from in-memory
arrays.

These definitions are unsigned and never leave the process, so they can include each column's exact
range, which a shared definition must not disclose. Ranges preserve precision for columns far from
zero, and some models require them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from peer.drafting.options import normalize_settings
from peer.learning.encoded_dataset import MAX_VALUE, Rows
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.mapping.class_label_mapping import class_key
from peer.text.cell_text import MISSING
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.task_record import MAX_COLUMNS
from protocol.cards.tasks import (
    DEFAULT_CATEGORIES,
    MAX_CATEGORIES,
    MAX_CLASSES,
    Column,
    Settings,
    Target,
    Task,
)
from protocol.model_registry import KINDS
from protocol.wire import WireError

NAME: Final = "in memory"
TARGET: Final = "target"


def build_task(
    model: str,
    rows: Rows,
    names: Sequence[str],
    classes: Sequence[Any],
    *,
    alpha: float | None,
    settings: Mapping[str, Any] | None,
    allow_missing: bool,
    encoded_columns: Sequence[Column] = (),
) -> Task:
    """Build the definition of a learning task from a model name, training rows, feature names and
    class labels.

    `allow_missing` permits missing values in later rows even where these rows have none.
    `encoded_columns` gives the column definitions if some features are derived from categories or
    dates. Raises ValueError if the inputs cannot form a valid task.
    """
    kind, target = KINDS[model], TARGET
    if (count := rows.X.shape[1]) > MAX_COLUMNS:
        raise ValueError(f"{count:,} features; a model has {MAX_COLUMNS:,} at most")
    if len(classes) > MAX_CLASSES:
        raise ValueError(f"{len(classes):,} classes; a model has {MAX_CLASSES} at most")
    if rows.texts:
        columns = _build_columns(
            names,
            lambda k, name: Column(name, is_gappy=True, is_category=True),
            has_target=kind.has_target,
        )
        settings = {"size": _choose_category_limit(rows.texts), **(settings or {})}
    else:
        nullable = [
            has_missing or (allow_missing and kind.has_gaps)
            for has_missing in has_missing_values(rows.X)
        ]
        ranges = [_range(column) for column in rows.X.T]
        if encoded_columns:
            columns = tuple(
                _with_observed_range(column, is_nullable, *span)
                for column, is_nullable, span in zip(encoded_columns, nullable, ranges, strict=True)
            )
            while target in names:
                target += "_"
        else:
            columns = _build_columns(
                names,
                lambda k, name: Column(name, nullable[k], None, *ranges[k]),
                has_target=kind.has_target,
            )
    task_target = _build_target(target, classes) if kind.has_target else NO_TARGET
    try:
        return draft_task(
            columns,
            task_target,
            model,
            None if alpha is None else float(alpha),
            name=NAME,
            settings=parse_settings(settings),
        )
    except WireError as error:
        raise ValueError(str(error).removeprefix("Task.").removeprefix("Settings.")) from None


def build_rows(
    X: NDArray[Any], y: NDArray[Any] | None, weight: Floats | None, *, is_categorical: bool
) -> Rows:
    """Build a dataset from arrays, dropping rows of zero weight. Raises ValueError if a value
    exceeds MAX_VALUE.
    """
    categories: tuple[tuple[str, ...], ...] = ()
    if is_categorical:
        categories = tuple(
            tuple(sorted({key for key in map(_key, column) if key is not None})) for column in X.T
        )
        X = encode_categories(X, categories)
    else:
        _check_size(X, "X")
    if y is None:
        y = np.zeros(len(X), dtype=np.int64)
    elif not np.issubdtype(y.dtype, np.integer):
        _check_size(y, "y")
    dataset = Rows(X, y, weight=weight, texts=categories)
    return dataset if weight is None or weight.all() else dataset.take(np.flatnonzero(weight))


def merge_duplicates(rows: Rows) -> Rows:
    """Sort the rows and merge duplicates, summing their weights.

    This makes iterative training independent of row order, and makes a repeated row equivalent to a
    weight of 2. Otherwise, rounding differences would grow over hundreds of steps.
    """
    # Adding 0.0 turns -0.0 into 0.0.
    both = np.ascontiguousarray(np.column_stack([rows.X, rows.y]) + 0.0)
    keys = both.view(np.dtype((np.void, both.itemsize * both.shape[1]))).ravel()
    _, first, inverse = np.unique(keys, return_index=True, return_inverse=True)
    weight: Floats = np.bincount(
        inverse.ravel(), weights=rows.weights, minlength=len(first)
    ).astype(np.float64)
    return Rows(rows.X[first], rows.y[first], rows.notes, weight, rows.texts)


def encode_categories(X: NDArray[Any], categories: Sequence[Sequence[str]]) -> Floats:
    """Replace each value with its index among its column's categories. Missing and unlisted values
    become NaN.
    """
    indices = [{text: float(k) for k, text in enumerate(known)} for known in categories]
    rows = []
    for row in X.tolist():
        cells = zip(indices, row, strict=True)
        rows.append([index.get(_key(value) or "", np.nan) for index, value in cells])
    return np.array(rows)


def _key(value: Any) -> str | None:
    """Convert a categorical value to a string, normalized as if it had been read from a CSV file.
    Return None for a missing value.
    """
    text = class_key(str(value))
    return None if value is None or text.lower() in MISSING else text


def has_missing_values(X: Floats) -> list[bool]:
    """Return one flag per column that is True if the column has a missing value."""
    return [bool(np.isnan(column).any()) for column in X.T]


def _check_size(values: NDArray[Any], name: str) -> None:
    if values.size and np.nanmax(np.abs(values), initial=0.0) > MAX_VALUE:
        raise ValueError(
            f"{name} holds a value beyond {MAX_VALUE:g}; squares of such values, summed, leave the range of float64"
        )


def _with_observed_range(
    column: Column, has_missing: bool, low: float | None, high: float | None
) -> Column:
    """Return a column definition updated with the data's minimum and maximum and whether any values
    are missing.

    Features derived from categories or dates keep their predefined range.
    """
    if column.source is None:
        return Column(column.name, has_missing, None, low, high)
    return replace(column, is_gappy=has_missing and column.texts is None)


def _build_target(name: str, classes: Sequence[Any]) -> Target:
    """Build the definition of the target column from its name and class labels.

    If any label is invalid or repeated, use "0", "1", … instead.
    """
    categories = tuple(class_key(str(label)) for label in classes)
    try:
        if len(set(categories)) == len(categories):
            return Target(name, categories)
    except WireError:
        pass
    return Target(name, tuple(map(str, range(len(classes)))))


def _build_columns(
    names: Sequence[str], make_column: Callable[[int, str], Column], *, has_target: bool
) -> tuple[Column, ...]:
    """Build a column definition for each feature name.

    Fall back to x0, x1, … if any name is empty, too long, repeated or equal to the target's.
    """
    try:
        if not (has_target and TARGET in names) and len(set(names)) == len(names):
            return tuple(make_column(k, name) for k, name in enumerate(names))
    except WireError:
        pass
    return tuple(make_column(k, f"x{k}") for k in range(len(names)))


def _range(column: Floats) -> tuple[float | None, float | None]:
    """Return a column's minimum and maximum, widened if the column is constant, or (None, None) if
    it has no values.
    """
    known = column[~np.isnan(column)]
    if not len(known):
        return None, None
    low, high = float(known.min()), float(known.max())
    if high / 2 - low / 2 > 0.0:
        return low, high
    half = max(abs(low), 1.0)
    return low - half, high + half


def _choose_category_limit(categories: Sequence[Sequence[str]]) -> int:
    """Return the default maximum number of categories per column, large enough for every column's
    observed `categories`.

    Raises ValueError if a column has more categories than a model supports.
    """
    largest, limit = max(map(len, categories)), MAX_CATEGORIES // len(categories)
    if largest > limit:
        raise ValueError(
            f"a column has {largest:,} distinct categories; the limit for {len(categories):,} columns is {limit:,}"
        )
    return min(max(largest + 1, DEFAULT_CATEGORIES), limit)


def parse_settings(settings: Mapping[str, Any] | None) -> Settings | None:
    """Convert a mapping to task settings. Raises ValueError for unknown names and WireError for
    invalid values.
    """
    if not settings:
        return None
    if not isinstance(settings, Mapping):
        raise ValueError(f'settings are given by name, such as {{"size": 256}}, not {settings!r}')
    known = [field.name for field in fields(Settings)]
    if unknown := sorted(set(settings) - set(known)):
        raise ValueError(f"there is no setting {unknown[0]!r}; there are {', '.join(known)}")
    values: dict[str, Any] = {
        name: value.item() if isinstance(value, np.generic) else value
        for name, value in settings.items()
    }
    if "hidden" in values:
        # A single layer may be given as an integer.
        values["hidden"] = tuple(np.atleast_1d(values["hidden"]).tolist())
    return Settings(**normalize_settings(values))
