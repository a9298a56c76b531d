"""Response schemas for the report on the variants of a task's model."""

from __future__ import annotations

from ...learning.score_fields import Assessment, Coefficient, ThresholdTable


class ModelReport(Assessment, frozen=True, kw_only=True):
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
