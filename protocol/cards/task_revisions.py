"""Extension of a task with new categories and classes, and the rule for when an owner's consent
covers a revised task (SPEC 12.2, 12.3).

An extended task depends only on the original definition and the set of proposed additions. Every
member therefore derives the same definition and id without coordination.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import fields, replace
from typing import Final

from ..model_registry import KINDS
from .tasks import Column, Target, Task, is_at_least_as_strict

MAX_PREFIX_BYTES: Final = 56
"""Bytes of the source column's name that leave room in a feature name for a category of 64 bytes
and a counter.
"""

_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?")

_COMPARED_SEPARATELY: Final = (
    "columns",
    "target",
    "alpha",
    "thresholds",
    "ends",
    "updates",
    "is_extensible",
)
_MAY_BE_DROPPED: Final = ("wait_for_absent", "stores_statistics")
"""Fields that keep an absent device in the model. A revision without them discloses less."""

_DISCLOSE_NOTHING: Final = ("created", "needs", "expected", "amends", "cluster", "local_columns")


def accepts_classes(task: Task) -> bool:
    """Return True if participants may add class labels to this classification task.

    By default, only tasks without secure aggregation allow it: the sum for a class that just one
    device has would reveal that device's input.
    """
    return task.is_classification and (
        task.privacy == "open" if task.is_extensible is None else task.is_extensible
    )


def accepts_proposals(task: Task) -> bool:
    """Return True if participants may add any classes or categories to a task."""
    has_lists = list_categories(task) or list_extra_classes(task)
    return accepts_classes(task) or bool(task.is_extensible and has_lists)


def list_categories(task: Task) -> dict[str, tuple[str, ...]]:
    """Return the categories of each one-hot encoded table column."""
    return {column.origin: column.texts or () for column in task.columns if column.is_other}


def list_extra_classes(task: Task) -> dict[str, tuple[str, ...]]:
    """Return the classes of each further target that has any."""
    return {target.name: target.classes for target in task.extra_targets or () if target.classes}


def extend_task(
    task: Task, classes: Iterable[str], categories: Mapping[str, Iterable[str]]
) -> Task:
    """Return the task with additional classes and categories. Raises WireError if it would exceed a
    limit.

    `classes` extends the first target. The classes of any further target are given under its name
    in `categories`.
    """
    names = {
        task.target.name,
        *(column.name for column in task.columns),
        *(column.origin for column in task.columns),
    }
    columns: list[Column] = []
    for column in task.columns:
        known = column.texts or ()
        added = _select_new(known, categories.get(column.origin, ())) if column.is_other else []
        for text in added:
            name = _name_feature(column.origin, text, names)
            columns.append(Column(name, False, source=column.source, texts=(text,)))
            names.add(name)
        columns.append(replace(column, texts=(*known, *added)) if added else column)
    extra_targets = []
    for target in task.extra_targets or ():
        if target.classes:
            target = _extend_target(target, filter(None, categories.get(target.name, ())))
        extra_targets.append(target)
    return replace(
        task,
        columns=tuple(columns),
        target=_extend_target(task.target, classes),
        extra_targets=tuple(extra_targets) or None,
    )


def _extend_target(target: Target, classes: Iterable[str]) -> Target:
    added = _select_new(target.classes, classes)
    if not added:
        return target
    return replace(target, classes=tuple(sorted((*target.classes, *added), key=_order_label)))


def _select_new(known: Sequence[str], proposed: Iterable[str]) -> list[str]:
    """Return the `proposed` category or class labels that are not yet `known`, sorted and
    deduplicated.

    Comparison ignores case, spacing and a final period.
    """
    first: dict[str, str] = {}
    for text in (*known, *sorted(proposed, key=_order_label)):
        first.setdefault(" ".join(text.casefold().split()).removesuffix("."), text)
    return [text for text in first.values() if text not in known]


def _order_label(text: str) -> tuple[float, str]:
    return float(text) if _NUMBER.fullmatch(text) else math.inf, text


def _name_feature(source: str, text: str, taken: Collection[str]) -> str:
    stem = f"{source.encode()[:MAX_PREFIX_BYTES].decode(errors='ignore')}: {text or 'missing'}"
    name, number = stem, 1
    while name in taken:
        number += 1
        name = f"{stem} {number}"
    return name


def is_covered_by_consent(accepted: Task, revision: Task) -> bool:
    """Return True if the owner's consent to the task `accepted` also covers `revision`, so that the
    owner need not be asked again.

    The revision must have the same purpose and disclose nothing more. Any field that is not known
    to be harmless must be equal, so fields added in the future are safe by default.
    """
    others = [
        field.name
        for field in fields(Task)
        if field.name not in (*_COMPARED_SEPARATELY, *_DISCLOSE_NOTHING)
    ]
    others = [
        name
        for name in others
        if name not in _MAY_BE_DROPPED or getattr(revision, name) is not None
    ]
    before, after = accepted.thresholds, revision.thresholds
    extensible = list_categories(accepted) if accepted.is_extensible else {}
    return (
        all(getattr(accepted, name) == getattr(revision, name) for name in others)
        and all(
            column in accepted.columns or (column.texts is not None and column.source in extensible)
            for column in revision.columns
        )
        and replace(revision.target, classes=accepted.target.classes) == accepted.target
        and (revision.alpha == accepted.alpha or KINDS[accepted.model].is_one_sum)
        and revision.epsilon is None  # A revision would spend the privacy budget again.
        and after.min_rows >= before.min_rows
        and after.min_peers >= before.min_peers
        and revision.colluders >= accepted.colluders
        and (revision.ends or math.inf) <= (accepted.ends or math.inf)
        and is_at_least_as_strict(revision.updates, accepted.updates)
        and bool(revision.is_extensible) <= bool(accepted.is_extensible)
    )
