"""The request types with which the CLI, the web page and the Python API create an analytics study
or submit a statistical query.
"""

from __future__ import annotations

from typing import Literal

import msgspec


class StudyOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The options for creating a federated analytics study: its columns, query limit and privacy
    settings.

    `unit` names the column that identifies a person under differential privacy. A study of more
    than 32 sites needs `max_sites`. `plan` is the text of an analysis plan, which every owner can
    read before accepting. `units` states the units of measurement of numeric columns.
    """

    name: str
    about: str = ""
    columns: list[str] = []
    categories: dict[str, list[str]] = {}
    ranges: dict[str, tuple[float, float]] = {}
    min_cell: int = 5
    questions: int = 500
    colluders: int = 1
    exact_times: bool = False
    epsilon: float | None = None
    unit: str | None = None
    updates: Literal["batched", "per-site", "immediate"] | None = None
    max_sites: int | None = None
    plan: str | None = None
    units: dict[str, str] = {}


class QuestionRequest(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """A statistical query as the user wrote it, with unparsed variables, filters and formula.

    `spend` is the fraction of the total differential privacy budget to use for it. `name` names the
    variable that "define" derives from `formula`, or the population whose criteria "flow" takes
    from `columns`. `event` is the value that counts as the event. Without it, a question is
    refused if the labels do not say which that is. With `recognizes_reference`, the labels also
    choose the reference categories, which are otherwise the first in sorted order. `competing`
    lists the values of the event's column that rule the event out, and turns a survival curve into
    a cumulative incidence.
    """

    kind: Literal[
        "count",
        "mean",
        "quantiles",
        "histogram",
        "describe",
        "crosstab",
        "ttest",
        "corr",
        "glm",
        "km",
        "cox",
        "define",
        "flow",
        "balance",
    ]
    columns: list[str] = []
    by: list[str] = []
    where: list[str] = []
    formula: str | None = None
    family: Literal["gaussian", "binomial", "poisson"] | None = None
    probabilities: list[float] = []
    bins: int | None = None
    baseline: Literal["stratified", "common"] = "stratified"
    spend: float | None = None
    partial: bool = False
    name: str | None = None
    event: str | None = None
    weights: str | None = None
    cov_type: Literal["nonrobust", "HC0", "HC1", "cluster"] | None = None
    cluster: str | None = None
    effect: Literal["odds_ratio", "risk_ratio", "risk_difference"] | None = None
    tests: list[str] = []
    pooling: Literal["reml", "dl"] | None = None
    entry: str | None = None
    strata: list[str] = []
    times: list[float] = []
    ph_test: Literal["auto", "km", "identity", "log"] | None = None
    recognizes_reference: bool = False
    competing: list[str] = []
