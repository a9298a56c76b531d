"""Intervals of medians, the note on overdispersion, third codes, and slips in Python calls."""

from contextlib import nullcontext

import numpy as np
import pandas as pd
import pytest
from statsmodels.duration.survfunc import SurvfuncRight

from chinwag import Study, StudyError
from peer.learning.errors import DataError

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def rows():
    rng = np.random.default_rng(0)
    start = pd.Timestamp("2020-01-01")
    columns = {
        "days": rng.exponential(200, 300).round(3),
        "status": rng.choice(["relapse", "well"], 300, p=[0.7, 0.3]),
        "male": np.where(np.arange(300) % 2, 1, 2 * (np.arange(300) >= 200)),
        "even": rng.poisson(3, 300),
        "spread": rng.negative_binomial(1, 0.25, 300),
        "entry": start,
        "relapse": start + pd.to_timedelta(rng.integers(1, 400, 300), "D"),
        "end": start + pd.to_timedelta(rng.integers(1, 400, 300), "D"),
    }
    return pd.DataFrame(columns)


@pytest.fixture(scope="module")
def study(rows):
    return Study.local([rows[:100], rows[100:200], rows[200:]], exact_times=True)


def test_interval_of_the_median_equals_statsmodels(study, rows):
    statistics = study.km("days", "status", event="relapse").answer.statistics
    curve = SurvfuncRight(rows.days, rows.status == "relapse")
    found = [statistics[name] for name in ("median", "median_low", "median_high")]
    assert found == pytest.approx([curve.quantile(0.5), *curve.quantile_ci(0.5, method="cloglog")])


def test_event_keyword_names_the_column_unless_that_is_positional(study):
    named = study.km(time="days", event="status == 'relapse'").answer.statistics
    assert study.km("days", "status", event="relapse").answer.statistics == named
    fit = study.cox("days", "status", "even", event="relapse").answer.table
    assert fit == study.cox("days", "status == 'relapse'", "even").answer.table


@pytest.mark.parametrize(
    ("outcome", "options", "is_noted"),
    [("spread", {}, True), ("even", {}, False), ("spread", {"cov_type": "HC0"}, False)],
)
def test_overdispersion_has_a_note(study, outcome, options, is_noted):
    notes = study.glm(f"{outcome} ~ days", family="poisson", **options).answer.notes
    assert any("--cov-type HC0" in note for note in notes) == is_noted


@pytest.mark.parametrize(
    "ask",
    [
        lambda study: study.mean("male"),
        lambda study: study.glm("days ~ male"),
        lambda study: study.where("male == 0").mean("days"),
        lambda study: study.km("days", "male", event=1),
        lambda study: study.define(ps="propensity((even > 2) ~ male)"),
    ],
)
def test_question_that_assumes_two_codes_is_refused(study, ask):
    with pytest.raises(StudyError, match=r"male has two values.*0, 1, 2.*C\(male\)"):
        ask(study)


def test_question_that_shows_or_explains_every_code_is_answered(study, rows):
    assert len(study.mean("days", by="male").answer.table) == 3
    assert len(study.glm("days ~ C(male)").params) == 3
    assert [row[1] for row in study.describe("male").answer.table] == ["", "0", "1", "2"]
    assert study.count(where="male in (0, 2)").answer.rows == (rows.male != 1).sum()
    study.define(man="recode(male, 1 = 1, else = 0)")
    assert study.mean("man").to_frame()["mean"].iloc[0] == 0.5


@pytest.mark.parametrize(("levels", "is_refused"), [([0, 1], True), ([0, 1, 2], False)])
def test_only_declaring_the_third_code_confirms_it(rows, levels, is_refused):
    sites = [rows[:100], rows[100:200], rows[200:]]
    study = Study.local(sites, columns=["male"], categories={"male": levels})
    with pytest.raises(StudyError, match="two values") if is_refused else nullcontext():
        assert study.mean("male").answer.rows == 300


def test_minimum_of_dates_is_refused_with_an_expression_that_works(study, rows):
    with pytest.raises(StudyError, match=r"Write min\(days\(start, a\), days\(start, b\)\)"):
        study.mean("days(entry, min(relapse, end))")
    mean = study.mean("min(days(entry, relapse), days(entry, end))").to_frame()["mean"].iloc[0]
    assert mean == pytest.approx((rows[["relapse", "end"]].min(axis=1) - rows.entry).dt.days.mean())


def test_unreadable_file_raises_a_study_error_that_is_still_a_data_error(tmp_path):
    with pytest.raises(StudyError) as raised:
        Study.local([tmp_path / "absent.csv"] * 3)
    assert isinstance(raised.value, DataError)
