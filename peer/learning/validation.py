"""The measures with which a clinical prediction model is validated: discrimination, calibration and
overall accuracy.

They apply to two classes.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from .fitted_models import Linear, Model
from .stats.sufficient_statistics import Floats
from .trees.features import list_features

Z_95: Final = 1.959963984540054

MAX_NEWTON_STEPS: Final = 50
MAX_LOGIT: Final = 36.0
"""Bound on the log odds, beyond which a probability rounds to 1."""


class Estimate(NamedTuple):
    """A value and its standard error. Both are NaN if the rows do not determine the value."""

    value: float
    se: float

    def describe(self) -> dict[str, float | None]:
        """Return the value with its 95 % Wald interval, as JSON values."""
        return describe_interval(
            self.value, self.value - Z_95 * self.se, self.value + Z_95 * self.se
        )


def describe_interval(value: float, low: float, high: float) -> dict[str, float | None]:
    """Return a value and its interval as JSON values. Undefined numbers become None."""
    numbers = {"value": value, "low": low, "high": high}
    return {name: float(x) if np.isfinite(x) else None for name, x in numbers.items()}


UNDEFINED: Final = Estimate(np.nan, np.nan)


class Validation(NamedTuple):
    """The performance of predicted risks on some rows.

    Perfect calibration has a slope of 1 and an intercept of 0. The intercept is that of a model
    whose slope is fixed at 1, which is known as calibration-in-the-large.
    """

    rows: int
    events: int
    auc: Estimate
    brier: Estimate
    calibration_slope: Estimate
    calibration_intercept: Estimate

    def describe(self) -> dict[str, object]:
        """Return the counts, and each measure with its 95 % interval, as JSON values."""
        described: dict[str, object] = {"rows": self.rows, "events": self.events}
        for name in ("auc", "brier"):
            numbers = getattr(self, name).describe()
            described[name] = {
                key: None if number is None else min(max(number, 0.0), 1.0)
                for key, number in numbers.items()
            }
        described["calibration_slope"] = self.calibration_slope.describe()
        described["calibration_intercept"] = self.calibration_intercept.describe()
        return described


def validate_risks(is_event: NDArray[np.bool_], risks: Floats) -> Validation:
    """Compare the predicted probabilities of an event, of shape (n,), with what happened. The rows
    are taken to be independent.
    """
    errors = np.square(risks - is_event)
    brier = Estimate(
        float(errors.mean()),
        float(errors.std(ddof=1) / np.sqrt(len(errors))) if len(errors) > 1 else np.nan,
    )
    n_events = int(is_event.sum())
    if n_events in (0, len(is_event)):
        return Validation(len(is_event), n_events, UNDEFINED, brier, UNDEFINED, UNDEFINED)

    with np.errstate(divide="ignore"):
        logits = np.clip(np.log(risks) - np.log1p(-risks), -MAX_LOGIT, MAX_LOGIT)
    ones = np.ones((len(logits), 1))
    slope = _fit_last_coefficient(np.column_stack([ones, logits]), np.zeros(len(logits)), is_event)
    intercept = _fit_last_coefficient(ones, logits, is_event)
    return Validation(
        len(is_event),
        n_events,
        _estimate_auc(risks[is_event], risks[~is_event]),
        brier,
        slope,
        intercept,
    )


def _estimate_auc(cases: Floats, controls: Floats) -> Estimate:
    """Return the AUC with DeLong's standard error."""
    case_placements = _share_below(cases, controls)
    control_placements = _share_below(controls, cases)
    if min(len(cases), len(controls)) < 2:
        return Estimate(float(case_placements.mean()), np.nan)
    variance = case_placements.var(ddof=1) / len(cases) + control_placements.var(ddof=1) / len(
        controls
    )
    return Estimate(float(case_placements.mean()), float(np.sqrt(variance)))


def _share_below(values: Floats, others: Floats) -> Floats:
    """Return the fraction of `others` below each value, counting ties as half."""
    ordered = np.sort(others)
    return (ordered.searchsorted(values, "left") + ordered.searchsorted(values, "right")) / (
        2.0 * len(others)
    )


def _fit_last_coefficient(X: Floats, offset: Floats, is_event: NDArray[np.bool_]) -> Estimate:
    """Fit a logistic regression by Newton's method. The result is undefined if X is collinear or
    separates the classes.
    """
    coef = np.zeros(X.shape[1])
    for _ in range(MAX_NEWTON_STEPS):
        risks = np.exp(-np.logaddexp(0.0, -(X @ coef + offset)))
        information = X.T @ (X * (risks * (1.0 - risks))[:, None])
        if np.linalg.matrix_rank(information) < len(coef):
            break
        covariance = np.linalg.inv(information)
        step = covariance @ X.T @ (is_event - risks)
        length = float(np.abs(step).max())
        if length < 1e-10:
            return Estimate(float(coef[-1]), float(np.sqrt(covariance[-1, -1])))
        coef += step / max(length, 1.0)  # A full step can overshoot far from the optimum.
    return UNDEFINED


def list_odds_ratios(model: Model, positive: int) -> list[dict[str, object]]:
    """Return the odds ratio of the class `positive` for each feature of a two-class logistic model,
    or [] for any other model.

    A number's ratio is per unit, and a category's is relative to the column's first category.
    """
    if (
        model.task.model != "logistic"
        or not isinstance(model, Linear)
        or model.coef.shape[0] != 2
        or not model.is_known.all()
    ):
        return []
    log_ratios = np.clip(model.coef[positive] - model.coef[1 - positive], -700.0, 700.0)
    ratios: list[dict[str, object]] = []
    for feature in list_features(model.task):
        for k in feature.columns:
            column = model.task.columns[k]
            if not column.is_other:
                if feature.categories:
                    basis = f"versus {feature.categories[0] or 'missing'}"
                else:
                    basis = f"per {column.unit or 'unit'}"
                odds_ratio = float(np.exp(log_ratios[k]))
                ratios.append({"name": column.name, "basis": basis, "odds_ratio": odds_ratio})
    return ratios
