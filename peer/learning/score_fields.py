"""The JSON values that describe a model's scores on this device.

The core holds them for a task's status, so this module imports none of the code that computes them.
"""

from __future__ import annotations

from typing import Final, TypedDict

import msgspec

MIN_SCORE_GAP: Final = 0.02
"""The smallest loss of R², AUC or accuracy that is worth telling an owner. Many test rows make
smaller ones significant too.
"""


def compare_scores(metric: str, first: float, second: float) -> str:
    """Return a phrase such as "AUC 0.97 against 0.70"."""
    name = {"r2": "R²", "auc": "AUC"}.get(metric, metric)
    return f"{name} {first:.2f} against {second:.2f}"


def choose_positive_class(n_second: int, n_rows: int) -> int:
    """Choose the positive class of a binary task in which `n_second` rows have class 1.

    That is 1, as in scikit-learn, unless class 0 has under a quarter of the rows.
    """
    return int(n_second <= 0.75 * n_rows)


class TreeGain(msgspec.Struct, frozen=True):
    """The test scores of the present model and of `auto`, with `n_rows` training rows.

    `favours_network` is true if the trees themselves clearly help a linear task that is no log.
    """

    metric: str
    present: float
    auto: float
    is_clear: bool
    n_rows: int
    favours_network: bool = False

    def describe(self) -> str:
        return compare_scores(self.metric, self.auto, self.present)


class ErrorMetrics(TypedDict):
    """The median absolute error of a regressor, or the recall of each class of a classifier."""

    error: float | None
    recall: dict[str, float | None] | None


class RareClass(TypedDict):
    """The rarest class, and its fraction of the rows."""

    name: str
    share: float


class HiddenClass(TypedDict):
    """A class of which the pooled total suggests a `recall` near 0.

    `model` names a model that may separate it, or is None if balanced class weights are the remedy.
    """

    name: str
    recall: float
    model: str | None


class ThresholdOutcome(TypedDict):
    """The numbers of rows that a decision threshold flags rightly and wrongly."""

    threshold: float
    found: int
    false_alarms: int


class ThresholdTable(TypedDict):
    """The outcomes of several thresholds on the probability of the class `positive`."""

    positive: str
    positive_rows: int
    other_rows: int
    outcomes: list[ThresholdOutcome]


class Assessment(TypedDict):
    """A model's test scores beside those of its baselines, as JSON values.

    `better` names a variant that is significantly better, if there is one. `default` names the one
    that is served unless the owner chooses, which is "shared" except in a task with clusters.
    The scores say nothing about the `untested_classes`, which have no test rows.
    """

    test_rows: int
    lacks_test_rows: bool
    metric: str
    positive: str | None
    rare_class: RareClass | None
    untested_classes: list[str]
    hidden_class: HiddenClass | None
    scores: dict[str, dict[str, dict[str, float | None]]]
    versus_baseline: str | None
    versus_local: str | None
    baseline_error: float | None
    better: str | None
    default: str


class TargetScore(TypedDict):
    """The status of the model for one of a task's targets."""

    name: str
    metric: str | None
    score: float | None
    devices: int
    has_model: bool
    is_shared: bool


class SubmodelReport(TypedDict):
    """This device's cluster and its scores per target, with sentences that explain them."""

    cluster: str | None
    targets: list[TargetScore]
    summary: list[str]
