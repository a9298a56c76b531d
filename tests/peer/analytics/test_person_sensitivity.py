"""Private queries whose privacy unit is a person with many rows."""

import numpy as np
import pandas as pd
import pytest

from chinwag import Study
from peer.analytics.queries.query_execution import answer_privately
from peer.analytics.queries.query_validation import build_frame
from peer.analytics.queries.request_schemas import QuestionRequest
from peer.privacy.mechanism import UNIT

pytestmark = pytest.mark.slow_file

TERMS = {
    "categories": {"group": ["a", "b", "c"], "y": [0, 1]},
    "ranges": {"x": (0, 10), "t": (0, 50)},
}
REQUESTS = [
    {"kind": "count", "by": ["group", "y"]},
    {"kind": "mean", "columns": ["x"], "by": ["group"], "where": ["t > 5"]},
    {"kind": "histogram", "columns": ["x"], "by": ["y"]},
    {"kind": "describe"},
    {"kind": "corr", "columns": ["x", "t"]},
    {"kind": "km", "columns": ["t", "y"], "by": ["group"]},
    {"kind": "glm", "formula": "y ~ x * group", "family": "binomial"},
]


def make_people(rng):
    person = np.repeat(np.arange(8), rng.choice([1, 2, 7, 300], 8))
    n = len(person)
    x = np.where(rng.random(n) < 0.1, np.nan, rng.choice([-1e9, 0, 3.3, 10, 1e9], n))
    columns = {
        "x": x,
        "t": rng.exponential(20, n),
        "y": rng.integers(2, size=n),
        "group": rng.choice(["a", "b", "c", "unlisted"], n),
    }
    return pd.DataFrame(columns | {"person": [f"p{k}" if k else None for k in person]}).sample(
        frac=1, random_state=rng
    )


@pytest.mark.parametrize("seed", range(4))
def test_removing_any_person_changes_each_sum_by_at_most_the_bound(seed):
    rows = make_people(np.random.default_rng(seed))
    person = rows.person.fillna("")
    neighbours = [rows[person != name] for name in person.unique()]
    local = Study.local([rows, *neighbours], epsilon=1, unit="person", **TERMS)._backend
    for fields in REQUESTS:
        question = local.plan(QuestionRequest(**fields))
        runs = [
            answer_privately(local.card, question, build_frame(local.card, question, frame), 3)
            for frame in local.frames
        ]
        steps = [next(run) for run in runs]
        while steps:
            whole = steps[0].values
            assert 0 < max(np.linalg.norm(whole - step.values) for step in steps[1:]) <= UNIT, (
                fields
            )
            try:
                steps = [run.send(whole) for run in runs]
            except StopIteration:
                steps = []


def test_many_rows_per_person_do_not_bias_the_moments():
    rng = np.random.default_rng(7)
    sites = [
        pd.DataFrame(
            {"person": np.repeat(np.arange(100), 720), "pulse": rng.normal(75, 10, 72_000)}
        )
        for _ in range(3)
    ]
    study = Study.local(
        sites, epsilon=100, unit="person", ranges={"pulse": (30, 220)}, random_state=0
    )
    answer = study.mean("pulse", spend=1.0).to_frame().iloc[0]
    assert answer["mean"] == pytest.approx(75, abs=3 * answer.noise_sd)
    assert answer["sd"] == pytest.approx(10, abs=1)
