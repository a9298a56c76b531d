"""The records that describe a model's scores on this device.

The core holds them for a task's status, so this module imports none of the code that computes them.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import UNSET, UnsetType

from ..local_api.response_model import Number, ResponseModel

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


class Importance(msgspec.Struct, frozen=True):
    """The `shares` of a model's source columns, which sum to 1, and their `intervals`."""

    shares: dict[str, float]
    intervals: dict[str, tuple[float, float]]

    def describe(self) -> dict[str, object]:
        """Return the fields under which a status, an evaluation and a model card hold it."""
        return {"importance": self.shares, "importance_intervals": self.intervals}


class Explanation(ResponseModel, frozen=True):
    """The `contributions` of the source columns to one answer, the largest first.

    They add up to the difference between the row's `value` and the `average` over the reference
    rows. The `scale` is the target's own, or the log-odds of the predicted class `label`. With over
    two classes, these are the mean of its log-odds against each other class.
    """

    scale: Literal["value", "log-odds"]
    label: str | None
    average: float
    value: float
    contributions: dict[str, float]


class Detail(ResponseModel, frozen=True):
    """A model's typical error (regression) or per-class recall (classification)."""

    error: Number
    recall: dict[str, Number] | None


class Tenth(ResponseModel, frozen=True):
    """One calibration bin: its fraction of all predictions (`share`), mean confidence (`said`) and
    accuracy (`true`).
    """

    share: float
    said: float
    true: float


class Calibration(ResponseModel, frozen=True):
    """A model's calibration in confidence bins. `error` is the mean difference between confidence
    and accuracy.
    """

    error: float
    tenths: list[Tenth]


class Evaluation(ResponseModel, frozen=True):
    """Federated evaluation results, aggregated over the devices that score the model.

    `spread` and `worst` describe the per-device scores. `recall`, `calibration` and `confusion` are
    present only for classifiers.
    """

    rows: Number
    devices: Number
    score: Number
    spread: Number
    worst: Number
    recall: dict[str, Number] | UnsetType = UNSET
    calibration: Calibration | UnsetType = UNSET
    confusion: list[list[float]] | UnsetType = UNSET

    key_order = "rows devices spread worst score"


class TypicalError(ResponseModel, frozen=True):
    """Typical prediction error of the local baseline (`alone`) and the federated model (`now`), in
    the target's unit if known.
    """

    alone: Number
    now: Number
    unit: str | None


class Estimate(ResponseModel, frozen=True):
    """A test metric with its 95 % confidence interval. A value that cannot be computed is null."""

    value: Number
    low: Number
    high: Number


class RareClass(ResponseModel, frozen=True):
    """An underrepresented class and the fraction of rows that belong to it."""

    name: str
    share: float


class HiddenClass(ResponseModel, frozen=True):
    """A class without test rows that the shared model hardly ever predicts.

    `recall` is estimated from the pooled total. `model` names a model that may separate the class,
    or is null if balanced class weights are the remedy.
    """

    name: str
    recall: float
    model: str | None


class Shortage(ResponseModel, frozen=True):
    """The further `test_rows` that a comparison needs, which are of the class `label` if that is
    the scarce one. The file would have to grow by about `rows` to provide them.
    """

    test_rows: int
    label: str | None
    rows: int


class Assessment(ResponseModel, frozen=True, kw_only=True):
    """The scores of a task's models on this device's test rows, by model variant and metric.
    `metric` names the main metric.

    `versus_baseline` and `versus_local` rate the assessed model as "better", "worse" or "unclear"
    against a constant predictor and a locally trained model. `better` names a variant that clearly
    beats it, and `baseline_error` is the median absolute error of always predicting the mean.
    `default` names the variant that is served unless the owner chooses. It is "shared", except on
    a device that none of a task's clusters fits. The model knows the `untested_classes`, but the
    scores say nothing about them, because they have no test rows. If the device `lacks_test_rows`,
    no paired test is made, every rating is "unclear", and `shortage` says what is missing.
    """

    test_rows: int
    lacks_test_rows: bool
    metric: str
    positive: str | None
    rare_class: RareClass | None
    untested_classes: list[str]
    hidden_class: HiddenClass | None
    scores: dict[str, dict[str, Estimate]]
    versus_baseline: str
    versus_local: str
    baseline_error: Number
    better: str | None
    default: str
    shortage: Shortage | None = None


class TargetScore(ResponseModel, frozen=True):
    """A target's score on this device's test rows, and the number of devices that have labels for
    it. A model that is not `is_shared` was fitted on this device's rows alone.
    """

    name: str
    metric: str
    score: Number
    devices: int
    has_model: bool
    is_shared: bool


class Submodels(ResponseModel, frozen=True):
    """The status of a clustered or multi-target task: the cluster that this device belongs to, and
    its test score for each target.
    """

    cluster: str | None
    targets: list[TargetScore]
    summary: list[str]


class Coefficient(ResponseModel, frozen=True):
    """A linear model's coefficient for one feature and output, per unit (`value`) and per local
    standard deviation (`standardized`).
    """

    feature: str
    output: str
    value: Number
    standardized: Number


class ThresholdOutcome(ResponseModel, frozen=True):
    """The numbers of test rows that a decision threshold flags rightly and wrongly."""

    threshold: float
    found: int
    false_alarms: int


class ThresholdTable(ResponseModel, frozen=True):
    """The outcomes of several thresholds on the probability of the class `positive`."""

    positive: str
    positive_rows: int
    other_rows: int
    outcomes: list[ThresholdOutcome]
