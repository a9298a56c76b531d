"""The request types with which the CLI, the web page and the Python API create an analytics study or submit a statistical query."""

from __future__ import annotations

from typing import Literal

import msgspec


class StudyOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The options for creating a federated analytics study: its columns, query limit and privacy settings.

    `unit` names the column that identifies a person under differential privacy.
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


class QuestionRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A statistical query as the user wrote it, with unparsed variables, filters and formula.

    `spend` is the fraction of the total differential privacy budget to use for it.
    """

    kind: Literal["count", "mean", "quantiles", "histogram", "describe", "crosstab", "ttest", "corr", "glm", "km", "cox"]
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
