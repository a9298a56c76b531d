"""The error margins of a regressor, for complete rows and for rows with imputed inputs.

The served model holds no rows, so the cost of imputing each input is measured in advance, on test
rows in which that input is blanked.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

import numpy as np

from ..learning.encoded_dataset import Rows
from ..learning.fitted_models import Model
from ..learning.stats.sufficient_statistics import Floats
from ..learning.variants.adapted_models import AdaptedModel, mark_local_rows
from ..learning.variants.local_trees import sample_rows

MARGIN_QUANTILE: Final = 0.8
"""Quantile of the held-out absolute errors that is reported as the margin. "8 out of 10" is easy to
explain.
"""

MIN_MARGIN_ROWS: Final = 10
"""Minimum number of held-out rows needed to estimate an error margin."""

MAX_BLANKED_ROWS: Final = 200
MAX_BLANKED_INPUTS: Final = 64
"""Limits on the cost of each update of the served model, which predicts so many rows per input."""

ALL_INPUTS: Final = ""
"""The key of the margin of a row whose inputs are all imputed."""


def estimate_margin(model: Model | None, test: Rows) -> float | None:
    """Return the `MARGIN_QUANTILE` quantile of a regressor's absolute errors on the test rows.

    Return None for other models, or if there are too few test rows.
    """
    if model is None or model.task.metric != "r2" or len(test) < MIN_MARGIN_ROWS:
        return None
    if isinstance(model, AdaptedModel):  # Its cost must not grow with the table.
        test = sample_rows(test)
    margin = _measure(model, test.X, test.y)
    return margin if np.isfinite(margin) else None


def estimate_local_margin(model: Model, test: Rows) -> float | None:
    """Return the margin of the rows that a regressor predicts with a local column, or None."""
    if not model.local_columns:
        return None
    inputs = model.build_inputs(test.X, test.local_values)
    known = np.flatnonzero(mark_local_rows(model, inputs))
    return estimate_margin(model, replace(test, X=inputs).take(known))


def estimate_imputed_margins(model: Model, test: Rows) -> dict[str, float]:
    """Return a regressor's margin without each input, or {} if it has too many inputs."""
    origins = np.array([column.origin for column in model.task.columns])
    masks = {str(name): origins == name for name in np.unique(origins)}
    if len(masks) > MAX_BLANKED_INPUTS:
        return {}
    masks[ALL_INPUTS] = np.ones(len(origins), dtype=bool)
    test = sample_rows(test, MAX_BLANKED_ROWS)
    return {
        name: _measure(model, np.where(is_blanked, np.nan, test.X), test.y)
        for name, is_blanked in masks.items()
    }


def _measure(model: Model, X: Floats, y: Floats) -> float:
    return float(np.quantile(np.abs(y - model.predict(X)), MARGIN_QUANTILE))


def widen_margin(
    margin: float | None, imputed_margins: Mapping[str, float], imputed: Collection[str]
) -> float | None:
    """Return the margin of a row whose inputs `imputed` are missing, or None if it is unknown.

    The errors of several imputations are added, because the inputs may be correlated. Their total
    is not taken to exceed that of a row without any input.
    """
    if not imputed:
        return margin
    if margin is None or not imputed_margins:
        return None
    singles = np.maximum([imputed_margins[name] for name in imputed], margin)
    added = np.sqrt(singles**2 - margin**2).sum()
    limit = max(imputed_margins[ALL_INPUTS], singles.max())
    return float(min(np.hypot(margin, added), limit))
