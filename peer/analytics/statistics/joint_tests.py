"""Wald and likelihood-ratio tests of the hypothesis that several coefficients of a regression are
zero.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from protocol.studies.queries import Query

from ...expressions.local_table import Mask
from ...expressions.query_text import format_term
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..queries.query_results import Answer, build_section
from .design_matrix import Design
from .tail_probabilities import compute_chi2_p, compute_wald_statistic


def add_joint_tests(
    answer: Answer, query: Query, design: Design, compare: Callable[[Mask], Algorithm[float]] | None
) -> Algorithm[None]:
    """Add a table with the joint tests of `query` to the answer of a regression.

    `compare` refits the model on the same rows with only the marked columns of the design, and
    returns the likelihood-ratio statistic. It is None if the model has no likelihood to compare.
    """
    if not query.tests:
        return
    size = len(design.names)
    beta = np.array([row[1] for row in answer.table[-size:]], float)
    covariance = np.array(answer.covariance, float)[-size:, -size:]
    rows: list[list[object]] = []
    for test in query.tests:
        label = " + ".join(format_term(query.terms[index]) for index in test.terms)
        is_tested = np.isin(design.terms, test.terms)
        df = int(is_tested.sum())
        tested_covariance = covariance[np.ix_(is_tested, is_tested)]
        statistics = {"Wald": compute_wald_statistic(beta[is_tested], tested_covariance)}
        if compare is not None:
            statistics["likelihood ratio"] = yield from compare(~is_tested)
        rows += [
            [label, name, chi2, df, compute_chi2_p(chi2, df)] for name, chi2 in statistics.items()
        ]
    answer.sections.append(
        build_section("Joint tests", ["term", "test"], ["chi2", "df", "p"], rows)
    )
    if compare is None:
        answer.notes.append(
            "Likelihood-ratio tests are not given for models with robust errors or random effects."
        )
