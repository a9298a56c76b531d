"""Formatting of evaluation metrics, and advice on which model to serve."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from ..text.formatting import format_list, format_score

METRIC_NAMES: Final = {
    "auc": "AUC",
    "average_precision": "average precision",
    "accuracy": "accuracy",
    "balanced_accuracy": "balanced accuracy",
    "recall": "recall",
    "precision": "precision",
    "log_loss": "log loss",
    "r2": "R²",
    "rmse": "RMSE",
    "mae": "MAE",
}

VALIDATION_NAMES: Final = {
    "auc": "AUC",
    "brier": "Brier score",
    "calibration_slope": "calibration slope",
    "calibration_intercept": "calibration intercept",
}


def format_number(value: float | None) -> str:
    """Format a metric with three decimals, or with about four digits if it is large or tiny."""
    if value is None:
        return "–"
    if abs(value) >= 1000:
        return f"{value:,.0f}"
    if value == 0 or 0.001 <= abs(value) < 10:
        return f"{value:.3f}"
    return f"{value:.4g}"


def format_worst_score(worst: float | None, metric: str | None) -> str:
    """Format the lowest device score. Its histogram counts a negative R² in the first bin."""
    if metric == "r2" and worst == 0.0:
        return "near zero or negative"
    return format_score(worst, metric)


def format_estimate(estimate: Mapping[str, float | None]) -> str:
    """Format a metric followed by its confidence interval, if it has one."""
    value, low, high = (format_number(estimate[key]) for key in ("value", "low", "high"))
    return value if estimate["low"] is None else f"{value} ({low} to {high})"


def list_validation_rows(validation: Mapping[str, Any]) -> list[list[str]]:
    """Return the label and the formatted value of each measure that validates a risk model."""
    rows = [["events", f"{validation['events']:,} of {validation['rows']:,} rows"]]
    return rows + [
        [label, format_estimate(validation[name])] for name, label in VALIDATION_NAMES.items()
    ]


def describe_serving(serving: Mapping[str, Any]) -> str:
    """Describe which model variant and decision rule make predictions, such as "the best model,
    with balanced class weights".
    """
    return f"the {serving['use']} model{describe_decision_rule(serving)}"


def describe_decision_rule(serving: Mapping[str, Any]) -> str:
    """Return a clause such as ", with threshold 0.1 for ill", or "" for the default rule."""
    if serving["threshold"] != 0.5:
        subject = f" for {serving['positive']}" if serving.get("positive") else ""
        return f", with threshold {serving['threshold']:g}{subject}"
    return ", with balanced class weights" if serving["class_weight"] == "balanced" else ""


def describe_untested_classes(assessment: Mapping[str, Any]) -> str | None:
    """Return a phrase such as "no test row of fault", or None if every class has test rows."""
    untested = assessment.get("untested_classes")
    return f"no test row of {format_list(untested)}" if untested else None


def list_advice(name: str, assessment: Mapping[str, Any], serving: Mapping[str, Any]) -> list[str]:
    """Return tips for the user, such as switching to a model with better test scores or reweighting
    a rare class.
    """
    command, advice = f"chinwag model use {shlex.quote(name)}", []
    if assessment["better"] and serving["use"] == "shared":
        advice.append(
            f"The {assessment['better']} model is clearly better on this device's test rows. Run: {command} auto"
        )
    elif assessment["better"] and "served" in assessment:
        # Only a full report compares with the served model.
        advice.append(
            f"The {assessment['better']} model is clearly better on the test rows. Run: {command} {assessment['better']}"
        )
    hidden = assessment.get("hidden_class")
    has_rule = bool(describe_decision_rule(serving))
    if hidden and hidden["model"]:
        advice.append(
            f"The pooled sums show that this model can hardly tell {hidden['name']} from other rows."
        )
    elif hidden and not has_rule:
        advice.append(
            f"The pooled sums show that this model hardly ever predicts {hidden['name']}. "
            f"To find more at the cost of false alarms, run: {command} --class-weight balanced"
        )
    elif (rare := assessment["rare_class"]) and not has_rule:
        share = float(f"{rare['share']:.2g}")
        alternative = f" (or --threshold {share:g})" if assessment["positive"] else ""
        advice.append(
            f"The class {rare['name']} is rare ({100 * share:.2g} %), so accuracy says little. "
            f"To find more at the cost of false alarms, run: {command} --class-weight balanced{alternative}"
        )
    return advice
