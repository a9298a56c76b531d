"""Leave-one-site-out validation of a risk model, also known as internal-external cross-validation.

`validate` runs it across the devices of a task, and `validate_by_site` on one pooled table.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np

from peer.analytics.validation_report import (
    MEASURES,
    POOLED,
    ValidationReport,
    build_forest_plot,
    build_report,
    format_table,
    list_footnotes,
    list_records,
)
from peer.client.validation import DEFAULT_TIMEOUT_S, validate_task
from peer.home.config import Home
from peer.learning.validation import validate_risks
from peer.local_api.api_client import Control
from peer.reports.plots import render_svg
from peer.terminal.output import CommandOutput, GlobalOptions, align_columns
from peer.text.errors import ControlError
from peer.text.shell_quoting import append_next_step

__all__ = ["POOLED", "SiteValidation", "validate", "validate_by_site"]


@dataclass(frozen=True)
class SiteValidation:
    """The performance at each site of a model that was trained on all other sites.

    `report.sites` and `report.pooled` hold the numbers, and `report.notes` says which sites were
    left out.
    """

    report: ValidationReport

    def to_frame(self) -> Any:
        """Return a pandas frame with one row per site and one for the pooled values."""
        records = list_records(self.report)
        return import_module("pandas").DataFrame(
            [record for _, record in records], index=[name for name, _ in records]
        )

    def plot(self, measure: str | None = None) -> str:
        """Return the forest plot of one measure, or by default of all, as SVG. Raises ValueError if
        there is nothing to draw.
        """
        if measure is not None and measure not in MEASURES:
            raise ValueError(f"measure is one of {', '.join(MEASURES)}, not {measure!r}")
        plot = build_forest_plot(self.report, [measure] if measure else list(MEASURES))
        if plot is None:
            raise ValueError("no site has a value to plot")
        return render_svg(plot)

    def _repr_svg_(self) -> str | None:
        return self.plot() if self.report.sites else None

    def __str__(self) -> str:
        return "\n".join(
            [*align_columns(format_table(self.report)), "", *list_footnotes(self.report)]
        )


def validate(
    task: str, *, timeout: float = DEFAULT_TIMEOUT_S, home: str | Path | None = None
) -> SiteValidation:
    """Validate a task's model across its devices by leaving out each site in turn, like
    `chinwag validate`.

    All members see each site's scores. The author's first call therefore revises the task, gives
    this owner's consent and prints its terms to standard error. The other owners must then accept
    the task again.

    Each site scores all of its rows, so it holds out none for testing unless its owner chose a
    split. The function prints to standard error whether any of this device's rows went unscored.

    Parameters
    ----------
    task : str
        The name or id of a task with two classes and per-site updates.
    timeout : float
        The seconds to wait for the result.
    home : path, optional
        The home folder of the daemon.

    Raises
    ------
    ValueError
        If the task cannot be validated, or the daemon is not running.
    TimeoutError
        If there is no result yet. The validation goes on, so call the function again later.
    """
    folder = Home.find(home).path
    out = CommandOutput(GlobalOptions(home=folder, is_plain=True))
    try:
        status = validate_task(Control.of(folder), task, timeout, out.note)
    except ControlError as error:
        raise ValueError(error.sentence) from None
    if status.state == "waiting":
        raise TimeoutError(f"The validation has been requested but has no result yet. {status.why}")
    if status.state != "done":
        assert status.why is not None
        raise ValueError(append_next_step(status.why, status.next))
    report = status.result
    assert report is not None, "a finished validation has a result"
    # The daemon appends sentences on this device's unscored rows to the report's own footnotes.
    n_report_footnotes = len(list_footnotes(report))
    for sentence in status.footnotes[n_report_footnotes:]:
        out.note(sentence)
    return SiteValidation(report)


def validate_by_site(estimator: Any, X: Any, y: Any, sites: Any) -> SiteValidation:
    """Train a two-class estimator without each site in turn, and score it on all rows of that site.

    Parameters
    ----------
    estimator : classifier
        An estimator with `predict_proba` and without a `network`. The event is the second of the
        sorted classes, as in scikit-learn.
    X : array or data frame of shape (n_rows, n_features)
    y : array of shape (n_rows,)
    sites : array of shape (n_rows,)
        The site of each row.

    Raises
    ------
    ValueError
        If y does not have two classes, there are fewer than two sites, or the estimator has a
        network.
    """
    classes = np.unique(y)
    if len(classes) != 2:
        raise ValueError(f"validation needs two classes, but y has {len(classes)}")
    if getattr(estimator, "network", None) is not None:
        raise ValueError(
            "validation refits the model on a pooled table, so the estimator must have network=None"
        )
    labels = np.asarray(sites).astype(str)
    names = np.unique(labels).tolist()
    if len(names) < 2:
        raise ValueError("validation needs at least two sites")

    y = np.asarray(y)
    results = []
    for site in names:
        is_held_out = labels == site
        model = copy.deepcopy(estimator).fit(_select_rows(X, ~is_held_out), y[~is_held_out])
        if len(model.classes_) != 2:
            raise ValueError(f"the sites other than {site} have only one class")
        risks = model.predict_proba(_select_rows(X, is_held_out))[:, 1]
        results.append((site, validate_risks(y[is_held_out] == classes[1], risks)))
    return SiteValidation(build_report(f"y = {classes[1]}", results))


def _select_rows(X: Any, is_selected: Any) -> Any:
    indices = np.flatnonzero(is_selected)
    if hasattr(X, "iloc"):
        return X.iloc[indices]
    return X[indices] if hasattr(X, "columns") else np.asarray(X)[indices]
