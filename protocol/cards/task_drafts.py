"""Construction of unsigned task definitions, including the capabilities that their fields require.

Fitting a model locally or loading one from a file requires a Task, but there is no author, creation
time or minimum number of peers. `draft_task` fills those fields with defaults.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ..model_registry import KINDS
from ..secagg.attendance import ABSENT_DEVICES
from .task_requirements import (
    ABILITIES,
    ADAPTIVE_CLIPPING,
    AUTO_BINS,
    AUTO_TUNE,
    DEFINITIONS,
    DERIVED_COLUMNS,
    DIFFERENTIAL_PRIVACY,
    FORECASTS,
    LEDGER,
    MIN_VERSION,
    SINGLE_CLASS,
    SITE_VALIDATION,
    STORED_STATISTICS,
    SUBMODEL_OPTIONS,
    SUBMODELS,
    TAIL_BINS,
)
from .tasks import Column, Target, Task, Thresholds

NO_TARGET = Target("", ())


def derive_needs(fields: Mapping[str, Any]) -> tuple[str, ...] | None:
    """Return the capabilities that a peer needs for a task with the given fields, or None if it
    needs none.

    The order is that of `ABILITIES`. It is part of the card's bytes, and therefore of the task's
    id.
    """
    has_submodels = any(
        fields.get(name) for name in ("clusters", "extra_targets", "optional_columns")
    )
    has_extensible_targets = fields.get("extra_targets") and fields.get("is_extensible")
    settings = fields.get("settings") or {}
    if not isinstance(settings, Mapping):
        settings = {
            name: getattr(settings, name) for name in ("auto_bins", "auto_tune", "refine_tails")
        }
    is_required = {
        DERIVED_COLUMNS: any(column.source is not None for column in fields["columns"]),
        LEDGER: fields.get("updates") is not None,
        DIFFERENTIAL_PRIVACY: fields.get("epsilon") is not None,
        ADAPTIVE_CLIPPING: fields.get("has_adaptive_clipping"),
        MIN_VERSION: fields.get("min_version") is not None,
        SUBMODELS: has_submodels,
        SUBMODEL_OPTIONS: has_submodels and (fields.get("is_evaluated") or has_extensible_targets),
        ABSENT_DEVICES: fields.get("wait_for_absent") is not None,
        AUTO_BINS: settings.get("auto_bins"),
        TAIL_BINS: settings.get("refine_tails"),
        AUTO_TUNE: settings.get("auto_tune"),
        SINGLE_CLASS: fields.get("privacy") == "open" and len(fields["target"].classes) == 1,
        DEFINITIONS: fields.get("definitions") is not None,
        SITE_VALIDATION: fields.get("is_validated"),
        FORECASTS: fields.get("forecast") is not None,
        STORED_STATISTICS: bool(fields.get("stores_statistics")),
    }
    return tuple(name for name in ABILITIES if is_required[name]) or None


def replace_task(task: Task, **changes: Any) -> Task:
    """Return a copy of a task with other field values and the capabilities that they require.
    Raises WireError if it is invalid.
    """
    fields = {name: getattr(task, name) for name in Task.__dataclass_fields__}
    return replace(task, **changes, needs=derive_needs(fields | changes))


def draft_task(
    columns: tuple[Column, ...],
    target: Target,
    model: str,
    alpha: float | None = None,
    **overrides: Any,
) -> Task:
    """Build an unsigned Task from columns, a target and a model name. Raises WireError if the task
    is invalid.

    `alpha` defaults to the model family's value, and `overrides` sets any other Task field.
    """
    kind = KINDS.get(model)  # Task validation reports an unknown model.
    if alpha is None:
        alpha = kind.alpha if kind else 0.0
    fields: dict[str, Any] = {
        "name": "draft",
        "about": "",
        "columns": columns,
        "target": target,
        "model": model,
        "alpha": alpha,
        "protocol": "gossip",
        "encoding": "int8",
        "privacy": "open",
        "thresholds": Thresholds(1, 1),
        "network": bytes(32),
        "author": bytes(32),
        "created": 0,
    }
    if kind and kind.is_boosted:  # Boosted trees require secure aggregation.
        fields |= {"privacy": "sums", "updates": "immediate", "thresholds": Thresholds(1, 3)}
    fields |= overrides
    fields.setdefault("needs", derive_needs(fields))
    return Task(**fields)


def draft_private_task(task: Task, epsilon: float) -> Task:
    """Return a copy of the task with differential privacy (budget `epsilon`) and secure aggregation
    enabled.

    Raises WireError if the task's model or settings do not support them.
    """
    thresholds = replace(task.thresholds, min_peers=max(task.thresholds.min_peers, task.quorum))
    return replace_task(
        task,
        epsilon=epsilon,
        has_adaptive_clipping=True,
        privacy="sums",
        updates="batched",
        thresholds=thresholds,
    )


def switch_to_mixture(task: Task) -> Task:
    """Return a local copy of a forecast task that serves the mixture. Any other task is returned as
    it is.
    """
    if task.forecast is None:
        return task
    return replace(task, forecast=replace(task.forecast, is_mixed=True))
