"""Response schemas for the report on the variants of a task's model."""

from __future__ import annotations

from .base import Number, ResponseModel
from .task_status import Assessment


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


class ModelReport(Assessment, frozen=True):
    """The test scores of all variants of a model, with comparisons and plot data for the variant
    used for predictions (`served`).

    `confusion[i][j]` counts rows of class i predicted as j. `roc` lists (false, true) positive
    rates, `calibration` lists (mean probability, observed frequency, rows), and `residuals` lists
    (prediction, truth minus prediction).

    `versus_alone` rates the served variant against the same variant without the other devices.
    That is "local" in `scores`, or "alone" if `auto` is served. Two classes have `thresholds`.
    """

    served: str
    versus_alone: str
    thresholds: ThresholdTable | None
    suggested_split: dict[str, str]
    classes: list[str]
    coefficients: list[Coefficient]
    confusion: list[list[int]]
    calibration: list[list[float]]
    roc: list[list[float]]
    residuals: list[list[float]]
