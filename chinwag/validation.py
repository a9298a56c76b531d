"""Leave-one-site-out validation of a risk model on a pooled table, also known as internal-external cross-validation."""

from __future__ import annotations

import copy
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final

import numpy as np

from peer.analytics.meta_analysis import pool_estimates
from peer.analytics.plots import render_svg, render_text
from peer.analytics.query_results import Plot, Series
from peer.learning.validation import Z_95, Estimate, Validation, validate_risks

__all__ = ["SiteValidation", "validate_by_site"]

POOLED: Final = "Pooled (random effects)"

MEASURES: Final = {
    "auc": ("AUC", 0.5),
    "brier": ("Brier score", None),
    "calibration_slope": ("Calibration slope", 1.0),
    "calibration_intercept": ("Calibration intercept", 0.0),
}
"""The label of each measure, and the value at which its forest plot has a reference line."""

PROPORTIONS: Final = ("auc", "brier")
"""The measures whose intervals are computed, and which are pooled, on the logit scale."""


@dataclass(frozen=True)
class SiteValidation:
    """The performance at each site of a model that was trained on all other sites."""

    sites: dict[str, Validation]

    def summarize(self, measure: str) -> dict[str, list[float]]:
        """Return [estimate, low, high] with a 95 % interval for each site that determines a measure, and for their pooled value."""
        if measure not in MEASURES:
            raise ValueError(f"measure is one of {', '.join(MEASURES)}, not {measure!r}")
        raw: dict[str, Estimate] = {site: getattr(validation, measure) for site, validation in self.sites.items()}
        estimates = {site: estimate for site, estimate in raw.items() if estimate.se > 0.0}
        if measure in PROPORTIONS:
            estimates = {site: Estimate(np.log(p / (1.0 - p)), se / (p * (1.0 - p))) for site, (p, se) in estimates.items()}
        if len(estimates) > 1:
            values, errors = np.array(list(estimates.values())).T
            pooled = pool_estimates(values, errors**2).random
            estimates[POOLED] = Estimate(pooled.value, pooled.se)
        intervals = {site: value + Z_95 * se * np.array([0.0, -1.0, 1.0]) for site, (value, se) in estimates.items()}
        if measure in PROPORTIONS:
            intervals = {site: 1.0 / (1.0 + np.exp(-logits)) for site, logits in intervals.items()}
        return {site: interval.tolist() for site, interval in intervals.items()}

    def to_frame(self) -> Any:
        """Return a pandas frame with one row per site and one for the pooled values."""
        rows: dict[str, dict[str, float]] = {site: {"rows": each.rows, "events": each.events} for site, each in self.sites.items()}
        rows[POOLED] = {name: sum(row[name] for row in rows.values()) for name in ("rows", "events")}
        for measure in MEASURES:
            for site, validation in self.sites.items():
                rows[site][measure] = getattr(validation, measure).value
            for site, interval in self.summarize(measure).items():
                rows[site].update(zip((measure, f"{measure}_low", f"{measure}_high"), interval, strict=True))
        return import_module("pandas").DataFrame.from_dict(rows, orient="index")

    def plot(self, measure: str = "auc") -> str:
        """Return the forest plot of a measure as SVG."""
        return render_svg(self._build_plot(measure))

    def _build_plot(self, measure: str) -> Plot:
        series = [Series(site, [list(interval)], is_summary=site == POOLED) for site, interval in self.summarize(measure).items()]
        label, reference = MEASURES[measure]
        return Plot("intervals", f"{label} with 95% confidence interval", series, reference=reference)

    def _repr_svg_(self) -> str:
        return self.plot()

    def __str__(self) -> str:
        return "\n".join(render_text(self._build_plot("auc")))


def validate_by_site(estimator: Any, X: Any, y: Any, sites: Any) -> SiteValidation:
    """Train a two-class estimator without each site in turn, and score it on all rows of that site.

    Parameters
    ----------
    estimator : classifier
        An estimator with `predict_proba` and without a `network`. The event is the second of the sorted classes, as in scikit-learn.
    X : array or data frame of shape (n_rows, n_features)
    y : array of shape (n_rows,)
    sites : array of shape (n_rows,)
        The site of each row.

    Raises
    ------
    ValueError
        If y does not have two classes, there are fewer than two sites, or the estimator has a network.
    """
    classes = np.unique(y)
    if len(classes) != 2:
        raise ValueError(f"validation needs two classes, but y has {len(classes)}")
    if getattr(estimator, "network", None) is not None:
        raise ValueError("validation refits the model on a pooled table, so the estimator must have network=None")
    labels = np.asarray(sites).astype(str)
    names = np.unique(labels).tolist()
    if len(names) < 2:
        raise ValueError("validation needs at least two sites")

    y = np.asarray(y)
    results = {}
    for site in names:
        is_held_out = labels == site
        model = copy.deepcopy(estimator).fit(_select_rows(X, ~is_held_out), y[~is_held_out])
        if len(model.classes_) != 2:
            raise ValueError(f"the sites other than {site} have only one class")
        risks = model.predict_proba(_select_rows(X, is_held_out))[:, 1]
        results[site] = validate_risks(y[is_held_out] == classes[1], risks)
    return SiteValidation(results)


def _select_rows(X: Any, is_selected: Any) -> Any:
    indices = np.flatnonzero(is_selected)
    if hasattr(X, "iloc"):
        return X.iloc[indices]
    return X[indices] if hasattr(X, "columns") else np.asarray(X)[indices]
