"""Readable titles of questions and headers of tables. Exports keep the column names, which programs
depend on.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from protocol.studies.queries import Query, Variable

from ..expressions.query_text import format_term, format_variable
from ..text.formatting import join_names

HEADERS: Final = {
    "at_risk": "at risk",
    "chi2": "chi-square",
    "ci_high": "upper 95%",
    "ci_low": "lower 95%",
    "coef": "coefficient",
    "hazard_ratio": "hazard ratio",
    "i2": "I² (%)",
    "incidence": "cumulative incidence",
    "person_time": "person-time",
    "noise_sd": "SD of noise",
    "odds_ratio": "odds ratio",
    "q": "Q",
    "rate_ratio": "rate ratio",
    "median_high": "upper 95%",
    "median_low": "lower 95%",
    "ratio_high": "upper 95%",
    "ratio_low": "lower 95%",
    "risk_ratio": "risk ratio",
    "sd": "SD",
    "se": "SE",
    "smd": "SMD",
    "tau2": "tau²",
    "weighted_smd": "weighted SMD",
    "df_resid": "residual df",
    "group_sd": "SD between groups",
    "residual_sd": "residual SD",
    "weighted_mean": "weighted mean",
    "effective_n": "effective n",
}

SUBJECTS: Final = {
    "discover": "Start or refresh of the study",
    "count": "Number of rows",
    "mean": "Mean of {values}",
    "quantiles": "Quantiles of {values}",
    "histogram": "Distribution of {values}",
    "describe": "Summary of {values}",
    "crosstab": "Cross-tabulation of {by}",
    "ttest": "Difference in mean {values}",
    "corr": "Correlations of {values}",
    "km": "Survival",
    "cox": "Cox regression on {terms}",
    "define": "Definition of {name}",
    "flow": "Population {name}",
    "balance": "Balance of {values}",
}

MODELS: Final = {
    "gaussian": "Linear regression of",
    "binomial": "Logistic regression of",
    "poisson": "Poisson regression of",
    "risk_ratio": "Risk ratios for",
    "risk_difference": "Risk differences for",
}

MAX_NAMED: Final = 4
"""A title names this many variables and counts the rest."""


def format_header(name: str) -> str:
    """Return the readable header of a column of values or of a statistic, such as "lower 95%" for
    ci_low.
    """
    grouped = re.fullmatch(r"(\w+)\[(.*)\]", name)
    if grouped:
        return f"{HEADERS.get(grouped[1], grouped[1])} ({grouped[2]})"
    return HEADERS.get(name, name)


def format_title(query: Query, event: str | None = None) -> str:
    """Return a heading such as "Survival by sex (event: death = 1)". `event` is that of the answer,
    if there is one.
    """
    terms = join_names(list(map(format_term, query.terms))) or "a constant"
    if query.kind == "glm":
        if query.name:
            model = "Propensity score {name}: regression of"
        else:
            model = MODELS[query.effect or query.family or "gaussian"]
        template = model + " {outcome} on {terms}"
    elif query.competing is not None:
        template = "Cumulative incidence"
    else:
        template = SUBJECTS[query.kind]
    by = _join_variables(query.by)
    outcome = _join_variables(query.values[:1])
    if query.kind == "glm" and event and query.values and query.values[0].test is not None:
        outcome = query.values[0].column  # The event repeats the condition.
    title = template.format(
        values=_join_variables(query.values), outcome=outcome, by=by, terms=terms, name=query.name
    )
    details = [
        query.random_intercept and f" with a random intercept per {query.random_intercept}",
        by and query.kind != "crosstab" and f" by {by}",
        query.weights and ", weighted",
        f" in {query.population}" if query.population else query.where and " in selected rows",
        event and f" (event: {event})",
    ]
    return title + "".join(detail for detail in details if isinstance(detail, str))


def _join_variables(variables: Sequence[Variable]) -> str:
    return join_names(
        [
            f"{variable.column} group" if variable.cuts else format_variable(variable)
            for variable in variables
        ],
        MAX_NAMED,
    )
