"""Tail probabilities and Wald intervals. SciPy is imported on first use, which happens only where
rows are processed.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from ...expressions.local_table import Floats
from ..queries.query_results import Answer, Plot, Series, build_answer

Z_95: Final = 1.959963984540054


def compute_chi2_p(statistic: float, df: int) -> float:
    from scipy.special import chdtrc

    return float(chdtrc(df, max(statistic, 0.0)))


def compute_t_p(statistic: float, df: float) -> float:
    """Return the two-sided p-value of Student's t."""
    from scipy.special import stdtr

    return float(2 * stdtr(df, -abs(statistic)))


def compute_t_quantile(probability: float, df: float) -> float:
    from scipy.special import stdtrit

    return float(stdtrit(df, probability))


def compute_t_interval(estimate: float, se: float, df: float) -> tuple[float, float]:
    """Return the 95% confidence interval from Student's t distribution."""
    margin = compute_t_quantile(0.975, df) * se
    return estimate - margin, estimate + margin


def compute_wald_statistic(estimates: Floats, covariance: Floats) -> float:
    """Return the chi-square statistic for the hypothesis that all `estimates` are zero, or NaN if
    their covariance is singular.
    """
    variances = np.diag(covariance)
    if not (np.isfinite(covariance).all() and (variances > 0).all()):
        return math.nan
    se = np.sqrt(variances)
    correlation = covariance / np.outer(se, se)
    if np.linalg.eigvalsh(correlation).min(initial=1.0) < 1e-12:
        return math.nan
    z = estimates / se
    return float(z @ np.linalg.solve(correlation, z))


def tabulate_coefficients(
    method: str,
    names: Sequence[str],
    beta: Floats,
    covariance: Floats,
    ratio: str | None,
    *,
    has_tests: bool = True,
    t_df: int | None = None,
    **statistics: Any,
) -> Answer:
    """Return a coefficient table with Wald statistics and a forest plot. `ratio` names the column
    of exponentiated coefficients. With `t_df`, they follow Student's t with these degrees of
    freedom instead of the normal distribution.
    """
    se = np.sqrt(np.maximum(np.diag(covariance), 0.0))
    margin = se * (Z_95 if t_df is None else compute_t_quantile(0.975, t_df))
    low, high = beta - margin, beta + margin
    columns = {"coef": beta, "se": se, "ci_low": low, "ci_high": high}
    with np.errstate(all="ignore"):
        if t_df is not None:
            columns["t"] = beta / se
            columns["p"] = np.array([compute_t_p(t, t_df) for t in columns["t"]])
        elif has_tests:
            columns["z"] = beta / se
            columns["p"] = np.array([math.erfc(abs(z) / math.sqrt(2)) for z in columns["z"]])
        if ratio:
            columns |= {ratio: np.exp(beta), "ratio_low": np.exp(low), "ratio_high": np.exp(high)}
    answer = build_answer(
        method, ["term"], list(columns), zip(names, *columns.values(), strict=True), **statistics
    )
    answer.covariance = [
        [value if math.isfinite(value) else None for value in row] for row in covariance.tolist()
    ]
    if ratio:
        points = [columns[ratio], columns["ratio_low"], columns["ratio_high"]]
    else:
        points = [beta, low, high]
    series = [
        Series(name, [point])
        for name, *point in zip(names, *points, strict=True)
        if name != "Intercept"
    ]
    quantity = (ratio or "coefficient").replace("_", " ")
    answer.plot = Plot(
        "intervals", f"{quantity} with 95% confidence interval", series, is_log=ratio is not None
    )
    return answer
