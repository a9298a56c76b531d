"""Checks that an estimator's parameters suit each other, the model family and an existing task."""

from __future__ import annotations

import shlex
from difflib import get_close_matches
from typing import Any, Final

from peer.drafting.options import TaskOptions, parse_clusters
from peer.drafting.rules import apply_rules
from peer.learning.model_plugins import list_all_kinds
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS, ModelKind

from ..caller_warnings import warn_caller
from .differential_privacy import check_epsilon
from .multi_model_task_builder import check_clusters, find_target_task
from .task_from_arrays import parse_settings

PARAMETER_NAMES: Final = {
    "epsilon": "epsilon",
    "clusters": "clusters",
    "personalize": "personalize",
    "class_weight": 'class_weights="balanced"',
}
"""The estimators' names for the features that the rules on task options refer to."""


def get_model_kind(name: str, does: str) -> ModelKind:
    """Return the registry entry of the model called `name`. Raises ValueError if it is unknown or
    solves another type of problem.

    `does` is the required problem type, such as "classifies" or "estimates".
    """
    kind = KINDS.get(name)
    if kind is None or kind.does != does:
        candidates = [n for n, k in list_all_kinds().items() if k.does == does]
        matches = get_close_matches(name.lower().replace("_", "-"), candidates, 1)
        hint = f" (did you mean {matches[0]}?)" if matches else ""
        problem = f"{name} {kind.does}" if kind is not None else f"there is no model {name!r}{hint}"
        raise ValueError(f"{problem}; a model that {does} is one of {', '.join(candidates)}")
    return kind


def check_parameters(estimator: Any, kind: ModelKind) -> None:
    """Raise ValueError if a parameter of the estimator is invalid or does not apply to the model
    family.
    """
    if estimator.personalize not in (False, True, "best", "auto"):
        raise ValueError(
            f'personalize is True, False, "best" or "auto", not {estimator.personalize!r}'
        )
    check_clusters(estimator.clusters, None)
    check_epsilon(estimator)
    is_custom = estimator._has_custom_estimator()
    if is_custom and (estimator.personalize or estimator.clusters):
        raise ValueError(
            f"{'personalize' if estimator.personalize else 'clusters'} needs a built-in classifier or regressor"
        )
    options = TaskOptions(
        model=None if is_custom else estimator._name(),
        epsilon=estimator.epsilon,
        clusters=parse_clusters(None if estimator.clusters is None else str(estimator.clusters)),
        is_personalized=bool(estimator.personalize),
        balances_predictions=getattr(estimator, "class_weights", None) == "balanced",
    )
    for warning in apply_rules(options, PARAMETER_NAMES).warnings:
        warn_caller(warning, UserWarning)


def check_task_parameters(estimator: Any, card: Task) -> None:
    """Raise ValueError if the task conflicts with the estimator's type, model, alpha, epsilon or
    settings.
    """
    check_clusters(estimator.clusters, card)
    if card.definitions is not None:
        raise ValueError(
            f"the task {card.name} computes columns or selects rows from each device's table, so it cannot take prepared X and y; "
            f"take part with: chinwag task accept {shlex.quote(card.name)} --data FILE"
        )
    card = find_target_task(card, estimator._does)
    get_model_kind(card.model, estimator._does)
    if estimator._has_custom_estimator():
        raise ValueError(
            f"the task {card.name} uses {card.model}; a custom estimator can be tried with Network.local"
        )
    if estimator.model not in (None, card.model) and not estimator._is_auto_model():
        raise ValueError(
            f"the task {card.name} uses {card.model}, not {estimator.model}; omit `model` or set it to match"
        )
    if estimator.alpha is not None and estimator.alpha != card.alpha:
        raise ValueError(
            f"the task {card.name} fixes alpha={card.alpha:g} for all peers; omit `alpha`"
        )
    if estimator.epsilon not in (None, card.epsilon):
        if card.epsilon is None:
            guarantee = "is not differentially private"
        else:
            guarantee = f"has epsilon={card.epsilon:g}"
        raise ValueError(
            f"the task {card.name} {guarantee}; omit `epsilon`, or create a task with chinwag task new --epsilon"
        )
    if estimator.ranges is not None:
        raise ValueError(f"the task {card.name} fixes the ranges for all peers; omit `ranges`")
    if estimator.settings and parse_settings(estimator.settings) != card.settings:
        raise ValueError(f"the task {card.name} fixes the settings for all peers; omit `settings`")


def check_task_columns(card: Task, names: list[str], *, is_ordered: bool) -> None:
    """Raise ValueError unless `names` are exactly the task's input columns and, with `is_ordered`,
    in the task's order.
    """
    required = list(dict.fromkeys(column.origin for column in card.columns))
    if not names:
        raise ValueError(
            f"give a frame (pandas, polars): the task {card.name} finds its columns by name: {', '.join(required)}"
        )
    if missing := [name for name in required if name not in names]:
        raise ValueError(
            f"the task {card.name} requires the columns {', '.join(required)}; X has no {', '.join(missing)}"
        )
    if unexpected := [name for name in names if name not in required]:
        raise ValueError(
            f"X has columns that the task {card.name} does not: {', '.join(unexpected)}"
        )
    if names != required and is_ordered:
        raise ValueError(f"order the columns of X as the task {card.name} does: X[{required}]")
